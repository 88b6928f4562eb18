//! How services start, fail and stop.

use machine_config::service::{ServiceSpec, StopSignal, layout};

use super::world::{World, table};
use super::{Event, ExitStatus, ProbeId, Refusal, Report, Services, StopScope};
use node_common::control::message::StateName::{
    Backoff, Cleaning, Degraded, Done, Off, Ready, Starting, Stopping, Stuck, Waiting,
};
use node_common::control::message::{Order, ProbeResult, StateName};

const TASK: &str = "ready = { by = \"exit\" }\n";
const EXEC: &str = "ready = { by = \"exec\" }\n";
const PROBE: &str = "ready = { by = \"probe\", ask = [\"tcp\", \"1\"] }\n";

fn boot(specs: &[(&str, &str)]) -> World {
    World::boot(table(specs))
}

#[test]
fn a_service_starts_when_its_milestones_are_ready() {
    let mut world = boot(&[("a", ""), ("b", "milestones = [\"a\"]"), ("c", "milestones = [\"b\"]")]);
    assert_eq!(world.states(), [Starting, Waiting, Waiting]);
    assert_eq!(
        world.explain("c"),
        "c: waiting for b\nb: waiting for a\na: starting, not ready yet; times out in 90 s"
    );
    world.ready(&["a"]);
    assert_eq!(world.states(), [Ready, Starting, Waiting]);
    world.ready(&["b"]);
    assert_eq!(world.states(), [Ready, Ready, Starting]);
}

#[test]
fn dependents_keep_running_when_a_milestone_fails_later() {
    let mut world = boot(&[("a", ""), ("b", "milestones = [\"a\"]")]);
    world.ready(&["a", "b"]);
    world.crash("a");
    assert_eq!(world.states(), [Backoff, Ready]);
    world.crash("b");
    world.pass(400);
    assert_eq!(world.state("b"), Starting, "a was ready once");
}

#[test]
fn each_service_is_ready_only_in_its_own_way() {
    let mut world = boot(&[("exec", EXEC), ("notify", ""), ("probe", PROBE), ("task", TASK)]);
    assert_eq!(world.states(), [Ready, Starting, Starting, Starting]);
    for name in ["notify", "probe", "task"] {
        world.says(name, Report::Ready);
    }
    assert_eq!(world.states(), [Ready, Ready, Starting, Starting]);
    world.probe("probe", ProbeResult::Passed);
    world.exit("task", 0);
    assert_eq!(world.states(), [Ready, Ready, Ready, Done]);
}

#[test]
fn a_service_that_the_cluster_does_not_use_counts_as_done() {
    let mut world = boot(&[("kube-proxy", PROBE), ("next", "milestones = [\"kube-proxy\"]")]);
    world.exit_id(world.id("kube-proxy"), ExitStatus::Unused);
    assert_eq!(world.states(), [Done, Starting]);
    world.ready(&["next"]);
    assert_eq!(world.boots, 1);
    assert_eq!(world.alarms, [""; 0]);
}

#[test]
fn the_machine_is_up_when_all_boot_milestones_are_ready() {
    let mut world = boot(&[("a", ""), ("optional", "milestone = false"), ("task", TASK)]);
    world.ready(&["a"]);
    assert_eq!(world.boots, 0);
    world.ready(&["task"]);
    assert_eq!(world.boots, 1);
    world.crash("a");
    world.pass(1000);
    world.ready(&["a"]);
    assert_eq!(world.boots, 1, "it is reported once");
}

#[test]
fn a_failing_service_is_restarted_for_ever_with_growing_pauses() {
    let mut world = boot(&[("a", "")]);
    let mut starts = Vec::new();
    while world.now < 24 * 3_600_000 {
        if world.processes("a").main.is_some() {
            starts.push(world.now);
            world.exit("a", 1);
        }
        world.pass(100);
    }
    let pauses: Vec<u64> = starts.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses[0] <= 400 && pauses[3] >= 1600 && pauses[5] >= 6400, "{pauses:?}");
    assert!(pauses[10..].iter().all(|pause| (48_000..=72_100).contains(pause)), "{pauses:?}");
    assert!(starts.len() > 1200, "{} starts in a day", starts.len());
}

/// Rebooting for a service would turn one bad setting into an outage of every node.
#[test]
fn a_failing_service_raises_an_alarm_and_never_reboots_the_machine() {
    let mut world = boot(&[("kubelet", "")]);
    for _ in 0..24 * 60 {
        world.crash("kubelet");
        world.pass(60_000);
    }
    assert_eq!(world.services.shutdown_kind(), None);
    assert_eq!(world.alarms[0], "kubelet: failed 5 times in 10 min");
    assert!(world.view("kubelet").alarm.is_some());
    assert!(world.explain("kubelet").contains("times in 10 min"), "{}", world.explain("kubelet"));
}

