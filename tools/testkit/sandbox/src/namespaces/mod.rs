//! Creates and joins the Linux namespaces of a sandbox.

pub(crate) mod capabilities;
pub(crate) mod network;
pub mod node_root;
pub(crate) mod pid_offset;
pub(crate) mod probe;

use std::fmt::Display;
use std::fs::{self, File};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use rustix::system::sethostname;
use rustix::thread::{
    LinkNameSpaceType, ThreadNameSpaceType, UnshareFlags, move_into_link_name_space,
    move_into_thread_name_spaces,
};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_tree::to_pid;
use uo2cb_sys::procfs;

use self::probe::{Denial, Needs, Step};
use crate::config::{Net, Sandbox};
use crate::support::unshare::{IdMaps, started_by_root, unshare};

/// How long to wait for another sandbox that is still creating its namespaces.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The namespace types in which a sandbox may differ from the caller, with their names in `/proc/PID/ns`.
const NAMESPACES: [(&str, ThreadNameSpaceType); 6] = [
    ("user", ThreadNameSpaceType::USER),
    ("ipc", ThreadNameSpaceType::INTER_PROCESS_COMMUNICATION),
    ("uts", ThreadNameSpaceType::HOST_NAME_AND_NIS_DOMAIN_NAME),
    ("net", ThreadNameSpaceType::NETWORK),
    ("pid", ThreadNameSpaceType::PROCESS_ID),
    ("time", ThreadNameSpaceType::TIME),
];

/// Enters the namespaces of the running sandbox whose init is `init`, except for its mounts. Returns the function with which a child enters
/// those too. The parent needs the host's /proc, to find out who sends its signals.
pub(crate) fn join(init: Pid) -> io::Result<impl FnOnce() -> io::Result<()>> {
    let process = pidfd_open(init, PidfdFlags::empty())?;
    let mut differing = ThreadNameSpaceType::empty();
    for (name, kind) in NAMESPACES {
        // setns(2) fails for a user namespace that the caller is already in. A type that the kernel lacks is equal too.
        differing.set(kind, namespace("self", name) != namespace(init, name));
    }
    move_into_thread_name_spaces(process.as_fd(), differing)?;
    Ok(move || Ok(move_into_thread_name_spaces(process.as_fd(), ThreadNameSpaceType::MOUNT)?))
}

/// Enters a new user namespace, in which this process is root. The same unshare(2) call also creates the
/// namespaces in `others`. Must be called while the process is single-threaded.
pub fn enter_user(others: UnshareFlags) -> io::Result<()> {
    let id_maps = IdMaps::of_this_process();
    started_by_root();
    unshare(UnshareFlags::NEWUSER | others)?;
    Ok(id_maps.write()?)
}

/// Creates an IPC namespace. It exists as long as the returned descriptor is open or a process is inside it.
pub fn create_ipc() -> io::Result<File> {
    // Use a temporary thread, so that the calling thread keeps its namespace.
    let create = || {
        unshare(UnshareFlags::NEWIPC)?;
        File::open("/proc/thread-self/ns/ipc")
    };
    let thread = thread::Builder::new().name("ipc-namespace".into()).spawn(create)?;
    thread.join().unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
}

/// Creates PID and time namespaces for this process's children, entering a user namespace first if necessary.
/// Returns the network namespace that the children must join, if any.
pub(crate) fn prepare(sandbox: &Sandbox) -> Result<Option<File>, CommandError> {
    // Init cannot read this value itself.
    pid_offset::host_pid_max();

    let other = match &sandbox.net {
        Net::OfProcess(pid) => Some(open_namespaces(*pid)?),
        Net::Private | Net::Host | Net::Entered => None,
    };

    let result = match &other {
        _ if !Needs::of(sandbox).user_namespace() => unshare(UnshareFlags::NEWPID).map_err(io::Error::from),
        // A network namespace can be joined only from the user namespace that owns it.
        Some((user, _)) => move_into_link_name_space(user.as_fd(), Some(LinkNameSpaceType::User))
            .and_then(|()| unshare(UnshareFlags::NEWPID))
            .map_err(io::Error::from),
        None => enter_user(UnshareFlags::NEWPID),
    };
    result.map_err(|error| creation_error(&error))?;

    sandbox.boot.unshare_time_namespace();
    Ok(other.map(|(_, net)| net))
}

