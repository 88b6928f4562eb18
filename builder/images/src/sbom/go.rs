//! The modules in a Go program, from the build information that Go's linker writes into it.

use std::fs::File;
use std::path::Path;

use anyhow::{Context as _, Result};
use object::read::{Object as _, ObjectSection as _, ReadCache};

const SECTION: &str = ".go.buildinfo";
const MAGIC: &[u8] = b"\xff Go buildinf:";
/// Flag: two strings follow the header, the Go version and the modules, each with its length.
const INLINE: u8 = 2;
const HEADER_SIZE: usize = 32;
/// Size of the marks before and after the list of modules.
const SENTINEL_SIZE: usize = 16;
/// The standard library's name in vulnerability databases.
const STANDARD_LIBRARY: &str = "stdlib";

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Module {
    pub(super) path: String,
    pub(super) version: String,
    /// Go's `h1:` hash; empty for the standard library.
    pub(super) sum: String,
}

/// The standard library and the modules in the program at `path`. Empty for other files.
pub(super) fn modules(path: &Path) -> Result<Vec<Module>> {
    let file = File::open(path).with_context(|| format!("opening {}", path.display()))?;
    let cache = ReadCache::new(file);
    let Ok(elf) = object::File::parse(&cache) else { return Ok(Vec::new()) };
    let Some(section) = elf.section_by_name(SECTION) else { return Ok(Vec::new()) };
    let data = section.data().with_context(|| format!("reading {SECTION} of {}", path.display()))?;
    parse(data).with_context(|| format!("parsing {SECTION} of {}", path.display()))
}

fn parse(section: &[u8]) -> Option<Vec<Module>> {
    let header = section.get(..HEADER_SIZE)?;
    if !header.starts_with(MAGIC) || header.get(15)? & INLINE == 0 {
        return None;
    }
    let (version, rest) = split_string(section.get(HEADER_SIZE..)?)?;
    let (modules, _) = split_string(rest)?;
    let text = modules.get(SENTINEL_SIZE..modules.len().checked_sub(SENTINEL_SIZE)?)?;
    let mut modules = parse_modules(&String::from_utf8_lossy(text));
    // `go1.26.12`, followed by the names of experiments if there are any.
    let version = std::str::from_utf8(version).ok()?.strip_prefix("go")?.split(' ').next()?;
    modules.push(Module {
        path: STANDARD_LIBRARY.to_owned(),
        version: version.to_owned(),
        sum: String::new(),
    });
    Some(modules)
}

/// Splits off a string that follows its length, a varint.
fn split_string(data: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut length = 0_usize;
    for (at, byte) in data.iter().enumerate().take(5) {
        length |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return data.get(at + 1..)?.split_at_checked(length);
        }
    }
    None
}

/// Parses lines `dep PATH VERSION SUM`, and `mod …` for the module of the main package.
/// A line `=> PATH VERSION SUM` replaces the one before it.
fn parse_modules(text: &str) -> Vec<Module> {
    let mut modules = Vec::new();
    for line in text.lines() {
        let mut words = line.split('\t');
        let (Some(kind), Some(path), Some(version)) = (words.next(), words.next(), words.next()) else {
            continue;
        };
        let module = Module {
            path: path.to_owned(),
            version: version.to_owned(),
            sum: words.next().unwrap_or_default().to_owned(),
        };
        match kind {
            // Slipway's own modules have no version.
            "mod" if version == "(devel)" => {}
            "mod" | "dep" => modules.push(module),
            "=>" => {
                modules.pop();
                modules.push(module);
            }
            _ => {}
        }
    }
    modules
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(text: &str) -> Vec<u8> {
        let mut modules = vec![b'0'; SENTINEL_SIZE];
        modules.extend(text.as_bytes());
        modules.extend([b'0'; SENTINEL_SIZE]);
        let mut data = MAGIC.to_vec();
        data.extend([8, INLINE]);
        data.resize(HEADER_SIZE, 0);
        for part in [b"go1.26.12 X:fieldtrack".as_slice(), &modules] {
            let length = part.len();
            data.extend([(length & 0x7f) as u8 | 0x80, (length >> 7) as u8]);
            data.extend(part);
        }
        data
    }

    #[test]
    fn a_program_lists_its_modules_with_replacements_and_the_standard_library() {
        let text = "path\tx\nmod\tx\t(devel)\t\ndep\ta.b/c\tv1.2.3\th1:s\ndep\told\tv1.0.0\t\n=>\tnew\tv2.0.0\th1:t\n\
                    build\t-tags=x\n";
        let module = |path: &str, version: &str, sum: &str| Module {
            path: path.to_owned(),
            version: version.to_owned(),
            sum: sum.to_owned(),
        };
        assert_eq!(
            parse(&section(text)).unwrap(),
            [
                module("a.b/c", "v1.2.3", "h1:s"),
                module("new", "v2.0.0", "h1:t"),
                module("stdlib", "1.26.12", "")
            ]
        );
    }

    #[test]
    fn a_truncated_section_is_an_error() {
        let whole = section("dep\ta\tv1\th1:s\n");
        for length in 0..whole.len() {
            assert_eq!(parse(&whole[..length]), None, "{length}");
        }
    }

    #[test]
    fn the_module_of_the_main_package_is_listed() {
        let modules = parse_modules("mod\tgithub.com/opencontainers/runc\tv1.5.3\th1:s\n");
        assert_eq!(Vec::from_iter(modules.iter().map(|it| &it.version)), ["v1.5.3"]);
    }
}
