//! `slipway fetch` against a mirror that misbehaves.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::mirror::Behaviour;

use crate::fixture::{Fixture, SIZE, content, refused, size, succeeded};

#[test]
fn files_in_the_store_are_not_downloaded_again() {
    let fixture = Fixture::with_a_locked_package();
    succeeded(fixture.run(&["fetch"]));
    assert!(fixture.store().has_blob(&fixture.package().sha256));
    // Now no mirror is needed.
    let output = fixture.slipway(&["fetch"]).env_remove("SLIPWAY_DEBIAN_MIRROR").output().unwrap();
    let text = succeeded(output);
    assert!(text.contains("from the store"), "{text}");
    assert_eq!(fixture.mirror.requests().len(), 1);
}

#[test]
fn a_wrong_digest_is_reported_with_its_tool_set_and_a_remedy() {
    let fixture = Fixture::with_a_locked_package();
    let mut wrong = content();
    wrong[SIZE / 2] ^= 1;
    fixture.mirror.put(&fixture.package().path, &wrong);
    let text = refused(fixture.run(&["fetch"]));
    let (expected, found) = (fixture.package().sha256, image_format::Digest::of(&wrong));
    for part in
        ["tool set cc", "gcc", &expected.to_string(), &found.to_string(), "--debian-mirror", "slipway lock"]
    {
        assert!(text.contains(part), "{part} is not in {text}");
    }
    assert!(!fixture.store().has_blob(&expected) && !fixture.store().has_blob(&found));
    fixture.mirror.put(&fixture.package().path, &content());
    succeeded(fixture.run(&["fetch"]));
}

#[test]
fn a_file_with_another_size_is_refused() {
    let fixture = Fixture::with_a_locked_package();
    for wrong in [&content()[..SIZE - 1], &[content(), content()].concat()] {
        fixture.mirror.put(&fixture.package().path, wrong);
        let text = refused(fixture.run(&["fetch"]));
        assert!(text.contains("wrong contents"), "{text}");
    }
}

#[test]
fn interrupted_downloads_resume() {
    let fixture = Fixture::with_a_locked_package();
    fixture.mirror.misbehave([Behaviour::BreakOff(SIZE / 4), Behaviour::BreakOff(SIZE / 4)]);
    succeeded(fixture.run(&["fetch"]));
    let ranges: Vec<_> = fixture.mirror.requests().into_iter().map(|request| request.range).collect();
    let range = |from: usize| Some(format!("bytes={from}-"));
    assert_eq!(ranges, [None, range(SIZE / 4), range(SIZE / 2)]);
    assert!(fixture.mirror.requests()[1].if_range.is_some(), "the file could have changed");
}

#[test]
fn a_download_without_progress_fails_and_resumes_later() {
    let fixture = Fixture::with_a_locked_package();
    fixture.mirror.misbehave([
        Behaviour::BreakOff(SIZE / 2),
        Behaviour::BreakOff(0),
        Behaviour::BreakOff(0),
        Behaviour::Status(503),
    ]);
    let text = refused(fixture.run(&["fetch"]));
    let progress = format!("{} of {SIZE} bytes", SIZE / 2);
    assert!(text.contains(&progress) && text.contains("to resume"), "{text}");
    succeeded(fixture.run(&["fetch"]));
    let last = fixture.mirror.requests().pop().unwrap();
    assert_eq!(last.range, Some(format!("bytes={}-", SIZE / 2)));
}

