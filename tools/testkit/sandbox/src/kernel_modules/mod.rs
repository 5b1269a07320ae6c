//! The emulated kernel modules: their state and use counts, and how /sys/module, /proc/modules and
//! /proc/filesystems show them. [`module_files`] handles the other directories that a module creates.
//!
//! A lab node holds a reference to every module except `ocfs2`, so only `ocfs2` can be removed there.
//!
//! SLES 10 also has a module for each heartbeat mode. Scripts for later kernels know nothing of these two, so they do
//! not count as users of the node manager. They are removed with it, and the active one is loaded with it.

pub(crate) mod configfs_passthrough;
pub(crate) mod modprobe;
pub(crate) mod module_files;

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::mount::{UnmountFlags, unmount};
use rustix::process::geteuid;
use uo2cb_control::{Found, sockets_in};
use uo2cb_sys::error::CommandError;

use self::module_files::mounts_of;
use crate::file_server::sandbox_mounts;
use crate::file_server::sysctl_overlay::SysctlOverlay;
use crate::paths::{CONFIG, DLM, RUNTIME_DIR, STATE, SYSFS, backup_mount, empty_mount};

/// Why a module cannot be loaded or removed. The module keeps its state.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ModuleError {
    #[error("only root can load or remove module {0}")]
    NotRoot(&'static str),
    #[error("module {name} is in use by {}", users.join(", "))]
    InUse { name: &'static str, users: Vec<&'static str> },
    #[error("module {0} does not exist with --mainline")]
    NotInMainline(&'static str),
    #[error("cannot load or remove module {0}: {1}")]
    System(&'static str, io::Error),
}

impl From<ModuleError> for CommandError {
    fn from(error: ModuleError) -> Self {
        Self::new(error.to_string())
    }
}

pub(crate) struct Module {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) depends: &'static [&'static str],
}

const OCFS2: &str = "ocfs2";
pub(crate) const DLMFS: &str = "ocfs2_dlmfs";
const STACK_PLUGIN: &str = "ocfs2_stack_o2cb";
pub(crate) const NODE_MANAGER: &str = "ocfs2_nodemanager";
pub(crate) const STACK_GLUE: &str = "ocfs2_stackglue";
pub(crate) const CONFIGFS: &str = "configfs";
const DISK_HEARTBEAT: &str = "ocfs2_disk_heartbeat";
const USER_HEARTBEAT: &str = "ocfs2_user_heartbeat";

/// The modules of a host that runs o2cb, in the order of /proc/modules. Each module precedes its
/// dependencies.
const MODULES: &[Module] = &[
    Module { name: OCFS2, description: "OCFS2 file system", depends: &[STACK_GLUE, NODE_MANAGER] },
    Module { name: DLMFS, description: "OCFS2 lock file system", depends: &[STACK_GLUE] },
    Module {
        name: STACK_PLUGIN,
        description: "OCFS2 plugin for o2cb",
        depends: &["ocfs2_dlm", STACK_GLUE, NODE_MANAGER],
    },
    Module { name: "ocfs2_dlm", description: "o2cb lock manager", depends: &[NODE_MANAGER] },
    Module { name: DISK_HEARTBEAT, description: "o2cb disk heartbeat", depends: &[NODE_MANAGER] },
    Module { name: USER_HEARTBEAT, description: "o2cb userspace heartbeat", depends: &[NODE_MANAGER] },
    Module { name: NODE_MANAGER, description: "o2cb node manager and heartbeat", depends: &[CONFIGFS] },
    Module { name: STACK_GLUE, description: "OCFS2 interface to cluster stacks", depends: &[] },
    Module { name: CONFIGFS, description: "configfs file system", depends: &[] },
];

/// A file that exists while the module `name` is unloaded.
pub(crate) fn removed_marker(name: &str) -> PathBuf {
    Path::new(STATE).join(format!("{name}.removed"))
}

fn is_loaded(name: &str) -> bool {
    !removed_marker(name).exists()
}

