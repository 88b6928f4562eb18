//! Replies to all requests except streams.

use std::path::Path;
use std::sync::Arc;

use hyper::body::Bytes;
use jiff::{SignedDuration, Timestamp};
use node_api::inspect::{AgentRequest, Contents, Probes};
use node_api::reply::{
    Accepted, Adoption, Alarm, AuditLog, Boot, Certificates, Config, Disks, ErrorCode, Etcd, Explanation,
    Lease, Mounts, Network, Processes, Service, Services, ShutdownState, Status, Upgrade, Version,
};
use node_api::request::{
    AdoptRequest, EndRequest, EtcdRemoveRequest, EtcdRestoreRequest, ResetRequest, SignalRequest, WipeRequest,
};
use node_api::verb::Verb;
use node_common::control::message::{Answer, Order, Request, ServiceView, ShutdownKind, SupervisorStats};
use node_common::disk_requests::{DiskContent, DisksRequest};
use node_common::etcd::EtcdRequest;
use node_common::image::Image;
use node_common::monotonic::Monotonic;
use node_common::paths;
use node_common::text::one_line;
use node_common::upgrade::UpgradeRequest;

use super::answer::{Api, Client, blocking, document, from_body, unexpected};
use super::audit_log;
use super::chain;
use super::config;
use super::error::ApiError;
use super::host::certificates::ExpiringCert;
use super::host::disk_health;
use super::host::disks::{describe, identity};
use super::host::netlink;
use super::host::observe::Host;
use super::logs::Counters;
use super::metrics::{self, Snapshot};
use super::view;

/// The service that becomes etcd.
const ETCD: &str = "etcd";
const REASON_CHARS_MAX: usize = 200;

