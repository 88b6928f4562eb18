//! `[go]`: binaries from a Go module that pins its dependencies.
//!
//! The module cache is read-only. Go's build cache is shared by all builds, because Go addresses its entries by content.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use machine_config::Arch;

use super::{Job, compilers, image_path, sources};
use crate::build::BuildContext;
use crate::build::inputs::Inputs;
use crate::build::output::Output;
use crate::profile::component::{GoBinary, GoSource};
use crate::profile::{Component, Source};
use crate::sandbox::Sandbox;

const GO: &str = "/go-toolchain/bin/go";

/// No symbols, and no build id, which would depend on paths.
const LDFLAGS: &str = "-s -w -buildid=";

/// The linker drops debug information, so the compiler need not make it.
const GCFLAGS: &str = "-gcflags=all=-dwarf=false";

const FEW_PROCESSORS: usize = 4;

pub(super) fn inputs(context: &BuildContext, component: &Component, source: &GoSource) -> Result<Inputs> {
    // Fails if the lock is older than go.sum.
    context.lock.component_packages(component)?;
    let mut inputs = Inputs::new(&component.arch.qualify("go 2"));
    inputs.add("component.toml", super::described(&Source::Go(source.clone()))?);
    let go = context.lock.go.as_ref().context("the lock has no Go toolchain: run `slipway lock`")?;
    inputs.add("the Go toolchain", format!("{} {}", go.version, go.sum));
    for (path, text) in module_sources(component)?.into_iter().filter(|(path, _)| !is_test(path)) {
        inputs.add(path.display().to_string(), text);
    }
    if source.cgo {
        context.add_tools(&mut inputs, compilers(component.arch))?;
    }
    Ok(inputs)
}

fn is_test(path: &Path) -> bool {
    path.to_string_lossy().ends_with("_test.go")
}

/// All files of the module. Component profiles and the go.mod of another version can lie beside go.mod.
fn module_sources(component: &Component) -> Result<sources::Sources> {
    let (module, files) = component.go_module().zip(component.go_files()).context("finding the module")?;
    let is_pin = |path: &Path| {
        let extension = path.extension().unwrap_or_default();
        path.parent() == Some(&module) && (extension == "mod" || extension == "sum")
    };
    let mut found =
        sources::read(&module, |entry| entry.file_name() != "component.toml" && !is_pin(entry.path()))?;
    for (name, path) in files {
        let text = fs::read(&path).with_context(|| format!("reading {}", path.display()))?;
        found.insert(name.into(), text);
    }
    Ok(found)
}

pub(super) fn build(
    context: &BuildContext,
    component: &Component,
    source: &GoSource,
    job: &Job,
) -> Result<Vec<Output>> {
    let mut sandbox = sandbox(context, component, source, job)?;
    prepare(&sandbox, source, job)?;
    if component.arch != Arch::X86_64 {
        let triplet = component.arch.triplet();
        sandbox.set("GOARCH", component.arch.debian()).set("CC", &format!("{triplet}-gcc"));
        sandbox.set("PKG_CONFIG_LIBDIR", &format!("/usr/lib/{triplet}/pkgconfig"));
    }
    let mut outputs = Vec::new();
    for (number, binary) in source.binaries.iter().enumerate() {
        let file = format!("binary-{number}");
        let command = command(source, binary, &format!("/out/{file}"));
        let words: Vec<&str> = command.iter().map(String::as_str).collect();
        sandbox
            .run(&words, "/build/src", &job.log)
            .with_context(|| format!("building {}", binary.package))?;
        let path = image_path(&binary.output)?;
        outputs.extend(super::links(&path, &binary.links)?);
        outputs.push(Output::program(path, sandbox.out_dir().join(file)));
    }
    Ok(outputs)
}

fn prepare(sandbox: &Sandbox, source: &GoSource, job: &Job) -> Result<()> {
    let Some(package) = &source.prepare else { return Ok(()) };
    sandbox
        .run(&[GO, "run", "-trimpath", GCFLAGS, package], "/build/src", &job.log)
        .with_context(|| format!("running {package}"))
}

