//! Probe operations that read directories, either completely or in steps.

use std::collections::VecDeque;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{self, CWD, Mode, OFlags, RawDir, SeekFrom};
use rustix::io;

use super::args::Args;
use super::path_ops::no_data;
use super::{Failure, OpResult, Probe, flags};
use crate::op_escaping::escape;

/// The buffer size that glibc's readdir(3) passes to getdents64(2).
const LIBC_BUFFER_SIZE: usize = 32_768;

/// A directory stream, as from opendir(3). `fetched` buffers the entries returned by the last system call.
pub(super) struct Stream {
    directory: OwnedFd,
    fetched: VecDeque<String>,
}

impl Probe {
    /// Passes unknown verbs on to `disk_verb`.
    pub(super) fn listing_verb(&mut self, verb: &str, args: &mut Args<'_>) -> OpResult {
        match verb {
            "readdir" => Ok(readdir(args)?.join(" ")),
            "readdir-only" => readdir_only(args),
            "opendir" => {
                let name = args.token()?.to_owned();
                self.streams.insert(name, Stream { directory: open(args)?, fetched: VecDeque::new() });
                Ok(String::new())
            }
            "readsome" => {
                let stream = self.streams.get_mut(args.token()?).ok_or(Failure::Invalid)?;
                let mut entries = Vec::new();
                for _ in 0..args.number::<usize>()? {
                    if stream.fetched.is_empty() {
                        stream.fetched.extend(fetch(&stream.directory, LIBC_BUFFER_SIZE)?);
                    }
                    entries.extend(stream.fetched.pop_front());
                }
                Ok(entries.join(" "))
            }
            "rewind" => {
                let stream = self.streams.get_mut(args.token()?).ok_or(Failure::Invalid)?;
                stream.fetched.clear();
                no_data(fs::seek(&stream.directory, SeekFrom::Start(0)).map(drop))
            }
            "closedir" => self.streams.remove(args.token()?).map(|_| String::new()).ok_or(Failure::Invalid),
            _ => self.disk_verb(verb, args),
        }
    }
}

fn open(args: &mut Args<'_>) -> Result<OwnedFd, Failure> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(fs::openat(CWD, args.path()?, flags, Mode::empty())?)
}

/// Returns all entries in directory order, each prefixed with the letter of its file type.
fn readdir(args: &mut Args<'_>) -> Result<Vec<String>, Failure> {
    let directory = open(args)?;
    let mut all = Vec::new();
    loop {
        let entries = fetch(&directory, LIBC_BUFFER_SIZE)?;
        if entries.is_empty() {
            return Ok(all);
        }
        all.extend(entries);
    }
}

/// Lists only the entries with the given names, in directory order. Used for directories in which the kernel
/// has more entries than uo2cb.
fn readdir_only(args: &mut Args<'_>) -> OpResult {
    let mut entries = readdir(args)?;
    let names: Vec<String> = args.rest()?.iter().map(|name| escape(name)).collect();
    entries.retain(|entry| entry.split_once(':').is_some_and(|(_, name)| names.iter().any(|n| n == name)));
    Ok(entries.join(" "))
}

/// Returns the entries from one getdents64(2) call with a buffer of `size` bytes. The result is empty at the
/// end of the directory.
pub(super) fn fetch(directory: impl AsFd, size: usize) -> io::Result<Vec<String>> {
    let mut buffer = vec![MaybeUninit::uninit(); size];
    let mut entries = RawDir::new(directory, &mut buffer);
    let mut found = Vec::new();
    while let Some(entry) = entries.next() {
        let entry = entry?;
        found.push(format!("{}:{}", flags::letter(entry.file_type()), escape(entry.file_name().to_bytes())));
        if entries.is_buffer_empty() {
            break;
        }
    }
    Ok(found)
}
