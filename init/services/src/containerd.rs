//! containerd: its configuration, and how it reaches registries (`certs.d`).

use std::collections::BTreeMap;
use std::fmt::Write;

use machine_config::MachineConfig;
use machine_config::registry::{Credentials, HttpUrl, Registries, Registry, RegistryHost};

use super::node::CNI_DIRECTORY;
use super::overrides::merged;
use super::{Readers, Rendered};

/// The builder makes the pause image under this name.
const PAUSE_IMAGE: &str = "registry.k8s.io/pause:3.10.2";
const DIRECTORY: &str = "/run/containerd-config";
/// The registry of images without a host. containerd asks another name for them.
const DOCKER_HUB: [&str; 2] = ["docker.io", "index.docker.io"];
const DOCKER_HUB_SERVER: &str = "registry-1.docker.io";

const CONFIG: &str = r#"version = 3
root = "/var/lib/containerd"
state = "/run/containerd"
# Otherwise, containerd only warns when it cannot serve the kubelet.
required_plugins = ["io.containerd.grpc.v1.cri"]
disabled_plugins = [
    "io.containerd.nri.v1.nri",
    "io.containerd.snapshotter.v1.blockfile",
    "io.containerd.snapshotter.v1.erofs",
    "io.containerd.snapshotter.v1.native",
    "io.containerd.differ.v1.erofs",
]

[grpc]
address = "/run/containerd/containerd.sock"

[plugins."io.containerd.cri.v1.images"]
snapshotter = "overlayfs"

[plugins."io.containerd.cri.v1.images".pinned_images]
sandbox = "{pause}"

# Every second by default, which takes much CPU time. The kubelet measures every 10 s, too.
[plugins."io.containerd.cri.v1.runtime"]
stats_collect_period = "10s"

[plugins."io.containerd.cri.v1.runtime".containerd]
default_runtime_name = "runc"

