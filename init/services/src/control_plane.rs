//! API server, controller manager and scheduler. All three use this machine's API server only.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use machine_config::encryption::{EncryptionKey, EncryptionKeys};
use machine_config::machine::ControlPlaneConfig;
use machine_config::oidc::Oidc;
use machine_config::pem::Authority;
use machine_config::programs::{AUDIT_POLICY, POD_SECURITY};
use machine_config::service::Group;
use machine_config::{MachineConfig, Part};
use serde_json::{Value, json};
use trust::pki::{Leaf, Usage};

use super::etcd::{HTTP_PORT, READY_PATH};
use super::kubeconfig::{Credentials, kubeconfig};
use super::overrides::merged;
use super::{
    ADMIN_LIFETIME, CertificateSpec, Issuer, ORDINARY_LIFETIME, Rendered, etcd_proxy, etcd_urls, kubernetes,
    metrics_address, pki, tls_min_version, virtual_address,
};

pub(super) const LOCAL_API: &str = "https://127.0.0.1:6443";
/// All control planes lose etcd at the same time, so another one would not help.
const READYZ: &str = "/readyz?exclude=etcd&exclude=etcd-readiness";
/// Certificates signed by the controller manager. The cluster agent signs those of nodes.
const SIGNING_HOURS: u32 = 30 * 24;
/// The certificate and key with which the controller manager signs.
const SIGNING_PAIR: &str = "signing-ca.pem";

pub(super) fn render(config: &MachineConfig, plane: &ControlPlaneConfig, out: &mut Rendered) {
    out.authorities.insert(Issuer::Kubernetes, plane.kubernetes_ca.clone());
    out.authorities.insert(Issuer::FrontProxy, plane.front_proxy_ca.clone());
    out.authorities.insert(Issuer::EtcdClient, plane.etcd_client_ca.clone());
    // `node` writes kubernetes-ca.crt, which may have several certificates. This file must have one.
    let Authority { certificate, key, .. } = &plane.kubernetes_ca;
    let signing = format!("{}\n{}", certificate.as_pem().trim_end(), key.as_pem());
    out.secret(Group::ControllerKeys, pki(SIGNING_PAIR), signing);
    out.text(pki("front-proxy-ca.crt"), plane.front_proxy_ca.trusted().as_pem());
    out.text(pki("etcd-ca.crt"), plane.etcd_ca.as_pem());
    out.secret(Group::ServiceAccountKeys, pki("sa.key"), plane.service_account_key.as_pem());
    out.text(pki("sa.pub"), plane.service_account_public_key.as_pem());
    out.certificates.extend(certificates(config));
    etcd_proxy::render(config, out);
    let (url, ca) = (format!("{LOCAL_API}{READYZ}"), pki("kubernetes-ca.crt"));
    let probe = ["https", &url, "--ca", &ca];
    virtual_address::render(config, "virtual-address", Part::ControlPlane, &probe, out);

    out.secret(Group::ApiserverKeys, kubernetes("encryption.json"), encryption(&plane.encryption_key));
    out.json(kubernetes("audit-policy.json"), &audit_policy(config));
    out.json(kubernetes("authentication.json"), &authentication(config.cluster.kubernetes.oidc.as_ref()));
    out.json(kubernetes("admission.json"), &admission(config));
    for name in ["controller-manager", "scheduler"] {
        let credentials = Credentials::Certificate {
            certificate: pki(&format!("{name}.crt")),
            key: pki(&format!("{name}.key")),
        };
        let conf = kubeconfig(LOCAL_API, &pki("kubernetes-ca.crt"), &credentials);
        out.json(kubernetes(&format!("{name}.conf")), &conf);
    }
    out.json(kubernetes("scheduler.json"), &merged(config, "kube-scheduler", scheduler(config)));

    out.args("wait-etcd", &wait_etcd(config));
    out.program(config, "kube-apiserver", &apiserver(config));
    out.program(config, "kube-controller-manager", &controller_manager(config));
    out.program(config, "kube-scheduler", &scheduler_flags(config));
}

