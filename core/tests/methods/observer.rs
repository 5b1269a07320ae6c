//! An example of a heartbeat method that uses a shared disk. It watches the slots that nodes with the `disk` method
//! write, and never writes itself. A node is up as long as its sequence number changes between two reads.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_core::heartbeat::disk::{Block, DiskResult, Extent};
use uo2cb_core::heartbeat::{Cause, Context, Method, NodeName};
use uo2cb_core::tree::{Attribute, ItemType, Stored};
use uo2cb_core::{DiskPhase, DiskStatus, Instant, ItemId, Name, NodeNum, OpId, Refusal, RequestId};

const INTERVAL: Duration = Duration::from_secs(10);
const EXTENT: Extent = Extent { block_bytes: 512, start_block: 1, blocks: 8 };
static REGION: ItemType =
    ItemType { name: "region", makes: false, links: false, attributes: &[Attribute::blocking("dev")] };

#[derive(Debug, Default)]
pub(crate) struct Observer {
    regions: BTreeMap<ItemId, Region>,
}

#[derive(Debug, Default)]
struct Region {
    /// The write to `dev` that waits for the device to be opened.
    pending_store: Option<RequestId>,
    /// The name of the device, while it is open.
    device: Option<String>,
    /// `None` while a read is in flight.
    next_read: Option<Instant>,
    last_seqs: BTreeMap<NodeNum, u64>,
}

impl Region {
    fn check_slots(&mut self, cx: &mut Context<'_>, id: ItemId, bytes: &[u8]) {
        for (num, slot) in (0..).filter_map(NodeNum::new).zip(bytes.chunks_exact(EXTENT.block_bytes as usize))
        {
            let decoded = Block::decode(slot);
            let last_seq = self.last_seqs.insert(num, decoded.block.seq);

            if decoded.good && last_seq.is_some_and(|seq| seq != decoded.block.seq) {
                cx.node_up(id, NodeName { num, name: cx.nodes.name_of(num) }, Cause::Beats);
            } else {
                cx.node_down(id, num, Cause::Silent);
            }
        }
    }

    fn stop(&mut self, cx: &mut Context<'_>, id: ItemId) {
        for num in cx.layer.fill_node_map(Some(id)).iter() {
            cx.node_down(id, num, Cause::Stopped);
        }
        if let Some(request) = self.pending_store {
            cx.complete_store(request, Err(Refusal::StartStopped));
        }
        if self.device.is_some() {
            cx.close_device(id);
        }
        *self = Self::default();
    }
}

impl Method for Observer {
    fn name(&self) -> &'static str {
        "observer"
    }

    fn region_type(&self) -> &'static ItemType {
        &REGION
    }

    fn make_region(&mut self, _: Context<'_>, id: ItemId, _: &Name) -> Result<(), Refusal> {
        self.regions.insert(id, Region::default());
        Ok(())
    }

    fn drop_region(&mut self, mut cx: Context<'_>, id: ItemId) {
        if let Some(mut region) = self.regions.remove(&id) {
            region.stop(&mut cx, id);
        }
    }

    /// The only attribute is `dev`, which takes a file descriptor of the writing process.
    fn store(
        &mut self,
        mut cx: Context<'_>,
        id: Option<ItemId>,
        _: usize,
        data: &[u8],
    ) -> Result<Stored, Refusal> {
        let id = id.ok_or(Refusal::Gone)?;
        let region = self.regions.get_mut(&id).ok_or(Refusal::Gone)?;
        if region.pending_store.is_some() || region.device.is_some() {
            return Err(Refusal::RegionStarted);
        }

        let descriptor = String::from_utf8_lossy(data).trim().parse().map_err(|_| Refusal::BadDescriptor)?;
        cx.open_device(id, descriptor, EXTENT)?;
        region.pending_store = Some(cx.call.request);
        Ok(Stored::Later)
    }

    fn handle_disk_result(&mut self, mut cx: Context<'_>, id: ItemId, result: DiskResult<'_>) {
        let Some(region) = self.regions.get_mut(&id) else { return };
        let now = cx.call.now.mono;

        match (result, region.pending_store.take()) {
            (DiskResult::Opened(Ok(info)), Some(request)) => {
                region.device = Some(info.name);
                region.next_read = Some(now);
                cx.complete_store(request, Ok(()));
            }
            (DiskResult::Opened(Err(error)), Some(request)) => cx.complete_store(request, Err(error)),
            // The region was stopped while its device was being opened.
            (DiskResult::Opened(Ok(_)), None) => cx.close_device(id),
            (DiskResult::Opened(Err(_)), None) => {}
            (DiskResult::Done(_, bytes), _) => {
                region.check_slots(&mut cx, id, bytes.unwrap_or_default());
                region.next_read = Some(now.after(INTERVAL));
            }
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        self.regions.values().filter_map(|region| region.next_read).min()
    }

    fn handle_timeout(&mut self, mut cx: Context<'_>) {
        for (id, region) in &mut self.regions {
            if region.next_read.is_some_and(|due| due <= cx.call.now.mono) {
                region.next_read = None;
                cx.read_slots(*id, OpId::default(), 0, EXTENT.blocks);
            }
        }
    }

    fn stop_all(&mut self, mut cx: Context<'_>) {
        for (id, region) in &mut self.regions {
            region.stop(&mut cx, *id);
        }
    }

    fn disk_phase(&self, id: ItemId) -> Option<DiskPhase> {
        let is_open = self.regions.get(&id)?.device.is_some();
        Some(if is_open { DiskPhase::Steady } else { DiskPhase::NoDevice { numbered: true } })
    }

    fn disk_status(&self, id: ItemId) -> Option<DiskStatus> {
        let device = self.regions.get(&id)?.device.clone()?;
        let Extent { block_bytes, start_block, blocks } = EXTENT;
        Some(DiskStatus { device, block_bytes, start_block, blocks, steady: true, ..DiskStatus::default() })
    }
}
