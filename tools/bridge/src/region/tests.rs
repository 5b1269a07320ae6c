use std::cell::RefCell;
use std::io::{BufRead, BufReader};
use std::os::fd::BorrowedFd;
use std::rc::Rc;

use crossbeam_channel::{Receiver, unbounded};
use uo2cb_sys::error::CommandError;

use super::*;
use crate::membership::{Member, ReportedLink, Ring, View};

const RING: Ring = Ring { node: 1, seq: 4 };
const PEER: Incarnation = Incarnation { node: 2, number: 2 };

fn member(node: u32) -> Member {
    Member { node, pid: 1 }
}

fn view(node: u32, links: Vec<(Incarnation, ReportedLink)>) -> Input {
    let view = View { ring: RING, number: node.into(), fence: FencePolicy::Confirm, links, dead: Vec::new() };
    Input::Message(member(node), Message::View(view))
}

fn members(nodes: &[u32], left: Vec<(Member, Departure)>) -> Input {
    Input::Members { members: nodes.iter().copied().map(member).collect(), left, joined: Vec::new() }
}

/// Returns the failures on node 1, which has met `nodes` in the group, after further `inputs`.
fn failures(nodes: &[u32], inputs: Vec<Input>) -> Vec<Incarnation> {
    let mut membership = Membership {
        connection: None,
        group: Group::new(member(1), 1, FencePolicy::Confirm, now()),
        unsent: VecDeque::new(),
        own_link: "n1".into(),
        names: BTreeMap::new(),
        link_times: BTreeMap::new(),
    };

    let ring = Input::Ring { ring: RING, nodes: vec![1, 2, 3], whole: true };
    let start = [members(nodes, Vec::new()), ring, Input::Quorum(RING, true)];
    let views = nodes.iter().map(|node| view(*node, Vec::new()));
    for input in start.into_iter().chain(views).chain(inputs) {
        membership.group.handle(now(), input);
        while let Some(action) = membership.group.poll_action() {
            if let Action::Link(incarnation) = action {
                membership.record_link(incarnation);
            }
        }
    }
    membership.failures().into_iter().map(|(incarnation, _)| incarnation).collect()
}

#[test]
fn only_a_member_that_has_failed_and_is_unconfirmed_must_be_fenced() {
    let departs = |how| members(&[1, 3], vec![(member(2), how)]);
    let reported = || view(3, vec![(PEER, ReportedLink::Unfenced)]);

    assert_eq!(failures(&[1, 2, 3], vec![departs(Departure::Died)]), [PEER]);
    assert_eq!(failures(&[1, 3], vec![reported()]), [PEER]);
    assert_eq!(failures(&[1, 2, 3], vec![departs(Departure::Left), reported()]), []);
    assert_eq!(failures(&[1, 2, 3], vec![departs(Departure::Died), reported(), Input::Fenced(2)]), []);
}

const HANDLE: u64 = 7;
const LONG: Duration = Duration::from_secs(3600);

/// The state of a mock connection to Corosync.
#[derive(Default)]
struct MockGroup {
    /// The results of the next calls of cpg_leave(3). Further calls succeed.
    leave_results: VecDeque<Result<bool, CommandError>>,
    leave_calls: usize,
    is_closed: bool,
}

struct MockConnection(Rc<RefCell<MockGroup>>);

impl Connection for MockConnection {
    fn handle(&self) -> u64 {
        HANDLE
    }

    fn local_member(&self) -> Member {
        member(1)
    }

    fn fd(&self) -> BorrowedFd<'_> {
        unreachable!("only the event loop polls")
    }

    fn dispatch(&self) -> Result<(), CommandError> {
        Ok(())
    }

    fn send(&self, _: &[u8]) -> bool {
        true
    }

    fn leave(&self) -> Result<bool, CommandError> {
        let mut group = self.0.borrow_mut();
        group.leave_calls += 1;
        group.leave_results.pop_front().unwrap_or(Ok(true))
    }
}

impl Drop for MockConnection {
    fn drop(&mut self) {
        self.0.borrow_mut().is_closed = true;
    }
}

/// A client that waits for its reply.
struct Client(BufReader<UnixStream>);

impl Client {
    fn reply(&mut self) -> Option<Value> {
        let mut line = String::new();
        self.0.read_line(&mut line).ok()?;
        Some(serde_json::from_str(&line).unwrap())
    }
}

