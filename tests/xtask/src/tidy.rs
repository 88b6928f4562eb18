//! House rules without a lint: dependencies between packages, places of unsafe code, file length, reasons for kernel options.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use walkdir::WalkDir;

/// Allowed in unit tests only, so no image gets the code of the lab's mocks.
const FOR_TESTS: [(&str, &str); 4] =
    [("platform", "lab"), ("update", "power-cuts"), ("disk", "power-cuts"), ("provision", "services")];

/// Formats and libraries that every package of `AGENTS` may use.
const SHARED: &[&str] = &[
    "kube",
    "node-http",
    "image-format",
    "logd",
    "machine-config",
    "modules",
    "node-api",
    "node-common",
    "node-sys",
    "node-tls",
    "probe",
    "runtime",
    "trust",
];

/// The subjects on a machine, and the other subjects that each one may use.
const AGENTS: &[(&str, &[&str])] = &[
    ("controllers", &["services"]),
    ("diagnose", &["net"]),
    ("disk", &[]),
    ("etcd", &[]),
    ("net", &["platform"]),
    ("node", &["controllers"]),
    ("platform", &[]),
    ("probe", &[]),
    ("provision", &["disk", "net", "platform"]),
    ("runtime", &[]),
    ("services", &["platform"]),
    ("update", &["disk", "provision"]),
];

/// These packages may use all of `AGENTS` and `SHARED`.
const LINK_AGENTS: [&str; 2] = ["init", "fuzz"];

/// Allowed dependencies between packages of the workspace.
const DEPENDENCIES: &[(&str, &[&str])] = &[
    (
        "slipway",
        &[
            "kube",
            "cluster",
            "dashboard",
            "fleet",
            "image-format",
            "images",
            "lab",
            "lab-cluster",
            "lab-registry",
            "machine-config",
            "node-api",
            "progress",
            "serve",
            "trust",
        ],
    ),
    ("cluster", &["image-format", "images", "machine-config", "node-api", "trust"]),
    (
        "fleet",
        &[
            "kube",
            "node-http",
            "cluster",
            "image-format",
            "images",
            "machine-config",
            "node-api",
            "progress",
            "trust",
        ],
    ),
    ("images", &["image-format", "machine-config", "node-api", "progress", "trust"]),
    ("dashboard", &["kube", "fleet", "node-api"]),
    (
        "lab-cluster",
        &[
            "kube",
            "cluster",
            "fleet",
            "image-format",
            "images",
            "lab",
            "lab-registry",
            "machine-config",
            "node-api",
            "progress",
            "serve",
            "trust",
        ],
    ),
    ("lab-registry", &["image-format"]),
    ("progress", &[]),
    ("image-format", &[]),
    ("serve", &["machine-config", "trust"]),
    ("trust", &[]),
    ("init", &["apid", "supervisor"]),
    ("fixture", &["machine-config", "trust"]),
    ("power-cuts", &["image-format", "node-common"]),
    ("apid", &["logd", "machine-config", "node-api", "node-common", "node-sys", "node-tls", "trust"]),
    ("logd", &["machine-config", "node-common", "node-sys", "node-tls"]),
    ("node-common", &["machine-config", "node-sys"]),
    ("node-http", &["machine-config"]),
    ("kube", &["machine-config", "node-api", "node-http"]),
    ("node-tls", &["trust"]),
    ("supervisor", &["image-format", "machine-config", "modules", "node-common", "node-sys"]),
    ("machine-config", &[]),
    ("modules", &["image-format", "node-sys"]),
    ("node-api", &[]),
    ("node-sys", &[]),
    ("pause", &["node-sys"]),
    ("lab", &[]),
    ("e2e", &["image-format", "lab", "machine-config"]),
    ("fuzz", &["apid", "serve", "supervisor"]),
    ("xtask", &["e2e", "image-format", "lab", "machine-config", "trust"]),
];

