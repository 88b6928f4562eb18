//! Flags and config fields that a description cannot set, with the reasons.

const KEYS: &str = "Slipway makes and renews the certificates and keys";
const WIRING: &str = "Slipway sets it, and its probes, firewall and other services depend on the value";
const SECURITY: &str = "Slipway sets it to keep the cluster secure";
const NETWORK: &str = "Slipway derives it from [network] and the machine's entry";
const ANY: &str = "";

/// Program, settings and reason. `/` separates the parts of a field, and `*` at the end stands for any text.
const RESERVED: [(&str, &str, &str); 33] = [
    (ANY, "--tls-min-version tlsMinVersion", "use `tls-min-version` in [kubernetes]"),
    (
        ANY,
        "--help --version --write-config-to --cleanup --init-only runOnce",
        "the program would end at once",
    ),
    (
        ANY,
        "--tls-cert-file --tls-private-key-file --client-ca-file --cert-dir --requestheader-* --kubeconfig --master",
        KEYS,
    ),
    (ANY, "--authentication-kubeconfig --authorization-kubeconfig clientConnection/kubeconfig", KEYS),
    (ANY, "--config --config-dir imports", "set the fields in [config]"),
    (ANY, "--secure-port apiVersion kind version healthzBindAddress healthzPort", WIRING),
    (
        "kube-apiserver",
        "--bind-address --etcd-servers* --etcd-prefix --shutdown-* --audit-log-path --enable-aggregator-routing",
        WIRING,
    ),
    (ANY, "--bind-address metricsBindAddress", "use `expose-metrics` in [kubernetes]"),
    (ANY, "--profiling enableProfiling", SECURITY),
    (
        ANY,
        "--service-cluster-ip-range --advertise-address --cluster-cidr --node-cidr-mask-size* --allocate-node-cidrs",
        NETWORK,
    ),
    (
        ANY,
        "--hostname-override --node-ip clusterDNS clusterDomain resolvConf hostnameOverride clusterCIDR detectLocalMode",
        NETWORK,
    ),
    (
        ANY,
        "--leader-elect leaderElection/leaderElect delayCacheUntilActive",
        "Slipway sets it by the number of control planes",
    ),
    (
        "kube-apiserver",
        "--etcd-cafile --etcd-certfile --etcd-keyfile --kubelet-c* --proxy-client-* --encryption-provider-*",
        KEYS,
    ),
    (
        "kube-apiserver",
        "--service-account-issuer --service-account-jwks-uri --service-account-key-file --service-account-signing-*",
        KEYS,
    ),
    (
        "kube-apiserver",
        "--enable-bootstrap-token-auth --kubelet-preferred-address-types --kubelet-port",
        WIRING,
    ),
    ("kube-apiserver", "--authorization-mode --authorization-config --anonymous-auth", SECURITY),
    ("kube-apiserver", "--oidc-* --authentication-config", "use [kubernetes.oidc]"),
    ("kube-apiserver", "--audit-policy-file", "use `audit-policy` in [files]"),
    (
        "kube-apiserver",
        "--admission-control-config-file --allow-privileged",
        "use `pod-security` in [kubernetes] or [files]",
    ),
    (
        "kube-controller-manager",
        "--root-ca-file --service-account-private-key-file --cluster-signing-*",
        KEYS,
    ),
    (
        "kube-controller-manager",
        "--use-service-account-credentials --cluster-name --configure-cloud-routes",
        WIRING,
    ),
    ("kubelet", "--node-labels registerWithTaints", "use `labels` and `taints` of the machine"),
    ("kubelet", "allowedUnsafeSysctls", "use `allowed-sysctls` in [kubernetes]"),
    (
        "kubelet",
        "--bootstrap-kubeconfig rotateCertificates serverTLSBootstrap tlsCertFile tlsPrivateKeyFile",
        KEYS,
    ),
    ("kubelet", "authentication authorization readOnlyPort protectKernelDefaults", SECURITY),
    (
        "kubelet",
        "--root-dir port containerRuntimeEndpoint cgroupDriver cgroupRoot enforceNodeAllocatable podLogsDir",
        WIRING,
    ),
    (
        "kubelet",
        "shutdownGracePeriodByPodPriority",
        "use `shutdownGracePeriod` and `shutdownGracePeriodCriticalPods`",
    ),
    (ANY, "makeIPTablesUtilChains mode", "machines have only nftables"),
    ("kube-proxy", "conntrack", "use `sysctls` in [system]"),
    ("containerd", "plugins/io.containerd.cri.v1.images/registry", "use [[registry]]"),
    ("containerd", "root state grpc/address plugins/io.containerd.cri.v1.runtime/cni", WIRING),
    (
        "containerd",
        "plugins/io.containerd.cri.v1.images/snapshotter plugins/io.containerd.cri.v1.images/pinned_images",
        "the images of the machine's system depend on it",
    ),
    (
        "containerd",
        "plugins/io.containerd.cri.v1.runtime/containerd/runtimes/runc/options/SystemdCgroup",
        "machines have no systemd",
    ),
];

/// Why `setting`, a `--flag` or a `config/field`, is not the operator's. A reserved field includes those below it.
#[must_use]
pub fn reason(program: &str, setting: &str) -> Option<&'static str> {
    let matches = |pattern: &str| match pattern.strip_suffix('*') {
        Some(start) => setting.starts_with(start),
        None => setting.strip_prefix(pattern).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
    };
    let mut own = RESERVED.iter().filter(|(owner, ..)| [ANY, program].contains(owner));
    own.find(|(_, settings, _)| settings.split(' ').any(matches)).map(|(.., reason)| *reason)
}
