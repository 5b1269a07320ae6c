//! The user's cache of kernels, which `uo2cb vm kernel` downloads from the distribution.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::{env, io};

use rustix::fs::{FlockOperation, flock};
use uo2cb_process::Progress;
use uo2cb_sys::dir_tree::{self, TempDir};
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escape::escape_path;

use crate::apt::{Apt, Package};
use crate::kernel::Kernel;

/// The modules that a lab VM needs to run a node with `mount --kernel`.
pub const MODULES: [&str; 5] = ["fuse", "loop", "ocfs2", "ocfs2_stack_o2cb", "ocfs2_dlmfs"];
/// Debian's and Ubuntu's metapackages for the newest kernel.
const METAPACKAGES: [&str; 2] = ["linux-image-amd64", "linux-image-generic"];
const IMAGE_PREFIX: &str = "linux-image-";
/// The name prefixes of the packages that contain the kernel, its configuration and its modules.
const PACKAGE_PREFIXES: [&str; 4] = [IMAGE_PREFIX, "linux-binary-", "linux-modules-", "linux-base-"];
/// The directory in the cache that holds the kernels, each in a subdirectory named after its package.
const KERNELS_DIR: &str = "kernels";
const STAGING_PREFIX: &str = "new-";
/// Marks a downloaded kernel, and contains the name of its directory. The user may add other kernels to the cache.
const DOWNLOAD_MARKER: &str = ".uo2cb-download";

/// The directories in which to look for cached kernels.
pub fn search_dirs() -> Vec<PathBuf> {
    let Ok(cache) = cache_dir() else { return Vec::new() };
    let cached = cached_kernels(&cache);
    // An empty cache is searched too, so that the error message names it.
    if cached.is_empty() { vec![cache.join(KERNELS_DIR)] } else { cached }
}

fn cache_dir() -> Result<PathBuf, CommandError> {
    let named = |name| env::var_os(name).map(PathBuf::from).filter(|dir| dir.is_absolute());
    let cache = named("XDG_CACHE_HOME").or_else(|| Some(named("HOME")?.join(".cache")));
    let cache = cache.ok_or_else(|| {
        CommandError::new("no cache directory; set HOME or XDG_CACHE_HOME to an absolute path")
    })?;
    Ok(cache.join("uo2cb"))
}

fn cached_kernels(cache: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(cache.join(KERNELS_DIR)).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Downloads the newest kernel unless it is already cached. Returns the kernel and its directory.
pub fn update() -> Result<(Kernel, PathBuf), CommandError> {
    let cache = cache_dir()?;
    let failed = |error: io::Error| CommandError::at(&cache, error);
    let kernels_dir = cache.join(KERNELS_DIR);
    DirBuilder::new().recursive(true).mode(0o700).create(&kernels_dir).map_err(failed)?;

    // A concurrent run waits for the lock, and then finds the kernel in the cache.
    let lock = File::open(&cache).map_err(failed)?;
    flock(&lock, FlockOperation::LockExclusive).map_err(|errno| failed(errno.into()))?;

    TempDir::abandoned(&cache, STAGING_PREFIX).for_each(drop);
    let staging = TempDir::create_marked(&cache, STAGING_PREFIX).map_err(failed)?;
    let dir = fetch(&kernels_dir, staging.path())?;

    let kernel = Kernel::for_machines(std::slice::from_ref(&dir), &MODULES);
    let kernel = kernel.map_err(|error| CommandError::new(error.to_string()))?;
    for old in cached_kernels(&cache).into_iter().filter(|old| *old != dir) {
        if let Err(error) = remove_download(&old) {
            warn(&format!("cannot remove an older kernel: {error}"));
        }
    }
    Ok((kernel, dir))
}

fn remove_download(dir: &Path) -> io::Result<()> {
    let marker = fs::read_to_string(dir.join(DOWNLOAD_MARKER));
    if marker.is_ok_and(|name| dir.file_name() == Some(name.as_ref())) && !dir.is_symlink() {
        return dir_tree::remove(dir);
    }
    Err(io::Error::other(format!("{} is not marked as a download; remove it yourself", escape_path(dir))))
}

/// Extracts the newest kernel into a subdirectory of `kernels_dir`, and returns that subdirectory. `staging`
/// must be a new directory on the same file system.
fn fetch(kernels_dir: &Path, staging: &Path) -> Result<PathBuf, CommandError> {
    // Try the host's package lists first. They may be missing or stale, and only root can update them. If the
    // attempt fails, download new lists into `staging`.
    if let Ok(apt) = Apt::with_host_lists(staging.join("here")) {
        if let Ok(dir) = fetch_with(&apt, kernels_dir, staging) {
            return Ok(dir);
        }
    }

    let progress = Progress::show("downloading package lists");
    let apt = Apt::with_new_lists(staging.join("updated"), None)?;
    drop(progress);
    fetch_with(&apt, kernels_dir, staging)
}

fn fetch_with(apt: &Apt, kernels_dir: &Path, staging: &Path) -> Result<PathBuf, CommandError> {
    let [debian, ubuntu] = METAPACKAGES;
    let packages =
        apt.resolve_with_dependencies(debian).or_else(|_| apt.resolve_with_dependencies(ubuntu))?;
    let is_part = |package: &&Package| PACKAGE_PREFIXES.iter().any(|prefix| package.name.starts_with(prefix));
    let parts: Vec<_> = packages.iter().filter(is_part).collect();

    let image = parts.iter().find(|package| {
        package.name.starts_with(IMAGE_PREFIX) && !METAPACKAGES.contains(&package.name.as_str())
    });
    let Package { name, version } =
        image.ok_or_else(|| CommandError::new("apt-get found no kernel package"))?;
    let dir = kernels_dir.join(format!("{name}_{version}"));
    if dir.is_dir() {
        return Ok(dir);
    }

    let _progress = Progress::show(format!("downloading {name}"));
    let root = staging.join("root");
    let parts: Vec<_> = parts.iter().map(|part| format!("{}={}", part.name, part.version)).collect();
    apt.extract(&parts, &root)?;
    // If the package has no usable kernel, `update` reports the error later.
    if let Ok(kernel) = Kernel::below(&root) {
        kernel
            .list_modules()
            .map_err(|error| CommandError::at(&root, format!("cannot index the modules: {error}")))?;
    }

    let marker = root.join(DOWNLOAD_MARKER);
    fs::write(&marker, format!("{name}_{version}")).map_err(|error| CommandError::at(&marker, error))?;
    fs::rename(root, &dir).map_err(|error| CommandError::at(&dir, error))?;
    Ok(dir)
}
