//! mkosi, which builds a Debian image with systemd and haproxy for comparison.
//!
//! The program, its tools and all packages come from the Debian mirror of this machine's apt, into `target/mkosi`.

use std::fs;
use std::io::stderr;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::images::Builds;
use super::{Seconds, measure};
use crate::debian::{KEYRING, RELEASE, mirror};
use crate::run::{loud, target_dir};

/// A file of the image that the last build changes.
const CHANGED_FILE: &str = "mkosi.extra/etc/motd";

/// Without it, the boot waits two minutes for a network.
const NETWORK: &str = "\
[Match]
Type=ether
[Network]
DHCP=yes
";

/// Settings of the image. Paths are relative to the directory.
const CONFIG: &str = "\
[Output]
Format=disk
[Content]
Bootable=yes
Packages=haproxy,linux-image-amd64,systemd-boot,systemd-sysv,udev
KernelCommandLine=console=ttyS0,115200 systemd.firstboot=off
WithDocs=no
[Build]
ToolsTree=tools
Incremental=yes
";

struct Mkosi {
    directory: PathBuf,
    mirror: String,
}

/// Seconds of builds, and the path of the image.
pub fn build() -> Result<(Builds, PathBuf)> {
    let mkosi = Mkosi { directory: target_dir().join("mkosi"), mirror: mirror()? };
    mkosi.install()?;
    mkosi.write("mkosi.conf", CONFIG)?;
    mkosi.write(CHANGED_FILE, "first\n")?;
    mkosi.write("mkosi.extra/etc/systemd/network/ethernet.network", NETWORK)?;
    // Downloads the packages.
    mkosi.build(&["-f"])?;
    let cold = mkosi.build(&["-ff"])?;
    let unchanged = mkosi.build(&["-f"])?;
    mkosi.write(CHANGED_FILE, "second\n")?;
    let file_changed = mkosi.build(&["-f"])?;
    Ok((Builds { cold, unchanged, file_changed }, mkosi.directory.join("image.raw")))
}

impl Mkosi {
    /// Unpacks mkosi, and lets it install the tools that its package depends on.
    fn install(&self) -> Result<()> {
        for name in ["apt/lists/partial", "apt/cache/archives/partial", "packages", "cache", "workspace"] {
            let path = self.directory.join(name);
            fs::create_dir_all(&path).with_context(|| format!("creating {}", path.display()))?;
        }
        if self.directory.join("tools/usr/bin/mkosi").exists() {
            return Ok(());
        }
        let directory = self.directory.display();
        let Self { mirror, .. } = self;
        self.write("apt/sources.list", &format!("deb [signed-by={KEYRING}] {mirror} {RELEASE} main\n"))?;
        self.write(
            "apt/apt.conf",
            &format!(
                "Dir::Etc::SourceList \"{directory}/apt/sources.list\";\nDir::Etc::SourceParts \"/dev/null\";\n\
                 Dir::State::Lists \"{directory}/apt/lists\";\nDir::Cache \"{directory}/apt/cache\";\n"
            ),
        )?;
        self.run("apt-get", &["update"])?;
        self.run("apt-get", &["download", "mkosi"])?;
        self.run("sh", &["-c", "dpkg-deb --extract mkosi_*.deb program"])?;
        let tools = ["--format", "directory", "--output", "tools", "--package", "mkosi"];
        self.mkosi(&[&tools[..], &["-f", "build"]].concat())?;
        ensure!(self.directory.join("tools/usr/bin/mkosi").exists(), "mkosi has not installed its tools");
        Ok(())
    }

    fn build(&self, options: &[&str]) -> Result<Seconds> {
        measure(|| self.mkosi(&[options, &["build"]].concat()))
    }

    fn mkosi(&self, arguments: &[&str]) -> Result<()> {
        let common = [
            ["--distribution", "debian"],
            ["--release", RELEASE],
            ["--local-mirror", &self.mirror],
            ["--package-cache-directory", "packages"],
            ["--cache-directory", "cache"],
            ["--workspace-directory", "workspace"],
            // Otherwise the workspace may not be in this directory.
            ["--build-sources", ""],
        ];
        self.run("/usr/bin/python3", &[&["-m", "mkosi"], common.as_flattened(), arguments].concat())
    }

    fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .current_dir(&self.directory)
            .env("APT_CONFIG", self.directory.join("apt/apt.conf"))
            .env("PYTHONPATH", self.directory.join("program/usr/lib/python3/dist-packages"))
            .stdout(stderr());
        loud(&mut command)
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.directory.join(name);
        let writing = || format!("writing {}", path.display());
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).with_context(writing)?;
        }
        fs::write(&path, text).with_context(writing)
    }
}
