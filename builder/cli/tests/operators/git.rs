//! Ann, Bob and Cat keep a cluster in git. Eve can push, but is no operator.

use std::fs;
use std::io::Write as _;
use std::process::Command;

use age::secrecy::ExposeSecret as _;
use age::x25519::Identity;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use trust::pki::CertInfo;

use crate::office::{Office, SINGLE, has};

const FILES: [&str; 2] = ["secrets.toml.age", "machines.tar.zst.age"];

struct Team(Office);

impl Team {
    /// Ann and Cat have clones with their names. None without git.
    fn new() -> Option<Self> {
        if Command::new("git").arg("--version").output().is_err() {
            let _ = writeln!(std::io::stdout(), "\nSKIPPED: no git");
            return None;
        }
        let office = Office::new();
        for person in ["ann", "bob", "cat", "eve"] {
            let key = Identity::generate();
            office.write(&format!("{person}.key"), key.to_string().expose_secret());
            office.write(&format!("{person}.pub"), &key.to_public().to_string());
        }
        office.write(".gitconfig", "[user]\nname = a\nemail = a@localhost\n[pull]\nrebase = false\n");
        office
            .write("vpn.toml", "description = ''\nfiles.file = [{ path = '/usr/bin/vpn', source = 'vpn' }]");
        office.write(
            "own.toml",
            &format!("{SINGLE}[system]\nplatform = 'openstack'\nextensions = ['vpn.toml']"),
        );
        office.run("touch vpn; slipway cluster new own.toml --output ann");
        let team = Self(office);
        team.run(
            "ann",
            "slipway cluster encrypt . --add ann=$(key ann) --add bob=$(key bob) --add cat=$(key cat)
             git init; commit; git clone . ../cat",
        );
        team.run("cat", "slipway cluster unpack .");
        Some(team)
    }

    #[track_caller]
    fn exits(&self, status: i32, person: &str, script: &str) -> String {
        let helpers = "key() { cat ~/$1.pub; }; commit() { git add .; git commit -qm change; }";
        self.0.exits(
            status,
            &format!("{helpers}; cd {person}; export SLIPWAY_AGE_KEY=~/{person}.key\n{script}"),
        )
    }

    #[track_caller]
    fn run(&self, person: &str, script: &str) -> String {
        self.exits(0, person, script)
    }

    fn key(&self, person: &str) -> Identity {
        fs::read_to_string(self.0.path(&format!("{person}.key"))).unwrap().parse().unwrap()
    }

    fn opens(&self, person: &str, clone: &str) -> [bool; 2] {
        FILES.map(|file| {
            age::decrypt(&self.key(person), &fs::read(self.0.path(clone).join(file)).unwrap()).is_ok()
        })
    }
}

#[test]
fn git_sees_no_credentials_wherever_they_are_written() {
    let Some(team) = Team::new() else { return };
    let script = "export SLIPWAY_CLUSTER=~/ann
        slipway cluster client backup --role admin --days 365 --output etcd
        slipway cluster client cron --role upgrader --output jobs/cron
        slipway config user-data s1
        slipway config disk s1 --format iso --output 'cd [1].iso'
        slipway config sign --unchecked ~/vpn.toml --output signed/s1
        slipway keys new keys --no-passphrase";
    team.0.run("git init other");
    for place in ["~/ann", "~/other"] {
        team.run("ann", &format!("cd {place}; {script}; git add ."));
        let staged = team.0.run(&format!("git -C {place} diff --cached --name-only | grep -v .gitignore"));
        assert_eq!(staged, "keys/config.pub\n");
    }
}

#[test]
fn a_removed_operator_stays_removed_whichever_side_of_a_conflict_is_taken() {
    for [secrets, archive] in [["ours", "ours"], ["theirs", "ours"], ["ours", "theirs"]] {
        let Some(team) = Team::new() else { return };
        team.run("ann", "slipway cluster encrypt . --remove bob; commit");
        team.run("cat", "slipway cluster encrypt . --add eve=$(key eve); commit");
        team.exits(1, "cat", "git pull");
        assert_eq!(team.run("cat", "git diff --name-only --diff-filter=U").lines().count(), FILES.len());
        team.run(
            "cat",
            &format!("git checkout --{secrets} {}; git checkout --{archive} {}", FILES[0], FILES[1]),
        );
        team.run("cat", "slipway cluster unpack .");
        assert_eq!([team.opens("bob", "cat"), team.opens("ann", "cat")], [[false; 2], [true; 2]]);
    }
}