/// A region with a mock connection. The fixture plays the event loop and the symlink worker.
struct Fixture {
    region: ManagedRegion,
    group: Rc<RefCell<MockGroup>>,
    jobs: Receiver<LinkJob>,
    nodes: NodeList,
    reporter: Reporter,
    /// The number of joins that the region has begun.
    joins: usize,
}

impl Fixture {
    /// Node 1 has joined the process group, but is not linked yet.
    fn joining() -> Self {
        let (sender, jobs) = unbounded();
        let group = Rc::<RefCell<MockGroup>>::default();
        let connection = Box::new(MockConnection(Rc::clone(&group)));
        let membership = Membership::new(
            connection,
            Group::new(member(1), 1, FencePolicy::Confirm, now()),
            "node 1".into(),
        );
        let mut region = ManagedRegion::new("R", sender);
        region.state = RegionState::InGroup(Box::new(membership));

        let (reporter, _) = Reporter::new(|_| true).unwrap();
        Self { region, group, jobs, nodes: NodeList::default(), reporter, joins: 0 }
    }

    /// Node 1 is the only member, and is up.
    fn up() -> Self {
        let mut fixture = Self::joining();
        let ring = Input::Ring { ring: RING, nodes: vec![1], whole: true };
        let answers = [Input::Admission(Admission::Granted), Input::Outsiders(BTreeSet::new())];
        for input in [members(&[1], Vec::new()), ring, Input::Quorum(RING, true), view(1, Vec::new())]
            .into_iter()
            .chain(answers)
        {
            fixture.input(input);
        }

        assert_eq!(fixture.state(), "up");
        fixture
    }

    fn input(&mut self, input: Input) {
        self.region.check_leave_delivery(HANDLE, &input);
        self.region.handle(Some(input), &self.nodes, &self.reporter);
        self.settle();
    }

    fn settle(&mut self) {
        while let Ok(job) = self.jobs.try_recv() {
            let input = match job {
                LinkJob::Link(incarnation, _) => Input::Linked(incarnation),
                LinkJob::Unlink { .. } => Input::Unlinked { used: false },
                LinkJob::Clear => {
                    self.region.on_cleared(Vec::new(), true);
                    continue;
                }
                LinkJob::Prepare => {
                    self.joins += 1;
                    continue;
                }
                LinkJob::CheckUnused { .. } => unreachable!("only the event loop queues this job"),
            };
            self.region.handle(Some(input), &self.nodes, &self.reporter);
        }
        self.region.flush(&self.reporter);
        self.region.reply_to_waiters(&self.nodes, None);
    }

    fn request(&mut self, join: bool, timeout: Duration) -> Client {
        let (ours, theirs) = UnixStream::pair().unwrap();
        ours.set_nonblocking(true).unwrap();
        self.region.add_waiter(theirs, join, Instant::now() + timeout);
        if join {
            self.region.join();
        } else {
            self.region.leave(&self.nodes, &self.reporter);
        }

        self.settle();
        Client(BufReader::new(ours))
    }

    fn join(&mut self, timeout: Duration) -> Client {
        self.request(true, timeout)
    }

    fn leave(&mut self, timeout: Duration) -> Client {
        self.request(false, timeout)
    }

    fn deliver_leave(&mut self) {
        self.input(members(&[], vec![(member(1), Departure::Left)]));
    }

    fn pass_leave_timeout(&mut self) {
        self.region.check_leave_timeout(now().after(LEAVE_TIMEOUT), &self.reporter);
        self.settle();
    }

    fn state(&self) -> String {
        self.region.describe(&self.nodes).state
    }
}

fn left() -> Option<Value> {
    Some(json!({"left": "R"}))
}

fn undelivered() -> Option<Value> {
    Some(json!({"left": "R", "undelivered": true}))
}

#[test]
fn a_leave_is_answered_when_corosync_has_delivered_it() {
    let mut fixture = Fixture::up();
    let mut client = fixture.leave(LONG);
    fixture.input(members(&[1], vec![(member(2), Departure::Left)]));
    assert_eq!(client.reply(), None);
    assert_eq!(fixture.state(), "left");
    assert!(!fixture.region.is_out());

    fixture.deliver_leave();

    assert_eq!(client.reply(), left());
    assert!(fixture.region.is_out());
    assert_eq!(fixture.group.borrow().leave_calls, 1);
}

#[test]
fn the_reply_at_a_timeout_says_that_the_leave_is_undelivered() {
    let mut fixture = Fixture::up();
    assert_eq!(fixture.leave(Duration::ZERO).reply(), undelivered());
    assert_eq!(fixture.leave(Duration::ZERO).reply(), undelivered());

    fixture.deliver_leave();

    assert_eq!(fixture.leave(Duration::ZERO).reply(), left());
}

