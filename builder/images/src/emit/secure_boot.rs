//! Secure Boot: the key that signs boot loader and kernel, and the files that enrol it in firmware.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use image_format::authenticode::without_signature;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;

use super::boot_tools::BootTools;
use crate::sandbox::SOURCE_DATE_EPOCH;

/// Owner of our entries in the firmware's key databases.
const OWNER: &str = "6f1d9c52-0b7e-4d2f-9a3c-58e4b7a1c06d";

/// The firmware's key databases: who may change the others, who may change `db`, and who may sign boot loaders.
const VARIABLES: [&str; 3] = ["PK", "KEK", "db"];

#[derive(Debug, Clone)]
pub struct SecureBootKey {
    pub private: PathBuf,
    pub certificate: PathBuf,
}

impl SecureBootKey {
    #[must_use]
    pub fn in_directory(directory: &Path) -> Self {
        Self { private: directory.join("secure-boot.key"), certificate: directory.join("secure-boot.crt") }
    }

    #[must_use]
    pub fn exists(&self) -> bool {
        self.private.exists()
    }

    /// The certificate as DER, which the setup programs of firmware append to `db`. Some show only files with this extension.
    #[must_use]
    pub fn der_certificate(&self) -> PathBuf {
        self.certificate.with_extension("cer")
    }

    /// Creates a key with its certificate as PEM and DER, and `PK.auth`, `KEK.auth` and `db.auth`, which replace all keys
    /// of firmware in setup mode.
    pub fn create(tools: &BootTools, directory: &Path) -> Result<Self> {
        let made = Self::in_directory(directory);
        let (key, certificate) = ("/out/secure-boot.key", "/out/secure-boot.crt");
        let options =
            [format!("--secureboot-private-key={key}"), format!("--secureboot-certificate={certificate}")];
        tools.run(&["ukify", "genkey", &options[0], &options[1]], &[], directory)?;

        let work = tempfile::tempdir().context("creating a directory for the signature list")?;
        let der_file = made.der_certificate();
        let der = CertificateDer::from_pem_file(&made.certificate)
            .with_context(|| format!("reading {}", made.certificate.display()))?;
        fs::write(&der_file, &der).with_context(|| format!("writing {}", der_file.display()))?;
        let list =
            ["sbsiglist", "--owner", OWNER, "--type", "x509", "--output", "/out/list", "/in/certificate"];
        tools.run(&list, &[(&der_file, "/in/certificate")], work.path())?;
        for variable in VARIABLES {
            let output = format!("/out/{variable}.auth");
            let command =
                ["sbvarsign", "--key", key, "--cert", certificate, "--output", &output, variable, "/in/list"];
            tools.run(&command, &[(&work.path().join("list"), "/in/list")], directory)?;
        }
        Ok(made)
    }

    /// Signs `file` as `to`. Equal files give equal signatures.
    pub fn sign(&self, tools: &BootTools, file: &Path, to: &Path) -> Result<()> {
        let signing = || format!("signing {} with {}", file.display(), self.private.display());
        let (directory, name) = (to.parent(), to.file_name());
        let (directory, name) = (directory.context("no directory")?, name.context("no file name")?);
        let (time, output) = (SOURCE_DATE_EPOCH.to_string(), format!("/out/{}", name.display()));
        let command = [
            "osslsigncode",
            "sign",
            "-h",
            "sha256",
            "-time",
            &time,
            "-certs",
            "/in/certificate",
            "-key",
            "/in/key",
            "-in",
            "/in/file",
            "-out",
            &output,
        ];
        let files =
            [(&*self.certificate, "/in/certificate"), (&*self.private, "/in/key"), (file, "/in/file")];
        tools.run(&command, &files, directory).with_context(signing).map(drop)
    }
}

/// Where signatures of boot loader and kernel come from.
#[derive(Debug, Clone)]
pub enum Signatures {
    None,
    Key(SecureBootKey),
    /// Files that were signed elsewhere, by name, in this directory. Missing ones stay unsigned.
    Of(PathBuf),
}

impl Signatures {
    /// Returns the signed form of `file`, written to `directory` if necessary.
    pub fn apply(&self, tools: &BootTools, file: &Path, name: &str, directory: &Path) -> Result<PathBuf> {
        match self {
            Self::None => Ok(file.to_owned()),
            Self::Key(key) => {
                let signed = directory.join(name);
                key.sign(tools, file, &signed)?;
                Ok(signed)
            }
            Self::Of(signed) => {
                let signed = signed.join(name);
                if !signed.exists() {
                    return Ok(file.to_owned());
                }
                let read =
                    |path: &Path| fs::read(path).with_context(|| format!("reading {}", path.display()));
                let same = without_signature(&read(file)?) == without_signature(&read(&signed)?);
                ensure!(same, "{name} differs{}", changed_section(tools, file, &signed).unwrap_or_default());
                Ok(signed)
            }
        }
    }
}

/// Names the first changed section of a unified kernel image.
fn changed_section(tools: &BootTools, one: &Path, other: &Path) -> Result<String> {
    let sections = |path: &Path| -> Result<BTreeMap<String, Value>> {
        let work = tempfile::tempdir()?;
        let report = tools.run(
            &["ukify", "--json=short", "inspect", "/in/file"],
            &[(path, "/in/file")],
            work.path(),
        )?;
        Ok(serde_json::from_str(&report)?)
    };
    let (one, other) = (sections(one)?, sections(other)?);
    let changed = one.iter().find(|(name, section)| other.get(*name) != Some(section));
    Ok(changed.map(|(name, _)| format!(" in section {name}")).unwrap_or_default())
}
