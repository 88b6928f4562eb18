//! A temporary directory with a signing key and the cluster `prod`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

pub const SINGLE: &str = include_str!("../../../../profiles/examples/single.toml");

pub struct Office(tempfile::TempDir);

impl Office {
    pub fn new() -> Self {
        let office = Self(tempfile::tempdir().unwrap());
        office.write("single.toml", SINGLE);
        office.run("slipway keys new --no-passphrase; slipway cluster new single.toml --output prod");
        office
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Makes commands look for the machine of `prod` at this address, and for no Kubernetes API.
    pub fn redirect(&self, address: std::net::Ipv4Addr) {
        let name = "prod/node-api/machines.toml";
        let mut inventory: toml::Table = fs::read_to_string(self.path(name)).unwrap().parse().unwrap();
        inventory["machine"][0]["address"] = address.to_string().into();
        self.write(name, &inventory.to_string());
        fs::remove_file(self.path("prod/admin.kubeconfig")).unwrap();
    }

    /// Runs a shell script, and returns all that it has printed.
    #[track_caller]
    pub fn exits(&self, status: i32, script: &str) -> String {
        let program = env::var("SLIPWAY").unwrap_or_else(|_| env!("CARGO_BIN_EXE_slipway").to_owned());
        let directory = std::path::absolute(Path::new(&program).parent().unwrap()).unwrap();
        let output = Command::new("sh")
            .args(["-ec", &format!("exec 2>&1\n{script}")])
            .current_dir(self.0.path())
            .env_clear()
            .env("HOME", self.0.path())
            .env("PATH", format!("{}:{}", directory.display(), env::var("PATH").unwrap()))
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        assert_eq!(output.status.code(), Some(status), "{script}\n{printed}");
        printed
    }

    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        self.exits(0, script)
    }
}

#[track_caller]
pub fn has(printed: &str, expected: &str) {
    assert!(printed.contains(expected), "{expected:?} is missing in:\n{printed}");
}
