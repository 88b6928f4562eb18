//! Checks `[system]`, `[proxy]` and `[kubernetes.oidc]`.

use std::net::IpAddr;

use ipnet::IpNet;
use machine_config::name::is_domain;
use machine_config::platform::Platform;
use machine_config::proxy::Proxy;
use machine_config::system::GuestAgent;

use super::diagnostics::Diagnostics;
use super::format::Description;
use super::site_checks::all_subnets;

/// The kernel reads 2048 bytes, including the arguments of Slipway and of a network boot.
const ARGUMENTS_MAX: usize = 1024;
/// The kernel panics with more than 32 arguments that it does not know.
const WORDS_MAX: usize = 28;
/// A machine asks one after the other.
const TANG_MAX: usize = 8;

pub(super) fn check(plan: &Description, errors: &mut Diagnostics<'_>) {
    let system = &plan.system;
    for (name, value) in &system.sysctls {
        if let Some(reason) = wrong_sysctl(name, value) {
            errors.add(&format!("system.sysctls.{name}"), format!("sysctl {name:?}: {reason}"));
        }
    }
    for (n, name) in system.kernel_modules.iter().enumerate().filter(|(_, name)| !is_word(name, "")) {
        errors.add(
            &format!("system.kernel-modules.{n}"),
            format!("{name:?} is not the name of a module, such as \"nvme_tcp\""),
        );
    }
    for (n, argument) in system.kernel_arguments.iter().enumerate() {
        if let Some(reason) = wrong_argument(argument) {
            errors.add(
                &format!("system.kernel-arguments.{n}"),
                format!("kernel argument {argument:?}: {reason}"),
            );
        }
    }
    if system.kernel_arguments.join(" ").len() > ARGUMENTS_MAX || system.kernel_arguments.len() > WORDS_MAX {
        errors.add(
            "system.kernel-arguments",
            format!("use at most {WORDS_MAX} arguments with {ARGUMENTS_MAX} bytes"),
        );
    }
    if system.platform == Some(Platform::Vmware) && !system.components().contains(GuestAgent::Vmware.name()) {
        errors.add("system.platform", "the guest agent reads the user data: add guest-agents = [\"vmware\"]");
    }
    for (n, server) in system.disk_encryption.iter().flat_map(|it| &it.tang).enumerate() {
        let mut refuse = |problem: &str| errors.add(&format!("system.disk-encryption.tang.{n}"), problem);
        if n == TANG_MAX {
            refuse(&format!("name at most {TANG_MAX} Tang servers"));
        }
        if !server.url.as_str().starts_with("http://") {
            refuse("use http://: Tang needs no TLS, and a locked machine cannot check dates");
        }
        if server.thumbprint.len() != 43 || !is_word(&server.thumbprint, "") {
            refuse("a thumbprint has the 43 characters that `tang-show-keys` prints on the server");
        }
    }
    if let Some(oidc) = &plan.kubernetes.oidc {
        if !oidc.issuer.as_str().starts_with("https://") {
            errors.add("kubernetes.oidc.issuer", "the API server accepts only an issuer with https://");
        }
        if [&oidc.client_id, &oidc.username_claim, &oidc.groups_claim].iter().any(|text| text.is_empty()) {
            errors.add("kubernetes.oidc", "`client-id` and the claims cannot be empty");
        }
    }
}

fn is_word(text: &str, also: &str) -> bool {
    !text.is_empty()
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c) || also.contains(c))
}

fn wrong_sysctl(name: &str, value: &str) -> Option<&'static str> {
    let needed = match name {
        _ if !name.contains('.') || !name.split('.').all(|part| is_word(part, "")) => {
            return Some("expected a name such as \"vm.max_map_count\"");
        }
        "kernel.modprobe" | "kernel.modules_disabled" | "kernel.hostname" => {
            return Some("Slipway depends on its value");
        }
        "net.ipv4.ip_forward" | "vm.overcommit_memory" | "kernel.panic_on_oops" => "1",
        "vm.panic_on_oom" => "0",
        "kernel.panic" => "10",
        "kernel.keys.root_maxkeys" => "1000000",
        "kernel.keys.root_maxbytes" => "25000000",
        _ => value,
    };
    (value != needed).then_some("kubelets and pods work only with Slipway's value")
}