#[test]
fn a_service_that_keeps_crashing_degrades_the_node_until_ten_minutes_later() {
    let mut world = boot(&[("a", "")]);
    for failures in 1..=15 {
        world.ready(&["a"]);
        world.pass(11_000);
        world.crash("a");
        assert_eq!(world.view("a").degrades_node, failures == 15);
    }
    assert_eq!(world.alarms, ["a: failed 5 times in 10 min", "a: failed 15 times in 10 min"]);
    world.ready(&["a"]);
    world.pass(590_000);
    assert!(!world.view("a").degrades_node);
    world.pass(10_000);
    assert_eq!(world.view("a").alarm, None);
}

#[test]
fn a_service_that_was_stable_is_restarted_at_once() {
    let mut world = boot(&[("a", "")]);
    world.ready(&["a"]);
    world.pass(10_000);
    world.crash("a");
    assert_eq!(world.state("a"), Starting);
    let view = world.view("a");
    assert_eq!((view.starts, view.failures), (2, 1));
    assert_eq!(view.last_end.as_deref(), Some("killed by signal 9 after 10 s"));
}

#[test]
fn a_program_that_cannot_be_executed_is_a_failure_with_its_reason() {
    let mut world = boot(&[("a", ""), ("b", "milestones = [\"a\"]")]);
    world.processes("a").cannot_start = true;
    world.crash("a");
    world.pass(400);
    assert_eq!(world.states(), [Backoff, Waiting]);
    assert!(
        world.explain("b").contains("a: not started: no such file; restarts in"),
        "{}",
        world.explain("b")
    );
}

#[test]
fn a_task_is_repeated_until_it_succeeds() {
    let mut world = boot(&[("task", TASK), ("a", "milestones = [\"task\"]")]);
    world.exit("task", 1);
    assert_eq!(world.states(), [Backoff, Waiting]);
    world.pass(400);
    world.exit("task", 0);
    assert_eq!(world.states(), [Done, Starting]);
}

#[test]
fn an_exit_before_readiness_is_a_failure_even_with_status_0() {
    let mut world = boot(&[("a", "")]);
    world.exit("a", 0);
    assert_eq!((world.state("a"), world.view("a").failures), (Backoff, 1));
}

#[test]
fn a_service_that_is_not_ready_in_time_is_restarted() {
    let mut world = boot(&[("a", "start-timeout = \"5s\"\nstop = { timeout = \"3s\" }")]);
    world.pass(4999);
    assert_eq!(world.state("a"), Starting);
    world.pass(1);
    assert_eq!(world.state("a"), Stopping);
    world.pass(3000);
    assert_eq!(world.state("a"), Backoff);
    assert_eq!(world.view("a").last_end.as_deref(), Some("not ready in time and killed"));
}

#[test]
fn a_start_without_a_timeout_raises_an_alarm_after_90_s() {
    let mut world = boot(&[("etcd", "start-timeout = \"none\"")]);
    world.pass(89_999);
    assert_eq!(world.view("etcd").alarm, None);
    world.pass(1);
    assert_eq!(world.alarms, ["etcd: not ready after 90 s"]);
    world.pass(86_400_000);
    assert_eq!(world.state("etcd"), Starting);
    world.ready(&["etcd"]);
    assert_eq!(world.view("etcd").alarm, None);
}

#[test]
fn three_failed_probes_degrade_a_service_and_two_passed_ones_restore_it() {
    let mut world = boot(&[("a", PROBE)]);
    world.probe("a", ProbeResult::Failed);
    world.pass(50);
    world.probe("a", ProbeResult::Passed);
    assert_eq!(world.state("a"), Ready);
    use ProbeResult::{Error, Failed, Passed};
    for (result, state) in [
        (Failed, Ready),
        (Failed, Ready),
        (Passed, Ready),
        (Failed, Ready),
        (Failed, Ready),
        (Error, Ready),
        (Failed, Degraded),
        (Passed, Degraded),
        (Passed, Ready),
    ] {
        world.pass(5000);
        world.probe("a", result);
        assert_eq!(world.state("a"), state, "after {result:?}");
    }
}

#[test]
fn a_probe_without_an_answer_is_repeated_and_is_no_failure() {
    let mut world = boot(&[("a", PROBE)]);
    world.ready(&["a"]);
    world.pass(600_000);
    assert_eq!(world.state("a"), Ready);
    assert!(world.view("a").could_not_ask > 50);
}

