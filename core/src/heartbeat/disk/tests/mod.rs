//! The test harness for the disk heartbeat: an engine with in-memory disks, running in virtual time.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::*;
use crate::driver_interface::{Action, Input};
use crate::error::Errno;
use crate::fence::HeartbeatState;
use crate::ids::{NodeNum, RequestId, View};
use crate::testing::{Harness, REGION, Registration};

mod clock;
mod cycle;
mod fence_deadline;
mod fencing;
mod global;
mod multi_region;
mod network;
mod pins;
mod start_duration;
mod starting;
mod status;
mod stopping;
mod timeout;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    None,
    Read,
    Write,
    /// Requests never complete.
    Hang,
    /// Requests succeed after this many milliseconds.
    Slow(u64),
}

/// One engine, and a disk for each of its regions.
struct Sim {
    harness: Harness,
    /// The disk contents, keyed by the region's one-letter name.
    disks: BTreeMap<char, Vec<u8>>,
    ids: BTreeMap<ItemId, char>,
    fault: BTreeMap<char, Fault>,
    info: DiskInfo,
    next_action: usize,
    /// The requests in flight, with their completion times.
    in_flight: Vec<(Duration, Action)>,
    /// Every read so far, as (region, first slot, slot count). `writes` has (region, slot).
    reads: Vec<(char, u32, u32)>,
    writes: Vec<(char, u32)>,
    starts: u64,
}

/// A block with the default dead threshold.
fn block(node: u8, seq: u64, generation: u64) -> Block {
    Block { seq, node, generation, dead_ms: 62_000 }
}

/// A block that an earlier start left in the slot of node 0. With this block in the slot, a region's first
/// heartbeat counts as successful. With an empty slot, it does not.
const OLD_BLOCK: Block = Block { seq: 5, node: 0, generation: 9, dead_ms: 62_000 };
const BLOCK_BYTES: usize = 512;
const BLOCKS: usize = 8;

impl Sim {
    /// Creates a four-node cluster with local node n0. Region R is configured but not started.
    fn new() -> Self {
        Self::with_threshold(31)
    }

    fn with_threshold(dead_threshold: u32) -> Self {
        let mut sim = Self::with_nodes("n0", &[0, 1, 2, 3]);
        sim.harness.write("cluster/c/heartbeat/dead_threshold", &dead_threshold.to_string()).unwrap();
        sim.add_region('R');
        sim
    }

    /// Returns a simulation in which region R has just become steady.
    fn started() -> Self {
        Self::started_with_nodes("n0", &[0, 1, 2, 3])
    }

    fn started_with_nodes(local: &str, nodes: &[u8]) -> Self {
        let mut sim = Self::with_nodes(local, nodes);
        sim.add_region('R');
        sim.steady('R');
        sim
    }

    /// Returns a simulation in which region R has been steady for one period.
    fn running() -> Self {
        Self::new().run()
    }

    /// The write timeout is 12 s.
    fn running_with_short_timeout() -> Self {
        Self::with_threshold(7).run()
    }

    fn run(mut self) -> Self {
        self.steady('R');
        self.wait(2000);
        self
    }

    fn with_nodes(local: &str, nodes: &[u8]) -> Self {
        Self::with_harness(Harness::disk(), local, nodes)
    }

    fn with_harness(mut harness: Harness, local: &str, nodes: &[u8]) -> Self {
        nodes.iter().for_each(|num| harness.node(*num));
        harness.local(local);
        let info = DiskInfo {
            name: "vda".to_string(),
            sector_bytes: 512,
            regular_file: false,
            generation: 0xabcd,
            pid: 77,
        };
        Self {
            harness,
            disks: BTreeMap::new(),
            ids: BTreeMap::new(),
            fault: BTreeMap::new(),
            info,
            next_action: 0,
            in_flight: Vec::new(),
            reads: Vec::new(),
            writes: Vec::new(),
            starts: 0,
        }
    }

