//! Reads the files that a description names. `slipway cluster new` copies them into the cluster's directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use machine_config::pem::Certificate;
use machine_config::programs::{AUDIT_POLICY, POD_SECURITY};
use serde_json::{Value, json};

use super::description::{Plan, is_whole};
use super::known_settings::Known;
use super::manifests::{self, ManifestFile};
use super::text;

/// Of the files of `[files]` together, which are in the configs of machines.
const SIZE_MAX: u64 = 128 * 1024;
const DNS_CONFIG_MAP: &str = "coredns-custom";

/// Completes `plan` with the files below `directory`.
pub fn read(directory: &Path, plan: &mut Plan) -> Result<()> {
    manifests::read(directory, &mut plan.manifests)?;
    plan.extensions.read(directory)?;
    let files = plan.files.clone();
    let size: u64 =
        files.paths().filter_map(|name| directory.join(name).metadata().ok()).map(|file| file.len()).sum();
    ensure!(size <= SIZE_MAX, "the files of [files] have {size} bytes together, {SIZE_MAX} at most");
    let mut add = |name: &PathBuf, add: fn(&Path, &str, &mut Plan) -> Result<()>| {
        let path = directory.join(name);
        let text = text::read(&path).context("[files] of the cluster's description names it")?;
        add(name, &text, plan).with_context(|| format!("reading {}", path.display()))?;
        plan.files.texts.push((name.clone(), text));
        anyhow::Ok(())
    };
    files.audit_policy.iter().try_for_each(|name| add(name, |_, text, plan| audit_policy(text, plan)))?;
    files.pod_security.iter().try_for_each(|name| add(name, |_, text, plan| pod_security(text, plan)))?;
    files.certificates.iter().try_for_each(|name| add(name, |_, text, plan| certificates(text, plan)))?;
    files.coredns.iter().try_for_each(|name| add(name, coredns))
}

fn document(text: &str) -> Result<Value> {
    let mut documents = images::objects::documents(text)?;
    documents.retain(|document| !document.is_null());
    ensure!(documents.len() == 1, "the file has {} documents instead of one", documents.len());
    Ok(documents.remove(0))
}

/// Adds a configuration of the API server, which would not start with a wrong one.
fn add_config(name: &str, [version, kind]: [&str; 2], document: &Value, plan: &mut Plan) -> Result<()> {
    ensure!(document["apiVersion"] == version && document["kind"] == kind, "expected a {kind} of {version}");
    let all = toml::Table::try_from(document).map_err(|_| anyhow!("a field has no value: remove it"))?;
    let mut fields = all.clone();
    fields.retain(|key, _| key != "apiVersion" && key != "kind");
    if let Some((_, problem)) = Known::of(name).objections(&fields).first() {
        bail!("{problem}");
    }
    plan.programs.config.insert(name.to_owned(), all);
    Ok(())
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn one_of(value: &Value, known: &[&str]) -> Result<()> {
    ensure!(known.iter().any(|known| value == known), "{value} is none of {}", known.join(", "));
    Ok(())
}

fn audit_policy(text: &str, plan: &mut Plan) -> Result<()> {
    let policy = document(text)?;
    add_config(AUDIT_POLICY, ["audit.k8s.io/v1", "Policy"], &policy, plan)?;
    let rules = items(&policy["rules"]);
    ensure!(!rules.is_empty(), "the policy has no `rules`");
    for (n, rule) in (1..).zip(rules) {
        one_of(&rule["level"], &["None", "Metadata", "Request", "RequestResponse"])
            .with_context(|| format!("the level of rule {n}"))?;
        let has = |field: &str| !items(&rule[field]).is_empty();
        ensure!(
            !(has("nonResourceURLs") && (has("resources") || has("namespaces"))),
            "rule {n} has both URLs and resources"
        );
    }
    let mut stages = rules.iter().chain([&policy]).flat_map(|rule| items(&rule["omitStages"]));
    stages.try_for_each(|stage| {
        one_of(stage, &["RequestReceived", "ResponseStarted", "ResponseComplete", "Panic"])
    })
}

fn pod_security(text: &str, plan: &mut Plan) -> Result<()> {
    let document = document(text)?;
    // Kubernetes' documentation shows it inside an AdmissionConfiguration.
    let settings = if let [only] = items(&document["plugins"]) { &only["configuration"] } else { &document };
    add_config(
        POD_SECURITY,
        ["pod-security.admission.config.k8s.io/v1", "PodSecurityConfiguration"],
        settings,
        plan,
    )?;
    for (mode, value) in settings["defaults"].as_object().into_iter().flatten() {
        if !mode.ends_with("-version") {
            one_of(value, &["privileged", "baseline", "restricted"])?;
        } else if value.as_str().and_then(|text| text.strip_prefix("v1.")?.parse::<u8>().ok()).is_none() {
            one_of(value, &["latest", "v1.36"])?;
        }
    }
    for (kind, names) in settings["exemptions"].as_object().into_iter().flatten() {
        let unique: BTreeSet<_> = items(names).iter().map(Value::as_str).collect();
        ensure!(unique.len() == items(names).len(), "the exempt {kind} have a name twice");
    }
    Ok(())
}

fn certificates(text: &str, plan: &mut Plan) -> Result<()> {
    ensure!(!text.contains("PRIVATE KEY"), "the file has a private key: machines need only the certificate");
    let new = Certificate::try_from(text.to_owned())?;
    ensure!(is_whole(&new), "a certificate is damaged or cut off");
    plan.certificates = Some(plan.certificates.as_ref().map_or(new.clone(), |others| others.and(&new)));
    Ok(())
}

fn coredns(name: &Path, text: &str, plan: &mut Plan) -> Result<()> {
    let mut objects = plan.manifests.iter().flat_map(|file| &file.objects);
    ensure!(
        objects.all(|object| object["metadata"]["name"] != DNS_CONFIG_MAP),
        "`manifests` has the ConfigMap {DNS_CONFIG_MAP} already: add the server blocks there"
    );
    let object = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "name": DNS_CONFIG_MAP, "namespace": "kube-system" },
        "data": { "description.server": text },
    });
    plan.manifests.push(ManifestFile { path: name.to_owned(), text: text.to_owned(), objects: vec![object] });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::description::demo;

    #[test]
    fn files_that_would_stop_the_api_server_are_refused() {
        let audit = |rules: &str| {
            audit_policy(&format!("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: {rules}"), &mut demo())
        };
        let levels = |defaults: &str| {
            let head = "apiVersion: pod-security.admission.config.k8s.io/v1\nkind: PodSecurityConfiguration";
            pod_security(&format!("{head}\ndefaults: {defaults}"), &mut demo())
        };
        audit("[{ level: None, verbs: [get] }]").unwrap();
        levels("{ enforce: restricted, enforce-version: v1.30 }").unwrap();
        for (outcome, reason) in [
            (audit("[]"), "no `rules`"),
            (audit("[{ level: All }]"), "the level of rule 1"),
            (audit("[{ level: None, verb: [get] }]"), "did you mean verbs?"),
            (levels("{ enforce: strict }"), "none of privileged"),
            (levels("{ warn-version: '1.30' }"), "none of latest"),
            (pod_security("kind: Policy", &mut demo()), "expected a PodSecurityConfiguration"),
        ] {
            let error = format!("{:#}", outcome.unwrap_err());
            assert!(error.contains(reason), "{error}");
        }
    }
}
