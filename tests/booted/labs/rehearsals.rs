//! `cluster apply --rehearse` and `upgrade --rehearse`.

use std::fs;

use anyhow::{Result, ensure};
use e2e::changes::describe;
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::rolling_upgrade::{build, upgrade};

use super::{description, digests};

const POOL: &str =
    "[[pool]]\nname = 'web'\nrole = 'worker'\nsubnet = '10.77.0.128/26'\nmax = 2\nneeds-approval = true\n";
const ROLES: [&str; 2] = ["single", "worker"];

pub fn test() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (images, first) = (
        text(&directory.path().join("images")),
        format!("{}{POOL}[system]\ndisk-encryption = {{}}\n", description()),
    );
    let cluster = &Cluster::boot_made(
        &first,
        &["--driver=uml", "--boot=disk", "--images", &images],
        |description, files| {
            cli::run(["cluster", "new", description, "--output", files])?;
            let options =
                ["--artifact=disk", "--component=kernel-um", "--component=kubectl", "--cluster", files];
            build(images.as_ref(), &ROLES, &options).map(drop)
        },
    )?;
    let run = |words: &[&str]| {
        let output = cli::command(words)?.arg("--rehearse").output()?;
        anyhow::Ok((output.status.success(), String::from_utf8([output.stderr, output.stdout].concat())?))
    };
    let (files, before) = (&text(&cluster.files()), digests(&cluster.files())?);

    fs::write(
        cluster.files().join("bad.yaml"),
        "{apiVersion: v1, kind: Service, metadata: {name: bad}, spec: {ports: [{port: 0}]}}",
    )?;
    describe(cluster, &format!("manifests = ['bad.yaml']\n{first}"))?;
    let (succeeds, printed) = run(&["cluster", "apply", files, "--rehearse-from", &images])?;
    ensure!(
        !succeeds
            && printed.contains("so the cluster is unchanged")
            && printed.contains("spec.ports[0].port"),
        "{printed}"
    );
    ensure!(digests(&cluster.files())? == before);

    describe(cluster, &format!("{first}kernel-arguments = ['audit=0']\n[config.kubelet]\nmaxPods = 90\n"))?;
    let (succeeds, printed) = run(&["cluster", "apply", files])?;
    ensure!(
        succeeds && printed.contains("lab rehearsal: web-") && printed.contains("\ns1: uses config 2"),
        "{printed}"
    );

    let command = upgrade(cluster, &build(&directory.path().join("second"), &ROLES, &["--cluster", files])?);
    let options = ["--dry-run", "--rehearse-from", &images];
    let (succeeds, printed) = run(&Vec::from_iter(command.iter().map(String::as_str).chain(options)))?;
    ensure!(succeeds && printed.contains("the rehearsal has upgraded 2 machines"), "{printed}");
    Ok(())
}
