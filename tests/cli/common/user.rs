//! The user that runs the command in a test.

use super::{AS_NOBODY, require_fuse, require_fuse_for_nobody};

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

    pub fn require_fuse(self) {
        match self {
            Self::Current => require_fuse(),
            Self::Nobody => require_fuse_for_nobody(),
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
/// With `for_each_user!(NAME, needs(Fuse))`, the first test is in the default tier and the second in the host tier. With
/// `for_each_user!(NAME, ignore = "host tier: needs python3")`, both are in the given tier.
macro_rules! for_each_user {
    ($name:ident $(, needs $needs:tt)?) => {
        $crate::common::for_each_user!(@define $name, [$(#[needs $needs])?], "host tier: needs root, to switch to another user");
    };
    ($name:ident, ignore = $reason:literal) => {
        $crate::common::for_each_user!(@define $name, [#[ignore = $reason]], $reason);
    };
    (@define $name:ident, [$(#[$current:meta])?], $reason:literal) => {
        mod $name {
            $(#[$current])?
            #[test]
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
