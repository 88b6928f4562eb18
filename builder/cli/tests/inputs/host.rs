//! Commands on a computer that is not ready for them.

use std::io::Write as _;
use std::process::Command;

use crate::fixture::{Fixture, checkout, refused, succeeded};

/// A user who may create no user namespace, with a store of 10 MiB. `$0` is the program.
const UNFIT: &str = "mount -t tmpfs -o size=10m tmpfs \"$SLIPWAY_STORE\" && echo 1 > /proc/sys/user/max_user_namespaces \
                     && exec unshare --user --map-user=1000 --map-group=1000 env PATH=\"$PWD/bin\" \"$0\" \"$@\"";

#[test]
fn all_obstacles_are_named_before_the_first_download() {
    let fixture = Fixture::empty();
    // As that of a distribution.
    fixture.script("bin/rustc", "case $1 in -vV) echo 'release: 1.999.0';; *) echo /nowhere;; esac");
    let unfit = |program: &std::ffi::OsStr, arguments: &[&str]| {
        let inner = fixture.slipway(&[]);
        let mut command = Command::new("unshare");
        command
            .args(["--user", "--map-root-user", "--mount", "sh", "-c", UNFIT])
            .arg(program)
            .args(arguments);
        command.env_clear().envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.env("SLIPWAY_ROOT", checkout()).current_dir(fixture.path("")).output()
    };
    let trial = unfit("/bin/true".as_ref(), &[]);
    if !trial.as_ref().is_ok_and(|output| output.status.success()) {
        let _ = writeln!(std::io::stdout(), "\nSKIPPED: an ordinary user may mount nothing here: {trial:?}");
        return;
    }
    for command in [
        &["build", "lb", "--trust-first"][..],
        &["lab", "up", "--driver", "qemu"],
        &["lab", "up", "--driver", "uml"],
        &["verify", "lb.iso", "--role", "lb", "--trust-first"],
    ] {
        let text = refused(unfit(env!("CARGO_BIN_EXE_slipway").as_ref(), command).unwrap());
        assert!(fixture.mirror.requests().is_empty(), "{command:?} has downloaded: {text}");
        for part in
            ["user namespace", "as root", "Rust in /nowhere", "rustup", "10.00 MiB free", "--store DIR"]
        {
            assert!(text.contains(part), "{command:?}: {part} is not in {text}");
        }
    }
}

#[test]
fn a_missing_rust_is_named_with_its_version() {
    let fixture = Fixture::empty();
    let mut build = fixture.slipway(&["build", "lb", "--trust-first"]);
    let text = refused(build.env("SLIPWAY_ROOT", checkout()).env("PATH", "/nowhere").output().unwrap());
    assert!(
        text.contains(concat!("needs Rust ", env!("CARGO_PKG_RUST_VERSION"))) && text.contains("rustup"),
        "{text}"
    );
}

/// Runs a command on a computer with this version of QEMU in `bin/`.
fn with_qemu(fixture: &Fixture, version: &str, arguments: &[&str]) -> std::process::Output {
    fixture.script("bin/qemu-system-x86_64", &format!("echo 'QEMU emulator version {version} (Debian)'"));
    let mut command = fixture.slipway(arguments);
    command.env("SLIPWAY_ROOT", checkout()).env("PATH", fixture.path("bin")).output().unwrap()
}

#[test]
fn an_installed_qemu_is_used_only_if_it_is_fit() {
    let fixture = Fixture::empty();
    // The mirror has no files, so the download fails.
    let text = refused(with_qemu(&fixture, "10.0.2", &["lab", "qemu"]));
    assert!(text.contains("has no qemu-img") && text.contains("downloading QEMU"), "{text}");
    fixture.script("bin/qemu-img", "true");
    let text = refused(with_qemu(&fixture, "6.2.0", &["lab", "qemu"]));
    assert!(text.contains("is QEMU 6.2, but labs need 7.2") && text.contains("downloading QEMU"), "{text}");
    succeeded(with_qemu(&fixture, "7.2.0", &["lab", "qemu"]));
    succeeded(with_qemu(&fixture, "10.0.2", &["lab", "qemu"]));
}

#[test]
fn a_named_qemu_that_is_too_old_is_refused() {
    let fixture = Fixture::empty();
    let text = refused(with_qemu(&fixture, "6.2.0", &["lab", "qemu", "--qemu", "bin/qemu-system-x86_64"]));
    assert!(text.contains("is QEMU 6.2") && text.contains("without the option"), "{text}");
    assert!(fixture.mirror.requests().is_empty());
}

#[test]
fn a_lab_that_may_need_more_than_the_free_memory_gets_a_warning() {
    let fixture = Fixture::empty();
    let mut up = fixture.slipway(&["lab", "up", "--driver=uml", "--images=none", "--memory=w1=4000000000"]);
    let text = refused(up.env("SLIPWAY_ROOT", checkout()).output().unwrap());
    assert!(text.contains("MiB are free") && text.contains("--topology single"), "{text}");
}
