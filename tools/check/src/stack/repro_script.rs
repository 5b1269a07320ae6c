//! Generates a shell script that replays the faults of a run, so that the user can step through them and
//! inspect the lab.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::io;
use std::time::Duration;

use uo2cb_lab::env_vars::exe_dir;
use uo2cb_lab::rpc::{ScheduledFault, affected_links, selected_links};
use uo2cb_protocol::{Fault, FaultKind, LinkSet, make};
use uo2cb_sys::escape::shell_quote;

use super::call_faults::rules;
use super::config::{REGION, StackConfig};
use super::outcome::Run;
use super::runner::RESTART_DELAY;
use super::schedule::PERMANENT;

/// The last phase of a full run, which kills one node permanently.
pub(super) struct FinalKill {
    pub(super) node: u8,
    /// How long the stack may take to recover before the kill, and to remove the node afterwards. The
    /// survivors are then observed for the same time.
    pub(super) timeout: Duration,
}

/// Returns a shell script that replays the faults and mounts of `run`. `boot` is how long a fenced node takes to reboot.
pub(super) fn script(
    title: &str,
    config: &StackConfig,
    network: &str,
    boot: Duration,
    run: &Run,
    final_kill: Option<FinalKill>,
) -> io::Result<String> {
    let nodes = config.nodes;
    let Run { faults, seed, .. } = run;
    let names: Vec<_> = (1..=nodes).map(|node| format!("n{node}")).collect();
    let names = names.join(" ");
    let command = shell_quote(&config.command);
    let boot = boot.as_secs_f64();
    let restart_delay = RESTART_DELAY.as_secs_f64();
    let delays = delay_commands(faults, nodes);
    let mounts = if config.regions > 0 { mount_functions(config) } else { String::new() };
    let path = shell_quote([exe_dir()?]);

    let mut text = format!(
        r#"#!/bin/sh
# {title}
# Replays the faults in a new lab. Run this script from the directory in which you ran the check.
# To watch the lab from another terminal, run: uo2cb lab --dir by-hand top
export UO2CB_LAB=by-hand UO2CB_REGION={REGION} UO2CB_NODES='{names}' UO2CB_SEED={seed} PATH="$PATH":{path}
# Runs the stack on a node. Restarts the stack when it exits, and reboots the node after it is fenced.
node() {{
    while uo2cb lab status >/dev/null 2>&1; do
        if uo2cb lab run $1 --shared-namespaces -- true 2>/dev/null; then
{delays}            uo2cb lab run $1 --shared-namespaces --log -- {command}
            sleep {restart_delay}
        else
            sleep {boot}; uo2cb lab start $1 2>/dev/null
        fi
    done
}}
all() {{ for pid in $(pgrep -P $1); do echo $pid; all $pid; done; }}
stack() {{ all $(pgrep -P $1); }}
uo2cb lab up --nodes {nodes} --mode user --net {network} --die-with-parent || exit
for node in $UO2CB_NODES; do node $node & eval $node=$!; done
{mounts}for node in $UO2CB_NODES; do uo2cb lab wait up $node {REGION}; done
"#
    );

    let mut steps: Vec<_> = faults.iter().flat_map(|fault| steps(fault, faults, nodes)).collect();
    steps.sort_by_key(|(at, _)| *at);
    let mut last = Duration::ZERO;
    for (at, step) in steps.into_iter().filter(|(_, step)| !step.is_empty()) {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "sleep {:.2}; {step}", (at - last).as_secs_f64());
        last = at;
    }

    if let Some(FinalKill { node, timeout }) = final_kill {
        let timeout = timeout.as_secs_f64();
        text += &format!(
            "# Once the cluster has recovered, n{node} dies permanently.
uo2cb lab wait agreed {REGION} --timeout {timeout}s
uo2cb lab call-fault all none
kill -STOP $n{node}; uo2cb lab kill n{node}; kill -KILL $n{node}
uo2cb lab wait down n{node} --timeout {timeout}s && sleep {timeout}
"
        );
    }
    Ok(text + "sleep 2; uo2cb lab status; uo2cb lab down --timeline by-hand.html\n")
}

