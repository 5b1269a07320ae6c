//! The histories that the scenarios in `tests/cli/lab/locks` cannot order, or cannot run on a kernel.

use uo2cb_sys::random::Random;

use super::Mode::{Exclusive, Shared};
use super::*;

const N1: u8 = 1;
const N2: u8 = 2;
const N3: u8 = 3;

#[derive(Default)]
struct Lab {
    table: Table,
    last: u64,
    answers: HashMap<u64, Answer>,
    views: HashMap<u8, Vec<u8>>,
}

impl Lab {
    fn with(members: &[u8]) -> Self {
        let mut lab = Self::default();
        members.iter().for_each(|member| lab.join(*member, &[1, 2, 3]));
        lab
    }

    fn request(&mut self, node: u8, request: Request) -> u64 {
        self.last += 1;
        self.table.request(node, self.last, request);
        self.last
    }

    fn see(&mut self, node: u8, up: &[u8]) {
        let old = self.views.insert(node, up.into()).unwrap_or_default();
        let link = |node: &u8| (Some("R".to_owned()), *node);
        let downs = old.iter().filter(|node| !up.contains(node)).map(link).map(Change::Down);
        let ups = up.iter().filter(|node| !old.contains(node)).map(link).map(Change::Up);
        downs.chain(ups).for_each(|change| self.table.observe(node, change));
    }

    fn join(&mut self, node: u8, up: &[u8]) {
        self.see(node, up);
        self.request(node, Request::Join("R".into()));
    }

    fn call(&mut self, node: u8, call: Call) -> u64 {
        self.request(node, Request::Call("R".into(), "lock".into(), call))
    }

    fn open(&mut self, node: u8) -> u64 {
        self.call(node, Call::Open(Exclusive))
    }

    fn answer(&mut self, number: u64) -> Option<Answer> {
        for (_, number, answer) in self.table.take_answers() {
            assert_eq!(self.answers.insert(number, answer), None, "request {number} has two answers");
        }
        self.answers.get(&number).cloned()
    }

    fn is_granted(&mut self, number: u64) -> bool {
        self.answer(number).is_some_and(|answer| answer.is_ok())
    }
}

#[test]
fn a_crash_keeps_the_locks_and_a_clean_shutdown_releases_them() {
    for is_clean in [true, false] {
        let mut lab = Lab::with(&[N1, N2]);
        lab.open(N2);
        let open = lab.open(N1);

        if is_clean {
            lab.table.shut_down(N2)
        } else {
            lab.table.lose(N2)
        }

        assert_eq!(lab.is_granted(open), is_clean);
    }
}

#[test]
fn a_node_that_joins_after_a_crash_waits_for_the_down_event() {
    let mut lab = Lab::with(&[N2]);
    lab.open(N2);
    lab.table.lose(N2);

    lab.join(N1, &[1, 2]);
    let open = lab.open(N1);
    assert!(!lab.is_granted(open));
    lab.see(N1, &[1]);
    assert!(lab.is_granted(open));
}

#[test]
fn only_an_open_behind_a_crashed_node_awaits_a_down_event() {
    let paused = |node| Outages { paused: [node].into(), ..Outages::default() };
    let mut lab = Lab::with(&[N1, N2, N3]);
    lab.open(N2);
    let open = lab.open(N1);
    assert!(!lab.table.awaits_down_event(), "the holder is running");
    lab.table.lose(N2);
    assert!(lab.table.awaits_down_event());

    lab.table.set_outages(paused(1));
    assert!(!lab.table.awaits_down_event(), "the waiter is paused");
    lab.table.set_outages(Outages::default());
    lab.call(N1, Call::Cancel(open));
    assert!(!lab.table.awaits_down_event(), "the waiter has died");

    lab.open(N1);
    lab.see(N3, &[3]);
    assert!(!lab.table.awaits_down_event(), "the waiter has been evicted");
}

#[test]
fn a_domain_without_survivors_ends_with_the_down_event_or_the_reboot() {
    for (has_rebooted, up) in [(false, &[1][..]), (true, &[1, 2])] {
        let mut lab = Lab::with(&[N2]);
        lab.open(N2);
        lab.table.lose(N2);
        if has_rebooted {
            lab.table.boot(2);
        }

        lab.join(N1, up);
        let open = lab.open(N1);
        assert!(lab.is_granted(open), "{up:?}");
    }
}

#[test]
fn a_late_down_event_does_not_evict_the_next_boot() {
    for is_crash_seen_first in [true, false] {
        let mut lab = Lab::with(&[N1, N2, N3]);
        if is_crash_seen_first {
            lab.table.lose(N2);
        }
        lab.see(N1, &[1, 3]);
        lab.table.lose(N2);
        lab.table.boot(2);
        lab.views.remove(&N2);
        lab.join(N2, &[1, 2, 3]);
        let held = lab.open(N2);
        assert!(lab.is_granted(held));

        lab.see(N3, &[1, 3]);
        let open = lab.open(N1);
        assert!(!lab.is_granted(open));
    }
}

