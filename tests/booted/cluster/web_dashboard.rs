//! `slipway dashboard --web` in a browser, with the shared cluster after its other tests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use e2e::api::Client;
use e2e::browser::Browser;
use e2e::wait::{self, TIMEOUT};
use libtest_mimic::Trial;
use serde_json::{Value, json};

use super::{Shared, on_cluster};

const RED_WITHIN: Duration = Duration::from_secs(5);
/// Earlier tests have stopped the workers.
const KILLED: &str = "etcd1";
const NAME: &str = "<img src=x onerror=\"document.title='script'\">";

pub fn trials() -> Vec<Trial> {
    let name = "cluster::web_dashboard::the_dashboards_page_shows_a_killed_machine_and_answers_no_other_page";
    vec![Trial::test(name, || on_cluster(test))]
}

struct Dashboard {
    process: Child,
    port: u16,
    token: String,
}

impl Dashboard {
    fn start(shared: &Shared) -> Result<Self> {
        let client = Client::admin(&shared.cluster.files());
        let mut command = client.command(&["dashboard", "--web"])?;
        // No browser of the desktop opens.
        command.env_remove("DISPLAY").env_remove("WAYLAND_DISPLAY");
        let mut process = command.stdout(Stdio::piped()).spawn().context("starting slipway")?;
        let output = process.stdout.take().context("slipway has no output")?;
        let mut dashboard = Self { process, port: 0, token: String::new() };
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line).context("reading the page's address")?;
        let parts = line.trim().strip_prefix("http://127.0.0.1:").and_then(|rest| rest.split_once("/#"));
        let (port, token) = parts.with_context(|| format!("no address: {line:?}"))?;
        dashboard.port = port.parse().with_context(|| format!("no port: {line:?}"))?;
        token.clone_into(&mut dashboard.token);
        Ok(dashboard)
    }

    /// The status code of a request without a browser.
    fn status(&self, host: &str, token: &str, more: &str) -> Result<u16> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).context("connecting to the page")?;
        stream.set_read_timeout(Some(TIMEOUT)).context("setting a timeout")?;
        let request = format!(
            "GET /overview HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n{more}Connection: close\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).context("sending a request")?;
        let mut reply = Vec::new();
        stream.read_to_end(&mut reply).context("reading the reply")?;
        let reply = String::from_utf8_lossy(&reply).into_owned();
        let status = reply.split(' ').nth(1).and_then(|status| status.parse().ok());
        status.with_context(|| format!("no status: {reply}"))
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn test(shared: &Shared) -> Result<()> {
    let dashboard = Dashboard::start(shared)?;
    let (own, token) = (format!("127.0.0.1:{}", dashboard.port), dashboard.token.as_str());
    let wrong = "0".repeat(token.len());
    for (host, token, more, expected) in [
        (own.as_str(), token, "", 200),
        ("evil.example", token, "", 403),
        (&own, token, "Origin: http://evil.example\r\n", 403),
        (&own, &wrong, "", 401),
    ] {
        let status = dashboard.status(host, token, more)?;
        ensure!(status == expected, "Host {host}, {more:?}: {status}, not {expected}");
    }

    let mut browser = Browser::start()?;
    browser.open(&format!("http://{own}/#{token}"))?;
    wait::until("the page shows the machines", TIMEOUT, || {
        let up = row(&mut browser, KILLED)?;
        ensure!(up["level"] == "good" && up["text"].as_str().is_some_and(|text| text.contains("up")), "{up}");
        Ok(())
    })?;
    let address = browser.evaluate("location.href")?;
    ensure!(address == format!("http://{own}/"), "the token is still in the address: {address}");

    // The names of operators and machines in the cluster's lock can be any text.
    let lease = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": { "name": "slipway-upgrade", "namespace": "kube-system", "annotations": { "slipway-machines": NAME } },
        "spec": { "holderIdentity": NAME },
    });
    shared.cluster.apply(&lease.to_string())?;
    wait::until("the page shows who changes the cluster", TIMEOUT, || {
        let text = browser.evaluate("document.querySelector('#change-text').textContent")?;
        ensure!(text == format!("{NAME} is changing {NAME}."), "{text}");
        Ok(())
    })?;
    let found = browser.evaluate("[document.images.length, document.title]")?;
    ensure!(found[0] == 0 && found[1] != "script", "the name has become HTML: {found}");

    shared.cluster.power("kill", KILLED)?;
    let killed = Instant::now();
    wait::until("the killed machine is red", TIMEOUT, || {
        let row = row(&mut browser, KILLED)?;
        ensure!(row["level"] == "bad" && row["color"] == row["red"], "{row}");
        Ok(())
    })?;
    let passed = killed.elapsed();
    println!("the machine was red after {:.1} s", passed.as_secs_f64());
    ensure!(passed < RED_WITHIN, "it was red only after {:.1} s", passed.as_secs_f64());

    // Another page of the same browser cannot read the data, even if it knew the token.
    browser.open("data:text/html,other")?;
    let read = format!(
        "fetch('http://{own}/overview', {{ headers: {{ authorization: 'Bearer {token}' }} }}).then(() => 'read', () => 'refused')"
    );
    let outcome = browser.evaluate(&read)?;
    ensure!(outcome == "refused", "another page: {outcome}");
    Ok(())
}

/// Level, text and colours of a machine's row.
fn row(browser: &mut Browser, machine: &str) -> Result<Value> {
    let script = format!(
        r##"(() => {{
            const row = [...document.querySelectorAll("#machines tr.keyed")].find((row) => row.cells[0].textContent === "{machine}");
            const state = row?.querySelector(".state");
            const probe = document.body.appendChild(document.createElement("i"));
            probe.style.color = "var(--bad)";
            const red = getComputedStyle(probe).color;
            probe.remove();
            return row && {{ level: state.classList[1], text: row.textContent, color: getComputedStyle(state.querySelector("b")).color, red }};
        }})()"##
    );
    browser.evaluate(&script)
}
