//! Boots a cluster and waits until its nodes are Ready.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use cluster::copy::{self, Described};
use cluster::create::create_with;
use cluster::description::PlannedMachine;
use cluster::private_file::{self, Readers};
use cluster::usage::Usage;
use cluster::{Plan, Secrets, git, keys};
use jiff::Timestamp;
use lab::{DriverSpec, LabDir, LabName, Labs, SupervisorGuard};
use machine_config::encryption::EncryptionKeys;
use machine_config::kubernetes::NetworkPlugin;
use machine_config::{Arch, Part};

use crate::artifacts::{Artifacts, OUT, image_directory};
use crate::hardware::HardwareArgs;
use crate::record::{UpRecord, lab_only_path, own_cluster_path};
use crate::refresh::Refresh;
use crate::setup::{self, LabOptions};
use crate::watch::{self, Interrupt};
use crate::{Context, Lab, cloud, driver, freshness, kubeconfig, running, secure_boot, supervisor};

/// The file that `slipway cluster new` puts into a cluster's directory.
const DESCRIPTION: &str = "cluster.toml";

/// A new cluster for a lab.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Topology {
    /// One machine of each role
    #[default]
    Small,
    /// One machine that runs everything
    Single,
    /// Three machines that each run everything. The cluster survives the loss of any one
    Three,
    /// Three control planes with etcd, a load balancer and a worker
    Stacked,
    /// Ten machines without a single point of failure
    Ha,
}

impl Topology {
    fn description(self) -> &'static str {
        match self {
            Self::Small => cluster::examples::DEMO,
            Self::Single => cluster::examples::SINGLE,
            Self::Three => cluster::examples::THREE,
            Self::Stacked => cluster::examples::STACKED,
            Self::Ha => cluster::examples::HA,
        }
    }
}

#[derive(Debug, Default, clap::Args)]
pub struct Options {
    /// Name of the new lab. Default: the cluster's name
    #[arg(value_parser = lab_name)]
    pub(crate) lab: Option<LabName>,
    /// Layout of the new cluster
    #[arg(long, value_enum, default_value_t = Topology::Small)]
    pub(crate) topology: Topology,
    /// Boot the cluster in this directory. The lab uses a copy if real machines may depend on it. Default: create a
    /// new cluster, even if SLIPWAY_CLUSTER is set
    #[arg(long, value_name = "DIR", conflicts_with = "topology")]
    pub(crate) cluster: Option<PathBuf>,
    /// Declare that no real machine uses the --cluster directory, so that the lab may modify it
    #[arg(long, requires = "cluster")]
    pub(crate) lab_only: bool,
    /// Image directory. Default: `images` next to this program if it exists. Otherwise `out`, where missing and
    /// outdated images are built automatically
    #[arg(long, value_name = "DIR")]
    pub(crate) images: Option<PathBuf>,
    /// How to run the machines. Default: qemu if KVM is available, otherwise uml
    #[arg(long, value_enum)]
    pub(crate) driver: Option<driver::Kind>,
    /// Run this machine under User-mode Linux while the others use QEMU. Can be repeated. Without KVM, control planes
    /// benefit the most
    #[arg(long, value_name = "MACHINE")]
    pub(crate) uml: Vec<String>,
    #[command(flatten)]
    pub(crate) hardware: HardwareArgs,
    /// QEMU binary, or a directory with unpacked Debian packages. Default: the QEMU version pinned in the lock file
    #[arg(long, value_name = "PATH")]
    pub(crate) qemu: Option<PathBuf>,
    /// Key that signs a new cluster's configs. Default: ~/.config/slipway/keys/config.key, or else a new key
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
    /// Fail if the cluster is not up after this time. Default: 300, or 1200 for QEMU without KVM
    #[arg(long, value_name = "SECONDS")]
    pub(crate) timeout: Option<u64>,
    /// Boot only this machine. Can be repeated
    #[arg(long, value_name = "MACHINE")]
    pub(crate) only: Vec<String>,
    /// Return without waiting for the machines
    #[arg(long)]
    pub no_wait: bool,
    /// Use this disk image in place of a machine's new disk. Can be repeated
    #[arg(long, value_name = "MACHINE=FILE", value_parser = data_disk)]
    pub(crate) data_disk: Vec<(String, PathBuf)>,
    /// Set the memory size of a machine. Can be repeated
    #[arg(long, value_name = "MACHINE=MIB", value_parser = memory)]
    pub(crate) memory: Vec<(String, u32)>,
    /// Expose this TCP port of the host's loopback interface to the machines, at the gateway's address. Can be
    /// repeated
    #[arg(long, value_name = "PORT")]
    pub(crate) publish: Vec<u16>,
    /// Record the lab's network traffic in network.pcap
    #[arg(long)]
    pub(crate) capture: bool,
    /// Connect this tap interface of the host to the lab's network, and leave DHCP to servers behind it. Create one with:
    /// ip tuntap add NAME mode tap user $USER
    #[arg(long, value_name = "NAME")]
    pub(crate) tap: Option<String>,
}

