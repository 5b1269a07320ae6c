//! The user that runs the command in a test.

use super::{AS_NOBODY, can_mount, nobody_can_mount};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    /// The user that runs the tests: root or an ordinary user.
    Current,
    /// The user `nobody`. Switching to it needs root, so its tests are never in the default tier.
    Nobody,
}

impl User {
    pub fn is_root(self) -> bool {
        self == Self::Current && rustix::process::geteuid().is_root()
    }

    pub fn can_mount(self) -> bool {
        match self {
            Self::Current => can_mount(),
            Self::Nobody => nobody_can_mount("tests of the command with mounts"),
        }
    }

    /// The arguments that start a program as this user.
    pub fn prefix(self) -> &'static [&'static str] {
        match self {
            Self::Current => &[],
            Self::Nobody => &AS_NOBODY,
        }
    }
}

/// Defines two tests that call `fn NAME(user: User)`: `NAME::as_current_user` and `NAME::as_nobody`.
///
/// With `for_each_user!(NAME)`, the first test is in the default tier and the second in the host tier. With
/// `for_each_user!(NAME, ignore = "host tier: needs python3")`, both are in the given tier.
macro_rules! for_each_user {
    ($name:ident) => {
        $crate::common::for_each_user!(@define $name, [], "host tier: needs root, to switch to another user");
    };
    ($name:ident, ignore = $reason:literal) => {
        $crate::common::for_each_user!(@define $name, [#[ignore = $reason]], $reason);
    };
    (@define $name:ident, [$(#[$current:meta])?], $reason:literal) => {
        mod $name {
            #[test]
            $(#[$current])?
            fn as_current_user() {
                super::$name($crate::common::User::Current);
            }

            #[test]
            #[ignore = $reason]
            fn as_nobody() {
                super::$name($crate::common::User::Nobody);
            }
        }
    };
}
pub(crate) use for_each_user;
