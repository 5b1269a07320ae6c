//! Probe operations that start heartbeat regions and inspect them. Values that vary between runs are
//! normalized.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{self, CWD, Mode, OFlags};
use rustix::io;
use uo2cb_core::heartbeat::disk::Block;

use super::args::Args;
use super::path_ops::{contents, no_data};
use super::{Failure, OpResult, Probe, flags};
use crate::heartbeat_disks::Page;
use crate::op_escaping::escape;

/// The interval between the synthetic heartbeats written by `beats`.
const BEAT_INTERVAL: Duration = Duration::from_millis(500);
/// A slot's timestamp counts as current if it is less than this far from the wall clock. The value allows for
/// two heartbeat periods and a slow host.
const MAX_SLOT_AGE_SECS: u64 = 10;

impl Probe {
    /// Passes unknown verbs on to `background_verb`.
    pub(super) fn disk_verb(&mut self, verb: &str, args: &mut Args<'_>) -> OpResult {
        match verb {
            "dev" => dev(args),
            "cat-dev" => Ok(self.normalize_device(&contents(args)?)),
            "cat-number" => cat_number(args),
            "slot" => slot(args),
            "zero-slot" => {
                let (device, at, bytes) = open_slot(args, OFlags::WRONLY)?;
                let page = Page([0; 4096]);
                no_data(io::pwrite(&device, page.0.get(..bytes).ok_or(Failure::Invalid)?, at).map(drop))
            }
            "beats" => beats(args),
            _ => self.background_verb(verb, args),
        }
    }

    /// Normalizes the contents of a region's `dev` attribute. The name of a test disk, such as `vda\n`,
    /// becomes its name in operation lists, such as `+0`. Any other text is only escaped.
    pub(super) fn normalize_device(&self, text: &[u8]) -> String {
        let name = std::str::from_utf8(text).ok().and_then(|text| text.strip_suffix('\n'));
        let disk = name.and_then(|name| self.paths.disk_token(name));
        disk.unwrap_or_else(|| escape(text))
    }
}

/// Parses `DISK BLOCK BYTES`. Returns the disk, opened with `O_DIRECT`, and the offset and size of the slot.
fn open_slot(args: &mut Args<'_>, access: OFlags) -> Result<(OwnedFd, u64, usize), Failure> {
    let device = fs::openat(CWD, args.path()?, access | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty())?;
    let (block, bytes): (u64, usize) = (args.number()?, args.number()?);
    Ok((device, block * bytes as u64, bytes))
}

/// `dev ATTRIBUTE DEVICE FLAGS`: opens DEVICE and writes the descriptor's number to ATTRIBUTE, like `echo 7
/// 7<> DEVICE > ATTRIBUTE` in a shell. The result omits the byte count, because the number of digits varies.
fn dev(args: &mut Args<'_>) -> OpResult {
    let attribute = args.path()?;
    let device = args.path()?;
    let device = fs::openat(CWD, device, flags::open(args.token()?)?, Mode::empty())?;
    let file = fs::openat(CWD, attribute, OFlags::WRONLY | OFlags::TRUNC | OFlags::CLOEXEC, Mode::empty())?;
    let number = format!("{}\n", device.as_raw_fd());
    match io::write(&file, number.as_bytes())? {
        count if count == number.len() => Ok(String::new()),
        count => Ok(format!("short {count}")),
    }
}

/// `cat-number PATH [LIMIT]`: returns the word `number` if the file contains a number in the expected range,
/// and the file's contents otherwise. The number must be below LIMIT, or above 0 if there is no LIMIT.
fn cat_number(args: &mut Args<'_>) -> OpResult {
    let text = contents(args)?;
    let limit: Option<u64> = args.optional().map(str::parse).transpose().map_err(|_| Failure::Invalid)?;
    let digits = std::str::from_utf8(&text).ok().and_then(|text| text.strip_suffix('\n'));
    let number: Option<u64> = digits.and_then(|digits| digits.parse().ok());
    match number {
        Some(number) if limit.map_or(number > 0, |limit| number < limit) => Ok("number".to_owned()),
        _ => Ok(escape(&text)),
    }
}

/// `slot DISK BLOCK BYTES`: describes the contents of a slot.
fn slot(args: &mut Args<'_>) -> OpResult {
    let (device, at, bytes) = open_slot(args, OFlags::RDONLY)?;
    let mut page = Page([0; 4096]);
    let slot = page.0.get_mut(..bytes).ok_or(Failure::Invalid)?;
    let count = io::pread(&device, &mut *slot, at)?;
    if count != bytes {
        return Ok(format!("short {count}"));
    }
    if slot.iter().all(|byte| *byte == 0) {
        return Ok("zero".to_owned());
    }
    let found = Block::decode(slot);
    let Block { seq, node, generation, dead_ms } = found.block;
    // The padding between the fields, and everything after them.
    let rest = slot[9..12].iter().chain(&slot[28..]).all(|byte| *byte == 0);
    let label = |yes: bool, then: &'static str, no: &'static str| if yes { then } else { no };
    Ok(format!(
        "seq={} node={node} cksum={} generation={} dead_ms={dead_ms} rest={}",
        label(now().abs_diff(seq) < MAX_SLOT_AGE_SECS, "now", "other"),
        label(found.good, "good", "bad"),
        label(generation == 0, "0", "some"),
        label(rest, "0", "junk"),
    ))
}

/// `beats DISK BLOCK BYTES NODE DEAD_MS`: impersonates another node by writing a heartbeat block twice per
/// second, until it is killed.
fn beats(args: &mut Args<'_>) -> OpResult {
    let (device, at, bytes) = open_slot(args, OFlags::WRONLY)?;
    let node = args.number()?;
    let dead_ms = args.number()?;
    let mut page = Page([0; 4096]);
    loop {
        let slot = page.0.get_mut(..bytes).ok_or(Failure::Invalid)?;
        Block { seq: now(), node, generation: 1, dead_ms }.encode(slot);
        io::pwrite(&device, &*slot, at)?;
        std::thread::sleep(BEAT_INTERVAL);
    }
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
