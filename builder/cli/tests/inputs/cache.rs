//! One user fills a cache, and another with an empty store and no keys builds from it.

use std::fs;
use std::path::PathBuf;
use std::process::Output;

use serde_json::Value;

use crate::fixture::{Fixture, refused, succeeded};

struct Team {
    fixture: Fixture,
    /// The result of the first `cache fill`.
    filled: Value,
}

fn events(output: Output) -> Vec<Value> {
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    succeeded(output);
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

impl Team {
    fn new() -> Self {
        let mut team = Self { fixture: Fixture::with_a_locked_package(), filled: Value::Null };
        team.set_text("one");
        succeeded(team.fixture.run(&["keys", "new", "--no-passphrase"]));
        team.filled = events(team.fill(&[])).pop().unwrap();
        team
    }

    fn set_text(&self, text: &str) {
        let profile = format!(
            "description = 'd'\nlicense = 'MIT'\n[files]\ntext = [{{ path = '/motd', text = '{text}' }}]\n\
             symlink = [{{ path = '/link', target = '/run/absent' }}]"
        );
        self.fixture.write("profiles/components/greeting/component.toml", &profile);
    }

    fn fill(&self, options: &[&str]) -> Output {
        self.fixture.run(&[&["--json", "cache", "fill", "cache", "--component=greeting"], options].concat())
    }

    /// `--cache-key` or `--cache-digest`.
    fn trust(&self, kind: &str) -> String {
        format!("--cache-{kind}={}", self.filled[kind].as_str().unwrap())
    }

    fn attempt(&self, user: &str, options: &[&str]) -> Output {
        let home = self.fixture.path(user);
        let mut build = self.fixture.slipway(&["build", "--component=greeting"]);
        build.args(options).env("SLIPWAY_STORE", home.join("store")).env("HOME", home).output().unwrap()
    }

    /// Returns the component's origin and text, such as `cached one`, and the messages.
    fn build(&self, user: &str, options: &[&str]) -> (String, String) {
        let output = self.attempt(user, options);
        let directory = PathBuf::from(String::from_utf8_lossy(&output.stdout).trim());
        let messages = succeeded(output);
        assert_eq!(fs::read_link(directory.join("files/link")).unwrap(), PathBuf::from("/run/absent"));
        let origin = directory.parent().unwrap().file_name().unwrap().display();
        (format!("{origin} {}", fs::read_to_string(directory.join("files/motd")).unwrap()), messages)
    }

    fn files(&self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(self.fixture.path("cache")).unwrap().map(|entry| entry.unwrap().path())
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.files().find(|path| path.extension().is_some_and(|found| found == extension)).unwrap()
    }
}

#[test]
fn a_directory_or_a_web_server_is_trusted_by_key_or_by_digest() {
    let team = Team::new();
    for path in team.files() {
        team.fixture.mirror.put(path.file_name().unwrap().to_str().unwrap(), &fs::read(&path).unwrap());
    }
    let file = "--cache-key=home/.config/slipway/keys/config.pub".to_owned();
    for (n, trust) in [team.trust("key"), team.trust("digest"), file].iter().enumerate() {
        for (m, location) in ["cache", &format!("{}/", team.fixture.mirror.url())].iter().enumerate() {
            assert_eq!(team.build(&format!("user-{n}-{m}"), &["--cache", location, trust]).0, "cached one");
        }
    }
    assert_eq!(team.build("home", &["--cache=cache"]).0, "cached one", "the user's own key is trusted");
}

#[test]
fn a_miss_is_built_and_later_fills_keep_older_components() {
    let team = Team::new();
    let options = ["--cache=cache", &team.trust("key")];
    team.set_text("two");
    let (result, messages) = team.build("ann", &options);
    assert!(result == "built two" && messages.contains("to build: greeting"), "{result}: {messages}");
    succeeded(team.fill(&[]));
    assert_eq!(team.build("bob", &options).0, "cached two");
    team.set_text("one");
    assert_eq!(team.build("bob", &options).0, "cached one");
}

#[test]
fn a_damaged_archive_is_named_and_never_used_and_a_fill_repairs_it() {
    let (team, forger) = (Team::new(), Team::new());
    fs::remove_dir_all(forger.fixture.path("cache")).unwrap();
    forger.set_text("");
    succeeded(forger.fill(&[]));
    let (archive, options) = (team.file("zst"), ["--cache=cache", &team.trust("digest")]);
    let whole = fs::read(&archive).unwrap();
    let forged = fs::read(forger.file("zst")).unwrap();
    for (user, bytes) in [("cut", &whole[..whole.len() - 1]), ("long", &whole.repeat(2)), ("forged", &forged)]
    {
        fs::write(&archive, bytes).unwrap();
        let (result, messages) = team.build(user, &options);
        assert_eq!(result, "built one");
        let name = archive.file_name().unwrap().to_str().unwrap();
        assert!(messages.contains("not using component greeting") && messages.contains(name), "{messages}");
        assert!(messages.contains("is damaged") || messages.contains("has more than"), "{messages}");
    }
    assert_eq!(events(team.fill(&[])).pop().unwrap(), team.filled);
    assert_eq!(team.build("ann", &options).0, "cached one");
}

#[test]
fn an_index_that_is_not_trusted_is_neither_used_nor_signed_again() {
    let team = Team::new();
    let has = |output, reason: &str| {
        let text = refused(output);
        assert!(text.contains(reason), "{text}");
    };
    has(team.attempt("ann", &["--cache=cache"]), "not trusted here");
    succeeded(team.fixture.run(&["keys", "new", "other", "--no-passphrase"]));
    has(team.attempt("ann", &["--cache=cache", "--cache-key=other/config.pub"]), "not trusted here");
    has(team.fill(&["--key=other/config.key"]), "not trusted here");

    let altered = fs::read_to_string(team.file("json")).unwrap().replace("greeting", "other");
    fs::write(team.file("json"), &altered).unwrap();
    has(team.attempt("ann", &["--cache=cache", &team.trust("digest")]), "index.json has sha256");
    has(team.attempt("ann", &["--cache=cache", &team.trust("key")]), "signature is missing");
    let signature = format!("cache/{}.minisig", image_format::Digest::of(altered.as_bytes()));
    fs::rename(team.file("minisig"), team.fixture.path(&signature)).unwrap();
    has(team.attempt("ann", &["--cache=cache", &team.trust("key")]), "does not match the contents");
    has(team.fill(&[]), "does not match the contents");
}

#[test]
fn an_unreachable_cache_is_a_warning_and_offline_no_server_is_asked() {
    let team = Team::new();
    let url = team.fixture.mirror.url();
    assert_eq!(team.build("ann", &["--cache", &url, "--offline"]).0, "built one");
    assert!(team.fixture.mirror.requests().is_empty());
    let (result, messages) = team.build("bob", &["--cache", &url]);
    assert!(result == "built one" && messages.contains("without the cache"), "{result}: {messages}");
}

#[test]
fn builds_from_source_ignore_components_that_came_from_a_cache() {
    let team = Team::new();
    for option in ["--no-cache", "--cold"] {
        team.build(option, &["--cache=cache", &team.trust("key"), "--offline"]);
        assert_eq!(team.build(option, &[]).0, "cached one");
        assert_eq!(team.build(option, &[option]).0, "built one");
    }
}

#[test]
fn equal_sources_give_equal_caches_and_a_damaged_store_gives_none() {
    let (team, other) = (Team::new(), Team::new());
    assert_eq!(team.filled["digest"], other.filled["digest"]);
    let built = team.fixture.store().entries(images::store::Area::Built).unwrap();
    fs::write(built[0].join("files/motd"), "bad").unwrap();
    fs::remove_file(team.file("zst")).unwrap();
    assert!(refused(team.fill(&[])).contains("/motd is damaged"));
}
