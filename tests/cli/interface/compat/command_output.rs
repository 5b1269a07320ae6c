//! Checks that command lines used in scripts still give the same exit status, output streams and JSON keys as
//! in the last release.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{DirBuilderExt, symlink};

use serde_json::Value;

use crate::common::{TestEnv, require_fuse};
use crate::interface::compat::expected_keys;
use crate::interface::compat::json_keys::add_keys;

/// Command lines that run in order in one directory. `PORT` is replaced with a free port.
const LINES: &str = "\
--version
--help
help mount
help nonesuch
frob
completions bash
completions csh
status
status --json
hold R
watch
wait up n1 --timeout 0
wait frob
wait up n1 --timeout soon
mount
mount none
mount full
mount full/x
umount o
mount o --disk-fault x
mount o --fence x
mount o --fence exec none
mount o --set x=1 --nodes n1=127.0.0.1:PORT
mount o --cluster-conf none
mount o --region R
mount o --nodes n1=127.0.0.1:PORT --local n7
mount o --heartbeat-mode user --nodes n1=127.0.0.1:PORT,n2=127.0.0.2:PORT --local n1 --region R
mount o
mount o2 --nodes n1=127.0.0.1:PORT --local n1
wait up n1 R --timeout 0
wait up n1 R --timeout 0 --json
wait up n9 --timeout 0
wait down n1 X --timeout 0
wait steady R --timeout 0
wait connected n2 --timeout 0
wait quorum released --timeout 0
wait quorum pending --timeout 0
wait event linked --timeout 0
hold X
hold R --priority x
link n1
wait up n1 R --json
status --json
status --mount o
status --mount /
status --mount gone
region start R shared --json
umount o
umount o
format shared
format shared
dump shared --once
dump shared --once --json
dump none
dump full
dump full/x
run -- true
run -- false
run -- nonesuch
run -- /etc/passwd
run --device none -- true
run --hostname x -- hostname
run --net 4194304 -- true
run --nodes n1=127.0.0.1:PORT --local n1 -- ls /sys/kernel/config/cluster/c/node
timeline none -o page
timeline full/x -o page
lab status
lab down
lab kill 1
lab wait up n1
lab up --nodes 2 --mode user
lab up
lab status
lab status --json
lab wait down n1 --timeout 0
lab wait down n1 --timeout 0 --json
lab partition 1 2
lab heal
lab delay x 1
lab run 1 -- true
lab run 1 -- false
lab run 1 -- nonesuch
lab run 9 -- true
lab run 1 --no-sandbox -- false
lab disk-fault 1 frob
lab pause 1
lab pause 1
lab run 1 -- true
lab resume 1
lab resume 1
lab stop 2
lab start 2
lab start 2
lab kill 2
lab run 2 -- true
lab status --json
lab down --keep
lab down
bridge status
bridge status --json
bridge join R
bridge leave R
bridge fenced n1
bridge corosync --fence-policy frob
";

/// On a host without user namespaces, a command also announces the fallback.
fn without_fallback_notice(stderr: &[u8]) -> Vec<u8> {
    let lines = stderr.split_inclusive(|byte| *byte == b'\n');
    let is_notice = |line: &&[u8]| String::from_utf8_lossy(line).contains("using the ptrace fallback");
    lines.filter(|line| !is_notice(line)).flatten().copied().collect()
}

/// Runs the commands in `LINES`. For each command, the result has the exit status, the output streams that
/// were used, and the JSON keys.
pub(crate) fn run_all() -> BTreeSet<String> {
    let env = TestEnv::new();
    let port = uo2cb_test_support::port::reserve().to_string();
    env.create_dirs(&["o", "o2", "full"]);
    fs::DirBuilder::new().mode(0o700).create(env.run_dir()).unwrap();
    fs::write(env.path("full/x"), "x").unwrap();

    let mut results = BTreeSet::new();
    for (number, line) in LINES.lines().enumerate() {
        let args = line.replace("PORT", &port);
        let args: Vec<_> = args.split(' ').collect();
        if let ["link", node] = args[..] {
            let cluster = env.path("o/cluster/c");
            symlink(cluster.join("node").join(node), cluster.join("heartbeat/R").join(node)).unwrap();
            continue;
        }

        let mut output = env.command("").args(&args).output().unwrap();
        output.stderr = without_fallback_notice(&output.stderr);

        let if_used = |stream: &[u8], name| if stream.is_empty() { "" } else { name };
        let out = if_used(&output.stdout, " out");
        let err = if_used(&output.stderr, " err");
        let status = output.status.code().map_or("killed".into(), |status| status.to_string());
        results.insert(format!("{number:03} {line}: {status}{out}{err}"));

        if args.contains(&"--json") {
            for value in String::from_utf8_lossy(&output.stdout).lines() {
                let value: Value = serde_json::from_str(value).unwrap();
                add_keys(&mut results, &format!("{number:03} {line}: "), &value);
            }
        }
    }
    results
}

#[needs(Fuse)]
#[test]
fn command_results_are_unchanged() {
    require_fuse();

    let current = run_all();
    let released = expected_keys("answers.txt");
    assert!(released.len() > LINES.lines().count());
    let gone: Vec<_> = released.difference(&current).collect();
    assert!(gone.is_empty(), "these results of the last release have changed: {gone:#?}");
}
