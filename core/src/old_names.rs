//! The released names of items that have been renamed. Each module of this crate re-exports its group.

pub(crate) mod root {
    pub use crate::{
        FenceDeadlines as Good, escape_bytes as printable, escape_control_chars as visible,
        escape_control_chars_json as visible_json, unescape_bytes as unprintable,
    };
}

pub(crate) mod heartbeat {
    pub use crate::heartbeat::{EventScope as Telling, kernel_mirror as played};
}

pub(crate) mod disk {
    pub use crate::heartbeat::disk::{LeaveReason as Left, OwnSlotCheck as Own};
}

pub(crate) mod kernel_mirror {
    pub use crate::heartbeat::kernel_mirror::SyntheticHeartbeat as Played;
}

pub(crate) mod judge {
    pub use crate::judge::{
        Checker as Judge, LivenessGoal as Aim, UnmetCondition as Lack, Violation as Breach,
    };
}

pub(crate) mod service {
    pub use crate::judge::service::{Checker as Judge, Violation as Breach};
}

pub(crate) mod membership {
    pub use crate::membership::ReportedLink as Seen;
}

pub(crate) mod net {
    pub use crate::net::RejectReason as Stranger;
}

pub(crate) mod quorum {
    pub use crate::quorum::HoldReason as Held;
}

pub(crate) mod tree {
    pub use crate::tree::NewDirectory as Made;
}

#[doc(hidden)]
impl crate::tree::Op<'_> {
    pub fn looks(&self) -> bool {
        self.is_lookup()
    }
}
