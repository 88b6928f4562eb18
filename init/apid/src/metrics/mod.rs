//! Prometheus metrics.

use std::collections::BTreeMap;
use std::fmt::Write;

use jiff::Timestamp;
use node_api::reply::{
    BootMark, Config, Cpu, DiskHealth, Memory, MirrorDisk, MirrorHealth, Pressure, Service, State, Usage,
    Version,
};

use super::host::certificates::ExpiringCert;
use super::logs::Counters;
use node_common::control::message::SupervisorStats;

#[derive(Debug)]
pub struct Snapshot {
    pub version: Version,
    pub services: Vec<Service>,
    pub stats: SupervisorStats,
    pub events: u64,
    pub marks: Vec<BootMark>,
    pub config: Option<Config>,
    pub pressure: Vec<Pressure>,
    pub memory: Memory,
    pub cpu: Option<Cpu>,
    pub disks: BTreeMap<String, DiskHealth>,
    pub mirror: Option<MirrorHealth>,
    /// Empty while logd does not answer.
    pub logs: Vec<Counters>,
    pub certificates: Vec<ExpiringCert>,
    pub clock_is_synchronised: bool,
}

/// Labels and value.
type Sample<'a> = (Vec<(&'a str, &'a str)>, f64);

pub fn render(snapshot: &Snapshot) -> String {
    let mut out = Text::default();
    machine(snapshot, &mut out);
    services(&snapshot.services, &mut out);
    disks(&snapshot.disks, &mut out);
    snapshot.mirror.iter().for_each(|health| mirror(health, &mut out));
    logs(&snapshot.logs, &mut out);
    out.0
}

fn machine(snapshot: &Snapshot, out: &mut Text) {
    let one = |value: f64| [(Vec::new(), value)];
    let Version { slipway, kernel, role, machine, .. } = &snapshot.version;
    let machine = machine.as_deref().unwrap_or_default();
    let labels =
        vec![("version", slipway.as_str()), ("kernel", kernel), ("role", role), ("machine", machine)];
    out.add("slipway_build_info", "Versions and role of the machine.", [(labels, 1.0)]);
    let stages =
        snapshot.marks.iter().map(|mark| (vec![("stage", mark.name.as_str())], seconds(mark.at_ms, 1e3)));
    out.add("slipway_boot_stage_seconds", "When the boot reached a stage, since kernel start.", stages);
    if let Some(config) = &snapshot.config {
        out.add("slipway_config_serial", "Serial of the active machine config.", one(float(config.serial)));
        if let Ok(expires) = config.expires.parse::<Timestamp>() {
            let name = "slipway_config_expiry_timestamp_seconds";
            out.add(name, "Expiry of the active machine config.", one(timestamp(expires)));
        }
    }
    let certificates = |value: fn(&ExpiringCert) -> f64| {
        snapshot
            .certificates
            .iter()
            .map(move |found| (vec![("certificate", found.name.as_str())], value(found)))
    };
    let name = "slipway_certificate_expiry_timestamp_seconds";
    out.add(name, "Expiry of a certificate.", certificates(|found| timestamp(found.expires)));
    let help = "Whether a certificate expires within 30 days and the machine cannot renew it.";
    let needs_operator = |found: &ExpiringCert| f64::from(found.needs_operator(Timestamp::now()));
    out.add("slipway_certificate_needs_operator", help, certificates(needs_operator));
    let help = "Whether a time server has answered within the last nine hours.";
    out.add("slipway_clock_synchronised", help, one(f64::from(snapshot.clock_is_synchronised)));
    let memory = snapshot.memory;
    out.add("slipway_memory_size_bytes", "Total memory.", one(float(memory.total_bytes)));
    out.add("slipway_memory_available_bytes", "Available memory.", one(float(memory.available_bytes)));
    if let Some(cpu) = snapshot.cpu {
        out.add("slipway_cpus", "Number of CPUs.", one(f64::from(cpu.count)));
        let help = "Time in which CPUs were busy, summed over all of them.";
        out.add("slipway_cpu_busy_seconds_total", help, one(seconds(cpu.busy_ms, 1e3)));
    }
    let pressure = |us: fn(&Pressure) -> u64| {
        snapshot.pressure.iter().map(move |p| (vec![("resource", p.resource.as_str())], seconds(us(p), 1e6)))
    };
    let name = "slipway_pressure_waiting_seconds_total";
    out.add(name, "Time in which at least one task waited for a resource.", pressure(|p| p.some_us));
    let name = "slipway_pressure_stalled_seconds_total";
    out.add(name, "Time in which all tasks waited for a resource.", pressure(|p| p.full_us));
    out.add("slipway_events_total", "Events since boot.", one(float(snapshot.events)));
    let stats = &snapshot.stats;
    let recoveries = one(f64::from(stats.recoveries));
    out.add("slipway_pid1_recoveries_total", "Crashes that PID 1 recovered from.", recoveries);
    let dropped = one(float(stats.log_bytes_dropped));
    out.add("slipway_log_dropped_bytes_total", "Log bytes lost because logd did not read them.", dropped);
}

