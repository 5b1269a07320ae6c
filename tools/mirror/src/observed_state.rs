//! Observes the kernel's state for each mirrored region: the live nodes, whether the volume is mounted, and
//! which nodes are being recovered.
//!
//! The live nodes come from the region's debugfs file. The kernel log shows when a dead node needs recovery.
//! The end of a recovery is logged only on the node that replays the journal.
//!
//! Mounts and recoveries are therefore tracked through two kernel threads that are named after the volume.
//! One thread exists while the volume is mounted. The other exists while I/O waits for a recovery.
//!
//! The volume's debugfs file `fs_state` contains all of this, but must never be read. Reading it during an
//! unmount can crash the kernel (6.1).

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{ErrorKind, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use uo2cb_core::{NodeNum, NodeSet, Now, nodeman};
use uo2cb_protocol::{self as protocol, LogFields, Note, make};

use super::Shared;
use super::synthetic_heartbeat::STEP;

const KMSG_PATH: &str = "/dev/kmsg";
const MAX_RECORD_BYTES: usize = 8192;
/// Keeps a flood of kernel messages from stalling a poll.
const MAX_RECORDS_PER_POLL: usize = 10_000;
/// The poll interval during a recovery, and the minimum interval at all other times.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// After each poll, the thread sleeps for the poll's duration multiplied by this factor. Polls thus become
/// less frequent when there are many processes or log records to scan.
const SLEEP_FACTOR: u32 = 4;
/// A recovery counts as finished when the kernel's recovery thread has been absent for this long. A brief
/// absence proves nothing, because the thread starts slightly after the kernel logs the dead node.
const RECOVERY_THREAD_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// Name prefixes of two kernel threads. The commit thread exists while a volume is mounted, and the recovery
/// thread while the volume is being recovered.
const COMMIT_THREAD: &str = "ocfs2cmt";
const RECOVERY_THREAD: &str = "ocfs2rec";

#[derive(Default)]
pub(super) struct Observations {
    pub(super) regions: BTreeMap<String, KernelState>,
    unreported: Vec<(Duration, String, Change)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Mounted,
    Unmounted,
    Alive(NodeNum),
    Dead(NodeNum),
    /// The node is no longer live in this region, but still in another.
    Left(NodeNum),
    Recovering(NodeNum),
    Recovered(NodeNum, Duration),
}

/// A node that the kernel log reports as needing recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RecoveryNotice {
    node: NodeNum,
    /// The region that the log message names, if any. The kernel names no region while it is mounting a
    /// volume. A notice without a region applies to every region that has a recovery thread.
    region: Option<String>,
}

impl RecoveryNotice {
    /// Parses a `/dev/kmsg` record, such as `5,386,57643554,-;o2cb: o2dlm has evicted node 1 from domain R`.
    fn parse(line: &str) -> Option<Self> {
        let (header, text) = line.lines().next()?.split_once(';')?;
        // Ignore records written by user space. The priority field is `facility * 8 + level`, and the
        // kernel's facility is 0, so its records start with a single digit.
        header.strip_prefix(|level: char| level.is_ascii_digit())?.strip_prefix(',')?;
        let (num, region) = match text.strip_prefix("o2cb: o2dlm has evicted node ") {
            Some(rest) => rest.split_once(" from domain ").map(|(num, region)| (num, Some(region)))?,
            None => (text.strip_prefix("ocfs2: Begin replay journal (node ")?.split_once(',')?.0, None),
        };
        let node = NodeNum::new(num.parse().ok()?)?;
        Some(Self { node, region: region.map(|name| name.trim().to_owned()) })
    }
}

/// A reader for new records in the kernel log. Without permission to read the log, no recoveries are
/// detected.
struct KmsgReader(Option<File>);

impl KmsgReader {
    fn open() -> Self {
        let log = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(KMSG_PATH);
        Self(log.and_then(|mut log| log.seek(SeekFrom::End(0)).map(|_| log)).ok())
    }