impl Module {
    pub(crate) fn find(name: &str) -> Option<&'static Self> {
        MODULES.iter().find(|module| module.name == name)
    }

    pub(crate) fn is_loaded(&self) -> bool {
        is_loaded(self.name)
    }

    /// The heartbeat mode that the module provides.
    fn heartbeat_mode(&self) -> Option<&'static str> {
        match self.name {
            DISK_HEARTBEAT => Some("disk"),
            USER_HEARTBEAT => Some("user"),
            _ => None,
        }
    }

    /// Loads the module's dependencies, and then the module.
    pub(crate) fn load(&self) -> Result<(), ModuleError> {
        if self.is_loaded() {
            return Ok(());
        }
        self.check_root()?;

        let had_node_manager = is_loaded(NODE_MANAGER);
        if self.heartbeat_mode().is_some() && !module_files::has_legacy_interface() {
            return Err(ModuleError::NotInMainline(self.name));
        }
        self.load_with_dependencies()?;

        if !had_node_manager && is_loaded(NODE_MANAGER) && self.heartbeat_mode().is_none() {
            load_active_heartbeat().map_err(|error| ModuleError::System(self.name, error))?;
        }
        Ok(())
    }

    fn load_with_dependencies(&self) -> Result<(), ModuleError> {
        for dependency in self.dependencies().filter(|dependency| !dependency.is_loaded()) {
            dependency.load_with_dependencies()?;
        }

        // The first heartbeat module selects its mode.
        if let Some(mode) = self.heartbeat_mode() {
            if !heartbeat_modules().any(Self::is_loaded) && heartbeat_mode().as_deref() != Some(mode) {
                fs::write(Path::new(SYSFS).join("o2cb/heartbeat_mode"), mode)
                    .map_err(|error| ModuleError::System(self.name, error))?;
            }
        }
        self.set_loaded(true)
    }

    pub(crate) fn check_unused(&self) -> Result<(), ModuleError> {
        let users = self.users();
        if users.is_empty() { Ok(()) } else { Err(ModuleError::InUse { name: self.name, users }) }
    }

    pub(crate) fn remove(&self) -> Result<(), ModuleError> {
        self.check_root()?;
        self.check_unused()?;
        self.set_loaded(false)
    }

    /// Removes the module, and then each dependency that has become unused, as `modprobe -r` does.
    pub(crate) fn remove_with_dependencies(&self) -> Result<(), ModuleError> {
        self.remove()?;
        if self.heartbeat_mode().is_some() {
            return Ok(());
        }
        for dependency in self.dependencies() {
            if dependency.is_loaded() && dependency.users().is_empty() {
                dependency.remove_with_dependencies()?;
            }
        }
        Ok(())
    }

    fn check_root(&self) -> Result<(), ModuleError> {
        if geteuid().is_root() { Ok(()) } else { Err(ModuleError::NotRoot(self.name)) }
    }

    fn set_loaded(&self, loaded: bool) -> Result<(), ModuleError> {
        if let Err(error) = self.apply(loaded) {
            // Undo the steps that succeeded.
            let _ = self.apply(!loaded);
            return Err(ModuleError::System(self.name, error));
        }
        Ok(())
    }

    /// Shows or hides the module's directories, and records its state.
    fn apply(&self, loaded: bool) -> io::Result<()> {
        match self.name {
            CONFIGFS => module_files::show_configfs(loaded)?,
            NODE_MANAGER => module_files::show_node_manager(loaded)?,
            STACK_GLUE => module_files::show_stack_glue(loaded, false)?,
            STACK_PLUGIN => module_files::show_stack_glue(true, loaded)?,
            _ => {}
        }

        if self.name == NODE_MANAGER && !loaded {
            remove_heartbeat_modules()?;
        }

        let marker = removed_marker(self.name);
        if loaded { fs::remove_file(marker) } else { fs::write(marker, "") }
    }

    fn dependencies(&self) -> impl Iterator<Item = &'static Self> {
        self.depends.iter().filter_map(|name| Self::find(name))
    }

    /// The modules that depend on this one, whether or not they are loaded.
    fn holders(&self) -> impl Iterator<Item = &'static Self> {
        MODULES.iter().filter(|other| other.depends.contains(&self.name) && other.heartbeat_mode().is_none())
    }

    /// Describes each reference to the module. If a reference cannot be ruled out, it is counted.
    fn users(&self) -> Vec<&'static str> {
        let mut users: Vec<_> =
            self.holders().map(|holder| holder.name).filter(|name| is_loaded(name)).collect();
        match self.name {
            OCFS2 => {}
            _ if module_files::is_lab_node() => users.push("the lab node"),
            DISK_HEARTBEAT | USER_HEARTBEAT if heartbeat_mode().as_deref() != self.heartbeat_mode() => {}
            NODE_MANAGER | DISK_HEARTBEAT | USER_HEARTBEAT => match has_cluster() {
                Some(true) => users.push("a cluster"),
                Some(false) => {}
                None => users.push("a node that does not respond"),
            },
            DLMFS if is_mounted(&backup_mount(DLM)) => users.push("a mount"),
            // The kernel mounts configfs internally while a subsystem is registered.
            CONFIGFS if is_loaded(NODE_MANAGER) || is_mounted(&empty_mount(CONFIG)) => users.push("a mount"),
            _ => {}
        }
        users
    }
}

/// Whether the sandbox's node has a cluster, or `None` if the node does not respond. This uses the control
/// socket. A call on the tree would have no timeout, and would be subject to tracing and injected faults.
fn has_cluster() -> Option<bool> {
    Some(sandbox_node()?.client().state().ok()?.cluster.is_some())
}

fn heartbeat_mode() -> Option<String> {
    sandbox_node()?.client().state().ok()?.heartbeat_mode
}

fn heartbeat_modules() -> impl Iterator<Item = &'static Module> {
    MODULES.iter().filter(|module| module.heartbeat_mode().is_some())
}

fn remove_heartbeat_modules() -> io::Result<()> {
    heartbeat_modules().try_for_each(|module| module.apply(false))
}

