//! Injects simulated faults into a node's disks, both those that are open and those opened later.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use uo2cb_blockio::{Device, FaultClock, Faulty, Script};

use crate::daemon_config::NodeConfig;

#[derive(Debug)]
pub(super) struct DiskFaults {
    changeable: bool,
    state: Mutex<FaultState>,
}

#[derive(Debug)]
struct FaultState {
    script: Option<Script>,
    disks: Vec<Weak<Faulty>>,
}

impl DiskFaults {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let state = FaultState { script: config.disk_fault.clone(), disks: Vec::new() };
        Self { changeable: config.changeable_faults, state: Mutex::new(state) }
    }

    /// The fault script that applies to the next disk to be opened, if any.
    pub(super) fn script(&self) -> Option<Script> {
        self.state.lock().script.clone().filter(|script| *script != Script::default())
    }

    /// Wraps `device` in the fault injection layer. Returns the device unchanged if this node can never have
    /// faults. Injected delays are measured on `clock`, or in real time if `clock` is `None`.
    pub(super) fn wrap(
        &self,
        device: Arc<dyn Device>,
        clock: Option<Box<dyn FaultClock>>,
    ) -> Arc<dyn Device> {
        let mut state = self.state.lock();
        if state.script.is_none() && !self.changeable {
            return device;
        }
        let script = state.script.clone().unwrap_or_default();
        let faulty = Arc::new(match clock {
            Some(clock) => Faulty::with_clock(device, script, clock),
            None => Faulty::new(device, script),
        });
        state.disks.retain(|disk| disk.strong_count() > 0);
        state.disks.push(Arc::downgrade(&faulty));
        faulty
    }

    pub(super) fn set_for_new_disks(&self, script: Option<Script>) {
        self.state.lock().script = script;
    }

    pub(super) fn for_each(&self, action: impl Fn(&Faulty)) {
        let state = self.state.lock();
        for disk in state.disks.iter().filter_map(Weak::upgrade) {
            action(&disk);
        }
    }

    /// Replaces the fault script of all open and future disks. Returns false if the node was not started with
    /// changeable faults.
    pub(super) fn change(&self, script: Script) -> bool {
        if self.changeable {
            let mut state = self.state.lock();
            for disk in state.disks.iter().filter_map(Weak::upgrade) {
                disk.change(script.clone());
            }
            state.script = Some(script);
        }
        self.changeable
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uo2cb_blockio::{Errno, MemDisk};

    fn read(device: &Arc<dyn Device>) -> Result<usize, Errno> {
        device.read_at(0, &mut [0; 512])
    }

    fn disks(changeable: bool) -> (DiskFaults, impl Fn(&DiskFaults) -> Arc<dyn Device>) {
        let config = NodeConfig { changeable_faults: changeable, ..NodeConfig::default() };
        (DiskFaults::new(&config), |all: &DiskFaults| all.wrap(Arc::new(MemDisk::new("m", 512, 4096)), None))
    }

    #[test]
    fn fault_changes_apply_to_open_and_future_disks() {
        let (all, open) = disks(true);
        let first = open(&all);
        assert_eq!(read(&first), Ok(512));
        assert!(all.change("eio".parse().unwrap()));
        let second = open(&all);
        assert_eq!((read(&first), read(&second)), (Err(Errno::IO), Err(Errno::IO)));
        assert!(all.change(Script::default()));
        assert_eq!((read(&first), read(&second)), (Ok(512), Ok(512)));
    }

    #[test]
    fn faults_cannot_be_changed_unless_enabled() {
        let (all, open) = disks(false);
        assert!(!all.change("eio".parse().unwrap()));
        assert_eq!(read(&open(&all)), Ok(512));
    }
}
