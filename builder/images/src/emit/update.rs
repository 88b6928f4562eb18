//! The update bundle for machines that run already.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result};
use image_format::update::{Header, SignedHeader, for_each_block, write_head};
use image_format::{Digest, uki};
use jiff::{SignedDuration, Timestamp};
use trust::signing::SigningKey;

use super::boot_files::{BootFiles, Release, open};
use crate::bundle::Bundle;

/// Machines refuse older updates, because these may be vulnerable.
const VALID: SignedDuration = SignedDuration::from_hours(90 * 24);

pub(super) fn write(files: &BootFiles, directory: &Path) -> Result<()> {
    let Release { signer, kubernetes, etcd, components } =
        files.release.as_ref().context("an update needs a signing key")?;
    let (generation, expires) = dates()?;
    let mut index = Vec::new();
    for file in [&files.slot, &files.uki] {
        for_each_block(&mut open(file)?, |block| {
            index.extend(Digest::of(block).as_bytes());
            Ok(())
        })
        .with_context(|| format!("reading {}", file.display()))?;
    }
    let kernel = fs::read(&files.uki).with_context(|| format!("reading {}", files.uki.display()))?;
    let header = Header {
        role: files.role.clone(),
        version: files.version.clone(),
        arch: files.arch.to_string(),
        components: Some(components.clone()),
        generation,
        expires,
        kubernetes: kubernetes.clone(),
        etcd: etcd.clone(),
        root: files.root,
        slot: open(&files.slot)?.metadata()?.len(),
        kernel: kernel.len() as u64,
        is_signed: uki::is_signed(&kernel),
        index: Digest::of(&index),
    };
    let signed = sign(&header, signer)?;

    let path = directory.join(format!("{}.update", files.arch.qualify(&files.role)));
    let writing = || format!("writing {}", path.display());
    let mut to = BufWriter::new(File::create(&path).with_context(writing)?);
    write_head(&mut to, &signed, &index).with_context(writing)?;
    for_each_block(&mut open(&files.slot)?, |block| to.write_all(block)).with_context(writing)?;
    for_each_block(&mut &kernel[..], |block| to.write_all(block)).with_context(writing)?;
    to.flush().with_context(writing)
}

/// The generation and the expiry of an update that is signed now.
fn dates() -> Result<(u64, Timestamp)> {
    let now = Timestamp::now();
    let generation = u64::try_from(now.as_second()).context("the clock is wrong")?;
    Ok((generation, now.checked_add(VALID)?.round(jiff::Unit::Second)?))
}

fn sign(header: &Header, signer: &SigningKey) -> Result<SignedHeader> {
    let text = format!("{}\n", serde_json::to_string(header)?);
    let signature = signer.sign(text.as_bytes(), &header.comment())?;
    Ok(SignedHeader { signature, text })
}

