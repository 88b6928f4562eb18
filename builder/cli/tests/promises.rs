//! What people wrote for a release, and what it stored, keeps working in later ones. `releases/` has samples of each.
#![allow(clippy::unwrap_used, reason = "helpers of tests, too")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command as Process;

use clap::{Arg, Command, CommandFactory};
use cluster::{Plan, directory};
use fleet::rollout::Preview;
use image_format::update::SignedHeader;
use images::profile::{Catalog, Profiles};
use serde_json::{Value, json};
use slipway::Cli;

const REQUIRED: &str = " (required)";

const RELEASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases");

/// The releases that have a sample of this name.
fn samples(name: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(RELEASES).unwrap().map(|entry| entry.unwrap().path().join(name));
    let samples: Vec<PathBuf> = entries.filter(|path| path.exists()).collect();
    assert!(!samples.is_empty());
    samples
}

/// Adds a line for each command, option, short option, position and accepted value.
fn list(command: &Command, path: &str, found: &mut BTreeSet<String>) {
    found.insert(path.to_owned());
    let is_inherited =
        |arg: &&Arg| arg.is_global_set() || ["help", "version"].contains(&arg.get_id().as_str());
    for arg in command.get_arguments().filter(|arg| path == "slipway" || !is_inherited(arg)) {
        let ending = if arg.is_required_set() { REQUIRED } else { "" };
        for name in names(arg) {
            let value = if arg.get_action().takes_values() { " VALUE" } else { "" };
            found.insert(format!("{path} {name}{value}{ending}"));
            for value in arg.get_possible_values() {
                found.insert(format!("{path} {name} {}", value.get_name()));
            }
        }
    }
    for inner in command.get_subcommands().filter(|inner| inner.get_name() != "help") {
        for name in [inner.get_name()].into_iter().chain(inner.get_all_aliases()) {
            list(inner, &format!("{path} {name}"), found);
        }
    }
}

fn names(arg: &Arg) -> Vec<String> {
    let long = arg.get_long().into_iter().chain(arg.get_all_aliases().unwrap_or_default());
    let mut names: Vec<String> = long.map(|name| format!("--{name}")).collect();
    names.extend(arg.get_short().map(|name| format!("-{name}")));
    names.extend(arg.get_index().map(|index| format!("argument {index}")));
    names
}

fn commands() -> BTreeSet<String> {
    let mut command = Cli::command();
    command.build();
    let mut found = BTreeSet::new();
    list(&command, "slipway", &mut found);
    found
}

#[test]
fn commands_of_every_release_still_work() {
    let commands = commands();
    if let Some(path) = std::env::var_os("SLIPWAY_WRITE_COMMANDS") {
        let text: String = commands.iter().map(|line| format!("{line}\n")).collect();
        fs::write(path, text).unwrap();
    }
    let optional = |line: &str| line.strip_suffix(REQUIRED).map(str::to_owned);
    for release in samples("commands.txt") {
        let text = fs::read_to_string(&release).unwrap();
        let old: BTreeSet<String> = text.lines().map(str::to_owned).collect();
        let works = |line: &&String| {
            commands.contains(*line)
                || optional(line).is_some_and(|line| commands.contains(&line))
                || is_global(line, &commands)
        };
        let lost: Vec<&String> = old.iter().filter(|line| !works(line)).collect();
        assert!(lost.is_empty(), "{} had these, and scripts may use them: {lost:#?}", release.display());
        let newly_required: Vec<&String> = commands
            .iter()
            .filter(|line| line.ends_with(REQUIRED) && !old.contains(*line))
            .filter(|line| old.iter().any(|old| is_option_of(line, old)))
            .collect();
        assert!(newly_required.is_empty(), "scripts for {} lack: {newly_required:#?}", release.display());
    }
}

/// Whether `line` is an option of an existing command that all commands have by now.
fn is_global(line: &str, commands: &BTreeSet<String>) -> bool {
    line.split_once(" --").is_some_and(|(command, option)| {
        commands.contains(command)
            && commands.contains(&format!("slipway --{option}"))
            && Cli::command()
                .get_arguments()
                .any(|arg| arg.is_global_set() && arg.get_long() == option.split(' ').next())
    })
}

/// Whether `line` is an option or argument of exactly the command `command`.
fn is_option_of(line: &str, command: &str) -> bool {
    line.strip_prefix(command)
        .and_then(|rest| rest.strip_prefix(' '))
        .is_some_and(|rest| rest.starts_with('-') || rest.starts_with("argument "))
}

