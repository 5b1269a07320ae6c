//! The guest's init process. It waits for its identity from the host, assembles the root file system and
//! starts the agent.

use std::ffi::CString;
use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{IFlags, ioctl_setflags};
use rustix::mount::{MountFlags, mount, mount_move};
use rustix::system::{RebootCommand, init_module, reboot};
use rustix::time::{ClockId, clock_settime};
use uo2cb_lan::netns::{raise_loopback, set_up_interface};

use super::agent::{USERS_CGROUP, serve};
use super::shared_dirs::{EXCLUSIVE_FLAGS, Shares};
use crate::guest_modules;
use crate::host_guest_protocol::{Port, kind};
use crate::host_requests::GuestConfig;

/// The initramfs directory that holds the kernel modules. Their names sort in load order.
pub(crate) const MODULES_DIR: &str = "modules";
/// The prefix of the console line that reports why the guest failed.
pub(crate) const ERROR_PREFIX: &str = "uo2cb: ";
const PORT_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the guest sends `BOOTED` until it receives its identity. The frame is repeated because the host
/// takes a snapshot after the first one, and each clone must announce itself too.
const ANNOUNCE_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };

/// If this program was started as PID 1 of a [`Machine`](crate::Machine), runs the guest's init process and
/// never returns. Otherwise does nothing. Call this first in `main`.
pub fn run_if_guest_init() {
    if std::process::id() != 1 || std::env::args_os().next().is_none_or(|name| name != "/init") {
        return;
    }
    // SAFETY: the process is single-threaded.
    match boot().map(|booted| (booted, unsafe { libc::fork() })) {
        Ok(((port, shares, sockets), 0)) => {
            let Err(error) = serve(port, shares, sockets);
            println!("{ERROR_PREFIX}{error}");
        }
        // PID 1 also reaps orphaned processes. It must not exit before the agent does.
        // SAFETY: wait(2) accepts a null status pointer.
        Ok((_, agent)) => while unsafe { libc::wait(std::ptr::null_mut()) } != agent {},
        Err(error) => println!("{ERROR_PREFIX}{error}"),
    }
    // QEMU exits when the guest reboots.
    let _ = reboot(RebootCommand::Restart);
}

/// Returns the port to the host, the shared directories and the paths of the forwarded host sockets.
fn boot() -> io::Result<(Port, Shares, Vec<PathBuf>)> {
    load_modules()?;
    fs::remove_file("/init")?;
    let index_dir = guest_modules::open_index_dir();
    mount_fs("devtmpfs", "/dev", "devtmpfs", MountFlags::empty(), "")?;
    let port = open_port()?;

    // The snapshot is taken here, so all earlier steps are common to all clones.
    let GuestConfig { identity, shared_dirs, cache, now, seed } = wait_for_identity(&port)?;
    let now = Timespec { tv_sec: now.as_secs() as i64, tv_nsec: now.subsec_nanos().into() };
    clock_settime(ClockId::Realtime, now)?;
    reseed_rng(&seed)?;

    let shares = mount_root(cache)?;
    if let Some(index_dir) = &index_dir {
        guest_modules::install(index_dir)?;
    }
    for dir in &shared_dirs {
        let result = shares.share(Path::new(dir));
        result.map_err(|error| io::Error::other(format!("{}: {error}", Path::new(dir).display())))?;
    }
    for dir in &identity.private_dirs {
        mount_fs("own", dir, "tmpfs", MountFlags::empty(), "mode=700")?;
    }
    if let Some(dir) = &identity.mount_point {
        make_unwritable(dir)?;
    }

    // Errors in the next steps are ignored, because the guest is usable without them.
    let _ = raise_loopback();
    let hostname = identity.hostname.map(String::into_bytes);
    let hostname = hostname.unwrap_or_else(|| fs::read("/etc/hostname").unwrap_or_default());
    let _ = fs::write("/proc/sys/kernel/hostname", hostname);
    let _ = ensure_shadow_file();

    if let Some(node) = identity.node {
        set_up_interface(node)?;
    }
    for (path, content) in identity.files {
        let written = create_file(&path, &content);
        written.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
    }
    Ok((port, shares, identity.sockets))
}

