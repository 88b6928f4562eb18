//! `slipway lock` with a small archive, signed by a test key.

use std::io::Write;

use image_format::Digest;
use images::lock::Lock;
use pgp::composed::{
    ArmorOptions, CleartextSignedMessage, KeyType, SecretKeyParamsBuilder, SignedPublicKey, SignedSecretKey,
};
use pgp::types::Password;

use crate::fixture::{Fixture, refused, succeeded};

const PACKAGES: &str = "\
Package: gcc
Version: 4:14.2.0-1
Architecture: amd64
Depends: libc6 (>= 2.38), cpp | c-preprocessor
Recommends: libc6-dev
Filename: pool/main/g/gcc.deb
Size: 5
SHA256: 5f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef

Package: libc6
Version: 2.41-12
Architecture: amd64
Filename: pool/main/g/libc6.deb
Size: 6
SHA256: 6f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef

Package: clang
Version: 19
Architecture: amd64
Provides: c-preprocessor
Filename: pool/main/c/clang.deb
Size: 7
SHA256: 7f70bf18a086007016e948b04aed3b82103a36bea41755b6cddfaf10ace3c6ef
";

struct Archive {
    fixture: Fixture,
    key: SignedSecretKey,
}

impl Archive {
    /// A repository that needs gcc, and a mirror with a signed suite.
    fn signed() -> Self {
        let fixture = Fixture::empty();
        fixture.write("profiles/tools/cc.toml", "description = 'tools'\npackages = ['gcc']\n");
        let key = new_key();
        let public = SignedPublicKey::from(key.clone()).to_armored_string(ArmorOptions::default()).unwrap();
        fixture.write("profiles/keys/archive.asc", &public);
        let archive = Self { fixture, key };
        let packages = compressed(PACKAGES);
        archive.publish(&release("trixie", &packages, ""), &packages);
        archive.publish_security("");
        archive
    }

    fn publish_security(&self, packages: &str) {
        let packages = compressed(packages);
        let release = release("trixie-security", &packages, "");
        let dists = "debian-security/dists/trixie-security";
        self.fixture.mirror.put(&format!("{dists}/InRelease"), sign(&release, &self.key).as_bytes());
        let list = format!("{dists}/main/binary-amd64/by-hash/SHA256/{}", Digest::of(&packages));
        self.fixture.mirror.put(&list, &packages);
    }

    fn publish(&self, release: &str, packages: &[u8]) {
        let signed = sign(release, &self.key);
        self.fixture.mirror.put("dists/trixie/InRelease", signed.as_bytes());
        self.put_packages(release, packages);
    }

    /// Publishes a package list under the digest in the release.
    fn put_packages(&self, release: &str, packages: &[u8]) {
        let line = release.lines().find(|line| line.ends_with("Packages.xz")).unwrap();
        let digest = line.split_whitespace().next().unwrap();
        let path = format!("dists/trixie/main/binary-amd64/by-hash/SHA256/{digest}");
        self.fixture.mirror.put(&path, packages);
    }
}

fn new_key() -> SignedSecretKey {
    SecretKeyParamsBuilder::default()
        .key_type(KeyType::Ed25519Legacy)
        .can_certify(true)
        .can_sign(true)
        .primary_user_id("archive <archive@test>".to_owned())
        .build()
        .unwrap()
        .generate(rand::thread_rng())
        .unwrap()
}

fn sign(text: &str, key: &SignedSecretKey) -> String {
    CleartextSignedMessage::sign(rand::thread_rng(), text, &key.primary_key, &Password::empty())
        .unwrap()
        .to_armored_string(ArmorOptions::default())
        .unwrap()
}

