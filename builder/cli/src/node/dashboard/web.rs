//! `slipway dashboard --web`: the cluster as a page in the browser of this computer.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use dashboard::monitor::Monitor;
use dashboard::{Guard, Server};
use tokio::net::TcpListener;

use crate::node::target_args::TargetArgs;
use crate::node::{print, runtime};

pub(super) fn run(args: &TargetArgs, port: u16) -> Result<()> {
    let target = args.load()?;
    let api = args.kubernetes();
    if let Err(error) = &api {
        tracing::warn!("the page shows machines only: {error:#}");
    }
    runtime()?.block_on(async {
        let listening = || format!("listening on 127.0.0.1:{port}");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.with_context(listening)?;
        let guard = Guard::new(listener.local_addr().with_context(listening)?.port())?;
        print::line(guard.address())?;
        eprintln!("Only this computer can open the page. Ctrl-C ends it.");
        guard.single_use_address().iter().for_each(|address| open_browser(address));
        let monitor = Monitor::start(target, api.ok());
        Arc::new(Server::new(guard, monitor)).run(listener).await
    })
}

/// Without a desktop, the address on the terminal is enough.
fn open_browser(address: &str) {
    if ["DISPLAY", "WAYLAND_DISPLAY"].iter().all(|name| std::env::var_os(name).is_none()) {
        return;
    }
    let mut command = Command::new("xdg-open");
    command.arg(address).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    match command.spawn() {
        Ok(mut browser) => drop(std::thread::spawn(move || browser.wait())),
        Err(error) => tracing::debug!("starting xdg-open: {error}"),
    }
}