    fn read(&mut self) -> Vec<RecoveryNotice> {
        let (mut all, mut line) = (Vec::new(), [0; MAX_RECORD_BYTES]);
        let Some(log) = &mut self.0 else { return all };
        for _ in 0..MAX_RECORDS_PER_POLL {
            match log.read(&mut line) {
                Ok(length) => all.extend(RecoveryNotice::parse(&String::from_utf8_lossy(&line[..length]))),
                // Lines were overwritten before they could be read.
                Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
                Err(_) => break,
            }
        }
        all
    }

    fn wait(&self, time: Duration) {
        let mut log: Vec<_> = self.0.iter().map(|log| PollFd::new(log, PollFlags::IN)).collect();
        let _ = poll(&mut log, Timespec::try_from(time).ok().as_ref());
    }
}

/// Whether the kernel thread `PREFIX-REGION` exists.
fn has_thread(prefix: &str, region: &str) -> bool {
    let name = format!("{prefix}-{region}");
    let process = |process: fs::DirEntry| {
        process.file_name().as_encoded_bytes()[0].is_ascii_digit()
            && fs::read_to_string(process.path().join("comm"))
                .is_ok_and(|comm| comm_matches(comm.trim_end(), &name))
    };
    fs::read_dir("/proc").is_ok_and(|mut all| all.any(|one| one.is_ok_and(process)))
}

/// Compares a thread's `comm` with its full name. Kernels before 5.17 truncate the name.
fn comm_matches(comm: &str, name: &str) -> bool {
    const MAX_COMM_LEN: usize = 15;
    comm.len() >= MAX_COMM_LEN && name.starts_with(comm)
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct KernelState {
    pub(super) is_mountable: bool,
    /// When the volume was mounted, as Unix time.
    pub(super) mounted: Option<Duration>,
    /// The nodes that the kernel considers alive, each with the Unix time since which it has been alive.
    pub(super) live: BTreeMap<NodeNum, Duration>,
    /// The last recovery of each node.
    pub(super) recoveries: BTreeMap<NodeNum, Recovery>,
}

/// The kernel's recovery of a dead node. Most I/O on the volume blocks until it has finished.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Recovery {
    pub(super) began: Now,
    /// The duration, or `None` while the recovery is in progress.
    pub(super) took: Option<Duration>,
    /// The time since which the kernel's recovery thread has been absent.
    pub(super) thread_absent_since: Option<Now>,
}

impl KernelState {
    pub(super) fn to_protocol(
        &self,
        region: String,
        cluster: Option<&protocol::Cluster>,
    ) -> protocol::MirroredRegion {
        let name = |num: &NodeNum| {
            Some(cluster?.nodes.iter().find(|node| node.num == Some(num.get()))?.name.clone())
        };
        let live = |(node, since): (&NodeNum, &Duration)| {
            make!(protocol::Member {
                name: name(node).unwrap_or_default(),
                num: node.get(),
                since: (*since).into()
            })
        };
        let recovery = |(node, recovery): (&NodeNum, &Recovery)| {
            make!(protocol::Recovery {
                name: name(node),
                num: node.get(),
                time: recovery.began.unix.into(),
                took_ms: recovery.took.map(|took| took.as_millis().try_into().unwrap_or(u64::MAX)),
            })
        };

        make!(protocol::MirroredRegion {
            live: self.live.iter().map(live).collect(),
            mountable: self.is_mountable,
            mounted: self.mounted.map(protocol::Time::from),
            recoveries: self.recoveries.iter().map(recovery).collect(),
            region,
        })
    }