impl Api {
    pub(super) async fn document(
        &self,
        verb: Verb,
        service: &str,
        query: &str,
        body: &[u8],
        client: &Client,
    ) -> Result<Bytes, ApiError> {
        if !query.is_empty() {
            return Err(ApiError::new(ErrorCode::BadRequest, "this path takes no query"));
        }
        let name = || service.to_owned();
        match verb {
            Verb::Version => document(&self.version().await?),
            Verb::Status => document(&self.status().await?),
            Verb::Services => document(&Services { services: self.services().await? }),
            Verb::Service => document(&self.service(service).await?),
            Verb::Explain => document(&self.explain(service).await?),
            Verb::Start => self.order(service, Order::Start(name()), client).await,
            Verb::Stop => self.order(service, Order::Stop(name()), client).await,
            Verb::Restart => self.order(service, Order::Restart(name()), client).await,
            Verb::Reload => self.order(service, Order::Reload(name()), client).await,
            Verb::Reset => self.order(service, Order::Reset(name()), client).await,
            Verb::Signal => {
                let SignalRequest { signal } = from_body(body)?;
                self.order(service, Order::Signal { service: name(), signal: view::signal(signal) }, client)
                    .await
            }
            Verb::Hold => self.order(service, Order::Hold(name()), client).await,
            Verb::Release => self.order(service, Order::Release(name()), client).await,
            Verb::Processes => {
                document(&Processes { processes: self.read_host(|host| host.processes()).await? })
            }
            Verb::Mounts => document(&Mounts { mounts: self.read_host(|host| host.mounts()).await? }),
            Verb::Disks => document(&self.disks().await?),
            Verb::AdoptDisk => self.adopt_disk(from_body(body)?, client).await,
            Verb::WipeDisk => self.wipe_disk(from_body(body)?, client).await,
            Verb::Network => document(&self.network().await?),
            Verb::Boot => document(&self.boot().await?),
            Verb::Config => document(&self.config().await?.ok_or_else(no_config)?),
            Verb::Configure => self.configure(paths::CONFIG_SOCKET, body, client).await,
            Verb::TryConfig => self.configure(paths::CONFIG_TRIAL_SOCKET, body, client).await,
            Verb::Certificates => document(&Certificates {
                certificates: self.certificates().await?.iter().map(ExpiringCert::shown).collect(),
            }),
            Verb::Etcd => document(&self.etcd.ask::<Etcd>(&EtcdRequest::Status).await?),
            Verb::EtcdDefrag => self.change_etcd(&EtcdRequest::Defragment, client).await,
            Verb::EtcdLead => self.change_etcd(&EtcdRequest::Lead, client).await,
            Verb::EtcdRemove => {
                let EtcdRemoveRequest { name, address } = from_body(body)?;
                self.change_etcd(&EtcdRequest::Remove { name, address }, client).await
            }
            Verb::EtcdRestore => {
                let EtcdRestoreRequest { id } = from_body(body)?;
                let reply = self.change_etcd(&EtcdRequest::Restore { id }, client).await?;
                self.order(ETCD, Order::Restart(ETCD.to_owned()), client).await?;
                Ok(reply)
            }
            Verb::EtcdRecover => {
                let reply = self.change_etcd(&EtcdRequest::Recover, client).await?;
                self.order(ETCD, Order::Restart(ETCD.to_owned()), client).await?;
                Ok(reply)
            }
            Verb::Upgrade => document(&self.update.ask::<Upgrade>(&UpgradeRequest::Status).await?),
            Verb::UpgradePrevious => document(&self.update.ask::<Upgrade>(&UpgradeRequest::Previous).await?),
            Verb::UpgradeBoot => self.boot_other(&UpgradeRequest::Boot, client).await,
            Verb::UpgradeRollback => self.boot_other(&UpgradeRequest::Rollback, client).await,
            Verb::ResetMachine => self.reset_machine(from_body(body)?, client).await,
            Verb::Reboot => self.shut_down(ShutdownKind::Reboot, body, client).await,
            Verb::Shutdown => self.shut_down(ShutdownKind::PowerOff, body, client).await,
            Verb::ShutdownState => document(&self.shutdown_state().await?),
            Verb::Members => {
                self.read_file(|host| std::fs::read(host.path(paths::MEMBERS))).await.map(Bytes::from)
            }
            Verb::Sbom => self.read_file(|host| std::fs::read(host.path(paths::SBOM))).await.map(Bytes::from),
            Verb::AuditLog => {
                let directory = self.audit_log.directory();
                let entries = self.read_file(move |_| audit_log::read(&directory)).await?;
                document(&AuditLog { entries, unwritten: self.audit_log.unwritten() })
            }
            Verb::Probe => {
                document(&self.inspect.ask::<Probes>(&AgentRequest::Probe(from_body(body)?)).await?)
            }
            Verb::Read => {
                document(&self.inspect.ask::<Contents>(&AgentRequest::Read(from_body(body)?)).await?)
            }
            Verb::Capture
            | Verb::Debug
            | Verb::Logs
            | Verb::Events
            | Verb::Dmesg
            | Verb::Metrics
            | Verb::EtcdSnapshot
            | Verb::EtcdUpload
            | Verb::UpgradeOffer
            | Verb::UpgradeWrite => Err(unexpected()),
        }
    }

