//! Boots a cluster from disk images, and upgrades it while clients use it.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::checkout::copy_checkout;
use crate::cli::{self, text};
use crate::cluster::Cluster;
use crate::outage::{Gaps, Proxy, longest_gap};

pub const TIMEOUT: Duration = Duration::from_secs(300);
const SERVICE: &str = "/api/v1/namespaces/default/services/web/proxy/";
/// Two pods, of which one must run at any time.
const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: { name: web }
spec:
  replicas: 2
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      terminationGracePeriodSeconds: 5
      containers:
        - name: web
          image: slipway.local/http-echo:1
          imagePullPolicy: Never
          ports: [{ containerPort: 8080 }]
          # Without a request, the pod gets no CPU time while the pods of a drained Node start beside it.
          resources: { requests: { cpu: 200m } }
          readinessProbe: { httpGet: { port: 8080 } }
          # The API server still sends requests until it knows that the pod stops.
          lifecycle: { preStop: { sleep: { seconds: 2 } } }
---
apiVersion: v1
kind: Service
metadata: { name: web }
spec:
  selector: { app: web }
  ports: [{ port: 80, targetPort: 8080 }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: web }
spec:
  minAvailable: 1
  selector: { matchLabels: { app: web } }
"#;

/// Returns a cluster with the pods of [`WEB`], and the updates to its version.
pub fn boot_from_disks(
    directory: &Path,
    description: &str,
    roles: &[&str],
) -> Result<(Cluster, Vec<PathBuf>)> {
    let (cluster, updates) = boot_without_pods(directory, description, roles)?;
    cluster.apply(WEB)?;
    cluster.kubectl(&["rollout", "status", "deployment/web", "--timeout=5m"])?;
    Ok((cluster, updates))
}

pub fn boot_without_pods(
    directory: &Path,
    description: &str,
    roles: &[&str],
) -> Result<(Cluster, Vec<PathBuf>)> {
    let images = text(&directory.join("images"));
    let options = ["--artifact", "disk", "--component", "kernel-um", "--component", "kubectl"];
    let updates = build(Path::new(&images), roles, &options)?;
    let options = ["--driver", "uml", "--boot", "disk", "--images", &images, "--timeout", "1200"];
    Ok((Cluster::boot_with(description, &options)?, updates))
}

/// Builds updates for `roles` from a changed copy of the checkout.
pub fn updates(
    directory: &Path,
    name: &str,
    roles: &[&str],
    change: impl FnOnce(&Path) -> Result<()>,
) -> Result<Vec<PathBuf>> {
    let checkout = directory.join(format!("{name}-checkout"));
    copy_checkout(&checkout)?;
    change(&checkout)?;
    build(&directory.join(name), roles, &["--root", &text(&checkout)])
}

pub fn build(out: &Path, roles: &[&str], options: &[&str]) -> Result<Vec<PathBuf>> {
    cli::run([&["build", "--artifact", "update", "--out", &text(out)], options, roles].concat())?;
    Ok(roles.iter().map(|role| out.join(role).join(format!("{role}.update"))).collect())
}

/// The arguments of `slipway upgrade`.
pub fn upgrade(cluster: &Cluster, updates: &[PathBuf]) -> Vec<String> {
    let files = updates.iter().map(|path| text(path));
    let options = ["--all".to_owned(), "--cluster".to_owned(), text(&cluster.files())];
    std::iter::once("upgrade".to_owned()).chain(files).chain(options).collect()
}

/// Fails if clients of the API or of a Service notice the upgrade.
pub fn under_load(cluster: &Cluster, upgrade: impl FnOnce() -> Result<()>) -> Result<()> {
    let proxy = Proxy::start(cluster)?;
    let done = AtomicBool::new(false);
    let (gaps, pods) = std::thread::scope(|scope| {
        let pods = scope.spawn(|| longest_gap(&done, |_| proxy.request("GET", SERVICE, "")));
        let gaps = Gaps::during(cluster, upgrade);
        done.store(true, Ordering::Relaxed);
        (gaps, pods.join().unwrap_or(Duration::MAX))
    });
    println!("the pods did not answer for {:.1} s", pods.as_secs_f64());
    let gaps = gaps?;
    gaps.check("the cluster was upgraded")?;
    ensure!(pods < gaps.limit(), "the pods did not answer for {pods:?}");
    Ok(())
}
