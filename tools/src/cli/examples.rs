//! `uo2cb examples`: prints the example files that are built into the executable, for users without the
//! source tree.

use clap::Args;
use clap::builder::PossibleValuesParser;
use uo2cb_process::print_text;
use uo2cb_sys::error::CommandError;

use super::pytest_plugin;

/// Print an example file, or list the examples
///
/// The examples include cluster stacks, CI jobs, an Ansible role, systemd units and the Pacemaker resource agent.
/// Without NAME, the command lists them. After saving a script, make it executable with `chmod +x`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  # List the examples
  uo2cb examples
  # Save the example stack and check it
  uo2cb examples stack.py > my-stack
  chmod +x my-stack
  uo2cb lab check -- ./my-stack")]
pub(crate) struct Examples {
    /// The example to print
    #[arg(value_parser = PossibleValuesParser::new(FILES.iter().map(File::name)))]
    name: Option<String>,
}

struct File {
    /// The path relative to the `tools` directory.
    path: &'static str,
    about: &'static str,
    text: &'static str,
}

macro_rules! files {
    ($($path:literal: $about:literal,)+) => {
        &[$(File { path: $path, about: $about, text: include_str!(concat!("../../", $path)) }),+]
    };
}

const FILES: &[File] = files! {
    "examples/agent.sh": "minimal agent: membership list to symlinks",
    "examples/stack.py": "small cluster stack that passes the stack check",
    "examples/cib.xml": "typical CIB for `uo2cb lab check-pacemaker`",
    "examples/corosync.conf": "Corosync configuration for cib.xml",
    "examples/groups.py": "cluster stack that joins and leaves several regions",
    "examples/corosync.sh": "start Corosync and the bridge on a lab node",
    "examples/pacemaker.sh": "start Corosync, Pacemaker and the agent in a lab",
    "examples/volumes/run.sh": "Pacemaker mounts two ocfs2 volumes in two VMs",
    "examples/volumes/cib.xml": "its CIB, which also suits real hosts",
    "examples/volumes/guest.sh": "start its services in a VM",
    "examples/demo.sh": "`uo2cb demo`: both heartbeats, and a self-fence",
    "examples/demo-disk.sh": "`uo2cb demo --disk`: disk heartbeat",
    "examples/demo-cut.sh": "`uo2cb demo --partition`: partition and self-fencing",
    "examples/demo-mount.sh": "`uo2cb demo --volume`: an ocfs2 volume in VMs",
    "examples/in_process.rs": "run a node inside a Rust program, without a mount",
    "examples/lease.rs": "a heartbeat method in Rust, with lease files",
    "examples/logger.rs": "send a node's log to a Rust program's logger",
    "examples/ci/job.sh": "shell job that tests a stack without root",
    "examples/ci/test_stack.py": "Python test that uses a node's control socket",
    "examples/ci/stack.rs": "Rust test that uses one mounted node",
    "examples/ci/conftest.py": "the pytest fixtures, for use without the wheel",
    "examples/ci/tool.py": "small cluster tool that registers a cluster",
    "examples/ci/test_tool.py": "pytest tests of that tool and its error paths",
    "examples/ci/test_lab.py": "pytest test of a stack in a lab",
    "examples/ci/lab.rs": "Rust test of a stack in a lab",
    "examples/ci/test_fencing.py": "pytest test of fencing, on a fast clock",
    "examples/ci/fencing.rs": "Rust test of three nodes in one process",
    "examples/ci/workflow.yml": "GitHub Actions: pytest, fail-each, stack check",
    "examples/ci/gitlab.yml": "GitLab CI: pytest, fail-each, stack check",
    "examples/ansible/test.sh": "test the Ansible role in `uo2cb run`",
    "examples/ansible/site.yml": "playbook that applies the role",
    "examples/ansible/roles/o2cb/defaults/main.yml": "the role's variables",
    "examples/ansible/roles/o2cb/handlers/main.yml": "the role's handlers",
    "examples/ansible/roles/o2cb/tasks/main.yml": "the role's tasks",
    "examples/ansible/roles/o2cb/templates/cluster.conf.j2": "the role's cluster.conf",
    "systemd/uo2cb@.service": "systemd unit for a node",
    "systemd/uo2cb-bridge@.service": "systemd unit for the Corosync bridge",
    "ocf/group": "Pacemaker resource agent ocf:uo2cb:group",
    "ocf/fence-peer": "the bridge's --fence-peer program for Pacemaker",
};

impl File {
    fn name(&self) -> &'static str {
        self.path.strip_prefix("examples/").unwrap_or(self.path)
    }
}

impl Examples {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        match self.name {
            None => FILES.iter().all(|file| print_text(&format!("{:<30} {}\n", file.name(), file.about))),
            // The file in the source tree only loads the Python package.
            Some(name) if name == "ci/conftest.py" => print_text(&pytest_plugin::as_one_file()),
            Some(name) => print_text(text(&name)),
        };
        Ok(())
    }
}

pub(super) fn text(name: &str) -> &'static str {
    FILES.iter().find(|file| file.name() == name).map_or("", |file| file.text)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    fn collect_files(found: &mut BTreeSet<String>, dir: &str) {
        for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(dir)).unwrap() {
            let entry = entry.unwrap();
            let path = format!("{dir}/{}", entry.file_name().to_str().unwrap());
            let is_link_to_another_example = path == "examples/ci/stack.py";
            if entry.file_type().unwrap().is_dir() {
                collect_files(found, &path);
            } else if !is_link_to_another_example {
                found.insert(path);
            }
        }
    }

    #[test]
    fn every_example_file_is_embedded() {
        let mut found = BTreeSet::new();
        for dir in ["examples", "ocf", "systemd"] {
            collect_files(&mut found, dir);
        }

        assert_eq!(found, FILES.iter().map(|file| file.path.to_owned()).collect());
    }
}
