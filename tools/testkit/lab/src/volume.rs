//! OCFS2 volumes for VM labs. This module creates a volume on the host. In the VMs, it then creates the
//! nodes' symlinks, as a cluster stack would, and mounts the volume.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};

use uo2cb_node::setup::NAME;
use uo2cb_process::{Progress, print_text, signals};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::hang_detection::parallel_map;
use uo2cb_sys::which;

use crate::client::{self, query_status, send_request};
use crate::rpc::LabRequest;
use crate::state_dir::LabDir;

/// The default size of a new volume. Its backing file is sparse.
const DEFAULT_VOLUME_BYTES: u64 = 1 << 30;
/// The volume's mount point in each VM.
pub const MOUNT_POINT: &str = "/mnt";
/// The file with the commands for debugfs.ocfs2, which [`copy`] leaves in its destination.
const COPY_SCRIPT: &str = ".debugfs-commands";

/// Returns the device path of a lab disk inside the VMs. Index 0 is /dev/vda, 25 is /dev/vdz, and 26 is
/// /dev/vdaa.
pub(crate) fn device(index: usize) -> PathBuf {
    let digits = [(index / 26).checked_sub(1), Some(index % 26)];
    let letters: String = digits.into_iter().flatten().map(|digit| char::from(b'a' + digit as u8)).collect();
    PathBuf::from(format!("/dev/vd{letters}"))
}

/// The parameters of a new volume.
#[derive(Default)]
pub struct VolumeSpec<'a> {
    /// The number of nodes that will mount the volume.
    pub nodes: u8,
    /// Whether to format the volume for a cluster with global heartbeat.
    pub global: bool,
    /// The size, or `None` for the default of 1 GiB.
    pub bytes: Option<u64>,
    /// Extra options for mkfs.ocfs2, separated by spaces.
    pub options: &'a str,
}

