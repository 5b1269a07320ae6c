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

const REPEATED_JOB: &str = r#"
run 'echo 1 >out'; run 'echo 2 >out; cat out'; cat out => 0 2 0 2
run 'echo 3 >>out'; cat out => 0 2 3
run 'rm out && echo 4 >out'; cat out => 0 4
run 'echo 5 >part && mv part out'; cat out => 0 5
run 'mv out out.1 && echo 6 >out'; cat out.1 out => 0 5 6
run 'rm out.1'; test -e out.1 || echo gone; errors 'does not' => 0 gone
run 'chmod 400 out; touch -d @7 out'; run 'stat -c "%a %Y" out'; stat -c '%a %Y' out => 0 400 7 0 400 7
before=$(stat -c '%i %z' out); run 'cat out'; test "$before" = "$(stat -c '%i %z' out)" && echo same => 6 0 same
run 'mount --bind /dev/null out'; cat out => 0 6
(dir=$PWD; cd /tmp; run "echo 7 >$dir/out && rm $dir/out"); cat out => 0 6
uo fail-each -- sh -c 'echo 8 >out && cat /sys/fs/o2cb/interface_revision' >/dev/null; cat out => 6
uo run --share out -- true; cat out => 0 6
run 'mkdir dir && mv out dir'; cat out => 0 6
run 'rm out && mkdir out'; cat out => 0 6
run 'rm out'; test -e out || echo gone => 0 gone
run 'truncate -s 1T sparse'; run 'echo text >>sparse'; tail -c 5 sparse => 0 0 text
find . -maxdepth 1 -type f => ./sparse
"#;

/// In /, these files are read-only, so the command's status is ignored.
const OTHER_HOST_FILES: &str = r#"
attempt() { run "echo new >$1" >/dev/null; run "rm $1" >/dev/null; cat $1; }; echo ready => ready
echo host >foreign; attempt foreign => host
run 'echo text >edited'; echo host >edited; attempt edited => 0 host
run 'echo text >out'; cp -a out saved; attempt saved => 0 text
mv out renamed; attempt renamed => text
cp -a renamed out; attempt out => text
"#;

/// `$HOST` is the working directory on the host.
const NAME_CONFLICTS: &str = r#"
export HOST=$ERRORS.host; mkdir $HOST; mount --bind . $HOST; echo ready => ready
run 'echo host >$HOST/taken; echo text >>taken; echo text >free'; cat taken free => 0 host text
errors 'warning: the host keeps its own [^ ]*taken' | wc -l => 1
run 'echo text >trap; ln -s target $HOST/trap'; test -e target || echo untouched => 0 untouched
run 'echo host >$HOST/foreign'; errors foreign => 0
run 'echo 1 >a; echo 1 >b'; run 'echo 2 >a; rm b; echo 3 | tee $HOST/a >$HOST/b'; cat a b => 0 0 3 3
"#;

const FULL_DISK: &str = r#"
mount -o remount,size=1M .; run 'head -c 2M /dev/urandom >big'; test -e big || echo removed => 125 removed
run 'head -c 2M /dev/urandom >big; exit 3'; errors 'cannot copy [^ ]*big.*--share' | wc -l => 3 1
run 'echo text >out'; run 'head -c 2M /dev/urandom >out'; cat out => 0 125 text
run 'head -c 2M /dev/urandom >>out; mv out big'; find . -maxdepth 1 -type f => 125 ./out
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
        check_on_host(dir, FULL_DISK);
    }
}

#[test]
#[ignore = "host tier: needs root"]
fn a_repeated_job_can_change_its_earlier_files() {
    for dir in ["/", "/opt"] {
        check_on_host(dir, REPEATED_JOB);
    }
}

#[test]
#[ignore = "host tier: needs root"]
fn other_host_files_are_never_replaced_or_removed() {
    for dir in ["/", "/opt"] {
        check_on_host(dir, OTHER_HOST_FILES);
    }
}

#[test]
#[ignore = "host tier: needs root"]
fn the_host_keeps_a_file_that_it_writes_during_the_run() {
    for dir in ["/", "/opt"] {
        check_on_host(dir, NAME_CONFLICTS);
    }
}

#[test]
#[ignore = "host tier: needs root"]
fn a_change_to_a_host_file_is_discarded_with_a_warning() {
    let rows = "
        echo host >conf; run 'echo text >conf; cat conf'; cat conf => text 0 host
        errors 'warning: the host keeps its own /opt/conf' | wc -l => 1
        uo run --share conf -- sh -c 'echo text >conf'; cat conf => 0 text";
    check_on_host("/opt", rows);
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
fn the_new_files_of_a_lab_node_stay_there_with_a_warning() {
    let rows = "
        \"$UO\" lab up --nodes 2 --mode user --die-with-parent >/dev/null 2>&1; echo $? => 0
        uo lab run 2 -- touch n2.xml; errors 'does not get /n2.xml'; test -e n2.xml || echo private => 0 does not get /n2.xml private
        (cd /opt; uo lab run 2 -- touch n2.xml; errors 'do not reach the host') => 0 do not reach the host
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