/// Leader election and spreading clients need a second control plane.
fn is_alone(config: &MachineConfig) -> bool {
    config.cluster.with_part(Part::ControlPlane).count() == 1
}

fn certificates(config: &MachineConfig) -> Vec<CertificateSpec> {
    let client = |name, issuer, readers, common_name: &str| CertificateSpec {
        name,
        issuer,
        leaf: Leaf {
            common_name: common_name.to_owned(),
            organization: None,
            dns_names: vec![],
            addresses: vec![],
            usage: Usage::Client,
        },
        lifetime: ORDINARY_LIFETIME,
        readers,
    };
    let server = |name, readers, common_name: &str| CertificateSpec {
        name,
        issuer: Issuer::Kubernetes,
        leaf: Leaf {
            common_name: common_name.to_owned(),
            organization: None,
            dns_names: vec!["localhost".to_owned(), config.header.machine.to_string()],
            addresses: [Ipv4Addr::LOCALHOST.into()]
                .into_iter()
                .chain(config.network.address.iter())
                .collect(),
            usage: Usage::Server,
        },
        lifetime: ORDINARY_LIFETIME,
        readers,
    };
    let mut agent = client("cluster-agent", Issuer::Kubernetes, Group::ClusterKeys, "slipway:cluster-agent");
    agent.leaf.organization = Some("system:masters".to_owned());
    agent.lifetime = ADMIN_LIFETIME;
    let mut apiserver = server("apiserver", Group::ApiserverKeys, "kube-apiserver");
    (apiserver.leaf.dns_names, apiserver.leaf.addresses) = apiserver_names(config);
    vec![
        apiserver,
        client(
            "apiserver-kubelet-client",
            Issuer::Kubernetes,
            Group::ApiserverKeys,
            "kube-apiserver-kubelet-client",
        ),
        client(
            "apiserver-etcd-client",
            Issuer::EtcdClient,
            Group::EtcdClientKeys,
            "kube-apiserver-etcd-client",
        ),
        client("front-proxy-client", Issuer::FrontProxy, Group::ApiserverKeys, "front-proxy-client"),
        client(
            "controller-manager",
            Issuer::Kubernetes,
            Group::ControllerKeys,
            "system:kube-controller-manager",
        ),
        client("scheduler", Issuer::Kubernetes, Group::SchedulerKeys, "system:kube-scheduler"),
        server("controller-manager-server", Group::ControllerKeys, "kube-controller-manager"),
        server("scheduler-server", Group::SchedulerKeys, "kube-scheduler"),
        agent,
    ]
}

/// Every name and address by which clients connect to the API server.
fn apiserver_names(config: &MachineConfig) -> (Vec<String>, Vec<IpAddr>) {
    let cluster = &config.cluster;
    let mut names = BTreeSet::from([
        "kubernetes".to_owned(),
        "kubernetes.default".to_owned(),
        "kubernetes.default.svc".to_owned(),
        format!("kubernetes.default.svc.{}", cluster.domain),
        "localhost".to_owned(),
        config.header.machine.to_string(),
    ]);
    let mut addresses: BTreeSet<IpAddr> =
        BTreeSet::from([Ipv4Addr::LOCALHOST.into(), cluster.api_service_address()]);
    addresses.extend(config.network.address.iter());
    for lb in cluster.with_part(Part::Lb) {
        names.insert(lb.name.to_string());
        addresses.extend(lb.address.iter());
    }
    addresses.extend(cluster.endpoint.addresses());
    if cluster.endpoint.host.parse::<IpAddr>().is_err() {
        names.insert(cluster.endpoint.host.clone());
    }
    (names.into_iter().collect(), addresses.into_iter().collect())
}

