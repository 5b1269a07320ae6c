//! Provides /lib/modules in the guest, with the depmod(8) index files that modprobe(8) needs.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use uo2cb_sys::dir_tree::{self, TempDir};
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::which;

use super::{Initramfs, Kernel};

/// The initramfs directory that holds the index files.
const INDEX_DIR: &str = "lists";
/// The name prefix that distinguishes index files from the other files in [`INDEX_DIR`]. Each of those other
/// files stands for a directory of modules, and contains its path on the host.
const INDEX_PREFIX: &str = "modules.";
const STOCK_DIR: &str = "kernel";
/// If this file exists, the other index files are assumed to exist too.
const MAIN_INDEX: &str = "modules.dep.bin";

/// Adds the kernel's module index to the initramfs, except in two cases:
/// - The host's /lib/modules already has a current index, as it does for an installed kernel.
/// - There is no current index, and depmod is not installed. A host without depmod has no modprobe to read
///   the index either.
pub(super) fn add(image: &mut Initramfs, kernel: &Kernel) -> io::Result<()> {
    let Some(tree) = &kernel.tree else { return Ok(()) };
    let existing = tree.parent().filter(|dir| has_current_index(dir, kernel));
    let installed = fs::canonicalize(modules_dir(&kernel.release));
    if existing.is_some_and(|dir| installed.is_ok_and(|installed| is_same_dir(dir, &installed))) {
        return Ok(());
    }

    let generated = if existing.is_none() { run_depmod(kernel)? } else { None };
    let Some(index_dir) = generated.as_ref().map(|(_, dir)| dir.as_path()).or(existing) else {
        return Ok(());
    };
    for entry in fs::read_dir(index_dir)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.starts_with(INDEX_PREFIX) && path.is_file() {
            image.file(&format!("{INDEX_DIR}/{name}"), 0o644, &fs::read(&path)?);
        }
    }

    let top_dirs = index_paths(kernel).filter_map(|(path, _)| Some(path.iter().next()?.to_owned()));
    for name in top_dirs.collect::<BTreeSet<_>>() {
        let target =
            fs::canonicalize(if name == STOCK_DIR { tree.clone() } else { tree.with_file_name(&name) })?;
        let path = format!("{INDEX_DIR}/{}", name.to_string_lossy());
        image.file(&path, 0o644, target.as_os_str().as_encoded_bytes());
    }
    Ok(())
}

/// Each module's path relative to /lib/modules/RELEASE, and its path on the host.
fn index_paths(kernel: &Kernel) -> impl Iterator<Item = (PathBuf, &PathBuf)> {
    kernel.modules.values().filter_map(|path| {
        let tree = kernel.tree.as_ref()?;
        let relative = match path.strip_prefix(tree) {
            Ok(inner) => Path::new(STOCK_DIR).join(inner),
            Err(_) => path.strip_prefix(tree.parent()?).ok()?.into(),
        };
        Some((relative, path))
    })
}

/// Whether the module index in `dir` is current. It must list exactly the rebuilt modules that `kernel` uses.
/// An index becomes stale if modules in updates/ are added or removed without running depmod.
fn has_current_index(dir: &Path, kernel: &Kernel) -> bool {
    let index = fs::read_to_string(dir.join("modules.dep")).unwrap_or_default();
    let indexed = index.lines().filter_map(|line| Some(PathBuf::from(line.split_once(':')?.0)));
    let is_rebuilt = |path: &PathBuf| !path.starts_with(STOCK_DIR);
    let selected: BTreeSet<_> = index_paths(kernel).map(|(path, _)| path).filter(is_rebuilt).collect();
    dir.join(MAIN_INDEX).exists() && selected == indexed.filter(is_rebuilt).collect()
}

fn is_same_dir(path: &Path, canonical: &Path) -> bool {
    fs::canonicalize(path).is_ok_and(|path| path == canonical)
}

impl Kernel {
    /// Writes the module index next to the modules, so that later VMs need not wait for depmod.
    ///
    /// # Errors
    /// The index cannot be written there.
    pub fn list_modules(&self) -> io::Result<()> {
        let (Some(tree), Some((_temp_dir, generated))) = (&self.tree, run_depmod(self)?) else {
            return Ok(());
        };
        for entry in fs::read_dir(generated)?.flatten().filter(|entry| entry.path().is_file()) {
            fs::copy(entry.path(), tree.with_file_name(entry.file_name()))?;
        }
        Ok(())
    }
}