#[test]
fn a_service_that_ignores_its_stop_signal_is_killed() {
    let mut world = boot(&[("a", "[stop]\nsignal = \"int\"\ntimeout = \"3s\"")]);
    world.ready(&["a"]);
    assert_eq!(world.stop("a"), Ok(true));
    assert_eq!(world.signals, [StopSignal::Int]);
    world.pass(2999);
    assert_eq!(world.state("a"), Stopping);
    world.pass(1);
    assert_eq!((world.state("a"), world.processes("a").main), (Off, None));
}

#[test]
fn a_service_whose_processes_cannot_be_killed_is_stuck_and_has_no_second_copy() {
    let mut world = boot(&[("a", "[stop]\ntimeout = \"3s\"")]);
    world.ready(&["a"]);
    world.processes("a").unkillable = true;
    world.stop("a").unwrap();
    world.pass(32_999);
    assert_eq!(world.state("a"), Cleaning);
    world.pass(1);
    assert_eq!(world.state("a"), Stuck);
    assert_eq!(world.alarms.len(), 1);
    assert!(matches!(world.start("a"), Err(Refusal::Stuck(_))));
    world.crash("a");
    assert_eq!(world.state("a"), Off, "the kernel released the process");
}

#[test]
fn children_of_a_service_are_killed_before_its_restart() {
    let mut world = boot(&[("a", "")]);
    world.ready(&["a"]);
    (world.processes("a").children, world.processes("a").unkillable) = (true, true);
    world.crash("a");
    assert_eq!(world.state("a"), Cleaning);
    world.processes("a").unkillable = false;
    world.pass(5000);
    assert!(!world.processes("a").children);
    assert_eq!(world.state("a"), Starting);
}

#[test]
fn pods_keep_running_while_containerd_restarts() {
    let mut world = boot(&[("containerd", "[stop]\nkill = \"process\"")]);
    world.ready(&["containerd"]);
    world.processes("containerd").children = true;
    world.restart("containerd").unwrap();
    world.exit("containerd", 0);
    assert_eq!(world.state("containerd"), Starting);
    assert!(world.processes("containerd").children);
}

#[test]
fn reports_about_an_earlier_start_are_ignored() {
    let mut world = boot(&[("a", "")]);
    let (id, first) = (world.id("a"), world.processes("a").main.unwrap());
    world.crash("a");
    world.pass(400);
    let journal = world.services.journal().clone();
    for report in
        [Report::Ready, Report::Exited(ExitStatus::Code(0)), Report::GroupEmpty, Report::OutOfMemory]
    {
        world.report(id, first, report);
    }
    world.handle(Event::Probed { probe: ProbeId(99), result: ProbeResult::Passed });
    assert_eq!((world.state("a"), world.services.journal()), (Starting, &journal));
}

#[test]
fn operators_stop_start_and_restart_services() {
    let mut world = boot(&[("a", ""), ("task", TASK)]);
    world.ready(&["a", "task"]);
    assert_eq!(world.restart("a"), Ok(true));
    assert_eq!(world.restart("a"), Ok(false), "it is restarting already");
    world.exit("a", 0);
    assert_eq!((world.state("a"), world.view("a").failures), (Starting, 0));
    assert_eq!(world.stop("a"), Ok(true));
    assert_eq!(world.stop("a"), Ok(false));
    world.exit("a", 0);
    world.pass(600_000);
    assert_eq!(world.explain("a"), "a: off: stopped by an operator");
    assert_eq!(world.start("a"), Ok(true));
    assert_eq!(world.start("a"), Ok(false));
    assert_eq!(world.state("a"), Starting);
    assert_eq!(world.restart("task"), Ok(true));
    assert_eq!(world.state("task"), Starting);
}

#[test]
fn an_ordered_restart_begins_with_the_shortest_pause_again() {
    let mut world = boot(&[("a", "")]);
    for _ in 0..9 {
        world.crash("a");
        world.pass(73_000);
    }
    world.restart("a").unwrap();
    world.exit("a", 0);
    world.crash("a");
    world.pass(400);
    assert_eq!(world.state("a"), Starting);
}

#[test]
fn a_stop_cancels_a_restart_and_a_pause() {
    let mut world = boot(&[("a", ""), ("b", "")]);
    world.restart("a").unwrap();
    world.crash("b");
    assert_eq!(world.states(), [Stopping, Backoff]);
    world.stop("a").unwrap();
    world.stop("b").unwrap();
    world.exit("a", 0);
    assert_eq!((world.states(), world.services.deadline()), (vec![Off, Off], None));
}

