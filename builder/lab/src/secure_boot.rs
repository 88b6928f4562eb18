//! Firmware that accepts only boot loaders with the user's Secure Boot key.

use std::collections::btree_map::{BTreeMap, Entry};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use cluster::keys;
use images::emit::{BootTools, SecureBootKey, TOOL_SET};
use images::fetch;
use lab::{Boot, Firmware, LabDir, LabSpec};

use crate::Context;

/// Owner of the key in the firmware's databases: any identifier will do.
const OWNER: &str = "2f1b7a3e-6a0c-4f0e-8a51-0d6f3c9be2a4";

/// Enrols the key in the firmware of all machines with Secure Boot.
pub fn enrol(spec: &LabSpec, dir: &LabDir, context: &dyn Context) -> Result<()> {
    let mut enrolled = BTreeMap::new();
    for machine in spec.with_spares() {
        let Boot::Firmware { firmware: Firmware::Uefi { variables, secure_boot: true, .. }, .. } =
            &machine.boot
        else {
            continue;
        };
        let content = match enrolled.entry(variables) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(variables_with_key(variables, context)?),
        };
        let path = dir.uefi_variables(&machine.name);
        std::fs::write(&path, content).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

/// Returns the variables in `template` with the key.
fn variables_with_key(template: &Path, context: &dyn Context) -> Result<Vec<u8>> {
    let key = SecureBootKey::in_directory(&keys::default_directory()?);
    ensure!(
        key.exists(),
        "{} does not exist (create it with: slipway keys secure-boot)",
        key.private.display()
    );
    let tree = fetch::tools(&context.build()?, TOOL_SET)?;
    let work = tempfile::tempdir().context("creating a directory for firmware variables")?;
    let command = [
        "virt-fw-vars",
        "--input",
        "/in/template",
        "--output",
        "/out/variables",
        "--set-pk",
        OWNER,
        "/in/certificate",
        "--add-kek",
        OWNER,
        "/in/certificate",
        "--add-db",
        OWNER,
        "/in/certificate",
        "--secure-boot",
    ];
    let files = [(template, "/in/template"), (&*key.certificate, "/in/certificate")];
    BootTools::new(tree).run(&command, &files, work.path()).context("enrolling the Secure Boot key")?;
    std::fs::read(work.path().join("variables")).context("reading the firmware variables")
}
