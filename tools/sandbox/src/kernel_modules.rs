//! The emulated kernel modules, as /sys/module, /proc/modules and /proc/filesystems show them.
//!
//! The running node holds a reference to every module except `ocfs2`, so only `ocfs2` can be removed.

use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::mount::mount_bind;
use uo2cb_fusefs::sysctl_overlay::SysctlOverlay;
use uo2cb_sys::error::CommandError;

use super::paths::{DLM, backup_mount, in_root};
use crate::replacement_support::STATE;

pub(super) struct Module {
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) depends: &'static [&'static str],
}

const OCFS2: &str = "ocfs2";
const DLMFS: &str = "ocfs2_dlmfs";
const NODE_MANAGER: &str = "ocfs2_nodemanager";
const STACK_GLUE: &str = "ocfs2_stackglue";

/// The modules of a host that runs o2cb, in the order of /proc/modules.
const MODULES: &[Module] = &[
    Module { name: OCFS2, description: "OCFS2 file system", depends: &[STACK_GLUE, NODE_MANAGER] },
    Module { name: DLMFS, description: "OCFS2 lock file system", depends: &[STACK_GLUE] },
    Module {
        name: "ocfs2_stack_o2cb",
        description: "OCFS2 plugin for o2cb",
        depends: &["ocfs2_dlm", STACK_GLUE, NODE_MANAGER],
    },
    Module { name: "ocfs2_dlm", description: "o2cb lock manager", depends: &[NODE_MANAGER] },
    Module { name: NODE_MANAGER, description: "o2cb node manager and heartbeat", depends: &["configfs"] },
    Module { name: STACK_GLUE, description: "OCFS2 interface to cluster stacks", depends: &[] },
    Module { name: "configfs", description: "configfs file system", depends: &[] },
];

/// A file that exists while the module `ocfs2` is unloaded.
fn removed_marker() -> PathBuf {
    Path::new(STATE).join("ocfs2.removed")
}

impl Module {
    pub(super) fn find(name: &str) -> Option<&'static Self> {
        MODULES.iter().find(|module| module.name == name)
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.name != OCFS2 || !removed_marker().exists()
    }

    pub(super) fn set_loaded(&self, loaded: bool) -> Result<(), CommandError> {
        if self.name != OCFS2 {
            let message = format!("module {} is in use by uo2cb, and cannot be removed", self.name);
            return Err(CommandError::new(message));
        }
        let result = if loaded { fs::remove_file(removed_marker()) } else { fs::write(removed_marker(), "") };
        result.map_err(|error| CommandError::new(format!("cannot load or remove module {OCFS2}: {error}")))
    }

    /// The modules that depend on this one.
    fn holders(&self) -> impl Iterator<Item = &'static Self> {
        MODULES.iter().filter(|other| other.depends.contains(&self.name))
    }

    fn reference_count(&self) -> usize {
        if self.name == OCFS2 { 0 } else { self.holders().count() + 1 }
    }
}

/// Adds the emulated modules to `host`, a text in the format of /proc/modules. Removes the host's modules
/// that have the same names.
pub(super) fn proc_modules(host: &str) -> String {
    let line = |module: &Module| {
        let holders = module.holders().filter(|holder| holder.is_loaded());
        let holders: String = holders.flat_map(|holder| [holder.name, ","]).collect();
        let holders = if holders.is_empty() { "-" } else { &holders };
        format!("{} 0 {} {holders} Live 0x0000000000000000\n", module.name, module.reference_count())
    };
    let others =
        host.split_inclusive('\n').filter(|line| line.split(' ').next().and_then(Module::find).is_none());
    MODULES.iter().filter(|module| module.is_loaded()).map(line).chain(others.map(str::to_owned)).collect()
}

/// Adds the modules' file systems to a text in the format of /proc/filesystems.
pub(super) fn file_systems(host: &str) -> String {
    const ADDED: [&str; 4] = ["\tocfs2\n", "nodev\tconfigfs\n", "nodev\tdebugfs\n", "nodev\tocfs2_dlmfs\n"];
    let added = ADDED.into_iter().skip(removed_marker().exists().into());
    host.split_inclusive('\n').filter(|line| !ADDED.contains(line)).chain(added).collect()
}

/// Mounts the emulated `ocfs2_dlmfs`, and binds it to /dlm if a cluster is online. Locks in this file system
/// are local to the node and invisible to other nodes.
pub(super) fn mount_dlmfs(root: &Path, online: bool) -> io::Result<()> {
    let source = in_root(root, backup_mount(DLM));
    fs::create_dir_all(&source)?;
    uo2cb_fusefs::dlmfs::mount(&source)?;
    let target = in_root(root, DLM);
    fs::create_dir(&target)?;
    if online { Ok(mount_bind(source, target)?) } else { Ok(()) }
}

pub(super) fn add_to_sysfs(sys: &mut SysctlOverlay) {
    let directory = |name: &str| Path::new("module").join(name);
    for module in MODULES {
        let module_dir = directory(module.name);
        let count = module.reference_count().to_string();
        for (file, text) in [("initstate", "live"), ("coresize", "0"), ("refcnt", &count)] {
            sys.texts.get_mut().insert(module_dir.join(file), format!("{text}\n").into());
        }

        sys.directories.push(module_dir.join("holders"));
        for holder in module.holders() {
            let link = module_dir.join("holders").join(holder.name);
            if holder.name == OCFS2 {
                sys.hidden_if.push((link.clone(), removed_marker()));
            }
            sys.links.insert(link, Path::new("../..").join(holder.name));
        }
    }

    sys.hidden_if.push((directory(OCFS2), removed_marker()));
    sys.texts.get_mut().insert(directory(DLMFS).join("parameters/capabilities"), "bast stackglue\n".into());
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
        assert!(text.ends_with(fuse) && text.lines().count() == MODULES.len() + 1, "{text}");
        // The function must be idempotent, because lsmod applies it to the sandbox's /proc/modules, which
        // already lists the emulated modules.
        assert_eq!(proc_modules(&text), text);
    }
}
