//! The emulated kernel version, and the behaviors that differ between versions. [`HISTORY`] is the only
//! record of the changes since 6.1.

use core::fmt;
use core::str::FromStr;

use crate::kstrtox::Overflow;
use crate::tree::Order;

/// A kernel version such as `6.12.43`, or `6.12` for the newest 6.12.y. The default is 6.1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Release {
    major: u16,
    minor: u16,
    patch: u16,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct KernelBehavior {
    /// How non-strict parsing treats numbers that do not fit in 64 bits.
    pub(crate) overflow: Overflow,
    /// Whether `dead_threshold`, `block_bytes`, `blocks` and `dev` use strict number parsing, as
    /// `start_block` always does.
    pub(crate) strict: bool,
    pub(crate) order: Order,
    /// Whether a local node can be set again after `0` was written to `local`. Otherwise the cluster must be
    /// recreated first.
    pub(crate) can_set_local_again: bool,
}

const V6_1: KernelBehavior = KernelBehavior {
    overflow: Overflow::Wraps,
    strict: false,
    order: Order::NewestFirst,
    can_set_local_again: false,
};
const V6_1_191: KernelBehavior = KernelBehavior { can_set_local_again: true, ..V6_1 };
const V6_13: KernelBehavior = KernelBehavior { order: Order::NewestLast, ..V6_1 };
const V6_14: KernelBehavior = KernelBehavior { strict: true, ..V6_13 };
const V6_18_52: KernelBehavior = KernelBehavior { can_set_local_again: true, ..V6_14 };
const V7_2: KernelBehavior = KernelBehavior { overflow: Overflow::Saturates, ..V6_14 };
const V7_2_6: KernelBehavior = KernelBehavior { can_set_local_again: true, ..V7_2 };

/// The kernel's behavior by release, oldest first. Each entry applies until the next one. A backport needs
/// two entries: one for the stable release that got the change (6.1.191), and one that restores the old
/// behavior for the next series (6.2.0).
const HISTORY: &[(Release, KernelBehavior)] = &[
    (Release::new(6, 1, 0), V6_1),
    (Release::new(6, 1, 191), V6_1_191),
    (Release::new(6, 2, 0), V6_1),
    (Release::new(6, 6, 160), V6_1_191),
    (Release::new(6, 7, 0), V6_1),
    (Release::new(6, 12, 110), V6_1_191),
    (Release::new(6, 13, 0), V6_13),
    (Release::new(6, 14, 0), V6_14),
    (Release::new(6, 18, 52), V6_18_52),
    (Release::new(6, 19, 0), V6_14),
    (Release::new(7, 2, 0), V7_2),
    (Release::new(7, 2, 6), V7_2_6),
];

/// The last known minor version of each major version.
const LAST_MINOR_VERSIONS: [(u16, u16); 2] = [(6, 19), (7, 3)];

impl Release {
    const FIRST: Self = Self::newest_of(6, 1);
    const NEWEST: Self = Self::newest_of(LAST_MINOR_VERSIONS[1].0, LAST_MINOR_VERSIONS[1].1);

    const fn new(major: u16, minor: u16, patch: u16) -> Self {
        Self { major, minor, patch }
    }

    /// The newest release of a series, represented by a patch level that no real kernel has.
    const fn newest_of(major: u16, minor: u16) -> Self {
        Self::new(major, minor, u16::MAX)
    }

    fn is_known(self) -> bool {
        let series = (self.major, self.minor);
        series >= (Self::FIRST.major, Self::FIRST.minor)
            && LAST_MINOR_VERSIONS.iter().any(|(major, last)| *major == self.major && self.minor <= *last)
    }

    /// The order in which this kernel lists configfs directories.
    pub fn order(self) -> Order {
        self.behavior().order
    }

    pub(crate) fn behavior(self) -> KernelBehavior {
        HISTORY.iter().rev().find(|(since, _)| *since <= self).map_or(V6_1, |(_, behavior)| *behavior)
    }
}

impl Default for Release {
    fn default() -> Self {
        Self::FIRST
    }
}

impl Default for KernelBehavior {
    fn default() -> Self {
        Release::default().behavior()
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)?;
        if self.patch == u16::MAX { Ok(()) } else { write!(f, ".{}", self.patch) }
    }
}

/// The text is not the version of a known kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnknownRelease;

impl fmt::Display for UnknownRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "expected a kernel version from {} to {}, optionally with a patch level such as 6.1.176",
            Release::FIRST,
            Release::NEWEST
        )
    }
}

impl core::error::Error for UnknownRelease {}

impl FromStr for Release {
    type Err = UnknownRelease;

    fn from_str(text: &str) -> Result<Self, UnknownRelease> {
        let (major, rest) = text.split_once('.').ok_or(UnknownRelease)?;
        let major = parse_component(major)?;
        let release = match rest.split_once('.') {
            None => Self::newest_of(major, parse_component(rest)?),
            Some((minor, patch)) => Self::new(major, parse_component(minor)?, parse_component(patch)?),
        };

        if release.is_known() { Ok(release) } else { Err(UnknownRelease) }
    }
}

/// Parses one number of a version. `u16::MAX` is reserved for [`Release::newest_of`].
fn parse_component(digits: &str) -> Result<u16, UnknownRelease> {
    // `parse` alone would accept a leading `+`.
    let all_digits = digits.bytes().all(|byte| byte.is_ascii_digit());
    match digits.parse() {
        Ok(number) if all_digits && number < u16::MAX => Ok(number),
        _ => Err(UnknownRelease),
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    fn behavior(text: &str) -> KernelBehavior {
        text.parse::<Release>().unwrap().behavior()
    }

    #[test]
    fn each_release_maps_to_its_behavior() {
        for (release, wanted) in [
            ("6.1.190", V6_1),
            ("6.1.191", V6_1_191),
            ("6.1", V6_1_191),
            ("6.2", V6_1),
            ("6.6.159", V6_1),
            ("6.6", V6_1_191),
            ("6.7", V6_1),
            ("6.12.109", V6_1),
            ("6.12", V6_1_191),
            ("6.13.0", V6_13),
            ("6.18.51", V6_14),
            ("6.18", V6_18_52),
            ("7.1", V6_14),
            ("7.2.0", V7_2),
            ("7.2.6", V7_2_6),
            ("7.3.4", V7_2_6),
        ] {
            assert_eq!(behavior(release), wanted, "{release}");
        }

        assert_eq!(Release::default().to_string(), "6.1");
        assert_eq!(KernelBehavior::default(), V6_1_191);
        assert!(HISTORY.is_sorted_by(|(one, _), (next, _)| one < next));
    }

    #[test]
    fn only_known_releases_parse() {
        for text in ["6.1", "6.1.176", "6.19", "7.0", "7.3.4"] {
            assert_eq!(text.parse::<Release>().unwrap().to_string(), text);
        }
        let unknown = ["6.0", "6.20", "7.4", "8.0", "5.10", "6.1.65535"];
        let malformed = ["", "7", "6.1.", "6.1.0-59-amd64", "6.1.1.1", "+6.1", " 6.1"];
        for text in unknown.into_iter().chain(malformed) {
            assert_eq!(text.parse::<Release>(), Err(UnknownRelease), "{text}");
        }
        assert_eq!(
            UnknownRelease.to_string(),
            "expected a kernel version from 6.1 to 7.3, optionally with a patch level such as 6.1.176"
        );
    }
}
