use std::fs;
use std::path::Path;

use fixture::{config, made, stored_by_releases};
use jiff::SignedDuration;
use machine_config::admission::Binding;
use machine_config::{Part, schema};
use services::certificate_directory;
use trust::signing::{SigningKey, new_keys};

use super::*;
use crate::config::observe;

struct Signer {
    key: SigningKey,
    public: PublicKey,
}

fn signer() -> Signer {
    let keys = new_keys(None).unwrap();
    Signer {
        key: SigningKey::open(&keys.secret, || None).unwrap(),
        public: PublicKey::parse(&keys.public).unwrap(),
    }
}

impl Signer {
    fn seal(&self, config: &MachineConfig) -> Vec<u8> {
        self.seal_text(&toml::to_string(config).unwrap())
    }

    fn seal_text(&self, text: &str) -> Vec<u8> {
        self.key.seal(text.as_bytes(), "test").unwrap()
    }

    fn choose(&self, candidates: Vec<Candidate>, machine: &MachineContext) -> Choice {
        choose(candidates, std::slice::from_ref(&self.public), machine)
    }

    /// The reason why the config on a disk is refused.
    fn refusal(&self, envelope: Vec<u8>, machine: &MachineContext) -> Refused {
        let mut choice = self.choose(vec![disk(envelope)], machine);
        assert_eq!(choice.accepted, None);
        assert!(problem(&choice, machine.now).unwrap().starts_with("the config on /dev/vdc is refused: "));
        choice.refused.pop().unwrap().1
    }
}

fn disk(bytes: Vec<u8>) -> Candidate {
    Candidate { source: Source::Disk("/dev/vdc".to_owned()), bytes: Ok(bytes) }
}

fn stored(bytes: Vec<u8>) -> Candidate {
    Candidate { source: Source::Stored, bytes: Ok(bytes) }
}

/// A new machine, an hour after the configs were issued.
fn new_worker() -> MachineContext {
    MachineContext {
        role: "worker".parse().unwrap(),
        macs: vec!["52:54:00:4d:00:21".to_owned()],
        bound_to: None,
        now: made() + SignedDuration::from_hours(1),
        clock_is_synchronised: true,
    }
}

/// The machine after it has accepted `with_serial(serial)`.
fn bound_worker(serial: u64) -> MachineContext {
    MachineContext { bound_to: Some(Binding::of(&with_serial(serial).header)), ..new_worker() }
}

fn with_serial(serial: u64) -> MachineConfig {
    let mut config = config(Part::Worker);
    config.header.serial = serial;
    config
}

fn years(n: i64) -> SignedDuration {
    SignedDuration::from_hours(24 * 366 * n)
}

#[test]
fn a_config_for_this_machine_is_accepted() {
    let s = signer();
    let choice = s.choose(vec![disk(s.seal(&with_serial(1)))], &new_worker());
    assert_eq!(problem(&choice, new_worker().now), None);
    assert_eq!(choice.accepted.unwrap().config.header, with_serial(1).header);
}

#[test]
fn unsigned_altered_and_foreign_configs_are_refused_before_they_are_parsed() {
    let s = signer();
    let unsigned = toml::to_string(&with_serial(1)).unwrap().into_bytes();
    assert!(matches!(s.refusal(unsigned, &new_worker()), Refused::Envelope(EnvelopeError::Unsigned)));
    let foreign = signer().seal(&with_serial(1));
    let reason = s.refusal(foreign, &new_worker());
    assert!(matches!(reason, Refused::Envelope(EnvelopeError::UnknownKey { .. })));
    let mut altered = s.seal_text("this = is no config");
    *altered.last_mut().unwrap() ^= 1;
    assert!(matches!(s.refusal(altered, &new_worker()), Refused::Envelope(EnvelopeError::Altered(_))));
}

#[test]
fn without_trusted_keys_only_the_signer_of_the_first_config_is_trusted() {
    let (first, other) = (signer(), signer());
    let config = first.seal(&with_serial(1));
    assert!(choose(vec![disk(config.clone())], &[], &new_worker()).accepted.is_some());
    let offered = vec![disk(other.seal(&with_serial(2))), stored(config.clone())];
    let choice = choose(offered, &[], &bound_worker(1));
    assert!(matches!(choice.refused[0].1, Refused::Envelope(EnvelopeError::UnknownKey { .. })));
    assert_eq!(choice.accepted.unwrap().source, Source::Stored);
    let newer = choose(vec![disk(first.seal(&with_serial(2))), stored(config)], &[], &bound_worker(1));
    assert_eq!(newer.accepted.unwrap().config.header.serial, 2);

    let mut altered = first.seal(&with_serial(1));
    *altered.last_mut().unwrap() ^= 1;
    let choice = choose(vec![disk(altered)], &[], &new_worker());
    assert!(matches!(choice.refused[0].1, Refused::Envelope(EnvelopeError::Altered(_))));
}

