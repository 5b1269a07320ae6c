//! The lab that these tests run their commands in.

use crate::common::User;
use crate::common::labs::Labs;

pub(super) fn lab() -> Option<Labs> {
    let labs = Labs::with_namespaces(User::Current)?;
    labs.ok("lab up --mode user --nodes 2");
    Some(labs)
}
