//! The mirror's part in mkdir(2), rmdir(2) and unlink(2) on the tree.

use std::sync::Weak;

use uo2cb_core::tree::Op;
use uo2cb_core::{Caller, ItemId, Refusal};
use uo2cb_fusefs::{Respond, Responder};
use uo2cb_node::mirror::{Call, CallHook, MirrorHandle, Next};

use super::device_search::NewRegion;
use super::pending_unlinks::PendingUnlink;
use super::references::{self, Creator};
use super::region_name::RegionName;
use super::{Shared, uptime};

type Reply = Box<dyn FnOnce() + Send>;

pub(super) struct MirrorHook(pub(super) Weak<Shared>);

impl CallHook for MirrorHook {
    fn call(&self, call: Call<'_>, responder: &mut dyn Responder, next: Next<'_>) {
        let Some(mirror) = self.0.upgrade() else { return next.call(call, responder) };
        let caller = call.caller;
        match call.op {
            Op::Mkdir { name, .. } if call.is_external => {
                let name = String::from_utf8_lossy(name).into_owned();
                let creator = references::creator(&name, caller.pid);
                let delayed = delay_success(responder, move |reply| mirror.after_mkdir(name, creator, reply));
                next.call(call, &mut Some(delayed));
            }
            Op::Rmdir { name, .. } if call.is_external => {
                if mirror.forbids_rmdir(&String::from_utf8_lossy(name), caller) {
                    return responder.respond(Err(Refusal::Pinned));
                }
                mirror.pin_mounted_regions();
                next.call(call, responder);
            }
            Op::Unlink { dir, .. } => {
                let delayed = delay_success(responder, move |reply| mirror.after_unlink(dir, caller, reply));
                next.call(call, &mut Some(delayed));
            }
            _ => next.call(call, responder),
        }
    }
}

/// If the call succeeds, `delay` decides when it returns. `delay` runs under the monitor's lock.
fn delay_success(responder: &mut dyn Responder, delay: impl FnOnce(Reply) + Send + 'static) -> Respond {
    let respond = responder.defer();
    Box::new(move |result| match result {
        Ok(_) => delay(Box::new(|| respond(result))),
        Err(_) => respond(result),
    })
}

impl Shared {
    /// Whether `caller` is one of ocfs2-tools, and tries to remove a region that belongs to the cluster stack.
    fn forbids_rmdir(&self, name: &str, caller: Caller) -> bool {
        // `after_mkdir` takes this lock under the monitor's, so it must be free while /proc is read.
        let belongs_to_stack = self.references.lock().belongs_to_stack(name);
        belongs_to_stack && references::is_refused_tool(name, caller.pid)
    }

    /// Calls `reply` once a new directory `name` does not let ocfs2-tools open a volume that other nodes use.
    fn after_mkdir(&self, name: String, creator: Creator, reply: Reply) {
        if RegionName::of(&name) != RegionName::Volume {
            return reply();
        }
        self.references.lock().record_mkdir(&name, creator);

        let mut state = self.state.lock();
        if state.stopping || !state.machine.can_mount() {
            drop(state);
            return reply();
        }

        state.new_regions.push(NewRegion { name, created_at: uptime(), reply });
        state.wakeups += 1;
        self.changed.notify_all();
    }

    /// Calls `reply` once the kernel has followed an unlink in `dir` whose event is complete.
    fn after_unlink(&self, dir: ItemId, caller: Caller, reply: Reply) {
        let mut state = self.state.lock();
        match state.delayed_leave.take_if(|(region, _)| *region == dir) {
            Some((_, name)) if !state.stopping => {
                state.pending_unlinks.push(PendingUnlink { name, caller, delayed_at: uptime(), reply });
            }
            _ => {
                drop(state);
                reply();
            }
        }
    }
}
