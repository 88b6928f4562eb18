//! Encrypted and mirrored disks of fa05ca76 migrate after an upgrade, and keep their files.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use e2e::cli::text;
use e2e::commands::{run, slipway, status};
use e2e::disk_scene::{Files, MIRROR};
use e2e::disk_steps::{BY_OPERATOR, PLAIN, Step, Walk};
use e2e::earlier_release::Release;
use e2e::machine::copy;
use e2e::qemu_wrapper;
use e2e::shared::alone;
use e2e::wait::TIMEOUT;
use image_format::disk_record::{self, SECOND_LAYOUT};
use libtest_mimic::Trial;
use serde_json::Value;

use super::volumes;

pub const NOTICE: &str = "which ends rollbacks to 0.3.0";

/// The phases of a migration.
const COPYING: u8 = 0;
const HEADERS: u8 = 1;
const RESTORING: u8 = 2;
const DONE: u8 = 3;

pub fn trials() -> Vec<Trial> {
    let trial = |name: &'static str, mirror, encryption| {
        alone(&format!("earlier_releases::disks::{name}_disks_of_fa05ca76_migrate"), move || {
            migrate(name, mirror, encryption)
        })
    };
    let loss = |name: &'static str, steps: &'static [Step]| {
        alone(&format!("earlier_releases::disks::the_steps_find_a_loss_on_fa05ca76_by_{name}"), move || {
            finds_loss(name, steps)
        })
    };
    vec![
        trial("encrypted", "", BY_OPERATOR),
        trial("mirrored", MIRROR, PLAIN),
        trial("encrypted_and_mirrored", MIRROR, BY_OPERATOR),
        alone("earlier_releases::disks::a_newer_stick_replaces_the_system_of_fa05ca76", || {
            reinstall("iso", "usb")
        }),
        alone("earlier_releases::disks::a_newer_pxe_image_replaces_the_system_of_fa05ca76", || {
            reinstall("pxe", "pxe")
        }),
        alone("earlier_releases::disks::encrypted_volumes_of_fa05ca76_migrate", volumes::migrate),
        loss("cuts", &[Step::PowerCut; 40]),
        loss("copy", &[Step::Snapshot, Step::Writes, Step::OlderCopy(0)]),
        loss("reset", &[Step::MissesReset(1)]),
    ]
}

fn old_machine(lab: &str, mirror: &str, encryption: &str) -> Result<Files> {
    let release = Release::build("fa05ca76")?;
    Files::new(&format!("e2e-old-{}", lab.replace('_', "-")), mirror, encryption, &|words| {
        release.slipway(words)
    })
}

fn migrate(lab: &str, mirror: &str, encryption: &str) -> Result<()> {
    let files = old_machine(lab, mirror, encryption)?;
    let scene = files.boot(if mirror.is_empty() { &["a"] } else { &["a", "b"] })?;
    let (setup, update) = (&files.setup, text(&files.build("update", "today")?));
    let reboots = |words: &[&str]| {
        scene.mark().and_then(|()| run(setup, words))?;
        scene.wait_for(&["synced "])?;
        scene.check_data()?;
        ensure!(!scene.console()?.contains("migrating"), "{words:?} has migrated the disks");
        Ok(())
    };
    reboots(&["upgrade", &update])?;
    status(&setup.client(), NOTICE)?;
    reboots(&["rollback", "--force"])?;
    reboots(&["upgrade", &update])?;
    status(&setup.client(), NOTICE)?;

    scene.stop()?;
    let (synced, disks) =
        (scene.check_data()?, ["a", "b"].map(|name| (setup.path(name), setup.path(&format!("old-{name}")))));
    disks.iter().try_for_each(|(disk, saved)| copy(disk, saved))?;
    let mut cut_in = BTreeSet::new();
    for (phase, delay) in
        [(COPYING, 0), (HEADERS, 0), (HEADERS, 150), (HEADERS, 400), (RESTORING, 0), (RESTORING, 600)]
    {
        scene.cut().and_then(|()| scene.return_to(synced))?;
        disks.iter().try_for_each(|(disk, saved)| copy(saved, disk))?;
        scene.start().and_then(|()| scene.wait_for(&["migrating its disks"]))?;
        let (disk, started) = (&disks[0].0, Instant::now());
        while phase_of(disk)? < phase && started.elapsed() < TIMEOUT {
            sleep(Duration::from_millis(5));
        }
        sleep(Duration::from_millis(delay));
        scene.cut()?;
        cut_in.insert(phase_of(disk)?);
        scene.start().and_then(|()| scene.wait_for(&["synced ", "found damage"]))?;
        scene.check_data()?;
    }
    println!("the power was cut in the phases {cut_in:?}");
    ensure!(cut_in.contains(&HEADERS) || cut_in.contains(&RESTORING), "all cuts came too late");
    scene.settle()?;
    let (has_succeeded, printed) = slipway(setup, &["rollback", "--force"])?;
    ensure!(!has_succeeded && printed.contains("is too old for this machine's"), "{printed}");
    let keys = setup.client().text(&[
        "disk",
        "keys",
        &text(&setup.path("a")),
        "--output",
        &text(&setup.path("keys")),
        "--json",
    ]);
    ensure!(encryption == PLAIN || keys?.contains("luks2"));
    let mut walk = Walk::new(&scene, encryption, 1)?;
    [Step::PowerCut, Step::Reflash(0)].into_iter().try_for_each(|step| walk.take(step))
}