/// One ready member is enough to start: the API server reaches all of them.
fn wait_etcd(config: &MachineConfig) -> Vec<String> {
    let members = config.cluster.with_part(Part::Etcd);
    let mut args = vec!["https".to_owned()];
    args.extend(etcd_urls(members, HTTP_PORT).into_iter().map(|url| format!("{url}{READY_PATH}")));
    for (option, file) in [
        ("--ca", "etcd-ca.crt"),
        ("--cert", "apiserver-etcd-client.crt"),
        ("--key", "apiserver-etcd-client.key"),
    ] {
        args.extend([option.to_owned(), pki(file)]);
    }
    // Into the page cache while etcd starts elsewhere.
    args.extend(["--read-meanwhile".to_owned(), "/usr/bin/kube-apiserver".to_owned()]);
    args
}

fn apiserver(config: &MachineConfig) -> Vec<String> {
    let cluster = &config.cluster;
    // Independent of the endpoint, so that tokens survive a change of it.
    let issuer = format!("https://kubernetes.default.svc.{}", cluster.domain);
    let mut flags = vec![
        format!("--advertise-address={}", config.network.address.first),
        "--bind-address=0.0.0.0".to_owned(),
        "--secure-port=6443".to_owned(),
        "--allow-privileged=true".to_owned(),
        "--profiling=false".to_owned(),
        format!("--etcd-servers={}", etcd_proxy::server()),
        format!("--etcd-cafile={}", pki("etcd-ca.crt")),
        format!("--etcd-certfile={}", pki("apiserver-etcd-client.crt")),
        format!("--etcd-keyfile={}", pki("apiserver-etcd-client.key")),
        format!("--tls-cert-file={}", pki("apiserver.crt")),
        format!("--tls-private-key-file={}", pki("apiserver.key")),
        format!("--tls-min-version={}", tls_min_version(config)),
        format!("--client-ca-file={}", pki("kubernetes-ca.crt")),
        format!("--kubelet-client-certificate={}", pki("apiserver-kubelet-client.crt")),
        format!("--kubelet-client-key={}", pki("apiserver-kubelet-client.key")),
        format!("--kubelet-certificate-authority={}", pki("kubernetes-ca.crt")),
        "--kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname".to_owned(),
        format!("--service-account-issuer={issuer}"),
        format!("--service-account-jwks-uri={issuer}/openid/v1/jwks"),
        format!("--service-account-key-file={}", pki("sa.pub")),
        format!("--service-account-signing-key-file={}", pki("sa.key")),
        format!("--requestheader-client-ca-file={}", pki("front-proxy-ca.crt")),
        "--requestheader-allowed-names=front-proxy-client".to_owned(),
        "--requestheader-username-headers=X-Remote-User".to_owned(),
        "--requestheader-group-headers=X-Remote-Group".to_owned(),
        "--requestheader-extra-headers-prefix=X-Remote-Extra-".to_owned(),
        format!("--proxy-client-cert-file={}", pki("front-proxy-client.crt")),
        format!("--proxy-client-key-file={}", pki("front-proxy-client.key")),
        "--enable-aggregator-routing=true".to_owned(),
        format!("--service-cluster-ip-range={}", cluster.service_subnet.trunc().joined()),
        "--enable-bootstrap-token-auth=true".to_owned(),
        format!("--authentication-config={}", kubernetes("authentication.json")),
        "--authorization-mode=Node,RBAC".to_owned(),
        // With `externalIPs`, users who can create Services could take over traffic to any address.
        "--enable-admission-plugins=NodeRestriction,DenyServiceExternalIPs".to_owned(),
        format!("--admission-control-config-file={}", kubernetes("admission.json")),
        format!("--encryption-provider-config={}", kubernetes("encryption.json")),
        "--encryption-provider-config-automatic-reload=true".to_owned(),
        format!("--audit-policy-file={}", kubernetes("audit-policy.json")),
        "--audit-log-path=/var/log/audit/kube-apiserver.log".to_owned(),
        "--audit-log-maxage=30".to_owned(),
        "--audit-log-maxbackup=10".to_owned(),
        "--audit-log-maxsize=100".to_owned(),
        "--shutdown-send-retry-after=true".to_owned(),
        "--shutdown-watch-termination-grace-period=5s".to_owned(),
    ];
    if !is_alone(config) {
        // Longer than the load balancer takes to notice that the server is not ready.
        flags.push("--shutdown-delay-duration=4s".to_owned());
        // Makes some clients reconnect, which spreads them over the servers.
        flags.push("--goaway-chance=0.001".to_owned());
    }
    if cluster.has_fast_failover() {
        flags.push("--default-unreachable-toleration-seconds=60".to_owned());
    }
    flags
}

