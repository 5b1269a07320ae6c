//! `uo2cb run`: runs a command in a sandbox with its own node, or in a VM.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::{Args, ValueHint};
use uo2cb::FastClock;
use uo2cb_check::fail_each::{Disk, RunDir, SandboxConfig, region_disk};
use uo2cb_node::daemon_config::{ClockSource, ClusterSetup, DaemonConfig, NodeConfig, Role};
use uo2cb_node::device::clock_claim::claim_image;
use uo2cb_sandbox::fallback::Selection;
use uo2cb_sandbox::{BootIdentity, Device, Log, Net, Sandbox, TreeSource};
use uo2cb_sys::atomic_file::check_not_input;
use uo2cb_sys::error::{CommandError, ErrorKind};
use uo2cb_sys::escape::shell_quote;

use super::cluster_args::{ClusterArgs, ResolvedCluster};
use super::cluster_setup::check_host_users;
use super::mount::{LogFormatArg, NodeOptions, check_log};
use super::vm;
use crate::cli::common_args::ShareOption;

/// Run a command in a sandbox that emulates the o2cb kernel modules
///
/// Starts a private node and runs COMMAND, or a shell, in new namespaces. The node's trees are mounted at
/// their usual paths under /sys, so unmodified tools such as ocfs2-tools work, even without root. When the
/// command exits, the node and all other processes in the sandbox are stopped. See `uo2cb help
/// unmodified-tools`, and `uo2cb help platforms` for hosts without namespaces or /dev/fuse.
#[derive(Args)]
#[command(after_help = "\
Exit status:
  The exit status of COMMAND, or:
  2    invalid options
  86   the node was fenced
  125  the sandbox could not be set up, or it failed while COMMAND was running;
       or COMMAND succeeded, but a --call-fault was never injected
  126  COMMAND could not be executed
  127  COMMAND was not found

Examples:
  # Start a shell in the sandbox
  uo2cb run
  uo2cb run -- sh -c 'o2cb add-cluster c && o2cb list-cluster c'
  # Expose disk.img as /dev/sdx
  uo2cb run --device disk.img=sdx -- mounted.ocfs2 -d
  # Log every operation that a tool performs on the trees
  uo2cb run --trace -- o2cb cluster-status c
  # Set up a cluster and a heartbeat region before running a test
  uo2cb run --nodes n1=127.0.0.1 --local n1 --region R=disk.img -- ./test
  # Run the same test without waiting for heartbeats
  uo2cb run --fast-clock \\
    --nodes n1=127.0.0.1 --local n1 --region R=disk.img -- ./test
  # Join the network of the `uo2cb run` process with pid 1234
  uo2cb run --net 1234 -- ./node2
  # Run a command in a VM
  uo2cb run --vm -- uname -r")]
pub(crate) struct Run {
    /// A stray argument before `--`, accepted only to suggest the correct command line
    #[arg(hide = true)]
    stray: Option<OsString>,
    /// The arguments after `stray`. They are separate so that clap still rejects a misspelled option
    #[arg(hide = true, allow_hyphen_values = true)]
    after_stray: Vec<OsString>,
    /// The command and its arguments
    #[arg(last = true, value_hint = ValueHint::CommandWithArguments)]
    command: Vec<OsString>,
    /// Host name in the sandbox [default: the name of the local node, if a cluster is configured]
    #[arg(long, value_name = "NAME", value_parser = hostname)]
    hostname: Option<String>,
    /// Network of the sandbox: `private` (isolated; the node can use any address), `host`, or the pid of another
    /// `uo2cb run` to join its network [default: private]
    #[arg(long, value_name = "NET")]
    net: Option<Net>,
    /// Expose a file as the disk /dev/NAME
    ///
    /// Without root, the disk has no partitions. If you may not write to the file, the disk is
    /// read-only. NAME may include directories, as in mapper/mpatha.
    #[arg(long, value_name = "PATH[=NAME]", value_parser = crate::cli::common_args::device(), value_hint = ValueHint::FilePath)]
    device: Vec<Device>,
    /// Start with the o2cb modules unloaded and configfs unmounted
    ///
    /// The command can then use modprobe and mount, or `/etc/init.d/o2cb load`.
    #[arg(long, conflicts_with = "members")]
    modules_unloaded: bool,
    #[command(flatten)]
    shared: ShareOption,
    #[command(flatten)]
    node_options: NodeOptions,
    /// Write the node's log to FILE, including the messages that programs send to /dev/log
    ///
    /// Without this option, the log is discarded when the command exits, or goes to standard error if --trace
    /// is given.
    #[arg(long, value_name = "FILE", help_heading = "Logging")]
    log: Option<PathBuf>,
    /// Log format: plain text, or one JSON object per line
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = LogFormatArg::Text, help_heading = "Logging")]
    log_format: LogFormatArg,
    /// Run the command in a VM with an unmodified kernel instead of a sandbox
    ///
    /// Does not require root. The VM uses the host's root file system. The current directory is shared with
    /// the VM; all other changes are discarded when the command exits. No uo2cb node runs in the VM. See
    /// `uo2cb help virtual-machines`.
    #[arg(long, conflicts_with_all = SANDBOX_OPTIONS, help_heading = vm::VmOptions::HEADING)]
    vm: bool,
    #[command(flatten)]
    vm_options: vm::VmOptions,
    /// Attach a file or block device to the VM as /dev/vda; repeat the option for /dev/vdb, ...
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, help_heading = vm::VmOptions::HEADING)]
    disk: Vec<PathBuf>,
    #[command(flatten)]
    setup: ClusterArgs,
    /// See [`Sandbox::replaced_files`].
    #[arg(skip)]
    replaced_files: Vec<(PathBuf, PathBuf)>,
    /// Whether this is a run of `fail-each`.
    #[arg(skip)]
    is_trial: bool,
}