fn phase_of(disk: &Path) -> Result<u8> {
    let (_, record) = disk_record::read(&mut File::open(disk)?)?.unwrap_or_default();
    let record = &serde_json::from_slice::<Value>(&record).unwrap_or_default()[SECOND_LAYOUT];
    Ok(match record {
        Value::Null => COPYING,
        _ if !record["headers-from"].is_null() => HEADERS,
        _ if record["small-state-is-on-data"] == true => RESTORING,
        _ => DONE,
    })
}

fn reinstall(artifact: &str, medium: &str) -> Result<()> {
    let mut files = old_machine(medium, "install = true", PLAIN)?;
    let synced = files.boot(&["a"]).and_then(|scene| scene.stop().and_then(|()| scene.check_data()))?;
    files.build(artifact, "today")?;
    let (disk, old_images) = (&files.setup.path("a"), files.setup.path("images"));
    files.setup.use_images(files.setup.path(&format!("{artifact}-today")));
    // The lab puts disks before the network. An operator chooses the network in the firmware's boot menu.
    let [qemu, _] = &qemu_wrapper::options(&files.setup, r#""${@/serial=disk0,bootindex=0/serial=disk0}""#)?;
    let mut options = vec!["--boot", medium, "--firmware=bios", "--lab-only"];
    options.extend((medium == "pxe").then_some(qemu.as_str()));
    let machine = files.setup.boot_by_firmware(&[disk], &options)?;
    let started = machine.wait_for_line(&["machine: started"], 0)?;
    machine.wait_for_line(&["replacing the older system on /dev/vda"], 0)?;
    machine.wait_for_line(&["installed on /dev/vda"], 0)?;
    drop(machine);

    files.setup.use_images(old_images);
    let scene = files.boot(&["a"])?;
    let (console, version) = (scene.console()?, started.rsplit(' ').next().unwrap_or_default());
    let found =
        console.lines().find_map(|line| line.split_once("writer: found ")?.1.trim().parse::<u64>().ok());
    ensure!(console.contains(version) && found >= Some(synced), "{console}");
    Ok(())
}

/// The same steps as in the suite `mirror` must lose data.
fn finds_loss(lab: &str, steps: &[Step]) -> Result<()> {
    let files = old_machine(lab, MIRROR, PLAIN)?;
    let scene = files.boot(&["a", "b"])?;
    let mut walk = Walk::new(&scene, PLAIN, 1)?;
    let error = steps.iter().find_map(|step| walk.take(*step).err()).context("no step has lost data")?;
    let cause = error.root_cause().to_string();
    println!("found: {cause}");
    let is_loss = ["the halves differ", "a file system is damaged", "data is lost"]
        .iter()
        .any(|it| cause.starts_with(it));
    ensure!(is_loss, "{error:#}");
    Ok(())
}
