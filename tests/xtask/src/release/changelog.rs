//! A release needs its section in the changelog.

use anyhow::{Result, ensure};

pub fn check(changelog: &str, version: &str) -> Result<()> {
    let newest = changelog.lines().find_map(|line| line.strip_prefix("## "));
    ensure!(
        newest == Some(version),
        "CHANGELOG.md must begin with the section `## {version}`, the version in Cargo.toml"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::VERSION;

    #[test]
    fn a_version_without_a_section_is_refused() {
        assert!(check("# Changelog\n\n## 0.1.0\n", "0.2.0").is_err());
    }

    #[test]
    fn changelog_and_docs_name_the_version_of_the_checkout() {
        check(include_str!("../../../../CHANGELOG.md"), VERSION).unwrap();
        let urls =
            include_str!("../../../../docs/start/ci.md").lines().filter(|line| line.contains("RELEASE: "));
        assert_eq!(urls.map(|url| url.rsplit('/').next().unwrap()).collect::<Vec<_>>(), [VERSION; 2]);
    }
}