impl Options {
    /// The machines and pools that the lab boots.
    fn machines(&self, plan: &Plan) -> impl Iterator<Item = PlannedMachine> {
        plan.recipients().filter(|it| self.only.is_empty() || self.only.contains(&it.name.to_string()))
    }
}

/// Parses the name of a new lab. A cluster's directory is a likely mistake, so the error names the right option.
fn lab_name(text: &str) -> Result<LabName, String> {
    if text.contains('/') || Path::new(text).join(DESCRIPTION).is_file() {
        return Err(format!(
            "this is a directory; to boot the cluster in it: slipway lab up --cluster {text}"
        ));
    }
    text.parse().map_err(|error: lab::Error| error.to_string())
}

fn data_disk(text: &str) -> Result<(String, PathBuf), String> {
    let (machine, path) = text.split_once('=').ok_or("expected MACHINE=FILE")?;
    let path = std::path::absolute(path).map_err(|error| error.to_string())?;
    Ok((machine.to_owned(), path))
}

fn memory(text: &str) -> Result<(String, u32), String> {
    let wrong = || "expected MACHINE=MIB, such as w1=4096".to_owned();
    let (machine, mib) = text.split_once('=').ok_or_else(wrong)?;
    Ok((machine.to_owned(), mib.parse().map_err(|_| wrong())?))
}

/// A lab that goes down with its guard.
#[derive(Debug)]
pub struct Booted {
    pub lab: Lab,
    pub record: UpRecord,
    pub guard: SupervisorGuard,
    pub took: Duration,
    pub has_plugin: bool,
}

impl Booted {
    /// Calls `work` with the cluster's directory, and removes the lab. Its logs are kept if `work` fails.
    pub(crate) fn remove_after<T>(
        mut self,
        context: &dyn Context,
        work: impl FnOnce(&Lab, &Path) -> Result<T>,
    ) -> Result<T> {
        let outcome = work(&self.lab, &self.record.cluster);
        self.record.failure = outcome.as_ref().err().map(|error| format!("{error:#}"));
        self.record.write(&self.lab.dir)?;
        drop(self.guard);
        self.lab.down(context.progress()).and(outcome)
    }
}

pub fn start(args: &Options, context: &dyn Context) -> Result<Booted> {
    let described =
        Described::parse(&description(args.cluster.as_deref(), args.topology)?, &context.catalog()?)?;
    if let Some(cluster) = &args.cluster {
        git::unpack_if_stale(cluster, &context.catalog()?)?;
        let is_real = Usage::of(cluster)? == Usage::Real;
        ensure!(
            !(args.lab_only && is_real),
            "{} has reached real machines: leave --lab-only out",
            cluster.display()
        );
    }
    boot(args, &described, None, context)
}

