//! The threads that examine this host's block devices.
//!
//! Any call on a device can hang, so each examination has a thread of its own.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use uo2cb_node::mirror::{ThreadKind, spawn};
use uo2cb_sys::escape::strip_errno;

use super::region_name::RegionName;
use super::state::Contents;
use super::synthetic_heartbeat::STEP;
use super::{Shared, State, block_devices, uptime};

/// A mkdir(2) that has created a region, but has not returned yet.
pub(super) struct NewRegion {
    pub(super) name: String,
    pub(super) created_at: Duration,
    pub(super) reply: Box<dyn FnOnce() + Send>,
}

impl Shared {
    pub(super) fn search_devices(self: &Arc<Self>) {
        let mut new_regions = Vec::new();
        let mut last_error = None;
        loop {
            let mut state = self.state.lock();
            let seen = state.wakeups;
            let mut created = std::mem::take(&mut state.new_regions);
            drop(state);

            let regions = self.volume_regions();
            for name in &regions {
                self.references.lock().take(name, self.log());
            }
            self.report_regions(&regions, &created);
            new_regions.append(&mut created);
            self.close_gates();

            let error = self.examine_devices().err().map(|error| strip_errno(&error));
            if let Some(why) = error.as_ref().filter(|_| error != last_error) {
                self.log().warn(&format!("cannot list the block devices, so links must wait: {why}"));
            }
            last_error = error;

            let mut state = self.state.lock();
            let is_settled = |state: &State, region: &NewRegion| {
                state.stopping
                    || state.machine.is_creation_settled(&region.name, uptime() - region.created_at)
            };
            let is_idle = |state: &mut State| {
                state.wakeups == seen
                    && !state.stopping
                    && !new_regions.iter().any(|region| is_settled(state, region))
            };
            self.changed.wait_while_for(&mut state, is_idle, STEP);

            let is_stopping = state.stopping;
            if is_stopping {
                new_regions.append(&mut state.new_regions);
            }
            let settled: Vec<_>;
            (settled, new_regions) = new_regions.into_iter().partition(|region| is_settled(&state, region));
            drop(state);

            for region in settled {
                (region.reply)();
            }
            if is_stopping {
                return;
            }
        }
    }

    fn volume_regions(&self) -> BTreeSet<String> {
        let with_links = self.tree_regions().into_iter().filter(|region| region.method == "user");
        let names = with_links.map(|region| region.name.to_string());
        names.filter(|name| RegionName::of(name) == RegionName::Volume).collect()
    }

    /// A region can be removed and created again between two passes. Its mkdir(2) must still wait for a new
    /// examination, so the state machine first learns of the tree without the `created` regions.
    fn report_regions(&self, regions: &BTreeSet<String>, created: &[NewRegion]) {
        let mut older_regions = regions.clone();
        for region in created {
            older_regions.remove(&region.name);
        }

        let mut state = self.state.lock();
        state.machine.set_regions(uptime(), &older_regions);
        state.machine.set_regions(uptime(), regions);
    }

    fn examine_devices(self: &Arc<Self>) -> std::io::Result<()> {
        let at = uptime();
        if !self.state.lock().machine.must_list_devices(at) {
            return Ok(());
        }

        let listed = block_devices::list()?;
        let to_examine = self.state.lock().machine.devices_listed(at, &listed);
        for device in to_examine {
            let shared = Arc::clone(self);
            let name = device.clone();
            let examine = move || shared.report_contents(&name, block_devices::examine(&name));
            if spawn("examine", ThreadKind::Ordinary, examine).is_err() {
                self.report_contents(&device, Contents::Unknown);
            }
        }
        Ok(())
    }

    fn report_contents(self: &Arc<Self>, device: &str, contents: Contents) {
        self.state.lock().machine.device_examined(device, contents);
        self.changed.notify_all();
        self.close_gates();
    }
}
