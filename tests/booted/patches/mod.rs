//! An operator without a checkout learns of vulnerabilities, and gets their fixes onto a cluster.

mod feeds;
mod fixed_mirror;

use std::fs;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use e2e::checkout::{add_broken_service, copy_checkout};
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::shared;
use jiff::{SignedDuration, Timestamp};
use libtest_mimic::Trial;

use self::fixed_mirror::{FIX, FixedMirror};

const WORKER: &str = "[[machine]]\nname = 'w1'\nrole = 'worker'\naddress = '10.77.0.11'\n";
const UPDATES: &str = "out/upgrade/single/single.update out/upgrade/worker/worker.update";
const POD: &str = "create deployment web --image slipway.local/http-echo:1 --replicas 4";

struct Scene {
    cluster: Cluster,
    /// Outside the checkout.
    home: tempfile::TempDir,
    mirror: FixedMirror,
}

impl Scene {
    /// Runs a command on the cluster, and returns all that it has printed.
    fn expect(&self, status: i32, words: &str, more: &[&str]) -> Result<String> {
        let mut command = cli::command(words.split(' ').chain(more.iter().copied()))?;
        command.arg("--cluster").arg(self.cluster.files()).current_dir(self.home.path());
        // Real patch releases would make the test compile them.
        command.envs([("SLIPWAY_DEBIAN_MIRROR", self.mirror.url.as_str()), ("GOPROXY", "off")]);
        let (started, output) = (Instant::now(), command.output()?);
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        println!("$ slipway {words} {more:?}: {} s\n{printed}", started.elapsed().as_secs());
        ensure!(output.status.code() == Some(status), "slipway {words} ended with {}", output.status);
        Ok(printed)
    }

    /// As an upgrader, in a window from `start` to `end` seconds from now.
    fn night(&self, status: i32, updates: &str, [start, end]: [i64; 2]) -> Result<String> {
        let at = |seconds| Timestamp::now() + SignedDuration::from_secs(seconds);
        let window = format!("{}-{} UTC", at(start).strftime("%a %T"), at(end).strftime("%T"));
        self.expect(status, &format!("upgrade {updates} --all --identity cron --window"), &[&window])
    }
}

pub fn trials() -> Vec<Trial> {
    let trial = |name: &str, test: fn(&Scene) -> Result<()>| {
        Trial::test(format!("patches::{name}"), move || shared::run(module_path!(), boot, test))
    };
    vec![
        trial("an_audit_fails_with_old_feeds_and_honours_accepted_findings", audits),
        trial("fixes_of_the_kernel_and_openssl_reach_a_cluster_in_two_windows", fixes),
        trial("a_bad_update_is_tried_in_only_one_of_two_nights", two_nights),
    ]
}

fn boot() -> Result<Scene> {
    let home = tempfile::tempdir()?;
    let images = text(&home.path().join("installed"));
    let programs = ["--component", "kernel-um", "--component", "kubectl"];
    cli::run(
        [&["build", "single", "worker", "--artifact", "disk", "--out", &images][..], &programs].concat(),
    )?;
    cli::run(["fetch", "single", "worker"])?;
    let mirror = FixedMirror::start(&["linux-image-", "libssl3", "openssl"])?;
    fs::write(home.path().join("mirror.asc"), &mirror.key)?;
    let fixed = |package: &str| mirror.fixed[package].clone();
    let fixes = [("CVE-2099-1", "linux", fixed("linux-image-")), ("CVE-2099-2", "openssl", fixed("libssl3"))];
    feeds::write(&home.path().join("feeds"), &fixes)?;
    let single = include_str!("../../../profiles/examples/single.toml").replace("metrics-server = true", "");
    let options = ["--driver", "uml", "--boot", "disk", "--images", &images, "--timeout", "600"];
    let scene = Scene { cluster: Cluster::boot_with(&format!("{single}{WORKER}"), &options)?, home, mirror };
    scene.expect(0, "cluster client cron --role upgrader", &[])?;
    Ok(scene)
}

fn has(printed: &str, words: &[&str]) -> Result<()> {
    let line = printed.lines().find(|line| words.iter().all(|word| line.contains(word)));
    line.map(drop).with_context(|| format!("no line has {words:?}"))
}

