//! Carries out upgrades, and finishes them after the reboot.

use std::collections::BTreeSet;
use std::env;
use std::fs::{self, File};
use std::io::{BufRead, Read, Seek};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError, TryLockError};
use std::thread;
use std::time::Duration;

use disk::encryption::tpm;
use disk::layout::Version;
use disk::system_disks::SystemDisks;
use image_format::kernel_name::{KernelName, KernelState};
use image_format::update::{Header, SignedHeader};
use image_format::{Digest, cmdline, slot};
use jiff::Timestamp;
use machine_config::{Arch, schema};
use node_api::reply::{MissingBlocks, UpdateName, Upgrade, UpgradePhase};
use node_common::image::Image;
use node_common::notify::Notifier;
use node_common::paths;
use node_sys::uncached::Uncached;
use provision::config::{self, trusted_keys};
use runtime::health;
use trust::envelope;

use super::blocks::{Contents, Plan};
use super::error::step;
use super::failure;
use super::kernels::{self, Kernel};
use super::offer::{self, Machine};
use super::partitions::{self, Partitions};
use super::record::{Failure, Record};
use super::replica;
use super::system::check_slot;
use super::trial::{Trial, Verdict};
use super::write::{Target, write};

const POLL: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_secs(30);
/// For logd to read what the pstore agent has logged.
const LOGS_DELAY: Duration = Duration::from_secs(2);
/// Explained services in the report of a failed update.
const EXPLAINED: usize = 3;

/// Errors are texts for the operator.
type Outcome<T> = Result<T, String>;

fn doing<E: std::fmt::Display>(what: &str) -> impl FnOnce(E) -> String {
    move |error| format!("{what}: {error}")
}

#[derive(Debug)]
pub(super) struct Updater {
    /// Or why the machine cannot upgrade itself.
    system: Outcome<System>,
    status: Mutex<Upgrade>,
    /// Locked by the request that changes the disk.
    offer: Mutex<Option<Offer>>,
}

/// The running system.
#[derive(Debug)]
struct System {
    partitions: Partitions,
    image: Image,
    root: Digest,
}

#[derive(Debug)]
struct Offer {
    header: Header,
    plan: Plan,
}

/// The kernels on the boot partition.
struct Kernels {
    running: Kernel,
    other: Option<Kernel>,
}

/// How the last upgrade ended, by the names of the kernels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Situation {
    /// There was no upgrade, or it is finished.
    Settled(UpgradePhase),
    OnTrial,
    /// The boot loader went back to the running system, or an operator's request did.
    FellBack,
    RolledBack,
}

fn situation(running: KernelState, other: Option<KernelState>) -> Situation {
    match (running, other) {
        (KernelState::Trial(_), _) => Situation::OnTrial,
        (_, Some(KernelState::ROLLED_BACK)) => Situation::RolledBack,
        (_, Some(KernelState::Trial(_))) => Situation::FellBack,
        (_, Some(KernelState::Good)) => Situation::Settled(UpgradePhase::Good),
        (_, Some(KernelState::New) | None) => Situation::Settled(UpgradePhase::None),
    }
}

impl System {
    fn find() -> Outcome<Self> {
        let partitions = partitions::find()?;
        let image = Image::load(Path::new(paths::IMAGE)).map_err(|error| error.to_string())?;
        let command_line = fs::read_to_string("/proc/cmdline").map_err(doing("reading /proc/cmdline"))?;
        let root = cmdline::root(&command_line).map_err(|error| error.to_string())?;
        let system = Self { partitions, image, root };
        system.kernels()?;
        Ok(system)
    }

    fn open(path: &Path) -> Outcome<File> {
        File::options()
            .read(true)
            .write(true)
            .open(path)
            .map_err(doing(&format!("opening {}", path.display())))
    }

    fn kernels(&self) -> Outcome<Kernels> {
        let mut esp = Self::open(&self.partitions.esp)?;
        let found = kernels::list(&mut esp).map_err(doing("reading the boot partition"))?;
        let running = kernels::running(&found, &self.root);
        let running = running.ok_or("the running kernel is not on the machine's boot partition")?;
        Ok(Kernels { running, other: kernels::other(&found, &self.root) })
    }

