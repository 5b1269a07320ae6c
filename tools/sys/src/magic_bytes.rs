//! Detects UTF-16 and compression from the first two bytes of a file.

/// Returns the decoder for UTF-16 code units if `first` looks like the start of UTF-16 text, with or without
/// a byte order mark.
pub fn byte_order(first: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match first {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

/// Returns the decompression program for a file that starts with these magic bytes.
pub fn decompressor_for(first: &[u8]) -> Option<&'static str> {
    match first {
        [0x1f, 0x8b, ..] => Some("gunzip"),
        [0x28, 0xb5, ..] => Some("unzstd"),
        [0xfd, b'7', ..] => Some("unxz"),
        [b'B', b'Z', ..] => Some("bunzip2"),
        _ => None,
    }
}