/// Runs `gofmt`, `go vet` and `go test` on `packages`. They have the flags of the build, and so share its cache.
pub fn check(context: &BuildContext, component: &Component, packages: &[&str], job: &Job) -> Result<()> {
    let Source::Go(source) = &component.source else { bail!("{} is not written in Go", component.name) };
    let sandbox = sandbox(context, component, source, job)?;
    // It ends with a failure if it prints a difference.
    sandbox.run(&["/go-toolchain/bin/gofmt", "-d", "."], "/build/src", &job.log).context("running gofmt")?;
    prepare(&sandbox, source, job)?;
    let tags = format!("-tags={}", source.tags.join(","));
    for verb in [&["vet"][..], &["test", "-vet=off"]] {
        let command = [&[GO], verb, &["-trimpath", "-buildvcs=false", GCFLAGS, &tags], packages].concat();
        sandbox.run(&command, "/build/src", &job.log).with_context(|| format!("running go {}", verb[0]))?;
    }
    Ok(())
}

fn sandbox(context: &BuildContext, component: &Component, source: &GoSource, job: &Job) -> Result<Sandbox> {
    let toolchain = toolchain(context)?;
    let cache = build_cache(context, job)?;
    let mut sandbox = Sandbox::new(&job.work)?;
    sources::mirror(&module_sources(component)?, &sandbox.build_dir().join("src"))?;
    let temporary = sandbox.build_dir().join("tmp");
    fs::create_dir_all(&temporary).with_context(|| format!("making {}", temporary.display()))?;
    sandbox
        .readable(&toolchain, "/go-toolchain")
        .readable(&context.store.go_modules(), "/gomod")
        .writable(&cache, "/gocache")
        .set("PATH", "/go-toolchain/bin:/shims:/usr/bin")
        // Linker output can exceed the size of a tmpfs.
        .set("TMPDIR", "/build/tmp");
    for (name, value) in environment(source.cgo) {
        sandbox.set(name, value);
    }
    // Packages compile in parallel. With few CPUs, threads within each compiler only add a tenth to the CPU time.
    if processors() <= FEW_PROCESSORS {
        sandbox.set("GOMAXPROCS", "1");
    }
    sandbox.set("GOFLAGS", &format!("-mod=readonly -p={}", processors()));
    if source.cgo {
        sandbox.tools(&context.tools(compilers(component.arch))?);
    }
    Ok(sandbox)
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn environment(cgo: bool) -> Vec<(&'static str, &'static str)> {
    let mut variables = vec![
        ("GOROOT", "/go-toolchain"),
        ("GOMODCACHE", "/gomod"),
        ("GOCACHE", "/gocache"),
        ("GOPROXY", "off"),
        ("GOSUMDB", "off"),
        ("GOTOOLCHAIN", "local"),
        ("GOWORK", "off"),
        ("GOENV", "off"),
        ("GOTELEMETRY", "off"),
        // Compilers end soon, and collecting their garbage is a third of their work.
        ("GOGC", "off"),
        ("GOMEMLIMIT", "1536MiB"),
        ("GOOS", "linux"),
        ("GOARCH", "amd64"),
        ("GOAMD64", "v1"),
        ("CGO_ENABLED", if cgo { "1" } else { "0" }),
    ];
    if cgo {
        variables.extend([("CC", "gcc"), ("AR", "ar"), ("PKG_CONFIG", "pkg-config")]);
    }
    variables
}

fn toolchain(context: &BuildContext) -> Result<PathBuf> {
    let go = context.lock.go.as_ref().context("the lock has no Go toolchain: run `slipway lock`")?;
    crate::gomod::goroot(&context.store, go)
}

fn build_cache(context: &BuildContext, job: &Job) -> Result<PathBuf> {
    let version = context.lock.go.as_ref().map_or("", |go| go.version.as_str());
    let cache =
        if context.options.cold { job.work.join("gocache") } else { context.store.go_cache().join(version) };
    fs::create_dir_all(&cache).with_context(|| format!("making {}", cache.display()))?;
    Ok(cache)
}

fn command(source: &GoSource, binary: &GoBinary, to: &str) -> Vec<String> {
    let mut command: Vec<String> =
        [GO, "build", "-trimpath", "-buildvcs=false", GCFLAGS].map(str::to_owned).into();
    if !source.tags.is_empty() {
        command.push(format!("-tags={}", source.tags.join(",")));
    }
    if let Some(mode) = &source.buildmode {
        command.push(format!("-buildmode={mode}"));
    }
    command.push(format!("-ldflags={}", ldflags(source)));
    command.extend(["-o".to_owned(), to.to_owned(), binary.package.clone()]);
    command
}

fn ldflags(source: &GoSource) -> String {
    let mut words = vec![LDFLAGS.to_owned()];
    words.extend(source.linkmode.iter().map(|mode| format!("-linkmode={mode}")));
    words.extend(source.extldflags.iter().map(|flags| quoted(&format!("-extldflags={flags}"))));
    words.extend(source.ldflags.iter().map(|word| quoted(word)));
    words.join(" ")
}

/// Go splits `-ldflags` at spaces outside quotes. It knows no escapes.
fn quoted(word: &str) -> String {
    match (word.contains(char::is_whitespace), word.contains('\'')) {
        (false, _) => word.to_owned(),
        (true, false) => format!("'{word}'"),
        (true, true) => format!("\"{word}\""),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source() -> GoSource {
        toml::from_str(
            "tags = ['a', 'b']\nldflags = ['-X', 'main.v=1', '-X', 'main.words=one two']\nlinkmode = 'external'\n\
             buildmode = 'pie'\nextldflags = '-static-pie -g'\nbinary = [{ package = './x', output = '/x' }]",
        )
        .unwrap()
    }

    #[test]
    fn a_binary_is_built_with_the_profile_s_flags_and_ours() {
        let source = source();
        let command = command(&source, &source.binaries[0], "/out/binary-0");
        for word in ["-trimpath", "-buildvcs=false", "-tags=a,b", "-buildmode=pie"] {
            assert!(command.iter().any(|have| have == word), "{word}: {command:?}");
        }
        assert_eq!(command[command.len() - 3..], ["-o", "/out/binary-0", "./x"]);
    }

    /// Go compiles a package again if any of its dependencies has another version.
    #[test]
    fn modules_with_the_same_client_for_kubernetes_share_its_dependencies() {
        let versions = |module: &str| {
            let top = if module == "e2e" { "tests" } else { "profiles" };
            let path = format!("{}/../../{top}/components/{module}/go.mod", env!("CARGO_MANIFEST_DIR"));
            let text = fs::read_to_string(path).unwrap();
            let required = text
                .lines()
                .filter(|line| !line.contains("=>"))
                .filter_map(|line| line.trim().split_once(" v"));
            let version = |rest: &str| rest.split(' ').next().unwrap().to_owned();
            required
                .map(|(name, rest)| (name.to_owned(), version(rest)))
                .collect::<std::collections::BTreeMap<_, _>>()
        };
        // The client does not import these, so Kubernetes keeps its own versions.
        let others = ["genproto", "grpc", "knftables", "logrus", "opentelemetry", "ttrpc", "winio"];
        for pair in
            [["kubernetes", "flannel"], ["kubernetes", "e2e"], ["addons", "coredns"], ["addons", "volumes"]]
        {
            let [first, second] = pair.map(versions);
            assert!(first.contains_key("k8s.io/client-go") && second.contains_key("k8s.io/client-go"));
            for (name, version) in
                first.iter().filter(|(name, _)| !others.iter().any(|other| name.contains(other)))
            {
                assert_eq!(second.get(name).unwrap_or(version), version, "{name} in {pair:?}");
            }
        }
    }

    #[test]
    fn linker_words_with_spaces_stay_one_word() {
        let flags = ldflags(&source());
        assert!(flags.starts_with("-s -w -buildid= "), "{flags}");
        assert!(flags.contains("'-extldflags=-static-pie -g'"), "{flags}");
        assert!(flags.ends_with("-X main.v=1 -X 'main.words=one two'"), "{flags}");
    }
}