    /// Gives the kernel `from` another state.
    fn rename(&self, from: KernelName, to: KernelState) -> Outcome<()> {
        let mut esp = Self::open(&self.partitions.esp)?;
        let change = |name: KernelName| match name {
            _ if name == from => Some(to),
            // Left by firmware that was interrupted while it lowered the boot counter.
            _ if name.generation == from.generation => None,
            _ => Some(name.state),
        };
        kernels::rename(&mut esp, change).map_err(doing("renaming a kernel"))?;
        replica::follow();
        Ok(())
    }

    /// Makes sure that the kernel that does not run can open the disks.
    fn admit_other(&self) -> Outcome<()> {
        let Some(other) = self.kernels()?.other else { return Ok(()) };
        // It would write to one half of a mirror.
        if disk::early_config::load().is_some()
            && !schema::refused_by(other.reader, &config::stored()?).is_empty()
        {
            return Err(format!(
                "version {} is too old for this machine's encrypted or mirrored disks",
                other.version
            ));
        }
        opens_disks(&other)?;
        if !tpm::is_in_use() {
            return Ok(());
        }
        let image = kernels::read(&mut Self::open(&self.partitions.esp)?, &other)
            .map_err(doing("reading the kernel"))?;
        tpm::admit(&image)
            .map_err(|error| format!("sealing the disks' secret: {error}; `tpm = false` leaves the TPM out"))
    }

    fn status(&self, kernels: &Kernels, record: &Record) -> Upgrade {
        let Kernels { running, other } = kernels;
        let situation = situation(running.name.state, other.as_ref().map(|other| other.name.state));
        let (phase, about) = match situation {
            Situation::Settled(phase) => (phase, (phase == UpgradePhase::Good).then_some(running)),
            Situation::OnTrial => (UpgradePhase::Trial, Some(running)),
            Situation::FellBack | Situation::RolledBack => (UpgradePhase::Failed, other.as_ref()),
        };
        let failure = record.failure.as_ref().filter(|failure| {
            phase == UpgradePhase::Failed
                && about.is_some_and(|about| about.name.generation == failure.generation)
        });
        let reason = match (situation, failure) {
            (Situation::RolledBack, _) => Some("an operator went back to the version before".to_owned()),
            (_, failure) => failure.map(|failure| failure.reason.clone()),
        };
        Upgrade {
            arch: Some(Arch::NATIVE.to_string()),
            version: self.image.version.clone(),
            generation: Some(running.name.generation),
            phase,
            update: about.map(name),
            reason,
            log: failure.map(|failure| failure.log.clone()).unwrap_or_default(),
        }
    }
}

fn opens_disks(kernel: &Kernel) -> Outcome<()> {
    let record = SystemDisks::load().map_err(|error| error.to_string())?.record;
    match kernel.reads_second_layout || record.is_none_or(|record| record.version == Version::First) {
        true => Ok(()),
        false => Err(format!(
            "version {} is too old for this machine's encrypted or mirrored disks",
            kernel.version
        )),
    }
}

fn name(kernel: &Kernel) -> UpdateName {
    UpdateName { version: kernel.version.clone(), generation: kernel.name.generation }
}

impl Updater {
    pub(super) fn start() -> Self {
        let system = System::find();
        let status = match &system {
            Ok(system) => system.kernels().and_then(|kernels| Ok(system.status(&kernels, &Record::load()?))),
            Err(why) => Err(why.clone()),
        };
        let status = status.unwrap_or_else(|why| Upgrade {
            arch: Some(Arch::NATIVE.to_string()),
            version: Image::load(Path::new(paths::IMAGE)).map(|image| image.version).unwrap_or_default(),
            generation: None,
            phase: UpgradePhase::None,
            update: None,
            reason: Some(why),
            log: Vec::new(),
        });
        Self { system, status: Mutex::new(status), offer: Mutex::new(None) }
    }

    pub(super) fn status(&self) -> Upgrade {
        self.lock_status().clone()
    }

