//! Starts a process: clone3 into its cgroup, set up the child, execve.
//!
//! Between clone3 and execve the child only makes bare system calls, because its copy of a multi-threaded parent may have
//! locked mutexes. [`Child::failure`] reports a step that failed.
#![allow(unsafe_code)]

use std::convert::Infallible;
use std::ffi::{CString, c_char};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::ptr;

use rustix::pipe::PipeFlags;
use syscalls::{Errno, Sysno, syscall};

use crate::process::{Child, Pid};
use crate::sandbox::Sandbox;

/// From linux/sched.h; libc declares them as ints, in which they do not fit.
const CLONE_CLEAR_SIGHAND: u64 = 0x1_0000_0000;
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;

/// A process to start.
#[derive(Debug)]
pub struct Spawn<'a> {
    /// Program (absolute path) and arguments.
    pub command: &'a [String],
    /// The complete environment: `NAME=VALUE` each.
    pub environment: &'a [String],
    /// stdout and stderr; stdin is /dev/null.
    pub output: BorrowedFd<'a>,
    /// Directory of the cgroup to start in. Default: the parent's.
    pub cgroup: Option<BorrowedFd<'a>>,
    /// User and group id. Default: the parent's.
    pub user: Option<u32>,
    /// Supplementary groups. Default: none for another user, or else the parent's.
    pub groups: &'a [u32],
    pub sandbox: Option<&'a Sandbox>,
    /// `RLIMIT_NOFILE`, soft and hard. Default: the parent's.
    pub open_files: Option<u64>,
    pub oom_score_adjust: i16,
}

impl Spawn<'_> {
    /// # Errors
    /// pipe2(2) or clone3(2) failed, a text contains a NUL byte, or the command is empty.
    pub fn start(&self) -> io::Result<Child> {
        if self.command.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the command is empty"));
        }
        let (failure, failure_write) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        let setup = ChildSetup {
            spawn: self,
            command: Texts::new(self.command)?,
            environment: Texts::new(self.environment)?,
            oom_score_adjust: CString::new(self.oom_score_adjust.to_string())?,
            failure: failure_write.as_raw_fd(),
        };
        // SAFETY: clone_args is a plain structure of integers, for which zero means "not used".
        let mut arguments: libc::clone_args = unsafe { std::mem::zeroed() };
        arguments.flags = CLONE_CLEAR_SIGHAND;
        arguments.exit_signal = libc::SIGCHLD as u64;
        if let Some(cgroup) = self.cgroup {
            arguments.flags |= CLONE_INTO_CGROUP;
            arguments.cgroup = u64::try_from(cgroup.as_raw_fd()).map_err(io::Error::other)?;
        }
        // SAFETY: without CLONE_VM this is fork(2): the child has its own copy of memory and never leaves `run`.
        let pid = unsafe { syscall!(Sysno::clone3, &raw const arguments, size_of::<libc::clone_args>()) };
        match pid {
            Ok(0) => setup.run(),
            Ok(pid) => {
                let pid = Pid::from_raw(i32::try_from(pid).map_err(io::Error::other)?)?;
                Ok(Child { pid, failure: Some(failure) })
            }
            Err(errno) => Err(io::Error::from_raw_os_error(errno.into_raw())),
        }
    }
}

/// A step of the child before its program runs.
#[derive(Debug, Clone, Copy)]
#[repr(u32)]
enum Step {
    Session,
    Signals,
    Streams,
    OomScore,
    OpenFiles,
    Descriptors,
    Directory,
    User,
    Sandbox,
    Program,
}

const STEP_NAMES: [&str; 10] = [
    "starting a session",
    "resetting signals",
    "setting up stdin and stdout",
    "setting oom_score_adj",
    "limiting open files",
    "closing descriptors",
    "changing directory",
    "changing user",
    "setting up the sandbox",
    "executing the program",
];

/// Decodes what [`ChildSetup::run`] wrote into the failure pipe.
pub(crate) fn decode_failure(report: [u8; 8]) -> io::Error {
    let [a, b, c, d, e, f, g, h] = report;
    let step = usize::try_from(u32::from_ne_bytes([a, b, c, d])).unwrap_or(usize::MAX);
    let error = io::Error::from_raw_os_error(i32::from_ne_bytes([e, f, g, h]));
    let step = STEP_NAMES.get(step).copied().unwrap_or("starting");
    io::Error::new(error.kind(), format!("{step}: {error}"))
}

/// Texts as execve takes them: pointers, the last one null.
struct Texts {
    pointers: Vec<*const c_char>,
    _texts: Vec<CString>,
}

