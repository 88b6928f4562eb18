//! Slipway's side of the comparison: machines that boot from disk images, so that they can upgrade.

use std::fs;
use std::io::stderr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
use lab::{LabDir, LabSpec, Labs};

use super::System;
use crate::bench::boot::{json_of, used_mib};
use crate::bench::ha::events::Lab;
use crate::repro::make_empty;
use crate::run::{loud, quiet, slipway};

const DESCRIPTION: &str = include_str!("../../../kubeadm/cluster.toml");
/// Makes another version of an image.
const CHANGE: &str = "[system]\nkernel-arguments = [\"audit=0\"]\n";

pub struct Slipway {
    work: PathBuf,
}

impl Slipway {
    pub fn build(work: &Path) -> Result<Self> {
        make_empty(work)?;
        let ours = Self { work: work.to_owned() };
        run(&["keys", "new", "--if-absent", "--no-passphrase"])?;
        for (name, change) in [("changed", CHANGE), ("cluster", "")] {
            let file = ours.path(&format!("{name}.toml"));
            fs::write(&file, format!("{DESCRIPTION}{change}")).with_context(|| format!("writing {file}"))?;
            run(&["cluster", "new", &file, "--output", &ours.path(name)])?;
        }
        let build = ["build", "--artifact=update", "stacked", "worker", "--out"];
        let more = ["lb", "--artifact=disk", "--component=kernel-um", "--component=kubectl"];
        run(&[&build[..], &[&ours.path("images")], &more].concat())?;
        run(&[&build[..], &[&ours.path("updates"), "--cluster", &ours.path("changed")]].concat())?;
        Ok(ours)
    }

    /// The description of a lab with these machines, and the place of labs.
    pub fn template(&self) -> Result<(LabSpec, Labs)> {
        let lab = Lab::new("bench-template");
        self.start(&lab)?;
        let status = lab.status()?;
        let directory = Path::new(status["directory"].as_str().context("the lab has no directory")?);
        let spec = LabDir::at(directory).read_spec();
        run(&["lab", "down", &lab.name])?;
        Ok((spec?, Labs::in_directory(directory.parent().context("the lab is in no directory")?.to_owned())))
    }

    fn path(&self, name: &str) -> String {
        self.work.join(name).to_string_lossy().into_owned()
    }
}

impl System for Slipway {
    fn start(&self, lab: &Lab) -> Result<Instant> {
        let (cluster, images) = (self.path("cluster"), self.path("images"));
        let options =
            ["--driver=uml", "--boot=disk", "--no-wait", "--cluster", &cluster, "--images", &images];
        run(&[&["lab", "up", &lab.name], &options[..]].concat())?;
        Ok(Instant::now())
    }

    fn used_mib(&self, lab: &Lab, machine: &str) -> Result<u64> {
        used_mib(&lab.name, machine)
    }

    fn files(&self, machine: &str) -> Result<Vec<(String, u32)>> {
        let role = match machine {
            "lb1" => "lb",
            "w1" => "worker",
            _ => "stacked",
        };
        let report = json_of(&["inspect", &self.path(&format!("images/{role}/slot.img"))])?;
        let files = report["files"].as_array().context("slipway inspect lists no files")?.iter();
        let file = |file: &serde_json::Value| {
            Some((file["path"].as_str()?.to_owned(), u32::from_str_radix(file["mode"].as_str()?, 8).ok()?))
        };
        files
            .filter(|file| file["kind"] == "file")
            .map(file)
            .collect::<Option<_>>()
            .context("reading a list of files")
    }

    fn open_port(&self) -> u16 {
        7443
    }

    fn move_leader(&self, lab: &Lab) -> Result<()> {
        quiet(&mut slipway(&["etcd", "move-leader", "--node", &format!("{}/cp1", lab.name)])?)
    }

    fn upgrade(&self, _: &Lab) -> Result<()> {
        // Load balancers keep their version, as with kubeadm.
        let [lb, stacked, worker] = ["images/lb/lb", "updates/stacked/stacked", "updates/worker/worker"]
            .map(|name| self.path(name) + ".update");
        run(&["upgrade", &lb, &stacked, &worker, "--all", "--cluster", &self.path("cluster")])
    }
}

/// The standard output is for figures.
fn run(args: &[&str]) -> Result<()> {
    loud(slipway(args)?.stdout(stderr()))
}
