//! Settings of etcd in the machine config, without its secrets.

use std::path::Path;

use machine_config::Span;
use node_common::files;
use node_common::paths;
use serde::Deserialize;

const CONFIG_MAX: u64 = node_api::limits::CONFIG_BYTES_MAX as u64;

/// [`machine_config::machine::EtcdConfig`] describes them.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Settings {
    #[serde(default = "machine_config::machine::snapshot_every")]
    pub snapshot_every: Span,
    #[serde(default)]
    pub member_since: u64,
}

/// An error is a text for the operator.
pub(super) fn read() -> Result<Settings, String> {
    let text = files::read_text(Path::new(paths::MACHINE_REDACTED), CONFIG_MAX);
    parse(&text.map_err(|error| error.to_string())?)
}

fn parse(text: &str) -> Result<Settings, String> {
    #[derive(Deserialize)]
    struct Config {
        #[serde(rename = "role")]
        parts: Parts,
    }
    #[derive(Deserialize)]
    struct Parts {
        etcd: Settings,
    }
    let config: Config = toml::from_str(text)
        .map_err(|error| format!("reading {}: {}", paths::MACHINE_REDACTED, error.message()))?;
    Ok(config.parts.etcd)
}

#[cfg(test)]
mod tests {
    use machine_config::Part;
    use machine_config::machine::snapshot_every;

    use super::*;

    #[test]
    fn settings_are_read_from_the_config_without_secrets() {
        let text = toml::to_string(&fixture::config(Part::Etcd)).unwrap();
        let redacted = machine_config::redact::redacted(&text).unwrap();
        let expected = Settings { snapshot_every: snapshot_every(), member_since: 1 };
        assert_eq!(parse(&redacted), Ok(expected));
    }
}
