//! Images of pods from components, because no registry is in reach.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cli;
use crate::cluster::Cluster;
use crate::site_tools::output;

/// Debian makes these in maintainer scripts.
pub const IPTABLES: &str = r#"for name in ip{,6}tables; do for end in '' -save -restore; do
        ln -s xtables-nft-multi usr/sbin/$name$end
        for kind in nft legacy; do ln -s xtables-$kind-multi usr/sbin/$name-$kind$end; done
    done; done
    mkdir -p etc/iproute2 && touch etc/iproute2/rt_tables
    printf 'icmp 1 ICMP\ntcp 6 TCP\nudp 17 UDP\n' > etc/protocols"#;

#[derive(Debug)]
pub struct Layer(TempDir);

impl Layer {
    /// Of two components with the same file, the last one wins.
    pub fn of(components: &[&str]) -> Result<Self> {
        let layer = Self(tempfile::tempdir()?);
        fs::create_dir(layer.0.path().join("root"))?;
        for component in components {
            layer.run(r#"cp --recursive --remove-destination "$1/." ."#, &[&cli::component(component)?])?;
        }
        Ok(layer)
    }

    /// Runs bash in the layer's root directory.
    pub fn run(&self, script: &str, arguments: &[&Path]) -> Result<String> {
        output(
            Command::new("bash")
                .args(["-ec", script, "bash"])
                .args(arguments)
                .current_dir(self.0.path().join("root")),
        )
    }

    /// Gives the nodes an image for each name and OCI config.
    pub fn load(&self, cluster: &Cluster, images: &[(&str, Value)]) -> Result<()> {
        let digest =
            self.run("tar --create --owner=0 --group=0 . | tee ../layer.tar | sha256sum | head -c 64", &[])?;
        let mut manifest = Vec::new();
        for (number, (name, config)) in images.iter().enumerate() {
            let rootfs = json!({ "type": "layers", "diff_ids": [format!("sha256:{digest}")] });
            let image = json!({ "architecture": "amd64", "os": "linux", "config": config, "rootfs": rootfs });
            fs::write(self.0.path().join(format!("{number}.json")), image.to_string())?;
            manifest.push(
                json!({ "Config": format!("{number}.json"), "RepoTags": [name], "Layers": ["layer.tar"] }),
            );
        }
        fs::write(self.0.path().join("manifest.json"), json!(manifest).to_string())?;
        self.run("cd .. && tar --create --file image.tar layer.tar *.json", &[])?;
        cli::run(["lab", "load", "--lab", cluster.lab(), &self.0.path().join("image.tar").to_string_lossy()])
            .map(drop)
    }
}

/// The store's directory of a module that a component requires.
pub fn go_sources(component: &str, module: &str) -> Result<PathBuf> {
    let go_mod = fs::read_to_string(cli::root().join(format!("tests/components/{component}/go.mod")))?;
    let version = go_mod.split_whitespace().skip_while(|word| *word != module).nth(1);
    let version = version.with_context(|| format!("{component} does not require {module}"))?;
    Ok(cli::component(component)?.join(format!("../../../go/mod/{module}@{version}")).canonicalize()?)
}
