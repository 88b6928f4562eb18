//! CoreDNS. Its image is part of the workers' images.
//!
//! It forwards to the machine's resolvers by address, because it does not start if the pod's resolv.conf is empty.
//! People add to its configuration with a ConfigMap `coredns-custom`, or edit the Corefile, as Kubernetes' docs say.

use std::net::IpAddr;

use machine_config::{MachineConfig, Part};
use serde_json::{Value, json};

use super::rights::{bind, role};
use super::{Object, object};

/// Workers of every version have their CoreDNS under this name. The tag does not follow CoreDNS's version, because
/// control planes and workers are upgraded one after the other.
const IMAGE: &str = "registry.k8s.io/coredns/coredns:v1.15.0";
const NAME: &str = "coredns";
/// Has the keys of the ConfigMaps `coredns` and `coredns-custom` as files.
const DIRECTORY: &str = "/etc/coredns";

pub(super) fn objects(config: &MachineConfig, resolvers: &[IpAddr]) -> Vec<Object> {
    let corefile = |import| corefile(&config.cluster.domain, resolvers, import);
    let files = json!({
        "Corefile": corefile(Import::Custom),
        // For a Corefile or custom file with an error.
        "fallback": corefile(Import::Nothing),
        // An import without files would log a warning every 30 s.
        "empty": "# Add a ConfigMap coredns-custom.\n",
    });
    let meta = json!({ "name": NAME, "namespace": "kube-system", "labels": { "k8s-app": "kube-dns" } });
    vec![
        object(
            "/api/v1/namespaces/kube-system/serviceaccounts",
            json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": meta }),
        ),
        role(
            "slipway:coredns",
            &json!([
                { "apiGroups": [""], "resources": ["services", "pods", "namespaces"], "verbs": ["list", "watch"] },
                { "apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"], "verbs": ["list", "watch"] },
            ]),
        ),
        bind(
            "slipway:coredns",
            "slipway:coredns",
            &json!({ "kind": "ServiceAccount", "name": NAME, "namespace": "kube-system" }),
        ),
        object(
            "/api/v1/namespaces/kube-system/configmaps",
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": files }),
        )
        .editable(".data.Corefile"),
        object("/api/v1/namespaces/kube-system/services", service(config)),
        object("/apis/apps/v1/namespaces/kube-system/deployments", deployment(config, &meta))
            .editable(".spec.replicas"),
    ]
}

#[derive(Clone, Copy, PartialEq)]
enum Import {
    Nothing,
    /// The files of `coredns-custom`: `*.override` for the cluster's server, `*.server` for others.
    Custom,
}

fn corefile(domain: &str, resolvers: &[IpAddr], import: Import) -> String {
    let import = |indent, files| match import {
        Import::Nothing => String::new(),
        Import::Custom => format!("{indent}import {DIRECTORY}/*.{files}\n"),
    };
    let forward = if resolvers.is_empty() {
        String::new()
    } else {
        let list: Vec<String> = resolvers.iter().map(ToString::to_string).collect();
        format!("    forward . {} {{\n        max_concurrent 1000\n    }}\n", list.join(" "))
    };
    format!(
        "\
.:53 {{
    errors
    health {{
        lameduck 5s
    }}
    ready
    kubernetes {domain} in-addr.arpa ip6.arpa {{
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl 30
    }}
    prometheus :9153
{forward}    cache 30 {{
        disable success {domain}
        disable denial {domain}
    }}
    loop
    reload
    loadbalance
{}}}
{}",
        import("    ", "override"),
        import("", "server"),
    )
}

fn service(config: &MachineConfig) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            // Other software expects this name.
            "name": "kube-dns",
            "namespace": "kube-system",
            "labels": { "k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS" },
        },
        "spec": {
            "selector": { "k8s-app": "kube-dns" },
            "clusterIP": config.cluster.dns_service_address(),
            "ports": [
                { "name": "dns", "port": 53, "protocol": "UDP", "targetPort": 53 },
                { "name": "dns-tcp", "port": 53, "protocol": "TCP", "targetPort": 53 },
                { "name": "metrics", "port": 9153, "protocol": "TCP", "targetPort": 9153 },
            ],
        },
    })
}

fn deployment(config: &MachineConfig, meta: &Value) -> Value {
    let members: usize = config.cluster.pools.iter().map(|pool| pool.max).sum();
    let replicas = (config.cluster.with_part(Part::Worker).count() + members).clamp(1, 2);
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": meta,
        "spec": {
            "replicas": replicas,
            "strategy": { "type": "RollingUpdate", "rollingUpdate": { "maxUnavailable": 1 } },
            "selector": { "matchLabels": { "k8s-app": "kube-dns" } },
            "template": {
                "metadata": { "labels": { "k8s-app": "kube-dns" } },
                "spec": {
                    "serviceAccountName": NAME,
                    "priorityClassName": "system-cluster-critical",
                    "dnsPolicy": "Default",
                    "nodeSelector": { "kubernetes.io/os": "linux" },
                    // Required: with a preference, both replicas land on the first worker that is ready.
                    "affinity": { "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [{
                        "labelSelector": { "matchLabels": { "k8s-app": "kube-dns" } },
                        "topologyKey": "kubernetes.io/hostname",
                    }] } },
                    "containers": [container()],
                    "volumes": [volume()],
                },
            },
        },
    })
}

