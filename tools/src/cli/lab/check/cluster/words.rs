//! What happens to somebody's cluster, in the names that it has there.

use uo2cb::core::NodeNum;
use uo2cb::core::judge::service::{Breach, Event, Fence, Instance};

use super::super::faults::Kind;
use super::plan::Plan;

/// So many names are said.
const FEW: usize = 3;
/// Parts of the names of agents, in small letters, that write data; and of those that only bring clients to a node.
const DATA: [&str; 17] = [
    "filesystem",
    "lvm",
    "drbd",
    "zfs",
    "raid",
    "iscsi",
    "nfsserver",
    "sql",
    "maria",
    "galera",
    "postgres",
    "oracle",
    "db2",
    "hana",
    "redis",
    "virtualdomain",
    "xen",
];
const ADDRESSES: [&str; 6] = ["ipaddr", "ipv6addr", "vip", "awseip", "-move-", "azure-lb"];

pub(super) fn both(words: &[String]) -> String {
    match words {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// A fault, as it begins. `hit`: the node, by its place. `victim`: the resource that fails.
pub(super) fn title(fault: Kind, plan: &Plan, hit: usize, victim: Option<usize>) -> String {
    let node = &plan.nodes()[hit];
    let all = if plan.nodes().len() == 2 {
        "both boot, and do not hear each other".to_owned()
    } else {
        format!("all boot, and {node} hears no other")
    };
    match fault {
        Kind::Power => format!("{node} loses its power"),
        Kind::Cut => format!("the network of {node} is cut"),
        Kind::Pause => format!("{node} stands still, and goes on"),
        Kind::Daemon => format!("Corosync is killed on {node}"),
        Kind::Cold => all,
        _ => format!(
            "{} fails on {node} and cannot stop",
            victim.map_or("a resource", |at| &plan.resources[at].name)
        ),
    }
}

/// Resources as people call them: a group for all that is in it.
pub(super) fn services(services: &[usize], plan: &Plan) -> String {
    let mut names = Vec::<String>::new();
    for service in services {
        let Some(resource) = plan.resources.get(*service) else { continue };
        let members = || {
            plan.resources
                .iter()
                .enumerate()
                .filter(|(_, one)| one.group.is_some() && one.group == resource.group)
        };
        let is_whole = members().count() > 1 && members().all(|(at, _)| services.contains(&at));
        let name = resource.group.as_ref().filter(|_| is_whole).unwrap_or(&resource.name);
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    if names.len() > FEW {
        let more = names.len() - FEW + 1;
        names.truncate(FEW - 1);
        names.push(format!("{more} others"));
    }
    both(&names)
}

pub(super) fn name(node: NodeNum, plan: &Plan) -> String {
    plan.nodes().get(usize::from(node.get()) - 1).cloned().unwrap_or_default()
}

fn fence(by: NodeNum, of: NodeNum, plan: &Plan) -> String {
    match by == of {
        true => format!("{} reset itself", name(of, plan)),
        false => format!("{} had {} fenced", name(by, plan), name(of, plan)),
    }
}

/// For those who watch.
pub(super) fn happening(event: &Event, plan: &Plan) -> String {
    let does = |node, what| format!("{} {what}", name(node, plan));
    let is = |node, of: Instance, what| {
        format!("{} is {what} on {}", plan.resources[of.service].name, name(node, plan))
    };
    match *event {
        Event::Boots(node) => does(node, "boots"),
        Event::Off(node, None) => does(node, "loses its power"),
        Event::Off(node, Some(by)) => fence(by, node, plan),
        Event::Pauses(node) => does(node, "stands still"),
        Event::Resumes(node) => does(node, "goes on"),
        Event::Active(node, of) => is(node, of, "started"),
        Event::Inactive(node, of) => is(node, of, "stopped"),
        Event::Promoted(node, of) => is(node, of, "promoted"),
        Event::Demoted(node, of) => is(node, of, "demoted"),
        Event::Fault(_) => "the fault begins".into(),
        Event::Healed => "the fault is over, and the cluster comes to rest".into(),
    }
}

/// What it costs that these were active twice.
fn harm(all: &[usize], promoted: bool, plan: &Plan) -> &'static str {
    let is = |at: &usize, words: &[&str]| {
        words.iter().any(|word| plan.resources[*at].agent.to_lowercase().contains(word))
    };
    if promoted && all.iter().any(|at| is(at, &["drbd"])) {
        ": the copies of the data go apart, unless DRBD's own fencing prevents it"
    } else if promoted {
        ": the copies of the data go apart"
    } else if all.iter().any(|at| is(at, &DATA)) {
        ": that can destroy data"
    } else if all.iter().all(|at| is(at, &ADDRESSES)) {
        ": clients reach either node"
    } else {
        ""
    }
}

/// The rule that is broken, and how. `at`: when the fault came.
pub(super) fn verdict(breach: &Breach, plan: &Plan, at: std::time::Duration) -> (&'static str, String) {
    let fence = |one: &Fence| fence(one.by, one.of, plan);
    let fences = |all: &[Fence]| both(&all.iter().map(fence).collect::<Vec<_>>());
    let timed = |all: &[Fence]| {
        let one = |one: &Fence| {
            format!("{} after {} s", fence(one), one.at.since_start().saturating_sub(at).as_secs())
        };
        both(&all.iter().take(FEW + 1).map(one).collect::<Vec<_>>())
    };
    match breach {
        Breach::Start(all) => ("start", format!("{} never started, before any fault", services(all, plan))),
        Breach::Twice { services: all, promoted, on, time, .. } => {
            let nodes: Vec<_> = on.iter().map(|node| name(node, plan)).collect();
            let (what, was) = (if *promoted { "promoted" } else { "active" }, services(all, plan));
            let was = format!("{was} {}", if was.contains(" and ") { "were" } else { "was" });
            let (time, harm) = (time.as_secs_f64(), harm(all, *promoted, plan));
            ("twice", format!("{was} {what} on {} at once, for {time:.1} s{harm}", both(&nodes)))
        }
        Breach::AllDead(all) => ("all-dead", format!("all nodes were off at once: {}", fences(all))),
        Breach::Minority { by, of } => {
            let of: Vec<_> = of.iter().map(|node| name(node, plan)).collect();
            ("minority", format!("{} was alone, and had {} fenced", name(*by, plan), both(&of)))
        }
        Breach::Loop(all) => ("loop", format!("fences went on: {}", timed(all))),
        Breach::Nobody { services: all, promoted, back } => {
            let what = if *promoted { "was promoted nowhere" } else { "ran nowhere" };
            let end = if *back { "until the fault was over" } else { "from then on" };
            ("nobody", format!("{} {what} {end}", services(all, plan)))
        }
        Breach::Rest => ("rest", "the cluster did not come to rest afterwards".to_owned()),
    }
}
