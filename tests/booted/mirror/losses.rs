//! Sequences of events that must lose no data.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use anyhow::{Result, ensure};
use e2e::commands::{apply, status};
use e2e::console::UP;
use e2e::disk_scene::{Files, MIRROR, damage_sector};
use e2e::disk_steps::Step::{self, *};
use e2e::disk_steps::{BY_OPERATOR, PLAIN, Walk};
use e2e::disks::blank;
use e2e::metrics;
use e2e::shared::alone;
use image_format::disk::{self, DATA};
use libtest_mimic::Trial;

/// The number of random steps, and their seed.
const STEPS: &str = "SLIPWAY_DISK_STEPS";
const SEED: &str = "SLIPWAY_DISK_SEED";

pub fn trials() -> Vec<Trial> {
    let fixed = |name: &'static str, lab: &'static str, encryption: &'static str, steps: &'static [Step]| {
        alone(&format!("mirror::losses::{name}"), move || {
            let files = Files::of_today(lab, MIRROR, encryption)?;
            let scene = files.boot(&["a", "b"])?;
            let mut walk = Walk::new(&scene, encryption, 1)?;
            steps.iter().try_for_each(|step| walk.take(*step))
        })
    };
    vec![
        fixed("power_cuts_leave_equal_halves", "e2e-cuts", PLAIN, &[PowerCut; 4]),
        fixed("an_older_copy_is_rebuilt", "e2e-copy", PLAIN, &[Snapshot, Writes, OlderCopy(0), OlderCopy(1)]),
        fixed(
            "a_disk_from_before_a_reset_never_wins",
            "e2e-missed",
            BY_OPERATOR,
            &[Snapshot, MissesReset(1), OlderCopy(0)],
        ),
        fixed(
            "a_reflash_and_a_conversion_keep_the_data",
            "e2e-both",
            PLAIN,
            &[Reflash(0), Unlock, Reflash(1), Reflash(0)],
        ),
        alone("mirror::losses::bad_sectors_are_repaired_and_blamed_on_their_disk", bad_sectors),
        alone("mirror::losses::a_machine_with_one_disk_gains_a_mirror_through_power_cuts", gains),
        alone("mirror::losses::random_steps_lose_nothing", random),
    ]
}

fn random() -> Result<()> {
    let number = |name, default| std::env::var(name).map_or(Ok(default), |text| text.parse::<u64>());
    let (steps, seed) = (number(STEPS, 6)?, number(SEED, 3)?);
    let files = Files::of_today(&format!("e2e-random-{seed}"), MIRROR, PLAIN)?;
    let scene = files.boot(&["a", "b"])?;
    let mut walk = Walk::new(&scene, PLAIN, seed)?;
    for number in 1..=steps {
        let step = walk.draw();
        println!("step {number} of {steps} with {SEED}={seed}: {step:?}");
        walk.take(step)?;
    }
    Ok(())
}

fn bad_sectors() -> Result<()> {
    let files = Files::of_today("e2e-sectors", MIRROR, PLAIN)?;
    let (scene, client) = (files.boot(&["a", "b"])?, &files.setup.client());
    // No file has this block.
    let (a, b, unused) = (&files.setup.path("a"), &files.setup.path("b"), disk::start(&DATA) + (400 << 20));
    scene.stop().and_then(|()| damage_sector(b, unused))?;
    File::options().write(true).open(a)?.write_all_at(b"rot", unused + (4 << 20))?;
    scene.start().and_then(|()| scene.settle())?;
    status(client, "/dev/ubdb has had unreadable sectors: replace that disk")?;
    status(client, "the disks of the mirror differ in up to 128 KiB")?;
    let metrics = metrics::scrape_in("e2e-sectors", &files.setup.path("cluster"), "lb1")?;
    for sample in
        ["slipway_mirror_mismatched_bytes 131072", "slipway_mirror_disk_read_errors{disk=\"ubda\"} 0"]
    {
        ensure!(metrics.contains(sample), "{metrics}");
    }

    scene.stop().and_then(|()| damage_sector(a, unused)).and_then(|()| damage_sector(b, unused))?;
    scene.start()?;
    let outcome = scene.wait_for(&["has stopped before the end", "scrubbed the mirror"])?;
    ensure!(outcome == 0, "a scrub has succeeded although neither disk has one of the sectors");

    scene.stop().and_then(|()| blank(b, 3))?;
    scene.start()?;
    scene.wait_for(&["the rebuild has stopped, because /dev/ubda has unreadable sectors"])?;
    status(client, "the rebuild has stopped")
}

fn gains() -> Result<()> {
    let files = Files::of_today("e2e-gains", "# one disk", BY_OPERATOR)?;
    let scene = files.boot(&["a"])?;
    apply(&files.setup, "# one disk", MIRROR)?;
    scene.attached.replace(vec!["a", "b"]);
    for line in ["migrating its disks", "migrating its disks", "rebuilding the mirror"] {
        scene.start().and_then(|()| scene.wait_for(&[line, UP]))?;
    }
    scene.start().and_then(|()| scene.settle())?;
    let mut walk = Walk::new(&scene, BY_OPERATOR, 1)?;
    [Writes, Leaves(0)].into_iter().try_for_each(|step| walk.take(step))
}
