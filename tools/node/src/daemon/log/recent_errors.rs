//! Keeps the most recent failed calls, so that the node's status can show them. The status is where users
//! usually look to find out why a call failed.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use uo2cb_core::{Caller, Note};
use uo2cb_protocol::{Refusal, make};

use super::details;
use crate::daemon::error_code;

const MAX_ENTRIES: usize = 16;

#[derive(Debug, Default)]
pub(super) struct RecentErrors(Mutex<History>);

#[derive(Debug, Default)]
struct History {
    /// The failed calls, oldest first. The `Refusal` is what the status shows. The `Note` is the log record
    /// with its caller cleared, so that repetitions of a call compare equal.
    last: VecDeque<(Note, Refusal)>,
    count: u64,
}

impl RecentErrors {
    /// Stores the record if it reports a failed call.
    pub(super) fn add(&self, note: &Note, unix_now: impl FnOnce() -> Duration) {
        let (refusal, why) = match note {
            Note::Refused { refusal, detail, .. } => {
                (refusal, Some(refusal.message_with_details(detail.as_deref())))
            }
            Note::NotSubscribed { refusal, .. } => (refusal, None),
            _ => return,
        };

        let call = with_caller(note, |caller| *caller = Caller::default());
        let call = call.unwrap_or_else(|| note.clone());
        let details = details(note);
        let line = note.to_string();
        let time = unix_now().into();
        let code = error_code::of_refusal(*refusal);
        let mut refused = make!(Refusal { code, details, line, time, times: 1, why });

        let History { last, count } = &mut *self.0.lock();
        *count += 1;
        if last.back().is_some_and(|(before, _)| *before == call) {
            refused.times += last.pop_back().map_or(0, |(_, before)| before.times);
        } else if last.len() == MAX_ENTRIES {
            last.pop_front();
        }
        last.push_back((call, refused));
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = History::default();
    }

    /// The most recent failed calls, oldest first, and the total number of failed calls.
    pub(super) fn all(&self) -> (Vec<Refusal>, u64) {
        let history = self.0.lock();
        (history.last.iter().map(|(_, refused)| refused.clone()).collect(), history.count)
    }
}

/// A copy of the record with a modified caller, or `None` if the record has no caller.
pub(super) fn with_caller(record: &Note, change: impl FnOnce(&mut Caller)) -> Option<Note> {
    if !matches!(record, Note::Refused { .. } | Note::Ignored { .. }) {
        return None;
    }
    let mut record = record.clone();
    if let Note::Refused { caller, .. } | Note::Ignored { caller, .. } = &mut record {
        change(caller);
    }
    Some(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use uo2cb_core::Refusal;

    #[test]
    fn latest_errors_are_kept_and_repetitions_counted() {
        let errors = RecentErrors::default();
        let record = |num: usize| Note::NotSubscribed {
            region: Some(format!("R{num}").into_bytes()),
            refusal: Refusal::NoSuchRegion,
        };
        errors.add(&Note::Method("user"), Duration::default);
        (0..40).for_each(|num| errors.add(&record(num), Duration::default));
        (0..9).for_each(|_| errors.add(&record(40), Duration::default));
        let (all, count) = errors.all();
        assert_eq!(count, 49);
        assert_eq!(all.len(), MAX_ENTRIES);
        assert_eq!(all.iter().map(|one| one.times).collect::<Vec<_>>(), [vec![1; 15], vec![9]].concat());
        assert_eq!((&all[0].line, &all[15].line), (&record(25).to_string(), &record(40).to_string()));
    }
}
