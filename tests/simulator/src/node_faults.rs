//! Applies faults to nodes and dispatches events to them. Events are delayed while a node is slow, and queued
//! while it is paused.

use uo2cb_core::heartbeat::disk::{Access, DiskInfo, DiskResult};
use uo2cb_core::{Errno, Input, Refusal};

use super::disk::{Io, IoKind};
use super::event_loop::{Completion, Event, Simulation};
use super::region_model::LastBlock;
use super::run_config::{DiskFault, Fault, Kind};
use super::{MS, SEC, Us};

impl Simulation {
    /// Starts the configured fault with this index.
    pub(super) fn begin_fault(&mut self, number: usize) {
        let fault = self.config.faults[number];
        self.trace(0, format_args!("fault {number}: {fault:?}"));

        let n = usize::from(fault.node);
        let end = fault.end;
        match fault.kind {
            Kind::Crash => {
                self.nodes[n].halt();
                self.drop_sockets(n, false);
                self.schedule(end, n, move |sim| sim.boot(n));
            }
            Kind::Shutdown => self.notify(n, move |sim| sim.shut_down(n, end)),
            Kind::Pause if self.nodes[n].engine.is_some() => {
                self.nodes[n].paused_until = self.nodes[n].paused_until.max(end);
                self.nodes[n].wake = None;
                self.schedule(end, n, move |sim| sim.resume(n));
            }
            Kind::ClockJump(seconds) => self.nodes[n].wall_offset += seconds,
            Kind::Disk(disk, DiskFault::StaleRead) => {
                if let Some(disk) = self.disks.get_mut(usize::from(disk)) {
                    disk.snapshot(number);
                }
            }
            Kind::Recreate(region) if usize::from(region) < self.disks.len() => {
                let wait = end - fault.at;
                self.notify(n, move |sim| sim.remove_region(n, region.into(), wait));
            }
            Kind::Break(other) => self.break_next(n, other.into()),
            Kind::Leave(other) => {
                // On a slow node, `notify` delays the removal of the symlink. Delay its recreation by the
                // same amount, so that the two steps stay in order.
                let back = end + self.slowdown(n) - self.now;
                self.notify_after(back, n, move |sim| sim.link(n, other, true));
                self.notify(n, move |sim| sim.link(n, other, false));
            }
            Kind::Blackhole(_) | Kind::Partition(_) => self.begin_partition(),
            // The other faults need no action when they start. The code that simulates their effect checks
            // whether they are active.
            _ => {}
        }
    }

    /// How much the active `Slow` faults delay a node's events and timers.
    pub(super) fn slowdown(&self, n: usize) -> Us {
        let delay = |fault: &Fault| match fault.kind {
            Kind::Slow(delay) if usize::from(fault.node) == n => delay,
            _ => 0,
        };
        self.active_faults().map(delay).max().unwrap_or(0)
    }

    /// Sends an event to a node's process now. A slow node handles it late.
    fn notify(&mut self, n: usize, event: impl FnOnce(&mut Self) + 'static) {
        self.dispatch(n, self.nodes[n].incarnation, Box::new(event));
    }

    /// Sends an event to a node's process after `wait`, unless the process has exited by then.
    pub(super) fn notify_after(&mut self, wait: Us, n: usize, event: impl FnOnce(&mut Self) + 'static) {
        let incarnation = self.nodes[n].incarnation;
        self.schedule(self.now + wait, n, move |sim| sim.receive(n, incarnation, Box::new(event)));
    }

    /// Like [`notify`](Self::notify), but for a specific incarnation of the node.
    pub(super) fn dispatch(&mut self, n: usize, incarnation: u32, event: Event) {
        match self.slowdown(n) {
            0 => self.receive(n, incarnation, event),
            delay => self.schedule(self.now + delay, n, move |sim| sim.receive(n, incarnation, event)),
        }
    }

    fn receive(&mut self, n: usize, incarnation: u32, event: Event) {
        let node = &mut self.nodes[n];
        if node.engine.is_none() || node.incarnation != incarnation {
            return;
        }
        if self.now < node.paused_until || !node.queued.is_empty() {
            node.queued.push_back(event);
        } else {
            event(self);
        }
    }

    /// Resumes a paused node. Its timers and its queued events run in a random order.
    fn resume(&mut self, n: usize) {
        if self.nodes[n].engine.is_none() || self.now < self.nodes[n].paused_until {
            return;
        }
        self.trace(n, format_args!("runs again"));
        if self.rngs[n].chance(50) {
            self.run_timers(n);
        }
        while let Some(event) = self.nodes[n].queued.pop_front() {
            event(self);
        }
        if self.nodes[n].engine.is_some() {
            self.run_timers(n);
        }
    }

    /// Shuts a node down cleanly. It reboots no earlier than `restart_at`.
    fn shut_down(&mut self, n: usize, restart_at: Us) {
        self.schedule(restart_at.max(self.now), n, move |sim| sim.boot(n));
        self.nodes[n].stopping = true;
        self.input(n, Input::Shutdown, Completion::None);
        let open = &self.nodes[n].requests;
        assert!(open.is_empty(), "a shutdown answers every request immediately: node {n}: {open:?}");
    }

    /// Passes the completion of a disk request to the engine.
    pub(super) fn io_done(&mut self, n: usize, io: Io) {
        let Io { item: disk, session, region, kind, found, stale, fails, .. } = io;
        let node = &mut self.nodes[n];
        if node.open.get(&disk) != Some(&session) {
            return;
        }

        match kind {
            IoKind::Open(generation) => {
                let name = format!("sd{region}");
                let pid = 1000 + region as u32;
                let info = DiskInfo { name, sector_bytes: 512, regular_file: false, generation, pid };
                let result = if fails { Err(Refusal::System(Errno::EIO)) } else { Ok(info) };
                let completion = Completion::Opened { region, generation: (!fails).then_some(generation) };
                self.input(n, Input::Disk(disk, DiskResult::Opened(result)), completion)
            }
            IoKind::Slots(op, access) => {
                let bytes = if fails { None } else { Some(found.unwrap_or_default()) };
                let completion = match (access, node.last_blocks.get_mut(&disk)) {
                    (Access::Read { first, .. }, _) => {
                        Completion::Read { region, first: first as usize, bytes: bytes.clone(), stale }
                    }
                    (Access::Write { .. }, Some((_, last_block))) => {
                        if *last_block == LastBlock::Submitted {
                            *last_block = LastBlock::Done;
                        }
                        Completion::None
                    }
                    (Access::Write { .. }, None) => Completion::Written { region, ok: !fails },
                };

                let result = bytes.as_deref().ok_or(Errno::EIO);
                self.input(n, Input::Disk(disk, DiskResult::Done(op, result)), completion)
            }
        }
    }

    /// Halts a node that has self-fenced, and schedules its reboot.
    pub(super) fn on_self_fence(&mut self, n: usize) {
        self.count("fences");
        self.fences.push((self.now, n));
        let restart_at = self.now + 5 * SEC + self.rngs[n].below(30 * SEC) + MS;
        self.nodes[n].halt();
        self.drop_sockets(n, self.config.exits);
        self.schedule(restart_at, n, move |sim| sim.boot(n));
    }
}