    /// Global mode, with these regions configured but not started.
    fn global(regions: &str) -> Self {
        let mut sim = Self::with_nodes("n0", &[0, 1, 2, 3]);
        sim.harness.write("cluster/c/heartbeat/mode", "global").unwrap();
        regions.chars().for_each(|region| sim.add_region(region));
        sim
    }

    /// Global mode, with these regions steady, in the quorum and on the shared tick.
    fn quorum(regions: &str) -> Self {
        let mut sim = Self::global(regions);
        regions.chars().for_each(|region| assert!(sim.steady(region) > 0));
        sim.wait(6000);
        sim
    }

    fn path(region: char) -> String {
        alloc::format!("cluster/c/heartbeat/{region}")
    }

    fn add_region(&mut self, region: char) {
        let dir = Self::path(region);
        self.harness.mkdir(&dir).unwrap();
        for (file, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", "8")] {
            self.harness.write(&alloc::format!("{dir}/{file}"), value).unwrap();
        }
        self.ids.insert(self.harness.dir(&dir), region);
        self.disks.entry(region).or_insert_with(|| alloc::vec![0; BLOCKS * BLOCK_BYTES]);
    }

    fn write_dev(&mut self, region: char) -> RequestId {
        self.harness.submit_write(&alloc::format!("{}/dev", Self::path(region)), "3\n")
    }

    fn start(&mut self) -> RequestId {
        self.start_of('R')
    }

    fn start_of(&mut self, region: char) -> RequestId {
        let request = self.write_dev(region);
        self.serve();
        request
    }

    /// Starts a region, and waits until it is steady. Returns how many milliseconds that took.
    fn steady(&mut self, region: char) -> u64 {
        let request = self.start_of(region);
        let (took, result) = self.until_done(request);
        assert_eq!(result, Ok(()));
        took
    }

    fn until_done(&mut self, request: RequestId) -> (u64, Result<(), Refusal>) {
        for ms in (0..100_000).step_by(100) {
            if let Some(result) = self.harness.done(request) {
                return (ms, result);
            }
            self.wait(100);
        }
        panic!("the request did not complete");
    }

    fn begin_remove(&mut self, region: char) -> RequestId {
        let request = self.harness.submit_rmdir(&Self::path(region));
        self.serve();
        request
    }

    fn remove(&mut self, region: char) {
        let request = self.begin_remove(region);
        assert_eq!(self.harness.done(request), Some(Ok(())));
    }

    /// Clears all faults and completes the requests in flight.
    fn recover(&mut self) {
        self.fault.clear();
        for (_, action) in core::mem::take(&mut self.in_flight) {
            self.complete_io(&action);
        }
        self.serve();
    }

    fn opening(&self) -> ItemId {
        match self.harness.log.last() {
            Some(Action::Disk(disk, DiskRequest::Open(_))) => *disk,
            other => panic!("{other:?}"),
        }
    }

    fn opened(&mut self, disk: ItemId) {
        self.harness.input(Input::Disk(disk, DiskResult::Opened(Ok(self.info.clone()))));
    }

    /// Executes the engine's disk requests, subject to the injected faults.
    fn serve(&mut self) {
        while let Some(action) = self.harness.log.get(self.next_action).cloned() {
            self.next_action += 1;
            match &action {
                Action::Disk(disk, DiskRequest::Open(_)) => {
                    let generation = self.info.generation + self.starts;
                    self.starts += 1;
                    let info = DiskInfo { generation, ..self.info.clone() };
                    self.harness.input(Input::Disk(*disk, DiskResult::Opened(Ok(info))));
                }
                Action::Disk(disk, DiskRequest::Slots(..)) => {
                    match self.fault.get(&self.ids[disk]) {
                        Some(Fault::Hang) => self.in_flight.push((Duration::MAX, action)),
                        Some(Fault::Slow(ms)) => {
                            self.in_flight.push((self.harness.mono + Duration::from_millis(*ms), action));
                        }
                        Some(Fault::None | Fault::Read | Fault::Write) | None => self.complete_io(&action),
                    }
                }
                Action::Disk(disk, DiskRequest::Close) => self.in_flight.retain(|(_, action)| {
                    !matches!(action, Action::Disk(other, DiskRequest::Slots(..)) if other == disk)
                }),
                _ => {}
            }
        }
    }

