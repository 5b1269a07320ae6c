//! `uo2cb dump`: decodes the heartbeat slots on a device.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueHint};
use uo2cb::protocol::{self, Slot, Volume, make};
use uo2cb_blockio::DirectFile;
use uo2cb_core::heartbeat::disk::{Block, DecodedBlock, SEQ_LIMIT};
use uo2cb_fast_clock::Waiter;
use uo2cb_node::device::clock_claim::LIVENESS_WINDOW;
use uo2cb_node::device::in_use::DiskWriter;
use uo2cb_node::device::ocfs2::{Area, Uuid};
use uo2cb_node::device::slot_layout::{self, SlotArea};
use uo2cb_process::{json_line, print_text};
use uo2cb_protocol::utc;
use uo2cb_sys::error::CommandError;

use crate::cli::common_args::SlotArgs;

/// Decode the heartbeat slots on a device or file
///
/// The device is only read, so nodes can keep using the region. Slots that have never been written are
/// omitted.
///
/// The slots are sampled twice, 2.5 seconds apart. A node is alive if its slot changed between the samples,
/// regardless of its clock. SKEW is the offset of that node's clock from this host's clock; a positive value
/// means that the node is ahead. TIMEOUT is the time without a heartbeat after which the node declares a peer
/// dead.
///
/// On an ocfs2 volume or image, the heartbeat area is located automatically. The first line of output then
/// shows the region name that ocfs2-tools would use, and the values for block_bytes, start_block and blocks.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb dump /tmp/shared
  # Read an ocfs2 volume once, without waiting for a second sample
  uo2cb dump /dev/sdb1 --once --json")]
pub(crate) struct Dump {
    /// Block device or file to read
    #[arg(value_hint = ValueHint::AnyPath)]
    device: PathBuf,
    #[command(flatten)]
    slot_args: SlotArgs,
    /// Take a single sample and do not wait. A single sample cannot distinguish live nodes from silent ones
    #[arg(long, visible_alias = "no-wait")]
    once: bool,
    /// Print the result as one line of JSON
    #[arg(long)]
    json: bool,
}

impl Dump {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let device = slot_layout::open(&self.device)?;
        let area = self.slot_args.hints().find(&device);
        let area = area.map_err(|error| CommandError::at(&self.device, error.with_option_hint()))?;

        let clock = DiskWriter::find_clock(&self.device);
        let start = uo2cb_fast_clock::now(clock.as_ref());
        let start_unix = uo2cb_fast_clock::unix_now(clock.as_ref());
        // Read the wall clock only once, and add monotonic time to it. Otherwise a clock step between the
        // samples would distort their times.
        let now = || start_unix + (uo2cb_fast_clock::now(clock.as_ref()) - start);

        let mut last = self.sample(&device, &area, now())?;
        let mut first = None;
        // If all nodes have left cleanly, none can be alive, so a second sample is not needed.
        let may_be_alive = |(_, found): &(usize, DecodedBlock)| found.good && found.block.generation != 0;
        if !self.once && last.slots.iter().any(may_be_alive) {
            Waiter::new(clock.as_ref()).sleep(LIVENESS_WINDOW);
            let second = self.sample(&device, &area, now())?;
            first = Some(std::mem::replace(&mut last, second));
        }

        let dump = dump(&area, first.as_ref(), &last);
        print_text(&if self.json { json_line(&dump) } else { format_table(&dump) });
        Ok(())
    }

    fn sample(&self, device: &DirectFile, area: &SlotArea, at: Duration) -> Result<Sample, CommandError> {
        Ok(Sample { at, slots: area.read_written_slots(device, &self.device)? })
    }
}

/// One sample of the slots.
struct Sample {
    /// The wall-clock time of the sample, since the Unix epoch.
    at: Duration,
    /// The slots that have ever been written, with their numbers.
    slots: Vec<(usize, DecodedBlock)>,
}

