//! A test harness around an engine. It takes paths instead of ids, and returns replies instead of actions.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use crate::heartbeat::{Edge, Event};
use crate::tree::{Answer, Forbidden, Object, Op, SetAttr};
use crate::{
    Action, Caller, Config, ConsumerId, Engine, Errno, Input, Instant, ItemId, Name, NodeNum, Note, Now,
    Refusal, Reply, RequestId, Subscribe, View,
};

pub(crate) const CALLER: Caller = Caller { pid: 7, uid: 8, gid: 9 };
pub(crate) const WALL_CLOCK_START: Duration = Duration::from_secs(1_700_000_000);

pub(crate) fn node(num: u8) -> NodeNum {
    NodeNum::new(num.into()).unwrap()
}

pub(crate) fn name(text: &str) -> Name {
    Name::new(text.as_bytes()).unwrap()
}

pub(crate) fn at_ms(ms: u64) -> Instant {
    Instant::at(Duration::from_millis(ms))
}

pub(crate) fn at_secs(secs: u64) -> Instant {
    Instant::at(Duration::from_secs(secs))
}

pub(crate) struct Harness {
    pub(crate) engine: Engine,
    pub(crate) mono: Duration,
    /// Maps monotonic time to wall-clock time.
    pub(crate) wall: fn(Duration) -> Duration,
    pub(crate) log: Vec<Action>,
    next: u64,
}

impl Harness {
    pub(crate) fn new() -> Self {
        Self::with(&Config::default())
    }

    pub(crate) fn with(config: &Config) -> Self {
        let now = Now { mono: Instant::default(), unix: WALL_CLOCK_START };
        Self {
            engine: Engine::new(config, Vec::new(), now),
            mono: Duration::ZERO,
            wall: |mono| WALL_CLOCK_START + mono,
            log: Vec::new(),
            next: 0,
        }
    }

    /// Sets up the disk heartbeat and an empty cluster c.
    pub(crate) fn disk() -> Self {
        let mut harness = Self::new();
        harness.mkdir("cluster/c").unwrap();
        harness
    }

    /// Sets up the user heartbeat, cluster c with nodes n0 (local) to n3, and region R.
    pub(crate) fn user() -> Self {
        let mut harness = Self::new();
        harness.write("cluster/heartbeat_mode", "user").unwrap();
        harness.mkdir("cluster/c").unwrap();
        (0..4).for_each(|num| harness.node(num));
        harness.local("n0");
        harness.mkdir("cluster/c/heartbeat/R").unwrap();
        harness.log.clear();
        harness
    }

    pub(crate) fn now(&self) -> Now {
        Now { mono: Instant::at(self.mono), unix: (self.wall)(self.mono) }
    }

    pub(crate) fn wait(&mut self, ms: u64) {
        self.mono += Duration::from_millis(ms);
        self.engine.handle_timeout(self.now());
        self.drain();
    }

    pub(crate) fn input(&mut self, input: Input<'_>) {
        self.engine.handle(self.now(), input);
        self.drain();
    }

    /// Resets the engine, without waiting for final heartbeat blocks.
    pub(crate) fn reset(&mut self) {
        self.engine.begin_reset(self.now());
        self.drain();
        self.finish_reset();
    }

    pub(crate) fn finish_reset(&mut self) {
        self.engine.finish_reset(&Config::default(), self.now());
        self.drain();
    }

    fn drain(&mut self) {
        self.log.extend(core::iter::from_fn(|| self.engine.poll_action()));
    }

    fn request(&mut self) -> RequestId {
        self.next += 1;
        RequestId(self.next)
    }

    fn submit(&mut self, view: View, op: Op<'_>) -> RequestId {
        let request = self.request();
        self.input(Input::Tree { request, caller: CALLER, view, op });
        request
    }

    /// The reply to a request, if it has arrived. Panics if there are two.
    pub(crate) fn answer(&self, request: RequestId) -> Option<Result<Reply, Refusal>> {
        let mut answers = self.log.iter().filter_map(|action| match action {
            Action::Reply { request: to, result } if *to == request => Some(result.clone()),
            _ => None,
        });
        let answer = answers.next();
        assert_eq!(answers.next(), None, "answered twice");
        answer
    }

    /// The result of a request, or `None` if it is still pending.
    pub(crate) fn done(&self, request: RequestId) -> Option<Result<(), Refusal>> {
        self.answer(request).map(|answer| answer.map(|_| ()))
    }

