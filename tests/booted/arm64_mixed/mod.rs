//! Workers of both architectures in one cluster.

use anyhow::{Result, ensure};
use e2e::arm64::{ARM64, EMULATED, all_run, boot, upgrade};
use e2e::shared::alone;
use e2e::{single_node, wait};
use libtest_mimic::Trial;

pub fn on_qemu() -> Vec<Trial> {
    vec![alone("arm64_mixed::workers_of_both_architectures_serve_and_upgrade", mixed)]
}

fn mixed() -> Result<()> {
    let worker = |n| format!("[[machine]]\nname = 'w{n}'\nrole = 'worker'\naddress = '10.77.0.1{n}'\n");
    let (images, machines) = (tempfile::tempdir()?, &format!("{}{}{ARM64}", worker(1), worker(2)));
    let cluster = &boot(machines, images.path())?;
    ensure!(cluster.node_ready("w2", EMULATED)?["status"]["nodeInfo"]["architecture"] == "arm64");
    upgrade(cluster, machines, "second=1")?;
    all_run(cluster, "second=1", 3)?;

    cluster.kubectl(&["cordon", "s1", "w1"])?;
    single_node::runs_a_pod(cluster)?;
    wait::until("the control plane reaches the pod", EMULATED, || {
        cluster.kubectl(&["get", "--raw", "/api/v1/namespaces/default/services/echo:80/proxy/"])
    })
    .map(drop)
}
