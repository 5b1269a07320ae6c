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
        for byte in self.0 {
            write!(f, "{byte:02X}")?;
        }
        Ok(())
    }
}

impl FromStr for Uuid {
    type Err = ();

    /// Accepts hex digits in either case, optionally with dashes as blkid prints them.
    fn from_str(text: &str) -> Result<Self, ()> {
        let has_dashes = text.len() == 36;
        let is_separator = |at, ch| has_dashes && ch == '-' && DASH_OFFSETS.contains(&at);
        let mut digits =
            text.char_indices().filter(|&(at, ch)| !is_separator(at, ch)).map(|(_, ch)| ch.to_digit(16));

        let mut uuid = [0; 16];
        for byte in &mut uuid {
            let high = digits.next().flatten().ok_or(())?;
            let low = digits.next().flatten().ok_or(())?;
            *byte = (high * 16 + low) as u8;
        }

        if digits.next().is_some() {
            return Err(());
        }
        Ok(Self(uuid))
    }
}