/// Builds the report from the samples `first` and `last`. `first` is `None` if only one sample was taken.
fn dump(area: &SlotArea, first: Option<&Sample>, last: &Sample) -> protocol::Dump {
    let volume = |volume: &Area| {
        make!(Volume {
            block_size: volume.block_size,
            cluster_size: volume.cluster_size,
            uuid: Uuid(volume.uuid).to_string(),
        })
    };

    make!(protocol::Dump {
        apart_ms: if first.is_some() { LIVENESS_WINDOW.as_millis() as u64 } else { 0 },
        block_bytes: area.block_bytes,
        blocks: area.blocks,
        looks: if first.is_some() { 2 } else { 1 },
        ocfs2: area.volume.as_ref().map(volume),
        slots: last.slots.iter().map(|(num, found)| describe_slot(*num, found, first, last)).collect(),
        start_block: area.start_block,
    })
}

/// Builds the report for the slot `num`, whose contents in the sample `last` are `found`.
fn describe_slot(num: usize, found: &DecodedBlock, first: Option<&Sample>, last: &Sample) -> Slot {
    let Block { seq, node, generation, dead_ms } = found.block;
    let state = state(num, found, first);
    let clock = match first {
        Some(first) if state == "alive" => Some(clock_skew(seq, first.at, last.at)),
        _ => None,
    };
    // `seq` is from the writer's clock, so the age includes any clock skew.
    let age = i128::from(last.at.as_secs()) - i128::from(seq);

    make!(Slot {
        age: i64::try_from(age).unwrap_or(i64::MIN),
        cksum: format!("{:#010x}", found.cksum),
        clock,
        dead_ms,
        generation: format!("{generation:#018x}"),
        good: found.good,
        node,
        seq,
        slot: num,
        state: state.to_owned(),
    })
}

/// Compares the slot's contents only, so that clock skew cannot affect the result.
fn state(num: usize, found: &DecodedBlock, first: Option<&Sample>) -> &'static str {
    if !found.good {
        return "bad checksum";
    }
    if found.block.generation == 0 {
        // The node has shut down cleanly.
        return "left";
    }

    match first {
        // A single sample cannot show whether the node is alive or silent.
        None => "written",
        Some(first) if first.slots.contains(&(num, *found)) => "silent",
        Some(_) => "alive",
    }
}

/// Estimates the skew of a node's clock in seconds. That clock showed `seq` at some moment between the local
/// times `first` and `last`. The skew is positive if the node's clock is ahead, and 0 if `seq` is consistent
/// with the local clock.
fn clock_skew(seq: u64, first: Duration, last: Duration) -> i64 {
    let seq_ms = i128::from(seq) * 1000;
    let first_ms = first.as_millis() as i128;
    let last_ms = last.as_millis() as i128;
    if seq_ms <= last_ms && seq_ms + 1000 >= first_ms {
        return 0;
    }

    let skew = (seq_ms + 500 - (first_ms + last_ms) / 2) / 1000;
    i64::try_from(skew).unwrap_or(i64::MAX)
}

fn format_skew(clock: Option<i64>) -> String {
    match clock {
        None => "-".into(),
        Some(0) => "0 s".into(),
        Some(skew) => format!("{skew:+} s"),
    }
}

