//! Compares all observable state of the engine and the reference model.

use std::collections::BTreeSet;
use std::iter;

use uo2cb_core::tree::{Answer, Object, Op as TreeOp};
use uo2cb_core::{Action, Caller, Input, Instant, ItemId, Note, Reply, RequestId, View};

use super::{Run, attr_of, text};
use crate::model::reference::{join, leaf, parent};
use crate::model::shared_inputs::SnapshotEntry;

impl Run {
    fn query(&mut self, op: TreeOp<'_>) -> Answer {
        let request = RequestId(u64::MAX);
        let caller = Caller::default();
        self.engine.handle(self.now(), Input::Tree { request, caller, view: View::Config, op });

        // The call may also run connection timers. Ignore their actions.
        let about_connections = |action: &Action| {
            matches!(action, Action::Net(_) | Action::Watched(..) | Action::Note(Note::Net(_)))
        };
        let other = |action: &Action| !about_connections(action);
        let mut actions: Vec<_> = iter::from_fn(|| self.poll_action()).filter(other).collect();
        match (actions.pop(), actions.pop()) {
            (Some(Action::Reply { result: Ok(Reply::Tree(answer)), .. }), None) => answer,
            several => panic!("expected exactly one reply to a query: {several:?}"),
        }
    }

    /// Reads the whole tree through the engine, and records the ID of every path.
    pub(super) fn listing(&mut self) -> Vec<SnapshotEntry> {
        self.objects.clear();
        let mut all = Vec::new();
        self.walk("", Object::Dir(ItemId::ROOT), &mut all);
        all
    }

    fn walk(&mut self, path: &str, object: Object, all: &mut Vec<SnapshotEntry>) {
        self.objects.insert(path.to_owned(), object);
        let Answer::Attr(attr) = self.query(TreeOp::Stat(object)) else { panic!("no attributes of {path}") };
        let op = match object {
            Object::Dir(_) => None,
            Object::Attribute(item, attribute) => Some(TreeOp::Show { item, attribute }),
            Object::Link(link) => Some(TreeOp::Readlink(link)),
        };
        let body = op.map(|op| match self.query(op) {
            Answer::Text(body) => text(&body),
            other => panic!("{path}: {other:?}"),
        });
        all.push((path.to_owned(), attr_of(&attr), body));

        if let Object::Dir(id) = object {
            let Answer::Entries(entries) = self.query(TreeOp::List(id)) else {
                panic!("no entries of {path}")
            };
            for entry in entries {
                self.walk(&join(path, &text(&entry.name)), entry.object, all);
            }
        }
    }

    pub(super) fn compare(&mut self) {
        if self.model.stopped() {
            return;
        }

        let listed = self.listing();
        let expected = self.model.snapshot();
        let first = listed.iter().zip(&expected).find(|(got, expected)| got != expected);
        assert!(first.is_none(), "first difference of the trees (got, expected): {first:?}");
        assert_eq!(listed.len(), expected.len(), "entries");

        let entry = |(path, object): (&String, &Object)| {
            let cached = !path.is_empty() && !matches!(object, Object::Attribute(..));
            cached.then(|| (self.dir(parent(path)), leaf(path).as_bytes().to_vec()))
        };
        assert_eq!(self.cache, self.objects.iter().filter_map(entry).collect(), "the cached entries");
        self.compare_status();
    }

    fn compare_status(&self) {
        let status = self.engine.status();
        let mut up = Vec::new();
        for region in &status.regions {
            let object = self.objects.iter().find(|(_, object)| **object == Object::Dir(region.id));
            let (path, _) = object.expect("the directory of a region");
            assert_eq!(region.holds, self.model.holds(path), "holds of {path}");
            for (node, since) in &region.up {
                up.push((path.clone(), u64::from(node.num.get()), text(node.name.as_bytes()), *since));
            }
        }
        let expected = self.model.up();
        assert_eq!(up, expected, "up in each region");

        let all: BTreeSet<_> = expected.iter().map(|(_, num, ..)| *num).collect();
        let union = self.engine.live_nodes();
        assert!(union.iter().map(|num| u64::from(num.get())).eq(all), "up in all: {union}");

        assert_eq!(self.engine.pending_requests(), self.model.waiting(), "waiting requests");
        assert_eq!(status.consumers, self.model.consumers().len(), "consumers");
        assert_eq!(status.method, Some(self.model.method), "method");

        let deadline = self.engine.poll_timeout().map(Instant::since_start);
        let expected = self.model.deadline();
        let others = self.listens && !self.model.up().is_empty();
        let early = others && deadline.is_some_and(|at| expected.is_none_or(|expected| at < expected));
        assert!(deadline == expected || early, "deadline: {deadline:?}, not {expected:?}");
    }
}