/// Replaces the signature of an update, which becomes the newest one. Returns its header.
pub fn sign_again(path: &Path, signer: &SigningKey) -> Result<Header> {
    let old = Bundle::open(path)?.header().clone();
    let attempt = || {
        let (generation, expires) = dates()?;
        let header = Header { generation, expires, ..old };
        let mut from = BufReader::new(File::open(path)?);
        SignedHeader::read(&mut from)?;
        let mut to = tempfile::Builder::new()
            .permissions(fs::metadata(path)?.permissions())
            .tempfile_in(path.parent().unwrap_or(Path::new(".")))?;
        write_head(&mut to, &sign(&header, signer)?, &[])?;
        io::copy(&mut from, &mut to)?;
        to.persist(path)?;
        anyhow::Ok(header)
    };
    attempt().with_context(|| format!("signing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::io::Read as _;
    use std::path::PathBuf;
    use std::sync::Arc;

    use image_format::manifest::Manifest;
    use image_format::update::BLOCK;
    use trust::envelope;

    use super::*;
    use crate::emit::{Artifact as _, Kernel, Slot, SlotImage};
    use crate::file_contents::FileContents;
    use crate::store::Store;

    /// Bytes that do not compress.
    fn noise(seed: u64, length: usize) -> Vec<u8> {
        let digests = (0..length as u64 / 32 + 1).map(|part| Digest::of(&(seed << 32 | part).to_le_bytes()));
        digests.flat_map(|digest| *digest.as_bytes()).take(length).collect()
    }

    /// A slot with ten programs, of which one has these contents.
    fn slot(directory: &Path, name: &str, changed: Vec<u8>) -> PathBuf {
        let (mut manifest, mut contents) = (Manifest::new(), FileContents::default());
        for number in 0..10 {
            let bytes = if number == 3 { changed.clone() } else { noise(number, 300_000) };
            let path = format!("/usr/bin/{number}").parse().unwrap();
            manifest.insert(path, contents.add_bytes(bytes, 0o755)).unwrap();
        }
        let store = Store::open(&directory.join("store")).unwrap();
        let path = directory.join(name);
        let image = SlotImage { store: &store, manifest: &manifest, contents: &contents, progress: &|_| () };
        image.write(&path).unwrap();
        path
    }

    fn files(slot: PathBuf, kernel: PathBuf, signer: SigningKey) -> BootFiles {
        BootFiles {
            role: "worker".to_owned(),
            version: "1.0+ab".to_owned(),
            generation: 1,
            root: Slot::read(&File::open(&slot).unwrap()).unwrap().root,
            cmdline: String::new(),
            slot,
            arch: machine_config::Arch::X86_64,
            kernel: Kernel { image: PathBuf::new(), microcode: None },
            initramfs: PathBuf::new(),
            loader: PathBuf::new(),
            bios_loader: PathBuf::new(),
            uki: kernel,
            release: Some(Release {
                signer: Arc::new(signer),
                kubernetes: None,
                etcd: None,
                components: ["agent".to_owned()].into(),
            }),
        }
    }

    fn signer() -> SigningKey {
        SigningKey::open(&trust::signing::new_keys(None).unwrap().secret, || None).unwrap()
    }

    #[test]
    fn an_update_is_signed_and_reads_back() {
        let directory = tempfile::tempdir().unwrap();
        let kernel = directory.path().join("kernel");
        fs::write(&kernel, noise(99, 10_000)).unwrap();
        let signer = signer();
        let public = signer.public().unwrap();
        write(&files(slot(directory.path(), "slot", vec![]), kernel, signer), directory.path()).unwrap();

        let path = directory.path().join("worker.update");
        let signed = SignedHeader::read(&mut &fs::read(&path).unwrap()[..]).unwrap();
        let keys = [public];
        envelope::check(&signed.signature, signed.text.as_bytes(), &keys).unwrap();
        assert_eq!(signed.parse().unwrap().components, Some(["agent".to_owned()].into()));
        let other_components = signed.signature.replace("=agent", "=agent,more");
        assert!(envelope::check(&other_components, signed.text.as_bytes(), &keys).is_err());
        assert_eq!(Bundle::open(&path).unwrap().header().role, "worker");
        let bytes = fs::read(&path).unwrap();
        for (length, flipped) in [(bytes.len(), bytes.len() - 1), (bytes.len() - BLOCK, 0), (5000, 0)] {
            let mut damaged = bytes[..length].to_vec();
            damaged[flipped] ^= u8::from(flipped > 0);
            fs::write(&path, damaged).unwrap();
            assert!(Bundle::open(&path).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn an_update_can_be_signed_again_with_another_key() {
        let directory = tempfile::tempdir().unwrap();
        let kernel = directory.path().join("kernel");
        fs::write(&kernel, noise(99, 10_000)).unwrap();
        write(&files(slot(directory.path(), "slot", vec![]), kernel, signer()), directory.path()).unwrap();
        let path = directory.path().join("worker.update");
        let before = Bundle::open(&path).unwrap();

        let other = signer();
        let header = sign_again(&path, &other).unwrap();
        let signed = SignedHeader::read(&mut &fs::read(&path).unwrap()[..]).unwrap();
        envelope::check(&signed.signature, signed.text.as_bytes(), &[other.public().unwrap()]).unwrap();
        assert_eq!(*Bundle::open(&path).unwrap().header(), header);
        assert_eq!((header.root, header.index), (before.header().root, before.header().index));
        assert_eq!(header.components, before.header().components);
        assert!(header.generation >= before.header().generation);
    }

    #[test]
    fn a_changed_program_costs_its_own_blocks_and_few_others() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = |path: &Path| -> BTreeSet<Vec<u8>> {
            let mut bytes = Vec::new();
            File::open(path).unwrap().read_to_end(&mut bytes).unwrap();
            bytes.chunks(BLOCK).map(<[u8]>::to_vec).collect()
        };
        let old = blocks(&slot(directory.path(), "old", noise(100, 300_000)));
        // The larger program moves the others.
        let new = blocks(&slot(directory.path(), "new", noise(101, 320_000)));
        let (missing, own) = (new.difference(&old).count(), 320_000_usize.div_ceil(BLOCK));
        assert!(missing >= own);
        assert!(missing <= own + new.len() / 50, "{missing} of {} blocks, {own} of them its own", new.len());
    }
}