#[test]
fn downloads_resume_after_sigkill() {
    let fixture = Fixture::with_a_locked_package();
    let package = fixture.package();
    fixture.mirror.misbehave([Behaviour::Stall(SIZE / 2)]);
    let mut child = fixture.slipway(&["fetch"]).stderr(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
    let half = u64::try_from(SIZE / 2).unwrap();
    let patience = Instant::now() + Duration::from_secs(60);
    while size(&fixture.partial(&package.sha256)) < half {
        assert!(Instant::now() < patience, "the download did not start");
        std::thread::sleep(Duration::from_millis(10));
    }
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(!fixture.store().has_blob(&package.sha256));
    succeeded(fixture.run(&["fetch"]));
    assert_eq!(fixture.mirror.requests()[1].range, Some(format!("bytes={half}-")));
    assert_eq!(std::fs::read(fixture.store().blob_path(&package.sha256)).unwrap(), content());
    assert_eq!(std::fs::read_dir(fixture.store_path().join("partial")).unwrap().count(), 0);
}

#[test]
fn a_changed_file_is_downloaded_from_the_start() {
    let fixture = Fixture::with_a_locked_package();
    let other: Vec<u8> = content().into_iter().rev().collect();
    fixture.mirror.put(&fixture.package().path, &other);
    fixture.mirror.misbehave([
        Behaviour::BreakOff(SIZE / 2),
        Behaviour::Status(500),
        Behaviour::Status(500),
        Behaviour::Status(500),
    ]);
    refused(fixture.run(&["fetch"]));
    fixture.mirror.put(&fixture.package().path, &content());
    succeeded(fixture.run(&["fetch"]));
}

#[test]
fn a_damaged_partial_download_starts_again() {
    let fixture = Fixture::with_a_locked_package();
    let partial = fixture.partial(&fixture.package().sha256);
    std::fs::create_dir_all(partial.parent().unwrap()).unwrap();
    std::fs::write(&partial, vec![0; SIZE / 2]).unwrap();
    succeeded(fixture.run(&["fetch"]));
    assert_eq!(fixture.mirror.requests().len(), 2);
}

#[test]
fn two_processes_download_a_file_once() {
    let fixture = Fixture::with_a_locked_package();
    fixture.mirror.misbehave([Behaviour::After(Duration::from_secs(1))]);
    let spawn = || fixture.slipway(&["fetch"]).stderr(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let (one, two) = (spawn(), spawn());
    succeeded(one.wait_with_output().unwrap());
    succeeded(two.wait_with_output().unwrap());
    assert_eq!(fixture.mirror.requests().len(), 1);
}

#[test]
fn a_missing_package_is_reported_with_its_version_and_a_remedy() {
    let fixture = Fixture::with_a_locked_package();
    fixture.mirror.remove(&fixture.package().path);
    let text = refused(fixture.run(&["fetch"]));
    for part in ["tool set cc: gcc", "4:14.2.0-1", "404", "--debian-snapshot", "--input"] {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

#[test]
fn a_lock_older_than_a_profile_is_refused() {
    let fixture = Fixture::with_a_locked_package();
    fixture.write("profiles/tools/cc.toml", "description = 'tools'\npackages = ['gcc', 'make']\n");
    let text = refused(fixture.run(&["fetch"]));
    assert!(text.contains("the lock is older than tool set cc: run `slipway lock`"), "{text}");
}

#[test]
fn a_full_disk_is_reported() {
    let fixture = Fixture::with_a_locked_package();
    // A file system of half the package's size, in a mount namespace.
    let script = "mount -t tmpfs -o size=512k tmpfs \"$SLIPWAY_STORE\" || exit 77; \
                  \"$0\" fetch; code=$?; ls \"$SLIPWAY_STORE\"/blobs/sha256 | wc -l; exit $code";
    let inner = fixture.slipway(&[]);
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount", "sh", "-c", script])
        .arg(inner.get_program())
        .envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .output();
    let output = match output {
        Ok(output) if output.status.code() != Some(77) && !is_refusal(&output.stderr) => output,
        other => {
            let _ =
                writeln!(std::io::stdout(), "\nSKIPPED: an ordinary user may mount nothing here: {other:?}");
            return;
        }
    };
    let listing = String::from_utf8_lossy(&output.stdout).into_owned();
    let text = refused(output);
    assert!(text.contains("the disk that holds the store is full") && text.contains("--store"), "{text}");
    assert_eq!(listing.trim(), "0");
}

fn is_refusal(stderr: &[u8]) -> bool {
    String::from_utf8_lossy(stderr).contains("unshare:")
}

#[test]
fn json_progress_ends_with_a_result() {
    let fixture = Fixture::with_a_locked_package();
    let output = fixture.run(&["fetch", "--json"]);
    let text = String::from_utf8(output.stdout).unwrap();
    let objects: Vec<serde_json::Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let last = objects.last().unwrap();
    assert_eq!((last["event"].as_str(), last["fetched"].as_u64()), (Some("result"), Some(1)));
    assert!(objects.iter().any(|object| object["event"] == "finished" && object["name"] == "gcc"));
}

#[test]
fn feeds_get_their_date_only_when_all_have_arrived() {
    use images::audit::feeds::{ALL, DATE_FILE, Feed, download};

    let fixture = Fixture::empty();
    let urls = ALL.map(|feed| format!("{}/{}", fixture.mirror.url(), feed.file));
    let feeds: Vec<Feed<'_>> = ALL.iter().zip(&urls).map(|(feed, url)| Feed { url, ..*feed }).collect();
    let directory = fixture.path("feeds");
    let download = || download(&feeds, &directory, &fixture.store(), &progress::Progress::silent());
    ALL[..2].iter().for_each(|feed| fixture.mirror.put(feed.file, b"feed"));
    assert!(format!("{:#}", download().unwrap_err()).contains("404"));
    assert!(!directory.join(DATE_FILE).exists());
    fixture.mirror.put(ALL[2].file, b"feed");
    download().unwrap();
    assert_eq!(std::fs::read(directory.join(ALL[2].file)).unwrap(), b"feed");
    assert!(directory.join(DATE_FILE).exists());
}