    fn lock_status(&self) -> MutexGuard<'_, Upgrade> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin(&self) -> Outcome<(&System, MutexGuard<'_, Option<Offer>>)> {
        let system =
            self.system.as_ref().map_err(|why| format!("this machine cannot upgrade itself: {why}"))?;
        match self.offer.try_lock() {
            Ok(offer) => Ok((system, offer)),
            Err(TryLockError::Poisoned(offer)) => Ok((system, offer.into_inner())),
            Err(TryLockError::WouldBlock) => Err("another upgrade of this machine is in progress".to_owned()),
        }
    }

    /// Checks the beginning of an update, and finds the blocks that the machine has already.
    pub(super) fn offer(&self, update: &mut impl BufRead) -> Outcome<MissingBlocks> {
        let (system, mut offer) = self.begin()?;
        *offer = None;
        let signed = SignedHeader::read(update).map_err(|error| error.to_string())?;
        let keys = trusted_keys().map_err(|error| error.to_string())?;
        envelope::check(&signed.signature, signed.text.as_bytes(), &keys)
            .map_err(doing("checking the update"))?;
        let header = signed.parse().map_err(|error| error.to_string())?;
        let Kernels { running, .. } = system.kernels()?;
        let machine = Machine {
            role: system.image.role.to_string(),
            arch: Arch::NATIVE.to_string(),
            components: needed_components(),
            now: Timestamp::now().max(system.image.built),
            running: running.name,
            root: system.root,
            is_signed: running.is_signed,
            highest: Record::load()?.generation,
        };
        offer::check(&header, &machine).map_err(|refusal| refusal.to_string())?;
        let index = header.read_index(update).map_err(|error| error.to_string())?;

        let (Partitions { running: slot, esp, .. }, other) =
            (&system.partitions, &system.partitions.other()?);
        let kernel = kernels::read(&mut System::open(esp)?, &running).map_err(doing("reading the kernel"))?;
        // Cached, these blocks would displace the files of running services.
        let open = |path: &Path| Uncached::open(path).map_err(doing(&format!("opening {}", path.display())));
        let mut slot = open(slot)?;
        let superblock =
            slot::examine(&mut slot, &system.root).map_err(doing("reading the running system"))?;
        let length = superblock.data_len().saturating_add(superblock.hash_area_len());
        slot.rewind().map_err(doing("reading the running system"))?;
        let plan = Plan::new(index, header.slot_blocks(), slot.take(length), &kernel, open(other)?);
        let plan = plan.map_err(doing("comparing the update with the running system"))?;
        let missing = plan.missing();
        *offer = Some(Offer { header, plan });
        Ok(missing)
    }

    /// Writes the update that was offered last. `received` has the missing blocks.
    pub(super) fn write(&self, received: &mut impl Read) -> Outcome<Upgrade> {
        let (system, mut offer) = self.begin()?;
        let Offer { header, plan } = offer.take().ok_or("no update was offered: try again")?;
        let Kernels { running, .. } = system.kernels()?;
        let (Partitions { running: slot, esp, .. }, other) =
            (&system.partitions, &system.partitions.other()?);
        let (mut other_device, mut esp_device) = (System::open(other)?, System::open(esp)?);
        let kernel = kernels::read(&mut esp_device, &running).map_err(doing("reading the kernel"))?;
        let contents = Contents::new(&plan, open_slot(slot)?, &kernel, open_slot(other)?, received);
        let mut notifier = Notifier::from_environment();
        let mut progress = |text: &str| notifier.status(&format!("{text} {}", header.version));
        write(
            &mut Target { device: &mut other_device, stored: &|| Uncached::open(other) },
            &mut Target { device: &mut esp_device, stored: &|| Uncached::open(esp) },
            running.name,
            &header,
            contents,
            &mut progress,
        )?;
        drop(kernel);
        system.admit_other()?;
        replica::follow();
        notifier.status(&format!("version {} is written", header.version));
        let mut status = self.lock_status();
        *status = Upgrade {
            phase: UpgradePhase::Written,
            update: Some(UpdateName { version: header.version, generation: header.generation }),
            reason: None,
            log: Vec::new(),
            ..status.clone()
        };
        Ok(status.clone())
    }

    /// Makes the boot loader try the written update.
    pub(super) fn boot(&self) -> Outcome<Upgrade> {
        let (system, _offer) = self.begin()?;
        let status = self.status();
        let update = status.update.as_ref().filter(|_| status.phase == UpgradePhase::Written);
        let generation = update.ok_or("no update is written: run the upgrade again")?.generation;
        let upgraded_in = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let ready_node = runtime::machine::load_plain().ok().map(|config| config.header.machine.to_string());
        let ready_node = ready_node.filter(|name| health::is_node_ready(name));
        let upgraded_in = upgraded_in.trim().to_owned();
        Record { upgraded_in, ready_node, failure: None, ..Record::load()? }.store()?;
        system.rename(KernelName { generation, state: KernelState::New }, KernelState::FIRST_TRIAL)?;
        Ok(status)
    }

    /// Makes the boot loader prefer the system before the last upgrade. The reply names it.
    pub(super) fn roll_back(&self) -> Outcome<Upgrade> {
        let (system, _offer) = self.begin()?;
        let previous = self.check_previous(system)?;
        system.admit_other()?;
        system.rename(system.kernels()?.running.name, KernelState::ROLLED_BACK)?;
        Ok(previous)
    }

    pub(super) fn previous(&self) -> Outcome<Upgrade> {
        let (system, _offer) = self.begin()?;
        self.check_previous(system)
    }

    fn check_previous(&self, system: &System) -> Outcome<Upgrade> {
        let old = system.kernels()?.other.filter(|other| other.name.state == KernelState::Good);
        let old = old.ok_or("there is no earlier version on the disk")?;
        let unknown = schema::refused_by(old.reader, &config::stored()?);
        if !unknown.is_empty() {
            let settings: Vec<&str> = unknown.iter().map(String::as_str).collect();
            return Err(format!(
                "version {} cannot read this machine's config, which has settings of later versions: {}. Remove them from \
                 cluster.toml and run slipway cluster apply before you go back",
                old.version,
                settings.join(", ")
            ));
        }
        opens_disks(&old)?;
        let slot = system.partitions.other()?;
        let open = || Uncached::open(&slot).map_err(step("opening the slot"));
        check_slot(open, &old.root, &mut |_| ()).map_err(doing("checking the earlier version"))?;
        Ok(Upgrade { update: Some(name(&old)), ..self.status() })
    }

    /// Judges an update that boots for the first time, and reports one that has failed.
    pub(super) fn finish_upgrade(&self, notifier: &mut Notifier) {
        let Ok(system) = &self.system else { return };
        while let Err(why) = self.finish(system, notifier) {
            notifier.problem(&format!("finishing the upgrade: {why}"));
            thread::sleep(RETRY);
        }
    }

    fn finish(&self, system: &System, notifier: &mut Notifier) -> Outcome<()> {
        let kernels = system.kernels()?;
        let Kernels { running, other } = &kernels;
        match situation(running.name.state, other.as_ref().map(|other| other.name.state)) {
            Situation::Settled(_) | Situation::RolledBack => return Ok(()),
            Situation::OnTrial => self.judge(running, notifier)?,
            Situation::FellBack => {
                let Some(failed) = other else { return Ok(()) };
                // pstore logs the last messages of a crashed kernel.
                let waiting = || health::services().map(|services| health::waiting(&services));
                while waiting().map_or(true, |waiting| waiting.iter().any(|name| name == "pstore")) {
                    thread::sleep(POLL);
                }
                report_fallback(system, failed)?;
            }
        }
        let status = system.status(&system.kernels()?, &Record::load()?);
        if let (UpgradePhase::Failed, Some(update)) = (status.phase, &status.update) {
            let reason = status.reason.as_deref().unwrap_or_default();
            let last = status.log.last().map(|line| format!("; last message: {line}")).unwrap_or_default();
            notifier.problem(&format!(
                "the upgrade to version {} has failed: {reason}{last}; see slipway upgrade --status",
                update.version
            ));
        }
        *self.lock_status() = status;
        Ok(())
    }

    /// Waits until the machine is healthy. Reboots into the old system if it is not.
    fn judge(&self, running: &Kernel, notifier: &mut Notifier) -> Outcome<()> {
        let minutes = env::var("TRIAL_MINUTES").ok().and_then(|text| text.parse().ok()).unwrap_or(10);
        let mut trial = Trial::new(Duration::from_mins(minutes));
        loop {
            // PID 1 does not answer while it recovers from a crash.
            let services = health::services().unwrap_or_default();
            let check_node = || {
                // A load balancer has no service that waits for its data.
                if let Some(problem) = SystemDisks::load().map_err(|error| error.to_string())?.lacks_data() {
                    return Err(problem.to_owned());
                }
                let name = Record::load().ok().and_then(|record| record.ready_node);
                name.map_or(Ok(()), |name| health::check_node(&name, &services))
            };
            let readings: Vec<_> = services.iter().map(health::reading).collect();
            let verdict = trial.judge(health::uptime(), &readings, check_node);
            if verdict == Verdict::Undecided {
                thread::sleep(POLL);
                continue;
            }
            let Ok((system, _offer)) = self.begin() else {
                thread::sleep(POLL);
                continue;
            };
            if system.kernels()?.running.name != running.name {
                // An operator goes back at this moment.
                return Ok(());
            }
            let generation = running.name.generation;
            if verdict == Verdict::Keep {
                Record { generation, ..Record::load()? }.store()?;
                system.rename(running.name, KernelState::Good)?;
                notifier.status(&format!("upgraded to version {}", running.version));
                return Ok(());
            }
            let waiting = health::waiting(&services);
            let problem = if let Verdict::RejectFor(why) = verdict { why } else { waiting.join(", ") };
            let reason = format!("not ready within {minutes} min: {problem}");
            let log = waiting.iter().take(EXPLAINED).flat_map(|service| health::explain(service)).collect();
            let failure = Some(Failure { generation, reason: reason.clone(), log });
            // Without STATE, the reason is only on the console.
            if let Err(why) = Record::load().and_then(|record| Record { failure, ..record }.store()) {
                tracing::warn!(why, "storing the reason");
            }
            system.rename(running.name, running.name.state.failed())?;
            let reason = format!("returning to the version before: {reason}");
            notifier.problem(&reason);
            return health::reboot(reason);
        }
    }
}

