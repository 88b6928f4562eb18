//! The sections `[flags]` and `[config]`.

use std::collections::BTreeMap;

use machine_config::kubernetes::pod_addresses;
use machine_config::programs::Programs;
use schemars::JsonSchema;
use serde::Deserialize;
use toml::{Table, Value};

use super::diagnostics::Diagnostics;
use super::format::Description;
use crate::known_settings::Known;

/// Of a program's flags together: half of the room in its overlay.
const FLAGS_MAX: usize = 32 * 1024;

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub(super) struct Flags {
    /// Flags of the API server.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "event-ttl": "24h", "enable-admission-plugins": ["AlwaysPullImages"] }))]
    kube_apiserver: Table,
    /// Flags of the controller manager.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "terminated-pod-gc-threshold": 100 }))]
    kube_controller_manager: Table,
    /// Flags of the scheduler.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "feature-gates": { "ContextualLogging": false } }))]
    kube_scheduler: Table,
    /// Flags of kubelets, except those that are fields of `[config]`.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "v": 2 }))]
    kubelet: Table,
    /// Logging flags for kube-proxy. Use `[config]` for its other settings.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "v": 2 }))]
    kube_proxy: Table,
    /// The log level of containerd. Its other settings are fields of `[config]`.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "log-level": "debug" }))]
    containerd: Table,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub(super) struct Config {
    /// Fields of a KubeSchedulerConfiguration.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "percentageOfNodesToScore": 50 }))]
    kube_scheduler: Table,
    /// Fields of a KubeletConfiguration.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "maxPods": 200, "imageMaximumGCAge": "168h" }))]
    kubelet: Table,
    /// Fields of a KubeProxyConfiguration.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "nodePortAddresses": ["10.77.0.0/16"] }))]
    kube_proxy: Table,
    /// Fields of containerd's `config.toml`.
    #[schemars(with = "BTreeMap<String, serde_json::Value>", example = serde_json::json!({ "plugins": { "io.containerd.cri.v1.images": { "max_concurrent_downloads": 6 } } }))]
    containerd: Table,
}

pub(super) fn check(plan: &Description, errors: &mut Diagnostics<'_>) -> Programs {
    let (Description { flags, config, .. }, none) = (plan, Table::new());
    let mut programs = Programs::default();
    for (program, flags, fields) in [
        ("kube-apiserver", &flags.kube_apiserver, &none),
        ("kube-controller-manager", &flags.kube_controller_manager, &none),
        ("kube-scheduler", &flags.kube_scheduler, &config.kube_scheduler),
        ("kubelet", &flags.kubelet, &config.kubelet),
        ("kube-proxy", &flags.kube_proxy, &config.kube_proxy),
        ("containerd", &flags.containerd, &config.containerd),
    ] {
        let known = Known::of(program);
        for (name, value) in flags {
            match known.flag(name, value) {
                Ok(flag) => programs.flags.entry(program.to_owned()).or_default().push(flag),
                Err(problem) => errors.add(&format!("flags.{program}.{name}"), problem),
            }
        }
        if programs.flags.get(program).is_some_and(|flags| flags.concat().len() > FLAGS_MAX) {
            errors.add(
                &format!("flags.{program}"),
                format!("the flags of {program} may have {FLAGS_MAX} bytes"),
            );
        }
        for (path, problem) in known.objections(fields) {
            errors.add(&format!("config.{program}.{path}"), problem);
        }
        if !fields.is_empty() {
            programs.config.insert(program.to_owned(), fields.clone());
        }
    }
    if let Err((field, problem)) = machine_config::shutdown::grace(&config.kubelet) {
        errors.add(&format!("config.kubelet.{field}"), problem);
    }
    let addresses = pod_addresses(plan.network.pods.first, plan.network.node_prefix);
    if config.kubelet.get("maxPods").and_then(Value::as_integer) > Some(addresses.into()) {
        errors.add("config.kubelet.maxPods", format!("each node has addresses for {addresses} pods"));
    }
    programs
}

#[cfg(test)]
mod tests {
    use super::super::parse_shipped;
    use crate::examples::SINGLE;

    #[test]
    fn lists_and_tables_become_flags_as_kubernetes_reads_them() {
        let flags = "[flags.kube-apiserver]\n--v = 2\napi-audiences = ['a', 'b']\nruntime-config = { 'api/beta' = false }";
        let plan = parse_shipped(&format!("{SINGLE}{flags}")).unwrap();
        assert_eq!(
            plan.programs.flags["kube-apiserver"],
            ["--v=2", "--api-audiences=a,b", "--runtime-config=api/beta=false"]
        );
    }

    #[test]
    fn wrong_settings_are_refused_in_their_line() {
        for (section, setting, reason) in [
            ("flags.kube-apiserver", "event-tll = '1h'", "did you mean --event-ttl?"),
            ("flags.kube-apiserver", "event-ttl = '7d'", "a duration"),
            ("flags.kube-apiserver", "oidc-client-id = 'a'", "use [kubernetes.oidc]"),
            ("flags.kube-apiserver", "token-auth-file = '/a'", "names a file"),
            ("flags.kube-apiserver", "feature-gates = 'Nothing=true'", "no feature gate Nothing"),
            ("flags.kube-apiserver", "enable-admission-plugins = 'PodSecurityPolicy'", "no admission plugin"),
            ("flags.kubelet", "max-pods = 50", "[config.kubelet]"),
            ("flags.kube-proxy", "masquerade-all = true", "[config.kube-proxy]"),
            ("config.kubelet", "maxpods = 50", "did you mean maxPods?"),
            ("config.kubelet", "maxPods = '50'", "a whole number"),
            ("config.kubelet", "maxPods = 300", "addresses for 253 pods"),
            ("config.kubelet", "featureGates.Nothing = true", "no feature gate Nothing"),
            ("config.kubelet", "authentication.anonymous.enabled = true", "secure"),
            ("config.kube-proxy", "mode = 'ipvs'", "only nftables"),
            ("config.kube-scheduler", "profiles = [{ schedulerNam = 'a' }]", "schedulerName"),
            ("config.containerd", "root = '/data'", "Slipway sets it"),
            ("config.containerd", "debug.levle = 'info'", "did you mean level?"),
        ] {
            let text = format!("{SINGLE}[{section}]\n{setting}");
            let error = parse_shipped(&text).expect_err(setting);
            assert!(error.to_string().contains(reason), "{setting}: {error}");
            assert_eq!(error.issues()[0].line, text.lines().count(), "{setting}");
        }
    }
}
