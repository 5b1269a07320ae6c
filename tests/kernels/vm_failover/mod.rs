//! A failover test on a lab of VMs. All nodes write to one OCFS2 volume, and in each round one of them fails.
//!
//! This command prints how long it takes until the survivors resume writing:
//!
//! ```text
//! UO2CB_SCENARIOS=rounds=20 cargo test --test kernels -- --ignored --nocapture vm_failover::
//! ```
//!
//! Other parameters are `nodes=3`, `cut=60` for a partition of that many seconds before each failure, and
//! `dies=link` or `dies=kill` to always use the same kind of failure. With three nodes, one node mounts the
//! volume while another fails. Without `rounds`, no node fails. The lab itself is covered by the `cli` tests.
//! The steps are in `vm_failover.scenario`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use uo2cb_tests::guest::Error;
use uo2cb_tests::host_programs::output;
use uo2cb_tests::parallel;

use crate::harness::nodes::cluster::Cluster;
use crate::harness::scenario;

#[test]
#[ignore = "manual: takes minutes per round"]
fn scenarios() {
    let params = parallel::selectors();
    parallel::run_group("vm_failover", Ok(()), |uo2cb| run(uo2cb, &params).map(|()| true));
}

fn run(uo2cb: &Path, params: &[String]) -> Result<(), Error> {
    let mut options = BTreeMap::from([("rounds", "0"), ("nodes", "2"), ("cut", "0"), ("dies", "")]);
    for param in params {
        let option = param.split_once('=').and_then(|(name, value)| Some((options.get_mut(name)?, value)));
        let (old, new) = option.ok_or_else(|| format!("{param}: no such option"))?;
        *old = new;
    }
    let [rounds, nodes] = [options["rounds"].parse::<usize>()?, options["nodes"].parse()?];

    let mut steps = format!("nodes = {nodes}\nplay begin\n");
    steps.extend((1..=nodes).map(|node| format!("play write n={node}\n")));
    for round in 0..rounds {
        // The nodes take turns to fail. The kind of failure alternates after each pass over all nodes.
        let dead = round % nodes + 1;
        let ways = ["kill", "link"];
        let way = if options["dies"].is_empty() { ways[round / nodes % 2] } else { options["dies"] };
        let others: Vec<_> = (1..=nodes).filter(|node| *node != dead).map(|node| node.to_string()).collect();
        let (before, after) = match (options["cut"], others.get(1)) {
            ("0", None) => (String::new(), ""),
            ("0", Some(third)) => (format!("play mounts third={third}\n"), "play mounted\n"),
            (time, _) => (format!("play cut time={time}\n"), ""),
        };

        let one = &others[0];
        let others = others.join(",");
        let round = round + 1;
        steps += &format!("* round {round}\nothers = {others}\none = {one}\ndead = {dead}\n{before}");
        steps += &format!("play {way}\nplay recovery\n{after}play return\n");
    }

    let cluster = Cluster::new(uo2cb, [])?;
    let text = include_str!("vm_failover.scenario");
    let boot = |_: &str, _: &str| Err("the lab boots them".into());
    let result = scenario::run_script("machines", text, &(steps + "play end"), &cluster, &boot);

    let logs = "tail -n 60 lab/lab.log lab/*.console lab/n*.log; $0 lab status;";
    let down = format!("{} $0 lab down", if result.is_err() { logs } else { "" });
    let mut shell = Command::new("sh");
    println!("{}", output(shell.args(["-c", &down]).arg(uo2cb).current_dir(cluster.dir()))?);
    result
}
