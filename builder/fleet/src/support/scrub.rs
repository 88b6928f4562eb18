//! Removes secrets from texts: known values in any place, and unknown ones by the words around them. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use aho_corasick::{AhoCorasick, MatchKind};
use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use regex::Regex;
use serde_json::Value;

pub(super) const REMOVED: &str = "(removed)";
/// Shorter values would remove ordinary words and numbers.
const VALUE_BYTES_MIN: usize = 6;
/// Of a value's beginning. Helm's Secrets have a megabyte each.
const VALUE_BYTES_MAX: usize = 1024;
const LINES_MAX: usize = 200;
/// Endings of the names of fields, flags and variables with secret values.
const NAMES: &str = "pass(?:word|wd|phrase)|secret|token|credentials?|auth(?:orization)?|(?:api|access|private|secret|encryption)[-_]?key";
/// The messages of kubelet and containerd that quote the command or the output of a probe or a lifecycle hook.
const COMMANDS: &str = "ExecSync cmd from runtime service failed|Exec-Probe runProbe|Exec lifecycle hook|\
    Probe (?:failed|errored|succeeded with a warning)|PreStop hook failed|Failed to execute PostStartHook|\
    (?:Liveness|Readiness|Startup) probe (?:failed|errored|warning)|command timed out| with command ";

/// Secrets with known values.
#[derive(Debug)]
pub(super) struct Known {
    values: BTreeSet<String>,
    public: BTreeSet<String>,
    is_secret_name: Regex,
}

impl Known {
    pub(super) fn new() -> Result<Self> {
        Ok(Self {
            values: BTreeSet::new(),
            public: ["default", "kubernetes"].map(str::to_owned).into(),
            is_secret_name: Regex::new(&format!("(?i)(?:{NAMES}|^key|account-key|passwords)$"))?,
        })
    }

    /// Secrets also have names of users, hosts and databases. Removing one that an object has in its name would make the
    /// archive useless, and the gaps would give the value away.
    pub(super) fn add_name(&mut self, name: &str) {
        self.public.extend(name.split(['-', '.']).chain([name]).map(str::to_owned));
    }

    pub(super) fn add(&mut self, value: &[u8]) {
        let value = value.trim_ascii();
        if value.len() < VALUE_BYTES_MIN {
            return;
        }
        let start = &value[..value.len().min(VALUE_BYTES_MAX)];
        // Inside other base64, such as `user:password`, a value can begin at three offsets.
        for skipped in 0..3 {
            let whole = &start[skipped..skipped + (start.len() - skipped) / 3 * 3];
            self.values
                .extend(Some(STANDARD_NO_PAD.encode(whole)).filter(|text| text.len() >= VALUE_BYTES_MIN));
        }
        self.values.insert(STANDARD.encode(start));
        // Logs have a line at a time. The frames of PEM are for the patterns.
        let text = String::from_utf8_lossy(value);
        let lines = text
            .lines()
            .map(str::trim)
            .filter(|line| line.len() >= VALUE_BYTES_MIN && !line.starts_with("-----"));
        for line in lines.take(LINES_MAX).map(|line| &line[..line.floor_char_boundary(VALUE_BYTES_MAX)]) {
            self.values.extend([line.to_owned(), Value::from(line).to_string().trim_matches('"').to_owned()]);
        }
    }

    /// Adds the values with secret names, and those of Kubernetes' Secrets and of variables.
    pub(super) fn add_from(&mut self, document: &Value) {
        let Some(fields) = document.as_object() else {
            return document.as_array().into_iter().flatten().for_each(|item| self.add_from(item));
        };
        if document["kind"] == "Secret" {
            self.add_secret(document);
        }
        for (name, value) in fields {
            let name = if name == "value" { document["name"].as_str().unwrap_or_default() } else { name };
            // A volume or a taint names no secret with these fields.
            let is_reference = value.get("secretName").is_some() || document.get("effect").is_some();
            match self.is_secret_name.is_match(name) && !is_reference {
                true => self.add_all(value),
                false => self.add_from(value),
            }
        }
    }