fn compressed(text: &str) -> Vec<u8> {
    let mut encoder = liblzma::write::XzEncoder::new(Vec::new(), 1);
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

fn release(codename: &str, packages: &[u8], more: &str) -> String {
    let (digest, size) = (Digest::of(packages), packages.len());
    format!(
        "Origin: Debian\nCodename: {codename}\nDate: Sat, 12 Sep 2026 07:55:41 UTC\n{more}SHA256:\n \
         {digest} {size} main/binary-amd64/Packages.xz\n"
    )
}

#[test]
fn a_lock_contains_dependencies_but_no_host() {
    let archive = Archive::signed();
    succeeded(archive.fixture.run(&["lock"]));
    let path = archive.fixture.lock_path();
    let text = std::fs::read_to_string(&path).unwrap();
    let names: Vec<String> =
        Lock::load(&path).unwrap().packages().iter().map(|package| package.name.clone()).collect();
    assert_eq!(names, ["clang", "gcc", "libc6"]);
    assert!(!text.contains("127.0.0.1") && !text.contains("http"), "{text}");
    // The lock is reproducible, also at a later time.
    std::thread::sleep(std::time::Duration::from_secs(1));
    succeeded(archive.fixture.run(&["lock"]));
    assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
}

#[test]
fn a_lock_stores_when_it_first_saw_each_state_of_a_suite() {
    let archive = Archive::signed();
    let before = jiff::Timestamp::now().as_second();
    let times = || {
        succeeded(archive.fixture.run(&["lock"]));
        let suites = Lock::load(&archive.fixture.lock_path()).unwrap().suites.into_values();
        suites.map(|suite| suite.snapshot.unwrap().as_second()).collect::<Vec<_>>()
    };
    let first = times();
    assert!(first.iter().all(|time| *time >= before), "{first:?}");
    std::thread::sleep(std::time::Duration::from_secs(1));
    archive.publish_security(PACKAGES);
    let second = times();
    assert!(second[0] == first[0] && second[1] > first[1], "{first:?} {second:?}");
}

#[test]
fn security_updates_are_locked_and_fetched_from_the_security_archive() {
    let archive = Archive::signed();
    let update = b"libc6 with a fix";
    archive.publish_security(&format!(
        "Package: libc6\nVersion: 2.41-12+deb13u1\nArchitecture: amd64\nFilename: pool/updates/libc6.deb\n\
         Size: {}\nSHA256: {}\n",
        update.len(),
        Digest::of(update)
    ));
    archive.fixture.mirror.put("debian-security/pool/updates/libc6.deb", update);
    succeeded(archive.fixture.run(&["lock"]));
    let lock = Lock::load(&archive.fixture.lock_path()).unwrap();
    let libc6 = lock.packages().iter().find(|package| package.name == "libc6").unwrap();
    assert_eq!(libc6.version, "2.41-12+deb13u1");
    // The other packages of the lock are not on the mirror.
    refused(archive.fixture.run(&["fetch"]));
    assert!(archive.fixture.store().has_blob(&Digest::of(update)));
}

#[test]
fn a_clusters_lock_renews_what_it_can_and_belongs_to_one_version_of_slipway() {
    let archive = Archive::signed();
    let fixture = &archive.fixture;
    for (name, package) in [("one", "libc6"), ("two", "clang")] {
        let profile = format!("description = 'd'\nlicense = 'MIT'\n[deb]\npackages = ['{package}']\n");
        fixture.write(&format!("profiles/components/{name}/component.toml"), &profile);
    }
    let role = "description = 'd'\nparts = ['etcd', 'control-plane', 'worker']\ncomponents = ['one', 'two']\nbudget-mib = 1\n";
    fixture.write("profiles/roles/single.toml", role);
    fixture.write("mine/cluster.toml", "name = 'a'\n[network]\nmachines = '10.0.0.0/24'\n[[machine]]\nname = 's1'\nrole = 'single'\naddress = '10.0.0.2'\n");
    succeeded(fixture.run(&["lock"]));
    let newer =
        compressed(&PACKAGES.replace("2.41-12", "2.41-13").replace("Package: clang", "Package: gone"));
    archive.publish(&release("trixie", &newer, ""), &newer);
    let renew = |more: &[&str]| fixture.run(&[&["lock", "--cluster", "repository/mine"], more].concat());
    let printed = |more: &[&str]| String::from_utf8(renew(more).stdout).unwrap();
    assert!(refused(renew(&["--keep", "kernal"])).contains("one, two"));
    assert!(printed(&["--keep", "one"]).contains("0 changed, 2 not renewed"));
    assert_eq!(renew(&["--keep", "one"]).status.code(), Some(3));
    succeeded(renew(&["--keep", "one,two"]));
    let text = printed(&[]);
    assert!(text.contains("libc6: 2.41-12 -> 2.41-13"), "{text}");
    assert!(text.contains("two is not renewed: there is no package clang"), "{text}");
    let libc = |file: &str| {
        let lock = Lock::load(&fixture.root().join("mine").join(file)).unwrap();
        assert!(lock.suites.values().all(|suite| !suite.earlier.is_empty()));
        Vec::from_iter(lock.packages().iter().filter(|it| it.name == "libc6").map(|it| it.version.clone()))
    };
    assert_eq!(libc("slipway.lock"), ["2.41-12", "2.41-13"], "the tool set keeps its own");
    assert_eq!(libc("slipway.lock.old"), ["2.41-12"]);
    let shipped = std::fs::read_to_string(fixture.lock_path()).unwrap();
    std::fs::write(fixture.lock_path(), shipped.replace("size = 5", "size = 9")).unwrap();
    let text = refused(fixture.run(&["fetch", "--cluster", "repository/mine"]));
    assert!(text.contains("another version of slipway"), "{text}");
}

#[test]
fn a_release_older_than_the_lock_is_refused() {
    let archive = Archive::signed();
    succeeded(archive.fixture.run(&["lock"]));
    let lock = std::fs::read_to_string(archive.fixture.lock_path()).unwrap();
    let packages = compressed(PACKAGES);
    let older = release("trixie", &packages, "").replace("12 Sep", "05 Sep");
    archive.publish(&older, &packages);
    let text = refused(archive.fixture.run(&["lock"]));
    assert!(text.contains("older than the lock's"), "{text}");
    assert_eq!(std::fs::read_to_string(archive.fixture.lock_path()).unwrap(), lock);
}

#[test]
fn an_altered_release_is_refused() {
    let archive = Archive::signed();
    let packages = compressed(PACKAGES);
    let signed = sign(&release("trixie", &packages, ""), &archive.key);
    let altered = signed.replace("Origin: Debian", "Origin: Debiam");
    archive.fixture.mirror.put("dists/trixie/InRelease", altered.as_bytes());
    let text = refused(archive.fixture.run(&["lock"]));
    assert!(text.contains("no valid signature"), "{text}");
    assert!(!archive.fixture.lock_path().exists());
}

#[test]
fn a_release_signed_by_an_unknown_key_is_refused() {
    let archive = Archive::signed();
    let packages = compressed(PACKAGES);
    let signed = sign(&release("trixie", &packages, ""), &new_key());
    archive.fixture.mirror.put("dists/trixie/InRelease", signed.as_bytes());
    let text = refused(archive.fixture.run(&["lock"]));
    assert!(text.contains("no valid signature"), "{text}");
}

#[test]
fn text_outside_the_signature_is_refused() {
    let archive = Archive::signed();
    let packages = compressed(PACKAGES);
    let signed = sign(&release("trixie", &packages, ""), &archive.key);
    for wrapped in [format!("Codename: trixie\n\n{signed}"), format!("{signed}\nCodename: forky\n")] {
        archive.fixture.mirror.put("dists/trixie/InRelease", wrapped.as_bytes());
        refused(archive.fixture.run(&["lock"]));
    }
}

#[test]
fn an_altered_package_list_is_refused() {
    let archive = Archive::signed();
    let release = release("trixie", &compressed(PACKAGES), "");
    archive.put_packages(&release, &compressed(&PACKAGES.replace("2.41-12", "2.41-13")));
    let text = refused(archive.fixture.run(&["lock"]));
    assert!(text.contains("package list of trixie") && text.contains("wrong contents"), "{text}");
}

#[test]
fn an_expired_release_is_refused() {
    let archive = Archive::signed();
    let packages = compressed(PACKAGES);
    let until = "Valid-Until: Sat, 12 Sep 2020 07:55:41 UTC\n";
    archive.publish(&release("trixie", &packages, until), &packages);
    let text = refused(archive.fixture.run(&["lock"]));
    assert!(text.contains("valid until"), "{text}");
}

#[test]
fn the_release_of_another_suite_is_refused() {
    let archive = Archive::signed();
    let packages = compressed(PACKAGES);
    archive.publish(&release("bookworm", &packages, ""), &packages);
    let text = refused(archive.fixture.run(&["lock"]));
    assert!(text.contains("bookworm"), "{text}");
}

#[test]
fn an_unsatisfied_dependency_is_reported_with_its_tool_set() {
    let archive = Archive::signed();
    let packages = compressed(&PACKAGES.replace(">= 2.38", ">= 3"));
    archive.publish(&release("trixie", &packages, ""), &packages);
    let text = refused(archive.fixture.run(&["lock"]));
    assert!(text.contains("tool set cc") && text.contains("libc6 (>= 3)"), "{text}");
}

#[test]
fn a_mirror_needs_neither_xz_nor_files_by_hash() {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(PACKAGES.as_bytes()).unwrap();
    for (name, list) in [("Packages.gz", gzip.finish().unwrap()), ("Packages", PACKAGES.into())] {
        let Archive { fixture, key } = Archive::signed();
        let release = release("trixie", &list, "").replace("Packages.xz", name);
        fixture.mirror.put("dists/trixie/InRelease", sign(&release, &key).as_bytes());
        fixture.mirror.put(&format!("dists/trixie/main/binary-amd64/{name}"), &list);
        succeeded(fixture.run(&["lock"]));
        assert_eq!(Lock::load(&fixture.lock_path()).unwrap().packages().len(), 3);
    }
}
