//! The lab that these tests run their commands in.

use crate::common::User;
use crate::common::labs::Labs;

pub(super) fn lab() -> Labs {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --mode user --nodes 2");
    labs
}