    async fn read_file<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Host) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, ApiError> {
        let failed = |error| ApiError::new(ErrorCode::Internal, format!("reading the file: {error}"));
        self.read_host(read).await?.map_err(failed)
    }

    async fn views(&self) -> Result<Vec<ServiceView>, ApiError> {
        match self.ask(Request::Services).await? {
            Answer::Services(views) => Ok(views),
            _ => Err(unexpected()),
        }
    }

    async fn stats(&self) -> Result<SupervisorStats, ApiError> {
        match self.ask(Request::Stats).await? {
            Answer::Stats(stats) => Ok(stats),
            _ => Err(unexpected()),
        }
    }

    async fn next_event(&self) -> Result<u64, ApiError> {
        match self.ask(Request::Events { since: u64::MAX, most: 0 }).await? {
            Answer::Events { next, .. } => Ok(next),
            _ => Err(unexpected()),
        }
    }

    async fn services(&self) -> Result<Vec<Service>, ApiError> {
        let views = self.views().await?;
        self.with_usage(views).await
    }

    async fn with_usage(&self, views: Vec<ServiceView>) -> Result<Vec<Service>, ApiError> {
        self.read_host(|host| {
            let whole = |view: ServiceView| {
                let usage = host.usage(&view.name);
                view::service(view, usage)
            };
            views.into_iter().map(whole).collect()
        })
        .await
    }

    async fn service(&self, name: &str) -> Result<Service, ApiError> {
        let services = self.services().await?;
        services.into_iter().find(|service| service.name == name).ok_or_else(|| no_service(name))
    }

    async fn explain(&self, name: &str) -> Result<Explanation, ApiError> {
        match self.ask_about(name, Request::Explain(name.to_owned())).await? {
            Answer::Explained(lines) => Ok(Explanation { service: name.to_owned(), lines }),
            _ => Err(unexpected()),
        }
    }

    /// Replaces PID 1's refusal by "not found" if the service does not exist.
    async fn ask_about(&self, service: &str, request: Request) -> Result<Answer, ApiError> {
        let answer = self.ask(request).await;
        if answer.is_err() && self.views().await?.iter().all(|view| view.name != service) {
            return Err(no_service(service));
        }
        answer
    }

    async fn order(&self, service: &str, order: Order, client: &Client) -> Result<Bytes, ApiError> {
        tracing::info!(client = client.name, ?order, "request");
        accepted(self.ask_about(service, Request::Do(order)).await?)
    }

    async fn change_etcd(&self, request: &EtcdRequest, client: &Client) -> Result<Bytes, ApiError> {
        tracing::info!(client = client.name, ?request, "request");
        document(&self.etcd.ask::<Etcd>(request).await?)
    }

    async fn shut_down(&self, kind: ShutdownKind, body: &[u8], client: &Client) -> Result<Bytes, ApiError> {
        let EndRequest { reason, now, firmware } = from_body(body)?;
        if kind == ShutdownKind::Reboot && !now && !firmware {
            self.load_next_kernel().await;
        }
        let reason = match reason {
            Some(reason) => format!("requested by {}: {}", client.name, one_line(&reason, REASON_CHARS_MAX)),
            None => format!("requested by {}", client.name),
        };
        let order = Order::Shutdown { kind, reason, now };
        tracing::info!(client = client.name, ?order, "request");
        accepted(self.ask(Request::Do(order)).await?)
    }

    async fn shutdown_state(&self) -> Result<ShutdownState, ApiError> {
        let Answer::Shutdown { begun, stopped } = self.ask(Request::ObserveShutdown).await? else {
            return Err(unexpected());
        };
        if !stopped {
            return Ok(ShutdownState { begun, ..ShutdownState::default() });
        }
        blocking(node_sys::power::sync).await?;
        let pods = self.read_host(|host| host.text(paths::UNFINISHED_PODS)).await?;
        Ok(ShutdownState { begun, synced: true, killed_pods: pods.lines().map(str::to_owned).collect() })
    }

    /// Without the agent, or with a disk that hangs, the machine reboots by its firmware.
    async fn load_next_kernel(&self) {
        let _ = tokio::time::timeout(node_api::limits::KEXEC_WITHIN, self.kexec.ask::<()>(&())).await;
    }

    /// Selects another system for the next boot, and reboots.
    async fn boot_other(&self, request: &UpgradeRequest, client: &Client) -> Result<Bytes, ApiError> {
        tracing::info!(client = client.name, ?request, "request");
        let Upgrade { update, .. } = self.update.ask(request).await?;
        // A rollback may be the repair of a machine that kexec has left in a bad state.
        if *request == UpgradeRequest::Boot {
            self.load_next_kernel().await;
        }
        let version = update.map(|update| update.version).unwrap_or_default();
        let reason = format!("{} boots version {version}", client.name);
        let order = Order::Shutdown { kind: ShutdownKind::Reboot, reason, now: false };
        accepted(self.ask(Request::Do(order)).await?)
    }

    async fn disks(&self) -> Result<Disks, ApiError> {
        // Without the agent, the kernel's view is still useful.
        let contents: Vec<DiskContent> = self.disks.ask(&DisksRequest::List).await.unwrap_or_default();
        let mut disks = self.read_host(|host| host.disks()).await?;
        let mut health = self.read_host(|host| host.disk_health()).await?;
        for disk in &mut disks {
            describe(disk, &contents);
            disk.health = health.remove(&disk.name);
        }
        Ok(Disks { disks, layers: self.read_host(|host| host.disk_layers()).await? })
    }

    /// Replies with the disks afterwards.
    async fn wipe_disk(&self, disk: WipeRequest, client: &Client) -> Result<Bytes, ApiError> {
        tracing::info!(client = client.name, ?disk, "request: clear a disk");
        self.disks.ask::<()>(&DisksRequest::Wipe(identity(disk))).await?;
        document(&self.disks().await?)
    }

    async fn adopt_disk(&self, request: AdoptRequest, client: &Client) -> Result<Bytes, ApiError> {
        let AdoptRequest { disk, secret } = request;
        tracing::info!(client = client.name, ?disk, "request: adopt a volume");
        document(&self.disks.ask::<Adoption>(&DisksRequest::Adopt { disk: identity(disk), secret }).await?)
    }

    async fn reset_machine(&self, request: ResetRequest, client: &Client) -> Result<Bytes, ApiError> {
        tracing::info!(client = client.name, ?request, "request: reset the machine");
        let ResetRequest { keep_data, power_off } = request;
        self.disks.ask::<()>(&DisksRequest::Reset { keep_data, power_off }).await?;
        let reason = format!("{} resets the machine", client.name);
        accepted(
            self.ask(Request::Do(Order::Shutdown { kind: ShutdownKind::Reboot, reason, now: false })).await?,
        )
    }

    async fn config(&self) -> Result<Option<Config>, ApiError> {
        self.read_host(|host| {
            let applied_keys = serde_json::from_slice(host.text(paths::APPLIED_KEYS).as_bytes()).ok();
            Some(Config { applied_keys, ..config::parse(&host.text(paths::MACHINE_REDACTED))? })
        })
        .await
    }

    async fn configure(
        &self,
        socket: &'static str,
        envelope: &[u8],
        client: &Client,
    ) -> Result<Bytes, ApiError> {
        tracing::info!(client = client.name, bytes = envelope.len(), "request: use another config");
        let envelope = envelope.to_vec();
        match blocking(move || config::offer(Path::new(socket), &envelope)).await? {
            Ok(Ok(change)) => document(&change),
            Ok(Err(refusal)) => Err(ApiError::new(ErrorCode::Refused, refusal)),
            Err(error) => {
                let message = format!("giving the config to the config agent: {error}");
                Err(ApiError::new(ErrorCode::Unavailable, message))
            }
        }
    }

    async fn certificates(&self) -> Result<Vec<ExpiringCert>, ApiError> {
        self.read_host(|host| host.certificates(&[paths::PKI, paths::API])).await
    }

    async fn image(&self) -> Result<Option<Image>, ApiError> {
        self.read_host(|host| toml::from_str(&host.text(paths::IMAGE)).ok()).await
    }

    async fn version(&self) -> Result<Version, ApiError> {
        let (config, image) = (self.config().await?, self.image().await?);
        Ok(Version {
            api: "v1".to_owned(),
            slipway: image
                .as_ref()
                .map_or_else(|| env!("CARGO_PKG_VERSION").to_owned(), |image| image.version.clone()),
            kernel: self.read_host(|host| host.kernel()).await?,
            role: image.as_ref().map(|image| image.role.to_string()).unwrap_or_default(),
            built: image.map(|image| image.built.to_string()),
            machine: config.as_ref().map(|config| config.machine.clone()),
            cluster: config.map(|config| config.cluster),
        })
    }

    async fn status(&self) -> Result<Status, ApiError> {
        let (views, stats, next_event) = (self.views().await?, self.stats().await?, self.next_event().await?);
        let config = self.config().await?;
        // After the config: a config is on trial before it is active.
        let trial = self.read_host(|host| host.text(paths::CONFIG_TRIAL)).await?;
        let time_servers = self.read_host(|host| host.text(paths::TIME_SERVERS)).await?;
        let disks = self.read_host(|host| host.disk_health()).await?;
        let debugged = self.read_host(|host| host.text(paths::DEBUG_USED)).await?;
        let wanted: Vec<&ServiceView> = views.iter().filter(|view| view.wanted).collect();
        let good = |view: &&&ServiceView| view::state(view.state).is_good();
        let waiting_for = wanted.iter().filter(|view| !good(view)).map(|view| view.name.clone()).collect();
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        Ok(Status {
            machine: config.as_ref().map(|config| config.machine.clone()).unwrap_or_default(),
            role: config.as_ref().map(|config| config.role.clone()).unwrap_or_default(),
            stage: view::stage(&stats),
            time: Timestamp::now().to_string(),
            uptime_ms: uptime_ms(),
            up_ms: stats.up,
            services_wanted: count(wanted.len()),
            services_good: count(wanted.iter().filter(good).count()),
            waiting_for,
            alarms: view::alarms(&views)
                .into_iter()
                .chain(self.certificates().await?.iter().filter_map(|found| found.alarm(Timestamp::now())))
                .chain(disks.iter().filter_map(disk_health::alarm))
                .chain(view::clock_alarm(node_sys::clock::is_synchronised(), &time_servers))
                .chain((!debugged.is_empty()).then(|| Alarm { service: "debug".to_owned(), text: debugged }))
                .collect(),
            degraded_by: view::degraded_by(&views),
            memory: self.read_host(|host| host.memory()).await?,
            cpu: self.read_host(|host| host.cpu()).await?,
            load: self.read_host(|host| host.load()).await?,
            pressure: self.read_host(|host| host.pressure()).await?,
            config_serial: config.map(|config| config.serial),
            config_trial: serde_json::from_slice(trial.as_bytes()).ok(),
            next_event,
        })
    }

    async fn boot(&self) -> Result<Boot, ApiError> {
        let (views, stats) = (self.views().await?, self.stats().await?);
        let needs = self.read_host(|host| host.needs()).await?;
        Ok(Boot {
            id: self.read_host(|host| host.boot_id()).await?,
            began: boot_time().to_string(),
            marks: view::marks(&stats, &views),
            services: views.iter().filter_map(view::service_boot).collect(),
            critical_chain: stats.up.map(|up| chain::critical(up, &views, &needs)).unwrap_or_default(),
        })
    }

    async fn network(&self) -> Result<Network, ApiError> {
        let tables = netlink::read().await.map_err(|error| ApiError::new(ErrorCode::Internal, error))?;
        self.read_host(move |host| {
            let lines = |path: &str| host.text(path).lines().map(str::to_owned).collect();
            let links = host.links(&tables.addresses);
            Network {
                routes: tables.routes.iter().filter_map(|route| netlink::route(route, &links)).collect(),
                links,
                resolvers: host.resolvers(),
                time_servers: lines(paths::TIME_SERVERS),
                lease: toml::from_str::<Lease>(&host.text(paths::LEASE)).ok(),
            }
        })
        .await
    }

    /// Metrics are still served without logd.
    async fn log_counters(&self) -> Vec<Counters> {
        let logs = Arc::clone(&self.logs);
        match blocking(move || logs.counters()).await {
            Ok(Ok(counters)) => counters,
            Ok(Err(why)) => {
                tracing::warn!(why, "reading log counters");
                Vec::new()
            }
            Err(_) => Vec::new(),
        }
    }

    pub(super) async fn metrics(&self) -> Result<String, ApiError> {
        let (views, stats) = (self.views().await?, self.stats().await?);
        let snapshot = Snapshot {
            version: self.version().await?,
            marks: view::marks(&stats, &views),
            services: self.with_usage(views).await?,
            stats,
            events: self.next_event().await?.saturating_sub(1),
            config: self.config().await?,
            pressure: self.read_host(|host| host.pressure()).await?,
            memory: self.read_host(|host| host.memory()).await?,
            cpu: self.read_host(|host| host.cpu()).await?,
            disks: self.read_host(|host| host.disk_health()).await?,
            mirror: self.read_host(|host| host.disk_layers()).await?.mirror,
            logs: self.log_counters().await,
            certificates: self.certificates().await?,
            clock_is_synchronised: node_sys::clock::is_synchronised(),
        };
        Ok(metrics::render(&snapshot))
    }
}

/// By the current clock, which may have been set since.
pub(super) fn boot_time() -> Timestamp {
    let uptime = SignedDuration::from_millis(i64::try_from(uptime_ms()).unwrap_or(i64::MAX));
    Timestamp::now().checked_sub(uptime).unwrap_or(Timestamp::UNIX_EPOCH)
}

fn uptime_ms() -> u64 {
    Monotonic::now().millis()
}

fn no_service(name: &str) -> ApiError {
    ApiError::new(ErrorCode::NotFound, format!("there is no service {name}"))
}

fn no_config() -> ApiError {
    ApiError::new(ErrorCode::NotFound, "this machine has no config yet")
}

fn accepted(answer: Answer) -> Result<Bytes, ApiError> {
    match answer {
        Answer::Accepted { changes, next_event } => document(&Accepted { changes, next_event }),
        _ => Err(unexpected()),
    }
}
