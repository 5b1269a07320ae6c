//! A heartbeat method that keeps leases in a shared directory.
//!
//! Each node rewrites its own file once per second, and reads the files of all nodes. A node is up once its file has
//! changed. A node that cannot renew its lease self-fences well before its peers declare it dead.
//!
//! In two terminals: `cargo run --example lease -- n1 DIRECTORY`, and the same with `n2`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Waker;
use std::time::Duration;
use std::{env, fs, io, thread};

use uo2cb::core::heartbeat::disk::BeatCount;
use uo2cb::core::heartbeat::{Cause, Context, Method, NodeName};
use uo2cb::core::tree::{Attribute, ItemType, Stored};
use uo2cb::core::{Errno, FenceReason, Instant, ItemId, Level, Name, NodeNum, NodeSet, Note, Refusal};
use uo2cb::setup::Cluster;
use uo2cb::{LogFormat, LogTarget, Node};

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const LEASE_TIME: Duration = Duration::from_secs(8);
const DEAD_TIME: Duration = Duration::from_secs(12);

static REGION: ItemType = ItemType {
    name: "lease region",
    makes: false,
    links: false,
    attributes: &[Attribute::read_write("dir")],
};

/// The text of each node's file: a generation, which changes at each start, and a sequence number.
type Leases = BTreeMap<NodeNum, String>;

/// One job of the worker thread.
struct Renewal {
    file: PathBuf,
    text: String,
    nodes: NodeSet,
    result: Sender<io::Result<Leases>>,
}

impl Renewal {
    fn run(&self) -> io::Result<Leases> {
        let new_file = self.file.with_extension("new");
        fs::write(&new_file, &self.text)?;
        fs::rename(&new_file, &self.file)?;

        // An unreadable file fails the renewal, even if its node is dead.
        let mut leases = Leases::new();
        for num in self.nodes.iter() {
            match fs::read_to_string(self.file.with_file_name(num.to_string())) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                text => leases.insert(num, text?),
            };
        }
        Ok(leases)
    }
}

/// A region whose attribute `dir` has been written.
#[derive(Debug, Default)]
struct Region {
    dir: PathBuf,
    generation: u128,
    /// The start of the last renewal.
    began: Instant,
    /// Receives the result of that renewal, while it is in progress.
    pending: Option<Receiver<io::Result<Leases>>>,
    /// `None` until the first renewal has succeeded.
    expires: Option<Instant>,
    /// The text of each node's file, and when it was first seen.
    seen: BTreeMap<NodeNum, (String, Instant)>,
    count: BeatCount,
}

impl Region {
    fn next_renewal(&self) -> Option<Instant> {
        if self.pending.is_some() { None } else { Some(self.began.after(RENEWAL_INTERVAL)) }
    }

    fn begin_renewal(&mut self, cx: &Context<'_>, worker: &Sender<Renewal>) {
        self.began = cx.call.now.mono;
        let Some(cluster) = cx.nodes.cluster() else { return };
        let Some(local) = cluster.local().and_then(|node| node.num) else { return };

        let file = self.dir.join(local.to_string());
        // A failed renewal may have written its text. Peers must see a change for each renewal that extends the lease.
        let text = format!("{} {}\n", self.generation, self.count.good + self.count.failed);
        let (result, pending) = channel();
        self.pending = Some(pending);
        // If the worker has died, the lease expires.
        let _ = worker.send(Renewal { file, text, nodes: *cluster.numbers(), result });
    }

    fn finish_renewal(&mut self, cx: &mut Context<'_>, id: ItemId) {
        let Some(Ok(result)) = self.pending.as_ref().map(Receiver::try_recv) else { return };
        self.pending = None;

        match result {
            Ok(leases) => {
                self.count.good += 1;
                // Peers may have seen the new text at any time since the renewal began.
                self.expires = Some(self.began.after(LEASE_TIME));
                self.update_membership(cx, id, leases);
            }
            Err(error) => {
                self.count.failed += 1;
                let text = format!("cannot renew the lease in {}: {error}", self.dir.display());
                cx.log(Note::Custom(Level::Warning, text));
            }
        }
    }