fn wrong_argument(argument: &str) -> Option<&'static str> {
    let name = argument.split('=').next().unwrap_or_default().replace('-', "_");
    Some(match name.as_str() {
        // GRUB and iPXE give other characters a meaning.
        _ if !is_word(argument, ".,:=/+@!") || argument.starts_with('-') => {
            "expected one word of letters, digits and _-.,:=/+@!"
        }
        "panic" | "oops" | "nowatchdog" | "sysctl.kernel.panic" => {
            "with it, a machine might not return from a version that fails"
        }
        "init" | "rdinit" | "root" | "initrd" | "noinitrd" | "BOOTIF" => {
            "Slipway decides how its system starts"
        }
        _ if name.starts_with("slipway.") => "Slipway sets it itself",
        "modprobe.blacklist" | "rd.driver.blacklist" => {
            "machines know only the kernel's own module_blacklist="
        }
        _ => return None,
    })
}

/// The proxy, with exceptions for the cluster itself.
pub(super) fn proxy(plan: &Description, errors: &mut Diagnostics<'_>) -> Option<Proxy> {
    let mut proxy = plan.proxy.clone()?;
    if proxy.password.is_some() && proxy.username.is_none() {
        errors.add("proxy.password", "a `password` needs a `username`");
    }
    // People copy the value of NO_PROXY.
    let entries =
        proxy.no_proxy.iter().flat_map(|list| list.split(',')).map(|entry| entry.trim().to_ascii_lowercase());
    proxy.no_proxy = entries.filter(|entry| !entry.is_empty()).collect();
    for entry in &proxy.no_proxy {
        let is_address = entry.parse::<IpNet>().is_ok() || entry.parse::<IpAddr>().is_ok();
        if !is_address && !is_domain(entry.trim_start_matches(['*', '.'])) {
            errors.add("proxy.no-proxy", format!("{entry:?} is not a domain, an address or a subnet"));
        }
    }
    proxy.no_proxy.extend(all_subnets(&plan.network).iter().map(|(subnet, ..)| subnet.to_string()));
    proxy.no_proxy.extend(["svc".to_owned(), plan.network.domain.clone()]);
    Some(proxy)
}

#[cfg(test)]
mod tests {
    use super::super::parse_shipped;
    use crate::examples::SINGLE;

    #[test]
    fn sysctls_can_be_copied_from_sysctl_conf() {
        let text =
            format!("{SINGLE}[system.sysctls]\nnet.ipv4.ip_forward = 1\n'net.ipv4.tcp_rmem' = '1 2 3'");
        let sysctls = parse_shipped(&text).unwrap().system.sysctls;
        assert_eq!([&sysctls["net.ipv4.ip_forward"], &sysctls["net.ipv4.tcp_rmem"]], ["1", "1 2 3"]);
    }

    #[test]
    fn settings_that_break_machines_are_refused() {
        for (setting, reason) in [
            ("[system]\nsysctls.vm.overcommit_memory = 2", "only with Slipway's value"),
            ("[system]\nsysctls.'../a.b' = 2", "expected a name"),
            ("[system]\nkernel-arguments = ['panic=0']", "might not return"),
            ("[system]\nkernel-arguments = ['quiet panic=0']", "one word"),
            ("[system]\nkernel-arguments = ['--']", "one word"),
            ("[system]\nkernel-modules = ['a.ko']", "not the name of a module"),
            ("[proxy]\nurl = 'http://a:b@p'", "use `username` and `password`"),
            ("[flags.etcd]", "expected one of `kube-apiserver`"),
            ("[proxy]\nurl = 'http://p'\nno-proxy = '10.*'", "not a domain"),
            ("[kubernetes.oidc]\nissuer = 'http://a'\nclient-id = 'a'", "https://"),
            ("[files]\ncoredns = '../Corefile'", "outside the description's directory"),
        ] {
            let error = parse_shipped(&format!("{SINGLE}{setting}")).expect_err(setting).to_string();
            assert!(error.contains(reason), "{setting}: {error}");
        }
    }
}