/// Of the packages on machines, only node-sys may use these crates.
const KERNEL_CRATES: [&str; 3] = ["nix", "rustix", "libc"];

const UNSAFE_PATHS: [&str; 4] =
    ["init/sys/src/", "builder/images/src/sys.rs", "builder/cli/src/sys.rs", "qemu/src/sys.rs"];

/// A skipped test counts as passed unless the runner sees this word.
const SKIPPED: &str = "SKIPPED: ";

/// Longer files need a "Long because" comment.
const LINES_MAX: usize = 600;

pub fn run(root: &Path) -> Result<()> {
    let mut errors = Vec::new();
    let mut names = BTreeSet::new();
    for entry in WalkDir::new(root)
        .sort_by_file_name()
        .into_iter()
        .filter_entry(|e| !matches!(e.file_name().to_str(), Some("target" | "out" | ".git")))
    {
        let entry = entry.context("listing the checkout")?;
        let path = entry.path().strip_prefix(root).unwrap_or(entry.path()).to_string_lossy().into_owned();
        let read = || fs::read_to_string(entry.path()).with_context(|| format!("reading {path}"));
        if path.ends_with(".rs") {
            errors.extend(source(&path, &read()?));
        } else if path.ends_with("Cargo.toml") && path != "Cargo.toml" {
            let (name, found) = manifest(&path, &read()?)?;
            names.insert(name);
            errors.extend(found);
        } else if (path.starts_with("profiles/") || path.starts_with("tests/components/"))
            // Descriptions of clusters belong to their operators.
            && !path.starts_with("profiles/examples/")
            && (path.ends_with(".toml") || path.ends_with(".lock"))
        {
            errors.extend(profile(&path, &read()?));
        } else if path.starts_with("kernel-config/") && path.ends_with(".config") {
            errors.extend(fragment(&path, &read()?));
        }
    }
    for name in allowed_dependencies().into_keys() {
        if !names.contains(name) {
            errors.push(format!("tidy: package {name} is in DEPENDENCIES, but not in the checkout"));
        }
    }
    if !errors.is_empty() {
        bail!("tidy:\n  {}", errors.join("\n  "));
    }
    Ok(())
}

/// Checks the places of unsafe code, the messages of skipped tests, and the length of a file.
fn source(path: &str, text: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let may_be_unsafe = UNSAFE_PATHS.iter().any(|home| path.starts_with(home));
    for (n, line) in text.lines().enumerate() {
        let code = line.split("//").next().unwrap_or("");
        let words: Vec<&str> = code.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let marked = words.contains(&"allow") && words.contains(&"unsafe_code");
        let is_block = words.contains(&"unsafe")
            && (code.contains('{') || words.contains(&"fn") || words.contains(&"impl"));
        if words.iter().any(|word| word.ends_with("println")) && code.contains(SKIPPED) {
            errors.push(format!("{path}:{}: cargo test hides this line; use writeln! with stdout()", n + 1));
        }
        if !may_be_unsafe && !code.contains('"') && (is_block || marked) {
            errors.push(format!(
                "{path}:{}: unsafe code is only allowed in {}",
                n + 1,
                UNSAFE_PATHS.join(" or ")
            ));
        }
    }
    let lines = text.split("#[cfg(test)]\nmod tests").next().unwrap_or("").lines().count();
    let reason = text.lines().take(12).any(|line| line.contains("Long because"));
    if lines > LINES_MAX && !reason {
        errors.push(format!(
            "{path}: {lines} lines without tests: split the file, or explain \"Long because …\" in its module doc"
        ));
    }
    errors
}

fn allowed_dependencies() -> BTreeMap<&'static str, Vec<&'static str>> {
    let agents = AGENTS.iter().map(|(name, subjects)| (*name, [subjects, SHARED].concat()));
    let mut allowed: BTreeMap<_, _> =
        DEPENDENCIES.iter().map(|(name, list)| (*name, list.to_vec())).chain(agents).collect();
    for name in LINK_AGENTS {
        allowed.entry(name).or_default().extend(AGENTS.iter().map(|(name, _)| name).chain(SHARED));
    }
    allowed
}

