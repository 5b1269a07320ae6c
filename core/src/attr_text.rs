//! Helpers for formatting and parsing attribute values.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::{self, Display, Write};

/// Appends `value` and a newline.
pub(crate) fn line(out: &mut Vec<u8>, value: impl Display) {
    struct Bytes<'a>(&'a mut Vec<u8>);
    impl Write for Bytes<'_> {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            self.0.extend_from_slice(text.as_bytes());
            Ok(())
        }
    }

    // Writing to a `Vec` cannot fail.
    let _ = writeln!(Bytes(out), "{value}");
}

/// Removes one trailing newline, if there is one.
pub(crate) fn chomp(data: &[u8]) -> &[u8] {
    data.strip_suffix(b"\n").unwrap_or(data)
}

/// Returns a message such as "missing a and b". Each attribute is given as its name and whether it is
/// missing.
pub(crate) fn list_missing(attributes: [(&str, bool); 3]) -> String {
    let names: Vec<_> = attributes.iter().filter_map(|&(name, missing)| missing.then_some(name)).collect();
    match &names[..] {
        [first, middle, last] => format!("missing {first}, {middle} and {last}"),
        few => format!("missing {}", few.join(" and ")),
    }
}
