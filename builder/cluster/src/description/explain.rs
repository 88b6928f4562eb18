//! Explains errors of the TOML parser: the value that was refused, and the right form.

use std::net::IpAddr;

use machine_config::kubernetes::Kubernetes;
use machine_config::machine::Log;
use machine_config::system::System;
use serde::de::DeserializeOwned;
use toml::de::Error;

use super::files::Files;
use super::format::Description;
use super::{Etcd, Lifetimes, Network, PlannedMachine};

/// For an error in the syntax.
pub(super) fn explain_syntax(text: &str, error: &Error) -> String {
    let message = error.message();
    if message.starts_with("duplicate key") {
        let key = error.span().and_then(|at| text.get(at)).unwrap_or("this key");
        return format!(
            "{key} is already in the file: only lists with two brackets, such as [[machine]], may repeat"
        );
    }
    match unquoted(text, error.span().map_or(0, |span| span.start)) {
        Some(value) => format!("text needs quotes: \"{value}\""),
        None => message.to_owned(),
    }
}

/// For a value or key that does not fit.
pub(super) fn explain(text: &str, error: &Error) -> String {
    let message = error.message();
    let value = error.span().and_then(|at| text.get(at)).unwrap_or_default();
    if let Some(key) = quoted(message, "unknown field `") {
        if key == "version" {
            return "unknown field `version`: for Kubernetes, set `kubernetes-version` at the top of the file".to_owned();
        }
        // `[flags.etcd]` and the `gateway` of an extra network are not in the wrong place: they do not exist.
        let is_meant_here = (key == "etcd" && message.contains("`containerd`"))
            || (key == "gateway" && message.contains("`carries`"));
        return match home(key).filter(|_| !is_meant_here) {
            Some(section) => format!("`{key}` belongs {section}"),
            None => message.to_owned(),
        };
    }
    // Addresses of both families and networks have the same error.
    let before = error.span().and_then(|at| text.get(..at.start)).unwrap_or_default();
    let key = before.rsplit_once('=').unwrap_or_default().0.trim_end();
    let is_network =
        ["machines", "pods", "services", "subnet", "to", "workers"].iter().any(|name| key.ends_with(name));
    if message.contains("IP address syntax") && !is_network {
        return not_an_address(value.trim_matches(['"', '\'']));
    }
    if message.contains("IP address syntax") || message.contains("IP prefix") {
        let example = value.trim_matches(['"', '\'']).parse::<IpAddr>();
        let example = example.map_or_else(
            |_| "10.0.0.0/24".to_owned(),
            |address| format!("{address}/{}", if address.is_ipv4() { 24 } else { 64 }),
        );
        return format!("{value} is not a network with its prefix length, such as \"{example}\"");
    }
    if message.contains("is not https://HOST") && value.contains('@') {
        return "a URL cannot have credentials: use `username` and `password`".to_owned();
    }
    if message.starts_with("wanted exactly 1 element") {
        return "choose one of `path`, `serial`, `model` and `size`: a serial is the safest".to_owned();
    }
    message.to_owned()
}

/// The name between backticks after `start`.
fn quoted<'a>(message: &'a str, start: &str) -> Option<&'a str> {
    Some(message.strip_prefix(start)?.split_once('`')?.0)
}

fn not_an_address(text: &str) -> String {
    if text.contains('/') {
        format!("{text:?} has another prefix length than the machines' network: write the address alone")
    } else if text.matches(':').count() > 1 {
        format!("{text:?} is not an IPv6 address such as \"fd00::5\"")
    } else {
        format!("{text:?} is not an IPv4 address such as \"10.0.0.5\"")
    }
}

/// Where a key would be right. TOML adds each key to the section above it.
fn home(key: &str) -> Option<&'static str> {
    let sections = [
        (knows::<Description>(key), "at the top of the file, above the first [section] or [[machine]]"),
        (knows::<Network>(key), "in [network]"),
        (knows::<PlannedMachine>(key), "in a [[machine]]"),
        (knows::<Etcd>(key), "in [etcd]"),
        (knows::<Kubernetes>(key), "in [kubernetes]"),
        (knows::<Lifetimes>(key), "in [lifetimes]"),
        (knows::<System>(key), "in [system]"),
        (knows::<Files>(key), "in [files]"),
        (knows::<Log>(key), "in [log]"),
    ];
    sections.into_iter().find_map(|(has_key, section)| has_key.then_some(section))
}

/// Whether a section has this key: the error for an unknown one lists all.
fn knows<T: DeserializeOwned>(key: &str) -> bool {
    toml::from_str::<T>("'' = 0").is_err_and(|error| error.message().contains(&format!("`{key}`")))
}

/// The value without quotes in the line at this position, such as `10.0.0.5`.
fn unquoted(text: &str, at: usize) -> Option<&str> {
    let start = text.get(..at)?.rfind('\n').map_or(0, |end| end + 1);
    let (_, value) = text.get(start..)?.lines().next()?.split_once('=')?;
    let value = value.split('#').next()?.trim();
    let is_text = value.chars().all(|c| c.is_ascii_alphanumeric() || "._-:/".contains(c));
    (is_text && !value.is_empty()).then_some(value)
}
