//! Call tracing, which logs each call on the trees with its caller and result.

use uo2cb_core::tree::{Answer, Op, SetAttr};
use uo2cb_core::{Caller, Engine, Note, View};
use uo2cb_fusefs::Respond;
use uo2cb_sys::procfs::name;

use super::Monitor;

/// The caller of a traced call.
pub(super) struct TracedCaller {
    caller: Caller,
    program: Option<Vec<u8>>,
}

impl Monitor {
    /// Returns `None` if `op` is not logged. Reads /proc, so call this outside the monitor's lock.
    pub(super) fn traced_caller(
        &self,
        source_mount: Option<View>,
        caller: Caller,
        op: &Op<'_>,
    ) -> Option<TracedCaller> {
        let changes_directory = source_mount.is_some() && matches!(op, Op::Mkdir { .. } | Op::Rmdir { .. });
        let is_logged = self.traces || self.logs_directories && changes_directory;
        if !is_logged {
            return None;
        }

        // Leave out the opening of a file, with or without truncation.
        let opens = match op {
            Op::Open { .. } => true,
            Op::SetAttr(_, change) => *change == SetAttr { size: change.size, ..SetAttr::default() },
            _ => false,
        };
        if opens { None } else { Some(TracedCaller { caller, program: name(caller.pid) }) }
    }

    /// Wraps `respond` so that the call is logged when it is answered. Failed calls that would have modified the
    /// tree are left out, because the engine already logs them.
    pub(super) fn trace(
        &self,
        engine: &Engine,
        view: View,
        TracedCaller { caller, program }: TracedCaller,
        op: &Op<'_>,
        respond: Respond,
    ) -> Respond {
        // Resolve the path now, because the call may remove it.
        let Some((call, path, value)) = op.describe(engine.tree(view).items()) else { return respond };
        let read_only = op.is_lookup();
        let clock = self.clock.clone();
        let log = self.log.clone();
        let is_trace = self.traces;
        let begin = clock.mono();

        Box::new(move |result| {
            let answer = match &result {
                Ok(Answer::Text(text)) => Ok(Some(text.clone())),
                Ok(Answer::Entries(entries)) => {
                    let names: Vec<_> = entries.iter().map(|entry| entry.name.as_slice()).collect();
                    Ok(Some(names.join(&b' ')))
                }
                Ok(Answer::Done | Answer::Attr(_) | Answer::Stored(_)) => Ok(None),
                Err(refusal) => Err(*refusal),
            };
            if read_only || answer.is_ok() {
                let took = clock.mono().since(begin);
                log.traced_call(
                    &Note::Called { view, call, path, value, answer, took, caller, program },
                    is_trace,
                );
            }
            respond(result);
        })
    }
}