#[test]
fn a_start_or_a_reset_ends_a_pause_and_forgets_failures() {
    for order in [Order::Start("a".to_owned()), Order::Reset("a".to_owned())] {
        let mut world = boot(&[("a", "")]);
        for _ in 0..8 {
            world.crash("a");
            world.pass(60_000);
        }
        world.crash("a");
        assert_eq!(world.state("a"), Backoff);
        assert_eq!(world.order(order), Ok(true));
        assert_eq!((world.state("a"), world.view("a").alarm, world.view("a").failures), (Starting, None, 0));
    }
}

#[test]
fn a_held_service_ignores_operators_until_it_is_released() {
    let mut world = boot(&[("a", "")]);
    let order = |world: &mut World, order: fn(String) -> Order| world.order(order("a".to_owned()));
    assert_eq!(order(&mut world, Order::Hold), Ok(true));
    assert_eq!(order(&mut world, Order::Hold), Ok(false));
    for verb in [Order::Start, Order::Stop, Order::Restart] {
        assert_eq!(order(&mut world, verb), Err(Refusal::Held("a".to_owned())));
    }
    world.crash("a");
    world.pass(400);
    assert_eq!(world.state("a"), Starting, "failures are still repaired");
    assert_eq!(order(&mut world, Order::Release), Ok(true));
    assert_eq!(order(&mut world, Order::Stop), Ok(true));
}

#[test]
fn reloads_and_signals_go_to_the_main_process_if_the_spec_allows_them() {
    let mut world = boot(&[("haproxy", "reload = \"usr2\"\nsignals = [\"usr1\"]"), ("a", "")]);
    let signal = |service: &str, signal| Order::Signal { service: service.to_owned(), signal };
    assert_eq!(world.order(Order::Reload("haproxy".to_owned())), Ok(true));
    assert_eq!(world.order(signal("haproxy", StopSignal::Usr1)), Ok(true));
    assert_eq!(world.signals, [StopSignal::Usr2, StopSignal::Usr1]);
    assert!(matches!(world.order(signal("haproxy", StopSignal::Kill)), Err(Refusal::Signal(_))));
    assert!(matches!(world.order(Order::Reload("a".to_owned())), Err(Refusal::NoReload(_))));
    world.crash("haproxy");
    assert!(matches!(world.order(Order::Reload("haproxy".to_owned())), Err(Refusal::NotRunning(_))));
    assert!(matches!(world.start("ghost"), Err(Refusal::Unknown(_))));
}

#[test]
fn a_restart_is_a_reload_where_the_spec_says_so() {
    let mut world = boot(&[("haproxy", "reload = \"usr2\"\nrestart = { by-reload = true }")]);
    world.ready(&["haproxy"]);
    let restart = Order::Restart("haproxy".to_owned());
    assert_eq!(world.order(restart.clone()), Ok(true));
    assert_eq!((world.state("haproxy"), world.signals.as_slice()), (Ready, &[StopSignal::Usr2][..]));
    world.crash("haproxy");
    assert_eq!(world.state("haproxy"), Backoff);
    assert_eq!(world.order(restart), Ok(true));
    assert_eq!(world.state("haproxy"), Starting);
}

#[test]
fn a_shutdown_stops_services_in_reverse_order_and_starts_none() {
    let mut world = boot(&[
        ("a", ""),
        ("apid", "until-end = true\nmilestones = [\"a\"]"),
        ("b", "milestones = [\"task\"]"),
        ("crashed", ""),
        ("task", "ready = { by = \"exit\" }\nmilestones = [\"a\"]"),
    ]);
    world.ready(&["a", "task", "b", "apid"]);
    world.crash("crashed");
    assert!(matches!(world.stop("apid"), Err(Refusal::UntilEnd(_))));
    let states = |world: &World| ["a", "b", "apid", "crashed"].map(|name| world.state(name));
    world.shut_down(StopScope::None);
    assert_eq!(states(&world), [Ready, Ready, Ready, Off]);
    assert_eq!(world.start("crashed"), Err(Refusal::ShuttingDown));
    world.shut_down(StopScope::Most);
    assert_eq!(states(&world), [Ready, Stopping, Ready, Off]);
    assert_eq!(world.explain("a"), "a: the machine shuts down; waiting for b to stop");
    world.exit("b", 0);
    assert_eq!(states(&world), [Stopping, Off, Ready, Off]);
    world.pass(60_000);
    assert!(world.services.all_stopped());
    assert_eq!(world.services.out_of_scope(), ["apid"]);
    world.crash("apid");
    world.pass(60_000);
    assert_eq!(world.state("apid"), Off, "it is not restarted");
    world.shut_down(StopScope::All);
    assert!(world.services.all_stopped());
}