/// Opens the user and network namespaces of the process whose network the sandbox joins.
fn open_namespaces(pid: u32) -> Result<(File, File), CommandError> {
    let target = wait_for_network(pid);
    if shares_our_network(target) {
        return Err(CommandError::usage(format!(
            "--net {pid}: that process is in the same network namespace as this command; \
             pass the pid of the `uo2cb run` process itself, or use --net host"
        )));
    }
    let open = |name: &str| File::open(format!("/proc/{target}/ns/{name}"));
    let found = open("user").and_then(|user| Ok((user, open("net")?)));
    found.map_err(|error| {
        CommandError::new(format!("--net {pid}: cannot open the network namespace of that process: {error}"))
    })
}

/// Returns the process that has the network of `pid`. For a `uo2cb run` process, this is the sandbox's init, which
/// may not exist yet. Returns `pid` itself if it runs another program, if it exits, or if the wait times out.
fn wait_for_network(pid: u32) -> u32 {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    while namespace(pid, "mnt").is_some() && Instant::now() < deadline {
        // A shell returns `$!` before its child calls execve(2). That call empties `cmdline` before it clears the
        // flag, and fills it later, so the flag must be read first.
        let is_fork = to_pid(pid).is_some_and(procfs::is_fork_without_exec);
        let cmdline = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let is_starting = (is_fork || cmdline.is_empty()) && shares_our_network(pid);

        if cmdline.split(|byte| *byte == 0).nth(1) == Some(b"run") {
            if let Some(init) = find_init(pid) {
                return init;
            }
        } else if !is_starting {
            break;
        }
        thread::sleep(JOIN_POLL_INTERVAL);
    }
    pid
}

/// Returns the init process of the sandbox whose parent process is `parent`, if init has created its namespaces.
fn find_init(parent: u32) -> Option<u32> {
    let differs = |child: u32, kind: &str| {
        namespace(child, kind).is_some_and(|inside| Some(inside) != namespace(parent, kind))
    };

    // Init is not the only child with its own mount namespace: an earlier child tests whether namespaces work.
    let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?;
    let mut children = children.split_whitespace().filter_map(|child| child.parse().ok());
    children.find(|child| differs(*child, "pid") && differs(*child, "mnt"))
}

fn shares_our_network(pid: u32) -> bool {
    namespace(pid, "net").is_some_and(|theirs| Some(theirs) == namespace("self", "net"))
}

/// Identifies a namespace of a process. Returns `None` if the process has exited or may not be inspected.
fn namespace(process: impl Display, kind: &str) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{process}/ns/{kind}")).ok()
}

/// Creates or joins the network, mount, UTS and IPC namespaces. Called in the sandbox's init process.
pub(crate) fn enter(sandbox: &Sandbox, net: Option<&File>, ipc: bool) -> io::Result<()> {
    // Set up the network before creating the mount namespace. Another sandbox may be polling `find_init`.
    // As soon as it sees the new mount namespace, it assumes that this network is ready.
    if let Some(net) = net {
        move_into_link_name_space(net.as_fd(), Some(LinkNameSpaceType::Network))?;
    }
    if sandbox.net == Net::Private {
        unshare(UnshareFlags::NEWNET)?;
        network::configure(network::address(sandbox))?;
    }
    let mut flags = UnshareFlags::NEWNS | UnshareFlags::NEWUTS;
    flags.set(UnshareFlags::NEWIPC, ipc);
    unshare(flags)?;
    if let Some(name) = &sandbox.hostname {
        sethostname(name.as_bytes()).map_err(|errno| io::Error::other(Step::Hostname.denied(errno)))?;
    }

    // A lab may have been started although its commands can have no sandbox. Name the call that they lack.
    probe::check_mount_calls().map_err(io::Error::other)
}

pub(crate) fn creation_error(error: &io::Error) -> CommandError {
    CommandError::new(format!("run: {}", explain_error(error)))
}

/// Explains why this user cannot create namespaces, and how to fix that.
pub fn explain_error(error: &io::Error) -> String {
    if Errno::from_io_error(error).is_some_and(probe::is_resource_shortage) {
        return format!("cannot set up the namespaces: {error}");
    }

    match error.get_ref().and_then(|inner| inner.downcast_ref::<Denial>()) {
        Some(denial) => denial.explain(),
        None => format!("cannot create namespaces ({error}); {}", probe::user_namespace_remedy()),
    }
}
