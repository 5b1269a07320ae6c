//! A fault that was played, as people and programs are told of it.

use uo2cb::core::judge::service::Breach;
use uo2cb::protocol::{BrokenRule, make};

use super::super::faults::Kind;
use super::plan::Plan;
use super::play::Outcome;
use super::words::{both, name, title, verdict};

/// What stands before lines that say more of a fault.
const INDENT: &str = "       ";

pub(super) struct Played {
    pub(super) fault: Kind,
    pub(super) outcome: Outcome,
    pub(super) folder: String,
}

/// What explains a verdict.
#[derive(Clone, Default)]
pub(super) struct Reason {
    pub(super) why: Vec<String>,
    /// With these changes it was played again.
    pub(super) remedies: Vec<String>,
    /// What was wrong even then.
    pub(super) left: Option<String>,
}

impl Played {
    pub(super) fn title(&self, plan: &Plan) -> String {
        title(self.fault, plan, self.outcome.hit, self.outcome.victim)
    }

    /// What was not left to chance.
    pub(super) fn chance(&self) -> Option<String> {
        let percent = self.outcome.chance.filter(|percent| *percent > 0.0)?.max(1.0);
        Some(format!("the delays are random: in {percent:.0} % of such faults both nodes fence each other"))
    }

    /// The verdict.
    pub(super) fn text(&self, plan: &Plan) -> String {
        let title = self.title(plan);
        let wrong = self.outcome.breaches.iter().take(2).map(|one| verdict(one, plan, self.outcome.at).1);
        let first = match (wrong.collect::<Vec<_>>().join("; "), self.outcome.away.as_secs()) {
            (wrong, _) if !wrong.is_empty() => format!("WRONG  {title}: {wrong}\n"),
            (_, 0) => format!("right  {title}\n"),
            (_, away) => format!("right  {title:<40} away for {away} s\n"),
        };
        first + &self.chance().map(|chance| format!("{INDENT}{chance}\n")).unwrap_or_default()
    }

    pub(super) fn broken(&self, plan: &Plan, reason: &Reason) -> Option<BrokenRule> {
        let breach = self.outcome.breaches.first()?;
        let (rule, text) = verdict(breach, plan, self.outcome.at);
        let (services, nodes, time) = match breach {
            Breach::Twice { services, on, time, .. } => (&services[..], *on, Some(*time)),
            Breach::Start(services) | Breach::Nobody { services, .. } => {
                (&services[..], Default::default(), None)
            }
            Breach::AllDead(all) | Breach::Loop(all) => {
                (&[][..], all.iter().map(|fence| fence.of).collect(), None)
            }
            Breach::Minority { .. } | Breach::Rest => (&[][..], Default::default(), None),
        };
        let hit = &plan.nodes()[self.outcome.hit];
        let others = nodes.iter().map(|node| name(node, plan)).filter(|name| name != hit);
        Some(make!(BrokenRule {
            at_ms: breach.at().map_or(self.outcome.at, |at| at.since_start()).as_millis() as u64,
            fault: Some(self.fault.name()),
            folder: self.folder.clone(),
            nodes: [hit.clone()].into_iter().chain(others).collect(),
            proved: Some(!reason.remedies.is_empty() && reason.left.is_none()),
            remedies: Some(reason.remedies.clone()),
            resource: services.first().map(|at| plan.resources[*at].name.clone()),
            rule: rule.to_owned(),
            seconds: time.map(|time| time.as_secs()),
            text,
            why: Some(reason.why.clone()),
        }))
    }
}

impl Reason {
    /// `above`: it was the last one that was said.
    pub(super) fn text(&self, above: bool) -> String {
        if self.why.is_empty() {
            return format!("{INDENT}no setting is known that explains it\n");
        }
        let why = if above { "as above".to_owned() } else { self.why.join(&format!("\n{INDENT}and: ")) };
        let proof = match above || self.remedies.is_empty() {
            true => String::new(),
            false => format!(
                "{INDENT}played again {}: {}\n",
                both(&self.remedies),
                self.left.as_deref().unwrap_or("right")
            ),
        };
        format!("{INDENT}why: {why}\n{proof}")
    }
}