    pub(crate) fn tree(&mut self, view: View, op: Op<'_>) -> Result<Answer, Refusal> {
        let request = self.submit(view, op);
        match self.answer(request).expect("an immediate reply")? {
            Reply::Tree(answer) => Ok(answer),
            Reply::Subscribed(up) => panic!("{up:?}"),
        }
    }

    pub(crate) fn find(&self, view: View, path: &str) -> Option<Object> {
        let items = self.engine.tree(view).items();
        path.split('/').filter(|name| !name.is_empty()).try_fold(Object::Dir(ItemId::ROOT), |at, name| {
            match at {
                Object::Dir(dir) => items.child(dir, name.as_bytes()),
                Object::Link(_) | Object::Attribute(..) => None,
            }
        })
    }

    pub(crate) fn dir(&self, path: &str) -> ItemId {
        match self.find(View::Config, path) {
            Some(Object::Dir(dir)) => dir,
            other => panic!("{path}: {other:?}"),
        }
    }

    pub(crate) fn attribute(&self, view: View, path: &str) -> (ItemId, u8) {
        let Some(Object::Attribute(item, attribute)) = self.find(view, path) else { panic!("{path}") };
        (item, attribute)
    }

    fn split<'a>(&self, path: &'a str) -> (ItemId, &'a [u8]) {
        let (dir, name) = path.rsplit_once('/').unwrap_or(("", path));
        (self.dir(dir), name.as_bytes())
    }

    pub(crate) fn mkdir(&mut self, path: &str) -> Result<(), Refusal> {
        let (dir, name) = self.split(path);
        self.tree(View::Config, Op::Mkdir { dir, name }).map(|_| ())
    }

    pub(crate) fn submit_rmdir(&mut self, path: &str) -> RequestId {
        let (dir, name) = self.split(path);
        self.submit(View::Config, Op::Rmdir { dir, name })
    }

    pub(crate) fn rmdir(&mut self, path: &str) -> Result<(), Refusal> {
        let request = self.submit_rmdir(path);
        self.done(request).expect("an immediate reply")
    }

    pub(crate) fn submit_write(&mut self, path: &str, text: &str) -> RequestId {
        let (item, attribute) = self.attribute(View::Config, path);
        self.submit(View::Config, Op::Store { item, attribute, data: text.as_bytes() })
    }

    pub(crate) fn write_in(&mut self, view: View, path: &str, text: &str) -> Result<usize, Refusal> {
        let (item, attribute) = self.attribute(view, path);
        match self.tree(view, Op::Store { item, attribute, data: text.as_bytes() })? {
            Answer::Stored(length) => Ok(length),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn write(&mut self, path: &str, text: &str) -> Result<usize, Refusal> {
        self.write_in(View::Config, path, text)
    }

    pub(crate) fn read_in(&mut self, view: View, path: &str) -> String {
        let op = match self.find(view, path) {
            Some(Object::Attribute(item, attribute)) => Op::Show { item, attribute },
            Some(Object::Link(link)) => Op::Readlink(link),
            other => panic!("{path}: {other:?}"),
        };
        match self.tree(view, op) {
            Ok(Answer::Text(text)) => String::from_utf8(text).unwrap(),
            other => panic!("{path}: {other:?}"),
        }
    }

    pub(crate) fn read(&mut self, path: &str) -> String {
        self.read_in(View::Config, path)
    }

    pub(crate) fn list(&mut self, view: View, path: &str) -> Vec<String> {
        let Some(Object::Dir(dir)) = self.find(view, path) else { panic!("{path}") };
        match self.tree(view, Op::List(dir)) {
            Ok(Answer::Entries(entries)) => {
                entries.into_iter().map(|entry| String::from_utf8(entry.name).unwrap()).collect()
            }
            other => panic!("{path}: {other:?}"),
        }
    }

    pub(crate) fn set_attr(&mut self, path: &str, change: SetAttr) -> Result<Answer, Refusal> {
        let object = self.find(View::Config, path).unwrap();
        self.tree(View::Config, Op::SetAttr(object, change))
    }

    pub(crate) fn forbidden(&mut self, path: &str, call: Forbidden) -> Refusal {
        let (dir, name) = self.split(path);
        self.tree(View::Config, Op::Forbidden { dir, name, call }).unwrap_err()
    }

    pub(crate) fn submit_link(&mut self, target: &str, path: &str) -> RequestId {
        let target = self.find(View::Config, target).ok_or(Refusal::TargetMissing.into());
        let (dir, name) = self.split(path);
        self.submit(View::Config, Op::Symlink { dir, name, target })
    }

    pub(crate) fn link(&mut self, target: &str, path: &str) -> Result<(), Refusal> {
        let request = self.submit_link(target, path);
        self.done(request).expect("an immediate reply")
    }

    pub(crate) fn unlink(&mut self, path: &str) -> Result<(), Refusal> {
        let (dir, name) = self.split(path);
        self.tree(View::Config, Op::Unlink { dir, name }).map(|_| ())
    }

    /// Creates node n`num` in cluster c, and sets all its attributes except `local`.
    pub(crate) fn node(&mut self, num: u8) {
        let dir = alloc::format!("cluster/c/node/n{num}");
        self.mkdir(&dir).unwrap();
        for (file, value) in [
            ("ipv4_port", "7777".to_string()),
            ("ipv4_address", alloc::format!("10.0.0.{num}")),
            ("num", num.to_string()),
        ] {
            self.write(&alloc::format!("{dir}/{file}"), &value).unwrap();
        }
    }

    pub(crate) fn submit_local(&mut self, node: &str, value: &str) -> RequestId {
        self.submit_write(&alloc::format!("cluster/c/node/{node}/local"), value)
    }

    pub(crate) fn listening(&mut self, request: RequestId, result: Result<(), Errno>) {
        self.input(Input::Listening { request, result });
    }

    pub(crate) fn local(&mut self, node: &str) {
        let request = self.submit_local(node, "1");
        self.listening(request, Ok(()));
        assert_eq!(self.done(request), Some(Ok(())));
    }

    /// Returns the numbers of the nodes that are up.
    pub(crate) fn subscribe(&mut self, registration: Registration) -> Result<Vec<u8>, Refusal> {
        let request = self.request();
        let Registration { consumer, region, each_region, timeout_ms } = registration;
        self.input(Input::Subscribe(Subscribe {
            request,
            consumer: ConsumerId(consumer),
            region: region.map(str::as_bytes),
            edge: None,
            each_region,
            priority: 0,
            ack_timeout: timeout_ms.map(Duration::from_millis),
        }));
        match self.answer(request).expect("an immediate reply")? {
            Reply::Subscribed(up) => Ok(up.into_iter().map(|up| up.node.num.get()).collect()),
            Reply::Tree(answer) => panic!("{answer:?}"),
        }
    }

    pub(crate) fn delivered(&mut self, consumer: u64, event: u64) {
        self.input(Input::Delivered { consumer: ConsumerId(consumer), event });
    }

    pub(crate) fn unsubscribe(&mut self, consumer: u64) {
        self.input(Input::Unsubscribe(ConsumerId(consumer)));
    }

    /// All deliveries so far, as (consumer, event).
    pub(crate) fn deliveries(&self) -> Vec<(u64, Event)> {
        let deliveries = self.log.iter().filter_map(|action| match action {
            Action::Deliver { consumer, event } => Some((consumer.0, event.clone())),
            _ => None,
        });
        deliveries.collect()
    }

    /// All deliveries so far, as (consumer, direction, node number).
    pub(crate) fn delivery_summary(&self) -> Vec<(u64, Edge, u8)> {
        let deliveries = self.deliveries().into_iter();
        deliveries.map(|(consumer, event)| (consumer, event.edge, event.node.num.get())).collect()
    }

    pub(crate) fn log_records(&self) -> Vec<&Note> {
        let records = self.log.iter().filter_map(|action| match action {
            Action::Note(note) => Some(note),
            _ => None,
        });
        records.collect()
    }

    pub(crate) fn log_lines(&self) -> Vec<String> {
        self.log_records().into_iter().map(ToString::to_string).collect()
    }

    pub(crate) fn logged(&self, wanted: &Action) -> usize {
        self.log.iter().filter(|action| *action == wanted).count()
    }
}

/// The region of [`Harness::user`].
pub(crate) const REGION: &str = "cluster/c/heartbeat/R";

/// Links a node into a region.
pub(crate) fn up(harness: &mut Harness, node: &str, region: &str) -> RequestId {
    let link = alloc::format!("cluster/c/heartbeat/{region}/{node}");
    harness.submit_link(&alloc::format!("cluster/c/node/{node}"), &link)
}

/// `timeout_ms` is the consumer's acknowledgement timeout.
#[derive(Clone, Copy, Default)]
pub(crate) struct Registration {
    pub(crate) consumer: u64,
    pub(crate) region: Option<&'static str>,
    pub(crate) each_region: bool,
    pub(crate) timeout_ms: Option<u64>,
}

impl Registration {
    pub(crate) fn all(consumer: u64) -> Self {
        Self { consumer, ..Self::default() }
    }

    pub(crate) fn of(consumer: u64, region: &'static str) -> Self {
        Self { region: Some(region), ..Self::all(consumer) }
    }
}
