use std::time::Duration;

use fleet::node::{Machine as TargetMachine, Target};
use node_api::reply::{Alarm, Certificate, Cpu, Memory, Status};
use serde_json::{Value, json};

use super::*;
use crate::monitor::problems::Advice;

const SECOND: Duration = Duration::from_secs(1);

fn status(stage: Stage) -> Status {
    Status {
        machine: String::new(),
        role: String::new(),
        stage,
        time: String::new(),
        uptime_ms: 60_000,
        up_ms: None,
        services_wanted: 2,
        services_good: 2,
        waiting_for: Vec::new(),
        alarms: Vec::new(),
        degraded_by: Vec::new(),
        memory: Memory { total_bytes: 100, available_bytes: 60 },
        cpu: Some(Cpu { count: 2, busy_ms: 0 }),
        load: [0.0; 3],
        pressure: Vec::new(),
        config_serial: None,
        config_trial: None,
        next_event: 0,
    }
}

/// A cluster with machines that answered at `now`.
fn cluster(names: &[&str], now: Instant) -> State {
    let machine = |name: &&str| TargetMachine {
        name: (*name).to_owned(),
        role: "worker".to_owned(),
        address: Ok("127.0.0.1:1".parse().unwrap()),
    };
    let tls = rustls::ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let machines = names.iter().map(machine).collect();
    let mut state = State::new(
        &Target {
            cluster: "demo".to_owned(),
            machines,
            tls: tls.into(),
            contact: None,
            pools: None,
            connect_timeout: fleet::node::CONNECT_TIMEOUT,
        },
        true,
        now,
    );
    state.machines.iter_mut().for_each(|machine| machine.status = Some(status(Stage::Up)));
    state
}

fn apply(state: &mut State, kind: &'static str, object: &Value) {
    state.kubernetes.as_mut().unwrap().objects.apply(kind, object, false);
}

fn levels(overview: &Overview) -> Vec<(Level, &str)> {
    overview.machines.iter().map(|machine| (machine.level, machine.stage.as_str())).collect()
}

#[test]
fn silent_machines_are_one_problem_and_rebooting_ones_are_none() {
    let begin = Instant::now();
    let mut state = cluster(&["w1", "w2", "w3", "w4"], begin);
    let now = begin + 4 * SECOND;
    state.machines[0].answered = now;
    state.machines[2].status = Some(status(Stage::Rebooting));
    let known = state.kubernetes.as_mut().unwrap();
    known.answered = now;
    let overview = of(&state, now, Timestamp::UNIX_EPOCH);
    let expected = [
        (Level::Good, "up"),
        (Level::Bad, "no answer"),
        (Level::Busy, "rebooting"),
        (Level::Bad, "no answer"),
    ];
    assert_eq!(levels(&overview), expected);
    assert_eq!(overview.problems.len(), 1, "{:?}", overview.problems);
    assert_eq!(overview.problems[0].subjects, ["w2", "w4"]);
    // A reboot does not take this long.
    let late = of(&state, begin + 300 * SECOND, Timestamp::UNIX_EPOCH);
    assert_eq!(levels(&late)[2], (Level::Bad, "no answer"));
}

#[test]
fn machines_under_way_are_no_problem_until_the_change_is_interrupted() {
    let begin = Instant::now();
    let mut state = cluster(&["w1", "w2"], begin);
    let lease = json!({
        "metadata": { "annotations": { "slipway-machines": "w2" } },
        "spec": { "holderIdentity": "ann@laptop" },
    });
    state.kubernetes.as_mut().unwrap().change.update(serde_json::from_value(lease).unwrap(), begin);
    assert_eq!(
        levels(&of(&state, begin, Timestamp::UNIX_EPOCH)),
        [(Level::Good, "up"), (Level::Busy, "changing")]
    );
    let now = begin + 5 * SECOND;
    state.machines[0].answered = now;
    let overview = of(&state, now, Timestamp::UNIX_EPOCH);
    assert_eq!(levels(&overview), [(Level::Good, "up"), (Level::Busy, "rebooting")]);
    assert!(overview.problems.is_empty(), "{:?}", overview.problems);
    let now = begin + 61 * SECOND;
    state.machines[0].answered = now;
    state.kubernetes.as_mut().unwrap().answered = now;
    let texts: Vec<String> =
        of(&state, now, Timestamp::UNIX_EPOCH).problems.into_iter().map(|problem| problem.text).collect();
    assert_eq!(texts, ["no answer", "a change of ann@laptop was interrupted"]);
}