#[test]
fn the_node_api_of_every_release_is_a_part_of_todays() {
    let today = without_descriptions(node_api::schema::openapi());
    for release in samples("openapi.json") {
        let old = fs::read_to_string(&release).unwrap();
        let mut lost = Vec::new();
        let old = without_descriptions(serde_json::from_str(&old).unwrap());
        compare("", &old, &today, &mut lost);
        // A request may accept more.
        lost.retain(|it| !(it.contains("Request/") && it.ends_with(r#"format: "ipv4" became "ip""#)));
        assert!(lost.is_empty(), "clients of {} need: {lost:#?}", release.display());
    }
}

/// Lists what `new` lacks of `old`, and what it requires in addition.
fn compare(path: &str, old: &Value, new: &Value, lost: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            for (key, old) in old {
                let path = format!("{path}/{key}");
                match new.get(key) {
                    Some(new) => compare(&path, old, new, lost),
                    None => lost.push(path),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) => {
            lost.extend(old.iter().filter(|old| !new.contains(old)).map(|old| format!("{path}: {old}")));
            let added = new.iter().filter(|new| !old.contains(new) && new["required"] == true);
            lost.extend(added.map(|new| format!("{path}: requires {new}")));
        }
        _ if old == new => {}
        _ => lost.push(format!("{path}: {old} became {new}")),
    }
}

/// Clients do not depend on descriptions.
fn without_descriptions(mut document: Value) -> Value {
    match &mut document {
        Value::Object(fields) => {
            fields.retain(|key, value| {
                !(value.is_string() && ["description", "summary"].contains(&key.as_str()))
            });
            fields.values_mut().for_each(|value| *value = without_descriptions(value.take()));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| *item = without_descriptions(item.take())),
        _ => {}
    }
    document
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (path, to) = (entry.as_ref().unwrap().path(), to.join(entry.unwrap().file_name()));
        if path.is_dir() { copy(&path, &to) } else { fs::copy(&path, &to).map(drop).unwrap() }
    }
}

/// Runs `slipway --json`, and returns its result.
fn json(arguments: &[&str]) -> Value {
    let mut command = Process::new(env!("CARGO_BIN_EXE_slipway"));
    let output = command.arg("--json").args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    let text = output.stdout.trim_ascii();
    // The lines before are progress.
    let line = text.rsplit(|byte| *byte == b'\n').next().unwrap();
    serde_json::from_slice(text).or_else(|_| serde_json::from_slice(line)).unwrap()
}

/// Whether programs that read `old` find all its fields in `new`, too.
fn has_fields(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => {
            old.iter().all(|(key, old)| new.get(key).is_some_and(|new| has_fields(new, old)))
        }
        (Value::Array(new), Value::Array(old)) => {
            old.iter().all(|old| new.iter().any(|new| has_fields(new, old)))
        }
        _ => std::mem::discriminant(new) == std::mem::discriminant(old),
    }
}

/// The node API has a test of its own. Commands print its replies as they are.
#[test]
fn json_output_has_the_fields_of_every_release() {
    for sample in samples("json.txt") {
        let (release, work) = (sample.parent().unwrap(), tempfile::tempdir().unwrap());
        let changed = work.path().join("changed");
        copy(&release.join("cluster"), &changed);
        let description = fs::read_to_string(changed.join("cluster.toml")).unwrap();
        fs::write(changed.join("cluster.toml"), description.replace("disk = \"ssd\"", "disk = \"hdd\""))
            .unwrap();
        let text = fs::read_to_string(&sample).unwrap();
        let text = text.replace("RELEASE", &release.display().to_string());
        let text = text
            .replace("OUT", &work.path().display().to_string())
            .replace("KEY", &format!("{RELEASES}/config"));
        let mut lines = text.lines();
        while let (Some(command), Some(old)) = (lines.next(), lines.next()) {
            let new = json(&command.split(' ').collect::<Vec<_>>());
            let old = serde_json::from_str(old).unwrap();
            assert!(has_fields(&new, &old), "{command} printed {old}, and now {new}");
        }
    }
    let preview = Preview { steps: vec![vec!["w1".to_owned()]], left_out: vec!["w2: off".to_owned()] };
    assert_eq!(serde_json::to_value(preview).unwrap(), json!({ "steps": [["w1"]], "left-out": ["w2: off"] }));
}

#[test]
fn descriptions_and_profiles_of_every_release_are_read() {
    let catalog = Catalog::shipped().unwrap();
    for sample in samples("every-key.toml") {
        let description = cluster::text::read(&sample).unwrap();
        Plan::parse(&description, &catalog).unwrap_or_else(|error| panic!("{}", error.in_file(&sample)));
    }
    for sample in samples("profiles") {
        Profiles::load(sample.parent().unwrap()).unwrap();
    }
}

/// Machines of these releases get updates, too, and refuse fields that they do not know.
#[test]
fn updates_have_the_header_of_every_release() {
    for sample in samples("update-header") {
        let header = SignedHeader::read(&mut &fs::read(&sample).unwrap()[..]).unwrap();
        let written = serde_json::to_value(header.parse().unwrap()).unwrap();
        assert_eq!(written, serde_json::from_str::<Value>(&header.text).unwrap());
    }
}

#[test]
fn cluster_directories_of_every_release_open_and_can_be_changed() {
    let key = Path::new(RELEASES).join("config.key");
    for sample in samples("cluster") {
        let work = tempfile::tempdir().unwrap();
        let cluster = work.path().join("cluster");
        copy(&sample, &cluster);
        std::os::unix::fs::symlink(RELEASES, cluster.join("lab")).unwrap();
        let [key, directory] = [&key, &cluster].map(|path| path.display().to_string());
        let changes = json(&["cluster", "apply", "--dry-run", "--key", &key, &directory]);
        let changes = changes.as_array().unwrap();
        let is_outdated = directory::is_outdated(&cluster);
        assert_eq!(changes.is_empty(), !is_outdated, "{}: {changes:?}", sample.display());

        let plan = directory::read_plan(&cluster, &Catalog::shipped().unwrap()).unwrap();
        let before = fs::read(cluster.join("secrets.toml")).unwrap();
        let mut secrets = directory::read_secrets(&cluster).unwrap();
        secrets.complete(&plan).unwrap();
        directory::write_secrets(&cluster, &secrets).unwrap();
        assert_eq!(directory::read_secrets(&cluster).unwrap(), secrets);
        assert!(!directory::is_outdated(&cluster));
        let backup = cluster.join(directory::BACKUP);
        assert_eq!(backup.exists(), is_outdated);
        if is_outdated {
            assert_eq!(fs::read(backup.join("secrets.toml")).unwrap(), before);
            assert!(backup.join("machines/cp1.slipway").exists() && backup.join("cluster.toml").exists());
            assert!(!backup.join("lab").exists(), "the files of a lab are large");
        }
    }
}
