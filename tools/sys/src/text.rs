//! Converts the bytes of a user's file to text. A file is UTF-8, unless a byte order mark says that it is UTF-16.

use std::borrow::Cow;
use std::io::Read;

use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytes;

/// The encoding that a byte order mark declares.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ByteOrderMark {
    /// UTF-8.
    Utf8,
    /// UTF-16 in either byte order.
    Utf16,
}

impl ByteOrderMark {
    /// Returns the mark at the start of `bytes`, for a warning that other programs cannot read the file.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        Encoding::for_bom(bytes).map(|(encoding, _)| if encoding == UTF_8 { Self::Utf8 } else { Self::Utf16 })
    }
}

/// Decodes a file, without its byte order mark. Invalid bytes become U+FFFD, so they are harmless in a comment.
/// The caller must reject that character in a value.
pub fn decode(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Like [`decode`], for a stream. If the stream has no byte order mark, invalid bytes are passed on unchanged.
pub fn decode_stream(input: impl Read) -> impl Read {
    DecodeReaderBytes::new(input)
}
