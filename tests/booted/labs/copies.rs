//! Production is a lab that the directory reaches as a real machine, at a loopback address.

use std::cell::OnceCell;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::{io, thread};

use anyhow::{Result, ensure};
use e2e::api::Client;
use e2e::cli::{self, text};
use e2e::cluster::Cluster;
use e2e::expect;
use e2e::site_tools::output;

use super::{description, digests};

const LAB: &str = "e2e-copy";
const ADDRESS: &str = "127.79.0.10";

pub fn test() -> Result<()> {
    let production = Cluster::boot(&description())?;
    let outcome = with_copy(&production);
    cli::attempt(["lab", "down", LAB])?;
    outcome
}

/// The configs have left the directory, but no command has reached a machine yet.
pub fn after_export() -> Result<()> {
    let before = OnceCell::new();
    let lab = Cluster::boot_made(&description(), &["--driver", &cli::driver()], |description, files| {
        cli::run(["cluster", "new", description, "--output", files])?;
        cli::run(["config", "disk", "s1", "--cluster", files, "--output", &format!("{files}.img")])?;
        digests(files.as_ref()).map(|digests| drop(before.set(digests)))
    })?;
    let files = &text(&lab.files());
    cli::run(["cluster", "rotate", "bootstrap", files])?;
    ensure!(before.get() == Some(&digests(files.as_ref())?), "the lab has changed the directory");
    let client = Client::admin(files.as_ref());
    ensure!(client.results(&["version"])?[0]["lab"] == lab.lab());
    expect::error(client.text(&["etcd", "snapshot", &format!("{files}.db")]), "add --no-lab")
}

fn with_copy(production: &Cluster) -> Result<()> {
    let path = |name| production.files().with_file_name(name);
    let (prod, backup) = (&text(&path("prod")), &text(&path("backup.db")));
    let script = format!(
        "cp -a files prod && rm prod/lab && sed -i s/10.77.0.10/{ADDRESS}/ prod/admin.kubeconfig prod/node-api/machines.toml"
    );
    output(Command::new("sh").args(["-c", &script]).current_dir(path("")))?;
    relay(cli::run(["lab", "forward", "10.77.0.10:7443", "--lab", production.lab()])?.trim().parse()?)?;
    let (real, before) = (Client::admin(prod.as_ref()), digests(prod.as_ref())?);
    real.reply("s1", &["version"])?;

    cli::run(["lab", "up", LAB, "--cluster", prod, "--driver", &cli::driver()])?;
    let rotation = cli::run(["cluster", "rotate", "ca", prod]);
    ensure!(digests(prod.as_ref())? == before, "the lab has changed the directory");
    let copy = text(&path("prod").join("lab/cluster.made").canonicalize()?);
    expect::error(rotation, &format!("add --no-lab\n  for the lab, name the directory {copy}"))?;
    expect::error(real.text(&["etcd", "snapshot", backup]), "add --no-lab")?;
    cli::run(["cluster", "rotate", "ca", &copy])?;
    ensure!(digests(prod.as_ref())? == before, "the lab has changed the directory");
    let of_production = real.results(&["version", "--no-lab"])?.remove(0);
    ensure!(of_production["reply"]["machine"] == "s1" && of_production["lab"].is_null(), "{of_production}");

    let saved = Client::admin(copy.as_ref()).text(&["etcd", "snapshot", backup, "--json"])?;
    ensure!(saved.contains(r#""lab":"e2e-copy""#), "{saved}");
    cli::run(["lab", "down", LAB])?;
    foreign_snapshot(production, backup)
}

/// Both clusters have the same name, Nodes and number of their key.
fn foreign_snapshot(cluster: &Cluster, foreign: &str) -> Result<()> {
    let (client, own) = (Client::admin(&cluster.files()), &format!("{foreign}.own"));
    client.text(&["etcd", "snapshot", own])?;
    cluster.kubectl(&["create", "secret", "generic", "newer"])?;
    expect::error(client.text(&["etcd", "restore", foreign, "--yes"]), "a snapshot of another cluster")?;
    // As for a job that has only credentials for the node API.
    for file in ["secrets.toml", "admin.kubeconfig"] {
        std::fs::remove_file(cluster.files().join(file))?;
    }
    expect::error(client.text(&["etcd", "restore", foreign]), "has another CA than the cluster")?;
    cluster.get(&["secret", "newer"])?;
    client.text(&["etcd", "restore", own])?;
    expect::error(cluster.get(&["secret", "newer"]), "NotFound")
}

fn relay(to: SocketAddr) -> Result<()> {
    let listener = TcpListener::bind((ADDRESS, 7443))?;
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (client, server) = (listener.accept()?.0, TcpStream::connect(to)?);
            for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
                thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));
            }
        }
    });
    Ok(())
}
