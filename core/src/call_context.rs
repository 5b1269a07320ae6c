//! The context that the state machines receive with each file system call.

use crate::ids::{Caller, RequestId};
use crate::time::Now;

/// The time, caller and request id of a file system call on configfs, sysfs or debugfs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Call {
    /// The time of the call.
    pub now: Now,
    /// The process that made the call.
    pub caller: Caller,
    /// The id of the request.
    pub request: RequestId,
}

impl Call {
    /// The context for work that has no caller, such as a timer expiry or a disk I/O completion.
    pub(crate) fn internal(now: Now) -> Self {
        Self { now, caller: Caller::default(), request: RequestId(u64::MAX) }
    }
}