/// A new cluster encrypts Secrets with `keys`, if there are any.
pub(crate) fn boot(
    args: &Options,
    described: &Described,
    keys: Option<EncryptionKeys>,
    context: &dyn Context,
) -> Result<Booted> {
    let images = absolute(&image_directory(args.images.as_deref()))?;
    let plan = &described.plan;
    let name: LabName = match args.lab.clone() {
        Some(name) => name,
        None => plan.name.to_string().parse().context("naming the lab after its cluster")?,
    };

    let lab = Lab::named(&name)?;
    let labs = &lab.labs;
    if labs.list()?.iter().any(|lab| lab.name == name && lab.running) {
        bail!("lab {name} is already running (stop it with: slipway lab down {name})");
    }
    if lab.dir.path().exists() {
        lab.discard(context.progress())?;
    }
    let mut data_disks: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for (machine, disk) in &args.data_disk {
        data_disks.entry(machine.clone()).or_default().push(disk.clone());
    }
    let has_arm64 = args.machines(plan).any(|machine| machine.arch == Arch::Arm64);
    let options = LabOptions {
        name: name.clone(),
        driver: prepare(args, plan, &images, labs, context)?,
        emulator: has_arm64.then(|| driver::emulator(context)).transpose()?,
        hardware: args.hardware.clone(),
        only: &args.only,
        under_uml: &args.uml,
        data_disks,
        memory: args.memory.iter().cloned().collect(),
        capture: args.capture,
        tap: args.tap.clone(),
    };
    let timeout = Duration::from_secs(args.timeout.unwrap_or(match options.driver {
        DriverSpec::Qemu { accelerator: lab::Accelerator::Tcg, .. } => 1200,
        _ if has_arm64 => 1200,
        _ => 300,
    }));
    let spec = setup::describe(plan, options, |role, arch| Artifacts::read(&images, role, arch))?;
    let dir = labs.create(&spec)?;
    let (cluster, original) = cluster_directory(args, described, keys, &dir, context)?;
    for machine in &spec.machines {
        cloud::offer_config(&dir, &spec, machine, &cluster, &machine.name)?;
    }
    secure_boot::enrol(&spec, &dir, context)?;
    let has_plugin = plan.kubernetes.network_plugin != NetworkPlugin::None;
    // Nodes cannot become Ready when parts of the cluster are missing.
    let nodes = if args.only.is_empty() && has_plugin {
        plan.with_part(Part::Worker).map(|machine| machine.name.to_string()).collect()
    } else {
        Vec::new()
    };
    let mut record = UpRecord { images, cluster, original, nodes, ready: BTreeMap::new(), failure: None };
    record.write(&dir)?;
    [Some(&record.cluster), record.original.as_ref()]
        .into_iter()
        .flatten()
        .for_each(|it| running::link(it, &dir));

    let interrupt = Interrupt::listen()?;
    let power_on = Instant::now();
    let guard = labs.launch(&name, supervisor::command(context, &args.publish)?)?;
    kubeconfig::write(&lab, &record.cluster)?;
    if !args.no_wait {
        cloud::complete_stubs(&lab, &spec, &record.cluster)?;
        let outcome =
            watch::until_ready(&lab, &mut record, power_on + timeout, power_on, &interrupt, context);
        if let Err(error) = outcome {
            if !dir.path().exists() {
                return Err(error.context(format!("lab {name} was removed with slipway lab down")));
            }
            record.failure = Some(format!("{error:#}"));
            record.write(&dir)?;
            drop(guard);
            labs.down(&name)?;
            return Err(error.context(format!(
                "lab {name} did not come up; its consoles and logs are in {}",
                dir.path().display()
            )));
        }
        record.write(&dir)?;
    }
    Ok(Booted { lab, record, guard, took: power_on.elapsed(), has_plugin })
}

/// Returns the directory of the lab's cluster, and the one of which it is a copy.
fn cluster_directory(
    args: &Options,
    described: &Described,
    keys: Option<EncryptionKeys>,
    dir: &LabDir,
    context: &dyn Context,
) -> Result<(PathBuf, Option<PathBuf>)> {
    let (own, catalog) = (own_cluster_path(dir), context.catalog()?);
    let create = |Described { plan, text }: &Described| {
        let key = signing_key(args.key.as_deref(), dir)?;
        let mut secrets = Secrets::generate(plan, Timestamp::now())?;
        secrets.encryption_key = keys.unwrap_or(secrets.encryption_key);
        create_with(&secrets, plan, text, &own, Some(&key), Timestamp::now()).map(drop)
    };
    let Some(named) = args.cluster.as_deref().map(absolute).transpose()? else {
        create(described)?;
        return Ok((own, None));
    };
    if args.lab_only {
        private_file::write(&lab_only_path(dir), b"", Readers::Owner)?;
        return Ok((named, None));
    }
    let has_other_lab =
        running::list(Some(&named))?.iter().any(|lab| lab.ports.is_some() && lab.is_of(&named));
    match Usage::of(&named)? {
        Usage::Labs if !has_other_lab => return Ok((named, None)),
        // With other secrets, nothing from the lab fits the real machines, not even a snapshot.
        Usage::Real => create(&Described::read(&named, &catalog)?.without_passwords(&catalog)?)?,
        // Scripts may use the directory's credentials, or disks from an earlier lab.
        Usage::Labs | Usage::Unknown => {
            copy::directory(&named, &own)?;
            Described::read(&named, &catalog)?.write(&own)?;
        }
    }
    context.progress().note(&format!(
        "{} stays as it is: the lab runs a copy in {}",
        named.display(),
        own.display()
    ));
    Ok((own, Some(named)))
}