#[test]
fn an_overdue_leave_delays_neither_clients_nor_a_stop() {
    let mut fixture = Fixture::up();
    let mut client = fixture.leave(LONG);

    fixture.pass_leave_timeout();

    assert_eq!(client.reply(), undelivered());
    assert_eq!(fixture.leave(LONG).reply(), undelivered());
    assert!(fixture.region.is_out());
}

#[test]
fn a_join_waits_until_the_leave_is_delivered() {
    let mut fixture = Fixture::up();
    let mut leaving = fixture.leave(LONG);
    let mut joining = fixture.join(LONG);
    assert_eq!(fixture.state(), "joining");
    assert_eq!(fixture.joins, 0);
    assert_eq!(leaving.reply(), None);
    assert!(!fixture.group.borrow().is_closed);

    fixture.deliver_leave();

    assert_eq!(leaving.reply(), left());
    assert_eq!(joining.reply(), None);
    assert_eq!(fixture.joins, 1);
}

#[test]
fn a_queued_join_outlasts_its_timeout_and_that_of_the_leave() {
    let mut fixture = Fixture::up();
    let _leaving = fixture.leave(LONG);

    let reply = fixture.join(Duration::ZERO).reply();
    assert_eq!(reply, Some(error(&format!("region R: {UNDELIVERED}"))));

    fixture.pass_leave_timeout();
    assert_eq!(fixture.joins, 0);

    fixture.deliver_leave();
    assert_eq!(fixture.joins, 1);
}

#[test]
fn a_further_leave_cancels_a_queued_join() {
    let mut fixture = Fixture::up();
    let _first = fixture.leave(LONG);
    let mut joining = fixture.join(LONG);

    let mut second = fixture.leave(LONG);
    fixture.deliver_leave();

    assert_eq!(joining.reply(), Some(error("region R: this node left before the join completed")));
    assert_eq!(second.reply(), left());
    assert_eq!(fixture.joins, 0);
}

#[test]
fn a_leave_is_repeated_while_corosync_is_busy() {
    let mut fixture = Fixture::up();
    fixture.group.borrow_mut().leave_results = [Ok(false), Ok(false)].into();
    let _client = fixture.leave(LONG);

    let is_unsent = [(); 3].map(|()| fixture.region.flush(&fixture.reporter));

    assert_eq!(is_unsent, [true, false, false]);
    assert_eq!(fixture.group.borrow().leave_calls, 3);
}

#[test]
fn a_failed_cpg_leave_closes_the_connection_and_is_reported() {
    let mut fixture = Fixture::up();
    fixture.group.borrow_mut().leave_results = [Err(CommandError::new("cpg_leave has failed"))].into();

    let mut client = fixture.leave(LONG);

    assert_eq!(client.reply(), undelivered());
    assert!(fixture.group.borrow().is_closed);
    assert!(fixture.region.is_out());

    assert_eq!(fixture.leave(LONG).reply(), Some(json!({"left": "R"})));
}

#[test]
fn the_loss_of_corosync_ends_a_leave_and_a_queued_join() {
    let mut fixture = Fixture::up();
    let mut leaving = fixture.leave(LONG);
    let _joining = fixture.join(LONG);

    fixture.region.abandon_leave(&fixture.reporter);
    fixture.settle();

    assert_eq!(leaving.reply(), undelivered());
    assert_eq!(fixture.joins, 0);
    assert!(!fixture.group.borrow().is_closed, "cpg_finalize(3) might hang");
}

#[test]
fn a_member_that_gives_up_disconnects_without_a_leave() {
    let mut fixture = Fixture::up();

    fixture.input(Input::GiveUp(Reason::LinksRemoved));

    assert_eq!(fixture.state(), "given up");
    assert_eq!(fixture.group.borrow().leave_calls, 0);
    assert!(fixture.group.borrow().is_closed);
}

#[test]
fn a_node_that_is_evicted_during_its_join_tries_again_after_its_leave() {
    let mut fixture = Fixture::joining();
    let mut joining = fixture.join(LONG);

    fixture.input(Input::GiveUp(Reason::Evicted(2)));
    assert_eq!(fixture.joins, 0);
    fixture.deliver_leave();

    assert_eq!(fixture.joins, 1);
    assert_eq!(joining.reply(), None);
}
