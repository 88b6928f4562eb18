//! Adds the operator's settings to those of Slipway: flags, config fields, the proxy and CAs.

use machine_config::MachineConfig;
use machine_config::service::Overlay;
use serde_json::{Value, json};

use super::{Rendered, pki};

/// Programs that connect to servers outside the cluster: registries, OIDC providers, webhooks.
const CLIENTS: [&str; 2] = ["containerd", "kube-apiserver"];

impl Rendered {
    /// The overlay of a program that the operator can give flags to.
    pub(super) fn program(&mut self, config: &MachineConfig, service: &str, own: &[String]) {
        let arguments =
            own.iter().chain(config.programs.flags.get(service).into_iter().flatten()).cloned().collect();
        let environment =
            if CLIENTS.contains(&service) { self.client_environment(config) } else { Vec::new() };
        self.overlay(service, &Overlay { arguments, environment, off: false });
    }

    fn client_environment(&mut self, config: &MachineConfig) -> Vec<String> {
        let mut environment = Vec::new();
        if let Some(proxy) = &config.proxy {
            environment
                .extend(["HTTP_PROXY", "HTTPS_PROXY"].map(|name| format!("{name}={}", proxy.secret_url())));
            environment.push(format!("NO_PROXY={}", proxy.no_proxy.join(",")));
        }
        if let Some(certificates) = &config.certificates {
            let file = pki("site-cas.crt");
            self.text(&file, certificates.as_pem());
            environment.extend([format!("SSL_CERT_FILE={file}"), "SSL_CERT_DIR=/etc/ssl/certs".to_owned()]);
        }
        environment
    }
}

/// `own` with the operator's fields. Tables are merged; lists and values are replaced.
pub(super) fn merged(config: &MachineConfig, name: &str, mut own: Value) -> Value {
    if let Some(fields) = config.programs.config.get(name) {
        merge(&mut own, json!(fields));
    }
    own
}

pub fn merge(own: &mut Value, other: Value) {
    match (own, other) {
        (Value::Object(own), Value::Object(other)) => {
            other.into_iter().for_each(|(key, value)| merge(own.entry(key).or_insert(Value::Null), value));
        }
        (own, other) => *own = other,
    }
}

#[cfg(test)]
mod tests {
    use fixture::config;
    use machine_config::{Part, reserved};

    use super::super::{NodeIdentity, Readers, render};
    use super::*;

    /// Slipway's values for these are only defaults. docs/configure/settings.md lists them.
    const DEFAULTS: &str = "--enable-admission-plugins --audit-log-maxage --audit-log-maxbackup --audit-log-maxsize \
        --goaway-chance --controllers --kube-api-qps --kube-api-burst kubeReserved mergeDefaultEvictionSettings maxPods podPidsLimit seccompDefault \
        streamingConnectionIdleTimeout containerLogMaxSize containerLogMaxFiles clientConnection leaderElection \
        nodeLeaseDurationSeconds shutdownGracePeriod shutdownGracePeriodCriticalPods";

    fn file(config: &MachineConfig, name: &str) -> super::super::File {
        render(config, NodeIdentity::None, 4096)
            .files
            .into_iter()
            .find(|file| file.path.ends_with(name))
            .unwrap()
    }

    #[test]
    fn each_setting_of_slipway_is_reserved_or_a_default() {
        let config = config(Part::ControlPlane);
        let check = |program: &str, setting: &str| {
            let is_default = DEFAULTS.split(' ').any(|default| default == setting);
            assert_ne!(reserved::reason(program, setting).is_some(), is_default, "{program} {setting}");
        };
        for program in
            ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy"]
        {
            let flags = Overlay::decode(&file(&config, program).bytes).unwrap().arguments;
            flags.iter().for_each(|flag| check(program, flag.split('=').next().unwrap()));
        }
        for (program, name) in [
            ("kubelet", "kubelet.json"),
            ("kube-proxy", "kube-proxy.json"),
            ("kube-scheduler", "scheduler.json"),
        ] {
            let fields: Value = serde_json::from_slice(&file(&config, name).bytes).unwrap();
            fields.as_object().unwrap().keys().for_each(|field| check(program, field));
        }
    }

    #[test]
    fn fields_are_merged_and_the_password_of_the_proxy_stays_secret() {
        let mut config = config(Part::Worker);
        config.programs = toml::from_str("config.kubelet.kubeReserved.memory = '2Gi'").unwrap();
        config.proxy = toml::from_str("url = 'http://p'\nusername = 'a'\npassword = 'b'").ok();
        let kubelet: Value = serde_json::from_slice(&file(&config, "kubelet.json").bytes).unwrap();
        assert_eq!((&kubelet["kubeReserved"]["memory"], &kubelet["maxPods"]), (&json!("2Gi"), &json!(110)));
        assert_eq!(file(&config, "overlays/containerd").readers, Readers::Root);
    }
}
