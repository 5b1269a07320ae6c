//! Tests of the diagnosis. They use the host's Pacemaker to build the model, but start no cluster.

use std::time::Duration;

use super::super::fixtures::{CONF, build_model, cib_with, nvpairs};
use super::super::replay::Injection;
use super::super::tools::Tools;
use super::*;

/// Diagnoses a violation that involves `shop-fs` and `shop-web` after a fault on `nord`, and returns the
/// cause and the fix. Asserts that the corrected configuration is valid and no longer has that cause.
fn cause_and_fix(rule: Rule, conf: &str, cib: &str) -> String {
    let diagnose = |model: &ClusterModel| {
        let scenario = if cib.contains("startup") { Scenario::PartitionedStart } else { Scenario::Partition };
        let time = Duration::ZERO;
        let resource = cib.contains("on-fail").then_some(0);
        let injection = Injection { time, scenario, target: 0, resource };
        let verdict = Verdict { injection: Some(injection), down: [0].into(), ..Verdict::default() };
        let shop =
            (0..model.resources.len()).filter(|index| model.resources[*index].name.starts_with("shop-"));
        let roles = shop.map(|resource| Role { resource, promoted: false }).collect();
        let device = (rule == Rule::WrongNode).then_some(0);
        let violation = Violation {
            rule,
            text: String::new(),
            time,
            duration: None,
            roles,
            nodes: vec![0],
            device,
            disk: None,
        };
        model.diagnose(&verdict, &violation, &[])
    };

    let Some(Diagnosis { cause, fix }) = diagnose(&build_model(conf, cib)) else { return String::new() };
    let Some(fix) = fix else { return cause };

    let next = diagnose(&ClusterModel::new(&fix.files, &Tools::default()).unwrap());
    assert_ne!(next.map(|next| next.cause).as_ref(), Some(&cause));
    format!("{cause} / {}", fix.text)
}

