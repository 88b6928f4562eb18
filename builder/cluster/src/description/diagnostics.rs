//! Errors in a cluster description, each with line and column. All are reported at once.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::Path;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanError {
    issues: Vec<Issue>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issue {
    /// Counted from 1.
    pub line: usize,
    /// Counted from 1, in characters.
    pub column: usize,
    pub message: String,
}

impl PlanError {
    pub(super) fn at(text: &str, at: Option<Range<usize>>, message: String) -> Self {
        Self { issues: vec![issue(text, at.map_or(0, |at| at.start), message)] }
    }

    /// Formats the errors as `FILE:LINE:COLUMN: message`.
    pub fn in_file(&self, path: &Path) -> String {
        let line = |issue: &Issue| {
            format!("\n  {}:{}:{}: {}", path.display(), issue.line, issue.column, issue.message)
        };
        self.issues.iter().map(line).collect()
    }

    /// The errors in the order of the file.
    pub fn issues(&self) -> &[Issue] {
        &self.issues
    }
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, issue) in self.issues.iter().enumerate() {
            if n > 0 {
                writeln!(f)?;
            }
            write!(f, "line {}, column {}: {}", issue.line, issue.column, issue.message)?;
        }
        Ok(())
    }
}

impl std::error::Error for PlanError {}

/// A description's text, and where its values begin.
pub(super) struct Positions {
    text: String,
    /// By path, such as `machine.2.address`.
    values: BTreeMap<String, usize>,
}

impl Positions {
    pub(super) fn new(text: String, document: &DeTable<'_>) -> Self {
        let mut values = BTreeMap::new();
        for (key, value) in document {
            find(key.get_ref().to_string(), value, &mut values);
        }
        Self { text, values }
    }

    /// The position of a value, or else of the section that could have it.
    fn of(&self, path: &str) -> usize {
        let parent = || path.rsplit_once('.').map_or(0, |(parent, _)| self.of(parent));
        self.values.get(path).copied().unwrap_or_else(parent)
    }
}

fn find(path: String, value: &Spanned<DeValue<'_>>, values: &mut BTreeMap<String, usize>) {
    match value.get_ref() {
        DeValue::Table(table) => {
            table.iter().for_each(|(key, value)| find(format!("{path}.{}", key.get_ref()), value, values));
        }
        DeValue::Array(items) => {
            items.iter().enumerate().for_each(|(n, item)| find(format!("{path}.{n}"), item, values));
        }
        _ => {}
    }
    values.insert(path, value.span().start);
}

/// Collects errors by their position.
pub(super) struct Diagnostics<'a> {
    positions: &'a Positions,
    found: Vec<(usize, String)>,
}

impl<'a> Diagnostics<'a> {
    pub(super) fn new(positions: &'a Positions) -> Self {
        Self { positions, found: Vec::new() }
    }

    /// `path` names the value, such as `machine.2.address`.
    pub(super) fn add(&mut self, path: &str, message: impl Into<String>) {
        self.found.push((self.positions.of(path), message.into()));
    }

    pub(super) fn finish(mut self) -> Result<(), PlanError> {
        if self.found.is_empty() {
            return Ok(());
        }
        self.found.sort();
        let text = &self.positions.text;
        let issues = self.found.into_iter().map(|(at, message)| issue(text, at, message)).collect();
        Err(PlanError { issues })
    }
}

fn issue(text: &str, at: usize, message: String) -> Issue {
    let before = text.get(..at).unwrap_or(text);
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or("").chars().count() + 1;
    Issue { line, column, message }
}