#[test]
fn the_signer_of_the_stored_config_may_sign_updates_only_if_the_image_has_no_keys() {
    let (own, other) = (signer(), signer());
    let stored = [stored(own.seal(&with_serial(1)))];
    assert_eq!(trusted_keys(&[], &stored), [own.public]);
    assert_eq!(trusted_keys(std::slice::from_ref(&other.public), &stored), [other.public]);
    assert_eq!(trusted_keys(&[], &[]), []);
}

#[test]
fn schema_errors_are_reported_on_one_line() {
    let s = signer();
    let text = toml::to_string(&with_serial(1)).unwrap();
    let mistyped = text.replacen("serial = 1", "serial = \"one\"", 1);
    let mistyped = s.refusal(s.seal_text(&mistyped), &new_worker()).to_string();
    assert!(mistyped.contains("invalid type") && !mistyped.contains('\n'), "{mistyped}");
    let newer = s.refusal(s.seal_text(&text.replacen("schema = 6", "schema = 9", 1)), &new_worker());
    assert!(newer.to_string().starts_with("schema 9 is too new"), "{newer}");
}

#[test]
fn a_config_for_another_role_cluster_machine_or_nic_is_refused() {
    let s = signer();
    let refusal = |change: &dyn Fn(&mut MachineConfig)| {
        let mut config = with_serial(1);
        change(&mut config);
        match s.refusal(s.seal(&config), &bound_worker(1)) {
            Refused::Admission(refusal) => refusal,
            other => panic!("{other}"),
        }
    };
    let role = refusal(&|c| c.header.role = "lb".parse().unwrap());
    assert!(matches!(role, Refusal::OtherRole { .. }));
    let cluster = refusal(&|c| c.header.cluster = "prod".parse().unwrap());
    assert!(matches!(cluster, Refusal::OtherCluster { .. }));
    let machine = refusal(&|c| c.header.machine = "w2".parse().unwrap());
    assert!(matches!(machine, Refusal::OtherMachine { .. }));
    let nic = refusal(&|c| c.header.mac = Some("52:54:00:4d:00:22".to_owned()));
    assert!(matches!(nic, Refusal::OtherHardware { .. }));
}

#[test]
fn a_config_of_a_recreated_cluster_of_the_same_name_is_refused() {
    let s = signer();
    let mut recreated = with_serial(9);
    recreated.header.cluster_id = "another".parse().unwrap();
    let reason = s.refusal(s.seal(&recreated), &bound_worker(1));
    assert!(matches!(reason, Refused::Admission(Refusal::RecreatedCluster { .. })));
}

#[test]
fn an_expired_config_cannot_be_installed() {
    let s = signer();
    let machine = MachineContext { now: made() + years(2), ..new_worker() };
    let reason = s.refusal(s.seal(&with_serial(1)), &machine);
    assert!(matches!(reason, Refused::Admission(Refusal::Expired { .. })));
}

#[test]
fn a_machine_keeps_its_stored_config_after_it_has_expired() {
    let s = signer();
    let config = s.seal(&with_serial(3));
    let machine = MachineContext { now: made() + years(2), ..bound_worker(3) };
    // The config disk is often still attached.
    let choice = s.choose(vec![disk(config.clone()), stored(config.clone())], &machine);
    let problem = problem(&choice, machine.now).unwrap();
    assert!(problem.starts_with("this machine's config expired at 2027-11-21"), "{problem}");
    assert_eq!(choice.accepted.unwrap().source, Source::Stored);

    // A power cut after the envelope was written, and before the binding.
    for bound_to in [None, bound_worker(2).bound_to] {
        let machine = MachineContext { bound_to, ..machine.clone() };
        assert!(s.choose(vec![stored(config.clone())], &machine).accepted.is_some());
    }
}

#[test]
fn the_issue_date_counts_only_once_the_clock_is_synchronised() {
    let s = signer();
    let early = MachineContext { now: made() - SignedDuration::from_hours(25), ..new_worker() };
    let reason = s.refusal(s.seal(&with_serial(1)), &early);
    assert!(matches!(reason, Refused::Admission(Refusal::NotYetValid { .. })));
    // The computer that signed it may be in another time zone.
    let later = MachineContext { now: made() - SignedDuration::from_hours(12), ..early.clone() };
    assert!(s.choose(vec![disk(s.seal(&with_serial(1)))], &later).accepted.is_some());
    let unset = MachineContext { clock_is_synchronised: false, ..early };
    assert!(s.choose(vec![disk(s.seal(&with_serial(1)))], &unset).accepted.is_some());
}

#[test]
fn the_highest_valid_serial_wins() {
    let s = signer();
    let (three, four) = (s.seal(&with_serial(3)), s.seal(&with_serial(4)));
    let choice = s.choose(vec![disk(four.clone()), stored(three.clone())], &bound_worker(3));
    assert_eq!(choice.accepted.unwrap().source, Source::Disk("/dev/vdc".to_owned()));

    let choice = s.choose(vec![disk(three), stored(four)], &bound_worker(4));
    assert!(matches!(choice.refused[0].1, Refused::Admission(Refusal::Superseded { offered: 3, stored: 4 })));
    assert_eq!(choice.accepted.unwrap().source, Source::Stored);
}

