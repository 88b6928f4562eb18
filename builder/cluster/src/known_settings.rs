//! Checks flags and config fields against those that the programs have. A test lists them in `profiles/settings.txt`.

use std::collections::BTreeMap;

use machine_config::reserved;
use toml::{Table, Value};

/// Lines of `OWNER NAME KIND`. In names of fields, `/` separates the parts, and `*` stands for any key or position.
const LIST: &str = include_str!("../../../profiles/settings.txt");
const FEATURE_GATE: &str = "feature-gate";
const ADMISSION_PLUGIN: &str = "admission-plugin";

pub(super) struct Known<'a> {
    program: &'a str,
    kinds: BTreeMap<&'static str, &'static str>,
}

impl<'a> Known<'a> {
    pub(super) fn of(program: &'a str) -> Self {
        let own =
            LIST.lines().filter_map(|line| line.strip_prefix(program)?.strip_prefix(' ')?.split_once(' '));
        Self { program, kinds: own.collect() }
    }

    /// Returns `--NAME=VALUE`.
    pub(super) fn flag(&self, name: &str, value: &Value) -> Result<String, String> {
        let (program, flag, text) =
            (self.program, format!("--{}", name.trim_start_matches('-')), flag_text(value));
        self.is_free(&flag)?;
        let kind = self
            .kinds
            .get(flag.as_str())
            .ok_or_else(|| format!("{program} has no flag {flag}{}", self.similar("", &flag)))?;
        let fits = match *kind {
            "field" => return Err(format!("{program} reads {flag} from its config: use [config.{program}]")),
            "file" => return Err(format!("{flag} names a file, and machines have none of yours")),
            "bool" => text.parse::<bool>().is_ok(),
            "integer" => text.parse::<i64>().is_ok(),
            "number" => text.parse::<f64>().is_ok(),
            "duration" => is_duration(&text),
            FEATURE_GATE | ADMISSION_PLUGIN => {
                let known = Known::of(kind);
                text.split(',').try_for_each(|item| known.has(item.trim()))?;
                true
            }
            _ => !text.contains(char::is_control),
        };
        if fits { Ok(format!("{flag}={text}")) } else { Err(format!("{flag} needs {}", describe(kind))) }
    }

    /// The problems of config fields, each with the field's path in TOML.
    pub(super) fn objections(&self, fields: &Table) -> Vec<(String, String)> {
        let mut found = Vec::new();
        for (key, value) in fields {
            self.walk(("", ""), key, value, &mut found);
        }
        found
    }

    /// The parent's path and its name in the list are empty, or end with `/`.
    fn walk(
        &self,
        (path, listed): (&str, &str),
        key: &str,
        value: &Value,
        found: &mut Vec<(String, String)>,
    ) {
        let path = format!("{path}{key}");
        let listed = match self.field(&path, listed, key, value) {
            Ok(listed) => listed,
            Err(problem) => return found.push((path.replace('/', "."), problem)),
        };
        let parent = (&*format!("{path}/"), &*format!("{listed}/"));
        match value {
            _ if self.kinds.get(listed) == Some(&"any") => {}
            Value::Table(table) => table.iter().for_each(|(key, value)| self.walk(parent, key, value, found)),
            Value::Array(list) => {
                (0_u32..).zip(list).for_each(|(n, value)| self.walk(parent, &n.to_string(), value, found))
            }
            _ => {}
        }
    }

    /// Returns the field's name in the list.
    fn field(&self, path: &str, parent: &str, key: &str, value: &Value) -> Result<&'static str, String> {
        self.is_free(path)?;
        let shown = path.replace('/', ".");
        let entry =
            [key, "*"].iter().find_map(|key| self.kinds.get_key_value(format!("{parent}{key}").as_str()));
        let Some((listed, kind)) = entry.filter(|(listed, _)| !listed.starts_with('-')) else {
            return Err(format!("{} has no field {shown}{}", self.program, self.similar(parent, key)));
        };
        if parent == "featureGates/" {
            Known::of(FEATURE_GATE).has(&format!("{key}={value}"))?;
        }
        let fits = match (*kind, value) {
            ("any", _)
            | ("table", Value::Table(_))
            | ("list", Value::Array(_))
            | ("bool", Value::Boolean(_)) => true,
            ("integer" | "number", Value::Integer(_))
            | ("number", Value::Float(_))
            | ("text", Value::String(_)) => true,
            ("duration", Value::String(text)) => is_duration(text),
            _ => false,
        };
        if fits { Ok(listed) } else { Err(format!("{shown} needs {}", describe(kind))) }
    }

    fn is_free(&self, setting: &str) -> Result<(), String> {
        let Some(reason) = reserved::reason(self.program, setting) else { return Ok(()) };
        Err(format!("{} of {} cannot be set: {reason}", setting.replace('/', "."), self.program))
    }

    /// Checks a plugin's `NAME`, or a gate's `NAME=VALUE`. Its kind lists the values.
    fn has(&self, item: &str) -> Result<(), String> {
        let (name, value) = item.split_once('=').unwrap_or((item, "-"));
        match self.kinds.get(name) {
            Some(values) if values.split('|').any(|known| known == value) => Ok(()),
            Some(values) => Err(format!("{name} must be {}", values.replace('|', " or "))),
            None => Err(format!(
                "Kubernetes has no {} {name}{}",
                self.program.replace('-', " "),
                self.similar("", name)
            )),
        }
    }

    fn similar(&self, parent: &str, wrong: &str) -> String {
        let names = self.kinds.keys().filter_map(|name| name.strip_prefix(parent));
        let near = names
            .filter(|name| name.len().abs_diff(wrong.len()) <= 3)
            .map(|name| (strsim::levenshtein(name, wrong), name));
        let nearest = near.min().filter(|(distance, _)| *distance <= 3);
        nearest.map(|(_, name)| format!(": did you mean {name}?")).unwrap_or_default()
    }
}

fn flag_text(value: &Value) -> String {
    let items: Vec<String> = match value {
        Value::String(text) => return text.clone(),
        Value::Array(list) => list.iter().map(flag_text).collect(),
        Value::Table(table) => {
            table.iter().map(|(key, value)| format!("{key}={}", flag_text(value))).collect()
        }
        other => return other.to_string(),
    };
    items.join(",")
}

/// As Go reads it.
fn is_duration(text: &str) -> bool {
    let is_digit = |c: char| c.is_ascii_digit() || c == '.';
    let mut units = text.split(is_digit).filter(|unit| !unit.is_empty());
    text == "0"
        || (text.starts_with(is_digit)
            && !text.ends_with(is_digit)
            && units.all(|unit| ["ns", "us", "ms", "s", "m", "h"].contains(&unit)))
}

fn describe(kind: &str) -> &str {
    match kind {
        "bool" => "true or false",
        "integer" => "a whole number",
        "number" => "a number",
        "duration" => "a duration such as \"90s\" or \"48h\"",
        "table" => "a table",
        "list" => "a list",
        _ => "a line of text in quotes",
    }
}
