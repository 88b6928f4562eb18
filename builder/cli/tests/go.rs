//! Checks our Go code with the locked toolchain: format, `go vet` and tests. Also checks that our Rust code compiles for arm64.
//! `cargo xtask check` sets `SLIPWAY`; without it the tests are ignored, because they compile large modules.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use images::build::{BuildContext, Options};
use images::fetch::{self, Sources};
use images::lock::Lock;
use images::profile::{COMPONENT_DIRECTORIES, Profiles, Source};
use images::recipe::{Job, cargo, go};
use images::store::Store;
use libtest_mimic::{Arguments, Trial};
use machine_config::Arch;
use progress::Progress;
use walkdir::WalkDir;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const ALL: &[&str] = &["./..."];

/// Each directory with Go code, the component whose flags it is compiled with, and its packages.
const MODULES: [(&str, &str, &[&str]); 13] = [
    ("kubernetes", "kubernetes-server", ALL),
    ("addons", "addons", ALL),
    ("containerd", "image-seed", ALL),
    ("coredns", "coredns", &["./...", "github.com/mwitkow/go-conntrack"]),
    ("etcd", "etcd", ALL),
    ("flannel", "flannel", ALL),
    ("http-echo", "http-echo", ALL),
    ("nvidia-ctk", "nvidia-ctk", ALL),
    ("tpm-seal", "tpm-seal", ALL),
    ("linearizable", "linearizable", ALL),
    ("volumes", "volumes", ALL),
    ("e2e", "e2e", ALL),
    ("e2e-company", "e2e-company", ALL),
];

fn main() -> ExitCode {
    if let Some(code) = images::sandbox::entry::entered() {
        return code;
    }
    let trial = |name: String, test: Box<dyn FnOnce() -> Result<()> + Send>| {
        Trial::test(name, move || test().map_err(|error| format!("{error:#}").into()))
            .with_ignored_flag(std::env::var_os("SLIPWAY").is_none())
    };
    let checks = MODULES.map(|(directory, component, packages)| {
        trial(
            format!("go::{directory}::passes_gofmt_vet_and_tests"),
            Box::new(move || check(component, packages)),
        )
    });
    let others = [
        trial("cross::init_and_slipway_compile_for_arm64".to_owned(), Box::new(compiles_for_arm64)),
        trial("go::all_code_is_checked".to_owned(), Box::new(all_code_is_checked)),
        trial("go::each_check_can_fail".to_owned(), Box::new(each_check_can_fail)),
    ];
    libtest_mimic::run(&Arguments::from_args(), checks.into_iter().chain(others).collect()).exit_code()
}

fn context() -> Result<BuildContext> {
    let profiles = Profiles::load(Path::new(ROOT))?;
    let lock = Lock::load(&profiles.lock_path())?;
    let store = std::env::var_os("SLIPWAY_STORE").map(PathBuf::from);
    let store = Store::open(&store.map_or_else(Store::default_directory, Ok)?)?;
    Ok(BuildContext::new(profiles, lock, store, Progress::silent(), Options::default()))
}

fn check(component: &str, packages: &[&str]) -> Result<()> {
    check_in(&context()?, component, packages)
}

fn check_in(context: &BuildContext, component: &str, packages: &[&str]) -> Result<()> {
    let component = context.profiles.component(&component.parse()?)?;
    fetch::download(context, &Sources::of(&context.profiles, vec![component])?)?;
    let work = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).context("creating a directory")?;
    go::check(
        context,
        component,
        packages,
        &Job { work: work.path().to_owned(), log: work.path().join("log") },
    )
}

fn compiles_for_arm64() -> Result<()> {
    let mut context = context()?;
    context.profiles.use_arch(Arch::Arm64)?;
    let component = context.profiles.component(&"slipway".parse()?)?;
    let Source::Cargo(source) = &component.source else { anyhow::bail!("slipway is not written in Rust") };
    fetch::download(&context, &Sources::of(&context.profiles, vec![component])?)?;
    let work = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).context("creating a directory")?;
    cargo::check(&context, source, &Job { work: work.path().to_owned(), log: work.path().join("log") })
}

fn all_code_is_checked() -> Result<()> {
    for components in COMPONENT_DIRECTORIES.map(|place| Path::new(ROOT).join(place)) {
        for entry in WalkDir::new(&components) {
            let path = entry.context("listing the components")?.into_path();
            let is_checked =
                MODULES.iter().any(|(directory, ..)| path.starts_with(components.join(directory)));
            let is_go = path.extension().is_some_and(|extension| extension == "go");
            ensure!(is_checked || !is_go, "{} is in no directory of MODULES", path.display());
        }
    }
    Ok(())
}

fn each_check_can_fail() -> Result<()> {
    let failing_test = "package main\n\nimport \"testing\"\n\nfunc TestIt(t *testing.T) { t.Fail() }\n";
    for (name, text, tool) in [
        ("main.go", "package main\nfunc main( ) {}\n", "gofmt"),
        ("main.go", "package main\n\nimport \"fmt\"\n\nfunc main() { fmt.Printf(\"%d\") }\n", "go vet"),
        ("main_test.go", failing_test, "go test"),
    ] {
        let (mut context, copy) = (context()?, tempfile::tempdir()?);
        let component = context.profiles.components.get_mut("http-echo").context("finding http-echo")?;
        for file in ["go.mod", "go.sum"] {
            std::fs::copy(component.directory.join(file), copy.path().join(file))?;
        }
        std::fs::write(copy.path().join(name), text)?;
        component.directory = copy.path().to_owned();
        let error = check_in(&context, "http-echo", ALL).err().map(|error| error.to_string());
        ensure!(error == Some(format!("running {tool}")), "{tool} is to fail, but the error is {error:?}");
    }
    Ok(())
}