#[test]
fn the_stored_config_stays_in_use_if_a_newer_one_is_refused() {
    let s = signer();
    let mut newer = with_serial(4);
    newer.header.expires = made();
    let choice = s.choose(vec![disk(s.seal(&newer)), stored(s.seal(&with_serial(3)))], &bound_worker(3));
    assert!(problem(&choice, new_worker().now).unwrap().contains("expired at"));
    assert_eq!(choice.accepted.unwrap().source, Source::Stored);
}

#[test]
fn a_different_config_with_the_stored_serial_is_refused() {
    let s = signer();
    let same = s.seal(&with_serial(3));
    let mut other = with_serial(3);
    other.cluster.domain = "other.local".to_owned();
    let choice = s.choose(vec![disk(s.seal(&other)), stored(same.clone())], &bound_worker(3));
    assert!(matches!(choice.refused[0].1, Refused::SerialTaken(3)));
    assert_eq!(choice.accepted.unwrap().source, Source::Stored);

    let choice = s.choose(vec![disk(same.clone()), stored(same)], &bound_worker(3));
    assert_eq!(problem(&choice, new_worker().now), None, "the same config on a disk is no problem");
}

#[test]
fn a_machine_without_a_config_reports_what_it_waits_for() {
    let waiting = problem(&choose(vec![], &[], &new_worker()), made()).unwrap();
    assert!(waiting.starts_with("waiting for a config: no disk with the ext4 label slipway-config"));
    let unreadable =
        Candidate { source: Source::Disk("/dev/vdc".to_owned()), bytes: Err("file not found".to_owned()) };
    assert_eq!(
        problem(&choose(vec![unreadable], &[], &new_worker()), made()).unwrap(),
        "the config on /dev/vdc is refused: file not found; waiting for another config"
    );
}

/// Checks what a machine does with the config of an earlier release. Returns it.
fn accept(sample: &Path, source: Source, bound_to: Option<Binding>) -> MachineConfig {
    let machine = MachineContext {
        role: "single".parse().unwrap(),
        macs: vec!["52:54:00:4d:00:10".to_owned()],
        bound_to,
        now: "2026-12-31T00:00:00Z".parse().unwrap(),
        clock_is_synchronised: true,
    };
    let candidate = Candidate { source, bytes: Ok(fs::read(sample).unwrap()) };
    let choice = choose(vec![candidate], &[], &machine);
    assert_eq!(problem(&choice, machine.now), None, "{}", sample.display());
    let Accepted { config, payload, .. } = choice.accepted.unwrap();
    let written: toml::Table = toml::from_slice(&payload).unwrap();
    assert_eq!(
        toml::Table::try_from(&config).unwrap(),
        written,
        "earlier machines read what this version writes"
    );
    config
}

#[test]
fn configs_of_every_release_are_accepted_with_all_their_settings() {
    for sample in stored_by_releases("every-setting.slipway") {
        let config = accept(&sample, Source::Disk("/dev/vdb".to_owned()), None);
        if !sample.ends_with("35c7354/every-setting.slipway") {
            continue;
        }
        let mut config = toml::Table::try_from(&config).unwrap();
        assert_eq!(schema::refused_by(schema::Reader::FirstRelease, &config), [].into());
        config.insert("wipe".to_owned(), true.into());
        config["cluster"].as_table_mut().unwrap().insert("kubernetes".to_owned(), toml::Table::new().into());
        let unknown = ["cluster.kubernetes", "wipe"].map(str::to_owned);
        assert_eq!(schema::refused_by(schema::Reader::FirstRelease, &config), unknown.into());
    }
}

#[test]
fn machines_of_every_release_keep_their_config_and_identity() {
    for directory in stored_by_releases("state/config") {
        let binding = observe::binding(&directory.join("binding.toml")).unwrap();
        let config = accept(&directory.join("accepted.slipway"), Source::Stored, binding);
        // The kubelet finds its certificate only in this directory.
        let kubelet = certificate_directory(config.parts.kubernetes_ca().unwrap(), 0);
        let kubelet = directory.join("..").join(kubelet.strip_prefix("/state").unwrap());
        assert!(kubelet.join("kubelet-client-current.pem").exists());
    }
}

#[test]
fn a_machine_that_returns_from_an_upgrade_keeps_its_config_and_names_what_it_does_not_use() {
    let s = signer();
    let own = with_serial(3);
    let text = toml::to_string(&own).unwrap();
    let later = s.seal_text(&format!("colour = \"red\"\ndisk = {{ wwn = \"0x5\" }}\n{text}"));
    let choice = s.choose(vec![stored(later.clone())], &bound_worker(3));
    let reported = problem(&choice, new_worker().now).unwrap();
    assert!(reported.contains("does not use: colour, disk.wwn, disk; upgrade it"), "{reported}");
    assert_eq!(choice.accepted.unwrap().config, own);
    assert!(matches!(s.refusal(later, &new_worker()), Refused::Schema(_)), "its sender learns of the value");
}
