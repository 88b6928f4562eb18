//! Errors of `slipway lab up`, with shell scripts in place of kernels.
#![allow(clippy::unwrap_used, clippy::panic, reason = "test helpers")]

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use image_format::Digest;
use image_format::artifacts::{self, Artifacts, Kernels};

/// A machine that runs and never comes up.
const IDLE: &str = "echo 'slipway[0.350] machine: started, role x, version y'; exec sleep 600";

/// A user's directory with images and a key.
struct Scene {
    dir: tempfile::TempDir,
}

impl Scene {
    fn new() -> Self {
        let scene = Self { dir: tempfile::tempdir().unwrap() };
        let keys = scene.slipway(&["keys", "new", "--no-passphrase", scene.path("keys").to_str().unwrap()]);
        assert!(keys.status.success(), "{keys:?}");
        for role in ["lb", "etcd", "control-plane", "worker"] {
            let kernel = || "kernel".to_owned();
            let index = Artifacts {
                role: role.to_owned(),
                version: "0".to_owned(),
                root_hash: Digest::of(b""),
                hash_offset: 0,
                slot: "slot.img".to_owned(),
                initramfs: "slot.img".to_owned(),
                kernel: Kernels { linux: kernel(), um: kernel() },
                cmdline: "panic=10".to_owned(),
            };
            let directory = scene.path("out").join(role);
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join(artifacts::FILE), index.to_json().unwrap()).unwrap();
            fs::write(directory.join("slot.img"), "").unwrap();
            scene.kernel(role, IDLE);
        }
        // `lab up` would compile these programs, which no test runs.
        for program in ["out/kernel/linux-um", "out/tools/kubectl"].map(|name| scene.path(name)) {
            fs::create_dir_all(program.parent().unwrap()).unwrap();
            fs::write(program, "").unwrap();
        }
        scene
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Sets the kernel of the machines of `role`.
    fn kernel(&self, role: &str, script: &str) {
        let path = self.path("out").join(role).join("kernel");
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn slipway(&self, arguments: &[&str]) -> Output {
        self.slipway_of("state", arguments)
    }

    /// Runs a command of another user, with labs in the directory `state`.
    fn slipway_of(&self, state: &str, arguments: &[&str]) -> Output {
        Command::new(env!("CARGO_BIN_EXE_slipway"))
            .args(arguments)
            .current_dir(self.dir.path())
            .env("XDG_CONFIG_HOME", self.path("config"))
            .env("SLIPWAY_DEBIAN_SNAPSHOT", "off")
            .env("SLIPWAY_STORE", self.path("store"))
            .env("XDG_STATE_HOME", self.path(state))
            .output()
            .unwrap()
    }

    /// Boots the demo cluster, which must fail, and returns the error message.
    fn failure(&self, seconds: &str) -> String {
        let key = self.path("keys/config.key");
        let up = ["lab", "up", "t", "--driver", "uml", "--timeout", seconds, "--key", key.to_str().unwrap()];
        let output = self.slipway(&up);
        assert!(!output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(text.contains("lab t did not come up"), "{text}");
        text
    }

    fn console(&self, machine: &str) -> PathBuf {
        self.path("state/slipway/labs/t").join(machine).join("console.log")
    }
}

/// Checks that the message has the end of the console, the path of its log and the next command.
fn assert_names(text: &str, machine: &str, console: &Path, last_line: &str) {
    let log = format!("full log: {}", console.display());
    let next = format!("next: slipway lab console t/{machine}");
    for expected in [last_line, &log, &next] {
        assert!(text.contains(expected), "{expected:?} is not in:\n{text}");
    }
}

#[test]
fn the_error_shows_the_panic_of_a_crashing_kernel() {
    let scene = Scene::new();
    let panic = "Kernel panic - not syncing: VFS: unable to mount root fs";
    scene.kernel("control-plane", &format!("echo '[    0.2] {panic}'; kill -ABRT $$"));
    let text = scene.failure("60");
    assert!(text.contains("cp1 crashed too often within 60 s and stays off after 6 starts"), "{text}");
    assert!(text.contains("the last one was killed by signal 6"), "{text}");
    assert!(text.contains("problem: kernel panic: not syncing: VFS: unable to mount root fs"), "{text}");
    assert_names(&text, "cp1", &scene.console("cp1"), panic);
    assert!(!text.contains(&format!("full log: {}", scene.console("w1").display())), "{text}");
    // The command in the message works on the stopped lab.
    let console = scene.slipway(&["lab", "console", "t/cp1"]);
    assert!(String::from_utf8(console.stdout).unwrap().contains(panic));
}

#[test]
fn the_error_shows_the_problem_of_a_machine_in_a_boot_loop() {
    let scene = Scene::new();
    let boot = "echo 'slipway[0.301] stage1: problem: no device has the slot 0123'; echo 'slipway[0.1] stage1: looking'";
    scene.kernel("worker", &format!("{boot}; {boot}; {boot}; {boot}; exec sleep 600"));
    let text = scene.failure("60");
    assert!(text.contains("w1 has booted") && text.contains("and was never up"), "{text}");
    assert_names(&text, "w1", &scene.console("w1"), "no device has the slot 0123");
}

#[test]
fn the_error_shows_why_a_kernel_cannot_be_started() {
    let scene = Scene::new();
    let kernel = scene.path("out/etcd/kernel");
    fs::set_permissions(&kernel, fs::Permissions::from_mode(0o644)).unwrap();
    let text = scene.failure("60");
    assert!(text.contains("etcd1 could not be started"), "{text}");
    assert!(text.contains(kernel.to_str().unwrap()) && text.contains("Permission denied"), "{text}");
    assert_names(&text, "etcd1", &scene.console("etcd1"), "lab: not started");
}

#[test]
fn the_error_after_a_timeout_shows_the_state_of_every_machine() {
    let scene = Scene::new();
    scene.kernel("lb", "echo 'slipway[1.0] service haproxy: starting'; exec sleep 600");
    scene.kernel("etcd", "exec sleep 600");
    let text = scene.failure("2");
    assert!(text.contains("not up after"), "{text}");
    assert!(text.contains("waiting for haproxy"), "{text}");
    for machine in ["lb1", "etcd1", "cp1", "w1"] {
        assert!(text.contains(&format!("full log: {}", scene.console(machine).display())), "{text}");
    }
    assert_names(&text, "lb1", &scene.console("lb1"), "service haproxy: starting");
}

#[test]
fn a_lab_gets_a_key_of_its_own_if_the_user_has_none() {
    let scene = Scene::new();
    let up = scene.slipway(&["lab", "up", "t", "--driver", "uml", "--no-wait"]);
    let kubeconfig = scene.slipway(&["lab", "kubeconfig"]);
    let down = scene.slipway(&["lab", "down", "t"]);
    assert!(up.status.success(), "{up:?}");
    assert!(down.status.success(), "{down:?}");
    let path = String::from_utf8(kubeconfig.stdout).unwrap();
    assert_eq!(Path::new(path.trim()), scene.path("state/slipway/labs/t/kube.config"));
    assert!(!scene.path("config").exists(), "the user's keys are not the lab's");
    assert!(!scene.path("store").exists(), "nothing is missing, so nothing is built");
}

#[test]
fn a_cluster_directory_in_place_of_a_lab_name_is_refused_and_kept() {
    let scene = Scene::new();
    let secrets = scene.path("prod/secrets.toml");
    fs::create_dir(scene.path("prod")).unwrap();
    fs::write(scene.path("prod/cluster.toml"), "").unwrap();
    fs::write(&secrets, "ca keys").unwrap();
    let absolute = scene.path("prod");
    for path in ["prod", "./prod", "prod/", "..", "../..", absolute.to_str().unwrap()] {
        let output = scene.slipway(&["lab", "up", path]);
        assert!(!output.status.success(), "{path}");
        let text = String::from_utf8(output.stderr).unwrap();
        let hint = format!("slipway lab up --cluster {path}");
        assert!(text.contains(&hint) || path == "..", "{path}: {text}");
        for verb in ["down", "status"] {
            assert!(!scene.slipway(&["lab", verb, path]).status.success(), "{verb} {path}");
        }
    }
    assert_eq!(fs::read_to_string(&secrets).unwrap(), "ca keys");
}

/// A cluster of machines with loopback addresses, and sockets in place of its real machines.
struct RealMachines(Vec<TcpListener>);

impl RealMachines {
    /// Tests run at the same time, so each has its own `subnet`.
    fn new(scene: &Scene, subnet: &str) -> Self {
        // Machines refuse loopback addresses of other servers.
        let is_own = |line: &&str| !line.starts_with("resolvers") && !line.starts_with("time-servers");
        let demo: Vec<&str> = cluster::examples::DEMO.lines().filter(is_own).collect();
        let demo = demo.join("\n").replace("10.77.0.", subnet);
        fs::write(scene.path("real.toml"), demo).unwrap();
        let key = scene.path("keys/config.key");
        let new =
            scene.slipway(&["cluster", "new", "real.toml", "-o", "real", "--key", key.to_str().unwrap()]);
        assert!(new.status.success(), "{new:?}");
        let addresses = (10..14).flat_map(|host| [7443, 6443].map(|port| format!("{subnet}{host}:{port}")));
        let listen = |address| {
            let listener = TcpListener::bind(address).unwrap();
            listener.set_nonblocking(true).unwrap();
            listener
        };
        Self(addresses.map(listen).collect())
    }

    fn assert_no_connection(&self, after: &str) {
        for listener in &self.0 {
            let outcome = listener.accept().map(drop).map_err(|error| error.kind());
            assert_eq!(outcome, Err(ErrorKind::WouldBlock), "{after}: {:?}", listener.local_addr());
        }
    }
}

#[test]
fn commands_for_a_labs_cluster_never_connect_to_the_real_machines() {
    let scene = Scene::new();
    let real = RealMachines::new(&scene, "127.77.0.");
    let up = ["lab", "up", "t", "--driver", "uml", "--cluster", "real", "--only", "lb1", "--no-wait"];
    assert!(scene.slipway(&up).status.success());
    let status = ["status", "--cluster", "real", "--timeout", "0.2"];
    let (status, by_root) = (scene.slipway(&status), scene.slipway_of("root", &status));
    let reboot = scene.slipway(&["reboot", "--cluster", "real", "--node", "w1"]);
    let kubeconfig = scene.slipway(&["cluster", "kubeconfig", "--cluster", "real"]);
    assert!(scene.slipway(&["lab", "down", "t"]).status.success());
    for status in [status, by_root] {
        let text = String::from_utf8(status.stdout).unwrap();
        assert_eq!(text.matches("not in lab t").count(), 3, "{text}");
    }
    assert!(String::from_utf8(reboot.stderr).unwrap().contains("w1: not in lab t"));
    let kubeconfig = String::from_utf8(kubeconfig.stdout).unwrap();
    assert!(kubeconfig.contains("\"server\": \"https://127.0.0.1:"), "{kubeconfig}");
    real.assert_no_connection("a part of the cluster");

    // The directory of a lab that is stopped.
    let lab = scene.path("state/slipway/labs/t");
    fs::create_dir_all(&lab).unwrap();
    fs::write(lab.join("lab.json"), "{}").unwrap();
    let record = serde_json::json!({ "images": "/out", "cluster": scene.path("real"), "nodes": [] });
    fs::write(lab.join("up.json"), record.to_string()).unwrap();
    let key = scene.path("keys/config.key");
    let key = key.to_str().unwrap();
    for (command, expected) in [
        (&["status", "--cluster", "real"][..], "lab t, which is stopped"),
        (&["upgrade", "none.update", "--all", "--cluster", "real"], ""),
        (&["etcd", "restore", "none.db", "--cluster", "real"], "lab t, which is stopped"),
        (&["cluster", "apply", "real", "--key", key], "lab t is stopped"),
        (&["cluster", "renew", "real", "--key", key], "lab t is stopped"),
        (&["cluster", "rotate", "bootstrap", "real", "--key", key], "lab t is stopped"),
    ] {
        let output = scene.slipway(command);
        let text = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap()).concat();
        assert!(text.contains(expected), "{command:?}: {text}");
        real.assert_no_connection(&command.join(" "));
    }
}

#[test]
fn a_lab_changes_a_directory_only_until_its_configs_are_handed_out() {
    let scene = Scene::new();
    let real = RealMachines::new(&scene, "127.78.0.");
    let run = |words: &str| {
        let output = scene.slipway(&Vec::from_iter(words.split(' ')));
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap()).concat()
    };
    let renewal_changes = |directory: &str| {
        let config = || fs::read(scene.path(directory).join("machines/w1.slipway")).unwrap();
        let (before, printed) = (config(), run("cluster renew real --key keys/config.key --json"));
        (config() != before, printed.contains("target: lab t\n") && printed.contains(r#""lab":"t""#))
    };
    run("lab up t --driver uml --cluster real --only lb1 --no-wait");
    // Commands need no time to find that the machines of a stopped lab do not answer.
    let files = ["lab.json", "up.json"].map(|name| scene.path("state/slipway/labs/t").join(name));
    let kept = files.each_ref().map(|path| fs::read(path).unwrap());
    run("lab down t");
    fs::create_dir_all(scene.path("state/slipway/labs/t")).unwrap();
    files.iter().zip(kept).for_each(|(path, bytes)| fs::write(path, bytes).unwrap());

    assert_eq!(renewal_changes("real"), (true, true));
    run("config disk w1 --cluster real");
    assert_eq!(renewal_changes("real"), (false, true));
    assert_eq!(renewal_changes("real/lab/cluster.made"), (true, true));
    assert!(run("etcd snapshot backup.db --cluster real").contains("for the real machines, add --no-lab"));
    assert!(run("version --cluster real/lab/cluster.made --no-lab").contains("has no real machines"));
    real.assert_no_connection("commands for a copy");
}