[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"

[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.runc.options]
BinaryName = "/usr/bin/runc"
SystemdCgroup = false

[plugins."io.containerd.cri.v1.runtime".cni]
bin_dirs = ["/usr/lib/cni", "/opt/cni/bin"]
conf_dir = "{cni}"
use_internal_loopback = true

[plugins."io.containerd.cri.v1.images".registry]
config_path = "{directory}/certs.d"
"#;

pub(super) fn render(machine: &MachineConfig, out: &mut Rendered) {
    let registries = &machine.registries;
    let mut config = CONFIG
        .replace("{pause}", PAUSE_IMAGE)
        .replace("{cni}", CNI_DIRECTORY)
        .replace("{directory}", DIRECTORY);
    for registry in registries.iter() {
        let directory = certs_d(registry);
        if let Some(ca) = &registry.ca {
            out.text(format!("{directory}/ca.crt"), ca.as_pem());
        }
        out.text(format!("{directory}/hosts.toml"), hosts(registry, registries));
    }
    config.push_str(&credentials(registries));
    // Both parts are TOML, so neither conversion fails.
    if let Ok(own) = toml::from_str(&config)
        && machine.programs.config.contains_key("containerd")
    {
        config = toml::to_string(&merged(machine, "containerd", own)).unwrap_or(config);
    }
    out.program(machine, "containerd", &[]);
    // Credentials of registries are in it.
    out.file(format!("{DIRECTORY}/config.toml"), Readers::Root, config.into_bytes());
}

fn certs_d(registry: &Registry) -> String {
    let name = match &registry.host {
        RegistryHost::Others => "_default",
        RegistryHost::Host(host) => host,
    };
    format!("{DIRECTORY}/certs.d/{name}")
}

/// Keys above the first `[host]` are for the registry itself, which containerd tries last.
fn hosts(registry: &Registry, registries: &Registries) -> String {
    let ca = |registry: &Registry| match &registry.ca {
        Some(_) => format!("ca = \"{}/ca.crt\"\n", certs_d(registry)),
        None => String::new(),
    };
    // An empty file would not count.
    let mut text = format!("# from the machine config\n{}", ca(registry));
    for mirror in &registry.mirrors {
        // Writing to a String cannot fail.
        let _ = write!(text, "\n[host.\"{}\"]\ncapabilities = [\"pull\", \"resolve\"]\n", mirror.as_str());
        // For each request. By default, a mirror that is off delays it by 30 s.
        text.push_str("dial_timeout = \"3s\"\n");
        if is_whole_api_path(mirror) {
            text.push_str("override_path = true\n");
        }
        text.push_str(&registries.find(mirror.host()).map(ca).unwrap_or_default());
    }
    text
}

/// Some mirrors (Harbor) have their projects below `/v2/`; to all other paths containerd appends `/v2`.
fn is_whole_api_path(mirror: &HttpUrl) -> bool {
    mirror.path().starts_with("v2/")
}

/// Those of a pod's `imagePullSecret` win. With a header in `hosts.toml` instead, registries would get both, and some
/// prefer the header.
fn credentials(registries: &Registries) -> String {
    let mut hosts = BTreeMap::new();
    for registry in registries.iter() {
        let (RegistryHost::Host(host), Some(credentials)) = (&registry.host, &registry.credentials) else {
            continue;
        };
        match DOCKER_HUB.contains(&host.as_str()) {
            // An entry for the server itself is more exact.
            true => drop(hosts.entry(DOCKER_HUB_SERVER).or_insert(credentials)),
            false => drop(hosts.insert(host, credentials)),
        }
    }
    let section = |(host, credentials): (&str, &Credentials)| {
        format!(
            "\n[plugins.\"io.containerd.cri.v1.images\".registry.configs.\"{host}\".auth]\nusername = {}\npassword = {}\n",
            toml::Value::from(credentials.username.as_str()),
            toml::Value::from(credentials.password.expose()),
        )
    };
    hosts.into_iter().map(section).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(registries: &str) -> Vec<(String, Readers, String)> {
        #[derive(serde::Deserialize)]
        struct Plan {
            #[serde(default)]
            registry: Registries,
        }
        let mut out = Rendered::default();
        let registries = toml::from_str::<Plan>(registries).unwrap().registry;
        render(&MachineConfig { registries, ..fixture::config(machine_config::Part::Worker) }, &mut out);
        out.files.retain(|file| file.path.starts_with(DIRECTORY));
        let file = |file: super::super::File| {
            let text = String::from_utf8(file.bytes).unwrap();
            assert!(file.path.extension().unwrap() == "crt" || text.parse::<toml::Table>().is_ok(), "{text}");
            (file.path.strip_prefix(DIRECTORY).unwrap().display().to_string(), file.readers, text)
        };
        out.files.into_iter().map(file).collect()
    }

    fn text<'a>(files: &'a [(String, Readers, String)], path: &str) -> &'a str {
        &files.iter().find(|file| file.0 == path).unwrap_or_else(|| panic!("{path} in {files:?}")).2
    }

    #[test]
    fn mirrors_are_tried_in_the_order_of_the_description_each_with_its_ca() {
        let files = rendered(
            r#"
            [[registry]]
            host = "hub.example"
            mirrors = ["https://z.example:5000/v2/hub", "http://a.example/hub"]
            [[registry]]
            host = "z.example:5000"
            ca = "-----BEGIN CERTIFICATE-----"
            "#,
        );
        assert_eq!(
            text(&files, "certs.d/hub.example/hosts.toml"),
            r#"# from the machine config

[host."https://z.example:5000/v2/hub"]
capabilities = ["pull", "resolve"]
dial_timeout = "3s"
override_path = true
ca = "/run/containerd-config/certs.d/z.example:5000/ca.crt"

[host."http://a.example/hub"]
capabilities = ["pull", "resolve"]
dial_timeout = "3s"
"#
        );
        assert!(text(&files, "certs.d/z.example:5000/hosts.toml").contains("\nca = "));
        assert_eq!(text(&files, "certs.d/z.example:5000/ca.crt"), "-----BEGIN CERTIFICATE-----");
    }

    #[test]
    fn one_mirror_can_serve_every_registry() {
        let files = rendered("[[registry]]\nhost = \"*\"\nmirrors = [\"http://10.77.0.1:5000\"]");
        assert!(text(&files, "certs.d/_default/hosts.toml").contains("\n[host.\"http://10.77.0.1:5000\"]\n"));
        assert!(text(&files, "config.toml").contains("\nconfig_path = \"/run/containerd-config/certs.d\"\n"));
    }

    #[test]
    fn credentials_are_for_the_server_that_containerd_asks() {
        let entry = |host: &str, user: &str| {
            format!(
                "[[registry]]\nhost = \"{host}\"\ncredentials = {{ username = \"{user}\", password = \"p\" }}\n"
            )
        };
        let users = |entries: &[String]| {
            let config: toml::Table = text(&rendered(&entries.concat()), "config.toml").parse().unwrap();
            let configs = &config["plugins"]["io.containerd.cri.v1.images"]["registry"]["configs"];
            let user =
                |(host, config): (&String, &toml::Value)| format!("{host} {}", config["auth"]["username"]);
            configs.as_table().unwrap().iter().map(user).collect::<Vec<_>>()
        };
        for name in ["docker.io", "index.docker.io"] {
            assert_eq!(users(&[entry(name, "a")]), ["registry-1.docker.io \"a\""]);
        }
        let (hub, server) = (entry("docker.io", "a"), entry("registry-1.docker.io", "b"));
        for both in [[hub.clone(), server.clone()], [server, hub]] {
            assert_eq!(users(&both), ["registry-1.docker.io \"b\""]);
        }
    }

    #[test]
    fn containerd_still_reads_credentials_from_its_configuration() {
        let module = include_str!("../../../profiles/components/containerd/go.mod");
        assert!(
            module.contains("github.com/containerd/containerd/v2 v2.3."),
            "containerd 2.4 ignores `registry.configs`: credentials of nodes need another way"
        );
    }

    #[test]
    fn only_root_can_read_the_credentials_of_a_registry() {
        let files = rendered(
            "[[registry]]\nhost = \"hub.example\"\ncredentials = { username = \"u\", password = 's3\"cret' }",
        );
        let config: toml::Table = text(&files, "config.toml").parse().unwrap();
        let configs = &config["plugins"]["io.containerd.cri.v1.images"]["registry"]["configs"];
        assert_eq!(configs["hub.example"]["auth"]["password"].as_str(), Some("s3\"cret"));
        for (path, readers, text) in files {
            assert!(!text.contains("cret") || readers == Readers::Root, "{path}");
        }
    }
}
