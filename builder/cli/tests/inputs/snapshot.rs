//! `slipway fetch` after the mirror has dropped a locked file, with a snapshot archive on loopback.

use std::process::Output;
use std::time::{Duration, Instant};

use image_format::Digest;

use crate::fixture::{Fixture, SIZE, content, refused, succeeded};
use crate::mirror::{Behaviour, Mirror};

const LOCKED: &str = "20261225T193310Z";
/// Eight hours and a day after the suite's date.
const AFTER_DATE: [&str; 2] = ["20261224T101343Z", "20261225T021343Z"];

struct Scene {
    fixture: Fixture,
    archive: Mirror,
}

impl Scene {
    /// The mirror has dropped the package, and the archive has it at `time`.
    fn new(time: &str) -> Self {
        Self::with_lock("snapshot = '2026-12-25T19:33:10Z'", time)
    }

    fn with_lock(snapshot: &str, time: &str) -> Self {
        let (fixture, archive) = (Fixture::with_a_locked_package(), Mirror::start());
        let suite = format!(
            "[suites.trixie]\ndate = 'Thu, 24 Dec 2026 02:13:43 UTC'\n{snapshot}\nin-release = '{}'\nsigned-by = []",
            Digest::of(b"")
        );
        let lock = std::fs::read_to_string(fixture.lock_path()).unwrap();
        fixture.write("profiles/slipway.lock", &lock.replace("[suites]", &suite));
        fixture.mirror.remove(&fixture.package().path);
        let scene = Self { fixture, archive };
        scene.archive.put_behind_redirect(&scene.path(time), &content());
        scene
    }

    fn path(&self, time: &str) -> String {
        format!("archive/debian/{time}/{}", self.fixture.package().path)
    }

    fn fetch(&self) -> Output {
        let mut fetch = self.fixture.slipway(&["fetch"]);
        fetch.env("SLIPWAY_DEBIAN_SNAPSHOT", self.archive.root_url()).output().unwrap()
    }

    fn has_package(&self) -> bool {
        self.fixture.store().has_blob(&self.fixture.package().sha256)
    }
}

#[test]
fn a_dropped_file_comes_from_the_archive_at_the_time_of_the_lock() {
    let scene = Scene::new(LOCKED);
    succeeded(scene.fetch());
    assert!(scene.has_package());
    let paths: Vec<String> = scene.archive.requests().into_iter().map(|request| request.path).collect();
    assert_eq!(paths, [scene.path(LOCKED), format!("file/{}", scene.fixture.package().sha256)]);
}

#[test]
fn the_archive_is_not_asked_for_files_of_the_mirror() {
    let scene = Scene::new(LOCKED);
    scene.fixture.mirror.put(&scene.fixture.package().path, &content());
    succeeded(scene.fetch());
    assert!(scene.archive.requests().is_empty());
}

#[test]
fn a_file_that_the_archive_lacks_at_that_time_is_found_after_the_date_of_its_suite() {
    for time in AFTER_DATE {
        succeeded(Scene::new(time).fetch());
    }
}

#[test]
fn a_lock_without_a_time_works() {
    succeeded(Scene::with_lock("", AFTER_DATE[0]).fetch());
}

#[test]
fn other_contents_in_the_archive_are_refused() {
    let scene = Scene::new(LOCKED);
    scene.archive.put_behind_redirect(&scene.path(LOCKED), &vec![0; SIZE]);
    let text = refused(scene.fetch());
    assert!(text.contains("wrong contents") && text.contains(LOCKED) && !scene.has_package(), "{text}");
}

#[test]
fn downloads_resume_through_the_redirect() {
    let scene = Scene::new(LOCKED);
    scene.archive.misbehave([Behaviour::BreakOff(SIZE / 2)]);
    succeeded(scene.fetch());
    assert_eq!(scene.archive.requests().pop().unwrap().range, Some(format!("bytes={}-", SIZE / 2)));
}

#[test]
fn a_rate_limit_is_waited_out() {
    let scene = Scene::new(LOCKED);
    scene.archive.misbehave([Behaviour::Limit(2), Behaviour::Limit(0), Behaviour::Limit(0)]);
    let started = Instant::now();
    let text = succeeded(scene.fetch());
    assert!(started.elapsed() >= Duration::from_secs(4) && text.contains("limits the rate"), "{text}");
}

#[test]
fn a_limit_of_hours_ends_the_command_at_once() {
    let scene = Scene::new(LOCKED);
    scene.archive.misbehave([Behaviour::Limit(7200)]);
    let text = refused(scene.fetch());
    assert!(text.contains("limits the rate") && text.contains("--debian-mirror"), "{text}");
}

#[test]
fn a_file_that_no_server_has_is_reported_with_each_address() {
    let scene = Scene::new("20200101T000000Z");
    let text = refused(scene.fetch());
    for part in [&scene.fixture.mirror.url(), LOCKED, AFTER_DATE[1], "404", "slipway fetch --input"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[test]
fn every_command_takes_the_options_for_downloads() {
    let scene = Scene::new(LOCKED);
    let (mirror, archive) = (scene.fixture.mirror.url(), scene.archive.root_url());
    let options = ["--debian-mirror", &mirror, "--debian-snapshot", &archive];
    succeeded(scene.fixture.run(&[&options[..], &["fetch"]].concat()));
    for command in
        [&["lab", "up"][..], &["lab", "qemu"], &["keys", "secure-boot"], &["build", "lb"], &["lock"]]
    {
        let words = [&["slipway"], command, &options[..], &["--offline"]].concat();
        let options = <slipway::Cli as clap::Parser>::try_parse_from(words).unwrap().context().options();
        assert!(options.offline && options.mirror.mirror.as_ref() == Some(&mirror), "{command:?}");
    }
}
