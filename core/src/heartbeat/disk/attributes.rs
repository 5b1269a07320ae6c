//! The configfs attributes of `heartbeat/` and of its regions, and the parsers for their values.

use crate::attr_text::chomp;
use crate::error::Refusal;
use crate::kernel_version::KernelBehavior;
use crate::kstrtox;
use crate::tree::{Attribute, ItemType, files};

files! {
    pub(super) enum GroupFile {
        DeadThreshold = Attribute::read_write("dead_threshold"),
        Mode = Attribute::read_write("mode"),
    }
}

files! {
    pub(super) enum RegionFile {
        BlockBytes = Attribute::read_write("block_bytes"),
        StartBlock = Attribute::read_write("start_block"),
        Blocks = Attribute::read_write("blocks"),
        Dev = Attribute::blocking("dev"),
        Pid = Attribute::read_only("pid"),
    }
}

pub(super) static GROUP: ItemType =
    ItemType { name: "heartbeat group", makes: true, links: false, attributes: GroupFile::ATTRIBUTES };

pub(super) static REGION: ItemType =
    ItemType { name: "region", makes: false, links: false, attributes: RegionFile::ATTRIBUTES };

/// The heartbeat mode. In local mode a consumer relies only on the region that it holds. In global mode every
/// consumer relies on all regions together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Local,
    Global,
}

impl Mode {
    const ALL: [Self; 2] = [Self::Local, Self::Global];

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Global => "global",
        }
    }

    /// Accepts any non-empty prefix of a mode name, ignoring case. If the value is terminated by a NUL byte,
    /// the whole name is required.
    pub(super) fn parse(data: &[u8]) -> Result<Self, Refusal> {
        let input = chomp(data);
        let matches_input = |mode: &Self| {
            let name = mode.as_str().as_bytes();
            match input.iter().position(|byte| *byte == 0) {
                Some(end) => input[..end].eq_ignore_ascii_case(name),
                None => name.get(..input.len()).is_some_and(|head| head.eq_ignore_ascii_case(input)),
            }
        };
        if input.is_empty() {
            return Err(Refusal::BadDiskMode);
        }
        Self::ALL.into_iter().find(matches_input).ok_or(Refusal::BadDiskMode)
    }
}

pub(super) fn dead_threshold(data: &[u8], kernel: KernelBehavior) -> Result<u32, Refusal> {
    let threshold = if kernel.strict {
        kstrtox::strict_decimal(data)
            .map_err(|error| error.to_refusal(Refusal::NotDecimal, Refusal::ThresholdRange))?
    } else {
        kstrtox::decimal(data, kernel.overflow)?
    };
    // The kernel keeps the lower 32 bits.
    Ok(threshold as u32)
}

pub(super) fn start_block(data: &[u8]) -> Result<u64, Refusal> {
    kstrtox::strict(data).map_err(|_| Refusal::NotStrictNumber)
}

/// Parses a number in the syntax of `block_bytes`, `blocks` and `dev`. `range` is the error for a value that
/// does not fit in 64 bits.
fn parse_number(data: &[u8], kernel: KernelBehavior, range: Refusal) -> Result<u64, Refusal> {
    if kernel.strict {
        kstrtox::strict(data).map_err(|error| error.to_refusal(Refusal::NotStrictNumber, range))
    } else {
        kstrtox::unsigned(data, kernel.overflow)
    }
}

pub(super) fn block_bytes(data: &[u8], kernel: KernelBehavior) -> Result<u32, Refusal> {
    let bytes = parse_number(data, kernel, Refusal::BlockBytesRange)?;
    let bytes = u32::try_from(bytes).ok().filter(|bytes| (512..=4096).contains(bytes));
    let bytes = bytes.ok_or(Refusal::BlockBytesRange)?;
    if bytes.is_power_of_two() { Ok(bytes) } else { Err(Refusal::NotAPowerOfTwo) }
}

pub(super) fn blocks(data: &[u8], kernel: KernelBehavior) -> Result<u32, Refusal> {
    let blocks = parse_number(data, kernel, Refusal::BlocksRange)?;
    u32::try_from(blocks).ok().filter(|blocks| (1..=255).contains(blocks)).ok_or(Refusal::BlocksRange)
}

/// Parses the file descriptor number written to `dev`. Unlike the other attributes, `dev` is parsed as a
/// signed number (`simple_strtol`, `kstrtol`).
pub(super) fn descriptor(data: &[u8], kernel: KernelBehavior) -> Result<i32, Refusal> {
    // A path is the usual mistake, so a syntax error also asks for a descriptor.
    let parse = |digits| parse_number(digits, kernel, Refusal::BadDescriptor).or(Err(Refusal::BadDescriptor));
    let number = match data.strip_prefix(b"-") {
        // Strict parsing rejects a `+` after the minus sign. Strict parsing also does not wrap negative
        // numbers around, so `-0` is the only valid descriptor with a minus sign.
        Some([b'+', ..]) if kernel.strict => return Err(Refusal::BadDescriptor),
        Some(digits) if kernel.strict => parse(digits)?.checked_neg().ok_or(Refusal::BadDescriptor)?,
        Some(digits) => parse(digits)?.wrapping_neg(),
        None => parse(data)?,
    };
    i32::try_from(number).map_err(|_| Refusal::BadDescriptor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mode_accepts_any_prefix_ignoring_case() {
        for (text, mode) in [
            (&b"g"[..], Mode::Global),
            (b"l\n", Mode::Local),
            (b"glo\n", Mode::Global),
            (b"GLOBAL", Mode::Global),
            (b"Local\n", Mode::Local),
            (b"local\0x", Mode::Local),
        ] {
            assert_eq!(Mode::parse(text), Ok(mode), "{text:?}");
        }
        for text in [&b"\n"[..], b"", b"globalx", b"global ", b"global\n\n", b"0", b"\0", b"loc\0"] {
            assert_eq!(Mode::parse(text), Err(Refusal::BadDiskMode), "{text:?}");
        }
    }
}
