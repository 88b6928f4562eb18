//! Compares `profiles/settings.txt` with the flags and config fields of the real programs.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use e2e::site_tools::output;
use e2e::{cli, shared};
use libtest_mimic::Trial;
use toml::{Table, Value};

/// Settings that containerd's default config does not show.
const CONTAINERD: [&str; 3] =
    ["--log-level text", "proxy_plugins any", "plugins/io.containerd.transfer.v1.local/unpack_config any"];
const HEAD: &str = "# Generated: SLIPWAY_WRITE=1 cargo xtask test --no-check known_settings\n";

pub fn trial() -> Trial {
    shared::alone("addons::known_settings::the_known_settings_are_those_of_the_programs", compare)
}

fn compare() -> Result<()> {
    let kubernetes = output(&mut Command::new(cli::component("e2e-settings")?.join("kubernetes-settings")))?;
    let mut lines: BTreeSet<String> = kubernetes.lines().map(|line| format!("{line}\n")).collect();
    let containerd = cli::component("containerd")?.join("usr/bin/containerd");
    fields("", &output(Command::new(containerd).args(["config", "default"]))?.parse()?, &mut lines);
    lines.extend(CONTAINERD.map(|line| format!("containerd {line}\n")));
    let (path, text) =
        (cli::root().join("profiles/settings.txt"), HEAD.to_owned() + &String::from_iter(lines));
    if std::env::var_os("SLIPWAY_WRITE").is_some() {
        fs::write(&path, &text)?;
    }
    ensure!(
        fs::read_to_string(&path)? == text,
        "{} is out of date: run the command in its first line",
        path.display()
    );
    Ok(())
}

fn fields(parent: &str, table: &Table, lines: &mut BTreeSet<String>) {
    for (key, value) in table {
        // Operators name their own runtimes, and each has its own options.
        let is_free = ["runtimes/", "options/", "stream_processors/"].iter().any(|end| parent.ends_with(end));
        let path = format!("{parent}{}", if is_free { "*" } else { key });
        let kind = match value {
            _ if parent.ends_with("options/") => "any",
            Value::Table(inner) if inner.is_empty() => "any",
            Value::Table(inner) => {
                fields(&format!("{path}/"), inner, lines);
                "table"
            }
            Value::Array(_) => {
                lines.insert(format!("containerd {path}/* any\n"));
                "list"
            }
            Value::Boolean(_) => "bool",
            Value::Integer(_) => "integer",
            Value::Float(_) => "number",
            Value::String(_) | Value::Datetime(_) => "text",
        };
        lines.insert(format!("containerd {path} {kind}\n"));
    }
}
