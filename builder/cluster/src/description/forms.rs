//! Accepts values in the forms in which people type and copy them, where the meaning is clear.
//!
//! Lines and columns in later errors stay those of the file.

use std::borrow::Cow;
use std::net::Ipv6Addr;
use std::ops::Range;

use ipnet::IpNet;
use machine_config::host::bare_host;
use machine_config::link::MACHINES;
use machine_config::nesting;
use serde::de::DeserializeOwned;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue, Deserializer};

use super::diagnostics::{PlanError, Positions};
use super::explain::{explain, explain_syntax};

/// Parses a description.
pub(super) fn read<T: DeserializeOwned>(text: &str) -> Result<(T, Positions), PlanError> {
    let text = plain(text);
    nesting::check(&text)
        .map_err(|error| PlanError::at(&text, Some(error.offset..error.offset), error.to_string()))?;
    let refuse = |error: &toml::de::Error, message| PlanError::at(&text, error.span(), message);
    let mut document =
        DeTable::parse(&text).map_err(|error| refuse(&error, explain_syntax(&text, &error)))?;
    let subnets = subnets(document.get_ref());
    expand(document.get_mut());
    loop {
        let error = match T::deserialize(Deserializer::from(document.clone())) {
            Ok(found) => return Ok((found, Positions::new(text.clone(), document.get_ref()))),
            Err(error) => error,
        };
        let value = error.span().and_then(|at| find(document.get_mut(), &at));
        // Each round changes a value, and no value changes twice in the same way.
        if !value.is_some_and(|value| correct(value, error.message(), &subnets)) {
            return Err(refuse(&error, explain(&text, &error)));
        }
    }
}

/// Replaces characters that word processors and web pages put in the place of spaces and quotes.
fn plain(text: &str) -> String {
    let mut text = text.to_owned();
    while nesting::check(&text).is_ok()
        && let Err(error) = DeTable::parse(&text)
    {
        let at = error.span().map_or(0, |span| span.start);
        let start = text.get(..at).and_then(|before| before.rfind('\n')).map_or(0, |end| end + 1);
        let line = text.get(start..).unwrap_or_default().split('\n').next().unwrap_or_default();
        let found = line.char_indices().find_map(|(at, c)| Some((start + at, c.len_utf8(), ascii(c)?)));
        let Some((at, length, ascii)) = found else { break };
        text.replace_range(at..at + length, ascii);
    }
    text
}

fn ascii(c: char) -> Option<&'static str> {
    Some(match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => " ",
        '“' | '”' | '„' | '‟' | '«' | '»' => "\"",
        '‘' | '’' | '‚' | '‛' => "'",
        c if is_invisible(c) => "",
        _ => return None,
    })
}

fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}')
}

/// The subnets in which machines have addresses.
fn subnets(document: &DeTable<'_>) -> Vec<IpNet> {
    let Some(network) = document.get("network").map(Spanned::get_ref) else { return Vec::new() };
    let lists = ["subnet", "extra"].into_iter().filter_map(|key| network.get(key)?.get_ref().as_array());
    let sections = lists.flat_map(|list| list.iter().map(Spanned::get_ref)).chain([network]);
    let values = sections.filter_map(|section| section.get("machines").or(section.get("subnet")));
    let values = values
        .flat_map(|value| value.get_ref().as_array().map_or(std::slice::from_ref(value), |list| &list[..]));
    values.filter_map(|value| value.get_ref().as_str()?.parse().ok()).collect()
}

