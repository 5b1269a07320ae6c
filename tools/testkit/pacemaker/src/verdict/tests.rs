//! Tests of the verdict, using histories that were recorded in real runs. The only change to the histories is
//! that their timestamps were shifted.

use super::super::fixtures::device;
use super::super::model::Resource;
use super::super::run_history::History;
use super::*;

const NODE_CRASH: &str = include_str!("histories/node-crash.txt");
const FAILS_BACK: &str = include_str!("histories/fails-back.txt");
const LOCAL_RESOURCE: &str = include_str!("histories/local-resource.txt");

/// Builds a cluster with `nodes` nodes, which are named a, b and c in that order. A resource whose name ends
/// in `-fs` is a file system. The resources `dlm` and `share-fs` are clones. Each device is given as `(ID,
/// agent, parameters)`.
fn cluster(nodes: usize, resources: &str, devices: &[(&str, &str, &str)]) -> ClusterModel {
    let resource = |name: &str| Resource {
        name: name.into(),
        agent: if name.ends_with("-fs") { "Filesystem" } else { "IPaddr2" }.into(),
        max_active: if ["dlm", "share-fs"].contains(&name) { nodes } else { 1 },
        needs_shared_disk: name.ends_with("-fs"),
        locking: (name == "share-fs").then_some(Locking::DlmUser),
        ..Resource::default()
    };
    let mut model = ClusterModel {
        resources: resources.split(' ').map(resource).collect(),
        devices: devices.iter().map(|(name, agent, settings)| device(name, agent, settings)).collect(),
        placement: [(Role { resource: 0, promoted: false }, (0..nodes).collect())].into(),
        ..ClusterModel::default()
    };
    model.options.fencing_enabled = !devices.is_empty();
    model.scheduler.network.nodes = ["a", "b", "c"][..nodes].iter().map(|name| (*name).into()).collect();
    model
}

fn example(resources: &str) -> ClusterModel {
    cluster(
        2,
        resources,
        &[("power-nord", "fence_apc", "pcmk_host_list=a"), ("power-sued", "fence_apc", "pcmk_host_list=b")],
    )
}

/// Judges a history in which each lost role has this exemption.
fn verdict(model: &ClusterModel, text: &str, exemption: Option<Exemption>) -> Verdict {
    let mut history = History::new(model);
    history.append(text).unwrap();
    Replay::new(model, &history).verdict_with(&|lost, _, _| {
        Ok(lost.iter().filter_map(|role| Some((*role, exemption.clone()?))).collect())
    })
}

/// Summarizes the verdict: the violations of a failed run, the first reason for an inconclusive one, or what
/// happened in a passed one.
fn result(model: &ClusterModel, text: &str) -> String {
    let verdict = verdict(model, text, None);
    let violations: Vec<_> =
        verdict.violations.iter().map(|one| format!("{}: {}", one.rule.name(), one.text)).collect();
    match verdict.inconclusive_reasons.first() {
        _ if !violations.is_empty() => violations.join("\n"),
        Some(reason) => format!("inconclusive: {reason}"),
        None => format!("pass: {}", verdict.event_summary),
    }
}

fn without(history: &str, words: &[&str]) -> String {
    history.split_inclusive('\n').filter(|line| !words.iter().any(|word| line.contains(word))).collect()
}

fn with_timeout(history: &str, index: usize) -> String {
    let (at, word) = history.match_indices("stable").nth(index).unwrap();
    format!("{}timeout{}", &history[..at], &history[at + word.len()..])
}

#[test]
fn a_pass_needs_the_whole_history() {
    let model = example("shop-fs shop-web");
    assert_eq!(
        result(&model, NODE_CRASH),
        "pass: b fenced a with power-nord; shop-fs and shop-web moved to b"
    );
    assert_eq!(verdict(&model, NODE_CRASH, None).downtime.as_secs(), 6);

    for (end, _) in NODE_CRASH.match_indices('\n').filter(|(at, _)| *at < NODE_CRASH.len() - 1) {
        let result = result(&model, &NODE_CRASH[..end]);
        assert!(result.starts_with("inconclusive: "), "{result}:\n{}", &NODE_CRASH[..end]);
    }
}