    fn complete_io(&mut self, action: &Action) {
        let Action::Disk(disk, DiskRequest::Slots(op, access)) = *action else { return };
        let region = self.ids[&disk];
        let fault = self.fault.get(&region);

        let result = match access {
            Access::Read { first, count } => {
                self.reads.push((region, first, count));
                let whole = &self.disks[&region];
                let end = ((first + count) as usize * BLOCK_BYTES).min(whole.len());
                let bytes = whole.get(first as usize * BLOCK_BYTES..end).unwrap_or_default().to_vec();
                if fault == Some(&Fault::Read) { Err(Errno::EIO) } else { Ok(bytes) }
            }
            Access::Write { slot, .. } if fault == Some(&Fault::Write) => {
                self.writes.push((region, slot));
                Err(Errno::EIO)
            }
            Access::Write { slot, block } => {
                self.writes.push((region, slot));
                self.put_in(region, slot as usize, block);
                Ok(Vec::new())
            }
        };

        self.harness
            .input(Input::Disk(disk, DiskResult::Done(op, result.as_deref().map_err(|errno| *errno))));
    }

    fn wait(&mut self, ms: u64) {
        let end = self.harness.mono + Duration::from_millis(ms);
        loop {
            let timer = self.harness.engine.poll_timeout().map(Instant::since_start);
            let late = self.in_flight.iter().map(|(at, _)| *at).min();
            let Some(next) = timer.into_iter().chain(late).min().filter(|next| *next <= end) else { break };
            self.harness.mono = self.harness.mono.max(next);
            if late.is_some_and(|late| late <= next) {
                let at = self.in_flight.iter().position(|(at, _)| *at == next).unwrap();
                let (_, action) = self.in_flight.remove(at);
                self.complete_io(&action);
            } else {
                self.harness.wait(0);
            }
            self.serve();
        }
        self.harness.mono = end;
    }

    /// Writes a peer's heartbeats to a region, one per period, with these sequence numbers.
    fn peer_heartbeats(&mut self, region: char, node: u8, generation: u64, seqs: core::ops::Range<u64>) {
        for seq in seqs {
            self.put_in(region, usize::from(node), block(node, seq, generation));
            self.wait(2000);
        }
    }

    fn slot(&self, num: usize) -> DecodedBlock {
        Block::decode(&self.disks[&'R'][num * BLOCK_BYTES..][..BLOCK_BYTES])
    }

    fn put(&mut self, num: usize, block: Block) {
        self.put_in('R', num, block);
    }

    fn put_in(&mut self, region: char, num: usize, block: Block) {
        block.encode(&mut self.disks.get_mut(&region).unwrap()[num * BLOCK_BYTES..][..BLOCK_BYTES]);
    }

    fn corrupt(&mut self, num: usize) {
        self.disks.get_mut(&'R').unwrap()[num * BLOCK_BYTES + 300] ^= 1;
    }

    /// Reads a file below o2hb in debugfs.
    fn debugfs(&mut self, file: &str) -> String {
        self.harness.read_in(View::Debugfs, &alloc::format!("o2hb/{file}"))
    }

    /// The debugfs file `pinned` of each of these regions, as one digit each.
    fn pinned(&mut self, regions: &str) -> String {
        regions.chars().map(|region| self.debugfs(&alloc::format!("{region}/pinned")).remove(0)).collect()
    }

    fn beats(&self) -> HeartbeatState {
        self.harness.engine.heartbeat_state()
    }

    fn fence_count(&self) -> usize {
        self.harness.log.iter().filter(|action| matches!(action, Action::Fence { .. })).count()
    }

    fn close_count(&self) -> usize {
        self.harness.log.iter().filter(|action| matches!(action, Action::Disk(_, DiskRequest::Close))).count()
    }

    fn log_lines(&self, text: &str) -> Vec<String> {
        self.harness.log_lines().into_iter().filter(|line| line.contains(text)).collect()
    }
}
