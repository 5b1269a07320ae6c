//! Runs a command in the sandbox of a lab node, which already exists.
//!
//! The parent process enters the sandbox's namespaces. Its child supervises the command in the place of init.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::{CWD, OFlags};
use rustix::io::Errno;
use rustix::process::{Pid, WaitOptions, fchdir, getpid, set_child_subreaper, wait};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::{process_tree, statx};

use super::init::{wait_for_command, with_standard_umask};
use super::parent::Parent;
use super::parent_link::{Message, ParentLink};
use super::user_command;
use crate::config::Environment;
use crate::config::device::Device;
use crate::disks::{self, Disk, plug};
use crate::leases::{Kind, Leases, Records};
use crate::namespaces::{self, capabilities};
use crate::rootfs::command_paths::{CommandPaths, clone_host_mount};
use crate::rootfs::new_files::WorkingDir;
use crate::support::background::{detach_from_caller, fork_to_background};
use crate::support::errors::sandbox_error;

/// How a command runs on a lab node.
#[derive(Debug)]
pub struct NodeCommand {
    /// The node's daemon. The command is killed when it exits.
    pub daemon: ProcessHandle,
    /// The init of the node's sandbox.
    pub init: Pid,
    /// The directory of the node's lab.
    pub lab_dir: PathBuf,
    /// The disks that the node has until the command exits.
    pub devices: Vec<Device>,
    /// The canonical paths of `--share`.
    pub shared_paths: Vec<PathBuf>,
    /// Additional environment variables.
    pub environment: Environment,
    /// Whether the command's children and shared paths last until the node goes down, instead of ending with it.
    pub is_lasting: bool,
    /// Whether the node uses the host's network, which its commands must not reconfigure.
    pub has_host_network: bool,
}

/// What a command brings along from the host.
struct Additions {
    paths: CommandPaths,
    disks: Vec<Disk>,
    /// A detached mount of each disk's source.
    sources: Vec<OwnedFd>,
    cwd: (io::Result<PathBuf>, rustix::io::Result<OwnedFd>),
}

impl NodeCommand {
    /// Runs the command, and ends as [`Sandbox::run`](crate::Sandbox::run) does.
    pub fn run(self, argv: &[OsString]) -> Result<(), CommandError> {
        disks::names::check(&self.devices)?;
        super::warn_of_ptrace_scope();
        let additions = self.open_additions()?;

        let failed = |error| sandbox_error("cannot enter the node's sandbox", error);
        let daemon = self.daemon.try_clone().map_err(failed)?;
        let join_mounts = namespaces::join(self.init).map_err(failed)?;
        let supervise = |link: &ParentLink| {
            join_mounts().map_err(failed)?;
            self.supervise(additions, link, argv)
        };
        Parent::new(Some(daemon))?.supervise(supervise)?.reason.reproduce()
    }

    fn open_additions(&self) -> Result<Additions, CommandError> {
        let failed = |error| sandbox_error("--device", error);
        let disks = disks::open(&self.devices).map_err(failed)?;
        let sources = disks
            .iter()
            .map(|disk| clone_host_mount(&disk.source))
            .collect::<Result<_, _>>()
            .map_err(failed)?;

        let named = [self.shared_paths.clone(), disks::images(&self.devices)].concat();
        let paths = CommandPaths::open(named, &disks, self.init, &self.lab_dir).map_err(share_error)?;
        let cwd = (std::env::current_dir(), statx::open(CWD, ".", OFlags::empty()));
        Ok(Additions { paths, disks, sources, cwd })
    }

    fn supervise(
        mut self,
        additions: Additions,
        parent: &ParentLink,
        argv: &[OsString],
    ) -> Result<(), CommandError> {
        let mut records = Records::lock().map_err(share_error)?;
        let added = with_standard_umask(|| additions.add(&mut records, self.is_lasting));
        let leases = records.unlock();

        let result = added.and_then(|disks| self.run_command(disks, parent, argv));
        result.and(release(leases))
    }

    fn run_command(
        &mut self,
        mut disks: Vec<Disk>,
        parent: &ParentLink,
        argv: &[OsString],
    ) -> Result<(), CommandError> {
        let new_files = WorkingDir::on_lab_node().and_then(WorkingDir::watch);
        capabilities::restrict(self.has_host_network)
            .map_err(|error| sandbox_error("cannot drop the command's capabilities", error))?;
        let (command, calls) = user_command::prepare(argv, std::mem::take(&mut self.environment), parent)?;

        // The command's background processes and loop devices need this process for as long as they exist.
        let failed = |error| sandbox_error("cannot start the process that handles statfs(2)", error);
        if fork_to_background(c"statfs-server").map_err(failed)? {
            drop((command, disks, new_files));
            detach_from_caller();
            calls.serve();
            process_tree::exit_forked(0);
        }
        drop(calls);

        if !self.is_lasting {
            set_child_subreaper(Some(getpid()))
                .map_err(|errno| sandbox_error("cannot become a subreaper", errno))?;
        }
        let child = command.start()?;
        parent.forward_signals(child)?;
        let status = wait_for_command(Some(child), None, None)?;
        if !self.is_lasting {
            kill_descendants();
        }

        if self.has_host_network && status.exit_status() != Some(0) && capabilities::uses_network_tool(argv) {
            let _ = writeln!(
                io::stderr(),
                "uo2cb: hint: this lab uses the host's network, which commands cannot change; \
                 `lab up --net namespaces` gives each node its own"
            );
        }
        parent.send(&Message::Ended(user_command::finish(status, new_files, &mut disks)));
        Ok(())
    }
}

impl Additions {
    /// Adds the paths and the disks to the sandbox, and enters the working directory.
    fn add(self, records: &mut Records, is_lasting: bool) -> Result<Vec<Disk>, CommandError> {
        let Self { paths, mut disks, sources, cwd: (cwd, cwd_descriptor) } = self;
        paths.attach(records, is_lasting).map_err(share_error)?;

        for (index, source) in sources.into_iter().enumerate() {
            let path = disks[index].path();
            let plugged = match plug::is_present(&mut disks[index]) {
                Ok(true) => records.join(|addition| addition.path == path),
                Ok(false) => {
                    records.add(&path, Kind::Disk).and_then(|()| plug::plug(&mut disks, index, source))
                }
                Err(error) => Err(error),
            };
            plugged.map_err(|error| sandbox_error("--device", error))?;
        }

        // The working directory may have no path in the sandbox, or may have been deleted.
        if cwd.and_then(std::env::set_current_dir).is_err() {
            let _ = cwd_descriptor.map(fchdir);
        }
        Ok(disks)
    }
}

fn share_error(error: io::Error) -> CommandError {
    sandbox_error("cannot share the host's files with the node", error)
}

fn release(leases: Leases) -> Result<(), CommandError> {
    leases
        .release()
        .map_err(|error| sandbox_error("cannot remove the command's disks and shared paths", error))
}

/// Kills the processes that this subreaper has adopted, and their descendants, and waits until they are gone.
fn kill_descendants() {
    while !matches!(wait(WaitOptions::NOHANG), Err(Errno::CHILD)) {
        let killed = process_tree::stop(|| process_tree::descendants(vec![getpid()])).kill();
        if killed.is_empty() {
            // The command has covered /proc.
            return;
        }
        killed.iter().for_each(ProcessHandle::wait);
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
    }
}