/// Of the two heartbeat modules, leaves only the one for the node's mode loaded, or none with `--mainline`.
pub(crate) fn load_active_heartbeat() -> io::Result<()> {
    remove_heartbeat_modules()?;

    let mode = match heartbeat_mode() {
        Some(mode) if module_files::has_legacy_interface() => Some(mode),
        _ => None,
    };
    match heartbeat_modules().find(|module| module.heartbeat_mode() == mode.as_deref()) {
        Some(module) => module.apply(true),
        None => Ok(()),
    }
}

/// The node that the sandbox has started, whether or not configfs is mounted.
pub(crate) fn sandbox_node() -> Option<Found> {
    let mut nodes = sockets_in(Path::new(RUNTIME_DIR)).into_iter().filter_map(Found::at);
    nodes.find(|node| node.is_at(Path::new(CONFIG)))
}

fn is_mounted(backup: &Path) -> bool {
    sandbox_mounts().map_or(true, |mounts| !mounts_of(&mounts, backup).is_empty())
}

/// Unmounts configfs and removes all modules, before the command starts.
pub(crate) fn unload_all() -> io::Result<()> {
    unmount(CONFIG, UnmountFlags::DETACH)?;
    remove_all()
}

/// Removes the loaded modules, even if they are in use. configfs must not be mounted.
pub(crate) fn remove_all() -> io::Result<()> {
    for module in MODULES.iter().filter(|module| module.is_loaded()) {
        module.apply(false)?;
    }
    Ok(())
}

pub(crate) fn load_all() -> io::Result<()> {
    for module in MODULES.iter().rev().filter(|module| !module.is_loaded()) {
        module.apply(true)?;
    }
    Ok(())
}

/// Adds the emulated modules to `host`, a text in the format of /proc/modules. Removes the host's modules
/// that have the same names.
pub(crate) fn proc_modules(host: &str) -> String {
    let line = |module: &Module| {
        let holders = module.holders().filter(|holder| holder.is_loaded());
        let holders: String = holders.flat_map(|holder| [holder.name, ","]).collect();
        let holders = if holders.is_empty() { "-" } else { &holders };
        format!("{} 0 {} {holders} Live 0x0000000000000000\n", module.name, module.users().len())
    };
    let others =
        host.split_inclusive('\n').filter(|line| line.split(' ').next().and_then(Module::find).is_none());
    MODULES.iter().filter(|module| module.is_loaded()).map(line).chain(others.map(str::to_owned)).collect()
}

/// Adds the modules' file systems to a text in the format of /proc/filesystems.
pub(crate) fn file_systems(host: &str) -> String {
    const ADDED: [(&str, &str); 4] =
        [("", OCFS2), ("nodev", CONFIGFS), ("nodev", "debugfs"), ("nodev", DLMFS)];
    let is_added = |line: &str| ADDED.iter().any(|(_, name)| line.split_whitespace().last() == Some(name));
    let mut text: String = host.split_inclusive('\n').filter(|line| !is_added(line)).collect();
    for (flag, name) in ADDED {
        if is_loaded(name) {
            text += &format!("{flag}\t{name}\n");
        }
    }
    text
}

pub(crate) fn add_to_sysfs(sys: &mut SysctlOverlay) {
    let directory = |name: &str| Path::new("module").join(name);
    for module in MODULES {
        let module_dir = directory(module.name);
        sys.hidden_if.push((module_dir.clone(), removed_marker(module.name)));
        // `generate_sysfs_file` provides the contents of `refcnt`.
        for (file, text) in [("initstate", "live\n"), ("coresize", "0\n"), ("refcnt", "")] {
            sys.texts.get_mut().insert(module_dir.join(file), text.into());
        }

        sys.directories.push(module_dir.join("holders"));
        for holder in module.holders() {
            let link = module_dir.join("holders").join(holder.name);
            sys.hidden_if.push((link.clone(), removed_marker(holder.name)));
            sys.links.insert(link, Path::new("../..").join(holder.name));
        }
    }

    // The kernel also has `bast`, with which a program would wait in poll(2) for another node's request.
    sys.texts.get_mut().insert(directory(DLMFS).join("parameters/capabilities"), "stackglue\n".into());
}

/// Returns the current use count if `path`, relative to /sys, is the `refcnt` file of an emulated module.
pub(crate) fn generate_sysfs_file(path: &Path) -> Option<Vec<u8>> {
    let name = path.to_str()?.strip_prefix("module/")?.strip_suffix("/refcnt")?;
    Some(format!("{}\n", Module::find(name)?.users().len()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn emulated_modules_replace_the_hosts_in_proc_modules() {
        let fuse = "fuse 176128 3 - Live 0x0000000000000000\n";
        let text = proc_modules(&format!("ocfs2_dlm 241664 9 other, Live 0x0000000000000000\n{fuse}"));

        let dlm: Vec<_> = text.lines().filter(|line| line.starts_with("ocfs2_dlm ")).collect();
        assert_eq!(dlm, ["ocfs2_dlm 0 2 ocfs2_stack_o2cb, Live 0x0000000000000000"]);
        assert!(text.ends_with(fuse), "{text}");
        assert_eq!(text.lines().count(), MODULES.len() + 1, "{text}");
    }
}