#[test]
fn missing_evidence_is_named() {
    let model = example("shop-fs shop-web");
    for (history, reason) in [
        (with_timeout(NODE_CRASH, 0), "did not stabilize before the fault"),
        (with_timeout(NODE_CRASH, 1), "did not stabilize during the fault"),
        (with_timeout(NODE_CRASH, 2), "did not stabilize after the fault"),
        // A failover that exceeds the time limit is inconclusive, and not a violation.
        (with_timeout(&without(NODE_CRASH, &["n2 up"]), 1), "did not stabilize during the fault"),
        (without(NODE_CRASH, &["fence", "noticed"]), "the fault had no visible effect"),
        (NODE_CRASH.replace("n1 noticed\n", "n1 noticed\n19.0 n1 unclean\n"), "a stayed unclean"),
        (format!("11.0 n1 failure\n{NODE_CRASH}"), "an action of a mock agent failed"),
    ] {
        let result = result(&model, &history);
        assert!(result.starts_with("inconclusive: "), "{result}");
        assert!(result.contains(reason), "{result}");
    }
}

#[test]
fn services_must_run_before_during_and_after_the_fault() {
    let model = example("shop-fs shop-web");
    for (history, expected) in [
        (without(NODE_CRASH, &["up shop-web"]), "start: shop-web did not start in the healthy cluster"),
        (
            without(NODE_CRASH, &["n2 up shop-web"]),
            "nobody: shop-web did not run on any node, even after the fault was healed",
        ),
        (
            format!("{NODE_CRASH}25.0 n2 down shop-web\n"),
            "nobody: shop-web did not run on any node, even after the fault was healed",
        ),
        (
            "1 n1 fault cold\n2 n1 boots\n2 n2 boots\n3 n1 noticed\n3 n1 stable\n4 n1 healed\n5 n1 stable\n"
                .into(),
            "start: shop-fs and shop-web did not start after the partition was healed",
        ),
    ] {
        assert_eq!(result(&model, &history), expected);
    }

    let late = NODE_CRASH.replace("n1 off\n", "n1 off\n15.0 n1 released\n");
    assert_eq!(
        result(&model, &late),
        "nobody: shop-fs and shop-web did not run on any node until a returned"
    );

    let restarts: String =
        (21..27).map(|time| format!("{time}.1 n2 down shop-web\n{time}.2 n2 up shop-web\n")).collect();
    assert_eq!(
        result(&model, &(with_timeout(NODE_CRASH, 2) + &restarts)),
        "rest: shop-web kept restarting after the fault was healed"
    );
}

#[test]
fn an_untestable_resource_prevents_a_pass_but_a_disabled_one_does_not() {
    let mut model = example("shop-fs shop-web db");
    let db = Role { resource: 2, promoted: false };

    model.exemptions.insert(db, Exemption::Intended("it is disabled".into()));
    let disabled = result(&model, NODE_CRASH);
    assert!(disabled.starts_with("pass: "), "{disabled}");

    model.exemptions.insert(db, Exemption::Untestable("it is unmanaged".into()));
    assert_eq!(result(&model, NODE_CRASH), "inconclusive: db did not run because it is unmanaged");

    model.exemptions.insert(db, Exemption::Intended("it is disabled".into()));
    model.resources[1].missing_dependency = Some("bundle cache".into());
    let dependent = result(&model, NODE_CRASH);
    let expected = "inconclusive: shop-web could not be tested because it depends on bundle cache";
    assert!(dependent.starts_with(expected), "{dependent}");
}

