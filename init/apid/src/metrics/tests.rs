//! Checks the metrics, also with promtool: from `PROMTOOL_ROOT` if set (`cargo xtask test` does), else the
//! installed one.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use node_api::reply::Stamps;

use super::*;

fn service(name: &str, state: State) -> Service {
    Service {
        name: name.to_owned(),
        description: String::new(),
        wanted: true,
        held: false,
        milestone: true,
        state,
        since_ms: 0,
        pid: None,
        starts: 3,
        failures: 0,
        could_not_ask: 4,
        last_end: None,
        status: None,
        alarm: None,
        degrades_node: state == State::Backoff,
        stamps: Stamps { started_ms: Some(1000), ready_ms: Some(1250), ..Stamps::default() },
        usage: Some(Usage { cpu_us: 1_500_000, memory_peak_bytes: Some(2), ..Usage::default() }),
    }
}

fn text() -> String {
    render(&Snapshot {
        disks: [(
            "sda".to_owned(),
            DiskHealth { failing: false, wear_percent: Some(3), errors: Some(0), celsius: Some(40) },
        )]
        .into(),
        mirror: Some(MirrorHealth {
            disks: vec![MirrorDisk { name: "sda".to_owned(), has_failed: true, read_errors: 8 }],
            is_whole: false,
            mismatched_bytes: 65_536,
        }),
        version: Version {
            api: "v1".to_owned(),
            slipway: "0.1.0".to_owned(),
            kernel: "6.12 \"x\"\\".to_owned(),
            role: "worker".to_owned(),
            built: None,
            machine: Some("w1".to_owned()),
            cluster: None,
        },
        services: vec![service("kubelet", State::Ready), service("containerd", State::Backoff)],
        stats: SupervisorStats { recoveries: 2, ..SupervisorStats::default() },
        events: 9,
        marks: vec![BootMark { name: "up".to_owned(), at_ms: 1234 }],
        config: Some(Config {
            machine: "w1".to_owned(),
            cluster: "demo".to_owned(),
            role: "worker".to_owned(),
            serial: 7,
            source: String::new(),
            issued: String::new(),
            expires: "1970-01-01T00:01:00Z".to_owned(),
            text: String::new(),
            applied_keys: None,
        }),
        pressure: vec![Pressure {
            resource: "io".to_owned(),
            some_percent: 0.0,
            full_percent: 0.0,
            some_us: 500_000,
            full_us: 0,
        }],
        memory: Memory { total_bytes: 10, available_bytes: 5 },
        cpu: Some(Cpu { count: 2, busy_ms: 2500 }),
        logs: vec![Counters {
            service: "kubelet".to_owned(),
            lines: 9,
            dropped: vec![("limit", 1), ("disk", 0)],
        }],
        certificates: vec![ExpiringCert {
            name: "kube-apiserver".to_owned(),
            expires: Timestamp::UNIX_EPOCH,
            renews_itself: true,
        }],
        clock_is_synchronised: true,
    })
}

#[test]
fn metrics_use_base_units() {
    let text = text();
    for line in [
        "slipway_build_info{version=\"0.1.0\",kernel=\"6.12 \\\"x\\\"\\\\\",role=\"worker\",machine=\"w1\"} 1",
        "slipway_service_state{service=\"containerd\",state=\"backoff\"} 1",
        "slipway_service_state{service=\"containerd\",state=\"ready\"} 0",
        "slipway_service_degrades_node{service=\"containerd\"} 1",
        "slipway_service_degrades_node{service=\"kubelet\"} 0",
        "slipway_service_restarts_total{service=\"kubelet\"} 2",
        "slipway_service_unasked_probes_total{service=\"kubelet\"} 4",
        "slipway_service_start_duration_seconds{service=\"kubelet\"} 0.25",
        "slipway_service_cpu_seconds_total{service=\"kubelet\"} 1.5",
        "slipway_pid1_recoveries_total 2",
        "slipway_boot_stage_seconds{stage=\"up\"} 1.234",
        "slipway_pressure_waiting_seconds_total{resource=\"io\"} 0.5",
        "slipway_certificate_expiry_timestamp_seconds{certificate=\"kube-apiserver\"} 0",
        "slipway_cpu_busy_seconds_total 2.5",
        "slipway_config_serial 7",
        "slipway_clock_synchronised 1",
        "slipway_config_expiry_timestamp_seconds 60",
    ] {
        assert!(text.lines().any(|found| found == line), "{line}\n{text}");
    }
}

/// The locked package has its own loader and libraries.
fn promtool(root: Option<&PathBuf>) -> Command {
    let Some(root) = root else { return Command::new("promtool") };
    let mut command = Command::new(root.join("usr/lib64/ld-linux-x86-64.so.2"));
    command
        .arg("--library-path")
        .arg(root.join("usr/lib/x86_64-linux-gnu"))
        .arg(root.join("usr/bin/promtool"));
    command
}

