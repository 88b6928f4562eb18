//! Moves the passwords of a description into the cluster's secrets. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, Result, anyhow};
use machine_config::pem::Secret;
use toml::de::{DeTable, DeValue};

use super::Plan;

/// Stands for a password in a description.
pub(super) const PLACEHOLDER: &str = "(in the secrets)";
const KEYS: [&str; 2] = ["password", "secret-key"];

/// By their use, such as `proxy`.
pub type Passwords = BTreeMap<String, Secret>;

/// Replaces placeholders. Returns all passwords of the plan.
pub fn fill(plan: &mut Plan, stored: &Passwords) -> Result<Passwords> {
    let mut all = Passwords::new();
    for (name, password) in slots(plan) {
        if password.expose() == PLACEHOLDER {
            let missing = || {
                format!(
                    "the cluster's secrets have no password for the {name}: write it into the description"
                )
            };
            password.clone_from(stored.get(&name).with_context(missing)?);
        }
        all.insert(name, password.clone());
    }
    Ok(all)
}

/// Replaces all passwords by placeholders.
pub fn hide(plan: &mut Plan) {
    replace(plan, PLACEHOLDER);
}

pub fn replace(plan: &mut Plan, by: &str) {
    slots(plan).for_each(|(_, password)| *password = Secret::new(by.to_owned()));
}

/// The uses of the passwords that stand in the description.
pub fn plain(plan: &mut Plan) -> Vec<String> {
    slots(plan).filter(|(_, password)| password.expose() != PLACEHOLDER).map(|(name, _)| name).collect()
}

fn slots(Plan { registries, proxy, etcd, .. }: &mut Plan) -> impl Iterator<Item = (String, &mut Secret)> {
    let registries = registries.passwords_mut();
    let registries =
        registries.map(|(host, password)| (format!("registry {}", String::from(host.clone())), password));
    let proxy = proxy.as_mut().and_then(|proxy| Some(("proxy".to_owned(), proxy.password.as_mut()?)));
    let store =
        etcd.snapshot_store.as_mut().map(|store| ("snapshot store".to_owned(), &mut store.secret_key));
    registries.chain(proxy).chain(store)
}

/// The description with placeholders for all its passwords. Its comments and layout stay.
pub fn remove(text: &str) -> Result<String> {
    let document = DeTable::parse(text).map_err(|error| anyhow!("{}", error.message()))?;
    let mut spans = Vec::new();
    for section in ["proxy", "registry", "etcd"].into_iter().filter_map(|name| document.get_ref().get(name)) {
        find(section.get_ref(), &mut spans);
    }
    spans.sort_by_key(|span| span.start);
    let mut text = text.to_owned();
    for span in spans.into_iter().rev() {
        text.replace_range(span, &format!("{PLACEHOLDER:?}"));
    }
    Ok(text)
}

fn find(value: &DeValue<'_>, spans: &mut Vec<Range<usize>>) {
    match value {
        DeValue::Array(list) => list.iter().for_each(|item| find(item.get_ref(), spans)),
        DeValue::Table(table) => {
            for (key, inner) in table {
                match KEYS.contains(&key.get_ref().as_ref()) && inner.get_ref().as_str().is_some() {
                    true => spans.push(inner.span()),
                    false => find(inner.get_ref(), spans),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::description::parse_shipped;
    use crate::examples::SINGLE;

    const SECTIONS: &str = r#"
[proxy]
url = "http://proxy.example:3128"
username = "a"
password = 'hunter"1'   # since May

[[registry]]
host = "registry.example"
credentials = { username = "b", password = """hunter2""" }

[etcd]
snapshot-store = { url = "https://s3.example/b", access-key = "c", secret-key = "hunter3" }
"#;

    #[test]
    fn a_description_means_the_same_without_its_passwords() {
        let text = format!("{SINGLE}{SECTIONS}");
        let mut plan = parse_shipped(&text).unwrap();
        let passwords = fill(&mut plan, &Passwords::new()).unwrap();
        let public = remove(&text).unwrap();
        assert!(!public.contains("hunter") && public.contains("# since May"), "{public}");
        let mut again = parse_shipped(&public).unwrap();
        assert!(
            fill(&mut again.clone(), &Passwords::new()).unwrap_err().to_string().contains("registry.example")
        );
        fill(&mut again, &passwords).unwrap();
        assert_eq!(again, plan);
    }
}
