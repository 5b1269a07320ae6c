//! One lock: who holds it, who waits for it, and its value.

use std::collections::{BTreeMap, BTreeSet};

use super::messages::{Answer, Call, Mode, VALUE_BYTES};
use super::{Answers, Boot};

const DONE: Answer = Ok(Vec::new());

#[derive(Clone, Copy)]
struct Value([u8; VALUE_BYTES]);

impl Default for Value {
    fn default() -> Self {
        Self([0; VALUE_BYTES])
    }
}

#[derive(Default)]
pub(super) struct Lock {
    value: Value,
    /// The boot that keeps the value. At first, that is the lock's first user.
    master: Option<Boot>,
    /// The boots that have the lock's file.
    claims: BTreeMap<Boot, Claim>,
    /// In the order of arrival.
    waiters: Vec<Waiter>,
}

#[derive(Default)]
struct Claim {
    /// The node's copy, which it fetches when it raises its mode.
    value: Value,
    /// It outlasts the open files, until another node waits.
    mode: Option<Mode>,
    /// The number of open files in each [`Mode`].
    files: [u64; 2],
    /// Once this is set, the kernel converts the existing lock instead of requesting a new one.
    was_granted: bool,
}

impl Claim {
    fn needed_mode(&self) -> Option<Mode> {
        [Mode::Exclusive, Mode::Shared].into_iter().find(|mode| self.files[*mode as usize] > 0)
    }
}

#[derive(Clone, Copy)]
struct Waiter {
    boot: Boot,
    number: u64,
    mode: Mode,
    is_try: bool,
    has_waited: bool,
}

impl Waiter {
    fn conflicts_with(self, boot: Boot, mode: Option<Mode>) -> bool {
        boot.node != self.boot.node && mode > self.highest_compatible_mode()
    }

    fn highest_compatible_mode(self) -> Option<Mode> {
        (self.mode == Mode::Shared).then_some(Mode::Shared)
    }
}

impl Lock {
    pub(super) fn is_unused(&self) -> bool {
        self.claims.is_empty()
    }

    pub(super) fn waiters(&self) -> impl Iterator<Item = Boot> {
        self.waiters.iter().map(|waiter| waiter.boot)
    }

    /// An open is only queued, and gets its answer from [`serve`](Self::serve).
    pub(super) fn call(&mut self, boot: Boot, number: u64, call: Call, answers: &mut Answers) {
        let answer = match call {
            Call::Open(mode) | Call::Try(mode) => {
                self.claims.entry(boot).or_default();
                return self.waiters.push(Waiter {
                    boot,
                    number,
                    mode,
                    is_try: matches!(call, Call::Try(_)),
                    has_waited: false,
                });
            }
            Call::Cancel(open) => {
                self.fail_waiters(libc::EINTR, answers, |waiter| {
                    (waiter.boot, waiter.number) == (boot, open)
                });
                DONE
            }
            Call::Close(mode) => {
                if let Some(claim) = self.claims.get_mut(&boot) {
                    claim.files[mode as usize] = claim.files[mode as usize].saturating_sub(1);
                }
                DONE
            }
            Call::Unlink if self.is_used_by(boot) => Err(libc::EBUSY),
            Call::Unlink | Call::Discard => {
                self.release(boot, answers);
                DONE
            }
            Call::Read => Ok(self.claims.get(&boot).map(|claim| claim.value).unwrap_or_default().0.to_vec()),
            Call::Write(data) => {
                if let Some(claim) = self.claims.get_mut(&boot) {
                    claim.value.0.iter_mut().zip(data).for_each(|(byte, new)| *byte = new);
                    // An evicted node must not change what the next holder reads.
                    if claim.mode.is_some() {
                        self.value = claim.value;
                    }
                }
                DONE
            }
        };
        answers.push((boot.node, number, answer));
    }

    fn is_used_by(&self, boot: Boot) -> bool {
        self.claims.get(&boot).and_then(Claim::needed_mode).is_some()
            || self.waiters.iter().any(|waiter| waiter.boot == boot)
    }

    fn fail_waiters(&mut self, errno: i32, answers: &mut Answers, is_meant: impl Fn(&Waiter) -> bool) {
        let failed = self.waiters.iter().filter(|waiter| is_meant(waiter));
        answers.extend(failed.map(|waiter| (waiter.boot.node, waiter.number, Err(errno))));
        self.waiters.retain(|waiter| !is_meant(waiter));
    }