/// Generates the module index below a temporary directory. Returns that `TempDir` and the directory of the
/// index. Returns `None` if depmod is missing or fails.
fn run_depmod(kernel: &Kernel) -> io::Result<Option<(TempDir, PathBuf)>> {
    let Some(tree) = &kernel.tree else { return Ok(None) };
    let work = TempDir::create(&std::env::temp_dir(), ".tmp")?;
    let dir = work.path().join(modules_dir(&kernel.release).strip_prefix("/").unwrap_or(Path::new("")));
    for (relative, path) in index_paths(kernel) {
        let link = dir.join(relative);
        fs::create_dir_all(link.parent().unwrap_or(&dir))?;
        symlink(std::path::absolute(path)?, link)?;
    }
    fs::create_dir_all(&dir)?;

    // These files are next to `kernel/` for an installed kernel, and at the top of a build tree.
    for name in ["modules.order", "modules.builtin", "modules.builtin.modinfo"] {
        let found = [tree.with_file_name(name), tree.join(name)].into_iter().find(|path| path.exists());
        if let Some(path) = found {
            fs::copy(path, dir.join(name))?;
        }
    }

    let mut depmod = which::command("depmod");
    depmod.arg("-b").arg(work.path()).arg(&kernel.release);
    // Discard the output, which only warns about optional files that are missing.
    let result = depmod.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
    Ok(result.is_ok_and(|status| status.success()).then_some((work, dir)))
}

/// Call this before switching the root, which makes the initramfs unreachable.
pub(super) fn open_index_dir() -> Option<File> {
    File::open(INDEX_DIR).ok()
}

/// Moves the index files to where modprobe looks for them, and creates symlinks to the module directories.
pub(super) fn install(index_dir: &File) -> io::Result<()> {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease")?;
    let dir = modules_dir(release.trim());
    fs::create_dir_all(&dir)?;

    for entry in fs::read_dir(fd_path(&index_dir))? {
        let entry = entry?;
        let content = fs::read(entry.path())?;
        let destination = dir.join(entry.file_name());
        if entry.file_name().as_encoded_bytes().starts_with(INDEX_PREFIX.as_bytes()) {
            fs::write(destination, content)?;
        } else {
            let target = PathBuf::from(OsString::from_vec(content));
            // The modules of a kernel that is installed on the host are already in place.
            if !is_same_dir(&destination, &target) {
                // The host may have modules of another build with the same release. Remove them from the
                // guest's view.
                dir_tree::remove(&destination)?;
                symlink(target, destination)?;
            }
        }
        // Free the memory that the initramfs copy occupies.
        fs::remove_file(entry.path())?;
    }
    Ok(())
}

fn modules_dir(release: &str) -> PathBuf {
    Path::new("/lib/modules").join(release)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modprobe_gets_the_same_modules_as_the_boot() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().canonicalize().unwrap().join("lib/modules/0.1");
        for name in ["vmlinuz", MAIN_INDEX, "kernel/a.ko", "kernel/b.ko", "updates/a.ko"] {
            let file = dir.join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        let kernel = Kernel::below(root.path()).unwrap();

        for (index, is_current) in [
            ("kernel/a.ko:\nkernel/b.ko:\n", false),
            ("updates/a.ko:\nextra/b.ko:\n", false),
            ("updates/a.ko: kernel/b.ko\nkernel/b.ko:\n", true),
        ] {
            fs::write(dir.join("modules.dep"), index).unwrap();
            assert_eq!(has_current_index(&dir, &kernel), is_current, "{index}");
        }

        let mut image = Initramfs::default();
        add(&mut image, &kernel).unwrap();
        let image = String::from_utf8(image.finish()).unwrap();
        for name in ["kernel", "updates"] {
            assert!(image.contains(&format!("{INDEX_DIR}/{name}\0")), "no entry for {name}: {image:?}");
            assert!(image.contains(dir.join(name).to_str().unwrap()), "no host path for {name}: {image:?}");
        }
    }
}