/// Creates the file `disk` and formats it as an OCFS2 volume.
pub fn create(disk: PathBuf, spec: &VolumeSpec<'_>) -> Result<PathBuf, CommandError> {
    let failed = |error: io::Error| CommandError::at(&disk, error);
    let bytes = spec.bytes.unwrap_or(DEFAULT_VOLUME_BYTES);
    File::create(&disk).and_then(|file| file.set_len(bytes)).map_err(failed)?;

    let slots = spec.nodes.max(2).to_string();
    // Without this option, mkfs.ocfs2 would use the name of the host's own cluster, if it has one.
    let cluster = format!("--cluster-name={NAME}");
    let mut options =
        vec!["-q", "-x", "-F", "-J", "size=16M", "-N", &slots, "--cluster-stack=o2cb", &cluster];
    if spec.global {
        options.push("--global-heartbeat");
    }
    // The user's options come last, so that they override the defaults.
    options.extend(spec.options.split_whitespace());

    let output = run_tool("mkfs.ocfs2", &options, &disk)?;
    if output.status.success() {
        return Ok(disk);
    }
    Err(CommandError::new(format!("mkfs.ocfs2: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

/// Replays the journals of an unmounted volume and checks it. Returns the first problem that fsck.ocfs2
/// reports, if any.
pub fn recover(disk: &Path) -> Result<Option<String>, CommandError> {
    // Run fsck.ocfs2 twice: first to replay the journals, then to check the volume. Doing both in one run
    // would require a running cluster.
    run_tool("fsck.ocfs2", &["-Fy"], disk)?;
    let checked = run_tool("fsck.ocfs2", &["-Ffy"], disk)?;
    let stdout = String::from_utf8_lossy(&checked.stdout);
    // Each problem that fsck.ocfs2 reports starts with its code, such as `[INODE_SIZE]`.
    let first = stdout.lines().find(|line| line.starts_with('[')).unwrap_or(stdout.trim());
    if checked.status.success() { Ok(None) } else { Ok(Some(first.to_owned())) }
}

/// Copies the files `names` from the directory `from` of an unmounted volume into the host directory `to`. Omits the
/// files that do not exist. Neither `from` nor a name may contain a space.
pub fn copy(disk: &Path, from: &str, names: &[String], to: &Path) -> Result<(), CommandError> {
    // `rdump` would fail for an ordinary user, because it also copies each file's owner.
    let commands: String = names.iter().map(|name| format!("dump {from}/{name} {name}\n")).collect();
    let script = to.join(COPY_SCRIPT);
    fs::write(&script, commands + "quit\n").map_err(|error| CommandError::at(&script, error))?;

    // debugfs.ocfs2 splits its commands and the path of the disk at spaces, and supports no quoting. So the disk is
    // passed as standard input, and the destination as the working directory.
    let file = File::open(disk).map_err(|error| CommandError::at(disk, error))?;
    let mut debugfs = which::command("debugfs.ocfs2");
    debugfs.args(["-f", COPY_SCRIPT, "/dev/stdin"]).stdin(file).current_dir(to);
    let copied = debugfs.output().map_err(|error| start_error("debugfs.ocfs2", &error))?;

    let stderr = String::from_utf8_lossy(&copied.stderr);
    if !copied.status.success() {
        let why = format!("debugfs.ocfs2 failed ({}): {}", copied.status, stderr.trim());
        return Err(CommandError::new(why));
    }

    // debugfs.ocfs2 exits with status 0 even if a command fails.
    let is_error = |line: &&str| {
        line.starts_with("open: ")
            || line.starts_with("dump: ") && !line.starts_with("dump: Directory entry not found")
    };
    if let Some(why) = stderr.lines().find(is_error) {
        return Err(CommandError::new(format!("debugfs.ocfs2: {why}")));
    }
    Ok(())
}

/// Runs one of the ocfs2-tools, and answers its confirmation prompt with "y".
fn run_tool(name: &str, options: &[&str], disk: &Path) -> Result<Output, CommandError> {
    let run = || {
        let mut tool = which::command(name);
        tool.args(options).arg(disk);
        let mut child = tool.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        // The write fails if the tool has already exited without prompting.
        let _ = child.stdin.take().map(|mut input| input.write_all(b"y\n"));
        child.wait_with_output()
    };
    run().map_err(|error| start_error(name, &error))
}

fn start_error(name: &str, error: &io::Error) -> CommandError {
    match error.kind() {
        io::ErrorKind::NotFound => {
            CommandError::new(format!("{name} not found; install the ocfs2-tools package"))
        }
        _ => CommandError::new(format!("{name}: {error}")),
    }
}

/// Mounts the volume on all nodes of a lab. If the lab uses the user heartbeat, first creates a symlink for
/// each node in the volume's region. Shuts the lab down on failure.
pub fn mount_all(dir: &Path) -> Result<(), CommandError> {
    let lab_dir = LabDir::open(dir)?;
    let interrupted = lab_dir.clone();
    signals::on_termination(move || {
        let _ = send_request(&interrupted, LabRequest::Down);
        std::process::exit(128 + libc::SIGINT);
    })?;

    let mounted = link_and_mount(&lab_dir);
    if mounted.is_err() {
        let _ = send_request(&lab_dir, LabRequest::Down);
    }
    mounted
}

fn link_and_mount(lab_dir: &LabDir) -> Result<(), CommandError> {
    let lab = query_status(lab_dir)?;
    let names: Vec<_> = lab.nodes.iter().map(|node| node.name.clone()).collect();
    let region = lab.regions.first().map(|region| region.name.clone()).unwrap_or_default();
    let cluster = &lab.cluster;
    let progress = Progress::show("mounting the volume");

    if lab.heartbeat_mode == "user" {
        // Each node creates its own symlink last, after the symlinks of the other nodes. That last symlink(2)
        // call blocks until the node's kernel knows all nodes, so the mount can follow immediately.
        let link = |own: &String| {
            let others: Vec<_> = names.iter().filter(|name| *name != own).cloned().collect();
            format!(
                "set -e; cd /sys/kernel/config/cluster/{cluster}
                for node in {} {own}; do ln -s $PWD/node/$node $PWD/heartbeat/{region}; done",
                others.join(" ")
            )
        };
        run_on_all(lab_dir, &names, link)?;
    }

    run_on_all(lab_dir, &names, |_| format!("mount -t ocfs2 /dev/vda {MOUNT_POINT}"))?;
    drop(progress);

    print_text(&format!(
        "the volume is mounted at {MOUNT_POINT} on all nodes; try: \
         uo2cb lab run 1 -- touch {MOUNT_POINT}/hello; uo2cb lab run 2 -- ls {MOUNT_POINT}\n"
    ));
    Ok(())
}

fn run_on_all(
    lab_dir: &LabDir,
    names: &[String],
    script: impl Fn(&String) -> String,
) -> Result<(), CommandError> {
    let lab_dir = lab_dir.clone();
    let run = move |(name, script): (String, String)| {
        let result = client::command(lab_dir.path()).and_then(|mut lab| {
            client::run(lab.args(["run", &name, "--", "sh", "-c", &script]).current_dir("/"))
        });
        let result = result.map_err(|error| CommandError::new(format!("{name}: {error}")))?;
        result.map_err(|failure| match failure.message() {
            "" => CommandError::new(format!("{name}: the VM has exited")),
            why => CommandError::new(format!("{name}: {why}")),
        })
    };
    parallel_map(names.iter().map(|name| (name.clone(), script(name))), run).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_are_named_as_in_linux() {
        let names = ["a", "z", "aa", "af"].map(|letters| PathBuf::from(format!("/dev/vd{letters}")));
        assert_eq!([0, 25, 26, 31].map(device), names);
    }

    #[test]
    #[ignore = "host tier: needs ocfs2-tools"]
    fn a_volume_is_copied_from_a_path_with_a_space() {
        let dir = tempfile::Builder::new().prefix("a b").tempdir().unwrap();
        let disk = create(dir.path().join("volume"), &VolumeSpec::default()).unwrap();

        // `//` is the directory of the volume's system files.
        copy(&disk, "/", &["missing".into(), "slot_map".into()], dir.path()).unwrap();

        assert!(!dir.path().join("missing").exists());
        assert_ne!(fs::read(dir.path().join("slot_map")).unwrap().len(), 0);
    }

    #[test]
    #[ignore = "host tier: needs ocfs2-tools"]
    fn a_disk_without_a_volume_is_not_copied_as_an_empty_volume() {
        let dir = tempfile::tempdir().unwrap();
        let disk = dir.path().join("zeros");
        fs::write(&disk, vec![0; 1 << 20]).unwrap();

        let error = copy(&disk, "files", &["n1-1".into()], dir.path()).unwrap_err();
        assert!(error.message.starts_with("debugfs.ocfs2: open: "), "{}", error.message);
    }
}