fn controller_manager(config: &MachineConfig) -> Vec<String> {
    let cluster = &config.cluster;
    let conf = kubernetes("controller-manager.conf");
    let mut flags = vec![
        format!("--kubeconfig={conf}"),
        format!("--authentication-kubeconfig={conf}"),
        format!("--authorization-kubeconfig={conf}"),
        format!("--bind-address={}", metrics_address(config)),
        format!("--tls-cert-file={}", pki("controller-manager-server.crt")),
        format!("--tls-private-key-file={}", pki("controller-manager-server.key")),
        format!("--tls-min-version={}", tls_min_version(config)),
        format!("--client-ca-file={}", pki("kubernetes-ca.crt")),
        format!("--requestheader-client-ca-file={}", pki("front-proxy-ca.crt")),
        format!("--root-ca-file={}", pki("kubernetes-ca.crt")),
        format!("--service-account-private-key-file={}", pki("sa.key")),
        "--use-service-account-credentials=true".to_owned(),
        format!("--cluster-name={}", config.header.cluster),
        format!("--cluster-signing-cert-file={}", pki(SIGNING_PAIR)),
        format!("--cluster-signing-key-file={}", pki(SIGNING_PAIR)),
        format!("--cluster-signing-duration={SIGNING_HOURS}h"),
        "--controllers=*,tokencleaner".to_owned(),
        "--allocate-node-cidrs=true".to_owned(),
        format!("--cluster-cidr={}", cluster.pod_subnet.trunc().joined()),
        format!("--service-cluster-ip-range={}", cluster.service_subnet.trunc().joined()),
        "--configure-cloud-routes=false".to_owned(),
        "--profiling=false".to_owned(),
        format!("--leader-elect={}", !is_alone(config)),
        // It requests a token per controller at its start: at the default of 20 requests per second, new nodes wait.
        "--kube-api-qps=100".to_owned(),
        "--kube-api-burst=200".to_owned(),
    ];
    let suffixes = if cluster.pod_subnet.second.is_some() { ["-ipv4", "-ipv6"] } else { [""; 2] };
    for (pods, suffix) in cluster.pod_subnet.iter().zip(suffixes) {
        flags.push(format!("--node-cidr-mask-size{suffix}={}", cluster.node_prefix_in(pods)));
    }
    if cluster.has_fast_failover() {
        // A kubelet replaces a dead connection after 15 s. Kubelets without the preset report every 10 s.
        flags.extend(["--node-monitor-grace-period=20s", "--node-monitor-period=1s"].map(str::to_owned));
    }
    flags
}

fn scheduler_flags(config: &MachineConfig) -> Vec<String> {
    let conf = kubernetes("scheduler.conf");
    vec![
        format!("--config={}", kubernetes("scheduler.json")),
        // Also in the file. The program's guard against pauses reads only flags.
        format!("--leader-elect={}", !is_alone(config)),
        format!("--authentication-kubeconfig={conf}"),
        format!("--authorization-kubeconfig={conf}"),
        format!("--bind-address={}", metrics_address(config)),
        format!("--tls-cert-file={}", pki("scheduler-server.crt")),
        format!("--tls-private-key-file={}", pki("scheduler-server.key")),
        format!("--tls-min-version={}", tls_min_version(config)),
        format!("--client-ca-file={}", pki("kubernetes-ca.crt")),
        format!("--requestheader-client-ca-file={}", pki("front-proxy-ca.crt")),
    ]
}

