//! setgroups(2), which daemons call before they run a script, even if they keep their user.

use super::fixture::{require_root_sandbox, require_sandbox};
use crate::common::labs::Labs;
use crate::common::table::check_table;
use crate::common::{TestEnv, User, for_each_user, require_file};

const ROWS: &str = "
    setpriv --clear-groups echo cleared => cleared
    setpriv --groups 0 echo set => set
    setpriv --reuid 0 --regid 0 --init-groups echo initialized => initialized";

fn root_can_set_its_groups(user: User) {
    require_sandbox(user);

    let (_env, command) = user.command(&[]);
    check_table(command, ROWS);
}
for_each_user!(root_can_set_its_groups, needs(Fuse, Namespaces));

#[test]
#[ignore = "host tier: needs root"]
fn the_groups_of_real_root_change() {
    require_root_sandbox();

    let (_env, command) = User::Current.command(&[]);
    check_table(command, "setpriv --regid 0 --groups 7,8 id -G => 0 7 8");
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn a_call_that_could_not_have_its_effect_fails() {
    require_sandbox(User::Nobody);

    let (_env, command) = User::Nobody.command(&[]);
    let rows = "
        setpriv --groups 7 true 2>&1 | grep -o 'not permitted' => not permitted
        setpriv --groups 0,65534 true 2>&1 | grep -o 'not permitted' => not permitted
        setpriv --bounding-set -setgid setpriv --groups 0 true 2>&1 | grep -o 'not permitted' => not permitted
        unshare --map-root-user setpriv --groups 0 true 2>&1 | grep -o 'not permitted' => not permitted";
    check_table(command, rows);
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn runuser_runs_a_command_only_as_root() {
    require_sandbox(User::Nobody);
    require_file("/sbin/runuser");

    let (_env, command) = User::Nobody.command(&[]);
    let rows = "
        /sbin/runuser -u root -- id -u => 0
        /sbin/runuser -u daemon -- echo ran 2>/dev/null; echo $? => 1";
    check_table(command, rows);
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn root_can_set_its_groups_on_the_nodes_of_an_ordinary_user() {
    let labs = Labs::with_namespaces(User::Nobody);
    labs.ok("lab up --nodes 1 --mode user");

    check_table(labs.command("lab run 1"), ROWS);
    check_table(labs.command("lab run 1 --shared-namespaces"), ROWS);
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn an_ordinary_user_cannot_set_groups_in_the_fallback() {
    let env = TestEnv::owned_by_nobody();
    let mut command = env.command("run");
    command.env("UO2CB_FALLBACK", "force");

    check_table(command, "setpriv --clear-groups echo ran 2>&1 | grep -o 'not permitted' => not permitted");
}