#[test]
fn a_lost_resource_is_a_violation_unless_it_is_exempt() {
    let model = cluster(2, "web-fs web-ip scratch-elm scratch-oak", &[("fence-elm", "fence_apc", "")]);
    assert_eq!(
        result(&model, LOCAL_RESOURCE),
        "nobody: scratch-elm did not run on any node until a returned"
    );

    let allowed = || Some(Exemption::Intended("--may-stop allows it".into()));
    let intended = verdict(&model, LOCAL_RESOURCE, allowed());
    assert!(intended.passed(), "{intended:?}");
    assert!(
        intended.event_summary.ends_with("; scratch-elm stopped because --may-stop allows it"),
        "{intended:?}"
    );

    let unconfirmed = verdict(&model, LOCAL_RESOURCE, Some(Exemption::Unconfirmed("of a ban".into())));
    assert_eq!(
        unconfirmed.inconclusive_reasons,
        ["scratch-elm did not fail over because of a ban; if that is intended, pass --may-stop scratch-elm"]
    );

    let unclear = verdict(&model, LOCAL_RESOURCE, Some(Exemption::Untestable("of a ban".into())));
    assert_eq!(unclear.violations.len(), 0);
    assert_eq!(unclear.inconclusive_reasons, ["scratch-elm did not fail over because of a ban"]);

    let never_returns = without(LOCAL_RESOURCE, &["40.96"]);
    assert!(!verdict(&model, &never_returns, allowed()).passed());
}

#[test]
fn parts_that_do_not_run_in_the_lab_prevent_a_pass() {
    for (locking, stack) in [
        (Locking::DlmDaemon, "DLM"),
        (Locking::DlmUser, "DLM"),
        (Locking::O2cb, "classic o2cb"),
        (Locking::Ocfs2, "classic o2cb"),
    ] {
        let mut model = example("shop-fs shop-web");
        model.resources[0].locking = Some(locking);
        let result = result(&model, NODE_CRASH);
        assert!(
            result.starts_with(&format!("inconclusive: the recovery of shop-fs depends on {stack},")),
            "{result}"
        );
    }

    let history = without(include_str!("histories/storage-fencing.txt"), &["store-ip"]);
    let by_storage = result(&cluster(2, "store-fs", &[("scsi", "fence_scsi", "")]), &history);
    assert!(by_storage.starts_with("inconclusive: "), "{by_storage}");
    assert!(by_storage.contains("covers every disk"), "{by_storage}");

    let mut model = cluster(3, "data", &[("pdu", "fence_apc", "")]);
    model.resources[0].is_unmonitored = true;
    let unmonitored = result(&model, &FAILS_BACK.replace("fault power", "fault stop data"));
    assert!(unmonitored.starts_with("inconclusive: the check reported the failure of data"), "{unmonitored}");
}

#[test]
fn only_dlm_needs_pacemaker_to_fence() {
    let rule = |lockings: [Option<Locking>; 2]| {
        let mut model = cluster(3, "dlm share-fs", &[]);
        [model.resources[0].locking, model.resources[1].locking] = lockings;
        result(&model, include_str!("histories/cluster-fs.txt")).split(':').next().unwrap().to_owned()
    };
    assert_eq!(rule([Some(Locking::DlmDaemon), Some(Locking::Ocfs2)]), "unfenced");
    assert_eq!(rule([Some(Locking::O2cb), Some(Locking::Ocfs2)]), "inconclusive");
    assert_eq!(rule([None, Some(Locking::Ocfs2)]), "inconclusive");
    assert_eq!(rule([Some(Locking::DlmDaemon), None]), "inconclusive");
}