/// Checks the dependencies of a package.
fn manifest(path: &str, text: &str) -> Result<(String, Vec<String>)> {
    let manifest: toml::Table = text.parse().with_context(|| format!("reading {path}"))?;
    let name = manifest
        .get("package")
        .and_then(|package| package.get("name")?.as_str())
        .with_context(|| format!("reading {path}: no package name"))?
        .to_owned();
    let packages = allowed_dependencies();
    let Some(allowed) = packages.get(name.as_str()) else {
        return Ok((name.clone(), vec![format!("{path}: package {name} is not in DEPENDENCIES of tidy.rs")]));
    };
    let mut errors = Vec::new();
    for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
        let Some(table) = manifest.get(section).and_then(toml::Value::as_table) else { continue };
        for dependency in table.keys() {
            // A package may be its own dev-dependency, to enable a feature in tests.
            let ours = packages.contains_key(dependency.as_str()) && *dependency != name;
            let is_for_tests = section == "dev-dependencies"
                && (dependency == "fixture" || FOR_TESTS.contains(&(name.as_str(), dependency.as_str())));
            if ours && !is_for_tests && !allowed.contains(&dependency.as_str()) {
                errors.push(format!("{path}: {name} must not depend on {dependency}"));
            }
            if KERNEL_CRATES.contains(&dependency.as_str()) && path.starts_with("init/") && name != "node-sys"
            {
                errors.push(format!("{path}: {name} talks to the kernel through node-sys, not {dependency}"));
            }
        }
    }
    Ok((name, errors))
}

/// Users choose their mirrors, so profiles and lock files contain no URLs.
fn profile(path: &str, text: &str) -> Vec<String> {
    text.lines()
        .enumerate()
        .filter(|(_, line)| line.contains("://") && !line.contains("://127.0.0.1"))
        .map(|(n, _)| format!("{path}:{}: URLs are not allowed in profiles", n + 1))
        .collect()
}

/// A kernel config fragment explains its purpose on the first line, and each group of options.
fn fragment(path: &str, text: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if !text.starts_with("# ") || text.starts_with("# CONFIG_") {
        errors.push(format!("{path}: the first line must explain the fragment"));
    }
    let is_option = |line: &str| line.starts_with("CONFIG_") || line.starts_with("# CONFIG_");
    let mut explained = false;
    for (n, line) in text.lines().enumerate() {
        if line.trim().is_empty() {
            explained = false;
        } else if line.starts_with('#') && !is_option(line) {
            explained = true;
        } else if is_option(line) && !explained {
            errors.push(format!("{path}:{}: a group of options without an explanation", n + 1));
            explained = true;
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_code_in_other_paths_is_an_error() {
        let text = format!("fn f() {{ {} {{ g() }} }}\n", ["un", "safe"].concat());
        assert_eq!(source("init/src/a.rs", &text).len(), 1);
        assert!(source("init/sys/src/a.rs", &text).is_empty());
    }

    #[test]
    fn a_forbidden_dependency_is_an_error() {
        let text =
            "[package]\nname = \"init\"\n[dependencies]\nslipway.workspace = true\nnix.workspace = true\n";
        let (_, errors) = manifest("init/Cargo.toml", text).unwrap();
        assert_eq!(errors.len(), 2);
    }

    #[test]
    fn a_url_in_a_lock_file_is_an_error() {
        assert_eq!(profile("profiles/slipway.lock", "a = 1\nurl = \"http://mirror.example/x\"\n").len(), 1);
    }

    #[test]
    fn kernel_options_need_an_explanation() {
        assert_eq!(fragment("a.config", "# Why.\n\nCONFIG_A=y\n").len(), 1);
        assert!(fragment("a.config", "# Why.\n\n# A group.\nCONFIG_A=y\n# CONFIG_B is not set\n").is_empty());
    }
}