impl Texts {
    fn new(texts: &[String]) -> io::Result<Self> {
        let texts: Vec<CString> =
            texts.iter().map(|text| CString::new(text.as_str())).collect::<Result<_, _>>()?;
        let pointers = texts.iter().map(|text| text.as_ptr()).chain([ptr::null()]).collect();
        Ok(Self { pointers, _texts: texts })
    }
}

/// The child's data, allocated by the parent.
struct ChildSetup<'a> {
    spawn: &'a Spawn<'a>,
    command: Texts,
    environment: Texts,
    oom_score_adjust: CString,
    failure: RawFd,
}

impl ChildSetup<'_> {
    /// The child: executes its program, or reports the step that failed and exits.
    fn run(&self) -> ! {
        let Err((step, errno)) = self.execute();
        let [a, b, c, d] = (step as u32).to_ne_bytes();
        let [e, f, g, h] = errno.into_raw().to_ne_bytes();
        let report = [a, b, c, d, e, f, g, h];
        // SAFETY: system calls on numbers and on bytes on the stack.
        unsafe {
            let _ = syscall!(Sysno::write, self.failure, report.as_ptr(), report.len());
            libc::_exit(127)
        }
    }

    fn execute(&self) -> Result<Infallible, (Step, Errno)> {
        let at = |step: Step| move |errno: Errno| (step, errno);
        // SAFETY: bare system calls on numbers, on constants, and on memory that `self` owns.
        unsafe {
            syscall!(Sysno::setsid).map_err(at(Step::Session))?;
            // CLONE_CLEAR_SIGHAND reset handlers; SIGPIPE is ignored by the Rust runtime and would stay ignored.
            // The kernel's structure has four words: zero is "default, no flags, no mask".
            let default = [0_u64; 4];
            syscall!(Sysno::rt_sigaction, libc::SIGPIPE, default.as_ptr(), 0, 8)
                .map_err(at(Step::Signals))?;
            let no_signals = 0_u64;
            syscall!(Sysno::rt_sigprocmask, libc::SIG_SETMASK, &raw const no_signals, 0, 8)
                .map_err(at(Step::Signals))?;
            let null = open(c"/dev/null".as_ptr(), libc::O_RDONLY).map_err(at(Step::Streams))?;
            let output = self.spawn.output.as_raw_fd();
            for (from, to) in [(null as i32, 0), (output, 1), (output, 2)] {
                // arm64 has no dup2, and dup3 refuses equal numbers.
                if from != to {
                    syscall!(Sysno::dup3, from, to, 0).map_err(at(Step::Streams))?;
                }
            }
            let score =
                open(c"/proc/self/oom_score_adj".as_ptr(), libc::O_WRONLY).map_err(at(Step::OomScore))?;
            syscall!(
                Sysno::write,
                score,
                self.oom_score_adjust.as_ptr(),
                self.oom_score_adjust.count_bytes()
            )
            .map_err(at(Step::OomScore))?;
            if let Some(limit) = self.spawn.open_files {
                let limits = [limit, limit];
                syscall!(Sysno::prlimit64, 0, libc::RLIMIT_NOFILE, limits.as_ptr(), 0)
                    .map_err(at(Step::OpenFiles))?;
            }
            // At execve, not now: the failure pipe is still needed.
            syscall!(Sysno::close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC)
                .map_err(at(Step::Descriptors))?;
            syscall!(Sysno::umask, 0o022).map_err(at(Step::Directory))?;
            syscall!(Sysno::chdir, c"/".as_ptr()).map_err(at(Step::Directory))?;
            if let Some(sandbox) = self.spawn.sandbox {
                sandbox.apply_as_root().map_err(at(Step::Sandbox))?;
            }
            let groups = self.spawn.groups;
            if self.spawn.user.is_some() || !groups.is_empty() {
                syscall!(Sysno::setgroups, groups.len(), groups.as_ptr()).map_err(at(Step::User))?;
            }
            if let Some(id) = self.spawn.user {
                syscall!(Sysno::setgid, id).map_err(at(Step::User))?;
                syscall!(Sysno::setuid, id).map_err(at(Step::User))?;
            }
            if let Some(sandbox) = self.spawn.sandbox {
                sandbox.apply_last(self.spawn.user.unwrap_or(0) == 0).map_err(at(Step::Sandbox))?;
            }
            let (argv, envp) = (self.command.pointers.as_ptr(), self.environment.pointers.as_ptr());
            match syscall!(Sysno::execve, argv.read(), argv, envp) {
                Err(errno) => Err((Step::Program, errno)),
                Ok(_) => Err((Step::Program, Errno::EINVAL)),
            }
        }
    }
}

