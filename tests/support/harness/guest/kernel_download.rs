//! Downloads and caches guest kernels. Debian's kernel packages are extracted, but not installed.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{FlockOperation, flock};
use uo2cb_core::Release;
use uo2cb_vm::Kernel;

use super::Error;
use crate::host_programs::{output, target_dir};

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
    let host = Apt(Vec::new());
    let found = if series == NEWEST { None } else { host.newest(series)? };
    let (apt, packages) = match found {
        Some(packages) => (host, packages),
        None => {
            let apt = Apt::backports(&host, work.path())?;
            let newest = apt.newest(series)?;
            (apt, newest.ok_or_else(|| format!("apt knows no kernel {series}; run apt-get update"))?)
        }
    };
    let downloaded = work.path().join("loaded");
    let extracted = work.path().join("unpacked");
    fs::create_dir(&downloaded)?;
    output(apt.command("apt-get").arg("download").args(&packages).current_dir(&downloaded))?;
    for file in fs::read_dir(&downloaded)? {
        output(Command::new("dpkg").arg("-x").arg(file?.path()).arg(&extracted))?;
    }
    Ok(fs::rename(&extracted, cache)?)
}

/// Runs apt commands. The field holds options that select the package lists. Without options, apt uses the
/// host's lists.
struct Apt(Vec<String>);

impl Apt {
    /// Sets up private package lists in `dir` for stable-backports, from the same mirror that the host uses.
    fn backports(host: &Self, dir: &Path) -> Result<Self, Error> {
        let format =
            ["indextargets", "--format", "$(RELEASE) $(REPO_URI)", "Created-By: Packages", "Origin: Debian"];
        let archives = output(host.command("apt-get").args(format))?;
        // Use the mirror of the main suite. Other suites, such as the security updates, may be on different
        // mirrors.
        let main = archives
            .lines()
            .filter_map(|line| line.split_once(' '))
            .find(|(release, _)| !release.contains('-'));
        let (_, archive) = main.ok_or("apt has no archive of Debian")?;

        let keys = "/usr/share/keyrings/debian-archive-keyring.gpg";
        let sources = dir.join("sources.list");
        fs::write(&sources, format!("deb [signed-by={keys}] {archive} stable-backports main\n"))?;
        for option in ["lists/partial", "cache/archives/partial"] {
            fs::create_dir_all(dir.join(option))?;
        }

        let option = |name: &str, path: &Path| format!("-o{name}={}", path.display());
        let apt = Self(vec![
            option("Dir::Etc::sourcelist", &sources),
            "-oDir::Etc::sourceparts=-".into(),
            option("Dir::State::lists", &dir.join("lists")),
            option("Dir::Cache", &dir.join("cache")),
            "-oAcquire::Languages=none".into(),
        ]);
        output(apt.command("apt-get").args(["-qq", "--error-on=any", "update"]))?;
        Ok(apt)
    }

    fn command(&self, name: &str) -> Command {
        let mut apt = Command::new(name);
        apt.args(&self.0).args(["-o", "Acquire::Retries=3"]);
        apt
    }

    /// Returns the packages of the newest kernel of a series. Recent kernels are split into several packages.
    fn newest(&self, series: &str) -> Result<Option<Vec<String>>, Error> {
        // Matches names such as linux-image-6.1.0-47-amd64 and linux-image-6.12.121+deb12-amd64.
        let series = if series == NEWEST { r"[0-9]+\.[0-9]+".into() } else { series.replace('.', r"\.") };
        let images = self.search(&format!(r"^linux-image-{series}\.[0-9]+(-|\+deb)[0-9]+-amd64$"))?;
        let numbers = |name: &String| -> Vec<u32> {
            name.split(|char: char| !char.is_ascii_digit()).filter_map(|number| number.parse().ok()).collect()
        };
        let Some(newest) = images.into_iter().max_by_key(numbers) else { return Ok(None) };
        let version = newest.trim_start_matches("linux-image-").replace('.', r"\.").replace('+', r"\+");
        self.search(&format!("^linux-(image|binary|modules|base)-{version}$")).map(Some)
    }

    fn search(&self, pattern: &str) -> Result<Vec<String>, Error> {
        let found = output(self.command("apt-cache").args(["search", "--names-only", pattern]))?;
        Ok(found.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect())
    }
}
