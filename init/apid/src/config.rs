//! The machine config: read without secrets, as the config agent publishes it, and replaced by way of this agent.

use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;

use machine_config::machine::Header;
use node_api::limits::ANSWER_WITHIN;
use node_api::reply::{Config, ConfigChange};
use serde::Deserialize;

const FROM: &str = "# from ";

/// Gives a signed config to the config agent, which checks it. The inner error is the reason of a refusal.
pub fn offer(socket: &Path, envelope: &[u8]) -> io::Result<Result<ConfigChange, String>> {
    let mut agent = UnixStream::connect(socket)?;
    agent.set_read_timeout(Some(ANSWER_WITHIN))?;
    agent.set_write_timeout(Some(ANSWER_WITHIN))?;
    agent.write_all(envelope)?;
    agent.shutdown(Shutdown::Write)?;
    let mut answer = Vec::new();
    agent.read_to_end(&mut answer)?;
    Ok(serde_json::from_slice(&answer)?)
}

pub fn parse(text: &str) -> Option<Config> {
    /// Ignores the other tables, which may have a newer schema.
    #[derive(Deserialize)]
    struct Credentials {
        header: Header,
    }
    let (first, payload) = text.split_once('\n')?;
    let Credentials { header } = toml::from_str(payload).ok()?;
    Some(Config {
        machine: header.machine.to_string(),
        cluster: header.cluster.to_string(),
        role: header.role.to_string(),
        serial: header.serial,
        source: first.strip_prefix(FROM)?.to_owned(),
        issued: header.issued.to_string(),
        expires: header.expires.to_string(),
        text: payload.to_owned(),
        applied_keys: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOWN: &str = r#"# from /dev/vdc
[header]
cluster = "demo"
cluster-id = "abcdefgh"
machine = "w1"
role = "worker"
serial = 1
issued = "2026-11-21T12:00:00Z"
expires = "2027-11-21T12:00:00Z"

[cluster]
domain = "cluster.local"
"#;

    #[test]
    fn the_config_header_is_parsed() {
        let config = parse(SHOWN).unwrap();
        assert_eq!((config.machine.as_str(), config.role.as_str(), config.serial), ("w1", "worker", 1));
        assert_eq!(config.source, "/dev/vdc");
        assert!(parse("").is_none() && parse("# from x\nbroken = ").is_none());
    }
}
