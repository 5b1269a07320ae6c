//! Ansible in the sandbox.

use super::fixture::{require_root_sandbox, require_sandbox};
use crate::common::{AS_NOBODY, TestEnv, User, assert_contains_all, ok, require_file};

fn require_ansible() {
    require_root_sandbox();
    require_file("/usr/bin/ansible-playbook");
    require_file("/etc/init.d/o2cb");
}

/// Runs the example as a user gets it from `uo2cb examples`, without root.
#[test]
#[ignore = "host tier: needs root, ansible-core, iproute2 and ocfs2-tools"]
fn the_example_role_starts_the_cluster_and_is_idempotent() {
    require_ansible();
    require_sandbox(User::Nobody);

    let env = TestEnv::owned_by_nobody();
    let script = "for file in $(uo2cb examples | grep -o '^ansible/[^ ]*'); do
            mkdir -p $(dirname $file) && uo2cb examples $file >$file
        done
        HOME=$PWD LC_ALL=C.UTF-8 bash ansible/test.sh";

    let mut shell = env.external(AS_NOBODY[0]);
    let output = ok(shell.args(&AS_NOBODY[1..]).args(["sh", "-ec", script]).env("PATH", env.search_path()));

    let changed: Vec<_> = output.split_whitespace().filter(|word| word.starts_with("changed=")).collect();
    assert_eq!(changed, ["changed=5", "changed=0"], "{output}");
    assert_contains_all(&output, &["Cluster 'files' is online", "o2cb   files", "shared"]);
}

const PLAYBOOK: &str = "
- hosts: all
  gather_facts: false
  tasks:
  - service_facts:
  - assert:
      that: services['o2cb'].state == 'stopped' and services['o2cb.service'].state == 'stopped'
  - systemd: {name: o2cb, state: started, enabled: false, daemon_reload: true}
  - command: o2cb cluster-status
  - service_facts:
  - assert:
      that:
      - services['o2cb'].state == 'running'
      - services['o2cb.service'].state == 'running' and services['o2cb.service'].status == 'disabled'
";

#[test]
#[ignore = "host tier: needs root, ansible-core and ocfs2-tools"]
fn service_facts_follow_the_systemd_module() {
    require_ansible();

    let script = "systemctl stop o2cb; o2cb add-cluster c; o2cb add-node c n1 --ip 192.0.2.1
        printf 'O2CB_ENABLED=true\\nO2CB_BOOTCLUSTER=c\\n' >/etc/default/o2cb
        HOME=$PWD LC_ALL=C.UTF-8 ansible-playbook -c local -i n1, -e ansible_python_interpreter=/usr/bin/python3 play.yml";
    let (env, mut command) = User::Current.command(&["--hostname", "n1", "--", "sh", "-ec", script]);
    env.write("play.yml", PLAYBOOK);

    assert_contains_all(&ok(&mut command), &["ok=6 ", "failed=0 "]);
}