/// The optional components of the machine's config.
fn needed_components() -> BTreeSet<String> {
    match runtime::machine::load_plain() {
        Ok(config) => config.system.components(),
        Err(error) => {
            // An upgrade may be the repair.
            tracing::warn!(%error, "the update's components are not checked");
            BTreeSet::new()
        }
    }
}

/// Stores why an update did not boot, and makes sure that it is not tried again.
fn report_fallback(system: &System, failed: &Kernel) -> Outcome<()> {
    let (record, generation) = (Record::load()?, failed.name.generation);
    if record.failure.as_ref().is_none_or(|failure| failure.generation != generation) {
        thread::sleep(LOGS_DELAY);
        let log = failure::log(&record.upgraded_in);
        let reason = "it crashed, hung or was switched off before its services were ready".to_owned();
        Record { failure: Some(Failure { generation, reason, log }), ..record }.store()?;
    }
    let state = failed.name.state.failed();
    if failed.name.state == state { Ok(()) } else { system.rename(failed.name, state) }
}

fn open_slot(path: &Path) -> Outcome<File> {
    File::open(path).map_err(doing(&format!("opening {}", path.display())))
}

#[cfg(test)]
mod tests {
    use image_format::boot_entries::Tries;

    use super::*;

    #[test]
    fn the_names_of_the_kernels_say_how_an_upgrade_ended() {
        let trial = |left, done| KernelState::Trial(Tries { left, done });
        let good = KernelState::Good;
        assert_eq!(situation(good, None), Situation::Settled(UpgradePhase::None));
        assert_eq!(situation(good, Some(KernelState::New)), Situation::Settled(UpgradePhase::None));
        assert_eq!(situation(good, Some(good)), Situation::Settled(UpgradePhase::Good));
        assert_eq!(situation(trial(1, 1), Some(good)), Situation::OnTrial);
        assert_eq!(situation(trial(0, 2), None), Situation::OnTrial);
        assert_eq!(situation(good, Some(trial(0, 2))), Situation::FellBack);
        assert_eq!(situation(good, Some(trial(1, 1))), Situation::FellBack);
        assert_eq!(situation(good, Some(trial(2, 0))), Situation::FellBack, "the boot loader ignored it");
        assert_eq!(situation(good, Some(KernelState::ROLLED_BACK)), Situation::RolledBack);
    }
}