fn scheduler(config: &MachineConfig) -> Value {
    json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": { "kubeconfig": kubernetes("scheduler.conf") },
        "leaderElection": { "leaderElect": !is_alone(config) },
        "enableProfiling": false,
        // Saves the memory of followers.
        "delayCacheUntilActive": !is_alone(config),
    })
}

/// Encrypts Secrets in etcd; `identity` reads those written without encryption.
pub fn encryption(keys: &EncryptionKeys) -> String {
    let key = |key: &EncryptionKey| {
        let name = format!("key{}", key.number);
        json!({ "name": name, "secret": key.secret.expose() })
    };
    let keys: Vec<Value> = keys.all().iter().map(key).collect();
    let config = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{
            "resources": ["secrets"],
            "providers": [{ "secretbox": { "keys": keys } }, { "identity": {} }],
        }],
    });
    format!("{config:#}\n")
}

/// Metadata only: request bodies contain Secrets.
fn audit_policy(config: &MachineConfig) -> Value {
    if let Some(own) = config.programs.config.get(AUDIT_POLICY) {
        return json!(own);
    }
    json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived"],
        "rules": [
            { "level": "None", "nonResourceURLs": ["/livez*", "/readyz*", "/healthz*"] },
            { "level": "None", "resources": [{ "group": "coordination.k8s.io", "resources": ["leases"] }] },
            { "level": "Metadata" },
        ],
    })
}

/// Anonymous requests may only read health, for load balancers.
fn authentication(oidc: Option<&Oidc>) -> Value {
    let jwt = oidc.map(|oidc| {
        json!({
            "issuer": { "url": oidc.issuer, "audiences": [oidc.client_id] },
            "claimMappings": {
                "username": { "claim": oidc.username_claim, "prefix": oidc.prefix },
                "groups": { "claim": oidc.groups_claim, "prefix": oidc.prefix },
            },
            // Without a prefix, the OIDC provider could name a node or the group system:masters.
            "userValidationRules": [{
                "expression": "!user.username.startsWith('system:') && user.groups.all(g, !g.startsWith('system:'))",
                "message": "names that begin with system: belong to Kubernetes",
            }],
        })
    });
    json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AuthenticationConfiguration",
        "jwt": jwt.as_slice(),
        "anonymous": {
            "enabled": true,
            "conditions": [{ "path": "/livez" }, { "path": "/readyz" }, { "path": "/healthz" }],
        },
    })
}

fn admission(config: &MachineConfig) -> Value {
    json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AdmissionConfiguration",
        "plugins": [{ "name": "PodSecurity", "configuration": pod_security(config) }],
    })
}

/// Enforces a Pod Security Standard in namespaces without a level of their own. `kubectl apply` warns of a Deployment
/// whose pods will be refused, and of no other.
pub fn pod_security(config: &MachineConfig) -> Value {
    let level = config.cluster.kubernetes.pod_security;
    let own = json!({
        "apiVersion": "pod-security.admission.config.k8s.io/v1",
        "kind": "PodSecurityConfiguration",
        "defaults": {
            "enforce": level, "enforce-version": "latest",
            "audit": "restricted", "audit-version": "latest",
            "warn": level, "warn-version": "latest",
        },
        "exemptions": { "usernames": [], "runtimeClasses": [], "namespaces": [] },
    });
    let mut settings = merged(config, POD_SECURITY, own);
    // Add-ons and network plugins need their hosts.
    if let Some(Value::Array(exempt)) = settings.pointer_mut("/exemptions/namespaces")
        && exempt.iter().all(|name| name != "kube-system")
    {
        exempt.push("kube-system".into());
    }
    settings
}