    pub(super) fn release(&mut self, boot: Boot, answers: &mut Answers) {
        self.claims.remove(&boot);
        self.fail_waiters(libc::ENOENT, answers, |waiter| waiter.boot == boot);
    }

    /// Forgets the opens of a boot that will never get their answers.
    pub(super) fn drop_waiters(&mut self, boot: Boot) {
        self.waiters.retain(|waiter| waiter.boot != boot);
    }

    /// Takes the lock from a boot that has been declared down. It may have left an incomplete value.
    pub(super) fn recover(&mut self, boot: Boot) {
        if self.claims.get_mut(&boot).and_then(|claim| claim.mode.take()) == Some(Mode::Exclusive) {
            self.value = Value::default();
        }
        self.lose_master(boot);
    }

    /// If `boot` has kept the value, only an exclusive holder can restore it.
    pub(super) fn lose_master(&mut self, boot: Boot) {
        if self.master == Some(boot) {
            self.master =
                self.claims.iter().find(|(_, claim)| claim.mode.is_some()).map(|(holder, _)| *holder);
            if self.claims.values().all(|claim| claim.mode != Some(Mode::Exclusive)) {
                self.value = Value::default();
            }
        }
    }

    /// Answers the waiters whose turn it is. While the domain `is_stalled`, a node gets only a mode that it has.
    pub(super) fn serve(&mut self, is_stalled: bool, evicted: &BTreeSet<Boot>, answers: &mut Answers) {
        // The highest mode for which each node still waits.
        let mut earlier = BTreeMap::<u8, (Boot, Mode)>::new();
        for waiter in std::mem::take(&mut self.waiters) {
            let Waiter { boot, number, mode, is_try, has_waited } = waiter;
            if evicted.contains(&boot) {
                self.waiters.push(waiter);
                continue;
            }

            let own = self.claims.iter().filter(|(holder, _)| holder.node == boot.node);
            let held = own.filter_map(|(_, claim)| claim.mode).max();
            // As in the kernel, a node without a mode yields only to conversions, unless its first request is queued.
            let yields_to_all = held.is_some() || has_waited && !self.is_converting(boot.node);
            let is_ahead = |other: &Boot| yields_to_all || self.is_converting(other.node);
            let is_overtaking = earlier
                .values()
                .any(|(other, mode)| is_ahead(other) && waiter.conflicts_with(*other, Some(*mode)));

            let is_granted = if held >= Some(mode) {
                (!is_overtaking).then_some(true)
            } else if is_stalled || earlier.contains_key(&boot.node) {
                None
            } else if is_try {
                // As in the kernel, even a try-lock waits until its node has yielded to an earlier waiter.
                let must_yield =
                    earlier.values().any(|(_, wanted)| held.is_some() && *wanted == Mode::Exclusive);
                (!must_yield).then(|| !is_overtaking && !self.conflicts_with(waiter))
            } else {
                (!is_overtaking && self.make_room(waiter)).then_some(true)
            };

            match is_granted {
                Some(true) => {
                    let claim = self.claims.entry(boot).or_default();
                    if claim.mode < Some(mode) {
                        (claim.mode, claim.value) = (Some(mode), self.value);
                    }
                    self.master.get_or_insert(boot);
                    claim.files[mode as usize] += 1;
                    claim.was_granted = true;
                    answers.push((boot.node, number, DONE));
                }
                Some(false) => answers.push((boot.node, number, Err(libc::ETXTBSY))),
                None => {
                    self.waiters.push(Waiter { has_waited: true, ..waiter });
                    if !is_try {
                        let (_, wanted) = earlier.entry(boot.node).or_insert((boot, mode));
                        *wanted = mode.max(*wanted);
                    }
                }
            }
        }
    }

    fn is_converting(&self, node: u8) -> bool {
        self.claims.iter().any(|(holder, claim)| holder.node == node && claim.was_granted)
    }

    fn conflicts_with(&self, waiter: Waiter) -> bool {
        self.claims.iter().any(|(holder, claim)| waiter.conflicts_with(*holder, claim.mode))
    }

    /// Lowers the modes of other nodes as far as their open files allow. Returns whether that is enough.
    fn make_room(&mut self, waiter: Waiter) -> bool {
        for (holder, claim) in &mut self.claims {
            if waiter.conflicts_with(*holder, claim.mode) {
                claim.mode = claim.needed_mode().max(waiter.highest_compatible_mode());
            }
        }
        !self.conflicts_with(waiter)
    }
}
