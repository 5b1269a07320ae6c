//! Imitates the limits of CI jobs that have no privileges. It does not imitate AppArmor, Yama, a masked /proc, or a
//! container's own PID and network namespaces.

use std::ffi::CStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use libc::{BPF_JEQ, BPF_JSET, c_long, sock_filter};
use rustix::fs::{CWD, FileType, Mode, chmod, makedev, mkdir, mknodat, symlink};
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_change};
use rustix::process::{Gid, Uid};
use rustix::thread::{self, CapabilitySet, UnshareFlags};

/// A kind of CI job.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Restriction {
    /// An ordinary user in a default container, which has no /dev/fuse, namespaces, mounts or io_uring.
    Container,
    /// Root in such a container, with its usual capabilities.
    ContainerRoot,
    /// An ordinary user on stock Ubuntu 24.04: fusermount3 works, but user namespaces do not.
    NoUserNamespaces,
}

/// The calls that Docker's default seccomp profile denies, as far as uo2cb and its tests make them.
const DENIED_IN_CONTAINER: [c_long; 18] = [
    libc::SYS_unshare,
    libc::SYS_setns,
    libc::SYS_sethostname,
    libc::SYS_mount,
    libc::SYS_umount2,
    libc::SYS_pivot_root,
    libc::SYS_open_tree,
    libc::SYS_move_mount,
    libc::SYS_mount_setattr,
    libc::SYS_fsopen,
    libc::SYS_fspick,
    libc::SYS_io_uring_setup,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    libc::SYS_pidfd_getfd,
    libc::SYS_kcmp,
    libc::SYS_reboot,
    libc::SYS_userfaultfd,
];

const CONTAINER_CAPABILITIES: CapabilitySet = CapabilitySet::CHOWN
    .union(CapabilitySet::DAC_OVERRIDE)
    .union(CapabilitySet::FOWNER)
    .union(CapabilitySet::FSETID)
    .union(CapabilitySet::KILL)
    .union(CapabilitySet::SETGID)
    .union(CapabilitySet::SETUID)
    .union(CapabilitySet::SETPCAP)
    .union(CapabilitySet::NET_BIND_SERVICE)
    .union(CapabilitySet::NET_RAW)
    .union(CapabilitySet::SYS_CHROOT);

impl Restriction {
    /// Makes `command` and its descendants run with this restriction. Only root can start such a command. It runs
    /// with the given user and group IDs, unless the restriction is [`ContainerRoot`](Self::ContainerRoot).
    pub fn apply(self, command: &mut Command, (uid, gid): (u32, u32)) -> &mut Command {
        let filter = self.filter();
        let restrict = move || {
            if self != Self::NoUserNamespaces {
                use_minimal_dev()?;
                for capability in (CapabilitySet::all() - CONTAINER_CAPABILITIES).iter() {
                    // An old kernel does not know all capabilities.
                    let _ = thread::remove_capability_from_bounding_set(capability);
                }
                thread::set_no_new_privs(true)?;
            }
            install(&filter)?;

            if self != Self::ContainerRoot {
                let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
                thread::set_thread_groups(&[])?;
                thread::set_thread_res_gid(gid, gid, gid)?;
                thread::set_thread_res_uid(uid, uid, uid)?;
            }
            Ok(())
        };
        // SAFETY: between fork and exec, the closure only makes system calls.
        unsafe { command.pre_exec(restrict) }
    }

    fn filter(self) -> Vec<sock_filter> {
        // The flags of clone3(2) are out of a filter's reach. The C library then uses clone(2).
        let mut program = deny(libc::SYS_clone3, None, libc::ENOSYS);
        if self == Self::NoUserNamespaces {
            for call in [libc::SYS_clone, libc::SYS_unshare] {
                program.extend(deny(call, Some((0, libc::CLONE_NEWUSER)), libc::EPERM));
            }
        } else {
            let namespaces =
                libc::CLONE_NEWUSER | libc::CLONE_NEWNS | libc::CLONE_NEWNET | libc::CLONE_NEWPID;
            program.extend(deny(libc::SYS_clone, Some((0, namespaces)), libc::EPERM));
            for call in DENIED_IN_CONTAINER {
                program.extend(deny(call, None, libc::EPERM));
            }
        }
        program.push(statement(libc::BPF_RET, libc::SECCOMP_RET_ALLOW));
        program
    }
}

/// Makes one system call fail with EPERM for `command` and its descendants. Any user can do this.
pub fn deny_call(command: &mut Command, call: c_long) -> &mut Command {
    deny_calls(command, [call], libc::EPERM)
}

/// Like [`deny_call`], for several calls and any errno.
pub fn deny_calls(
    command: &mut Command,
    calls: impl IntoIterator<Item = c_long>,
    errno: i32,
) -> &mut Command {
    restrict_calls(command, calls.into_iter().flat_map(|call| deny(call, None, errno)).collect())
}

/// Makes seccomp(2) reject a filter with a listener, as Linux before 5.0 does.
pub fn deny_seccomp_listener(command: &mut Command) -> &mut Command {
    let flag = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER as i32;
    restrict_calls(command, deny(libc::SYS_seccomp, Some((1, flag)), libc::EINVAL))
}

/// Makes seccomp(2) reject every flag.
pub fn deny_seccomp_flags(command: &mut Command) -> &mut Command {
    restrict_calls(command, deny(libc::SYS_seccomp, Some((1, !0)), libc::EINVAL))
}

