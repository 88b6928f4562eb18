//! Makes the config of a pool that of this member: adds its name and its key.

use std::error::Error;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use machine_config::MachineConfig;
use node_common::files;
use trust::pki::{CertInfo, IssuedCert, Validity, member};

/// Another key would be another member, so there is nothing to renew.
const LIFETIME: Duration = Duration::from_hours(100 * 365 * 24);
const SIZE_MAX: u64 = 16 * 1024;

/// Creates the file `identity` on the first boot. The config of a listed machine stays as it is.
pub(super) fn personalise(config: &mut MachineConfig, identity: &Path) -> Result<(), Box<dyn Error>> {
    let Some(pool) = &config.header.pool else { return Ok(()) };
    let pair = match files::read_text(identity, SIZE_MAX) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            // The clock is not set yet.
            let validity = Validity::starting(config.header.issued, LIFETIME)?;
            let IssuedCert { certificate, key } = member::generate(pool.as_str(), validity)?;
            let pair = certificate + &key;
            files::replace(identity, pair.as_bytes(), 0o600)?;
            pair
        }
        pair => pair?,
    };
    let (certificate, key) = pair.split_at(pair.rfind("-----BEGIN").unwrap_or(0));
    config.header.machine = format!("{pool}-{}", CertInfo::from_pem(certificate)?.member_id()).parse()?;
    config.api.certificate = Some(certificate.to_owned().try_into()?);
    config.api.key = Some(key.to_owned().try_into()?);
    config.cluster.machines.extend(config.cluster.machine_or_member(&config.header.machine));
    Ok(())
}

#[cfg(test)]
mod tests {
    use machine_config::admission::Binding;

    use super::*;

    #[test]
    fn each_disk_gets_a_name_of_its_own_and_keeps_it() {
        let (directory, mut pool) = (tempfile::tempdir().unwrap(), fixture::with_pool());
        pool.header.pool = "web".parse().ok();
        let on = |disk: &str| {
            let mut config = pool.clone();
            personalise(&mut config, &directory.path().join(disk)).map(|()| config)
        };
        let first = on("a").unwrap();
        assert_eq!(on("a").unwrap(), first);
        assert_ne!(on("b").unwrap().header.machine, first.header.machine);
        assert_eq!(first.cluster.machine(&first.header.machine).unwrap().labels["slipway-pool"], "web");
        assert_eq!(Binding::of(&first.header).machine.as_str(), "web");
        std::fs::write(directory.path().join("a"), "damaged").unwrap();
        assert!(on("a").is_err(), "a new name would lose the member's local volumes");
    }
}