fn volume() -> Value {
    let item = |key, path| json!({ "key": key, "path": path });
    let more = [item("fallback", "fallback"), item("empty", "empty.override"), item("empty", "empty.server")];
    json!({ "name": "config", "projected": { "sources": [
        { "configMap": { "name": NAME, "items": [item("Corefile", "Corefile")] } },
        // An operator may have replaced the ConfigMap by one with a Corefile only.
        { "configMap": { "name": NAME, "items": more, "optional": true } },
        { "configMap": { "name": "coredns-custom", "optional": true } },
    ] } })
}

fn container() -> Value {
    json!({
        "name": NAME,
        "image": IMAGE,
        "imagePullPolicy": "Never",
        "args": ["-conf", format!("{DIRECTORY}/Corefile")],
        "env": [
            { "name": "GOMEMLIMIT", "value": "150MiB" },
            // Not an argument, which an older image would refuse.
            { "name": "COREDNS_FALLBACK", "value": format!("{DIRECTORY}/fallback") },
        ],
        // `slipway status` shows it.
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "resources": { "requests": { "cpu": "50m", "memory": "70Mi" }, "limits": { "memory": "170Mi" } },
        "volumeMounts": [{ "name": "config", "mountPath": DIRECTORY, "readOnly": true }],
        "ports": [
            { "containerPort": 53, "name": "dns", "protocol": "UDP" },
            { "containerPort": 53, "name": "dns-tcp", "protocol": "TCP" },
            { "containerPort": 9153, "name": "metrics", "protocol": "TCP" },
        ],
        "livenessProbe": {
            "httpGet": { "path": "/health", "port": 8080, "scheme": "HTTP" },
            "initialDelaySeconds": 60, "timeoutSeconds": 5, "failureThreshold": 5,
        },
        // Frequent, because the first pods of a cluster wait for DNS.
        "readinessProbe": {
            "httpGet": { "path": "/ready", "port": 8181, "scheme": "HTTP" },
            "periodSeconds": 2, "timeoutSeconds": 2,
        },
        "securityContext": {
            "allowPrivilegeEscalation": false,
            // Port 53 needs no capability: containerd sets ip_unprivileged_port_start.
            "capabilities": { "drop": ["ALL"] },
            "readOnlyRootFilesystem": true,
            "runAsNonRoot": true,
            "seccompProfile": { "type": "RuntimeDefault" },
        },
    })
}

#[cfg(test)]
mod tests {
    use fixture::config;

    use super::*;

    #[test]
    fn workers_of_all_versions_have_the_image() {
        // The first version with this promise. Another name needs an upgrade of all workers before control planes.
        assert_eq!(IMAGE, "registry.k8s.io/coredns/coredns:v1.15.0");
        let recipe = include_str!("../../../../profiles/components/image-coredns/component.toml");
        assert!(recipe.contains(&format!("name = \"{IMAGE}\"")));
        assert_eq!(container()["imagePullPolicy"], "Never");
    }

    #[test]
    fn the_service_has_the_tenth_address_of_the_subnet() {
        assert_eq!(service(&config(Part::ControlPlane))["spec"]["clusterIP"], "10.96.0.10");
    }

    #[test]
    fn other_names_are_forwarded_if_there_are_resolvers() {
        let alone = corefile("cluster.local", &[], Import::Custom);
        assert!(!alone.contains("forward"));
        let resolvers = [[10, 0, 0, 1].into(), [10, 0, 0, 2].into()];
        let asked = corefile("cluster.local", &resolvers, Import::Nothing);
        assert!(asked.contains("    forward . 10.0.0.1 10.0.0.2 {\n"));
        for text in [alone, asked] {
            assert_eq!(text.matches('{').count(), text.matches('}').count());
        }
    }

    #[test]
    fn a_new_service_is_found_at_once() {
        let text = corefile("demo.example", &[], Import::Custom);
        assert!(text.contains("        disable success demo.example\n        disable denial demo.example\n"));
    }

    #[test]
    fn custom_files_are_imported_and_left_out_of_the_fallback() {
        let text = corefile("cluster.local", &[], Import::Custom);
        assert!(
            text.ends_with("    import /etc/coredns/*.override\n}\nimport /etc/coredns/*.server\n"),
            "{text}"
        );
        assert!(!corefile("cluster.local", &[], Import::Nothing).contains("import"));
        let paths = volume()["projected"]["sources"][1]["configMap"]["items"].clone();
        let data = &objects(&config(Part::ControlPlane), &[])[3].body["data"];
        for item in paths.as_array().unwrap() {
            assert!(data[item["key"].as_str().unwrap()].is_string(), "{item}");
        }
    }

    #[test]
    fn two_workers_run_one_replica_each() {
        let mut config = config(Part::ControlPlane);
        let replicas = |config: &MachineConfig| deployment(config, &json!({}))["spec"]["replicas"].as_u64();
        assert_eq!(replicas(&config), Some(1), "a single worker cannot run two");
        for name in ["w2", "w3"] {
            let mut more = config.cluster.machines[3].clone();
            more.name = name.parse().unwrap();
            config.cluster.machines.push(more);
        }
        assert_eq!(replicas(&config), Some(2));
        let pod = &deployment(&config, &json!({}))["spec"]["template"];
        let rule =
            &pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0];
        assert_eq!(rule["topologyKey"], "kubernetes.io/hostname");
        assert_eq!(rule["labelSelector"]["matchLabels"], pod["metadata"]["labels"]);
    }
}