/// Returns the shell code that runs the mount helper, and that asks all nodes to join the first region.
fn mount_functions(config: &StackConfig) -> String {
    let helper = shell_quote(config.helper());
    format!(
        r#"# Usage: ask NODE join|leave REGION
ask() {{
    until uo2cb lab run $1 --shared-namespaces --log -- {helper} $2 $3; do
        sleep 0.3; uo2cb lab status >/dev/null 2>&1 || exit
    done
}}
# Usage: mount_for NODE REGION SECONDS. With 0 seconds, the region stays in use.
mount_for() {{
    ask $1 join $2
    uo2cb lab run $1 --no-sandbox -- timeout $3 uo2cb hold $2 >/dev/null
    [ $3 = 0 ] || ask $1 leave $2
}}
for node in $UO2CB_NODES; do ask $node join {REGION} & done
"#
    )
}

/// Returns the lines of the function `node` that install the `slow-call` faults after each boot.
fn delay_commands(faults: &[ScheduledFault], nodes: u8) -> String {
    let mut lines = String::new();
    for planned in faults.iter().filter(|planned| planned.fault.kind == FaultKind::SlowCall) {
        for node in 1..=nodes {
            let rules = quoted_rules(&planned.fault, node, nodes);
            if !rules.is_empty() {
                lines += &format!("            [ $1 != n{node} ] || uo2cb lab call-fault $1 {rules}\n");
            }
        }
    }
    lines
}

fn quoted_rules(fault: &Fault, node: u8, nodes: u8) -> String {
    shell_quote(rules(fault, node, nodes).iter().map(ToString::to_string))
}

/// Returns the shell commands that inject and heal one fault, each with its time.
fn steps(planned: &ScheduledFault, all: &[ScheduledFault], nodes: u8) -> [(Duration, String); 2] {
    let ScheduledFault { fault, at, duration, .. } = planned;
    let name = fault.cables.node.map(|node| format!("n{node}")).unwrap_or_default();
    let heal_at = *at + *duration;

    let (begin, end) = match fault.kind {
        // Also stop the node's restart loop, which would treat the kill as a fence and reboot the node.
        FaultKind::Kill => (
            format!("kill -STOP ${name}; uo2cb lab kill {name}"),
            format!("uo2cb lab start {name}; kill -CONT ${name}"),
        ),
        FaultKind::Stop => (
            format!("kill -STOP ${name}; kill -TERM $(stack ${name}); (sleep 1; uo2cb lab stop {name}) &"),
            format!("uo2cb lab start {name}; kill -CONT ${name}"),
        ),
        FaultKind::Pause => (format!("uo2cb lab pause {name}"), format!("uo2cb lab resume {name}")),
        FaultKind::Mount => {
            let seconds = if *duration == PERMANENT { 0.0 } else { duration.as_secs_f64() };
            (
                format!("mount_for {name} {} {seconds} &", fault.region.as_deref().unwrap_or_default()),
                String::new(),
            )
        }
        FaultKind::SlowCall => (String::new(), String::new()),
        FaultKind::CrashAtCall => {
            let rules = quoted_rules(fault, fault.cables.node.unwrap_or_default(), nodes);
            (
                format!("(uo2cb lab call-fault {name} {rules} --wait && uo2cb lab kill {name}) &"),
                String::new(),
            )
        }
        FaultKind::KillStack => (format!("kill -KILL $(stack ${name})"), String::new()),
        FaultKind::HangStack => {
            (format!("kill -STOP $(stack ${name})"), format!("kill -CONT $(stack ${name})"))
        }
        _ if fault.is_of_network() => {
            let is_active =
                |other: &&ScheduledFault| other.at <= heal_at && other.at + other.duration > heal_at;
            let still_active = all.iter().filter(is_active).map(|other| &other.fault);
            let still_active: Vec<_> = still_active.filter(|other| other.is_of_network()).collect();
            network_commands(fault, &still_active, nodes)
        }
        // The remaining fault types need the check's consumer or a VM.
        _ => (format!(": {fault}"), String::new()),
    };
    [(*at, begin), (heal_at, end)]
}

