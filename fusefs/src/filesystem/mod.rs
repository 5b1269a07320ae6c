//! The FUSE file system for one view. It turns the kernel's requests (see [`ops`]) into tree operations and
//! sends the replies.

mod ops;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fuser::{Errno, Generation, INodeNo, ReplyEmpty, ReplyEntry, Request};
use uo2cb_core::tree::{Answer, Attr, Forbidden, Object, Op, Tree};
use uo2cb_core::{Refusal, View};

use crate::cache_invalidation::{KnownInodes, time_to_live};
use crate::inode;
use crate::open_handles::Handles;
use crate::read_reply::NOMINAL_SIZE;
use crate::service_trait::{Respond, Responder, Service};
use crate::symlink_target::TargetResolver;
use crate::type_conversion::{self, caller, errno};

/// The FUSE file system that serves one view.
pub(crate) struct TreeFilesystem {
    view: View,
    service: Arc<dyn Service>,
    pub(crate) state: Arc<MountState>,
    pub(crate) targets: Arc<TargetResolver>,
    traces: bool,
}

impl TreeFilesystem {
    pub(crate) fn new(view: View, service: Arc<dyn Service>) -> Self {
        let state = Arc::new(MountState::new(view));
        let targets = Arc::new(TargetResolver::new(view, service.clone(), state.known.clone()));
        let traces = service.is_tracing();
        Self { view, service, state, targets, traces }
    }

    fn call(
        &self,
        request: &Request,
        op: Op<'_>,
        respond: impl FnOnce(&MountState, Result<Answer, Refusal>) + Send + 'static,
    ) {
        self.state.count_request();
        let mut responder = FuseResponder { state: &self.state, respond: Some(respond) };
        self.service.call(self.view, caller(request), op, &mut responder);
    }

    fn read_tree<T: Default>(&self, read: impl Fn(&Tree) -> T) -> T {
        let mut result = T::default();
        self.service.with_tree(self.view, &mut |tree| result = read(tree));
        result
    }

    /// Sends a FUSE reply while the tree is locked. Without the lock, an invalidation could overtake the
    /// reply, and the kernel would cache stale data.
    fn reply_from_tree<R>(&self, reply: R, answer: impl FnOnce(&Tree, &MountState, R)) {
        let mut once = Some((reply, answer));
        self.service.with_tree(self.view, &mut |tree| {
            if let Some((reply, answer)) = once.take() {
                answer(tree, &self.state, reply);
            }
        });
    }

    /// Updates the access time of an object whose contents were read, if an update is due.
    fn update_atime(&self, request: &Request, object: Object) {
        if self.read_tree(|tree| is_access_due(tree, object)) {
            self.service.call(
                self.view,
                caller(request),
                Op::Accessed(object),
                &mut Some(Box::new(drop) as Respond),
            );
        }
    }

    /// Runs an operation and replies with the resulting directory entry.
    fn call_with_entry_reply(&self, request: &Request, parent: INodeNo, op: Op<'_>, reply: ReplyEntry) {
        self.call(request, op, move |state, result| reply_entry(state, parent, result, reply));
    }

    fn call_with_empty_reply(&self, request: &Request, op: Op<'_>, reply: ReplyEmpty) {
        self.call(request, op, move |_, result| match result {
            Ok(_) => reply.ok(),
            Err(error) => reply.error(errno(error)),
        });
    }

    /// The call reaches the service only so that it is logged.
    fn reject_sync(&self, request: &Request, ino: INodeNo, reply: ReplyEmpty) {
        self.call(request, Op::Sync(inode::object(ino.0)), move |_, _| reply.error(Errno::EINVAL));
    }

    fn forbidden(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        call: Forbidden,
        reply: ReplyEntry,
    ) {
        let op = Op::Forbidden { dir: inode::item(parent.0), name: name.as_bytes(), call };
        self.call_with_entry_reply(request, parent, op, reply);
    }
}

/// Sends the FUSE reply for one operation.
struct FuseResponder<'a, F> {
    state: &'a Arc<MountState>,
    respond: Option<F>,
}

impl<F: FnOnce(&MountState, Result<Answer, Refusal>) + Send + 'static> Responder for FuseResponder<'_, F> {
    fn respond(&mut self, result: Result<Answer, Refusal>) {
        self.respond.take().expect("a responder is used only once")(self.state, result);
    }

    fn defer(&mut self) -> Respond {
        let respond = self.respond.take().expect("a responder is used only once");
        let state = Arc::clone(self.state);
        Box::new(move |result| respond(&state, result))
    }
}

/// The state of a mount that is needed to send replies. It is shared, because some replies are sent after the
/// request handler has returned.
pub(crate) struct MountState {
    view: View,
    pub(crate) handles: Handles,
    pub(crate) known: Arc<KnownInodes>,
    pub(crate) ttl: Duration,
    /// The number of FUSE requests so far.
    pub(crate) requests: AtomicU64,
}

impl MountState {
    pub(crate) fn new(view: View) -> Self {
        Self {
            view,
            handles: Handles::default(),
            known: Arc::default(),
            ttl: time_to_live(view),
            requests: AtomicU64::new(0),
        }
    }

    pub(crate) fn count_request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    /// Converts attributes for the kernel. A debugfs file can exceed a page, so while it is open, its size is
    /// the length of its text.
    pub(crate) fn file_attr(&self, attr: &Attr) -> fuser::FileAttr {
        let mut file = type_conversion::attr(attr);
        if self.view == View::Debugfs && file.kind == fuser::FileType::RegularFile {
            file.size = self.handles.size(file.ino.0).unwrap_or(NOMINAL_SIZE);
        }
        file
    }
}

fn is_access_due(tree: &Tree, object: Object) -> bool {
    tree.attr(object).is_ok_and(|attr| attr.meta.is_access_due(type_conversion::coarse_now()))
}

fn reply_entry(state: &MountState, parent: INodeNo, result: Result<Answer, Refusal>, reply: ReplyEntry) {
    match result {
        Ok(Answer::Attr(attr)) => {
            state.known.looked_up(parent.0, &attr);
            reply.entry(&state.ttl, &state.file_attr(&attr), Generation(0));
        }
        other => reply.error(errno_or_eio(other)),
    }
}

/// Returns the errno for an operation that failed, or EIO if it returned the wrong kind of result.
fn errno_or_eio(result: Result<Answer, Refusal>) -> Errno {
    result.err().map_or(Errno::EIO, errno)
}