#[test]
fn alarms_name_the_command_that_explains_them() {
    let now = Instant::now();
    let mut state = cluster(&["w1"], now);
    let mut degraded = status(Stage::Up);
    degraded.alarms = vec![Alarm { service: "kubelet".to_owned(), text: "exited 5 times".to_owned() }];
    degraded.degraded_by = vec!["kubelet".to_owned()];
    degraded.waiting_for = vec!["kubelet".to_owned(), "flannel".to_owned()];
    state.machines[0].status = Some(degraded);
    let overview = of(&state, now, Timestamp::UNIX_EPOCH);
    assert_eq!(levels(&overview), [(Level::Bad, "degraded")]);
    let command = |service: &str| Advice::Command(format!("slipway explain {service} --node w1"));
    let found: Vec<_> = overview.problems.iter().map(|p| (p.level, p.text.as_str(), &p.advice)).collect();
    let expected = [
        (Level::Bad, "kubelet: exited 5 times", &command("kubelet")),
        (Level::Warn, "flannel is not ready", &command("flannel")),
    ];
    assert_eq!(found, expected);
}

#[test]
fn a_workload_shows_why_its_worst_pod_does_not_run() {
    let now = Instant::now();
    let mut state = cluster(&[], now);
    let deployment = |name: &str, ready: u64| json!({ "metadata": { "namespace": "default", "name": name }, "spec": { "replicas": 2 }, "status": { "readyReplicas": ready } });
    let pod = |name: &str, owner: &str, container: Value| {
        json!({
            "metadata": {
                "namespace": "default", "name": name, "labels": { "pod-template-hash": "1" },
                "ownerReferences": [{ "kind": "ReplicaSet", "name": format!("{owner}-1"), "controller": true }],
            },
            "status": { "containerStatuses": [container] },
        })
    };
    let waiting = |reason: &str| json!({ "state": { "waiting": { "reason": reason } } });
    apply(&mut state, "Deployment", &deployment("api", 0));
    apply(&mut state, "Pod", &pod("api-1-a", "api", waiting("ContainerCreating")));
    apply(&mut state, "Pod", &pod("api-1-b", "api", waiting("ErrImagePull")));
    apply(&mut state, "Deployment", &deployment("web", 2));
    // A surplus pod of a rollout does not matter while all wanted ones run.
    apply(&mut state, "Pod", &pod("web-1-a", "web", waiting("ErrImagePull")));
    apply(
        &mut state,
        "Pod",
        &json!({ "metadata": { "namespace": "other", "name": "alone" }, "status": { "phase": "Succeeded" } }),
    );
    let overview = of(&state, now, Timestamp::now());
    let rows: Vec<_> = overview
        .namespaces
        .iter()
        .flat_map(|namespace| {
            namespace
                .workloads
                .iter()
                .map(|w| (namespace.name.as_str(), w.name.as_str(), w.level, w.why.as_str()))
        })
        .collect();
    let expected = [
        ("default", "api", Level::Bad, "ErrImagePull"),
        ("default", "web", Level::Good, ""),
        ("other", "alone", Level::Good, ""),
    ];
    assert_eq!(rows, expected);
    let [problem] = overview.problems.as_slice() else { panic!("{:?}", overview.problems) };
    let command = "kubectl describe pod api-1-b --namespace default";
    assert_eq!(
        (problem.subjects[0].as_str(), &problem.advice),
        ("default/api", &Advice::Command(command.to_owned()))
    );
}

#[test]
fn cpu_time_becomes_busy_cpus() {
    let now = Instant::now();
    let mut state = cluster(&["w1", "w2"], now);
    state.sample(now);
    for machine in &mut state.machines {
        let later = machine.status.as_mut().unwrap();
        later.uptime_ms += 5000;
        later.cpu = Some(Cpu { count: 2, busy_ms: 2500 });
    }
    state.sample(now);
    let overview = of(&state, now, Timestamp::now());
    assert_eq!((overview.machines[0].cpu, overview.charts.cpu.last()), (Some(0.5), Some(1.0)));
    assert_eq!((overview.charts.memory.last(), overview.charts.memory_bytes), (Some(80.0), 200));
    // After a reboot, both clocks begin again.
    state.machines[0].status = Some(status(Stage::Up));
    state.sample(now);
    assert_eq!(state.machines[0].cpu.last(), None);
}

#[test]
fn certificates_of_many_machines_share_a_line() {
    let now = Instant::now();
    let mut state = cluster(&["w1", "w2"], now);
    let certificate = |name: &str, expires: &str, renews_itself| Certificate {
        name: name.to_owned(),
        expires: expires.to_owned(),
        renews_itself,
    };
    state.machines[0].certificates = vec![
        certificate("tls", "2026-03-01T00:00:00Z", true),
        certificate("ca", "2026-01-05T00:00:00Z", false),
    ];
    state.machines[1].certificates = vec![certificate("tls", "2026-02-01T00:00:00Z", true)];
    let overview = of(&state, now, "2026-01-01T00:00:00Z".parse().unwrap());
    let lines: Vec<_> =
        overview.certificates.iter().map(|c| (c.name.as_str(), c.level, c.machines, c.days)).collect();
    assert_eq!(lines, [("ca", Level::Warn, 1, 4), ("tls", Level::Good, 2, 31)]);
}
