//! A process's restrictions: mounts, capabilities and a system call filter, applied between clone3 and execve.
//!
//! The parent allocates the data; the child only makes bare system calls (see [`crate::spawn`]).
#![allow(unsafe_code)]

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::io;
use std::ptr;

use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule,
    TargetArch, sock_filter,
};
use syscalls::{Errno, Sysno, syscall};

/// Capabilities known to Linux 6.12.
const CAPABILITIES: u32 = 41;
/// Options of a private /tmp. It holds scratch files, and its pages cannot be reclaimed.
const TMP: &CStr = c"mode=1777,size=64m,nr_inodes=16k";

/// System calls that change one property of the machine: refused unless a sandbox allows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyscallGroup {
    Clock,
    HostName,
    Modules,
    Mounts,
}

/// Restrictions of a process.
#[derive(Debug, Default)]
pub struct Sandbox {
    /// Capabilities that the process keeps, a bit each; without root they are ambient.
    pub capabilities: u64,
    pub private_tmp: bool,
    /// Default: no system call is refused.
    pub filter: SyscallFilter,
}

/// A compiled seccomp filter.
#[derive(Debug, Default)]
pub struct SyscallFilter(BpfProgram);

impl SyscallGroup {
    const ALL: [Self; 4] = [Self::Clock, Self::HostName, Self::Modules, Self::Mounts];

    fn numbers(self) -> &'static [i64] {
        match self {
            // Not adjtimex: any process may read the clock's state, and writing needs CAP_SYS_TIME.
            Self::Clock => &[libc::SYS_settimeofday, libc::SYS_clock_settime],
            Self::HostName => &[libc::SYS_sethostname, libc::SYS_setdomainname],
            // The other calls of CAP_SYS_MODULE load from memory, which no image verifies, or unload.
            Self::Modules => &[libc::SYS_finit_module],
            Self::Mounts => &[
                libc::SYS_mount,
                libc::SYS_umount2,
                libc::SYS_move_mount,
                libc::SYS_open_tree,
                libc::SYS_fsopen,
                libc::SYS_fsconfig,
                libc::SYS_fsmount,
                libc::SYS_fspick,
                libc::SYS_mount_setattr,
            ],
        }
    }
}

/// System calls that every sandbox refuses: they change the machine in other ways, create or enter namespaces, bypass
/// path lookup, or (`io_uring`) bypass this filter.
const ALWAYS_REFUSED: &[i64] = &[
    libc::SYS_reboot,
    libc::SYS_kexec_load,
    libc::SYS_kexec_file_load,
    libc::SYS_init_module,
    libc::SYS_delete_module,
    libc::SYS_swapon,
    libc::SYS_swapoff,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_iopl,
    #[cfg(target_arch = "x86_64")]
    libc::SYS_ioperm,
    libc::SYS_acct,
    libc::SYS_quotactl,
    libc::SYS_syslog,
    libc::SYS_bpf,
    libc::SYS_perf_event_open,
    libc::SYS_ptrace,
    libc::SYS_process_vm_writev,
    libc::SYS_add_key,
    libc::SYS_request_key,
    libc::SYS_keyctl,
    libc::SYS_userfaultfd,
    libc::SYS_unshare,
    libc::SYS_setns,
    libc::SYS_pivot_root,
    libc::SYS_chroot,
    libc::SYS_open_by_handle_at,
    libc::SYS_io_uring_setup,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
];

/// Flags of clone(2) that create a namespace. A user namespace needs no capability and grants all of them inside,
/// which exposes much more of the kernel.
const NAMESPACES: [i32; 7] = [
    libc::CLONE_NEWNS,
    libc::CLONE_NEWCGROUP,
    libc::CLONE_NEWUTS,
    libc::CLONE_NEWIPC,
    libc::CLONE_NEWUSER,
    libc::CLONE_NEWPID,
    libc::CLONE_NEWNET,
];

