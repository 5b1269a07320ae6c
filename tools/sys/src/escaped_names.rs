//! Displays and matches the names of nodes and regions. In a status, these names are escaped.

use uo2cb_core::{escape_bytes, unescape_bytes};

/// Escapes a name from the command line for use in a message. A name that is already escaped is not escaped a
/// second time.
pub fn display_name(name: &str) -> String {
    escape_bytes(&unescape_bytes(name))
}

/// Returns whether `listed`, an escaped name from a status, matches `wanted`. `wanted` may be the raw name,
/// or the escaped form that a user copied from the status.
pub fn name_matches(listed: &str, wanted: &str) -> bool {
    listed == escape_bytes(wanted.as_bytes()) || listed == wanted
}

/// Finds the item called `wanted`. The items' names are escaped, as in a status. `wanted` is first treated as
/// a raw name, and then as an escaped one.
pub fn find_by_name<'a, T>(all: &'a [T], name: fn(&T) -> &str, wanted: &str) -> Option<&'a T> {
    let exactly = escape_bytes(wanted.as_bytes());
    all.iter().find(|one| name(one) == exactly).or_else(|| all.iter().find(|one| name(one) == wanted))
}
