//! Downloads through Squid with Debian's configuration: it refuses CONNECT to other ports than 443.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::fixture::{Fixture, refused, succeeded};
use crate::reference_tools::{loader, tools};

struct Squid {
    process: Child,
    directory: tempfile::TempDir,
    port: u16,
}

impl Squid {
    /// `None` without the tool set.
    fn start() -> Option<Self> {
        let tree = tools("servers")?;
        let directory = tempfile::tempdir().unwrap();
        // As root, Squid becomes another user.
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o777)).unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let config = directory.path().join("squid.conf");
        fs::write(&config, configuration(&tree, directory.path(), port)).unwrap();
        let process = loader(&tree, "usr/sbin/squid-gnutls")
            .args(["-N", "-n", &service_name(port), "-f"])
            .arg(&config)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut squid = Self { process, directory, port };
        let patience = Instant::now() + Duration::from_secs(60);
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            let ended = squid.process.try_wait().unwrap();
            assert!(
                ended.is_none() && Instant::now() < patience,
                "Squid: {ended:?}\n{}",
                squid.log("cache.log")
            );
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(squid)
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Squid writes this log when a connection has ended.
    fn wait_for_request(&self, text: &str) {
        let patience = Instant::now() + Duration::from_secs(60);
        while !self.log("access.log").contains(text) {
            assert!(Instant::now() < patience, "{text} is not in {}", self.log("access.log"));
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.directory.path().join(name)).unwrap_or_default()
    }
}

impl Drop for Squid {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        for segment in ["metadata", "queues", "readers"] {
            let _ = fs::remove_file(format!("/dev/shm/{}-cf__{segment}.shm", service_name(self.port)));
        }
    }
}

/// Squid names its shared memory after this, and fails if another user's segments exist.
fn service_name(port: u16) -> String {
    format!("slipway{port}")
}

/// Debian's configuration with other paths and another port.
fn configuration(tree: &Path, directory: &Path, port: u16) -> String {
    let debian = fs::read_to_string(tree.join("etc/squid/squid.conf")).unwrap();
    let rules = debian.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let rules = rules.filter(|line| ["acl ", "http_access "].iter().any(|start| line.starts_with(start)));
    let (tree, directory) = (tree.display(), directory.display());
    let mut lines: Vec<String> = rules.map(str::to_owned).collect();
    assert!(lines.iter().any(|line| line == "http_access deny CONNECT !SSL_ports"), "{lines:?}");
    lines.extend([
        format!("http_port 127.0.0.1:{port}"),
        "cache_effective_user nobody".to_owned(),
        "visible_hostname localhost".to_owned(),
        "pid_filename none".to_owned(),
        "pinger_enable off".to_owned(),
        "shutdown_lifetime 0 seconds".to_owned(),
        format!("access_log stdio:{directory}/access.log"),
        format!("cache_log {directory}/cache.log"),
        format!("unlinkd_program {tree}/usr/lib/squid/unlinkd"),
        format!("coredump_dir {directory}"),
        format!("mime_table {tree}/usr/share/squid/mime.conf"),
        format!("icon_directory {tree}/usr/share/squid/icons"),
        format!("error_directory {tree}/usr/share/squid/errors/en"),
        String::new(),
    ]);
    lines.join("\n")
}

/// Runs `slipway fetch` with environment variables.
fn fetch(fixture: &Fixture, variables: &[(&str, &str)]) -> std::process::Output {
    let mut command: Command = fixture.slipway(&["fetch"]);
    command.envs(variables.iter().copied()).output().unwrap()
}

#[test]
fn squid_accepts_downloads_over_http_and_no_proxy_avoids_it() {
    let Some(squid) = Squid::start() else { return };
    let fixture = Fixture::with_a_locked_package();
    let direct = [("http_proxy", &*squid.url()), ("no_proxy", "localhost,127.0.0.1")];
    succeeded(fetch(&fixture, &direct));
    assert!(!squid.log("access.log").contains("GET"), "{}", squid.log("access.log"));

    let fixture = Fixture::with_a_locked_package();
    succeeded(fetch(&fixture, &[("http_proxy", &squid.url())]));
    squid.wait_for_request(&format!(" GET {}", fixture.mirror.url()));
}

#[test]
fn squid_tunnels_https_and_its_refusal_is_reported() {
    let Some(squid) = Squid::start() else { return };
    let fixture = Fixture::with_a_locked_package();
    let mirror = fixture.mirror.url().replace("http://", "https://");
    let text = refused(fetch(&fixture, &[("https_proxy", &squid.url()), ("SLIPWAY_DEBIAN_MIRROR", &mirror)]));
    assert!(text.contains("tunnel"), "{text}");
    let address = mirror.trim_start_matches("https://").trim_end_matches("/debian");
    squid.wait_for_request(&format!(" CONNECT {address}"));
}