/// Runs promtool, which must print nothing but `expected`. Returns without a check if it is not installed.
fn check(args: &[&str], input: &str, expected: &str) {
    let root = std::env::var_os("PROMTOOL_ROOT").map(PathBuf::from);
    let mut command = promtool(root.as_ref());
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut tool = match command.spawn() {
        Ok(tool) => tool,
        // Written directly, because the test harness hides the output of passing tests.
        Err(error) if root.is_none() && error.kind() == io::ErrorKind::NotFound => {
            let why = "promtool is not installed (Debian: apt-get install prometheus)";
            return writeln!(io::stdout(), "\nSKIPPED: {why}").unwrap();
        }
        Err(error) => panic!("starting promtool: {error}"),
    };
    tool.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = tool.wait_with_output().unwrap();
    let said =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    let is_expected = if expected.is_empty() { said.trim().is_empty() } else { said.contains(expected) };
    assert!(output.status.success() && is_expected, "{said}");
}

#[test]
fn promtool_accepts_the_metrics() {
    check(&["check", "metrics"], &text(), "");
}

const ALERTS: &str = include_str!("../../../../docs/monitoring/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../docs/monitoring/grafana.json");

/// The queries of the dashboard for Grafana.
fn queries() -> Vec<String> {
    let dashboard: serde_json::Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap());
    targets.map(|target| target["expr"].as_str().unwrap().replace("$__rate_interval", "5m")).collect()
}

#[test]
fn alerts_and_the_dashboard_use_existing_metrics() {
    let (metrics, queries) = (text(), queries().join("\n"));
    for name in [ALERTS, &queries].concat().split(|c: char| !c.is_ascii_alphanumeric() && c != '_') {
        let is_known = metrics.contains(&format!("# TYPE {name} "));
        assert!(is_known || !name.starts_with("slipway_"), "no machine has the metric {name}");
    }
    assert!(queries.contains("slipway_cpus") && ALERTS.contains("slipway_build_info"));
}

#[test]
fn promtool_accepts_the_queries_of_the_dashboard() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("queries.yaml");
    let rules = queries().into_iter().enumerate();
    let rules = rules.map(|(n, query)| serde_json::json!({ "record": format!("query{n}"), "expr": query }));
    let groups = serde_json::json!({ "groups": [{ "name": "x", "rules": rules.collect::<Vec<_>>() }] });
    std::fs::write(&path, groups.to_string()).unwrap();
    check(&["check", "rules", path.to_str().unwrap()], "", "SUCCESS");
}

#[test]
fn every_alert_fires_and_says_what_to_do() {
    let alerts = ALERTS.split("- alert: ").skip(1);
    let names: Vec<&str> = alerts.clone().filter_map(|alert| alert.lines().next()).collect();
    for alert in alerts {
        for part in ["for: ", "severity: ", "summary: ", "description: "] {
            assert!(alert.contains(part), "no {part}: {alert}");
        }
    }
    let one = |series: &str| serde_json::json!({ "series": series, "values": "1x120" });
    let count = |series: &str, values: &str| serde_json::json!({ "series": series, "values": values });
    let series = [
        count("up{job=\"slipway\",instance=\"b\"}", "0x120"),
        one("slipway_build_info{instance=\"a\",machine=\"w1\"}"),
        one("slipway_service_degrades_node{instance=\"a\",service=\"kubelet\"}"),
        one("slipway_service_alarm{instance=\"a\",service=\"kubelet\"}"),
        one("slipway_service_alarm{instance=\"a\",service=\"etcd\"}"),
        count("slipway_mirror_whole{instance=\"a\"}", "0x120"),
        one("slipway_mirror_disk_failed{instance=\"a\",disk=\"sda\"}"),
        one("slipway_mirror_disk_read_errors{instance=\"a\",disk=\"sda\"}"),
        one("slipway_mirror_mismatched_bytes{instance=\"a\"}"),
        one("slipway_memory_available_bytes{instance=\"a\"}"),
        count("slipway_memory_size_bytes{instance=\"a\"}", "100x120"),
        one("slipway_certificate_needs_operator{instance=\"a\",certificate=\"api/tls\"}"),
        count("apiserver_request_total{code=\"500\"}", "0+1x120"),
        count("apiserver_request_total{code=\"200\"}", "0+9x120"),
    ];
    let samples = |name: &&str| {
        serde_json::json!({
            "expr": format!("count(ALERTS{{alertname=\"{name}\",alertstate=\"firing\"}})"),
            "eval_time": "90m",
            "exp_samples": [{ "labels": "{}", "value": 1 }],
        })
    };
    let expected: Vec<serde_json::Value> = names.iter().map(samples).collect();
    let rules = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/monitoring/alerts.yaml");
    let test = serde_json::json!({
        "rule_files": [rules],
        "tests": [{ "interval": "1m", "input_series": series, "promql_expr_test": expected }],
    });
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("test.yaml");
    std::fs::write(&path, test.to_string()).unwrap();
    check(&["test", "rules", path.to_str().unwrap()], "", "SUCCESS");
}
