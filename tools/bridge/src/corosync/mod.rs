//! Corosync client: one connection per process group, one for quorum, and the node list.
//!
//! The library callbacks only append events to a thread-local queue, which the dispatching thread drains
//! afterwards.

mod ffi;
mod node_list;

use std::cell::RefCell;
use std::ffi::{c_int, c_void};
use std::os::fd::{BorrowedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use uo2cb_sys::error::CommandError;
use uo2cb_sys::hang_detection::run_with_timeout;

use self::ffi::{
    CPG_MAX_NAME_LENGTH, CS_ERR_TRY_AGAIN, CS_OK, Cpg, CpgModel, GroupMember, GroupName, Quorum, QuorumModel,
    RingId, call_with_retry,
};
pub(super) use self::node_list::NodeList;
use super::daemon_keepalive::BlockingCallGuard;
use crate::membership::{Departure, Input, Member, QuorumReport, Ring};

const CS_DISPATCH_ALL: c_int = 2;
/// Requests a callback with the current quorum state.
const CS_TRACK_CURRENT: u32 = 1;
/// Requests a callback for each change of the quorum state.
const CS_TRACK_CHANGES: u32 = 2;
const CPG_REASON_LEAVE: u32 = 2;
const CPG_REASON_NODEDOWN: u32 = 3;
const CPG_REASON_NODEUP: u32 = 4;
/// Agreed ordering: all members receive the messages in the same order.
const CPG_TYPE_AGREED: c_int = 2;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(12);

pub(super) enum CorosyncEvent {
    /// A message in the group with this connection handle.
    Message(u64, Member, Vec<u8>),
    /// A membership change in the group with this connection handle.
    Group(u64, Input),
    /// A new ring and its member nodes, for the group with this connection handle.
    Ring(u64, Ring, Vec<u32>),
    Quorum(QuorumReport),
}

thread_local! {
    static PENDING_EVENTS: RefCell<Vec<CorosyncEvent>> = const { RefCell::new(Vec::new()) };
    /// The nodes that have entered the ring since the last report of its quorum.
    static ARRIVED_NODES: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
}

fn push_event(event: CorosyncEvent) {
    PENDING_EVENTS.with_borrow_mut(|all| all.push(event));
}

/// The connection to the quorum service, and the entry point for joining groups. Must be used by one thread
/// only.
pub(super) struct Corosync {
    cpg: Arc<Cpg>,
    quorum: Quorum,
    handle: u64,
    descriptor: RawFd,
}

impl Corosync {
    /// Applies a timeout, because the libraries block forever if Corosync does not respond.
    pub(super) fn connect() -> Result<(Self, NodeList), CommandError> {
        let connect = || Self::open().and_then(|corosync| Ok((corosync, NodeList::load()?)));
        run_with_timeout(CONNECT_TIMEOUT, connect).unwrap_or_else(|| {
            let seconds = CONNECT_TIMEOUT.as_secs();
            Err(CommandError::new(format!("Corosync is running but did not respond within {seconds} s")))
        })
    }

    fn open() -> Result<Self, CommandError> {
        let cpg = Arc::new(Cpg::load()?);
        let quorum = Quorum::load()?;

        let mut handle = 0;
        let mut kind = 0;
        let mut descriptor = 0;
        let mut model = QuorumModel { model: 1, quorum: Some(on_quorum_change), nodes: Some(on_node_change) };
        // SAFETY: all pointers are to live values of the declared types; the library copies the model.
        call_with_retry("quorum", || unsafe {
            (quorum.initialize)(&raw mut handle, 1, &raw mut model, &raw mut kind, std::ptr::null_mut())
        })?;
        // SAFETY: the handle is open, and the pointer is to a live value.
        call_with_retry("quorum", || unsafe { (quorum.fd_get)(handle, &raw mut descriptor) })?;
        if kind == 0 {
            return Err(CommandError::new(
                "Corosync has no quorum provider; set `provider: corosync_votequorum` in the quorum section \
                 of corosync.conf",
            ));
        }

        // SAFETY: the handle is open.
        call_with_retry("quorum", || unsafe { (quorum.track)(handle, CS_TRACK_CURRENT | CS_TRACK_CHANGES) })?;
        Ok(Self { cpg, quorum, handle, descriptor })
    }

    /// Joins a process group, unless `check` rejects the local Corosync node ID. The returned connection has
    /// a [`handle`](GroupConnection::handle), which identifies the group in its events.
    pub(super) fn join(
        &self,
        group: &str,
        check: impl FnOnce(u32) -> Result<(), CommandError>,
    ) -> Result<GroupConnection, CommandError> {
        let mut name = GroupName { length: group.len() as u32, value: [0; CPG_MAX_NAME_LENGTH] };
        let too_long = || CommandError::new("the region name is too long");
        name.value.get_mut(..group.len()).ok_or_else(too_long)?.copy_from_slice(group.as_bytes());

        let mut model = CpgModel {
            model: 1,
            deliver: Some(on_message),
            change: Some(on_membership_change),
            totem: Some(on_ring_change),
            flags: 1,
        };
        let cpg = Arc::clone(&self.cpg);
        let mut handle = 0;
        let mut descriptor = 0;
        let mut node = 0;
        // SAFETY: all pointers are to live values of the declared types; the library copies the model.
        call_with_retry("cpg", || unsafe {
            (cpg.initialize)(&raw mut handle, 1, &raw mut model, std::ptr::null_mut())
        })?;
        let mut connection = GroupConnection { cpg, name, handle, node, descriptor };

        let cpg = &connection.cpg;
        // SAFETY: the handle is open, and the pointer is to a live value.
        call_with_retry("cpg", || unsafe { (cpg.fd_get)(handle, &raw mut descriptor) })?;
        // SAFETY: the handle is open, and the pointer is to a live value.
        call_with_retry("cpg", || unsafe { (cpg.local_get)(handle, &raw mut node) })?;
        check(node)?;

        // SAFETY: the handle is open, and the pointer is to a live value.
        call_with_retry("cpg", || unsafe { (cpg.join)(handle, &raw const connection.name) })?;
        connection.node = node;
        connection.descriptor = descriptor;
        Ok(connection)
    }

    pub(super) fn dispatch(&self) -> Result<(), CommandError> {
        // SAFETY: the handle is open.
        check_dispatch_result(unsafe { (self.quorum.dispatch)(self.handle, CS_DISPATCH_ALL) })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the library keeps the descriptor open as long as the handle is open.
        unsafe { BorrowedFd::borrow_raw(self.descriptor) }
    }

    pub(super) fn take_events() -> Vec<CorosyncEvent> {
        PENDING_EVENTS.take()
    }
}

impl Drop for Corosync {
    fn drop(&mut self) {
        // SAFETY: the handle is open, and not used after this.
        unsafe { (self.quorum.finalize)(self.handle) };
    }
}

/// Membership in a process group. If this is dropped without [`leave`](Connection::leave), the other members see a
/// process failure.
pub(super) struct GroupConnection {
    cpg: Arc<Cpg>,
    name: GroupName,
    pub(super) handle: u64,
    /// The Corosync node ID of the local node.
    pub(super) node: u32,
    descriptor: RawFd,
}

/// What a region needs from its process group. Tests implement this without Corosync.
pub(super) trait Connection {
    /// Identifies the connection in a [`CorosyncEvent`].
    fn handle(&self) -> u64;

    fn local_member(&self) -> Member;

    fn fd(&self) -> BorrowedFd<'_>;

    fn dispatch(&self) -> Result<(), CommandError>;

    /// Returns false if Corosync is busy and the message must be sent again.
    fn send(&self, bytes: &[u8]) -> bool;

    /// Starts leaving the process group cleanly, so that the other members see no failure. The leave is complete when
    /// this connection receives it as a membership change. Returns false if Corosync is busy and the call must be
    /// repeated.
    fn leave(&self) -> Result<bool, CommandError>;
}

impl Connection for GroupConnection {
    fn handle(&self) -> u64 {
        self.handle
    }

    fn local_member(&self) -> Member {
        Member { node: self.node, pid: std::process::id() }
    }

    fn fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the library keeps the descriptor open as long as the handle is open.
        unsafe { BorrowedFd::borrow_raw(self.descriptor) }
    }

    fn dispatch(&self) -> Result<(), CommandError> {
        // SAFETY: the handle is open.
        check_dispatch_result(unsafe { (self.cpg.dispatch)(self.handle, CS_DISPATCH_ALL) })
    }

    fn send(&self, bytes: &[u8]) -> bool {
        let iov = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
        // SAFETY: the handle is open; the bytes are only read, and copied before this returns.
        let sent = unsafe { (self.cpg.send)(self.handle, CPG_TYPE_AGREED, &raw const iov, 1) };
        // Any other error occurs again in the next `dispatch` call, and is handled there.
        sent != CS_ERR_TRY_AGAIN
    }

    fn leave(&self) -> Result<bool, CommandError> {
        let _guard = BlockingCallGuard::new();
        // SAFETY: the handle is open, and the pointer is to the name of the joined group.
        match unsafe { (self.cpg.leave)(self.handle, &raw const self.name) } {
            CS_OK => Ok(true),
            CS_ERR_TRY_AGAIN => Ok(false),
            other => Err(CommandError::new(format!("cpg_leave has failed (error {other})"))),
        }
    }
}