    fn add_all(&mut self, value: &Value) {
        match value {
            Value::String(text) => self.add(text.as_bytes()),
            Value::Array(items) => items.iter().for_each(|item| self.add_all(item)),
            Value::Object(fields) => fields.values().for_each(|value| self.add_all(value)),
            _ => {}
        }
    }

    pub(super) fn add_secret(&mut self, secret: &Value) {
        let is_token = secret["type"] == "bootstrap.kubernetes.io/token";
        let is_secret = |name: &str| {
            if is_token { name == "token-secret" } else { !matches!(name, "namespace" | "ca.crt") }
        };
        for (_, value) in secret["data"].as_object().into_iter().flatten().filter(|(name, _)| is_secret(name))
        {
            let bytes = STANDARD.decode(value.as_str().unwrap_or_default()).unwrap_or_default();
            self.add(&bytes);
            // Credentials of registries are a document.
            self.add_from(&serde_json::from_slice(&bytes).unwrap_or_default());
        }
        self.add_all(&secret["stringData"]);
    }

    pub(super) fn scrubber(self) -> Result<Scrubber> {
        let secret = self.values.difference(&self.public).filter(|value| value.parse::<IpAddr>().is_err());
        let values = AhoCorasick::builder().match_kind(MatchKind::LeftmostLongest).build(secret);
        // In each, the first group stays.
        let patterns = [
            r"(?s)()-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)",
            r"(://)[^/\s:@]*:[^/\s]*@",
            r"(?i-u:(\b(?:bearer|basic) ))[A-Za-z0-9+/._=-]{8,}",
            r"()eyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+",
            r"()AGE-SECRET-KEY-[A-Z0-9]+",
            // Kubelets print a container's variables when it does not start.
            r"(&Container\{).*",
            // klog writes a value with line breaks between `=<` and a line that begins with ` >`.
            &format!(r#"((?:{COMMANDS})"?)(?:.*=<\n(?s:.*?)(?:\n\S* {{1,2}}>|\z))*.*"#),
            &format!(r#"((?i-u:{NAMES})(?:\\*"? ?[:=] ?\\*["']|=))[^\s"'\\/][^\s"'\\]*"#),
        ];
        Ok(Scrubber {
            values: values.context("preparing the search for secrets")?,
            patterns: patterns.into_iter().map(Regex::new).collect::<Result<_, _>>()?,
            is_secret_name: self.is_secret_name,
        })
    }
}

#[derive(Debug)]
pub(super) struct Scrubber {
    values: AhoCorasick,
    patterns: Vec<Regex>,
    is_secret_name: Regex,
}

impl Scrubber {
    pub(super) fn text(&self, text: &str) -> String {
        // All search the original text: a Secret with the value `password` must not hide `password=` from its pattern.
        let found = self.patterns.iter().flat_map(|pattern| pattern.captures_iter(text));
        let by_pattern = found.filter_map(|found| Some((found.get(1)?.end(), found.get(0)?.end())));
        let by_value = self.values.find_iter(text).map(|found| (found.start(), found.end()));
        let (mut clean, mut done) = (String::with_capacity(text.len()), 0);
        for (start, end) in BTreeSet::from_iter(by_pattern.chain(by_value)) {
            if start >= done {
                clean.extend([&text[done..start], REMOVED]);
            }
            done = done.max(end);
        }
        clean + &text[done..]
    }

    pub(super) fn document(&self, document: &mut Value) {
        match document {
            Value::String(text) => *text = self.text(text),
            Value::Array(items) => items.iter_mut().for_each(|item| self.document(item)),
            Value::Object(fields) => {
                let is_taint = fields.contains_key("effect");
                for (name, value) in fields {
                    match !is_taint && self.is_secret_name.is_match(name) {
                        true => *value = REMOVED.into(),
                        false => self.document(value),
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn known_values_go_in_any_encoding() {
        let mut known = Known::new().unwrap();
        known.add_from(&json!([
            { "kind": "Secret", "data": { "a": STANDARD.encode("first line\nPLANTED\"one") } },
            { "proxy": { "password": "PLANTED-two-long" }, "env": [{ "name": "DB_PASSWORD", "value": "PLANTED3" }] },
            { "taints": [{ "key": "dedicated", "effect": "NoSchedule" }] },
        ]));
        let scrubber = known.scrubber().unwrap();
        let clean = scrubber.text(r#"PLANTED"one, PLANTED\"one, xPLANTED-two-longx, PLANTED3, dedicated"#);
        assert_eq!(clean, "(removed), (removed), x(removed)x, (removed), dedicated");
        for user in ["a", "an", "ann"] {
            assert!(
                scrubber.text(&STANDARD.encode(format!("{user}:PLANTED-two-long!"))).contains(REMOVED),
                "{user}"
            );
        }
    }

    #[test]
    fn unknown_values_go_by_their_surroundings() {
        let scrubber = Known::new().unwrap().scrubber().unwrap();
        for text in [
            "pull https://ann:PLANTED@registry/a",
            "--oidc-client-secret=PLANTED --v=2",
            r#"config="{\"Password\":\"PLANTED\"}""#,
            "Authorization: Bearer PLANTED-token",
            "mount -o user=a,password=PLANTED",
            "eyJhbGciOiJSUzI1.PLANTED.signature",
            "1 -----BEGIN EC PRIVATE KEY-----\n2 PLANTED\n3 -----END EC PRIVATE KEY-----",
            "container &Container{Name:a,Env:[]EnvVar{EnvVar{Name:X,Value:PLANTED",
        ] {
            assert!(!scrubber.text(text).contains("PLANTED"), "{}", scrubber.text(text));
        }
        let harmless = "failed to get token: timeout; --token-auth-file=/a --secret=/b https://host:6443/a@b";
        assert_eq!(scrubber.text(harmless), harmless);
        let mut config =
            json!({ "configs": { "a": { "auth": { "identitytoken": "PLANTED" } } }, "name": "w1" });
        scrubber.document(&mut config);
        assert_eq!(config, json!({ "configs": { "a": { "auth": REMOVED } }, "name": "w1" }));
    }

    #[test]
    fn commands_and_output_of_probes_and_hooks_are_removed() {
        let scrubber = Known::new().unwrap().scrubber().unwrap();
        for line in [
            r#""ExecSync cmd from runtime service failed" err="timeout" cmd=["mysqladmin","-pPLANTED"]"#,
            r#""Probe failed" probeType="Readiness" output="login with PLANTED failed""#,
            r#"msg="ExecSync for \"1f\" with command [redis-cli -a PLANTED] and timeout 1 (s)""#,
            "\"PreStop hook failed\" err=<\nT \tcommand 'a\nT \t> PLANTED' exited with 1\nT  > b=<\nT \tPLANTED\nT  >",
        ] {
            let clean = scrubber.text(&format!("T {line}\nT next"));
            assert!(!clean.contains("PLANTED") && clean.ends_with("\nT next"), "{clean}");
        }
    }

    #[test]
    fn ordinary_values_in_secrets_hide_neither_names_nor_other_secrets() {
        let mut known = Known::new().unwrap();
        known.add_secret(
            &json!({ "stringData": ["default", "10.77.0.1", "kubernetes", "postgres", "password"] }),
        );
        known.add_name("postgres-0");
        let (scrubber, names) = (known.scrubber().unwrap(), "default/postgres-0 10.77.0.13 kubernetes.io");
        assert_eq!(scrubber.text(names), names);
        assert!(!scrubber.text("password=PLANTED").contains("PLANTED"));
    }
}