/// Short forms: `endpoint = "HOST"`, `disk = "/dev/sda"`, `cards = [CARD]`, and a date without quotes.
fn expand(document: &mut DeTable<'_>) {
    let table = |name: &'static str, value: &mut Spanned<DeValue<'_>>| {
        if value.get_ref().is_str() || (name == MACHINES && value.get_ref().is_array()) {
            let mut table = DeTable::new();
            table.insert(Spanned::new(value.span(), Cow::Borrowed(name)), value.clone());
            *value.get_mut() = DeValue::Table(table);
        }
    };
    if let Some(endpoint) = document.get_mut("endpoint") {
        table("host", endpoint);
    }
    if let Some(DeValue::Table(system)) = document.get_mut("system").map(Spanned::get_mut)
        && let Some(DeValue::Table(sysctls)) = system.get_mut("sysctls").map(Spanned::get_mut)
    {
        flatten("", std::mem::take(sysctls), sysctls);
    }
    if let Some(DeValue::Table(system)) = document.get_mut("system").map(Spanned::get_mut)
        && let Some(until) = system.get_mut("debug-until").map(Spanned::get_mut)
        && let DeValue::Datetime(date) = until
    {
        *until = DeValue::String(date.to_string().into());
    }
    let lists = document.iter_mut().filter_map(|(key, value)| match value.get_mut() {
        DeValue::Array(list) if matches!(key.get_ref().as_ref(), "machine" | "pool") => Some(list),
        _ => None,
    });
    for machine in lists.flat_map(|list| list.iter_mut()) {
        let DeValue::Table(machine) = machine.get_mut() else { continue };
        for key in ["disk", "mirror"] {
            if let Some(disk) = machine.get_mut(key) {
                table("path", disk);
            }
        }
        if let Some(DeValue::Table(volumes)) = machine.get_mut("volumes").map(Spanned::get_mut) {
            volumes.iter_mut().for_each(|(_, disk)| table("path", disk));
        }
        if let Some(cards) = machine.get_mut("cards") {
            if cards.get_ref().is_str() {
                make_list(cards);
            }
            table(MACHINES, cards);
        }
    }
}

fn find<'a, 'i>(table: &'a mut DeTable<'i>, at: &Range<usize>) -> Option<&'a mut Spanned<DeValue<'i>>> {
    table.iter_mut().find_map(|(_, value)| find_in(value, at))
}

fn find_in<'a, 'i>(
    value: &'a mut Spanned<DeValue<'i>>,
    at: &Range<usize>,
) -> Option<&'a mut Spanned<DeValue<'i>>> {
    if value.span() == *at {
        return Some(value);
    }
    match value.get_mut() {
        DeValue::Table(table) => find(table, at),
        DeValue::Array(items) => items.iter_mut().find_map(|item| find_in(item, at)),
        _ => None,
    }
}

/// Corrects a value that was refused. Returns false if its meaning is not clear.
fn correct(value: &mut Spanned<DeValue<'_>>, message: &str, subnets: &[IpNet]) -> bool {
    if message.ends_with("expected a sequence") && !value.get_ref().is_array() {
        make_list(value);
        return true;
    }
    let Some(text) = value.get_ref().as_str() else { return false };
    let mut corrected: String = text.chars().filter(|c| !is_invisible(*c)).collect();
    corrected = corrected.trim().to_owned();
    if message.contains(" address syntax") {
        let (address, length) = corrected.split_at(corrected.find('/').unwrap_or(corrected.len()));
        // The interface behind a link-local address is that of another computer.
        let zoned = address.split_once('%').filter(|(address, _)| address.parse::<Ipv6Addr>().is_ok());
        corrected = format!("{}{length}", zoned.map_or(bare_host(address), |(address, _)| address));
    }
    // `ip address` prints addresses like this.
    if message.contains(" address syntax")
        && let Ok(subnet) = corrected.parse::<IpNet>()
        && (subnet.prefix_len() == subnet.max_prefix_len()
            || subnets.iter().any(|known| known.trunc() == subnet.trunc()))
    {
        corrected = subnet.addr().to_string();
    }
    let changes = corrected != text;
    *value.get_mut() = DeValue::String(Cow::Owned(corrected));
    changes
}

fn make_list(value: &mut Spanned<DeValue<'_>>) {
    let mut list = DeArray::new();
    list.push(value.clone());
    *value.get_mut() = DeValue::Array(list);
}

/// TOML reads the line `vm.swappiness = 1` of a sysctl.conf as a table in a table, with a number.
fn flatten<'i>(prefix: &str, nested: DeTable<'i>, flat: &mut DeTable<'i>) {
    for (key, value) in nested {
        let (name, at) = (format!("{prefix}{}", key.get_ref()), value.span());
        let value = match value.into_inner() {
            DeValue::Table(inner) => {
                flatten(&format!("{name}."), inner, flat);
                continue;
            }
            DeValue::Integer(number) => DeValue::String(number.to_string().into()),
            other => other,
        };
        flat.insert(Spanned::new(key.span(), name.into()), Spanned::new(at, value));
    }
}