fn quorum(line: &str) -> String {
    CONF.replace("two_node: 1", line)
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn diagnoses_multiple_active_resources() {
    let by_agent = |agent: &str| {
        let rule = format!("<rule id='r' score='0'><rsc_expression id='e' {agent}/></rule>");
        let defaults = nvpairs("rsc_defaults meta_attributes", "requires=nothing");
        ("configuration", defaults.replacen("<nvpair", &format!("{rule}<nvpair"), 1))
    };

    for ((parent, xml), expected) in [
        (("options", String::new()), ""),
        (
            ("options", nvpairs("", "fencing-enabled=no")),
            "fencing is disabled: fencing-enabled=no (cib.xml:5) / with fencing enabled",
        ),
        (
            ("shop", nvpairs("meta_attributes", "requires=nothing")),
            "shop starts without waiting for fencing: requires=nothing (cib.xml:11) / with requires=fencing",
        ),
        (
            ("configuration", nvpairs("rsc_defaults meta_attributes", "requires=quorum")),
            "shop-fs starts without waiting for fencing: requires=quorum (cib.xml:33) / with requires=fencing",
        ),
        (
            by_agent("class='systemd'"),
            "shop-web starts without waiting for fencing: requires=nothing (cib.xml:33) / with requires=fencing",
        ),
        (by_agent("type='IPaddr2'"), ""),
        (
            ("configuration", nvpairs("op_defaults meta_attributes", "on-fail=ignore")),
            "a failed stop of shop-fs is treated as successful: on-fail=ignore (cib.xml:33) / with on-fail=fence",
        ),
        (
            ("options", nvpairs("", "startup-fencing=false")),
            "nodes that are missing at startup are not fenced: startup-fencing=false (cib.xml:5) / with startup-fencing=true",
        ),
    ] {
        assert_eq!(cause_and_fix(Rule::SplitBrain, CONF, &cib_with(&[(parent, &xml)])), expected);
    }

    assert_eq!(
        cause_and_fix(Rule::SplitBrain, CONF, &cib_with(&[]).replace("fence_ipmilan", "fence_scsi")),
        "power-nord (fence_scsi, cib.xml:20) only cuts a node off from storage, and leaves its other resources running"
    );
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn diagnoses_fencing_races_and_loops() {
    for (nord, sued, expected) in [
        ("", "", "no fence device has a delay / with pcmk_delay_base=10s on power-nord"),
        (
            "delay=5",
            "pcmk_delay_base=5s",
            "both nodes have the same fencing delay: pcmk_delay_base=5s (cib.xml:27) and delay=5 (cib.xml:21) / with pcmk_delay_base=15s on power-nord",
        ),
        (
            "pcmk_delay_base=1",
            "",
            "the fencing delays differ by less than the time to power off a node: pcmk_delay_base=1 (cib.xml:21) / with pcmk_delay_base=10s on power-nord",
        ),
        (
            "pcmk_delay_max=3",
            "",
            "the random fencing delays can be nearly equal, so one node needs a longer pcmk_delay_base: pcmk_delay_max=3 (cib.xml:21) / with pcmk_delay_base=10s on power-nord instead of pcmk_delay_max",
        ),
        (
            "",
            "delay=15",
            "external/ipmi ignores delay=15 (cib.xml:27); use pcmk_delay_base / with pcmk_delay_base=10s on power-nord",
        ),
    ] {
        let [nord, sued] = [nord, sued].map(|settings| nvpairs("", settings));
        let cib = cib_with(&[("power-nord-attributes", &nord), ("power-sued-attributes", &sued)]);
        assert_eq!(cause_and_fix(Rule::FencingRace, CONF, &cib), expected);
    }

    for (line, expected) in [
        (
            "two_node: 1\nwait_for_all: 0",
            "a node that boots alone has quorum: `wait_for_all: 0` (corosync.conf:23) / without `wait_for_all: 0`",
        ),
        (
            "expected_votes: 1",
            "the expected votes do not match the 2 nodes: `expected_votes: 1` (corosync.conf:22) / without `expected_votes: 1`",
        ),
    ] {
        assert_eq!(cause_and_fix(Rule::FencingLoop, &quorum(line), &cib_with(&[])), expected);
    }

    assert_eq!(
        cause_and_fix(Rule::WrongNode, &quorum(""), &cib_with(&[]).replace("\"pcmk_host_list\"", "\"ip\"")),
        "power-nord is a BMC that switches one machine, but Pacemaker may use it for nord and sued: it has no pcmk_host_list (cib.xml:20)"
    );
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn diagnoses_missing_failover() {
    let ban =
        |id, what, from| format!("<rsc_location id='{id}' rsc='{what}' node='{from}' score='-INFINITY'/>");
    let rule = "<rsc_location id='only' rsc='shop'><rule id='r' score='-INFINITY'>\
        <expression id='e' attribute='#uname' operation='ne' value='nord'/></rule></rsc_location>";
    let standby =
        format!("<node id='2' uname='sued'>{}</node>", nvpairs("instance_attributes", "standby=on"));

    for (parent, xml, expected) in [
        ("constraints", ban("ban", "shop", "nord"), ""),
        ("constraints", ban("ban", "power-nord", "nord"), ""),
        // Only a `cli-*` constraint is suggested for removal.
        (
            "constraints",
            ban("ban", "shop", "sued"),
            "shop may not run on any other node, because of constraint ban (cib.xml:32)",
        ),
        (
            "constraints",
            rule.into(),
            "shop may not run on any other node, because of constraint only (cib.xml:32)",
        ),
        (
            "constraints",
            ban("cli-ban-other", "power-sued", "sued") + &ban("cli-ban-shop", "shop-fs", "sued"),
            "shop may not run on any other node, because of constraint cli-ban-shop (cib.xml:32) / without constraint cli-ban-shop",
        ),
        (
            "constraints",
            ban("ban", "power-nord", "sued"),
            "no other node may use power-nord to fence nord, because of constraint ban (cib.xml:32) / without constraint ban",
        ),
        (
            "nodes",
            standby,
            "shop may not run on any other node, because of standby=on (cib.xml:9) / with standby=off",
        ),
        (
            "power-nord",
            nvpairs("meta_attributes", "target-role=Stopped"),
            "no other node may use power-nord to fence nord, because of target-role=Stopped (cib.xml:20) / with target-role=Started",
        ),
        (
            "operations",
            "<op id='stop' name='stop' interval='0' on-fail='block'/>".into(),
            "a failed stop of shop-fs blocks its recovery: on-fail=block (cib.xml:16) / with on-fail=fence",
        ),
        (
            "power-nord-attributes",
            nvpairs("", "delay=15s"),
            "fence_ipmilan accepts only a whole number of seconds as its delay: delay=15s (cib.xml:21) / with delay=15",
        ),
        (
            "options",
            nvpairs("", "stonith-watchdog-timeout=10"),
            "with `two_node: 1` (corosync.conf:22) and no quorum device, diskless SBD resets a node that has lost its peer: stonith-watchdog-timeout=10 (cib.xml:5)",
        ),
    ] {
        assert_eq!(cause_and_fix(Rule::NoFailover, CONF, &cib_with(&[(parent, &xml)])), expected);
    }

    assert_eq!(
        cause_and_fix(Rule::NoStart, CONF, &cib_with(&[("options", &nvpairs("", "symmetric-cluster=no"))])),
        "shop may not run on any node, because of symmetric-cluster=no (cib.xml:5)"
    );
    assert_eq!(
        cause_and_fix(Rule::NoFailover, &CONF.replace("nord", "nord.example.org"), &cib_with(&[])),
        "no fence device can fence nord.example.org: pcmk_host_list=nord (cib.xml:22) matches no cluster node / with a fence device for each node"
    );
    assert_eq!(
        cause_and_fix(Rule::NoFailover, &quorum(""), &cib_with(&[])),
        "the surviving node loses quorum because corosync.conf lacks `two_node: 1` / with `two_node: 1`"
    );
}
