//! Decides whether a command has handled a failed call correctly.

use super::trial::{Entry, Exit, Snapshot, Trial};

const MAX_LISTED: usize = 3;
/// The exit statuses with which a shell reports SIGILL, SIGABRT, SIGBUS, SIGFPE and SIGSEGV.
const CRASH_STATUSES: [i32; 5] = [132, 134, 135, 136, 139];

#[derive(PartialEq, Debug)]
pub enum Verdict {
    Correct,
    Bug(String),
}

/// Compares a trial in which a call failed with the `normal` one.
pub fn judge(normal: &Trial, trial: &Trial) -> Verdict {
    let (what, details) = match trial.exit {
        Exit::Timeout => return Verdict::Bug("the command hung".into()),
        Exit::Status(0) => {
            ("exited with 0, but the tree differs".to_owned(), differences(&normal.after, &trial.after))
        }
        Exit::Status(status) if !CRASH_STATUSES.contains(&status) => {
            (format!("exited with {status} and left items behind"), new_items(&trial.before, &trial.after))
        }
        exit => return Verdict::Bug(format!("the command crashed (it {})", exit.describe())),
    };

    let Some(listed) = details.chunks(MAX_LISTED).next() else { return Verdict::Correct };
    let more = match details.len() - listed.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Verdict::Bug(format!("the command {what}: {}{more}", listed.join(", ")))
}

/// The topmost directories and symlinks that only `after` has.
fn new_items(before: &Snapshot, after: &Snapshot) -> Vec<String> {
    let is_new = |path: &str| after.get(path) == Some(&Entry::Item) && !before.contains_key(path);
    let has_new_parent = |path: &str| path.rsplit_once('/').is_some_and(|(parent, _)| is_new(parent));
    after.keys().filter(|path| is_new(path) && !has_new_parent(path)).cloned().collect()
}

fn differences(expected: &Snapshot, actual: &Snapshot) -> Vec<String> {
    let mut found: Vec<_> =
        new_items(actual, expected).iter().map(|path| format!("{path} is missing")).collect();
    found.extend(new_items(expected, actual).iter().map(|path| format!("{path} is extra")));

    for (path, entry) in actual {
        if let (Entry::Attribute(text), Some(Entry::Attribute(wanted))) = (entry, expected.get(path)) {
            if text != wanted {
                found.push(format!("{path} is \"{text}\" instead of \"{wanted}\""));
            }
        }
    }
    found
}