fn format_table(dump: &protocol::Dump) -> String {
    let mut out = String::new();
    // The results of `writeln!` are ignored below, because writing to a String cannot fail.
    if let Some(Volume { uuid, .. }) = &dump.ocfs2 {
        let protocol::Dump { block_bytes, start_block, blocks, .. } = dump;
        let _ = writeln!(
            out,
            "heartbeat area of {uuid}: block_bytes {block_bytes}, start_block {start_block}, blocks {blocks}"
        );
    }
    if dump.slots.is_empty() {
        return out + "no slot has been written\n";
    }

    let interval = LIVENESS_WINDOW.as_secs_f64();
    if dump.looks > 1 {
        let _ = writeln!(out, "2 samples, {interval} s apart; a node is alive if its slot changed");
    } else if dump.slots.iter().any(|slot| slot.state == "written") {
        let _ = writeln!(out, "1 sample; a node whose slot is written may be alive or silent");
    }

    out += "SLOT  STATE         SKEW         LAST WRITE (NODE CLOCK)   GENERATION          TIMEOUT\n";
    for Slot { slot, state, clock, seq, node, generation, dead_ms, .. } in &dump.slots {
        // A slot with a bad checksum may contain a value that is not a valid time.
        let time = if *seq < SEQ_LIMIT { utc(Duration::from_secs(*seq)) } else { "-".into() };
        let other =
            if usize::from(*node) == *slot { String::new() } else { format!(", written by node {node}") };
        let skew = format_skew(*clock);
        let timeout = dead_ms / 1000;
        let _ = writeln!(out, "{slot:<5} {state:<13} {skew:<12} {time:<25} {generation}  {timeout} s{other}");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const AREA: SlotArea = SlotArea { start_block: 1, block_bytes: 512, blocks: 255, volume: None };

    fn found(seq: u64, generation: u64, good: bool) -> DecodedBlock {
        DecodedBlock { block: Block { seq, node: 3, generation, dead_ms: 8000 }, cksum: 0, good }
    }

    fn sample(secs: f64, found: DecodedBlock) -> Sample {
        Sample { at: Duration::from_secs_f64(secs), slots: vec![(3, found)] }
    }

    /// The result for two samples taken at the local times 1000.0 and 1002.5.
    fn dump_of(before: DecodedBlock, after: DecodedBlock) -> protocol::Dump {
        dump(&AREA, Some(&sample(1000.0, before)), &sample(1002.5, after))
    }

    #[test]
    fn a_node_is_alive_if_its_slot_changed_regardless_of_its_clock() {
        for (before, after, expected) in [
            (found(998, 7, true), found(1000, 7, true), ("alive", Some(0))),
            (found(998, 7, true), found(998, 7, true), ("silent", None)),
            // The node's clock is ahead, behind or stopped. If it is stopped, `seq` still grows by 1 per
            // heartbeat.
            (found(8_000, 7, true), found(8_000, 7, true), ("silent", None)),
            (found(4_600, 7, true), found(4_602, 7, true), ("alive", Some(3601))),
            (found(10, 7, true), found(11, 7, true), ("alive", Some(-989))),
            // The node restarted, or its clock was set back.
            (found(1000, 7, true), found(1000, 8, true), ("alive", Some(0))),
            (found(1000, 7, true), found(40, 7, true), ("alive", Some(-960))),
            (found(1000, 7, true), found(1002, 0, true), ("left", None)),
            (found(1000, 0, true), found(1002, 9, true), ("alive", Some(0))),
            (found(1000, 7, true), found(u64::MAX, 7, false), ("bad checksum", None)),
            (found(1000, 7, true), found(u64::MAX, 7, true), ("alive", Some(i64::MAX))),
        ] {
            let slot = &dump_of(before, after).slots[0];
            assert_eq!((slot.state.as_str(), slot.clock), expected, "{before:?} {after:?}");
        }
    }

    #[test]
    fn skew_is_zero_within_the_sampling_window() {
        // The samples are at 1000.2 s and 1002.7 s. In between, a correct clock reads 1000, 1001 or 1002.
        let first = Duration::from_millis(1_000_200);
        let last = Duration::from_millis(1_002_700);

        for (seq, skew) in [(0, -1000), (998, -2), (1000, 0), (1001, 0), (1002, 0), (1003, 2), (2001, 1000)] {
            assert_eq!(clock_skew(seq, first, last), skew, "the skew of a clock that reads {seq}");
        }
    }

    #[test]
    fn the_output_states_the_number_of_samples() {
        let text = format_table(&dump_of(found(4_600, 7, true), found(4_602, 7, true)));
        assert!(text.starts_with("2 samples, 2.5 s apart; a node is alive"), "{text}");
        assert!(text.contains("3     alive         +3601 s "), "{text}");

        let mut other = sample(1000.0, found(u64::MAX, 7, false));
        other.slots.push((4, found(1, 7, true)));
        let text = format_table(&dump(&AREA, None, &other));
        assert!(text.starts_with("1 sample; a node whose slot is written may be alive or silent"), "{text}");
        assert!(text.contains("4     written       -   "), "{text}");
        assert!(text.contains(", written by node 3"), "{text}");
    }
}