fn services<'a>(services: &'a [Service], out: &mut Text) {
    let states = services.iter().flat_map(|service| {
        State::ALL.map(|state| {
            let labels = vec![("service", service.name.as_str()), ("state", state.as_str())];
            (labels, f64::from(service.state == state))
        })
    });
    out.add("slipway_service_state", "State of a service: 1 for the current state.", states);

    let mut add = |name, help, value: &dyn Fn(&Service) -> Option<f64>| {
        let sample = |service: &'a Service| Some((vec![("service", service.name.as_str())], value(service)?));
        out.add(name, help, services.iter().filter_map(sample));
    };
    add("slipway_service_wanted", "Whether a service should run.", &|s| Some(f64::from(s.wanted)));
    add("slipway_service_held", "Whether an operator holds a service in its state.", &|s| {
        Some(f64::from(s.held))
    });
    add("slipway_service_alarm", "Whether a service needs attention.", &|s| {
        Some(f64::from(s.alarm.is_some()))
    });
    let name = "slipway_service_degrades_node";
    add(name, "Whether a failing service degrades the node.", &|s| Some(f64::from(s.degrades_node)));
    let name = "slipway_service_restarts_total";
    add(name, "Restarts of a service.", &|s| Some(f64::from(s.starts.saturating_sub(1))));
    let name = "slipway_service_failures";
    add(name, "Consecutive failures of a service.", &|s| Some(f64::from(s.failures)));
    let name = "slipway_service_unasked_probes_total";
    add(name, "Probes of a service that could not run.", &|s| Some(f64::from(s.could_not_ask)));
    add("slipway_service_start_duration_seconds", "Duration of the latest start of a service.", &|s| {
        Some(seconds(s.stamps.ready_ms?.checked_sub(s.stamps.started_ms?)?, 1e3))
    });

    let mut add_usage = |name, help, value: fn(&Usage) -> Option<u64>, divisor: f64| {
        add(name, help, &|s| Some(float(value(s.usage.as_ref()?)?) / divisor));
    };
    add_usage("slipway_service_cpu_seconds_total", "CPU time of a service.", |u| Some(u.cpu_us), 1e6);
    let help = "Memory of a service, including caches.";
    add_usage("slipway_service_memory_bytes", help, |u| Some(u.memory_bytes), 1.0);
    add_usage("slipway_service_memory_peak_bytes", "Peak memory of a service.", |u| u.memory_peak_bytes, 1.0);
    let help = "Bytes read from disks by a service.";
    add_usage("slipway_service_read_bytes_total", help, |u| Some(u.read_bytes), 1.0);
    let help = "Bytes written to disks by a service.";
    add_usage("slipway_service_written_bytes_total", help, |u| Some(u.written_bytes), 1.0);
    add_usage("slipway_service_tasks", "Processes and threads of a service.", |u| Some(u.tasks), 1.0);
    add_usage("slipway_service_oom_kills_total", "OOM kills in a service.", |u| Some(u.oom_kills), 1.0);
}

fn disks(disks: &BTreeMap<String, DiskHealth>, out: &mut Text) {
    let mut add = |name, help, value: fn(&DiskHealth) -> Option<f64>| {
        out.add(
            name,
            help,
            disks.iter().filter_map(|(disk, health)| Some((vec![("disk", disk.as_str())], value(health)?))),
        );
    };
    add("slipway_disk_failing", "Whether a disk reports that it is failing.", |it| {
        Some(f64::from(it.failing))
    });
    add("slipway_disk_wear_ratio", "Used part of an SSD's life.", |it| Some(float(it.wear_percent?) / 100.0));
    add("slipway_disk_errors", "Media errors, or bad sectors.", |it| it.errors.map(float));
    add("slipway_disk_temperature_celsius", "Temperature of a disk.", |it| it.celsius.map(float));
}

fn mirror(health: &MirrorHealth, out: &mut Text) {
    let one = |value: f64| [(Vec::new(), value)];
    out.add("slipway_mirror_whole", "Whether two disks have all data.", one(health.is_whole.into()));
    let help = "Differences between the disks in the last scrub.";
    out.add("slipway_mirror_mismatched_bytes", help, one(float(health.mismatched_bytes)));
    let mut add = |name, help, value: fn(&MirrorDisk) -> f64| {
        out.add(
            name,
            help,
            health.disks.iter().map(|disk| (vec![("disk", disk.name.as_str())], value(disk))),
        );
    };
    add("slipway_mirror_disk_failed", "Whether a disk has left the mirror.", |it| it.has_failed.into());
    let help = "Failed reads of a disk in the mirror.";
    add("slipway_mirror_disk_read_errors", help, |it| float(it.read_errors));
}

fn logs(counters: &[Counters], out: &mut Text) {
    let lines = counters.iter().map(|c| (vec![("service", c.service.as_str())], float(c.lines)));
    out.add("slipway_log_lines_total", "Stored log lines of a service.", lines);
    let dropped = counters.iter().flat_map(|c| {
        c.dropped
            .iter()
            .map(|(reason, lines)| (vec![("service", c.service.as_str()), ("reason", reason)], float(*lines)))
    });
    out.add("slipway_log_dropped_lines_total", "Dropped log lines of a service, by reason.", dropped);
}

#[allow(clippy::cast_precision_loss, reason = "metrics are doubles; counts above 2^53 may be rounded")]
fn float(count: u64) -> f64 {
    count as f64
}

fn seconds(count: u64, per_second: f64) -> f64 {
    float(count) / per_second
}

#[allow(clippy::cast_precision_loss, reason = "seconds until the year 9999 are exact")]
fn timestamp(at: Timestamp) -> f64 {
    at.as_second() as f64
}

/// Prometheus' text format.
#[derive(Debug, Default)]
struct Text(String);

impl Text {
    fn add<'a>(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = Sample<'a>>) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        // Writing to a String cannot fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, value) in samples {
            let escape = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let labels: Vec<String> =
                labels.into_iter().map(|(label, text)| format!("{label}=\"{}\"", escape(text))).collect();
            let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
            let _ = writeln!(self.0, "{name}{labels} {value}");
        }
    }
}

#[cfg(test)]
mod tests;
