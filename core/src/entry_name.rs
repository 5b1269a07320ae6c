//! Directory entry names, which are byte strings as in the kernel.

use alloc::sync::Arc;
use core::fmt;

use crate::error::Refusal;
use crate::escape::write_escaped;

/// A name of a directory entry: 1 to 255 bytes, no `/`, no NUL, neither `.` nor `..`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<[u8]>);

impl Name {
    /// Longest name, in bytes (`NAME_MAX`).
    pub const MAX: usize = 255;

    /// Validates a name. `.` and `..` are rejected as names that already exist.
    pub fn new(bytes: &[u8]) -> Result<Self, Refusal> {
        match bytes {
            b"" => Err(Refusal::NoSuchEntry),
            b"." | b".." => Err(Refusal::NameExists),
            _ if bytes.len() > Self::MAX => Err(Refusal::NameTooLong),
            _ if bytes.iter().any(|byte| matches!(byte, 0 | b'/')) => Err(Refusal::BadName),
            _ => Ok(Self(bytes.into())),
        }
    }

    /// A placeholder for an unknown name.
    pub fn unknown() -> Self {
        Self(b"?"[..].into())
    }

    /// Whether both names share one allocation. `true` implies that they are equal; `false` implies nothing.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl core::borrow::Borrow<[u8]> for Name {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_escaped(f, &self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn new_validates_length_and_characters() {
        assert!(Name::new(&[b'a'; 255]).is_ok());
        assert_eq!(Name::new(&[b'a'; 256]).unwrap_err(), Refusal::NameTooLong);
        assert_eq!(Name::new(b"").unwrap_err(), Refusal::NoSuchEntry);
        assert_eq!(Name::new(b"..").unwrap_err(), Refusal::NameExists);
        assert_eq!(Name::new(b"a/b").unwrap_err(), Refusal::BadName);
        assert!(Name::new(b"...").is_ok());
    }

    #[test]
    fn display_escapes_to_a_single_line() {
        let name = Name::new(b"a\nb\xffc\\\xc3\xa9").unwrap();
        assert_eq!(name.to_string(), "a\\nb\\xffc\\\\\u{e9}");
    }
}
