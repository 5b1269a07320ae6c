//! The calls to fail, and the call faults that fail them.
//!
//! A call is identified by its operation, its generic path and how many such calls precede it. That also holds for a
//! command whose calls come in a varying order.

use std::collections::BTreeSet;

use uo2cb_control::{CallFault, CallFaultError};
use uo2cb_protocol::RecordedCall;
use uo2cb_sys::error::CommandError;

use super::baseline::Baseline;
use super::execution::Exit;
use super::trial::Trial;

/// Checks `--calls` and `--errno`, and returns a rule that matches the selected calls.
pub(super) fn selection(calls: &str, errno: &str) -> Result<CallFault, CommandError> {
    if !errno.starts_with(['E', 'e']) || !errno.chars().all(|char| char.is_ascii_alphanumeric()) {
        return Err(CommandError::usage(format!("--errno {errno}: expected a name such as EIO")));
    }
    if !calls.contains(':')
        || matches!(calls.parse::<CallFault>(), Ok(_) | Err(CallFaultError::WriteWithEagain))
    {
        return Err(CommandError::usage(format!(
            "--calls {calls}: expected CALLS:PATH, such as mkdir:node/*"
        )));
    }

    // A selection may include writes with any errno, as long as the command makes none.
    let parse = |rule: String| {
        rule.parse::<CallFault>().map_err(|error| CommandError::usage(format!("--calls or --errno: {error}")))
    };
    parse(format!("read:*={errno}"))?;
    parse(format!("{calls}=EIO"))
}

fn matches(rule: &CallFault, call: &RecordedCall) -> bool {
    rule.matches(&call.call, call.path.as_bytes())
}

fn count_matches(rule: &CallFault, calls: &[RecordedCall]) -> usize {
    calls.iter().filter(|call| matches(rule, call)).count()
}

/// The text of `rule` for a node that counts the `earlier` calls before the command starts.
pub(super) fn rule_after(rule: &CallFault, earlier: &[RecordedCall]) -> String {
    rule.postponed(count_matches(rule, earlier) as u64)
}

/// A call that the command makes without a fault.
#[derive(Clone)]
pub(super) struct Target {
    /// The position among the selected calls, from 1.
    pub(super) number: usize,
    pub(super) call: String,
    /// The generic path.
    pub(super) path: String,
    errno: String,
    /// Fails all calls with this operation and path.
    all: CallFault,
    /// The position among the calls that `all` matches, from 1.
    occurrence: usize,
}

impl Target {
    /// The selected calls of all control runs.
    pub(super) fn list(
        controls: &[Trial],
        baseline: &Baseline,
        selection: &CallFault,
        errno: &str,
    ) -> Result<Vec<Self>, CommandError> {
        let errno = errno.to_ascii_uppercase();
        let mut targets = Vec::new();
        let mut known = BTreeSet::new();
        for control in controls {
            for (index, call) in control.calls.iter().enumerate().filter(|(_, call)| matches(selection, call))
            {
                if call.call == "write" && matches!(&*errno, "EAGAIN" | "EWOULDBLOCK") {
                    return Err(CommandError::usage(format!(
                        "--errno {errno}: a write to the tree cannot fail with this error; choose another, or select \
                         the other calls with --calls 'mkdir,rmdir,symlink,unlink,read:*'"
                    )));
                }

                let path = baseline.generic(&call.path);
                let pattern =
                    path.replace(|char: char| char == char::REPLACEMENT_CHARACTER || char.is_control(), "*");
                let all = format!("{}:/{pattern}={errno}", call.call);
                let all: CallFault =
                    all.parse().map_err(|error| CommandError::new(format!("{all}: {error}")))?;
                let occurrence = count_matches(&all, &control.calls[..=index]);

                if known.insert((all.to_string(), occurrence)) {
                    let number = targets.len() + 1;
                    targets.push(Self {
                        number,
                        call: call.call.clone(),
                        path,
                        errno: errno.clone(),
                        all,
                        occurrence,
                    });
                }
            }
        }
        Ok(targets)
    }

    pub(super) fn fault(&self, persistence: Persistence) -> Fault {
        Fault { target: self.clone(), persistence, ignored_read: None }
    }

    fn fault_with_rule(&self, rule: &str) -> Option<Fault> {
        let once = self.can_fail_once().then(|| self.fault(Persistence::Once));
        once.into_iter().chain([self.fault(Persistence::Lasting)]).find(|fault| fault.rule() == rule)
    }

