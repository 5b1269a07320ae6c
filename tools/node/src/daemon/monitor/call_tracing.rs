//! Call tracing, which logs each call on the trees with its caller and result.

use uo2cb_core::tree::{Answer, Op, SetAttr};
use uo2cb_core::{Engine, ItemId, Note, View};
use uo2cb_fusefs::{Respond, Responder};
use uo2cb_sys::procfs::name;

use super::{Call, CallHook, Monitor, Next};

pub(super) struct Tracing {
    /// Otherwise only mkdir(2) and rmdir(2) of other processes are logged.
    pub(super) logs_all: bool,
}

impl CallHook for Tracing {
    fn call(&self, call: Call<'_>, responder: &mut dyn Responder, next: Next<'_>) {
        if !self.logs(&call) {
            return next.call(call, responder);
        }
        let logged = self.trace(&call, responder.defer(), next.monitor);
        next.call(call, &mut Some(logged));
    }

    fn intercepts_read(&self, _: &Engine, _: View, _: ItemId, _: u8) -> bool {
        self.logs_all
    }
}

impl Tracing {
    fn logs(&self, call: &Call<'_>) -> bool {
        match call.op {
            Op::Mkdir { .. } | Op::Rmdir { .. } => self.logs_all || call.is_external,
            // Leave out the opening of a file, with or without truncation.
            Op::Open { .. } => false,
            Op::SetAttr(_, change) if change == SetAttr { size: change.size, ..SetAttr::default() } => false,
            _ => self.logs_all,
        }
    }

    /// Wraps `respond` so that the call is logged when it is answered. Failed calls that would have modified the
    /// tree are left out, because the engine already logs them.
    fn trace(&self, call: &Call<'_>, respond: Respond, monitor: &Monitor) -> Respond {
        let Call { view, caller, ref op, .. } = *call;
        let program = name(caller.pid);
        // Resolve the path now, because the call may remove it.
        let described = monitor.with_lock(|state| op.describe(state.engine.tree(view).items()));
        let Some((call, path, value)) = described else { return respond };

        let read_only = op.is_lookup();
        let clock = monitor.clock.clone();
        let log = monitor.log.clone();
        let is_trace = self.logs_all;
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