/// The options that configure the node and its sandbox. They conflict with `--vm`.
const SANDBOX_OPTIONS: [&str; 16] = [
    "call_fault",
    "hostname",
    "net",
    "device",
    "modules_unloaded",
    "share",
    "heartbeat_mode",
    "mainline",
    "kernel_version",
    "block_devices_only",
    "disk_fault",
    "trace",
    "log",
    "log_format",
    "members",
    "regions",
];

impl Run {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        self.check_usage()?;

        let result = if self.vm {
            vm::run(&self.command, &self.vm_options, &self.disk)
        } else {
            self.run_in_sandbox()
        };
        result.map_err(CommandError::for_wrapper)
    }

    fn check_usage(&self) -> Result<(), CommandError> {
        if let Some(stray) = &self.stray {
            if !self.command.is_empty() || self.after_stray.iter().any(|arg| arg == "--") {
                let stray = shell_quote([stray]);
                return Err(CommandError::usage(format!(
                    "unexpected argument {stray}; see `uo2cb run --help`"
                )));
            }
            let command = shell_quote([stray].into_iter().chain(&self.after_stray));
            return Err(CommandError::usage(format!("put `--` before the command: uo2cb run -- {command}")));
        }

        if let (Some(disk), false) = (self.disk.first(), self.vm) {
            return Err(CommandError::usage(format!(
                "--disk requires --vm; to expose a file as a disk in the sandbox, use --device {}",
                shell_quote([disk])
            )));
        }
        if self.vm && self.node_options.fast_clock.is_some() {
            return Err(CommandError::usage(
                "--fast-clock cannot be used with --vm, because a real kernel keeps real time",
            ));
        }
        if self.node_options.fast_clock == Some(None) && matches!(self.net, Some(Net::OfProcess(_))) {
            return Err(CommandError::usage(
                "nodes in one network must share their clock; use --fast-clock=FILE with the same FILE for each",
            ));
        }
        Ok(())
    }

    fn net(&self) -> Net {
        self.net.clone().unwrap_or(Net::Private)
    }

    /// Fails if the user has given an option that the ptrace fallback cannot honor.
    fn check_fallback(&self) -> Result<(), CommandError> {
        let option = match self.net {
            _ if self.modules_unloaded => "--modules-unloaded",
            Some(Net::Private) => "--net private",
            Some(Net::OfProcess(_)) => "--net PID",
            Some(Net::Host | Net::Entered) | None => return Ok(()),
        };
        let why =
            "is not supported by the ptrace fallback; UO2CB_FALLBACK=never shows what the sandbox lacks";
        Err(CommandError {
            kind: ErrorKind::Unsupported,
            ..CommandError::new(format!("run: {option} {why}"))
        })
    }

    /// The command to run, for a `subcommand` that needs one and cannot use a VM.
    pub(super) fn sandbox_command(&self, subcommand: &str) -> Result<&[OsString], CommandError> {
        if self.vm {
            return Err(CommandError::usage(format!("{subcommand} cannot be used with --vm")));
        }
        if self.command.is_empty() || self.stray.is_some() {
            return Err(CommandError::usage(format!(
                "put the command after `--`: uo2cb {subcommand} -- COMMAND"
            )));
        }
        Ok(&self.command)
    }

    /// Fails if the log, or the JUnit report of `fail-each`, would overwrite a disk or the cluster.conf.
    pub(super) fn check_outputs(&self, junit: Option<&Path>) -> Result<(), CommandError> {
        let inputs = || self.device.iter().map(|device| &device.path).chain(self.setup.input_files());
        check_not_input("--log", self.log.as_deref(), inputs())?;
        check_not_input("--junit", junit, inputs())?;
        self.setup.check_output_contents(self.log.as_deref())?;
        self.setup.check_output_contents(junit)
    }

    /// The options that `fail-each` must know to give each run the same start.
    pub(super) fn fail_each_sandbox(&self) -> SandboxConfig {
        let mut disks = Vec::new();
        for device in &self.device {
            disks.push(Disk { image: device.path.clone().into(), device: device.visible_paths().next() });
        }
        for image in self.setup.regions.iter().filter_map(|region| region.device.as_ref()) {
            if !is_sandbox_disk(&self.device, image) {
                disks.push(Disk { image: image.into(), device: None });
            }
        }

        let has_clock_file = matches!(self.node_options.fast_clock, Some(Some(_)));
        let has_log = self.log.is_some() || self.node_options.trace;
        SandboxConfig {
            disks,
            cluster_conf: self.setup.cluster_conf.clone(),
            call_faults: self.node_options.call_fault.clone(),
            traces: self.node_options.trace,
            is_independent: self.net() == Net::Private && !has_clock_file && !has_log,
            is_fallback: false,
        }
    }

    /// Returns the fallback that would replace the sandbox. Errors are left to the start of the sandbox.
    pub(super) fn fallback(&self) -> Option<Selection> {
        let name = self.hostname.as_deref().or(self.setup.local.as_deref());
        Selection::for_run(uo2cb_sandbox::Needs::of_run(&self.net(), name)).ok().flatten()
    }

    /// Starts the sandbox for one run of `fail-each`, with the copies in `dir` in place of the user's files.
    pub(super) fn run_trial(mut self, dir: &RunDir) -> Result<(), CommandError> {
        // A command may also open an image by its own path.
        for (index, disk) in self.fail_each_sandbox().disks.iter().enumerate() {
            let canonical = |path: &Path| path.canonicalize().map_err(|error| CommandError::at(path, error));
            let image = canonical(disk.image.as_ref())?;
            if device_at(&self.device, &image).is_none() {
                self.replaced_files.push((image, canonical(&dir.disk(index))?));
            }
        }

        for (index, device) in self.device.iter_mut().enumerate() {
            device.use_copy(dir.disk(index));
        }

        let mut loop_devices = Vec::new();
        let regions = self.setup.regions.iter_mut().filter_map(|region| region.device.as_mut());
        let images = regions.filter(|image| !is_sandbox_disk(&self.device, image));
        for (index, image) in (self.device.len()..).zip(images) {
            let (copy, loop_device) = region_disk(image, dir.disk(index));
            *image = copy;
            loop_devices.push(loop_device);
        }

        if dir.cluster_conf().exists() {
            self.setup.cluster_conf = Some(dir.cluster_conf());
        }
        // The run adds these rules itself, after the setup command.
        self.node_options.call_fault.clear();
        self.is_trial = true;

        let program = std::env::current_exe().map_err(|error| CommandError::new(error.to_string()))?;
        self.shared.share.extend([program.clone(), dir.path().into()]);
        self.command = vec![program.into(), "fail-each".into(), "--in-sandbox".into(), dir.path().into()];
        self.run()
    }

    fn run_in_sandbox(mut self) -> Result<(), CommandError> {
        check_log(self.log.as_deref(), 1..=2, "replace --log with --trace, which logs to standard error")?;
        self.check_outputs(None)?;
        self.node_options.check()?;

        self.setup.local = self.setup.local.take().or_else(|| self.hostname.clone());
        let resolved = self.setup.resolve()?;
        let mut setup = resolved.as_ref().map(|resolved| resolved.setup.clone());
        let mut shared_paths = self.shared.resolve()?;
        let name = self.hostname.as_deref().or(setup.as_ref().map(|setup| setup.local.as_str()));
        let selection = Selection::for_run(uo2cb_sandbox::Needs::of_run(&self.net(), name))?;
        if selection.is_some() {
            self.check_fallback()?;
        }
        if let Some(setup) = &mut setup {
            shared_paths.extend(self.resolve_region_disks(setup, selection.is_some()));
        }

        let json = self.log_format == LogFormatArg::Json;
        let node = NodeConfig {
            role: Role::Run,
            has_private_network: self.net() != Net::Host && selection.is_none(),
            log_format: self.log_format.into(),
            ..self.node_options.config()
        };
        let mut daemon = DaemonConfig {
            node,
            cluster: setup.clone(),
            fast_clock: self.node_options.clock_source(),
            ..DaemonConfig::default()
        };
        let clock = daemon
            .fast_clock
            .as_mut()
            .map(|source| self.open_clock(source, &mut shared_paths))
            .transpose()?;
        let claims = self.device.iter().map(|device| claim_image(&device.path, clock.as_ref()));
        let _claims = claims.collect::<Result<Vec<_>, _>>()?;
        if let (Some(setup), None) = (&setup, &selection) {
            check_host_users(setup, self.host_disks(setup), clock.clone())?;
        }

        let net = self.net();
        let local = setup.as_ref().map(|setup| &setup.local);
        // ocfs2-tools identifies the local node by the host name. The kernel accepts any characters in a host
        // name, but limits its length.
        let hostname = self.hostname.or_else(|| local.filter(|name| name.len() <= MAX_HOSTNAME_LEN).cloned());
        let members = || setup.iter().flat_map(|setup| &setup.cluster.members);
        let nodes = members().map(|member| (member.name.clone(), *member.address.ip())).collect();
        let local_member = members().find(|member| Some(&member.name) == local);
        let local_address = local_member.map(|member| *member.address.ip());
        let cluster_conf = resolved.as_ref().map(ResolvedCluster::files).transpose()?;

        let sandbox = Sandbox {
            trees: TreeSource::Start {
                daemon: daemon.into(),
                cluster_conf,
                modules_unloaded: self.modules_unloaded,
            },
            hostname,
            net,
            boot: BootIdentity::of(std::process::id(), None),
            devices: self.device,
            nodes,
            local_address,
            shared_paths,
            replaced_files: self.replaced_files,
            log: match self.log {
                None if self.node_options.trace => Log::stderr(json),
                path => Log::new(path, json),
            },
            persistent_etc: None,
            data_dir: None,
            is_trial: self.is_trial,
            environment: Vec::new(),
        };

        let Some(selection) = selection else { return sandbox.run(&self.command) };
        selection.announce();
        sandbox.run_traced(selection.fallback, None, &self.command)
    }

    /// Replaces each region's disk in `setup` with a path that the node can open. Returns the host paths that the
    /// sandbox must share for that.
    fn resolve_region_disks(&self, setup: &mut ClusterSetup, is_fallback: bool) -> Vec<PathBuf> {
        let mut shared_paths = Vec::new();
        for disk in setup.regions.iter_mut().filter_map(|region| region.device.as_mut()) {
            if let Some(device) = device_at(&self.device, disk) {
                if !is_fallback {
                    continue;
                }
                // The fallback's node sees the host's /dev.
                disk.clone_from(&device.path);
            }

            // Resolve symlinks, because those below /run do not exist in the sandbox.
            if let Ok(resolved) = std::fs::canonicalize(&*disk) {
                *disk = resolved;
            }
            shared_paths.push(disk.clone());
        }
        shared_paths
    }

    /// The name and the host's path of each region's disk.
    fn host_disks(&self, setup: &ClusterSetup) -> Vec<(String, PathBuf)> {
        let on_host =
            |disk: &PathBuf| device_at(&self.device, disk).map_or(disk, |device| &device.path).clone();
        setup
            .regions
            .iter()
            .filter_map(|region| Some((region.name.clone(), on_host(region.device.as_ref()?))))
            .collect()
    }

    /// Opens the clock for `--fast-clock`, and updates `source` so that the daemon's clock gets the same ID. If the clock
    /// has a file, adds that file to `shared`.
    fn open_clock(
        &self,
        source: &mut ClockSource,
        shared: &mut Vec<PathBuf>,
    ) -> Result<FastClock, CommandError> {
        match source {
            ClockSource::Own { id } => {
                let clock = FastClock::new()
                    .map_err(|error| CommandError::new(format!("cannot create a clock: {error}")))?;
                *id = Some(clock.id());
                Ok(clock)
            }
            ClockSource::Shared(file) => {
                let opened = FastClock::open(&*file).and_then(|clock| Ok((clock, file.canonicalize()?)));
                let (clock, canonical) = opened.map_err(|error| CommandError::at(file, error))?;
                shared.push(canonical.clone());
                *file = canonical;
                Ok(clock)
            }
        }
    }
}

/// Returns the `--device` that the sandbox shows at `path`.
fn device_at<'a>(devices: &'a [Device], path: &Path) -> Option<&'a Device> {
    devices.iter().find(|device| device.visible_paths().any(|visible| visible == path))
}

/// Whether `path` names a `--device`, or something that only the sandbox can have, such as its partition.
fn is_sandbox_disk(devices: &[Device], path: &Path) -> bool {
    device_at(devices, path).is_some() || (!devices.is_empty() && !path.exists())
}

/// The kernel's `HOST_NAME_MAX`.
const MAX_HOSTNAME_LEN: usize = 64;

fn hostname(text: &str) -> Result<String, String> {
    let fits = (1..=MAX_HOSTNAME_LEN).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    if !fits {
        return Err(format!(
            "expected 1 to {MAX_HOSTNAME_LEN} letters, digits, dots, hyphens or underscores"
        ));
    }
    Ok(text.to_owned())
}
