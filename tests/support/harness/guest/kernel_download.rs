//! Downloads and caches guest kernels. Debian's kernel packages are extracted, but not installed.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use uo2cb_core::Release;
use uo2cb_sys::error::CommandError;
use uo2cb_vm::{Apt, Kernel};

use super::Error;
use crate::host_programs::target_dir;

/// The series that guests boot by default.
pub const DEFAULT_SERIES: &str = "6.1";
/// The newest kernel available for Debian stable.
pub const NEWEST: &str = "newest";

/// The value of `UO2CB_GUEST_KERNEL`, for example `6.12` or [`NEWEST`], or else [`DEFAULT_SERIES`].
pub fn default_series() -> String {
    std::env::var("UO2CB_GUEST_KERNEL").unwrap_or_else(|_| DEFAULT_SERIES.into())
}

/// The version of the kernel that guests of this series boot. Downloads the kernel if necessary.
pub fn release(series: &str) -> Result<Release, Error> {
    let kernel = get(series)?;
    let release = kernel.release();
    // The release looks like 7.3.4+deb13-amd64 or 6.1.0-59-amd64. In the second form, only 6.1 is the
    // upstream version.
    let version = match release.split_once('+') {
        Some((version, _)) => version,
        None => release.rsplit_once(".0-").map_or(release, |(series, _)| series),
    };
    Ok(version.parse().map_err(|why| format!("{release}: {why}"))?)
}

pub(super) fn get(series: &str) -> Result<Kernel, Error> {
    Ok(Kernel::below(&directory(series)?)?)
}

/// Returns the cache directory of a kernel series. If the directory does not exist yet, downloads the newest
/// kernel that apt offers for the series.
pub(super) fn directory(series: &str) -> Result<PathBuf, Error> {
    let name =
        if series == DEFAULT_SERIES { "guest-kernel".into() } else { format!("guest-kernel-{series}") };
    let target = target_dir()?;
    let cache = target.join(&name);
    if !cache.is_dir() {
        // The lock makes concurrent threads and processes share one download.
        let lock = File::create(target.join(format!("{name}.lock")))?;
        flock(&lock, FlockOperation::LockExclusive)?;
        if !cache.is_dir() {
            fetch(&cache, series)?;
        }
    }
    Ok(cache)
}

/// Downloads and extracts the kernel in a temporary directory, then renames the result to `cache`. An
/// existing cache is therefore always complete.
fn fetch(cache: &Path, series: &str) -> Result<(), Error> {
    let parent = cache.parent().unwrap_or(Path::new("."));
    let work = tempfile::tempdir_in(parent)?;
    let mut apt = Apt::with_host_lists(work.path().join("host")).map_err(message)?;
    if series == NEWEST || newest_packages(&apt, series)?.is_empty() {
        apt = backports(&apt, work.path())?;
    }

    let packages = newest_packages(&apt, series)?;
    if packages.is_empty() {
        return Err(format!("apt knows no kernel {series}; run apt-get update").into());
    }
    let extracted = work.path().join("extracted");
    apt.extract(&packages, &extracted).map_err(message)?;
    Ok(fs::rename(&extracted, cache)?)
}

/// Downloads the package lists of stable-backports into `dir`, from the same mirror that the host uses.
fn backports(host: &Apt, dir: &Path) -> Result<Apt, Error> {
    let format =
        ["indextargets", "--format", "$(RELEASE) $(REPO_URI)", "Created-By: Packages", "Origin: Debian"];
    let archives = host.run("apt-get", &format).map_err(message)?;
    // Use the mirror of the main suite. Other suites, such as the security updates, may be on different mirrors.
    let main =
        archives.lines().filter_map(|line| line.split_once(' ')).find(|(release, _)| !release.contains('-'));
    let (_, archive) = main.ok_or("apt has no archive of Debian")?;

    let keys = "/usr/share/keyrings/debian-archive-keyring.gpg";
    let sources = dir.join("sources.list");
    fs::write(&sources, format!("deb [signed-by={keys}] {archive} stable-backports main\n"))?;
    Apt::with_new_lists(dir.join("backports"), Some(&sources)).map_err(message)
}

/// Returns the packages of the newest kernel of a series. Recent kernels are split into several packages.
fn newest_packages(apt: &Apt, series: &str) -> Result<Vec<String>, Error> {
    // Matches names such as linux-image-6.1.0-47-amd64 and linux-image-6.12.121+deb12-amd64.
    let series = if series == NEWEST { r"[0-9]+\.[0-9]+".into() } else { series.replace('.', r"\.") };
    let images = search(apt, &format!(r"^linux-image-{series}\.[0-9]+(-|\+deb)[0-9]+-amd64$"))?;
    let numbers = |name: &String| -> Vec<u32> {
        name.split(|char: char| !char.is_ascii_digit()).filter_map(|number| number.parse().ok()).collect()
    };
    let Some(newest) = images.into_iter().max_by_key(numbers) else { return Ok(Vec::new()) };
    let version = newest.trim_start_matches("linux-image-").replace('.', r"\.").replace('+', r"\+");
    search(apt, &format!("^linux-(image|binary|modules|base)-{version}$"))
}

fn search(apt: &Apt, pattern: &str) -> Result<Vec<String>, Error> {
    let found = apt.run("apt-cache", &["search", "--names-only", pattern]).map_err(message)?;
    Ok(found.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect())
}

fn message(error: CommandError) -> Error {
    error.message.into()
}
