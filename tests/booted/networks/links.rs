//! Bonds and VLANs of a single machine.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use e2e::cli::{self, text};
use e2e::descriptions::described;
use e2e::machine::Setup;
use e2e::nodes::link_with;
use e2e::process::Process;
use e2e::shared;
use e2e::wait::{self, TIMEOUT};
use libtest_mimic::Trial;

const LAB: &str = "e2e-links";
/// Short, so that a lost packet does not hide when the link works again.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(50);

pub fn trials() -> Vec<Trial> {
    let trial = |(name, mode)| {
        shared::alone(
            &format!("networks::links::{name}_has_dhcp_in_a_vlan_and_survives_each_cable"),
            move || bond(mode),
        )
    };
    let bonds = [("an_active_backup_bond", "active-backup"), ("an_lacp_bond", "802.3ad")].map(trial);
    bonds
        .into_iter()
        .chain([shared::alone(
            "networks::links::a_bond_goes_and_comes_and_a_power_cut_ends_a_trial",
            changed,
        )])
        .collect()
}

fn bond(mode: &str) -> Result<()> {
    let setup = Setup::described(LAB, |demo| {
        described(demo, &format!("bond = '{mode}'\nvlan = 10"), "addressing = 'dhcp'")
    })?;
    let machine = setup.boot(None)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    ensure!(link_with(&setup.client(), "lb1", "10.77.0.10/24")?["name"] == "vlan-machines");
    let port = cli::run(["lab", "forward", "10.77.0.10:7443", "--lab", LAB])?;
    let (done, answers) = (AtomicBool::new(false), AtomicU64::new(0));
    let request = || -> Result<()> {
        let mut stream = TcpStream::connect(port.trim())?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        // The node API answers with an alert of TLS.
        stream.write_all(b"hello")?;
        ensure!(stream.read(&mut [0; 16])? > 0, "no answer");
        answers.fetch_add(1, Ordering::Relaxed);
        Ok(())
    };
    let reports_cable = |expected: bool| {
        wait::until("slipway status follows the cable", TIMEOUT, || {
            let status = setup.client().reply("lb1", &["status"])?.to_string();
            ensure!(status.contains("has no carrier") == expected, "{status}");
            Ok(())
        })
    };
    let unplug = |cable: usize| {
        // A bond uses a cable some seconds after its carrier is back. LACP needs the longest, after a boot.
        thread::sleep(Duration::from_secs(10));
        machine.fault(&["unplug", &cable.to_string()])?;
        machine.wait_for_line(&["problem", &format!("vec{cable} "), "has no carrier"], 0)?;
        reports_cable(true)?;
        machine.fault(&["--clear"])?;
        reports_cable(false)?;
        machine.wait_for_line(&["has 10.77.0.10/24 on vlan-machines"], cable)?;
        anyhow::Ok(())
    };
    let gap = thread::scope(|scope| {
        let client = scope.spawn(|| {
            let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
            while !done.load(Ordering::Relaxed) {
                let is_answered = request().is_ok();
                longest = longest.max(last.elapsed());
                if is_answered {
                    last = Instant::now();
                }
            }
            longest
        });
        let outcome = (0..2).try_for_each(unplug);
        done.store(true, Ordering::Relaxed);
        outcome.map(|()| client.join().unwrap_or(Duration::MAX))
    })?;
    println!("{mode}: {answers:?} answers, none for {:.2} s", gap.as_secs_f64());
    Ok(())
}

fn changed() -> Result<()> {
    let setup =
        Setup::described(LAB, |demo| described(demo, "bond = 'active-backup'", "addressing = 'static'"))?;
    let machine = setup.boot(None)?;
    machine.wait_for_line(&["machine: up"], 0)?;
    let apply = ["cluster", "apply", &text(&setup.path("cluster"))];
    let is_on = |name: &str| {
        let link = link_with(&setup.client(), "lb1", "10.77.0.10/24")?;
        ensure!(link["name"] == name, "{link}");
        Ok(())
    };
    for (from, to, interface) in [
        ("'active-backup'", "'none'", "vec0"),
        ("'static'", "'dhcp'", "vec0"),
        ("'none'", "'active-backup'", "bond-machines"),
    ] {
        setup.edit(from, to)?;
        cli::run(apply)?;
        is_on(interface)?;
    }
    setup.edit("[network]", "[network]\nvlan = 99")?;
    let command = Process(cli::command(apply)?.spawn()?);
    machine.wait_for_line(&["no DHCP server answers on vlan-machines"], 0)?;
    drop(command);
    machine.order("power-cycle")?;
    machine.wait_for_line(&["machine: up"], 1)?;
    is_on("bond-machines")
}