/// Chooses the driver, and downloads and builds what the lab needs.
fn prepare(
    args: &Options,
    plan: &Plan,
    images: &Path,
    labs: &Labs,
    context: &dyn Context,
) -> Result<DriverSpec> {
    images::host::platform()?;
    let kind = args.hardware.driver(args.driver)?;
    let is_booted = |name: &str| args.only.is_empty() || args.only.iter().any(|only| only == name);
    let machines = || plan.machines.iter().filter(|machine| is_booted(machine.name.as_str()));
    let needed = machines().map(|machine| {
        let named = args.memory.iter().rfind(|(name, _)| name == machine.name.as_str());
        u64::from(named.map_or_else(|| setup::usual_mib(machine), |(_, mib)| *mib))
    });
    if let Some(warning) = memory_warning(needed.sum(), images::host::memory::available()) {
        tracing::warn!("{warning}");
    }
    let builds = args.images.is_none() && images.ends_with(OUT) && !args.hardware.needs_media();
    let roles =
        args.machines(plan).filter(|it| it.arch == Arch::X86_64).map(|it| it.role.to_string()).collect();
    let minor = plan.kubernetes_version.map(|version| version.to_string());
    let refresh = builds.then(|| Refresh::plan(images, roles, minor, labs, context)).transpose()?;
    // QEMU can be the first download.
    if let Some(refresh) = refresh.as_ref().filter(|_| !driver::is_surely_uml(kind)) {
        refresh.check(context)?;
    }
    let qemu = driver::Wanted { named: args.qemu.as_deref(), hardware: &args.hardware };
    let driver = driver::choose(kind, qemu, images.join(freshness::UML_KERNEL.1).exists(), context)?;
    if let Some(refresh) = refresh {
        refresh.make(matches!(driver, DriverSpec::Uml {}) || !args.uml.is_empty(), context)?;
    }
    for image in BTreeSet::from_iter(args.machines(plan).map(|it| it.arch.qualify(&it.role))) {
        match plan.check_image(&images.join(image)) {
            // Users may choose older images to practise the upgrade.
            Err(error) if args.images.is_some() => tracing::warn!("{error:#}"),
            outcome => outcome?,
        }
    }
    Ok(driver)
}

/// Not an error, because machines take their memory only when they use it.
fn memory_warning(needed_mib: u64, available: Option<u64>) -> Option<String> {
    let free_mib = available? >> 20;
    (free_mib < needed_mib).then(|| {
        format!(
            "the machines of this lab can use {needed_mib} MiB of memory, and {free_mib} MiB are free: end other \
             programs, or boot fewer machines, such as with --topology single"
        )
    })
}

/// The named key, or the user's, or else a new one for this lab: the images of a release accept any.
fn signing_key(named: Option<&Path>, dir: &LabDir) -> Result<PathBuf> {
    let key = match named {
        Some(path) => path.to_owned(),
        None => keys::secret_path(&keys::default_directory()?),
    };
    if named.is_some() || key.exists() {
        return Ok(key);
    }
    let key = keys::secret_path(dir.path());
    let pair = trust::signing::new_keys(None).context("creating a key for the lab")?;
    private_file::write(&key, pair.secret.as_bytes(), Readers::Owner)?;
    Ok(key)
}

fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).with_context(|| format!("finding the directory {}", path.display()))
}

fn description(cluster: Option<&Path>, topology: Topology) -> Result<String> {
    match cluster {
        None => Ok(topology.description().to_owned()),
        Some(directory) => {
            let path = directory.join(DESCRIPTION);
            cluster::text::read(&path).context("make this file with: slipway cluster new")
        }
    }
}