/// Prefers the immutable flag to a mount, because scripts use mountpoint(1) to decide whether to mount there. The root
/// file system has that flag since Linux 6.0.
fn make_unwritable(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    if ioctl_setflags(File::open(dir)?, IFlags::IMMUTABLE).is_ok() {
        return Ok(());
    }
    mount_fs("unmounted", dir, "tmpfs", MountFlags::RDONLY, "")
}

/// Loads the kernel modules of the initramfs, and removes their files.
fn load_modules() -> io::Result<()> {
    // The directory is missing if the kernel has all drivers built in.
    if !fs::exists(MODULES_DIR)? {
        return Ok(());
    }

    let mut modules: Vec<_> = fs::read_dir(MODULES_DIR)?.flatten().map(|entry| entry.path()).collect();
    modules.sort();

    for module in &modules {
        let loaded = init_module(&fs::read(module)?, c"");
        loaded.map_err(|errno| io::Error::other(format!("{}: {errno}", module.display())))?;
        // Free the memory that the initramfs files occupy.
        fs::remove_file(module)?;
    }
    fs::remove_dir(MODULES_DIR)
}

/// Creates a file and its parent directories. A script is made executable.
fn create_file(path: &Path, content: &str) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
    if !content.starts_with("#!") {
        return fs::write(path, content);
    }

    // Remove the old file first. It comes from the host's root and may be a symlink, whose target must not be
    // overwritten.
    let _ = fs::remove_file(path);
    fs::write(path, content)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
}

/// The port appears shortly after its driver has been loaded.
fn open_port() -> io::Result<Port> {
    let deadline = Instant::now() + PORT_TIMEOUT;
    while Instant::now() < deadline {
        let mut names = fs::read_dir("/dev")?.flatten().map(|entry| entry.file_name());
        if let Some(name) = names.find(|name| name.as_bytes().starts_with(b"vport")) {
            return Ok(Port::new(File::options().read(true).write(true).open(Path::new("/dev").join(name))?));
        }
        thread::sleep(Duration::from_millis(5));
    }
    Err(io::Error::other(
        "no virtio-serial port found; build the kernel with CONFIG_VIRTIO_PCI and CONFIG_VIRTIO_CONSOLE",
    ))
}

fn wait_for_identity(port: &Port) -> io::Result<GuestConfig> {
    loop {
        port.send(0, kind::BOOTED, &[])?;
        if poll(&mut [PollFd::new(port, PollFlags::IN)], Some(&ANNOUNCE_INTERVAL))? > 0 {
            return Ok(serde_json::from_slice(&port.receive()?.2)?);
        }
    }
}