impl SyscallFilter {
    /// Refuses [`ALWAYS_REFUSED`], the [`SyscallGroup`]s that are not in `allowed`, and clone(2) with [`NAMESPACES`].
    ///
    /// # Errors
    /// The filter does not compile.
    pub fn allowing(allowed: &[SyscallGroup]) -> io::Result<Self> {
        let refused_groups = SyscallGroup::ALL.iter().filter(|group| !allowed.contains(group));
        let refused = ALWAYS_REFUSED.iter().chain(refused_groups.flat_map(|group| group.numbers()));
        let mut rules: BTreeMap<i64, Vec<SeccompRule>> = refused.map(|call| (*call, Vec::new())).collect();
        let namespaces = NAMESPACES.map(|flag| {
            let flag = u64::from(flag.unsigned_abs());
            let is_set =
                SeccompCondition::new(0, SeccompCmpArgLen::Qword, SeccompCmpOp::MaskedEq(flag), flag)?;
            SeccompRule::new(vec![is_set])
        });
        let namespaces: Result<Vec<_>, _> = namespaces.into_iter().collect();
        rules.insert(libc::SYS_clone, namespaces.map_err(io::Error::other)?);
        let not_permitted = SeccompAction::Errno(libc::EPERM.unsigned_abs());
        let arch = TargetArch::try_from(std::env::consts::ARCH).map_err(io::Error::other)?;
        let program: BpfProgram = SeccompFilter::new(rules, SeccompAction::Allow, not_permitted, arch)
            .and_then(TryInto::try_into)
            .map_err(io::Error::other)?;
        Ok(Self([&without_clone3()?[..], &program].concat()))
    }
}

/// Answers clone3 with `ENOSYS`: its flags are in memory, where no filter can read them. The C libraries then use
/// clone, which has them in a register.
fn without_clone3() -> io::Result<[sock_filter; 3]> {
    // From linux/bpf_common.h.
    const LOAD_WORD: u16 = 0x20;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    let clone3 = u32::try_from(libc::SYS_clone3).map_err(io::Error::other)?;
    let no_such_call = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.unsigned_abs();
    Ok([
        sock_filter { code: LOAD_WORD, jt: 0, jf: 0, k: 0 },
        sock_filter { code: JUMP_IF_EQUAL, jt: 0, jf: 1, k: clone3 },
        sock_filter { code: RETURN, jt: 0, jf: 0, k: no_such_call },
    ])
}

impl Sandbox {
    /// Before the child changes its user: mounts and the capability bounding set.
    ///
    /// # Safety
    /// Only between clone3 and execve: the calling process itself is restricted.
    pub(crate) unsafe fn apply_as_root(&self) -> Result<(), Errno> {
        // SAFETY: bare system calls on numbers and on NUL-terminated texts that `self` owns.
        unsafe {
            self.mount_private_tmp()?;
            self.drop_capabilities()
        }
    }

    /// After the child changed its user: ambient capabilities and the system call filter.
    ///
    /// # Safety
    /// As for [`Self::apply_as_root`]; only execve may follow.
    pub(crate) unsafe fn apply_last(&self, is_root: bool) -> Result<(), Errno> {
        // SAFETY: bare system calls; the kernel copies the filter.
        unsafe {
            if !is_root && self.capabilities != 0 {
                self.keep_capabilities()?;
            }
            // An unprivileged process may install a filter only with this.
            prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0)?;
            if !self.filter.0.is_empty() {
                let len = u16::try_from(self.filter.0.len()).map_err(|_| Errno::E2BIG)?;
                let program = libc::sock_fprog { len, filter: self.filter.0.as_ptr().cast_mut().cast() };
                syscall!(Sysno::seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const program)?;
            }
            Ok(())
        }
    }

    unsafe fn mount_private_tmp(&self) -> Result<(), Errno> {
        if !self.private_tmp {
            return Ok(());
        }
        // SAFETY: see `apply_as_root`.
        unsafe {
            // Slave: mounts of the machine appear here, and mounts made here do not appear on the machine.
            syscall!(Sysno::unshare, libc::CLONE_NEWNS)?;
            mount(c"none", c"/", None, libc::MS_REC | libc::MS_SLAVE, None)?;
            mount(c"tmpfs", c"/tmp", Some(c"tmpfs"), libc::MS_NOSUID | libc::MS_NODEV, Some(TMP))
        }
    }

    unsafe fn drop_capabilities(&self) -> Result<(), Errno> {
        // SAFETY: prctl with numbers.
        unsafe {
            for capability in (0..CAPABILITIES).filter(|bit| self.capabilities >> bit & 1 == 0) {
                prctl(libc::PR_CAPBSET_DROP, capability, 0)?;
            }
            // Otherwise setuid would clear all capabilities.
            if self.capabilities != 0 {
                prctl(libc::PR_SET_KEEPCAPS, 1, 0)?;
            }
            Ok(())
        }
    }

    unsafe fn keep_capabilities(&self) -> Result<(), Errno> {
        // From linux/capability.h: version 3 has two structures of 32 bits each.
        const VERSION_3: u32 = 0x2008_0522;
        #[allow(clippy::cast_possible_truncation, reason = "splits into halves")]
        let [low, high] = {
            let known = self.capabilities & ((1 << CAPABILITIES) - 1);
            [known as u32, (known >> 32) as u32]
        };
        let header = [VERSION_3, 0];
        let sets = [low, low, low, high, high, high];
        // SAFETY: the kernel reads two and six words; prctl takes numbers.
        unsafe {
            syscall!(Sysno::capset, header.as_ptr(), sets.as_ptr())?;
            for bit in (0..CAPABILITIES).filter(|bit| self.capabilities >> bit & 1 == 1) {
                prctl(libc::PR_CAP_AMBIENT, libc::PR_CAP_AMBIENT_RAISE.unsigned_abs(), bit)?;
            }
            Ok(())
        }
    }
}

