//! Finds, downloads and extracts Debian packages with apt-get and dpkg, without root and without installing
//! them.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use uo2cb_sys::error::CommandError;

const APT: &str = "apt-get";
const NO_APT: &str = "apt-get not found; extract your distribution's kernel and module packages \
                      (including 9p, overlay and ocfs2) into a directory, and pass it with --kernel-image DIR";

/// A package name and version.
pub(crate) struct Package {
    /// The name of the package.
    pub(crate) name: String,
    /// The version that apt-get would install.
    pub(crate) version: String,
}

/// Runs apt-get with one set of package lists.
pub struct Apt {
    options: Vec<String>,
    download_dir: PathBuf,
}

impl Apt {
    /// Uses the host's package lists. Creates `download_dir`, which must not exist.
    pub fn with_host_lists(download_dir: PathBuf) -> Result<Self, CommandError> {
        fs::create_dir(&download_dir).map_err(|error| CommandError::at(&download_dir, error))?;
        Ok(Self { options: Vec::new(), download_dir })
    }

    /// Downloads fresh package lists from the host's sources, or from those in the file `sources`.
    pub fn with_new_lists(download_dir: PathBuf, sources: Option<&Path>) -> Result<Self, CommandError> {
        let subdir = |name: &str, path: &str| format!("-o{name}={}", download_dir.join(path).display());
        let mut options = vec![subdir("Dir::State::lists", "lists"), subdir("Dir::Cache", "cache")];
        if let Some(sources) = sources {
            options.push(format!("-oDir::Etc::sourcelist={}", sources.display()));
            options.push("-oDir::Etc::sourceparts=-".into());
        }
        for subdir in ["lists/partial", "cache/archives/partial"] {
            fs::create_dir_all(download_dir.join(subdir))
                .map_err(|error| CommandError::at(&download_dir, error))?;
        }
        let apt = Self { options, download_dir };
        apt.run(APT, &["update"])?;
        Ok(apt)
    }

    /// Resolves a package and all its dependencies.
    pub(crate) fn resolve_with_dependencies(&self, name: &str) -> Result<Vec<Package>, CommandError> {
        // Use an empty dpkg status file. Otherwise apt-get would omit the packages that are already
        // installed.
        let stdout = self.run(
            APT,
            &["-s", "-oDir::State::status=/dev/null", "--no-install-recommends", "install", name],
        )?;
        Ok(stdout.lines().filter_map(Package::parse_inst_line).collect())
    }

    /// Downloads packages, each given as `NAME` or `NAME=VERSION`, and extracts them into a new directory.
    pub fn extract(&self, packages: &[String], into: &Path) -> Result<(), CommandError> {
        let names = packages.iter().map(String::as_str);
        self.run(APT, &std::iter::once("download").chain(names).collect::<Vec<_>>())?;

        let files =
            fs::read_dir(&self.download_dir).map_err(|error| CommandError::at(&self.download_dir, error))?;
        let files = files.flatten().map(|entry| entry.path());
        for file in files.filter(|file| file.extension().is_some_and(|extension| extension == "deb")) {
            output(Command::new("dpkg").arg("-x").arg(&file).arg(into))?;
        }
        Ok(())
    }

    /// Runs one of apt's programs on these package lists, and returns its output.
    pub fn run(&self, program: &str, args: &[&str]) -> Result<String, CommandError> {
        let mut apt = Command::new(program);
        // The output is parsed, so it must not be translated.
        apt.args(&self.options).args(args).current_dir(&self.download_dir).env("LC_ALL", "C");
        output(&mut apt)
    }
}

impl Package {
    /// Parses a line of `apt-get -s`: `Inst NAME (VERSION SOURCE [ARCHITECTURE])`.
    fn parse_inst_line(line: &str) -> Option<Self> {
        let (name, rest) = line.strip_prefix("Inst ")?.split_once(" (")?;
        Some(Self { name: name.into(), version: rest.split(' ').next()?.into() })
    }
}

fn output(command: &mut Command) -> Result<String, CommandError> {
    let name = command.get_program().to_string_lossy().into_owned();
    let result = command.stdin(Stdio::null()).output().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => CommandError::new(NO_APT),
        _ => CommandError::new(format!("{name}: {error}")),
    })?;
    if result.status.success() {
        return Ok(String::from_utf8_lossy(&result.stdout).into_owned());
    }
    // Report only the last line, because warnings precede the error.
    let stderr = String::from_utf8_lossy(&result.stderr);
    let last =
        stderr.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("failed without an error message");
    Err(CommandError::new(format!("{name}: {}", last.trim_start_matches("E: "))))
}