fn audits(scene: &Scene) -> Result<()> {
    let found = scene.expect(3, "audit installed/worker --feeds feeds --unfixed", &[])?;
    has(&found, &["linux", "CVE-2099-1", "installed/worker"])?;
    has(&found, &["rustls", "99.0.0, with a newer Slipway"])?;
    let entry = |id, until| format!("[[accept]]\nid = '{id}'\nreason = 'not used'\nuntil = {until}\n");
    for (until, status) in [("2099-01-01", 0), ("2020-01-01", 3)] {
        fs::write(
            scene.home.path().join("accepted.toml"),
            entry("CVE-2099-1", "2099-01-01") + &entry("cve-2099-2", until),
        )?;
        let printed = scene.expect(status, "audit --feeds feeds --accepted accepted.toml", &[])?;
        ensure!(printed.contains("was accepted only until") == (status == 3));
    }
    let old = scene.home.path().join("old");
    feeds::write(&old, &[])?;
    scene.expect(0, "audit --feeds old", &[])?;
    fs::rename(old.join("rust.zip"), old.join("go.zip"))?;
    has(&scene.expect(1, "audit --feeds old", &[])?, &["go.zip", "no advisory for Go"])?;
    fs::write(old.join("downloaded"), "2020-01-01T00:00:00Z")?;
    has(&scene.expect(1, "audit --feeds old", &[])?, &["days old"])?;
    has(&scene.expect(1, "audit --feeds none", &[])?, &["--download"])
}

fn fixes(scene: &Scene) -> Result<()> {
    scene.cluster.kubectl(&POD.split(' ').collect::<Vec<_>>())?;
    let found = scene.expect(3, "audit --feeds feeds", &[])?;
    has(&found, &["linux", FIX, "CVE-2099-1", "s1, w1"])?;
    has(&found, &["openssl", FIX, "CVE-2099-2", "s1"])?;
    has(&found, &["2 that a rebuild fixes, 2 that need a newer Slipway, 1 without a fix"])?;
    has(&scene.expect(1, "lock", &[])?, &["no valid signature"])?;
    let renewed = scene.expect(3, "lock --archive-key mirror.asc", &[])?;
    for words in [["linux: ", FIX], ["openssl: ", FIX], ["etcd is not renewed", "GOPROXY"]] {
        has(&renewed, &words)?;
    }
    has(&scene.expect(3, "lock --archive-key mirror.asc", &[])?, &["0 changed, 5 not renewed"])?;
    let rehearsed = scene.expect(0, "upgrade --all --build --rehearse --dry-run", &[])?;
    has(&rehearsed, &["the rehearsal has upgraded 2 machines"])?;
    has(&scene.night(0, UPDATES, [3600, 7200])?, &["the window is closed"])?;
    // An upgrade has a trial of 30 s after the boot, so the second machine cannot begin in time.
    has(&scene.night(0, UPDATES, [-60, 40])?, &["the next run continues with w1"])?;
    has(&scene.night(0, UPDATES, [-60, 3600])?, &["drain w1: done"])?;
    has(&scene.expect(0, "audit --feeds feeds", &[])?, &["0 that a rebuild fixes"])?;
    has(&scene.expect(0, "audit-log", &[])?, &["w1", "cron (upgrader)", "upgrade/boot", "ok", "version "])?;
    has(
        &scene.expect(1, "reboot --node w1 --identity cron", &[])?,
        &["has the role upgrader", "needs admin"],
    )?;
    scene.expect(0, "build worker --artifact uki --out verified", &[])?;
    let kernel =
        fs::read_dir(scene.home.path().join("verified/worker"))?.flatten().map(|entry| text(&entry.path()));
    let kernel = kernel.into_iter().find(|path| path.ends_with(".efi")).context("finding the kernel")?;
    has(&scene.expect(0, "verify", &[&kernel])?, &["identical"])
}

fn two_nights(scene: &Scene) -> Result<()> {
    let checkout = scene.home.path().join("checkout");
    copy_checkout(&checkout)?;
    scene.expect(0, "build single --artifact update --out bad", &[])?;
    add_broken_service(&checkout, "worker", 1)?;
    scene.expect(0, "build worker --artifact update --out bad --root checkout", &[])?;
    let updates = UPDATES.replace("out/upgrade/", "bad/");
    has(&scene.night(1, &updates, [-60, 3600])?, &["w1", "went back to"])?;
    let lease =
        scene.cluster.kubectl(&["get", "lease", "slipway-upgrade", "-n", "kube-system", "-o", "yaml"])?;
    has(&lease, &["slipway-failed-versions", env!("CARGO_PKG_VERSION")])?;
    let boots = || anyhow::Ok(scene.cluster.console("w1")?.matches("machine: started").count());
    let before = boots()?;
    has(&scene.night(1, &updates, [-60, 3600])?, &["has failed or was rolled back before"])?;
    ensure!(before > 0, "the console of w1 shows no boot");
    ensure!(boots()? == before, "w1 has booted again");
    scene.cluster.power("kill", "w1")?;
    has(&scene.night(1, &updates, [-60, 3600])?, &["w1 is not healthy"])?;
    has(&scene.expect(1, "audit --feeds feeds", &[])?, &["were not audited"])
}
