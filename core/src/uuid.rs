//! The UUID of an ocfs2 volume.

use core::fmt;
use core::str::FromStr;

const DASH_OFFSETS: [usize; 4] = [8, 13, 18, 23];

/// The UUID of a volume. It is displayed as 32 uppercase hex digits, which is how ocfs2's tools name the
/// volume's heartbeat region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Uuid(pub [u8; 16]);

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02X}"))
    }
}

impl FromStr for Uuid {
    type Err = ();

    /// Accepts hex digits in either case, optionally with dashes as blkid prints them.
    fn from_str(text: &str) -> Result<Self, ()> {
        let dashed = text.len() == 36;
        let is_digit = |(at, char): &(usize, char)| !(dashed && *char == '-' && DASH_OFFSETS.contains(at));
        let mut digits = text.char_indices().filter(is_digit);
        let mut digit = || digits.next().and_then(|(_, char)| char.to_digit(16)).ok_or(());
        let mut uuid = [0; 16];
        for byte in &mut uuid {
            *byte = (digit()? * 16 + digit()?) as u8;
        }
        if digits.next().is_none() { Ok(Self(uuid)) } else { Err(()) }
    }
}