    fn update_membership(&mut self, cx: &mut Context<'_>, id: ItemId, leases: Leases) {
        for (num, text) in leases {
            if let Some((old_text, _)) = self.seen.get(&num) {
                if *old_text == text {
                    continue;
                }
                if old_text.split(' ').next() != text.split(' ').next() {
                    cx.node_down(id, num, Cause::Restarted);
                }
                cx.node_up(id, NodeName { num, name: cx.nodes.name_of(num) }, Cause::Beats);
            }
            self.seen.insert(num, (text, cx.call.now.mono));
        }

        // This includes a node that was removed from the cluster, because its file is no longer read.
        for (num, (_, changed)) in &self.seen {
            if self.began.since(*changed) >= DEAD_TIME {
                cx.node_down(id, *num, Cause::Silent);
            }
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Lease {
    regions: BTreeMap<ItemId, Region>,
    worker: Option<Sender<Renewal>>,
}

impl Method for Lease {
    fn name(&self) -> &'static str {
        "lease"
    }

    fn region_type(&self) -> &'static ItemType {
        &REGION
    }

    fn make_region(&mut self, _: Context<'_>, _: ItemId, _: &Name) -> Result<(), Refusal> {
        Ok(())
    }

    fn drop_region(&mut self, _: Context<'_>, id: ItemId) {
        self.regions.remove(&id);
    }

    fn show(&self, id: Option<ItemId>, _: usize, out: &mut Vec<u8>) -> Result<(), Refusal> {
        if let Some(region) = id.and_then(|id| self.regions.get(&id)) {
            out.extend(format!("{}\n", region.dir.display()).bytes());
        }
        Ok(())
    }

    fn store(
        &mut self,
        cx: Context<'_>,
        id: Option<ItemId>,
        _: usize,
        data: &[u8],
    ) -> Result<Stored, Refusal> {
        let id = id.ok_or(Refusal::Gone)?;
        if self.regions.contains_key(&id) {
            return Err(Refusal::RegionStarted);
        }
        let dir = PathBuf::from(std::str::from_utf8(data).unwrap_or_default().trim_end_matches('\n'));
        if !dir.is_absolute() {
            return Err(Refusal::Subsystem(Errno::EINVAL, "dir must be an absolute path in UTF-8"));
        }

        self.regions.insert(id, Region { dir, generation: cx.call.now.unix.as_nanos(), ..Region::default() });
        Ok(Stored::Done)
    }

    fn set_waker(&mut self, waker: Waker) {
        let (worker, renewals) = channel::<Renewal>();
        self.worker = Some(worker);
        thread::spawn(move || {
            for renewal in renewals {
                let _ = renewal.result.send(renewal.run());
                waker.wake_by_ref();
            }
        });
    }

    fn handle_wake(&mut self, mut cx: Context<'_>) {
        for (id, region) in &mut self.regions {
            region.finish_renewal(&mut cx, *id);
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.regions.values().flat_map(|region| [region.next_renewal(), region.expires]).flatten().min()
    }

    fn handle_timeout(&mut self, mut cx: Context<'_>) {
        let Some(worker) = &self.worker else { return };
        let now = cx.call.now.mono;

        for region in self.regions.values_mut() {
            if region.expires.is_some_and(|expires| expires <= now) {
                let reason = format!("the lease in {} has expired", region.dir.display());
                return cx.self_fence(FenceReason::Custom(reason));
            }
            if region.next_renewal().is_some_and(|due| due <= now) {
                region.begin_renewal(&cx, worker);
            }
        }
    }

    fn stop_all(&mut self, mut cx: Context<'_>) {
        for (id, region) in std::mem::take(&mut self.regions) {
            for num in region.seen.into_keys() {
                cx.node_down(id, num, Cause::Stopped);
            }
        }
    }

    fn stop_for_fence(&mut self, _: Context<'_>) {
        self.regions.clear();
    }

    fn beat_count(&self, id: ItemId) -> BeatCount {
        self.regions.get(&id).map(|region| region.count).unwrap_or_default()
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let args: Vec<_> = env::args().skip(1).collect();
    let [local, dir] = &args[..] else { return Err("usage: lease n1|n2 DIRECTORY".into()) };

    let node = Node::builder()
        .method(Box::new(Lease::default()))
        .heartbeat_mode("lease")
        .control(uo2cb::control::new_socket()?)
        .log(LogTarget::Stderr, LogFormat::Text)
        .start()?;
    "n1=127.0.0.1,n2=127.0.0.2".parse::<Cluster>()?.apply(&node, local)?;
    node.mkdir("cluster/c/heartbeat/R")?;
    node.write("cluster/c/heartbeat/R/dir", dir)?;

    node.finish();
    Ok(())
}
