//! The supervisor process of a lab: it owns the switch and the machines, and listens on a control socket.
//!
//! A lab never leaves processes behind. The kernel kills the machines when the supervisor dies, and `parent` ends the
//! supervisor when the command that started it dies before the lab is up.

mod control;
mod faults;
mod parent;

use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::task::LocalSet;

use crate::error::{Doing, Error, Result, on};
use crate::labs::{LabDir, Running};
use crate::machine::{self, BootLoader, Driver, Event, Machine, MachineSpec, Place, Qemu, Reaper, Uml};
use crate::protocol::{ForwardStatus, READY};
use crate::spec::{DriverSpec, LabSpec};
use crate::{Gateway, Host, HostService, Network, Switch};

/// How long killed machines may take to disappear.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the lab in `dir` until it is taken down. `services` are those of the host, `boot_loader` is for [`crate::Boot::Disk`].
pub fn supervise(dir: &Path, services: &[HostService], boot_loader: BootLoader) -> Result<()> {
    let dir = LabDir::at(dir);
    let _lock = dir.lock()?;
    // The parent may have blocked signals, and machines would inherit the mask.
    nix::sys::signal::SigSet::empty().thread_set_mask().doing(|| "unblocking signals".to_owned())?;
    // Leave the terminal's session. Fails only if this process leads a session already.
    let _ = rustix::process::setsid();
    nix::sys::prctl::set_child_subreaper(true).doing(|| "adopting orphans".to_owned())?;
    let spec = dir.read_spec()?;
    let run = RunDir::create()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .doing(|| "starting the runtime".to_owned())?;
    let result = LocalSet::new().block_on(&runtime, live(&dir, &run, spec, services, boot_loader));
    dir.remove_running();
    result
}

/// A running lab.
pub(crate) struct Lab {
    spec: LabSpec,
    forwards: RefCell<Vec<ForwardStatus>>,
    gateway: Gateway,
    switch: Switch,
    machines: Vec<Machine>,
    driver: Rc<dyn Driver>,
    spares: Vec<(MachineSpec, Place)>,
    partition: RefCell<Vec<Vec<String>>>,
    started: Instant,
    attached: Cell<bool>,
    end: Notify,
}

impl Lab {
    fn replace_disks(&self, name: &str) -> Result<()> {
        let is_off = self.machine(name)?.is_off();
        let spare = self.spares.iter().find(|(spec, _)| is_off && spec.name == name);
        let (spec, place) =
            spare.ok_or_else(|| Error::Other(format!("{name} is no spare machine that is off")))?;
        let paths =
            spec.disks.iter().filter(|disk| disk.create.is_some()).map(|disk| place.kept.join(&disk.path));
        let removed = paths
            .filter(|path| path.exists())
            .try_for_each(|path| fs::remove_file(&path).doing(on("removing", &path)));
        removed.and_then(|()| self.driver.prepare(spec, place))
    }

    fn machine(&self, name: &str) -> Result<&Machine> {
        let found = self.machines.iter().find(|machine| machine.name() == name);
        found.ok_or_else(|| Error::Other(format!("lab {} has no machine named {name}", self.spec.name)))
    }
}

async fn live(
    dir: &LabDir,
    run: &RunDir,
    spec: LabSpec,
    services: &[HostService],
    boot_loader: BootLoader,
) -> Result<()> {
    let lab = Rc::new(build(dir, run, spec, services, boot_loader).await?);
    let control = run.path.join("control");
    let listener = control::listen(&control)?;
    dir.write_running(&Running { pid: std::process::id(), run: run.path.clone(), control })?;
    let serving = tokio::task::spawn_local(control::serve(listener, Rc::clone(&lab)));
    let parent = tokio::task::spawn_local(parent::watch(Rc::clone(&lab)));
    let (mut term, mut int) = (listen_for(SignalKind::terminate())?, listen_for(SignalKind::interrupt())?);

    // CPUs get the most even load if the heaviest machines choose theirs first.
    let mut machines = Vec::from_iter(lab.machines.iter().zip(&lab.spec.machines));
    machines.sort_by_key(|(_, spec)| std::cmp::Reverse(spec.weight));
    for (machine, _) in machines {
        machine.send(Event::Start);
        tokio::task::yield_now().await;
    }
    announce();
    tokio::select! {
        () = lab.end.notified() => {}
        _ = term.recv() => {}
        _ = int.recv() => {}
    }
    tracing::info!(lab = %lab.spec.name, "going down");
    serving.abort();
    parent.abort();
    kill_all(&lab).await
}

fn announce() {
    let mut out = std::io::stdout();
    // A closed pipe is no error: the parent is gone then, and `parent` ends the lab.
    let _ = writeln!(out, "{READY}").and_then(|()| out.flush());
}

fn listen_for(kind: SignalKind) -> Result<tokio::signal::unix::Signal> {
    signal(kind).doing(|| "listening for signals".to_owned())
}