    fn count_in(&self, trial: &Trial) -> usize {
        count_matches(&self.all, &trial.calls)
    }

    /// After ESTALE, the kernel repeats a call by itself, so the command would not see a single fault.
    pub(super) fn can_fail_once(&self) -> bool {
        self.errno != "ESTALE"
    }

    /// Whether a lasting fault can add anything to the run in which the call failed `once`.
    pub(super) fn needs_lasting_fault(&self, once: &Trial) -> bool {
        // These errors ask the caller to try again, so an endless retry is correct.
        let asks_for_retry = matches!(&*self.errno, "EINTR" | "EAGAIN" | "EWOULDBLOCK");
        let is_repeated = self.count_in(once) > self.occurrence || once.omitted_calls > 0;
        is_repeated && !asks_for_retry && once.command.exit != Exit::Timeout
    }

    /// Whether the error claims that an item exists or is gone. A command is right to believe that.
    pub(super) fn misleads(&self) -> bool {
        matches!(
            (&*self.errno, &*self.call),
            ("EEXIST", "mkdir" | "symlink") | ("ENOENT", "rmdir" | "unlink" | "read")
        )
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Persistence {
    Once,
    /// The call fails, and so does each later one with the same operation and path.
    Lasting,
}

/// The fault of one run.
pub(super) struct Fault {
    pub(super) target: Target,
    pub(super) persistence: Persistence,
    /// An earlier read that fails too, and that the command is known to ignore.
    pub(super) ignored_read: Option<Box<Fault>>,
}

/// Separates the rules of a run in `--only`.
const AND: &str = " + ";

impl Fault {
    /// Finds the run that [`rules`](Self::rules) describes.
    pub(super) fn find(targets: &[Target], rules: &str) -> Option<Self> {
        let find = |rule| targets.iter().find_map(|target| target.fault_with_rule(rule));
        if let Some(fault) = find(rules) {
            return Some(fault);
        }
        let (read, rule) = rules.split_once(AND)?;
        Some(Self { ignored_read: Some(find(read)?.into()), ..find(rule)? })
    }

    /// If the command has ignored this failed read in `trial`, returns a fault that also fails its last change. The
    /// rollback may need the value.
    pub(super) fn with_last_change(&self, targets: &[Target], trial: &Trial) -> Option<Self> {
        let read = &self.target;
        if read.call != "read" || read.misleads() || trial.command.exit != Exit::Status(0) {
            return None;
        }

        let is_later_change = |target: &&Target| {
            target.number > read.number
                && target.call != "read"
                && target.count_in(trial) >= target.occurrence
        };
        let change = targets.iter().rfind(is_later_change)?;
        let persistence = if change.can_fail_once() { Persistence::Once } else { Persistence::Lasting };
        Some(Self { ignored_read: Some(read.fault(self.persistence).into()), ..change.fault(persistence) })
    }

    /// The run's faults, the earliest first.
    pub(super) fn parts(&self) -> impl Iterator<Item = &Self> {
        self.ignored_read.as_deref().into_iter().chain([self])
    }

    /// The value of `--only` for this run.
    pub(super) fn rules(&self) -> String {
        self.parts().map(Self::rule).collect::<Vec<_>>().join(AND)
    }

    pub(super) fn rule(&self) -> String {
        self.rule_after(&[])
    }

    /// The rule for a node that counts `earlier` calls before those of the command.
    pub(super) fn rule_after(&self, earlier: &[RecordedCall]) -> String {
        let Target { all, occurrence, .. } = &self.target;
        let number = occurrence + count_matches(all, earlier);
        format!("{all}@{number}{}", if self.persistence == Persistence::Lasting { ".." } else { "" })
    }

    /// The paths of the calls that the fault has failed.
    pub(super) fn failed_paths<'a>(&self, trial: &'a Trial) -> Vec<&'a str> {
        let rule = Some(self.rule());
        trial.calls.iter().filter(|call| call.injected == rule).map(|call| call.path.as_str()).collect()
    }

    pub(super) fn was_reached(&self, trial: &Trial, baseline: &Baseline) -> bool {
        let is_target = |path: &&str| *path == self.target.path || baseline.generic(path) == self.target.path;
        self.failed_paths(trial).first().is_some_and(is_target)
    }
}
