//! Tells whether an incarnation belongs to an earlier boot of its node.
//!
//! Each incarnation number contains a part of the node's boot ID. Any bridge that knows the number can thus compare it
//! with the boot that the node reports now, even if it has never seen the earlier one.

use serde::{Deserialize, Serialize};

use super::Incarnation;

/// The upper 16 bits of a number that contains a boot. Other numbers are random, and prove nothing.
const TAG: u64 = 0xb007;

/// 16 bits of a boot ID. If two boots have the same value, the node is merely fenced.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Boot(pub u16);

impl Boot {
    /// Makes the number of an incarnation in this boot.
    pub fn incarnation_number(self, random: u32) -> u64 {
        TAG << 48 | u64::from(self.0) << 32 | u64::from(random)
    }
}

impl Incarnation {
    fn boot(self) -> Option<Boot> {
        (self.number >> 48 == TAG).then_some(Boot((self.number >> 32) as u16))
    }

    /// Whether this incarnation is known to belong to another boot than `boot`.
    pub(super) fn is_outside(self, boot: Boot) -> bool {
        self.boot().is_some_and(|own| own != boot)
    }
}