async fn build(
    dir: &LabDir,
    run: &RunDir,
    spec: LabSpec,
    services: &[HostService],
    boot_loader: BootLoader,
) -> Result<Lab> {
    let uml: Rc<dyn Driver> = Rc::new(Uml { boot_loader });
    let driver: Rc<dyn Driver> = match &spec.driver {
        DriverSpec::Uml {} => Rc::clone(&uml),
        DriverSpec::Qemu { program, accelerator } => {
            Rc::new(Qemu { program: program.clone(), accelerator: *accelerator })
        }
    };
    let mut network: Network = spec.network.clone();
    network.hosts.extend(spec.with_spares().map(|machine| Host {
        name: machine.name.clone(),
        mac: machine.mac,
        address: machine.address,
    }));
    let capture = spec.capture.then(|| dir.capture());
    let mut switch = Switch::new(network, capture.as_deref())?;
    if let Some(tap) = &spec.tap {
        switch.connect_tap(tap)?;
    }
    let gateway = Gateway::new(&switch);
    services.iter().for_each(|service| gateway.publish(service));
    let mut forwards = Vec::new();
    for forward in &spec.forwards {
        let host = match spec
            .balancer
            .as_ref()
            .filter(|it| forward.target == std::net::SocketAddr::new(spec.network.gateway, it.port))
        {
            Some(balancer) => gateway.balance(balancer).await?,
            None => gateway.forward(forward.target).await?,
        };
        forwards.push(ForwardStatus {
            name: forward.name.clone(),
            host,
            target: forward.target,
            machine: None,
        });
    }

    // Few labs use all their spares.
    let needed = spec
        .with_spares()
        .take(spec.machines.len() + 4)
        .map(|machine| u64::from(machine.memory_mib) << 20)
        .sum();
    let memory = machine::memory_directory(needed, &dir.memory_fallback()?);
    let reaper = Rc::new(Reaper::start()?);
    let (mut machines, mut spares) = (Vec::new(), Vec::new());
    for machine in spec.with_spares() {
        let driver: &Rc<dyn Driver> = &match machine.emulator.clone() {
            Some(program) => Rc::new(Qemu { program, accelerator: crate::Accelerator::Tcg }),
            None => Rc::clone(if spec.under_uml.contains(&machine.name) { &uml } else { &driver }),
        };
        let place = Place {
            kept: dir.machine(&machine.name),
            run: run.path.join(&machine.name),
            memory: memory.clone(),
        };
        if machine::longest_socket(&place) > SOCKET_LIMIT {
            return Err(Error::Other(format!("{} is too long for sockets", place.run.display())));
        }
        if spec.machines.contains(machine) {
            driver.prepare(machine, &place)?;
        } else {
            fs::create_dir_all(&place.run).doing(on("creating", &place.run))?;
            spares.push((machine.clone(), place.clone()));
        }
        let made = Machine::new(
            machine.clone(),
            place.clone(),
            Rc::clone(driver),
            Rc::clone(&reaper),
            spec.restart_line.clone(),
        )?;
        for (number, cable) in machine.cables().iter().enumerate() {
            switch.open_port(&machine.name, &place.cable(number), driver.framing(), cable)?;
        }
        machines.push(made);
    }
    Ok(Lab {
        spec,
        forwards: RefCell::new(forwards),
        gateway,
        switch,
        machines,
        driver,
        spares,
        partition: RefCell::default(),
        started: Instant::now(),
        attached: Cell::new(true),
        end: Notify::new(),
    })
}

/// `sun_path` has 108 bytes, one of them for the final zero.
const SOCKET_LIMIT: usize = 107;

async fn kill_all(lab: &Lab) -> Result<()> {
    for machine in &lab.machines {
        machine.send(Event::Kill);
    }
    let deadline = Instant::now() + KILL_TIMEOUT;
    // Sleep first: the machines' tasks have not seen the order yet.
    loop {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let alive: Vec<_> =
            lab.machines.iter().filter(|machine| !machine.is_off()).map(Machine::name).collect();
        if alive.is_empty() {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(Error::Other(format!("machines do not die: {}", alive.join(", "))));
        }
    }
}

/// A private directory for sockets, removed on drop.
struct RunDir {
    path: PathBuf,
}

impl RunDir {
    fn create() -> Result<Self> {
        let base = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|path| usable(path));
        let base = base.unwrap_or_else(|| PathBuf::from("/tmp"));
        for attempt in 0..100u32 {
            let path = base.join(format!("slipway-lab-{}-{attempt}", std::process::id()));
            match fs::DirBuilder::new().mode(0o700).create(&path) {
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error).doing(on("creating", &path)),
                Ok(()) => return Ok(RunDir { path }),
            }
        }
        Err(Error::Other(format!("{} is full of directories of old labs", base.display())))
    }
}

/// Whether a directory is private to this user, and short enough for sockets below it.
fn usable(path: &Path) -> bool {
    let ours = fs::metadata(path)
        .is_ok_and(|metadata| metadata.is_dir() && metadata.permissions().mode() & 0o077 == 0);
    ours && path.as_os_str().len() <= 24 && File::open(path).is_ok()
}

impl Drop for RunDir {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "run directory not removed");
        }
    }
}
