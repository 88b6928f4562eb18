//! Hundreds of machines, simulated in this process.
#![allow(clippy::unwrap_used, clippy::panic, reason = "helpers of tests, too")]

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use cluster::node_api::Inventory;
use cluster::{Plan, create, directory};
use dashboard::monitor::Monitor;
use dashboard::monitor::overview::Level;
use fleet::changes::{Cluster, Signer, Surroundings};
use fleet::node::site::LabPorts;
use fleet::node::{ApiRequest, Site, Target, fan_out};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use images::profile::Catalog;
use jiff::Timestamp;
use machine_config::MachineConfig;
use node_api::Verb;
use node_api::reply::{
    Certificates, Config, ConfigChange, ConfigTrial, Etcd, EtcdMember, Member, MemberState, Members, Memory,
    Network, Services, Stage, Status, TrialPhase, Upgrade, UpgradePhase,
};
use progress::Progress;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use trust::pki::{CertInfo, Validity, member};

/// Workers, besides two load balancers, three members of etcd and three control planes.
const WORKERS: usize = 292;

/// The time that a machine of the lab needs for a label: `trials::a_label` takes 10 s for two groups.
const TRIAL: Duration = Duration::from_secs(5);

/// Connections to all machines.
#[derive(Debug, Default)]
struct Connections {
    open: AtomicUsize,
    most: AtomicUsize,
    /// A machine that accepts requests and does not reply.
    dead: Mutex<String>,
    /// The list of all control planes.
    members: Mutex<Members>,
}

struct Machine {
    name: String,
    role: String,
    serial: AtomicU64,
    first_config: Config,
    trial_began: Mutex<Option<Instant>>,
}

fn json(value: &impl Serialize) -> Bytes {
    Bytes::from(serde_json::to_vec(value).unwrap())
}

impl Machine {
    async fn answer(&self, request: Request<Incoming>, members: &Mutex<Members>) -> Bytes {
        let path = request.uri().path().to_owned();
        let is_order = request.method() == "POST";
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let serial = self.serial.load(Ordering::Relaxed);
        match path.as_str() {
            "/v1/status" => json(&self.status(serial)),
            "/v1/members" => json(&*members.lock().unwrap()),
            "/v1/config" => json(&self.first_config),
            "/v1/version" => {
                json(&serde_json::json!({ "api": "v1", "slipway": "", "kernel": "", "role": self.role }))
            }
            "/v1/services" => json(&Services { services: Vec::new() }),
            "/v1/certificates" => json(&Certificates { certificates: Vec::new() }),
            "/v1/config/trial" if body.is_empty() => json(&()),
            "/v1/config/trial" if is_order => {
                let text = String::from_utf8(body.to_vec()).unwrap();
                let new = text
                    .lines()
                    .find_map(|line| line.split_once(" serial ")?.1.split(' ').next()?.parse().ok())
                    .unwrap();
                self.serial.store(new, Ordering::Relaxed);
                *self.trial_began.lock().unwrap() = Some(Instant::now());
                json(&ConfigChange {
                    serial: new,
                    changes: new > serial,
                    reboot_because: None,
                    confirm_within_ms: None,
                })
            }
            "/v1/etcd" => {
                json(&Etcd { member: Some(member(&self.name)), snapshots: Vec::new(), copied: None })
            }
            "/v1/network" => json(&Network {
                links: Vec::new(),
                routes: Vec::new(),
                resolvers: Vec::new(),
                time_servers: Vec::new(),
                lease: None,
            }),
            "/v1/upgrade" => json(&Upgrade {
                arch: None,
                version: "1".to_owned(),
                generation: Some(1),
                phase: UpgradePhase::None,
                update: None,
                reason: None,
                log: Vec::new(),
            }),
            other => panic!("{other}"),
        }
    }

    fn status(&self, serial: u64) -> Status {
        let is_on_trial = self.trial_began.lock().unwrap().is_some_and(|began| began.elapsed() < TRIAL);
        let trial = ConfigTrial { serial, phase: TrialPhase::Trial, reason: String::new(), log: Vec::new() };
        Status {
            machine: self.name.clone(),
            role: self.role.clone(),
            stage: Stage::Up,
            time: Timestamp::now().to_string(),
            uptime_ms: 60_000,
            up_ms: Some(10_000),
            services_wanted: 30,
            services_good: 30,
            waiting_for: Vec::new(),
            alarms: Vec::new(),
            degraded_by: Vec::new(),
            memory: Memory::default(),
            cpu: None,
            load: [0.0; 3],
            pressure: Vec::new(),
            config_serial: Some(serial),
            config_trial: is_on_trial.then_some(trial),
            next_event: 0,
        }
    }
}