#[cfg(test)]
mod tests {
    use crate::Plan;
    use crate::description::parse_shipped;

    const HOME: &str = r#"name = "home"

[network]
machines = "192.168.1.0/24"
gateway = "192.168.1.1"
resolvers = ["192.168.1.1"]

[[machine]]
name = "s1"
role = "single"
address = "192.168.1.10"
"#;

    fn read(from: &str, to: &str) -> Result<Plan, String> {
        assert!(HOME.contains(from), "{from}");
        parse_shipped(&HOME.replacen(from, to, 1)).map_err(|error| error.to_string())
    }

    fn refused(from: &str, to: &str, expected: &str) {
        let error = read(from, to).unwrap_err();
        assert!(error.contains(expected), "{to:?}: {error}");
    }

    #[test]
    fn values_with_a_clear_meaning_are_accepted_in_other_forms() {
        let plan = parse_shipped(HOME).unwrap();
        for (from, to) in [
            ("\"192.168.1.10\"", "\"192.168.1.10/24\""),
            ("\"192.168.1.10\"", "“192.168.1.10”"),
            ("\"192.168.1.10\"", "\" 192.168.1.10\u{200b}\""),
            ("address =", "address\u{a0} ="),
            ("[\"192.168.1.1\"]", "\"192.168.1.1\""),
            ("[[machine]]", "[machine]"),
            ("\"192.168.1.0/24\"", "\"192.168.1.7/24\""),
            ("[network]", "endpoint = \"https://192.168.1.10:6443\"\n[network]"),
            ("[network]", "endpoint = { host = \"192.168.1.10:6443\" }\n[network]"),
        ] {
            assert_eq!(read(from, to).as_ref(), Ok(&plan), "{to}");
        }
        let url = read("[network]", "endpoint = \"https://k8s.home.example:443/\"\n[network]").unwrap();
        assert_eq!((url.endpoint.host.as_str(), url.endpoint.port), ("k8s.home.example", 443));
    }

    #[test]
    fn other_values_are_refused_with_the_right_form() {
        refused("\"192.168.1.10\"", "\"192.168.1.10/16\"", "write the address alone");
        refused("\"192.168.1.10\"", "\"fd00::1\"", "is an IPv6 address");
        refused(
            "\"192.168.1.10\"",
            "\"s1.home.example\"",
            "\"s1.home.example\" is not an IPv4 address such as",
        );
        refused("\"192.168.1.10\"", "192.168.1.10", "text needs quotes: \"192.168.1.10\"");
        refused("\"192.168.1.0/24\"", "\"192.168.1.0\"", "such as \"192.168.1.0/24\"");
        refused("[[machine]]", "[network]\n[[machine]]", "network is already in the file");
        refused("[network]", "endpoint = \"http://192.168.1.10\"\n[network]", "use https://");
        refused(
            "[network]",
            "endpoint = { host = \"a.example:1\", port = 2 }\n[network]",
            "two ports, 2 and 1",
        );
    }

    #[test]
    fn a_key_in_the_wrong_section_is_sent_to_the_right_one() {
        refused(
            "role =",
            "endpoint = \"k8s.home.example\"\nrole =",
            "`endpoint` belongs at the top of the file",
        );
        refused("role =", "resolvers = []\nrole =", "`resolvers` belongs in [network]");
        refused("gateway =", "addressing = \"dhcp\"\ngateway =", "`addressing` belongs in a [[machine]]");
    }

    #[test]
    fn errors_keep_their_position_after_a_correction() {
        let text = HOME.replace("address =", "address\u{a0} =").replace("\"single\"", "“singel”");
        let error = parse_shipped(&text).unwrap_err();
        assert_eq!((error.issues()[0].line, error.issues()[0].column), (10, 8));
        assert!(error.issues()[0].message.contains("no role singel"));
    }
}