/// Makes the ptrace(2) requests that set registers succeed without effect. A tracer then changes no call.
pub fn ignore_register_changes(command: &mut Command) -> &mut Command {
    const PTRACE_SETREGS: u32 = 13;
    const PTRACE_SETREGSET: u32 = 0x4205;
    let ignore = |request| deny_if(libc::SYS_ptrace, Some((0, BPF_JEQ, request)), 0);
    restrict_calls(command, [ignore(PTRACE_SETREGS), ignore(PTRACE_SETREGSET)].concat())
}

/// Gives `command` a seccomp listener that intercepts nothing. It lasts while `command` keeps the inherited descriptor.
pub fn add_seccomp_listener(command: &mut Command) -> &mut Command {
    let listen = || {
        thread::set_no_new_privs(true)?;
        let filter = [statement(libc::BPF_RET, libc::SECCOMP_RET_ALLOW)];
        let listener = install_with_flags(&filter, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER)?;
        // SAFETY: the call takes no pointers.
        unsafe { libc::fcntl(listener as i32, libc::F_SETFD, 0) };
        Ok(())
    };
    // SAFETY: between fork and exec, the closure only makes system calls.
    unsafe { command.pre_exec(listen) }
}

fn restrict_calls(command: &mut Command, mut filter: Vec<sock_filter>) -> &mut Command {
    filter.push(statement(libc::BPF_RET, libc::SECCOMP_RET_ALLOW));
    let restrict = move || {
        thread::set_no_new_privs(true)?;
        install(&filter)
    };
    // SAFETY: between fork and exec, the closure only makes system calls.
    unsafe { command.pre_exec(restrict) }
}

fn statement(code: u32, operand: u32) -> sock_filter {
    sock_filter { code: code as u16, jt: 0, jf: 0, k: operand }
}

/// The instructions that make a call fail. With `flags`, it fails only if the argument with that index has one of them.
fn deny(call: c_long, flags: Option<(u32, i32)>, errno: i32) -> Vec<sock_filter> {
    deny_if(call, flags.map(|(index, flags)| (index, BPF_JSET, flags as u32)), errno)
}

/// `condition` has the index of an argument, a comparison and its operand.
fn deny_if(call: c_long, condition: Option<(u32, u32, u32)>, errno: i32) -> Vec<sock_filter> {
    const NUMBER_OFFSET: u32 = 0;
    const FIRST_ARGUMENT_OFFSET: u32 = 16;
    let load = |offset| statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset);
    let unless = |comparison, operand, skip| sock_filter {
        jf: skip,
        ..statement(libc::BPF_JMP | comparison, operand)
    };

    let mut program =
        vec![load(NUMBER_OFFSET), unless(BPF_JEQ, call as u32, if condition.is_some() { 3 } else { 1 })];
    if let Some((index, comparison, operand)) = condition {
        program.extend([load(FIRST_ARGUMENT_OFFSET + 8 * index), unless(comparison, operand, 1)]);
    }
    program.push(statement(libc::BPF_RET, libc::SECCOMP_RET_ERRNO | errno as u32));
    program
}

fn install(filter: &[sock_filter]) -> io::Result<()> {
    install_with_flags(filter, libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW).map(drop)
}

fn install_with_flags(filter: &[sock_filter], flags: libc::c_ulong) -> io::Result<c_long> {
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    // SAFETY: the kernel only reads `program`, whose length matches the slice.
    match unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &program) } {
        -1 => Err(io::Error::last_os_error()),
        result => Ok(result),
    }
}

/// Enters a new mount namespace, whose /dev has only a container's devices.
fn use_minimal_dev() -> io::Result<()> {
    const DEVICES: [(&CStr, u32, u32); 6] = [
        (c"/dev/null", 1, 3),
        (c"/dev/zero", 1, 5),
        (c"/dev/full", 1, 7),
        (c"/dev/random", 1, 8),
        (c"/dev/urandom", 1, 9),
        (c"/dev/tty", 5, 0),
    ];
    const LINKS: [(&CStr, &CStr); 5] = [
        (c"pts/ptmx", c"/dev/ptmx"),
        (c"/proc/self/fd", c"/dev/fd"),
        (c"fd/0", c"/dev/stdin"),
        (c"fd/1", c"/dev/stdout"),
        (c"fd/2", c"/dev/stderr"),
    ];

    // SAFETY: only `CLONE_FILES` makes this call unsafe.
    unsafe { thread::unshare_unsafe(UnshareFlags::NEWNS) }?;
    mount_change(c"/", MountPropagationFlags::REC | MountPropagationFlags::DOWNSTREAM)?;
    mount(c"tmpfs", c"/dev", c"tmpfs", MountFlags::NOSUID, c"mode=755")?;
    for (path, major, minor) in DEVICES {
        mknodat(CWD, path, FileType::CharacterDevice, Mode::empty(), makedev(major, minor))?;
        chmod(path, Mode::from_raw_mode(0o666))?;
    }
    for (target, path) in LINKS {
        symlink(target, path)?;
    }

    mkdir(c"/dev/pts", Mode::RWXU)?;
    mount(c"devpts", c"/dev/pts", c"devpts", MountFlags::empty(), c"newinstance,ptmxmode=666")?;
    mkdir(c"/dev/shm", Mode::RWXU)?;
    Ok(mount(c"shm", c"/dev/shm", c"tmpfs", MountFlags::NOEXEC, c"size=64m,mode=1777")?)
}