fn member(name: &str) -> EtcdMember {
    EtcdMember {
        is_named: true,
        id: name.to_owned(),
        version: "3.6.17".to_owned(),
        has_leader: true,
        is_leader: name == "etcd1",
        is_learner: false,
        members: (1..=3).map(|n| format!("etcd{n}")).collect(),
        size_bytes: 0,
        used_bytes: 0,
        quota_bytes: 0,
        alarms: Vec::new(),
    }
}

/// Starts the node API of a machine, and returns its address.
async fn serve(config: &MachineConfig, connections: Arc<Connections>) -> SocketAddr {
    let certificate = CertificateDer::from_pem_slice(config.api.pair().0.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(config.api.pair().1.as_bytes()).unwrap();
    let tls = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    let machine = Arc::new(Machine {
        name: config.header.machine.to_string(),
        role: config.header.role.to_string(),
        serial: AtomicU64::new(config.header.serial),
        trial_began: Mutex::default(),
        first_config: Config {
            machine: config.header.machine.to_string(),
            cluster: config.header.cluster.to_string(),
            role: config.header.role.to_string(),
            serial: config.header.serial,
            source: String::new(),
            issued: config.header.issued.to_string(),
            expires: config.header.expires.to_string(),
            text: toml::to_string(config).unwrap(),
            applied_keys: None,
        },
    });
    let (acceptor, listener) =
        (TlsAcceptor::from(Arc::new(tls)), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let (acceptor, machine, connections) =
                (acceptor.clone(), Arc::clone(&machine), Arc::clone(&connections));
            tokio::spawn(async move {
                let open = connections.open.fetch_add(1, Ordering::Relaxed) + 1;
                connections.most.fetch_max(open, Ordering::Relaxed);
                if let Ok(stream) = acceptor.accept(stream).await {
                    let answer = service_fn(|request| async {
                        if *connections.dead.lock().unwrap() == machine.name {
                            std::future::pending::<()>().await;
                        }
                        Ok::<_, hyper::Error>(Response::new(Full::new(
                            machine.answer(request, &connections.members).await,
                        )))
                    });
                    let serving = hyper::server::conn::http1::Builder::new();
                    let _ = serving.serve_connection(TokioIo::new(stream), answer).await;
                }
                connections.open.fetch_sub(1, Ordering::Relaxed);
            });
        }
    });
    address
}

fn description() -> String {
    let mut text = String::from(
        "name = \"large\"\nendpoint = { virtual-address = \"10.77.0.100\" }\n\
         [network]\nmachines = \"10.77.0.0/16\"\ngateway = \"10.77.0.1\"\npods = \"10.240.0.0/14\"\n",
    );
    let kinds = [("lb", "lb", 2), ("etcd", "etcd", 3), ("cp", "control-plane", 3), ("w", "worker", WORKERS)];
    for (third, (name, role, count)) in (1..).zip(kinds) {
        for n in 1..=count {
            let address = format!("10.77.{}.{}", third + n / 200, 1 + n % 200);
            text +=
                &format!("[[machine]]\nname = \"{name}{n}\"\nrole = \"{role}\"\naddress = \"{address}\"\n");
        }
    }
    text
}

fn peak_memory_mib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
}

struct Large {
    text: String,
    directory: tempfile::TempDir,
    connections: Arc<Connections>,
    site: Site,
}

impl Large {
    fn start(text: String) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let connections = Arc::new(Connections::default());
        let site = Site::Lab { name: "large".to_owned(), ports: None };
        let mut large = Self { text, directory, connections, site };
        fs::write(large.key(), trust::signing::new_keys(None).unwrap().secret).unwrap();
        let plan = Plan::parse(&large.text, &Catalog::shipped().unwrap()).unwrap();
        create::create(&plan, &large.text, &large.cluster(), Some(&large.key()), Timestamp::now()).unwrap();
        let machines = start(&large.cluster(), &large.key(), &large.connections);
        let ports = LabPorts { machines, ..LabPorts::default() };
        large.site = Site::Lab { name: "large".to_owned(), ports: Some(ports) };
        large
    }

    fn cluster(&self) -> PathBuf {
        self.directory.path().join("cluster")
    }

    fn key(&self) -> PathBuf {
        self.directory.path().join("config.key")
    }

    fn target(&self) -> Target {
        Target::load(&self.cluster(), None, &[], &self.site).unwrap()
    }
}