/// # Safety
/// `path` is NUL-terminated.
unsafe fn open(path: *const c_char, flags: i32) -> Result<usize, Errno> {
    // SAFETY: as above.
    unsafe { syscall!(Sysno::openat, libc::AT_FDCWD, path, flags | libc::O_CLOEXEC, 0) }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Read, Write};
    use std::os::fd::AsFd;

    use rustix::process::WaitOptions;

    use super::*;
    use crate::event::pipe;
    use crate::sandbox::SyscallFilter;

    /// Runs a command to its end; waits for exactly this child, since other tests have children, too.
    fn run(command: &[&str], user: Option<u32>, sandbox: Option<&Sandbox>) -> (Option<String>, i32, String) {
        let (read, write) = pipe().unwrap();
        let child = Spawn {
            command: &command.iter().map(ToString::to_string).collect::<Vec<_>>(),
            environment: &["PATH=/usr/bin:/bin".to_owned(), "COLOUR=green".to_owned()],
            output: write.as_fd(),
            cgroup: None,
            user,
            groups: if user.is_some() { &[950, 951] } else { &[] },
            sandbox,
            open_files: Some(77),
            oom_score_adjust: 7,
        }
        .start()
        .unwrap();
        drop(write);
        let (_, status) =
            rustix::process::waitpid(Some(child.pid.rustix()), WaitOptions::empty()).unwrap().unwrap();
        let mut output = String::new();
        File::from(read).read_to_string(&mut output).unwrap();
        (child.failure().map(|error| error.to_string()), status.exit_status().unwrap_or(-1), output)
    }

    fn is_root() -> bool {
        let root = rustix::process::geteuid().is_root();
        if !root {
            let _ = writeln!(std::io::stdout(), "\nSKIPPED: only root can set up a sandbox");
        }
        root
    }

    #[test]
    fn a_child_inherits_no_environment_descriptors_signals_or_session() {
        let inherited = File::open("/dev/null").unwrap();
        rustix::io::fcntl_setfd(&inherited, rustix::io::FdFlags::empty()).unwrap();
        // The shell itself has the directory open as the fourth descriptor.
        let script = "echo $COLOUR $HOME; cat /proc/self/oom_score_adj; ulimit -n; cd /proc/self/fd; echo *; \
                      grep ^SigBlk /proc/self/status; cut -d' ' -f6 /proc/$$/stat | grep -x $$ > /dev/null; exit $?";
        let (failure, status, output) = run(&["/bin/sh", "-c", script], None, None);
        assert_eq!((failure, status), (None, 0), "it leads its own session");
        assert_eq!(output, "green\n7\n77\n0 1 2 3\nSigBlk:\t0000000000000000\n");
    }

    #[test]
    fn a_missing_program_is_reported_with_its_reason() {
        let (failure, status, _) = run(&["/nonexistent/program"], None, None);
        let expected = "executing the program: No such file or directory (os error 2)";
        assert_eq!((failure.as_deref(), status), (Some(expected), 127));
    }

    #[test]
    fn a_sandboxed_child_keeps_only_its_capabilities_and_groups() {
        if !is_root() {
            return;
        }
        let net_bind_service = 1 << 10;
        let sandbox = Sandbox { capabilities: net_bind_service, ..Sandbox::default() };
        let status = ["/bin/grep", "-E", "^(Groups|Cap(Eff|Bnd|Amb)|NoNewPrivs)", "/proc/self/status"];
        let (_, code, output) = run(&status, Some(901), Some(&sandbox));
        let expected = "Groups:\t950 951 \nCapEff:\t0000000000000400\nCapBnd:\t0000000000000400\n\
                        CapAmb:\t0000000000000400\nNoNewPrivs:\t1\n";
        assert_eq!((code, output.as_str()), (0, expected));
    }

    #[test]
    fn a_sandboxed_child_has_its_own_limited_tmp() {
        if !is_root() {
            return;
        }
        let sandbox = Sandbox { private_tmp: true, ..Sandbox::default() };
        let script = "ls -A /tmp; head -c 65M /dev/zero > /tmp/x; stat -c %s:%a /tmp/x /tmp";
        let (failure, _, output) = run(&["/bin/sh", "-c", script], None, Some(&sandbox));
        assert_eq!(failure, None);
        let expected =
            "head: error writing 'standard output': No space left on device\n67108864:644\n60:1777\n";
        assert_eq!(output, expected);
    }

    #[test]
    fn a_refused_system_call_is_not_permitted() {
        if !is_root() {
            return;
        }
        let sys_admin = 1 << 21;
        let filter = SyscallFilter::allowing(&[]).unwrap();
        let sandbox = Sandbox { capabilities: sys_admin, filter, ..Sandbox::default() };
        let (_, code, output) = run(&["/bin/mount", "-t", "tmpfs", "x", "/mnt"], None, Some(&sandbox));
        assert!(code != 0 && output.contains("permission denied"), "{code} {output}");
    }
}