impl Drop for GroupConnection {
    fn drop(&mut self) {
        let _guard = BlockingCallGuard::new();
        // SAFETY: the handle is open, and not used after this.
        unsafe { (self.cpg.finalize)(self.handle) };
    }
}

fn check_dispatch_result(result: c_int) -> Result<(), CommandError> {
    match result {
        CS_OK | CS_ERR_TRY_AGAIN => Ok(()),
        other => Err(CommandError::new(format!("lost the connection to Corosync (error {other})"))),
    }
}

/// Converts an array that the library passes to a callback into a slice.
///
/// # Safety
/// `first` must point to `count` elements. If `count` is 0, it may be any pointer.
unsafe fn slice_from_raw<'a, T>(first: *const T, count: usize) -> &'a [T] {
    if count == 0 || first.is_null() {
        return &[];
    }
    // SAFETY: the caller guarantees that `first` points to `count` elements.
    unsafe { std::slice::from_raw_parts(first, count) }
}

fn ring(id: RingId) -> Ring {
    Ring { node: id.node, seq: id.seq }
}

extern "C" fn on_message(
    handle: u64,
    _: *const GroupName,
    node: u32,
    pid: u32,
    message: *mut c_void,
    length: usize,
) {
    // SAFETY: the library passes a valid message pointer and its length.
    let bytes = unsafe { slice_from_raw(message.cast::<u8>(), length) };
    push_event(CorosyncEvent::Message(handle, Member { node, pid }, bytes.to_vec()));
}

