//! What the heartbeat layer guarantees to a custom method, and in spite of one.

use std::task::Waker;

use crossbeam_channel::{Receiver, Sender, unbounded};
use uo2cb::core::heartbeat::{Cause, Context, Method, NodeName};
use uo2cb::core::{FenceReason, ItemId, Name, NodeNum, Refusal};
use uo2cb::protocol::Edge;
use uo2cb::{Builder, FastClock, Node};
use uo2cb_test_support::poll::{TIMEOUT, until};

type Job = Box<dyn FnOnce(&mut Context<'_>) + Send>;

/// A method without a timer, which runs the test's jobs when it is woken.
#[derive(Debug)]
struct JobRunner {
    name: &'static str,
    wakers: Sender<Waker>,
    jobs: Receiver<Job>,
}

impl Method for JobRunner {
    fn name(&self) -> &'static str {
        self.name
    }

    fn make_region(&mut self, _: Context<'_>, _: ItemId, _: &Name) -> Result<(), Refusal> {
        Ok(())
    }

    fn drop_region(&mut self, _: Context<'_>, _: ItemId) {}

    fn set_waker(&mut self, waker: Waker) {
        let _ = self.wakers.send(waker);
    }

    fn handle_wake(&mut self, mut cx: Context<'_>) {
        if let Ok(job) = self.jobs.try_recv() {
            job(&mut cx);
        }
    }
}

fn start(builder: Builder) -> (Node, Sender<Job>, Waker) {
    let (wakers, waker) = unbounded();
    let (sender, jobs) = unbounded();
    let method = Box::new(JobRunner { name: "jobs", wakers, jobs });

    let node = builder.method(method).heartbeat_mode("jobs").stop_on_fence(true).start().unwrap();
    (node, sender, waker.try_recv().unwrap())
}

#[test]
fn a_wakeup_from_inside_the_method_is_not_lost_on_either_clock() {
    for builder in [Node::builder(), Node::builder().clock(&FastClock::new().unwrap())] {
        let (_node, jobs, waker) = start(builder);
        let (sender, has_run) = unbounded();
        let inner_waker = waker.clone();
        jobs.send(Box::new(move |_| inner_waker.wake())).unwrap();
        jobs.send(Box::new(move |_| sender.send(()).unwrap())).unwrap();

        waker.wake();

        assert_eq!(has_run.recv_timeout(TIMEOUT), Ok(()));
    }
}

#[test]
fn a_waker_does_not_keep_its_method_alive() {
    let (node, jobs, waker) = start(Node::builder());

    drop(node);
    waker.wake_by_ref();

    until("the method is dropped", || jobs.send(Box::new(|_| ())).is_err());
}

#[test]
fn a_node_that_drop_region_leaves_up_gets_its_down_event() {
    let (node, jobs, waker) = start(Node::builder());
    node.mkdir("cluster/c").unwrap();
    node.mkdir("cluster/c/heartbeat/R").unwrap();
    let (sender, edges) = unbounded();
    let _watch = node.watch(move |event| sender.send(event.edge.clone()).unwrap()).unwrap();
    let join: Job = Box::new(|cx| {
        let region = cx.layer.by_name(b"R").unwrap().id;
        let num = NodeNum::new(1).unwrap();
        cx.node_up(region, NodeName { num, name: cx.nodes.name_of(num) }, Cause::Beats);
    });
    jobs.send(join).unwrap();
    waker.wake();
    assert_eq!(edges.recv_timeout(TIMEOUT), Ok(Edge::Up));

    node.rmdir("cluster/c/heartbeat/R").unwrap();

    assert_eq!(edges.try_iter().collect::<Vec<_>>(), [Edge::Down]);
}

#[test]
fn the_reason_for_a_fence_is_one_line_of_limited_length() {
    let (node, jobs, waker) = start(Node::builder());
    let reason = format!("\0\n\u{202e}{}", "ä".repeat(100_000));

    jobs.send(Box::new(|cx| cx.self_fence(FenceReason::Custom(reason)))).unwrap();
    waker.wake();

    until("the node is fenced", || node.fenced().is_some());
    assert_eq!(node.fenced().unwrap(), format!("\\u{{0}}\\n\\u{{202e}}{}...", "ä".repeat(997)));
}

#[test]
fn a_duplicate_name_fails_the_start() {
    let named = |name| Box::new(JobRunner { name, wakers: unbounded().0, jobs: unbounded().1 });

    for builder in
        [Node::builder().method(named("user")), Node::builder().method(named("a")).method(named("a"))]
    {
        let error = builder.start().unwrap_err().to_string();
        assert!(error.contains("two heartbeat methods are named"), "{error}");
    }
    assert!(Node::builder().mainline().method(named("user")).start().is_ok());
}

#[test]
fn a_method_is_dropped_with_its_node_although_a_subscription_remains() {
    let (node, jobs, waker) = start(Node::builder());
    let _subscription = node.watch(|_| ()).unwrap();

    waker.wake_by_ref();
    drop(node);

    assert!(jobs.send(Box::new(|_| ())).is_err());
}
