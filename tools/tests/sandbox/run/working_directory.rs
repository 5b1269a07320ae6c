//! The files that a command creates in a private working directory, such as / or /opt.

use super::fixture::{require_root_sandbox, require_sandbox};
use crate::common::table::{SEPARATOR, assert_outputs, parse_table};
use crate::common::{TestEnv, User, expect_error, ok};

/// Enters a root directory whose top level and /opt are temporary, and runs the script in `$1`.
const MOCK_HOST: &str = r#"
mkdir root; mount -t tmpfs -o mode=755 none root
for entry in /*; do
    if [ -L "$entry" ]; then cp -P "$entry" root
    elif [ -d "$entry" ]; then mkdir "root$entry"; mount --rbind "$entry" "root$entry"
    fi
done
mkdir -p root/opt; mount -t tmpfs -o mode=755 none root/opt
cd root; mkdir old; pivot_root . old; umount -l /old; rmdir /old
exec sh -c "$1"
"#;

/// Runs each row on a mock host, in `dir`. `run` runs a script in a sandbox, and prints the exit status.
#[track_caller]
fn check_on_host(dir: &str, table: &str) {
    require_root_sandbox();
    let env = TestEnv::for_root();
    let rows = parse_table(table);

    let mut script = format!(
        r#"cd {dir}; exec 2>&1
        uo() {{ "$UO" "$@" 2>"$ERRORS"; echo $?; }}
        run() {{ uo run -- sh -c "$1"; }}
        errors() {{ grep -o "$1" "$ERRORS"; }}
        "#
    );
    script.extend(rows.iter().map(|(row, _)| format!("{row}\nprintf {SEPARATOR}\n")));

    let mut command = env.external("unshare");
    command.args(["--mount", "sh", "-ec", MOCK_HOST, "sh", &script]);
    command.env("UO", env.program()).env("ERRORS", env.path("errors")).env("UO2CB_LAB", env.path("lab"));
    let out = ok(&mut command);

    assert_eq!(out.matches(SEPARATOR).count(), rows.len(), "{out}");
    assert_outputs(&rows, out.split(SEPARATOR));
}

const NEW_FILES: &str = r#"
run 'echo text >report'; cat report => 0 text
run 'echo text >failed; exit 3'; cat failed => 3 text
run 'echo text >killed; kill -KILL $$' 2>/dev/null; cat killed => 137 text
run 'echo text >unmounted; uo2cb umount /sys/kernel/config; sleep 60' >/dev/null; cat unmounted => text
run 'echo text >part; mv part "a b"'; cat 'a b'; test -e part || echo gone => 0 text gone
run 'touch tool; chown 7:8 tool; chmod 4750 tool'; stat -c '%a %u %g' tool => 0 750 7 8
run 'truncate -s 1T sparse; echo text | dd of=sparse seek=99 conv=notrunc'; stat -c %s sparse => 0 1099511627776
dd if=sparse skip=99 count=1 status=none | tr -d '\0' => text
run 'mkdir dir; touch dir/file; ln -s /etc/passwd link; mkfifo fifo'; ls -d dir link fifo 2>/dev/null | wc -l => 0 0
run 'touch point; mount --bind /etc/passwd point'; test -e point || echo private => 0 private
uo run --log own.log -- true => 0
uo fail-each -- sh -c 'cat /sys/fs/o2cb/interface_revision >trial' >/dev/null; test -e trial || echo private => private
"#;

/// `$HOST` is the working directory on the host.
const NAME_CONFLICTS: &str = r#"
export HOST=$ERRORS.host; mkdir $HOST; mount --bind . $HOST; echo ready => ready
run 'echo host >$HOST/taken; echo text >>taken; echo text >free'; cat taken free => 125 host text
errors 'cannot copy [^ ]*taken' | wc -l => 1
run 'echo text >again; echo host >$HOST/again; exit 3'; errors 'again.*--share' | wc -l => 3 1
run 'echo text >same; echo text >$HOST/same' => 0
run 'echo text >trap; ln -s target $HOST/trap'; test -e target || echo untouched => 125 untouched
run 'echo host >$HOST/foreign' => 0
mount -o remount,size=1M .; run 'head -c 2M /dev/urandom >big'; test -e big || echo removed => 125 removed
"#;

#[test]
#[ignore = "host tier: needs root"]
fn new_files_reach_the_host() {
    for dir in ["/", "/opt"] {
        check_on_host(dir, NEW_FILES);
    }
}

#[test]
#[ignore = "host tier: needs root"]
fn a_file_that_cannot_be_copied_is_an_error() {
    for dir in ["/", "/opt"] {
        check_on_host(dir, NAME_CONFLICTS);
    }
}

#[test]
#[ignore = "host tier: needs root"]
fn the_report_of_an_earlier_run_is_not_mistaken_for_the_new_one() {
    let rows = "
        run 'echo first >report' => 0
        test $(run 'echo second >report') != 0 && cat report => first
        uo run --share report -- sh -c 'echo third >report'; cat report => 0 third";
    for dir in ["/", "/opt"] {
        check_on_host(dir, rows);
    }
}

#[test]
#[ignore = "host tier: needs root"]
fn other_changes_stay_private() {
    let rows = r#"
        run true; wc -l <$ERRORS => 0 0
        run 'mkdir reports; touch /opt/file'; errors 'warning.* /reports'; ls /opt | wc -l => 0 warning: the host does not get /reports 0
        cd /opt; run 'touch /file'; test -e /file || echo private => 0 private
        mount -t tmpfs none /boot; cd /boot; run 'touch file'; ls | wc -l => 0 0
        mount -t tmpfs none /etc/default; cd /etc/default; run 'touch file'; ls | wc -l => 0 0"#;
    check_on_host("/", rows);
}

#[test]
#[ignore = "host tier: needs root"]
fn the_new_files_of_a_lab_node_reach_the_host_or_cause_a_warning() {
    let rows = "
        $UO lab up --nodes 2 --mode user --die-with-parent >/dev/null 2>&1; echo $? => 0
        uo lab run all -- sh -c 'echo $UO2CB_NODE >$UO2CB_NODE.xml'; cat n1.xml n2.xml => 0 n1 n2
        uo lab run 1 --shared-namespaces -- touch kept; errors 'does not get /kept' => 0 does not get /kept
        uo lab run 1 --shared-namespaces -- ls kept; wc -l <$ERRORS => kept 0 0
        uo lab down | tail -n 1 => 0";
    check_on_host("/", rows);
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn a_file_in_a_root_directory_that_the_user_cannot_write_to_is_an_error() {
    require_sandbox(User::Nobody);

    let (_env, mut command) = User::Nobody.command(&["--", "touch", "report"]);
    expect_error(command.current_dir("/"), 125, "cannot copy /report to the host: Permission denied");
}