#[test]
fn a_monitor_follows_300_machines_over_a_connection_each_and_marks_a_dead_one() {
    let large = Large::start(description());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let monitor = Monitor::start(large.target(), None);
        let wait = async |good: usize| {
            let begun = Instant::now();
            loop {
                let machines = monitor.overview().machines;
                if machines.iter().filter(|machine| machine.level == Level::Good).count() == good {
                    return (begun.elapsed().as_secs_f64(), machines);
                }
                assert!(begun.elapsed() < Duration::from_secs(120), "{machines:?}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        let (all, _) = wait(WORKERS + 8).await;
        "w7".clone_into(&mut large.connections.dead.lock().unwrap());
        let (dead, machines) = wait(WORKERS + 7).await;
        assert!(machines.iter().any(|machine| machine.name == "w7" && machine.level == Level::Bad));
        let most = large.connections.most.load(Ordering::Relaxed);
        assert!(most <= WORKERS + 8, "{most} connections");
        println!(
            "monitor: all machines after {all:.1} s; a dead one after {dead:.1} s; {most} connections; {} MiB with all machines",
            peak_memory_mib()
        );
    });
}

#[test]
fn a_label_reaches_300_machines_over_a_bounded_number_of_connections() {
    let large = Large::start(description());
    let Large { text, connections, site, .. } = &large;
    let (cluster, key, catalog) = (large.cluster(), large.key(), Catalog::shipped().unwrap());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();

    let target = large.target();
    let started = Instant::now();
    let request = ApiRequest::new(Verb::Status);
    let replies = runtime.block_on(async { fan_out::send::<Status>(&target, &request).all().await });
    let status = started.elapsed();
    assert!(replies.len() == WORKERS + 8 && replies.iter().all(|(_, reply)| reply.is_ok()));

    let labelled = text.replacen("name = \"w1\"\n", "name = \"w1\"\nlabels = { disk = \"ssd\" }\n", 1);
    fs::write(cluster.join("cluster.toml"), labelled).unwrap();
    let outcomes = std::cell::RefCell::new(BTreeMap::new());
    let report = |machine: &str, outcome| drop(outcomes.borrow_mut().insert(machine.to_owned(), outcome));
    let around = Surroundings {
        site,
        catalog: &catalog,
        operator: "test",
        progress: &Progress::silent(),
        report: &report,
    };
    let started = Instant::now();
    let mut changed = Cluster::load(&cluster, Some(&key), Signer::OwnKey, around).unwrap();
    let configs = changed.edited(false).unwrap();
    let prepared = started.elapsed();
    runtime.block_on(changed.apply(configs)).unwrap();
    let applied = started.elapsed();
    let outcomes = outcomes.take();
    assert_eq!(outcomes.len(), WORKERS + 8);
    assert!(
        outcomes.values().all(|outcome| matches!(outcome, Ok(text) if text == "uses config 2")),
        "{outcomes:?}"
    );
    let most = connections.most.load(Ordering::Relaxed);
    // Some may still be closing.
    assert!(most < 300, "{most} connections");
    println!(
        "status {:.1} s; apply {:.1} s, of which {:.1} s for the configs; {most} connections; {} MiB with all machines",
        status.as_secs_f64(),
        applied.as_secs_f64(),
        prepared.as_secs_f64(),
        peak_memory_mib()
    );
}

async fn with_members(count: u32) -> Large {
    let mut large =
        tokio::task::spawn_blocking(|| Large::start(cluster::examples::POOL.to_owned())).await.unwrap();
    let mut config =
        directory::read_any_configs(&large.cluster()).unwrap().remove(&"web".parse().unwrap()).unwrap();
    let Site::Lab { ports: Some(ports), .. } = &mut large.site else { panic!() };
    for address in (1..=count).map(std::net::Ipv4Addr::from) {
        let own = member::generate("web", Validity::starting(Timestamp::now(), TRIAL).unwrap()).unwrap();
        let name = CertInfo::from_pem(&own.certificate).unwrap().common_name;
        config.header.machine = name.parse().unwrap();
        (config.api.certificate, config.api.key) = (own.certificate.try_into().ok(), own.key.try_into().ok());
        ports
            .addresses
            .insert((address, node_api::PORT).into(), serve(&config, large.connections.clone()).await);
        large.connections.members.lock().unwrap().members.push(Member {
            name,
            address: Some(address.into()),
            state: MemberState::Active,
        });
    }
    large
}

async fn answering(target: &Target) -> usize {
    let replies =
        fan_out::send::<Status>(&target.within(Duration::from_secs(60)), &ApiRequest::new(Verb::Status))
            .all()
            .await;
    replies.iter().filter(|(_, reply)| reply.is_ok()).count()
}

#[tokio::test]
async fn status_finds_1000_members() {
    // Each simulated machine listens on a socket.
    let files = rustix::process::Resource::Nofile;
    let limit = rustix::process::getrlimit(files);
    rustix::process::setrlimit(files, rustix::process::Rlimit { current: limit.maximum, ..limit }).unwrap();
    let (large, started) = (with_members(1000).await, Instant::now());
    assert_eq!(answering(&large.target()).await, 1001);
    println!("status of 1000 members: {:.1} s", started.elapsed().as_secs_f64());
}

#[tokio::test]
async fn a_member_cannot_pose_as_another_or_as_a_server() {
    let mut target = with_members(2).await.target();
    assert_eq!(answering(&target).await, 3);
    let impostor = target.machines[1].address.clone();
    target.machines.iter_mut().for_each(|machine| machine.address = impostor.clone());
    assert_eq!(answering(&target).await, 1);
}

#[tokio::test]
async fn members_are_found_while_no_control_plane_answers() {
    let mut large = with_members(2).await;
    assert!(!large.target().pools.unwrap().is_cached);
    let Site::Lab { ports: Some(ports), .. } = &mut large.site else { panic!() };
    ports.machines.clear();
    assert!(large.target().pools.unwrap().is_cached);
    assert_eq!(answering(&large.target()).await, 2);
}

#[tokio::test]
async fn a_monitor_follows_members_that_come_and_go() {
    let large = with_members(2).await;
    let later = large.connections.members.lock().unwrap().members.pop().unwrap();
    let (monitor, begun) = (Monitor::start(large.target(), None), Instant::now());
    large.connections.members.lock().unwrap().members = vec![later.clone()];
    while !monitor
        .overview()
        .machines
        .iter()
        .map(|it| (&*it.name, it.level))
        .eq([("s1", Level::Good), (&*later.name, Level::Good)])
    {
        assert!(begun.elapsed() < Duration::from_secs(120), "{:?}", monitor.overview().machines);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Starts the node APIs on a thread of their own.
fn start(cluster: &Path, key: &Path, connections: &Arc<Connections>) -> BTreeMap<String, SocketAddr> {
    let key = cluster::keys::load_signing_key(Some(key)).unwrap();
    let configs = directory::read_configs(cluster, &key).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let addresses = runtime.block_on(async {
        let mut addresses = BTreeMap::new();
        for (name, config) in configs.iter().filter(|(_, config)| config.header.pool.is_none()) {
            addresses.insert(name.to_string(), serve(config, Arc::clone(connections)).await);
        }
        addresses
    });
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    addresses
}

#[test]
fn a_directory_with_only_credentials_follows_the_machines_of_the_cluster() {
    let large = Large::start(cluster::examples::DEMO.to_owned());
    let (job, all) = (large.directory.path().join("job"), large.target().machines);
    fs::create_dir(&job).unwrap();
    fs::rename(large.cluster().join("node-api"), job.join("node-api")).unwrap();
    // Since the job got its list, w1 was added, and cp1 has replaced another control plane.
    let mut old = Inventory::of(&Plan::parse(&large.text, &Catalog::shipped().unwrap()).unwrap());
    old.machines.retain(|machine| machine.name.as_str() != "w1");
    old.machines.iter_mut().find(|it| it.name.as_str() == "cp1").unwrap().name = "gone".parse().unwrap();
    create::write_inventory(&job, &old).unwrap();
    let load = |down: &str| {
        let mut site = large.site.clone();
        if let Site::Lab { ports: Some(ports), .. } = &mut site {
            ports.machines.remove(down);
        }
        Target::load(&job, None, &[], &site).unwrap()
    };
    assert_eq!(load("w1").find("w1").unwrap().role, "worker");
    assert_eq!(load("").machines, all);
    assert!(load("cp1").find("w1").is_ok(), "the list was not kept");
}

#[tokio::test]
async fn a_directory_with_only_credentials_finds_a_later_pool() {
    let large = with_members(2).await;
    let mut old = Inventory::of(&Plan::parse(&large.text, &Catalog::shipped().unwrap()).unwrap());
    (old.pools, old.control_planes) = Default::default();
    create::write_inventory(&large.cluster(), &old).unwrap();
    fs::remove_dir_all(large.cluster().join("machines")).unwrap();
    assert_eq!(answering(&large.target()).await, 3);
}