unsafe fn prctl(option: i32, first: u32, second: u32) -> Result<(), Errno> {
    // SAFETY: prctl with numbers.
    unsafe { syscall!(Sysno::prctl, option, first, second, 0, 0) }.map(drop)
}

unsafe fn mount(
    source: &CStr,
    target: &CStr,
    kind: Option<&CStr>,
    flags: u64,
    data: Option<&CStr>,
) -> Result<(), Errno> {
    let [kind, data] = [kind, data].map(|text| text.map_or(ptr::null(), CStr::as_ptr));
    // SAFETY: NUL-terminated texts, or NULL where mount(2) allows it.
    unsafe { syscall!(Sysno::mount, source.as_ptr(), target.as_ptr(), kind, flags, data) }.map(drop)
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::thread;

    use super::*;

    /// Calls `call` in a thread with this filter, which ends with the thread.
    fn filtered<A: Send + 'static>(allowed: &[SyscallGroup], call: impl FnOnce() -> A + Send + 'static) -> A {
        let sandbox = Sandbox { filter: SyscallFilter::allowing(allowed).unwrap(), ..Sandbox::default() };
        let thread = thread::spawn(move || {
            // SAFETY: restricts this thread only.
            unsafe { sandbox.apply_last(true) }.unwrap();
            call()
        });
        thread.join().unwrap()
    }

    /// The error of a system call with arguments that the kernel refuses anyway.
    macro_rules! error_of {
        ($($argument:expr),*) => {
            // SAFETY: numbers and NULL, which the filter or the kernel refuses.
            unsafe { syscall!($($argument),*) }.unwrap_err()
        };
    }

    #[test]
    fn a_sandboxed_process_cannot_create_or_enter_a_namespace_or_use_io_uring() {
        filtered(&SyscallGroup::ALL, || {
            for namespace in NAMESPACES {
                // The kernel itself answers EINVAL: CLONE_SIGHAND needs CLONE_VM.
                let flags = namespace | libc::CLONE_SIGHAND;
                assert_eq!(error_of!(Sysno::clone, flags, 0, 0, 0, 0), Errno::EPERM, "{namespace:x}");
            }
            assert_eq!(error_of!(Sysno::clone, libc::CLONE_SIGHAND, 0, 0, 0, 0), Errno::EINVAL);
            assert_eq!(error_of!(Sysno::clone3, 0, 0), Errno::ENOSYS);
            assert_eq!(error_of!(Sysno::unshare, u32::MAX), Errno::EPERM);
            assert_eq!(error_of!(Sysno::setns, u32::MAX, 0), Errno::EPERM);
            assert_eq!(error_of!(Sysno::io_uring_setup, 0, 0), Errno::EPERM);
        });
    }

    #[test]
    fn a_sandboxed_process_can_start_threads_and_children() {
        let started = filtered(&[], || {
            let child = Command::new("/bin/sh").args(["-c", "/bin/true | /bin/true"]).status().unwrap();
            thread::spawn(|| 7).join().unwrap() == 7 && child.success()
        });
        assert!(started);
    }

    #[test]
    fn only_allowed_groups_of_system_calls_reach_the_kernel() {
        let ask = || {
            // A clock that does not exist, and a flag that umount2(2) does not know.
            (error_of!(Sysno::clock_settime, 99, 0), error_of!(Sysno::umount2, 0, u32::MAX))
        };
        assert_eq!(filtered(&[], ask), (Errno::EPERM, Errno::EPERM));
        assert_eq!(filtered(&[SyscallGroup::Mounts], ask), (Errno::EPERM, Errno::EINVAL));
        assert_ne!(filtered(&[SyscallGroup::Clock], ask).0, Errno::EPERM);
        // Reading the clock's state needs no permission.
        assert_eq!(filtered(&[], || error_of!(Sysno::adjtimex, 0)), Errno::EFAULT);
    }
}