#[allow(clippy::too_many_arguments)]
extern "C" fn on_membership_change(
    handle: u64,
    _: *const GroupName,
    members: *const GroupMember,
    member_count: usize,
    left: *const GroupMember,
    left_count: usize,
    joined: *const GroupMember,
    joined_count: usize,
) {
    // SAFETY: the library passes each array with its length.
    let [members, left, joined] = [(members, member_count), (left, left_count), (joined, joined_count)]
        .map(|(first, count)| unsafe { slice_from_raw(first, count) });

    let member = |address: &GroupMember| Member { node: address.node, pid: address.pid };
    let departure = |address: &GroupMember| match address.reason {
        CPG_REASON_LEAVE => Departure::Left,
        CPG_REASON_NODEDOWN => Departure::NodeDown,
        _ => Departure::Died,
    };
    let input = Input::Members {
        members: members.iter().map(member).collect(),
        left: left.iter().map(|address| (member(address), departure(address))).collect(),
        joined: joined.iter().map(|address| (member(address), address.reason == CPG_REASON_NODEUP)).collect(),
    };
    push_event(CorosyncEvent::Group(handle, input));
}

extern "C" fn on_ring_change(handle: u64, id: RingId, count: u32, nodes: *const u32) {
    // SAFETY: the library passes the array with its length.
    let nodes = unsafe { slice_from_raw(nodes, count as usize) };
    push_event(CorosyncEvent::Ring(handle, ring(id), nodes.to_vec()));
}

/// Only this callback names a node that has left the ring and returned in one step, if that node has no bridge.
extern "C" fn on_node_change(
    _: u64,
    _: RingId,
    _: u32,
    _: *const u32,
    count: u32,
    joined: *const u32,
    _: u32,
    _: *const u32,
) {
    // SAFETY: the library passes the array with its length.
    let joined = unsafe { slice_from_raw(joined, count as usize) };
    ARRIVED_NODES.with_borrow_mut(|nodes| nodes.extend(joined));
}

extern "C" fn on_quorum_change(_: u64, quorate: u32, id: RingId, count: u32, nodes: *const u32) {
    // SAFETY: the library passes the array with its length.
    let nodes = unsafe { slice_from_raw(nodes, count as usize) }.to_vec();
    let arrived = ARRIVED_NODES.take();
    push_event(CorosyncEvent::Quorum(QuorumReport {
        ring: ring(id),
        is_quorate: quorate != 0,
        nodes,
        arrived,
    }));
}
