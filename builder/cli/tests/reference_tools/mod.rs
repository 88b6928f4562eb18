//! Tools from locked tool sets that judge our images and programs. Tests are skipped without `slipway fetch --tools NAME`.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use images::deb::unpack_closure;
use images::lock::Lock;
use images::profile::Profiles;
use images::store::Store;
use progress::Progress;

/// An unpacked tool set. None, with a line that gives the reason, if it is not in the store.
pub fn tools(name: &str) -> Option<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let found = || -> anyhow::Result<PathBuf> {
        let profiles = Profiles::load(&root)?;
        let lock = Lock::load(&profiles.lock_path())?;
        let directory = match std::env::var_os("SLIPWAY_STORE") {
            Some(directory) => PathBuf::from(directory),
            None => Store::default_directory()?,
        };
        let store = Store::open(&directory)?;
        unpack_closure(&store, &lock, profiles.tool_set(name)?, &Progress::silent())
    };
    match found() {
        Ok(tree) => Some(tree),
        Err(error) => {
            let _ = writeln!(std::io::stdout(), "\nSKIPPED: no tool set {name}: {error:#}");
            None
        }
    }
}

pub fn run(tree: &Path, program: &str, arguments: &[&str]) -> Output {
    loader(tree, program).args(arguments).output().unwrap()
}

/// A program of the tool set, with the set's own libraries.
pub fn loader(tree: &Path, program: &str) -> Command {
    let libraries = tree.join("usr/lib/x86_64-linux-gnu");
    let mut command = Command::new(libraries.join("ld-linux-x86-64.so.2"));
    command.arg("--library-path").arg(&libraries).arg(tree.join(program));
    command
}

pub fn assert_success(output: &Output) {
    assert!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}