/// Returns the commands that inject and heal a network fault. Healing preserves the faults in `still_active`.
fn network_commands(fault: &Fault, still_active: &[&Fault], nodes: u8) -> (String, String) {
    let pairs = |fault: &Fault| affected_links(fault, 1..=nodes);
    let all = pairs(fault);
    let begin = link_commands(&fault.command(), &all, nodes);
    // Do not heal network links that another active fault also cuts. Healing them and cutting them again
    // would briefly let frames through.
    let cuts = still_active.iter().filter(|other| other.kind == FaultKind::Cut);
    let healed = cuts.fold(all, |all, cut| &all - &pairs(cut));
    let reapply =
        still_active.iter().map(|other| link_commands(&other.command(), &(&healed & &pairs(other)), nodes));
    let end = std::iter::once(link_commands("heal", &healed, nodes))
        .chain(reapply)
        .filter(|commands| !commands.is_empty());
    (begin, end.collect::<Vec<_>>().join("; "))
}

/// Returns the `uo2cb lab` commands that apply `action` to `links`. If these are exactly the links of one
/// node, a single command suffices.
fn link_commands(action: &str, links: &BTreeSet<(u8, u8)>, nodes: u8) -> String {
    let is_all = |node: &u8| selected_links(&make!(LinkSet { node: Some(*node) }), 1..=nodes) == *links;
    if let Some(node) = (1..=nodes).find(is_all) {
        return format!("uo2cb lab {action} n{node}");
    }
    let command_for = |(from, to): &(u8, u8)| {
        if !links.contains(&(*to, *from)) {
            Some(format!("uo2cb lab {action} --one-way n{from} n{to}"))
        } else if from < to {
            Some(format!("uo2cb lab {action} n{from} n{to}"))
        } else {
            None
        }
    };
    links.iter().filter_map(command_for).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::super::fault_type::FaultType;
    use super::super::generator::plan;
    use super::*;

    #[test]
    fn healing_preserves_other_active_faults() {
        let at = |node, other| make!(LinkSet { node: Some(node), other });
        let cut = |node, other| make!(Fault { kind: FaultKind::Cut, cables: at(node, other) });
        let loss = make!(Fault { kind: FaultKind::Lose, ppm: Some(50_000), cables: at(1, None) });
        let delay =
            |node, other| make!(Fault { kind: FaultKind::Delay, ms: Some(9), cables: at(node, other) });
        let out = make!(LinkSet { node: Some(1), one_way: true });
        let out = make!(Fault { kind: FaultKind::Cut, cables: out });
        let delay_reapplied = "heal n1 n3; delay 9ms n1 n3";
        for (fault, still_active, begin, end) in [
            (cut(1, None), vec![], "partition n1", "heal n1"),
            (delay(1, None), vec![loss.clone()], "delay 9ms n1", "heal n1; loss 5% n1"),
            (loss, vec![cut(2, None), delay(3, Some(1))], "loss 5% n1", delay_reapplied),
            (cut(1, Some(2)), vec![cut(2, None)], "partition n1 n2", ""),
            (cut(1, Some(2)), vec![out], "partition n1 n2", "heal --one-way n2 n1"),
        ] {
            let commands = network_commands(&fault, &still_active.iter().collect::<Vec<_>>(), 3);
            let commands = [commands.0, commands.1].map(|commands| commands.replace("uo2cb lab ", ""));
            assert_eq!(commands, [begin, end]);
        }
    }

    #[test]
    fn script_is_valid_shell_syntax() {
        let command = vec!["./it's".into(), "a b".into(), "--c=1".into()];
        let config = StackConfig {
            command,
            nodes: 3,
            regions: 2,
            faults: FaultType::ALL.into(),
            ..StackConfig::default()
        };
        let faults = plan(2, &config, Duration::from_secs(2));
        let run = Run { seed: 2, faults, dir: "2".into(), trial: false, keep: false };
        let final_kill = Some(FinalKill { node: 2, timeout: Duration::from_secs(3) });
        let text = script("title", &config, "namespaces", Duration::from_secs(4), &run, final_kill).unwrap();
        assert!(text.contains(r"-- './it'\''s' 'a b' --c=1"), "{text}");
        assert!(text.contains("; mount_for n") && text.contains("--wait && uo2cb lab kill"), "{text}");
        let checked = std::process::Command::new("sh").args(["-nc", &text]).status();
        assert!(checked.unwrap().success(), "{text}");
    }
}
