//! Lets a region's `o2hb-REGION` thread answer the reads of its attribute `pid`, whose value depends on the reader's PID
//! namespace.

use std::sync::Arc;

use uo2cb_core::tree::{Answer, Op};
use uo2cb_core::{Engine, ItemId, View};
use uo2cb_fusefs::{Respond, Responder};

use super::{Call, CallHook, Next};

pub(super) struct PidForwarding;

impl CallHook for PidForwarding {
    fn call(&self, call: Call<'_>, responder: &mut dyn Responder, next: Next<'_>) {
        let Op::Show { item, attribute } = call.op else { return next.call(call, responder) };
        let is_pid =
            next.monitor.with_lock(|state| self.intercepts_read(&state.engine, call.view, item, attribute));
        if !is_pid || !call.is_external {
            return next.call(call, responder);
        }

        let disks = Arc::clone(&next.monitor.disks);
        let reader = call.caller.pid;
        let respond = responder.defer();
        let forward: Respond = Box::new(move |result| match result {
            Ok(Answer::Text(text)) if !text.is_empty() && disks.has_task(item) => {
                disks.read_pid(item, reader, respond)
            }
            other => respond(other),
        });
        next.call(call, &mut Some(forward));
    }

    fn intercepts_read(&self, engine: &Engine, view: View, item: ItemId, attribute: u8) -> bool {
        let kind = engine.tree(view).items().kind(item);
        let attribute = kind.and_then(|kind| kind.attributes.get(usize::from(attribute)));
        view == View::Config && attribute.is_some_and(|attribute| attribute.name == "pid")
    }
}
