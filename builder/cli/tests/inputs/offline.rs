//! `slipway fetch --output` and `--input`, and commands with `--offline`.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::process::Output;

use images::fetch::Sources;
use images::profile::Profiles;

use crate::fixture::{Fixture, SIZE, checkout, content, refused, succeeded};

const FILE: &str = "sources.tar.zst";

/// The store is empty again, and [`FILE`] has the package.
fn exported() -> Fixture {
    let fixture = Fixture::with_a_locked_package();
    succeeded(fixture.run(&["fetch", "--tools", "cc", "--output", FILE]));
    fs::remove_dir_all(fixture.store_path()).unwrap();
    fixture
}

fn import(fixture: &Fixture, bytes: &[u8]) -> Output {
    fs::write(fixture.path("other"), bytes).unwrap();
    fixture.run(&["fetch", "--input", "other"])
}

/// The file with changed entries, and valid checksums of tar and zstd.
fn altered(file: &Path, change: impl Fn(&str, &mut Vec<u8>)) -> Vec<u8> {
    let mut archive = tar::Archive::new(zstd::Decoder::new(fs::File::open(file).unwrap()).unwrap());
    let mut copy = tar::Builder::new(zstd::Encoder::new(Vec::new(), 1).unwrap());
    for entry in archive.entries().unwrap() {
        let (mut entry, mut bytes) = (entry.unwrap(), Vec::new());
        entry.read_to_end(&mut bytes).unwrap();
        let (name, mut header) = (entry.path().unwrap().display().to_string(), entry.header().clone());
        change(&name, &mut bytes);
        header.set_size(bytes.len() as u64);
        copy.append_data(&mut header, name, bytes.as_slice()).unwrap();
    }
    copy.into_inner().unwrap().finish().unwrap()
}

#[test]
fn a_file_carries_the_sources_to_an_empty_store() {
    let fixture = exported();
    succeeded(fixture.run(&["fetch", "--input", FILE]));
    assert_eq!(fs::read(fixture.store().blob_path(&fixture.package().sha256)).unwrap(), content());
    succeeded(fixture.run(&["fetch", "--offline", "--tools", "cc", "--output", "again"]));
    assert!(fs::read(fixture.path("again")).unwrap() == fs::read(fixture.path(FILE)).unwrap());
    assert_eq!(fixture.mirror.requests().len(), 1);
}

#[test]
fn offline_nothing_is_downloaded_and_the_error_names_what_is_missing() {
    let fixture = Fixture::with_a_locked_package();
    let text = refused(fixture.run(&["fetch", "--offline"]));
    assert!(text.contains("tool set cc: gcc") && text.contains("slipway fetch --input FILE"), "{text}");
    assert!(fixture.mirror.requests().is_empty());
}

#[test]
fn an_incomplete_or_damaged_file_is_reported_as_such() {
    let fixture = exported();
    let whole = fs::read(fixture.path(FILE)).unwrap();
    let mut flipped = whole.clone();
    flipped[SIZE / 2] ^= 1;
    let forged = altered(&fixture.path(FILE), |name, bytes| bytes[0] ^= u8::from(name.starts_with("blobs/")));
    for wrong in [&whole[..SIZE / 2], &flipped, &forged] {
        let text = refused(import(&fixture, wrong));
        assert!(text.contains("sources in other") && text.contains("incomplete or damaged"), "{text}");
        assert_eq!(fs::read_dir(fixture.store_path().join("blobs/sha256")).unwrap().count(), 0);
    }
    assert!(refused(import(&fixture, &whole[..whole.len() - 1])).contains("incomplete or damaged"));
    assert_eq!(fs::read_dir(fixture.store_path().join("tmp")).unwrap().count(), 0);
}

#[test]
fn other_files_and_later_formats_are_refused() {
    let fixture = exported();
    for wrong in [&b""[..], b"<html>", &zstd::encode_all(&[0; 1024][..], 1).unwrap()] {
        let text = refused(import(&fixture, wrong));
        assert!(text.contains("no file of `slipway fetch --output`"), "{text}");
    }
    let later = altered(&fixture.path(FILE), |name, bytes| {
        if name == "sources.json" {
            *bytes = String::from_utf8_lossy(bytes).replace(r#""format":1"#, r#""format":2"#).into();
        }
    });
    assert!(refused(import(&fixture, &later)).contains("it has format 2"));
}

#[test]
fn the_file_of_another_lock_is_reported_with_what_it_lacks() {
    let fixture = exported();
    let mut newer = fixture.package();
    newer.sha256 = image_format::Digest::of(b"newer");
    fixture.write_lock(&[newer]);
    let text = refused(fixture.run(&["fetch", "--input", FILE]));
    assert!(text.contains("lacks tool set cc: gcc") && text.contains("this version and lock"), "{text}");
}

#[test]
fn a_failed_export_leaves_the_old_file() {
    let fixture = exported();
    let (before, blob) =
        (fs::read(fixture.path(FILE)).unwrap(), fixture.store().blob_path(&fixture.package().sha256));
    fs::create_dir_all(blob.parent().unwrap()).unwrap();
    fs::write(&blob, "damaged").unwrap();
    let text = refused(fixture.run(&["fetch", "--tools", "cc", "--output", FILE]));
    assert!(text.contains(blob.to_str().unwrap()) && text.contains("damaged"), "{text}");
    assert!(fs::read(fixture.path(FILE)).unwrap() == before);
}

#[test]
fn the_sources_of_a_release_cover_roles_programs_and_tools_but_no_tests() {
    let profiles = Profiles::load(&checkout()).unwrap();
    let sources = Sources::of_release(&profiles).unwrap();
    let components = sources.components.iter().map(|component| component.name.as_str());
    let names: Vec<&str> = components.chain(sources.tools.iter().map(|set| set.name.as_str())).collect();
    for name in ["haproxy", "etcd", "init", "slipway", "kubectl", "kernel", "kernel-um", "cc", "boot", "qemu"]
    {
        assert!(names.contains(&name), "{name}");
    }
    assert!(!names.iter().any(|name| name.starts_with("e2e")), "{names:?}");
}