#[test]
fn a_stuck_service_does_not_block_a_shutdown() {
    let mut world = boot(&[("a", ""), ("b", "milestones = [\"a\"]\nstop = { timeout = \"3s\" }")]);
    world.ready(&["a", "b"]);
    world.processes("b").unkillable = true;
    world.shut_down(StopScope::Most);
    world.pass(33_000);
    assert_eq!(world.states(), [Stopping, Stuck]);
    world.pass(10_000);
    assert!(world.services.all_stopped());
}

#[test]
fn the_shipped_services_stop_in_the_reverse_order_of_their_start() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../profiles/services");
    let files = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let specs: Vec<ServiceSpec> =
        files.map(|path| toml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap()).collect();
    let mut world = World::boot(layout(&specs).unwrap());
    for _ in 0..specs.len() {
        world.services.ids().for_each(|id| world.is_well(id));
        world.pass(0);
    }
    assert!(world.states().iter().all(|state| matches!(state, Ready | Done)), "{:?}", world.states());
    let booted = world.services.journal().next();
    world.shut_down(StopScope::All);
    for _ in 0..specs.len() {
        for id in
            world.services.ids().filter(|id| world.services.state(*id) == Some(Stopping)).collect::<Vec<_>>()
        {
            world.exit_id(id, ExitStatus::Code(0));
        }
    }
    assert!(world.services.all_stopped());
    let event = |name: &str, state: StateName| {
        let mut events = world.services.events(booted, usize::MAX).into_iter();
        let event = events.find(|event| {
            event.service.as_deref() == Some(name) && event.change.is_some_and(|(_, to)| to == state)
        });
        event.unwrap().number
    };
    for milestone in ["pki", "clock", "network", "config"] {
        for dependent in ["containerd", "kubelet", "kube-apiserver", "kube-proxy", "etcd", "haproxy"] {
            assert!(
                event(dependent, Off) < event(milestone, Stopping),
                "{dependent} stops before {milestone}"
            );
        }
    }
}

#[test]
fn pid_1_continues_from_a_snapshot() {
    let mut world = boot(&[("pausing", ""), ("ready", ""), ("starting", ""), ("stopping", "")]);
    world.ready(&["ready", "stopping"]);
    world.crash("pausing");
    world.stop("stopping").unwrap();
    let (states, deadline) = (world.states(), world.services.deadline());
    let next_event = world.services.journal().next();
    world.recover();
    assert_eq!((world.states(), world.services.deadline()), (states, deadline));
    assert_eq!(world.services.journal().next(), next_event);
    let expected = |world: &World, name| world.services.invocation(world.id(name)).unwrap().1;
    assert!(expected(&world, "ready") && !expected(&world, "pausing"));
    world.exit("stopping", 0);
    world.pass(400);
    assert_eq!((world.state("stopping"), world.state("pausing")), (Off, Starting));
}

#[test]
fn a_snapshot_of_other_services_is_refused() {
    let snapshot = boot(&[("a", "")]).services.snapshot().unwrap();
    assert!(Services::restore(table(&[("a", ""), ("b", "")]), &snapshot).is_err());
    assert!(Services::restore(table(&[("a", "")]), &snapshot[..3]).is_err());
}

#[test]
fn every_step_of_a_start_has_its_time() {
    let mut world = boot(&[("a", ""), ("b", "milestones = [\"a\"]")]);
    world.pass(10);
    world.ready(&["a"]);
    world.pass(7);
    world.ready(&["b"]);
    let stamps = world.view("b").stamps;
    assert_eq!([stamps.wanted, stamps.started, stamps.executed, stamps.ready], [0, 10, 10, 17].map(Some));
}

#[test]
fn the_console_shows_starts_failures_and_stops() {
    let mut world = boot(&[("a", "")]);
    world.ready(&["a"]);
    world.says("a", Report::OutOfMemory);
    world.pass(11_000);
    world.exit("a", 3);
    world.stop("a").unwrap();
    world.exit("a", 0);
    let shown = world.services.journal().since(0).filter(|(_, record)| record.on_console);
    let shown: Vec<&str> = shown.map(|(_, record)| record.text.as_str()).collect();
    assert_eq!(
        shown,
        [
            "starting",
            "ready after 0 s",
            "the kernel killed a process: out of memory",
            "exited with status 3 after 11 s, again in 0 s",
            "starting",
            "stopped",
        ]
    );
}
