//! Isolation of lab nodes: their network, /dev/shm, identity files and shared directories.

use super::check_on_host;
use crate::common::{TestEnv, User, for_each_user};
use crate::sandbox::run::fixture::require_sandbox;

/// A script that starts a lab on the host's loopback network. It also creates the helper `./ip [MTU]`, which
/// prints the MTU of `lo`. If `MTU` is given, the helper first sets it with SIOCSIFMTU.
const SETUP: &str = include_str!("nodes_host.sh");

const STEPS: &str = r#"
on 1 ./ip 2000 2>err => 65536
on '1 --shared-namespaces' ./ip 2000 2>>err => 65536
./ip => 65536
grep -c -e '--net namespaces' err => 2

on 1 'echo one >/dev/shm/x'; on '1 --shared-namespaces' cat /dev/shm/x => one
on '1 --shared-namespaces' stat -f -c %T /dev/shm => tmpfs
on 2 ls /dev/shm | wc -l => 0
ls /dev/shm | wc -l => 0

on 1 'sed -i "\$a 127.0.0.9 witness" /etc/hosts; for file in hostname machine-id; do echo new >/etc/x; mv /etc/x /etc/$file; done'; echo $? => 0
on '1 --shared-namespaces' getent hosts witness => 127.0.0.9 witness
on '1 --shared-namespaces' cat /etc/hostname => new
on '1 --shared-namespaces' cat /etc/machine-id => new
on '1 --shared-namespaces' 'echo 127.0.0.8 late >>/etc/hosts'; on 2 'grep -c witness /etc/hosts' => 0

cd /usr/games/app; on '1 --shared-namespaces --share ../named' 'touch $PWD/a ../named/b; touch ../c 2>/dev/null'; find /usr/games -type f | sort => /usr/games/app/a /usr/games/named/b

uo lab kill 1; uo lab start 1 >/dev/null; on 1 ls /dev/shm | wc -l => 0
on 1 getent hosts late => 127.0.0.8 late
"#;

fn a_node_changes_only_its_own_state(user: User) {
    let env = TestEnv::for_user(user);
    require_sandbox(user);

    check_on_host(SETUP, &env.command(""), STEPS);
}
for_each_user!(a_node_changes_only_its_own_state, needs(Fuse, Namespaces));

#[test]
#[ignore = "host tier: too slow for the default tier"]
fn sharing_options_work_and_running_commands_see_changes() {
    let steps = r#"
        uo run --net host -- ./ip 3000 => 3000
        ./ip => 3000
        on 1 'touch ready; until getent hosts late; do sleep 0.1; done' & until [ -e ready ]; do sleep 0.1; done; on 1 'echo 127.0.0.8 late >>/etc/hosts'; wait => 127.0.0.8 late
        on '1 --share /dev/shm' touch /dev/shm/x; ls /dev/shm => x
        uo run --hostname store1.example.org -- sh -c 'getent hosts store1 $(hostname) | wc -l' => 2"#;
    require_sandbox(User::Current);

    check_on_host(SETUP, &TestEnv::new().command(""), steps);
}