#[test]
fn a_symlink_in_another_region_does_not_keep_a_node_up() {
    let mut lab = Lab::with(&[N1, N2]);
    lab.open(N2);
    let open = lab.open(N1);
    lab.table.lose(N2);

    lab.table.observe(N1, Change::Up((Some("R2".into()), N2)));
    lab.see(N1, &[1, 3]);
    assert!(lab.is_granted(open));
}

#[test]
fn an_evicted_node_waits_until_it_leaves_the_domain() {
    let mut lab = Lab::with(&[N1, N2]);
    lab.open(N2);
    lab.see(N1, &[1]);
    lab.see(N2, &[2]);
    let (kept, lost) = (lab.open(N1), lab.open(N2));
    assert!(lab.is_granted(kept), "the first eviction decides");

    lab.call(N1, Call::Close(Exclusive));
    assert_eq!(lab.answer(lost), None);
    lab.request(N2, Request::Leave("R".into()));
    lab.join(N2, &[2]);
    let open = lab.open(N2);
    assert!(lab.is_granted(open));
}

#[test]
fn a_down_event_outside_the_domain_counts_once_a_member_agrees() {
    for is_linked_again in [false, true] {
        let mut lab = Lab::with(&[N1, N2]);
        lab.open(N2);
        let open = lab.open(N1);
        lab.see(N3, &[1, 2, 3]);
        lab.see(N3, &[1, 3]);
        assert!(!lab.is_granted(open));

        lab.join(N3, if is_linked_again { &[1, 2, 3] } else { &[1, 3] });
        assert_eq!(lab.is_granted(open), !is_linked_again);
    }
}

#[test]
fn the_end_of_a_stale_link_evicts_only_a_node_that_hangs() {
    for hangs in [false, true] {
        let mut lab = Lab::default();
        lab.table.boot(N2);
        lab.join(N1, &[1]);
        lab.table.observe(N1, Change::StaleUp((Some("R".into()), N2)));
        lab.join(N2, &[1, 2]);
        lab.open(N2);
        let open = lab.open(N1);

        lab.table
            .set_outages(Outages { paused: hangs.then_some(N2).into_iter().collect(), ..Outages::default() });
        lab.table.observe(N1, Change::Down((Some("R".into()), N2)));
        assert_eq!(lab.is_granted(open), hangs);
    }
}

#[test]
fn a_canceled_waiter_no_longer_delays_the_next() {
    let mut lab = Lab::with(&[N1, N2]);
    lab.open(N1);
    let canceled = lab.open(N2);
    let next = lab.open(N1);
    assert!(!lab.is_granted(next));

    lab.call(N2, Call::Cancel(canceled));
    assert_eq!(lab.answer(canceled), Some(Err(libc::EINTR)));
    assert!(lab.is_granted(next));
}

#[test]
fn nodes_exclude_each_other_and_every_waiter_gets_its_turn() {
    for seed in 0..300 {
        let mut random = Random(seed);
        let nodes = [N1, N2, N3];
        let mut lab = Lab::with(&nodes);
        let mut opens = Vec::new();

        for step in 0..200 {
            let node = nodes[random.below(3) as usize];
            let mode = [Shared, Exclusive][random.below(2) as usize];
            match random.below(if step < 100 { 6 } else { 1 }) {
                1 | 2 => opens.push((node, mode, lab.call(node, Call::Open(mode)))),
                3 => opens.push((node, mode, lab.call(node, Call::Try(mode)))),
                4 => drop(lab.call(node, Call::Unlink)),
                _ => {
                    if let Some(index) = opens.iter().position(|(.., open)| lab.is_granted(*open)) {
                        let (node, mode, _) = opens.remove(index);
                        lab.call(node, Call::Close(mode));
                    }
                }
            }

            opens.retain(|(.., open)| lab.answer(*open) != Some(Err(libc::ETXTBSY)));
            let held: Vec<_> = opens.iter().filter(|(.., open)| lab.is_granted(*open)).collect();
            for (writer, ..) in held.iter().filter(|(_, mode, _)| *mode == Exclusive) {
                assert!(held.iter().all(|(other, ..)| other == writer), "seed {seed}: {held:?}");
            }
        }
        assert_eq!(opens, [], "seed {seed}");

        nodes.into_iter().for_each(|node| lab.table.shut_down(node));
        assert!(lab.table.domains.is_empty(), "seed {seed}");
    }
}