/// Without reseeding, all clones of a snapshot would produce the same random numbers.
fn reseed_rng(seed: &[u8; 32]) -> io::Result<()> {
    /// `struct rand_pool_info` from random(4), which also describes the two ioctls below.
    #[repr(C)]
    struct Entropy {
        bits: libc::c_int,
        bytes: libc::c_int,
        seed: [u8; 32],
    }
    const RNDADDENTROPY: libc::Ioctl = 0x4008_5203_u32 as libc::Ioctl;
    const RNDRESEEDCRNG: libc::Ioctl = 0x5207;
    let entropy = Entropy { bits: 256, bytes: 32, seed: *seed };
    let random = File::options().write(true).open("/dev/urandom")?;
    // SAFETY: the first ioctl reads one `rand_pool_info`, and the second takes no argument.
    let done = unsafe {
        libc::ioctl(random.as_raw_fd(), RNDADDENTROPY, &raw const entropy)
            | libc::ioctl(random.as_raw_fd(), RNDRESEEDCRNG)
    };
    if done < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Switches to an overlay of the host's root file system. Changes stay in the guest's memory. The returned
/// `Shares` can mount directories whose changes do reach the host.
fn mount_root(cache: bool) -> io::Result<Shares> {
    // The 9p mount options. With `SHARED`, the guest sees changes on the host immediately. With `CACHED`, it
    // sees them only after `Shares::drop_dentry_cache`.
    const SHARED: &str = "trans=virtio,version=9p2000.L,msize=262144";
    const CACHED: &str = "trans=virtio,version=9p2000.L,msize=262144,cache=loose";
    mount_fs("host", "/host", "9p", MountFlags::RDONLY, CACHED)?;
    mount_fs("folders", "/folders", "9p", MountFlags::empty(), if cache { CACHED } else { SHARED })?;
    mount_fs("exclusive", "/exclusive", "9p", EXCLUSIVE_FLAGS, &format!("{SHARED},cache=mmap"))?;
    let shares = Shares::new("/folders", "/exclusive", "/host")?;

    mount_fs("memory", "/memory", "tmpfs", MountFlags::empty(), "mode=755")?;
    fs::create_dir("/memory/changes")?;
    fs::create_dir("/memory/work")?;
    let layers = "lowerdir=/host,upperdir=/memory/changes,workdir=/memory/work";
    mount_fs("root", "/root", "overlay", MountFlags::empty(), layers)?;

    std::env::set_current_dir("/root")?;
    mount_move(".", "/")?;
    std::os::unix::fs::chroot(".")?;
    std::env::set_current_dir("/")?;

    mount_system_dirs()?;
    Ok(shares)
}

/// Sets up /proc, /sys, /dev and /run in the new root.
fn mount_system_dirs() -> io::Result<()> {
    for (kind, mount_point, options) in [
        ("proc", "/proc", ""),
        ("sysfs", "/sys", ""),
        ("devtmpfs", "/dev", ""),
        ("devpts", "/dev/pts", "mode=620,ptmxmode=666"),
        ("tmpfs", "/dev/shm", ""),
        ("tmpfs", "/run", "mode=755"),
        ("cgroup2", "/sys/fs/cgroup", ""),
        ("configfs", "/sys/kernel/config", ""),
        ("debugfs", "/sys/kernel/debug", ""),
    ] {
        mount_fs(kind, mount_point, kind, MountFlags::empty(), options)?;
    }

    fs::create_dir(USERS_CGROUP)?;
    for (target, name) in [("/proc/self/fd", "fd"), ("fd/0", "stdin"), ("fd/1", "stdout"), ("fd/2", "stderr")]
    {
        std::os::unix::fs::symlink(target, Path::new("/dev").join(name))?;
    }
    // Programs expect /run/lock to exist.
    let _ = fs::create_dir("/run/lock");
    Ok(())
}

fn mount_fs(
    source: &str,
    mount_point: impl AsRef<Path>,
    kind: &str,
    flags: MountFlags,
    options: &str,
) -> io::Result<()> {
    let mount_point = mount_point.as_ref();
    let options = CString::new(options)?;
    let mounted = fs::create_dir_all(mount_point)
        .and_then(|()| Ok(mount(source, mount_point, kind, flags, &*options)?));
    mounted.map_err(|error| {
        io::Error::other(format!("cannot mount {kind} at {}: {error}", mount_point.display()))
    })
}

/// Replaces an unreadable /etc/shadow with a stub. The file is unreadable if an unprivileged user runs the
/// VM. Even root needs a readable /etc/shadow to switch to another user.
fn ensure_shadow_file() -> io::Result<()> {
    if fs::read("/etc/shadow").is_err() {
        let users = fs::read_to_string("/etc/passwd")?;
        let names = users.lines().filter_map(|line| line.split(':').next());
        let _ = fs::remove_file("/etc/shadow");
        fs::write("/etc/shadow", names.map(|name| format!("{name}:*:::::::\n")).collect::<String>())?;
    }
    Ok(())
}