    /// Updates the state from the kernel's current values, and returns each change with its Unix time.
    ///
    /// - `live` holds the nodes that the kernel considers alive.
    /// - `used` is true if a file system uses the region.
    /// - `dead` holds the new recovery notices from the kernel log.
    /// - `thread_exists` takes a name prefix, and tells whether the volume has such a kernel thread.
    fn update(
        &mut self,
        now: Now,
        live: NodeSet,
        used: bool,
        dead: &[RecoveryNotice],
        thread_exists: impl Fn(&str) -> bool,
    ) -> Vec<(Duration, Change)> {
        let mut changes = Vec::new();
        // `used` becomes true before the mount has succeeded. A new mount therefore counts only once the
        // volume's `ocfs2cmt` kernel thread exists. The volume then counts as mounted until `used` is false
        // again.
        let mounted = used && (self.mounted.is_some() || thread_exists(COMMIT_THREAD));
        if mounted != self.mounted.is_some() {
            self.mounted = mounted.then_some(now.unix);
            changes.push(if mounted { Change::Mounted } else { Change::Unmounted });
        }

        self.live.retain(|node, _| {
            let stays = live.contains(*node);
            if !stays {
                changes.push(Change::Dead(*node));
            }
            stays
        });
        for node in live.iter() {
            self.live.entry(node).or_insert_with(|| {
                changes.push(Change::Alive(node));
                now.unix
            });
        }

        for RecoveryNotice { node, region } in dead {
            if self.recoveries.get(node).is_none_or(|recovery| recovery.took.is_some())
                && (region.is_some() || thread_exists(RECOVERY_THREAD))
            {
                self.recoveries.insert(*node, Recovery { began: now, took: None, thread_absent_since: None });
                changes.push(Change::Recovering(*node));
            }
        }

        let mut changes: Vec<_> = changes.into_iter().map(|change| (now.unix, change)).collect();
        if !self.is_recovering() {
            return changes;
        }

        let thread_exists = thread_exists(RECOVERY_THREAD);
        for (node, recovery) in self.recoveries.iter_mut().filter(|(_, recovery)| recovery.took.is_none()) {
            let missing = *recovery.thread_absent_since.get_or_insert(now);
            if thread_exists {
                recovery.thread_absent_since = None;
            } else if now.mono.since(missing.mono) >= RECOVERY_THREAD_GRACE_PERIOD {
                let took = missing.mono.since(recovery.began.mono);
                recovery.took = Some(took);
                changes.push((missing.unix, Change::Recovered(*node, took)));
            }
        }
        changes
    }

    fn is_recovering(&self) -> bool {
        self.recoveries.values().any(|recovery| recovery.took.is_none())
    }
}

impl Shared {
    pub(super) fn poll_loop(&self) {
        let mut log = KmsgReader::open();
        while !self.state.lock().stopping {
            let begin = Instant::now();
            let recovering = self.poll_regions(&log.read());
            let delay = MIN_POLL_INTERVAL.max(begin.elapsed() * SLEEP_FACTOR);
            self.report_changes();
            thread::sleep(delay);
            if !recovering {
                log.wait(STEP);
            }
        }
    }

    /// Updates the observed state of each mirrored region. Returns whether a recovery is in progress.
    pub(super) fn poll_regions(&self, dead: &[RecoveryNotice]) -> bool {
        let names: Vec<_> = self.mirrored.lock().keys().cloned().collect();
        let Observations { regions, unreported } = &mut *self.observations.lock();
        let mut recovering = false;
        regions.retain(|name, state| {
            let stays = names.contains(name);
            if !stays && state.mounted.is_some() {
                unreported.push((self.node.now().unix, name.clone(), Change::Unmounted));
            }
            stays
        });

        for name in names {
            let now = self.node.now();
            let Ok(live) = self.stack.live(&name) else { continue };
            let used = self.stack.has_lock_domain(&name);
            let applies = |dead: &&RecoveryNotice| dead.region.as_ref().is_none_or(|region| *region == name);
            let dead: Vec<_> = dead.iter().filter(applies).cloned().collect();
            let state = regions.entry(name.clone()).or_default();
            let changes = state.update(now, live, used, &dead, |prefix| has_thread(prefix, &name));
            recovering |= state.is_recovering();
            for (at, mut change) in changes {
                if let Change::Dead(node) = change {
                    if self.stack.live_in_any_region().is_ok_and(|live| live.contains(node)) {
                        change = Change::Left(node);
                    }
                }
                unreported.push((at, name.clone(), change));
            }
        }
        recovering
    }

    fn report_changes(&self) {
        let unreported = std::mem::take(&mut self.observations.lock().unreported);
        if unreported.is_empty() {
            return;
        }
        let cluster = self.cluster();
        for (at, region, change) in unreported {
            self.node.publish(&log_record(at, region, change, cluster.as_ref()));
        }
    }
}