#[test]
fn a_removal_outlasts_a_revert() {
    let Some(team) = Team::new() else { return };
    team.run("ann", "slipway cluster encrypt . --remove bob; commit; git revert --no-edit HEAD");
    team.run("ann", "slipway cluster unpack .");
    assert_eq!(team.opens("bob", "ann"), [false; 2]);
    has(&team.exits(1, "ann", "slipway cluster encrypt . --add rob=$(key bob)"), "stays removed");
}

#[test]
fn a_damaged_key_does_not_hide_that_removals_are_unchecked() {
    let Some(team) = Team::new() else { return };
    team.run("ann", "slipway cluster encrypt . --remove bob");
    // A loop of links fails like a directory without permissions, also for root.
    for damage in ["echo damaged > ~/ann.key", "rm ~/ann.key; ln -s ann.key ~/ann.key"] {
        let printed = team.exits(1, "ann", &format!("{damage}; slipway serve --cluster . --pool none"));
        has(&printed, "not checking that removed operators");
    }
}

#[test]
fn a_push_without_a_key_grants_nothing() {
    let Some(team) = Team::new() else { return };
    team.run("ann", "echo added $(key eve) eve >> operators.txt; slipway cluster encrypt . --remove bob");
    assert_eq!(team.opens("eve", "ann"), [false; 2]);
    // Secrets of another cluster, which list Eve.
    team.run("ann", "slipway cluster encrypt ../prod --add eve=$(key eve); cp ../prod/secrets.toml.age .");
    for command in ["encrypt . --move-passwords", "unpack ."] {
        has(&team.exits(1, "ann", &format!("slipway cluster {command}")), "not of this cluster");
    }
    assert_eq!(team.opens("eve", "ann"), [true, false]);
}

#[test]
fn listing_operators_changes_nothing() {
    let Some(team) = Team::new() else { return };
    has(&team.run("cat", "slipway cluster encrypt ."), "  bob\n");
    assert_eq!(team.run("cat", "git status --short"), "");
}

#[test]
fn a_directory_of_slipway_0_3_opens_unchanged_and_gets_the_list_with_its_next_change() {
    let Some(team) = Team::new() else { return };
    let (path, key) = (team.0.path("ann").join(FILES[1]), team.key("ann"));
    let tar = zstd::decode_all(&age::decrypt(&key, &fs::read(&path).unwrap()).unwrap()[..]).unwrap();
    fs::write(path, age::encrypt(&key.to_public(), &zstd::encode_all(&tar[..], 0).unwrap()).unwrap())
        .unwrap();
    team.run("ann", "rm -r operators.txt .gitattributes machines node-api; commit");
    team.run("ann", "slipway cluster unpack .; slipway cluster encrypt .; cmp machines/s1.slipway ../cat/machines/s1.slipway");
    assert_eq!(team.run("ann", "git status --short"), "");
    team.run("ann", r#"slipway cluster encrypt . --remove bob; grep "removed $(key bob) bob" operators.txt"#);
}

#[test]
fn certificates_have_the_names_of_their_operators() {
    let Some(team) = Team::new() else { return };
    let name = |pem: &str| CertInfo::from_pem(pem).unwrap().common_name;
    for person in ["ann", "cat"] {
        assert_eq!(name(&team.run(person, "cat node-api/admin.crt")), person);
        for command in ["cat admin.kubeconfig", "slipway cluster kubeconfig --cluster ."] {
            let config: serde_json::Value = serde_json::from_str(&team.run(person, command)).unwrap();
            let pem =
                STANDARD.decode(config["users"][0]["user"]["client-certificate-data"].as_str().unwrap());
            assert_eq!(name(str::from_utf8(&pem.unwrap()).unwrap()), format!("slipway:admin:{person}"));
        }
    }
}

#[test]
fn a_dry_run_shows_changed_extensions_with_and_without_a_key() {
    let Some(team) = Team::new() else { return };
    let dry_run = "slipway cluster apply . --dry-run";
    has(&team.run("cat", dry_run), "no changes");
    for (file, key) in [("vpn", "SLIPWAY_AGE_KEY=none"), ("vpn.toml", "")] {
        let printed = team.run("cat", &format!("echo >> {file}; {key} {dry_run}"));
        has(&printed, &format!("s1: extension vpn: {file} has changed"));
    }
    let plain = format!("slipway cluster new own.toml --output plain; cd plain; echo >> vpn; {dry_run}");
    has(&team.0.run(&plain), "s1: extension vpn: vpn has changed");
}
