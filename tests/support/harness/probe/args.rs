//! Parses the arguments of an operation, one at a time.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::str::Split;

use rustix::fs::Mode;

use super::{BasePaths, Failure};
use crate::op_escaping::unescape;

pub(super) struct Args<'a> {
    tokens: Split<'a, char>,
    paths: &'a BasePaths,
}

impl<'a> Args<'a> {
    pub(super) fn new(tokens: Split<'a, char>, paths: &'a BasePaths) -> Self {
        Self { tokens, paths }
    }

    /// The next argument, without unescaping.
    pub(super) fn token(&mut self) -> Result<&'a str, Failure> {
        self.tokens.next().ok_or(Failure::Invalid)
    }

    pub(super) fn optional(&mut self) -> Option<&'a str> {
        self.tokens.next()
    }

    pub(super) fn bytes(&mut self) -> Result<Vec<u8>, Failure> {
        unescape(self.token()?).ok_or(Failure::Invalid)
    }

    /// Parses the next argument as a path. Expands a leading `@`, `^`, `~` or `+N` to the matching path in
    /// `BasePaths`.
    pub(super) fn path(&mut self) -> Result<OsString, Failure> {
        let token = self.token()?;
        let (base, rest) = match token.as_bytes().first() {
            Some(b'@') => (Some(&self.paths.root), &token[1..]),
            Some(b'^') => (Some(&self.paths.scratch), &token[1..]),
            Some(b'~') => (Some(&self.paths.debugfs), &token[1..]),
            Some(b'+') => return self.paths.disk(token).map(Into::into).ok_or(Failure::Invalid),
            _ => (None, token),
        };
        let mut path = base.map_or_else(Vec::new, |base| base.as_os_str().as_bytes().to_vec());
        if base.is_none() || !rest.is_empty() {
            path.extend(unescape(rest).ok_or(Failure::Invalid)?);
        }
        Ok(OsString::from_vec(path))
    }

    pub(super) fn number<T: std::str::FromStr>(&mut self) -> Result<T, Failure> {
        self.token()?.parse().map_err(|_| Failure::Invalid)
    }

    /// The next argument as octal permission bits, or `default` if there is none.
    pub(super) fn mode(&mut self, default: u32) -> Result<Mode, Failure> {
        let mode = self.optional().map_or(Ok(default), |word| u32::from_str_radix(word, 8));
        mode.map(Mode::from_raw_mode).map_err(|_| Failure::Invalid)
    }

    pub(super) fn rest(&mut self) -> Result<Vec<Vec<u8>>, Failure> {
        self.tokens.by_ref().map(|word| unescape(word).ok_or(Failure::Invalid)).collect()
    }
}