fn log_record(at: Duration, region: String, change: Change, cluster: Option<&nodeman::Cluster>) -> Note {
    let (what, node, took) = match change {
        Change::Mounted => ("mounted", None, None),
        Change::Unmounted => ("unmounted", None, None),
        Change::Alive(node) => ("alive", Some(node), None),
        Change::Dead(node) | Change::Left(node) => ("dead", Some(node), None),
        Change::Recovering(node) => ("recovering", Some(node), None),
        Change::Recovered(node, took) => ("recovered", Some(node), Some(took)),
    };

    let peer =
        cluster.zip(node).and_then(|(cluster, node)| Some(cluster.node_by_num(node)?.name.to_string()));
    let num = node.map_or(0, NodeNum::get);
    let named = peer.as_ref().map_or_else(|| format!("node {num}"), |name| format!("{name} ({num})"));
    let description = match change {
        Change::Mounted => "has the volume mounted".into(),
        Change::Unmounted => "has unmounted the volume".into(),
        Change::Alive(_) => format!("considers {named} alive"),
        Change::Dead(_) => format!("considers {named} dead"),
        Change::Left(_) => format!("has removed {named} from this region, but still has it in another"),
        Change::Recovering(_) => format!("is recovering {named}; most I/O on the volume is blocked"),
        Change::Recovered(_, took) => {
            format!("recovered {named} in {:.1} s; I/O has resumed", took.as_secs_f64())
        }
    };

    make!(Note {
        about: "kernel".into(),
        facts: make!(LogFields {
            peer,
            peer_num: node.map(NodeNum::get),
            region: Some(region.clone()),
            took_ms: took.and_then(|took| u64::try_from(took.as_millis()).ok()),
            what: Some(what.into()),
        }),
        text: format!("region {region}: the kernel {description}"),
        time: at.into(),
    })
}

#[cfg(test)]
mod tests {
    use uo2cb_core::Instant;

    use super::*;

    fn node(num: u64) -> NodeNum {
        NodeNum::new(num).unwrap()
    }

    /// The sample records come from kernels 6.1 and 6.12.
    #[test]
    fn recovery_notices_are_parsed_from_kmsg() {
        let evicted =
            "5,386,57643554,-;o2cb: o2dlm has evicted node 1 from domain B78E2F1CAEC840CB95823E1E01CA675D\n";
        let replay = "5,394,60898159,-;ocfs2: Begin replay journal (node 200, slot 1) on device (254,0)\n SUBSYSTEM=x\n";
        let region = Some("B78E2F1CAEC840CB95823E1E01CA675D".to_owned());
        assert_eq!(RecoveryNotice::parse(evicted), Some(RecoveryNotice { node: node(1), region }));
        assert_eq!(RecoveryNotice::parse(replay), Some(RecoveryNotice { node: node(200), region: None }));
        for other in [
            "5,391,60873164,-;o2dlm: Begin recovery on domain B78E2F1CAEC840CB95823E1E01CA675D for node 1",
            "5,395,60933886,-;ocfs2: End replay journal (node 1, slot 1) on device (254,0)",
            "6,645,100543493,-;ocfs2: Unmounting device (254,0) on (node 2)",
            // A record written by user space.
            "13,386,57643554,-;o2cb: o2dlm has evicted node 1 from domain R",
            "5,386,57643554,-;o2cb: o2dlm has evicted node 255 from domain R",
            "5,386,57643554,-;o2cb: o2dlm has evicted node 1",
            "5,394,60898159,-;ocfs2: Begin replay journal (node",
            "\u{fffd};",
            ";",
            "",
        ] {
            assert_eq!(RecoveryNotice::parse(other), None, "{other}");
        }
    }

    #[test]
    fn truncated_thread_names_match() {
        let name = "ocfs2rec-B78E2F1CAEC840CB95823E1E01CA675D";
        assert!(comm_matches(name, name));
        assert!(comm_matches("ocfs2rec-B78E2F", name));
        for other in ["", "ocfs2rec", "ocfs2rec-B78E20", "ocfs2cmt-B78E2F1CAEC840CB95823E1E01CA675D"] {
            assert!(!comm_matches(other, name), "{other}");
        }
        assert!(!has_thread(RECOVERY_THREAD, "no such region"));
    }