#[test]
fn a_disk_that_is_mounted_on_two_nodes_prevents_a_pass() {
    let history = format!("5.0 n2 up other-fs\n{NODE_CRASH}");
    for (disks, can_move, expected) in [
        (["/dev/sdb", "/dev/sdc"], true, "pass: "),
        (["/dev/sdb"; 2], true, "twice: /dev/sdb was mounted on a and b (risk of data corruption)"),
        (["/dev/sdb"; 2], false, "inconclusive: /dev/sdb was mounted on a and b, which corrupts it unless"),
        (["/dev/disk/by-uuid/1"; 2], false, "twice: /dev/disk/by-uuid/1 was mounted on a and b"),
    ] {
        let mut model = example("shop-fs other-fs shop-web");
        for (resource, disk) in model.resources.iter_mut().zip(disks) {
            resource.exclusive_disks = [(0, disk.into()), (1, disk.into())].into();
            resource.can_move = can_move;
        }
        let result = result(&model, &history);
        assert!(result.starts_with(expected), "{result}");
    }
}

#[test]
fn the_worst_violation_comes_first() {
    let history = without(NODE_CRASH, &["off", "fence", "up shop-web"]).replace("fault power", "fault cut");
    let result = result(&example("shop-fs shop-web"), &history);
    let rules: Vec<_> = result.lines().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(rules, ["twice", "start"]);
}

#[test]
fn a_device_must_be_known_and_tell_its_targets_apart() {
    for (agent, settings, expected) in [
        ("fence_apc", "", "pass: c fenced a with pdu; data moved to b"),
        (
            "fence_apc",
            "pcmk_host_map=a:2;b:2;c:3",
            "wrong-node: c fenced a with pdu, which may switch off b instead",
        ),
        ("fence_ipmilan", "", "wrong-node: c fenced a with pdu, which may switch off b or c instead"),
        (
            "fence_mine",
            "",
            "inconclusive: a was fenced with pdu, and the check does not know what fence_mine does",
        ),
    ] {
        assert_eq!(result(&cluster(3, "data", &[("pdu", agent, settings)]), FAILS_BACK), expected);
    }
}

#[test]
fn a_confusable_device_prevents_a_pass_even_if_another_one_was_used() {
    let model = cluster(3, "data", &[("pdu", "fence_apc", ""), ("bmc", "fence_ipmilan", "")]);
    let result = result(&model, FAILS_BACK);
    assert!(result.starts_with("inconclusive: bmc may be used for a but switch another node"), "{result}");
}

#[test]
fn recorded_failures_get_their_rule() {
    let switches =
        [("power-ash", "fence_apc", "pcmk_host_list=a"), ("power-elm", "fence_apc", "pcmk_host_list=b")];
    for (model, history, expected) in [
        (
            example("shop-fs shop-web"),
            include_str!("histories/fencing-race.txt"),
            "all-dead: b fenced a and a fenced b, leaving all nodes down",
        ),
        (
            cluster(2, "store-ip store-fs", &[("scsi", "fence_scsi", "")]),
            include_str!("histories/storage-fencing.txt"),
            "twice: store-ip was active on a and b for 15.7 s (duplicate IP address)",
        ),
        (
            cluster(2, "proxy", &[]),
            include_str!("histories/blocked-stop.txt"),
            "nobody: proxy failed and was not recovered on any node",
        ),
        (
            cluster(3, "dlm share-fs", &[]),
            include_str!("histories/cluster-fs.txt"),
            "unfenced: a ran share-fs and was not fenced, so DLM hangs or the shared data is corrupted",
        ),
        (
            cluster(2, "web-fs web-ip", &[]),
            include_str!("histories/survivor-resets.txt"),
            "nobody: b reset itself, so web-fs and web-ip did not run on any node",
        ),
        (
            cluster(2, "data", &switches),
            include_str!("histories/rejected-delay.txt"),
            "start: the agent of power-ash rejected its parameters, so the device cannot fence",
        ),
        (
            cluster(3, "data", &switches),
            include_str!("histories/watchdog-then-fence.txt"),
            "pass: a was reset by its watchdog; b fenced a with power-ash; data moved to b",
        ),
    ] {
        assert_eq!(result(&model, history), expected);
    }
}
