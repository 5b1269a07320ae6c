//! Starts each run in a new sandbox, with its own copies of the disks.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};
use std::{env, thread};

use rustix::process::{Pid, Signal, kill_process};
use uo2cb_sys::dir_tree::TempDir;
use uo2cb_sys::error::CommandError;

use super::config::Config;
use super::disks;
use super::execution::Capture;
use super::fault::Fault;
use super::run_dir::RunDir;
use super::trial::{Plan, Trial};
use crate::workers::cancel::Cancel;

const DIR_PREFIX: &str = "uo2cb-fail-each-";
/// More than `uo2cb run` accepts.
const MAX_CONF_BYTES: u64 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct Launcher<'a> {
    config: &'a Config,
    pub(super) cancel: &'a Cancel,
    /// Holds the runs' directories, and the copy of each disk from which all runs start.
    dir: TempDir,
    piped_conf: Option<Vec<u8>>,
    image_times: Vec<Option<SystemTime>>,
    started_runs: AtomicUsize,
    /// Whether the next runs get the [`runtime_hooks`](super::runtime_hooks).
    pub(super) uses_hooks: bool,
}

impl<'a> Launcher<'a> {
    pub(super) fn new(config: &'a Config, cancel: &'a Cancel) -> Result<Self, CommandError> {
        // /tmp is often in memory, and disks can be large.
        let has_default = env::var_os("TMPDIR").is_none() && tempfile::tempfile_in("/var/tmp").is_ok();
        let parent = if has_default { PathBuf::from("/var/tmp") } else { env::temp_dir() };
        let failed = |error| CommandError::at(&parent, error);

        // Remove the directories of checks that were killed.
        for leftover in TempDir::abandoned(&parent, DIR_PREFIX) {
            drop(leftover);
        }
        let dir =
            TempDir::create_marked(&parent.canonicalize().map_err(failed)?, DIR_PREFIX).map_err(failed)?;

        let image_times = config.sandbox.disks.iter().map(|disk| modified(disk.image.as_ref())).collect();
        disks::copy_images(&config.sandbox, &RunDir::new(dir.path().into()), cancel)?;

        let mut piped_conf = None;
        // Each run has another standard input, so a path below /dev must be read now even if it is a file.
        let is_piped = |path: &&PathBuf| !path.is_file() || path.starts_with("/dev");
        if let Some(path) = config.sandbox.cluster_conf.as_ref().filter(is_piped) {
            let conf = piped_conf.insert(Vec::new());
            let read = File::open(path).and_then(|file| file.take(MAX_CONF_BYTES).read_to_end(conf));
            read.map_err(|error| CommandError::at(path, error))?;
        }
        Ok(Self { config, cancel, dir, piped_conf, image_times, started_runs: 0.into(), uses_hooks: false })
    }

    pub(super) fn started_runs(&self) -> usize {
        self.started_runs.load(Ordering::Relaxed)
    }

    /// Performs a run with `fault`, or a control run.
    pub(super) fn run(&self, fault: Option<&Fault>) -> Result<Trial, CommandError> {
        self.cancel.check()?;
        self.check_images()?;

        let temp_dir = TempDir::create(self.dir.path(), "run-")
            .map_err(|error| CommandError::at(self.dir.path(), error))?;
        let dir = RunDir::new(temp_dir.path().into());

        self.prepare(&dir, fault)?;

        let (status, errors) = self.run_sandbox(&dir)?;
        self.check_images()?;

        if self.config.sandbox.traces && !errors.is_empty() {
            let heading = format!("uo2cb: run with {}\n", fault.map_or("no fault".into(), Fault::rules));
            let _ = io::Write::write_all(&mut io::stderr(), (heading + &errors).as_bytes());
        }

        match dir.read::<Result<Trial, String>>(Trial::FILE) {
            Ok(result) => result.map_err(CommandError::new),
            Err(_) => {
                let why = errors.lines().last().unwrap_or_default().trim_start_matches("uo2cb: ");
                Err(match status.code() {
                    Some(2) => CommandError::usage(why),
                    _ => CommandError::new(format!("the sandbox failed ({status}): {why}")),
                })
            }
        }
    }

    /// Puts the disks, the configuration and the plan of a run into `dir`.
    fn prepare(&self, dir: &RunDir, fault: Option<&Fault>) -> Result<(), CommandError> {
        let sandbox = &self.config.sandbox;
        disks::copy_for_run(sandbox.disks.len(), &RunDir::new(self.dir.path().into()), dir, self.cancel)?;
        if let Some(conf) = &self.piped_conf {
            fs::write(dir.cluster_conf(), conf).map_err(|error| CommandError::at(dir.path(), error))?;
        }

        let ignored_read = fault.and_then(|fault| fault.ignored_read.as_deref()).map(Fault::rule);
        let plan = Plan {
            number: self.started_runs.fetch_add(1, Ordering::Relaxed),
            commands: self.config.commands.clone(),
            disks: sandbox.disks.clone(),
            fault: fault.map(Fault::rule),
            other_faults: ignored_read
                .into_iter()
                .chain(sandbox.call_faults.iter().map(ToString::to_string))
                .collect(),
            uses_hooks: self.uses_hooks,
        };
        dir.write(Plan::FILE, &plan)
    }

    /// Returns the exit status and the standard error of the sandbox.
    fn run_sandbox(&self, dir: &RunDir) -> Result<(ExitStatus, String), CommandError> {
        let failed = |error| CommandError::new(format!("cannot run uo2cb: {error}"));
        let mut command = Command::new(env::current_exe().map_err(failed)?);
        command.args(["fail-each", "--trial"]).arg(dir.path()).args(&self.config.arguments);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(failed)?;
        let errors = Capture::start(child.stderr.take()).map_err(failed)?;

        let status = loop {
            if let Some(status) = child.try_wait().map_err(failed)? {
                break status;
            }
            if self.cancel.check().is_err() {
                let _ = kill_process(Pid::from_child(&child), Signal::TERM);
            }
            thread::sleep(POLL_INTERVAL);
        };
        self.cancel.check()?;

        while !errors.reader.is_finished() {
            self.cancel.check()?;
            thread::sleep(POLL_INTERVAL);
        }
        Ok((status, errors.text()))
    }

    /// Fails if one of the user's images has changed, as through a second mount of its file system.
    fn check_images(&self) -> Result<(), CommandError> {
        for (disk, time) in self.config.sandbox.disks.iter().zip(&self.image_times) {
            let image = Path::new(&disk.image);
            if modified(image) != *time {
                let why =
                    "the image changed during the check; stop its other users, and open it only by this path";
                return Err(CommandError::at(image, why));
            }
        }
        Ok(())
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().ok()?.modified().ok()
}
