//! Reads the machine config, which the config agent has verified.

use std::net::IpAddr;
use std::path::Path;

use machine_config::families::{Dual, Ip as _};
use machine_config::machine::{Cluster, Header, Network, ParseError};
use machine_config::node_label::Taint;
use machine_config::{MachineConfig, PlainConfig};
use node_api::limits::CONFIG_BYTES_MAX;
use node_common::files::{self, FileError};
use node_common::paths;
use serde_json::{Value, json};

const SIZE_MAX: u64 = CONFIG_BYTES_MAX as u64;

#[derive(Debug, thiserror::Error)]
pub enum MachineError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("reading {path}: {why}")]
    Parse { path: &'static str, why: String },
}

pub fn load() -> Result<MachineConfig, MachineError> {
    let mut config = load_published()?;
    add_leased_address(&config.header, &mut config.network, &mut config.cluster);
    Ok(config)
}

/// Without the address of a pool's member.
pub fn load_published() -> Result<MachineConfig, MachineError> {
    read(paths::MACHINE, MachineConfig::parse)
}

/// Reads the config without secrets.
pub fn load_plain() -> Result<PlainConfig, MachineError> {
    let mut config = read(paths::MACHINE_REDACTED, PlainConfig::parse)?;
    add_leased_address(&config.header, &mut config.network, &mut config.cluster);
    Ok(config)
}

/// A pool's member has an unspecified address until the network agent has a lease.
pub fn add_leased_address(header: &Header, network: &mut Network, cluster: &mut Cluster) {
    let leased =
        |_| files::read_text(Path::new(paths::MEMBER_ADDRESS), 64).ok()?.parse::<Dual<IpAddr>>().ok();
    let Some(address) = header.pool.as_ref().and_then(leased) else { return };
    let address = network.address.map(|own| address.of(own.family()).unwrap_or(own));
    network.address = address;
    cluster.machines.iter_mut().filter(|it| it.name == header.machine).for_each(|own| own.address = address);
}

fn read<T>(path: &'static str, parse: fn(&str) -> Result<T, ParseError>) -> Result<T, MachineError> {
    let text = files::read_text(Path::new(path), SIZE_MAX)?;
    parse(&text).map_err(|error| MachineError::Parse { path, why: brief(&error, &text) })
}

/// A taint as in the API of Kubernetes.
pub fn taint_object(taint: &Taint) -> Value {
    let Taint { key, value, effect } = taint;
    match value.as_str() {
        "" => json!({ "key": key, "effect": effect.as_str() }),
        value => json!({ "key": key, "value": value, "effect": effect.as_str() }),
    }
}

/// Describes a parse error in one line without quoting the config, which contains keys.
pub fn brief(error: &ParseError, text: &str) -> String {
    let ParseError::Toml(error) = error else { return error.to_string() };
    // Values are in double quotes, field names in backticks.
    let mut message = String::new();
    for (n, part) in error.message().split('"').enumerate() {
        message.push_str(if n % 2 == 0 { part } else { "\"…\"" });
    }
    let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
    let before = error.span().and_then(|span| text.get(..span.start));
    match before {
        Some(before) => format!("line {}: {message}", before.matches('\n').count().saturating_add(1)),
        None => message,
    }
}

#[cfg(test)]
mod tests {
    use fixture::config;
    use machine_config::Part;

    use super::*;

    fn brief_of(text: &str) -> String {
        brief(&MachineConfig::parse(text).unwrap_err(), text)
    }

    #[test]
    fn errors_do_not_quote_the_config() {
        let text = toml::to_string(&config(Part::ControlPlane)).unwrap();
        let unknown = text.replace("encryption-key", "encryption-kay");
        let line = text.lines().position(|line| line.starts_with("encryption-key")).unwrap() + 1;
        let brief = brief_of(&unknown);
        assert!(brief.starts_with(&format!("line {line}: unknown field `encryption-kay`")), "{brief}");
        assert!(!brief.contains("AAECAwQF"));

        let mistyped = text.replace("serial = 1", "serial = \"s3cret\"");
        let brief = brief_of(&mistyped);
        assert!(brief.contains("invalid type") && !brief.contains("s3cret"), "{brief}");
    }

    #[test]
    fn the_config_can_be_read_without_secrets() {
        for role in Part::ALL {
            let config = config(role);
            let text = machine_config::redact::redacted(&toml::to_string(&config).unwrap()).unwrap();
            assert!(MachineConfig::parse(&text).is_err(), "{role:?}: secrets are missing");
            assert_eq!(PlainConfig::parse(&format!("# from a disk\n{text}")).unwrap(), config.plain());
        }
    }

    #[test]
    fn the_error_for_a_newer_schema_has_a_hint() {
        assert!(brief_of("schema = 99").contains("boot a newer image"));
    }
}