    /// Simulates polls at intervals of 100 ms. `threads` lists the volume's kernel threads.
    #[derive(Default)]
    struct Fixture {
        state: KernelState,
        polls: u32,
        used: bool,
        threads: Vec<&'static str>,
    }

    impl Fixture {
        fn poll(&mut self, live: &[u64], dead: &[RecoveryNotice]) -> Vec<Change> {
            self.polls += 1;
            let unix = Duration::from_millis(100) * self.polls;
            let now = Now { mono: Instant::at(unix), unix };
            let live = live.iter().copied().map(node).collect();
            let changes =
                self.state.update(now, live, self.used, dead, |prefix| self.threads.contains(&prefix));
            changes.into_iter().map(|(_, change)| change).collect()
        }
    }

    #[test]
    fn recovery_lasts_until_its_thread_exits() {
        let mut fixture = Fixture { used: true, ..Fixture::default() };
        let evicted = |num| [RecoveryNotice { node: node(num), region: Some("R".into()) }];
        let replays = |num| [RecoveryNotice { node: node(num), region: None }];
        let [one, two, three] = [1, 2, 3].map(node);
        let took = |tenths: u64| Duration::from_millis(100 * tenths);

        assert_eq!(fixture.poll(&[1, 2, 3], &[]), [one, two, three].map(Change::Alive));
        fixture.threads = vec![COMMIT_THREAD];
        assert_eq!(fixture.poll(&[1, 2, 3], &[]), [Change::Mounted]);

        assert_eq!(fixture.poll(&[2, 3], &evicted(1)), [Change::Dead(one), Change::Recovering(one)]);
        // The recovery thread starts after the log message.
        assert_eq!(fixture.poll(&[2, 3], &[]), []);
        fixture.threads.push(RECOVERY_THREAD);
        assert_eq!(fixture.poll(&[2], &evicted(3)), [Change::Dead(three), Change::Recovering(three)]);
        assert_eq!(fixture.poll(&[2], &replays(1)), []);

        fixture.threads.pop();
        for _ in 0..5 {
            assert_eq!(fixture.poll(&[2], &[]), []);
        }
        let recovered = [Change::Recovered(one, took(4)), Change::Recovered(three, took(2))];
        assert_eq!(fixture.poll(&[2], &[]), recovered);
        assert_eq!(fixture.poll(&[2], &[]), []);

        // The same node dies once more.
        assert_eq!(fixture.poll(&[1, 2], &[]), [Change::Alive(one)]);
        assert_eq!(fixture.poll(&[2], &evicted(1)), [Change::Dead(one), Change::Recovering(one)]);

        // During an unmount, the volume's threads exit before the region is released.
        fixture.threads.clear();
        assert_eq!(fixture.poll(&[2], &[]), []);
        fixture.used = false;
        assert_eq!(fixture.poll(&[2], &[]), [Change::Unmounted]);
        assert_eq!(fixture.state.mounted, None);
    }

    #[test]
    fn a_mount_may_fail_or_begin_with_a_recovery() {
        let mut fixture = Fixture { used: true, ..Fixture::default() };
        let replays = [RecoveryNotice { node: node(1), region: None }];
        // The notice comes from another volume, because this volume has no recovery thread.
        assert_eq!(fixture.poll(&[], &replays), []);
        fixture.used = false;
        assert_eq!(fixture.poll(&[], &[]), []);
        (fixture.used, fixture.threads) = (true, vec![COMMIT_THREAD, RECOVERY_THREAD]);
        assert_eq!(fixture.poll(&[], &replays), [Change::Mounted, Change::Recovering(node(1))]);
    }

    #[test]
    fn log_record_has_text_and_structured_fields() {
        let took = Duration::from_millis(3_149);
        let note = log_record(Duration::ZERO, "R".into(), Change::Recovered(node(7), took), None);
        assert_eq!(note.text, "region R: the kernel recovered node 7 in 3.1 s; I/O has resumed");
        let facts = make!(LogFields {
            peer_num: Some(7),
            region: Some("R".into()),
            took_ms: Some(3_149),
            what: Some("recovered".into()),
        });
        assert_eq!((&*note.about, note.facts), ("kernel", facts));
    }
}
