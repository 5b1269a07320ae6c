//! Starts processes that stress a mount, and checks what they report.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use uo2cb_test_support::poll::TIMEOUT;
use uo2cb_test_support::rng::Rng;

use crate::node::callers::event_checker::{Member, Watcher, member};
use crate::node::callers::worker::{self, is_removed_with};

/// The longest time that a worker's call may take. It is generous, because the host may be busy.
const MAX_CALL_TIME: Duration = Duration::from_secs(20);

struct Worker {
    child: Child,
    input: Option<ChildStdin>,
    /// The objects that this worker has created and not removed. The worker's current call may still change
    /// the object named by `in_flight`.
    objects: BTreeSet<String>,
    in_flight: Option<String>,
    /// The objects that the worker found when it started.
    found: BTreeSet<String>,
    last_line: Instant,
    killed: bool,
    /// The worker's last line, once it has been received.
    final_line: Option<String>,
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A message from the thread that reads a worker's standard output.
enum WorkerOutput {
    Line { number: usize, line: String },
    Closed { number: usize },
}

pub(crate) struct Workers {
    root: PathBuf,
    rng: Rng,
    workers: Vec<Worker>,
    lines: Receiver<WorkerOutput>,
    sender: Sender<WorkerOutput>,
    /// How many times the workers reported each change of a symlink. The flag in the key is true for a
    /// creation and false for a removal.
    changes: BTreeMap<(Member, bool), u64>,
    pub(crate) kills: u64,
    pub(crate) slowest: Duration,
}

impl Workers {
    pub(crate) fn start(root: PathBuf, count: usize, seed: u64) -> Self {
        let (sender, lines) = channel();
        let mut workers = Self {
            root,
            rng: Rng::new(seed),
            workers: Vec::new(),
            lines,
            sender,
            changes: BTreeMap::new(),
            kills: 0,
            slowest: Duration::ZERO,
        };
        for number in 0..count {
            let worker = workers.spawn(number, BTreeSet::new(), None);
            workers.workers.push(worker);
        }
        workers
    }

    fn spawn(&mut self, number: usize, objects: BTreeSet<String>, in_flight: Option<String>) -> Worker {
        let mut child = worker::command(&self.root, number, self.rng.number())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let input = child.stdin.take();

        let output = BufReader::new(child.stdout.take().unwrap());
        let sender = self.sender.clone();
        std::thread::spawn(move || {
            for line in
                output.lines().map_while(Result::ok).skip_while(|line| worker::is_harness_header(line))
            {
                let _ = sender.send(WorkerOutput::Line { number, line });
            }
            let _ = sender.send(WorkerOutput::Closed { number });
        });

        Worker {
            child,
            input,
            objects,
            in_flight,
            found: BTreeSet::new(),
            last_line: Instant::now(),
            killed: false,
            final_line: None,
        }
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.workers.iter().flat_map(|worker| worker.objects.iter().cloned()).collect()
    }

    pub(crate) fn all_finished_with(&self, prefix: &str) -> bool {
        let matches =
            |worker: &Worker| worker.final_line.as_ref().is_some_and(|line| line.starts_with(prefix));
        self.workers.iter().all(matches)
    }

    /// Lets the workers run, and kills and replaces them at random.
    pub(crate) fn work(&mut self, time: Duration, watcher: &Watcher) {
        let end = Instant::now() + time;
        let mut next_kill = Instant::now();
        while Instant::now() < end {
            self.listen(next_kill.min(end), Some(watcher));
            if Instant::now() >= next_kill {
                let target = self.rng.below(self.workers.len() as u64) as usize;
                self.kill(target);
                next_kill = Instant::now() + Duration::from_millis(10 + self.rng.below(120));
            }
        }
    }

    pub(crate) fn stop(&mut self, watcher: &Watcher) {
        // Wait until every killed worker has been replaced, because the replacement checks the state that the
        // killed worker left behind.
        let deadline = Instant::now() + TIMEOUT;
        while self.workers.iter().any(|worker| worker.killed) {
            assert!(Instant::now() < deadline, "a killed process has not exited");
            self.listen(Instant::now() + Duration::from_millis(20), Some(watcher));
        }

        // A worker stops when its standard input is closed.
        for worker in &mut self.workers {
            worker.input = None;
        }
        self.wait(Some(watcher));
    }

    /// Waits until all workers have exited. `watcher` is `None` if the daemon has exited.
    pub(crate) fn wait(&mut self, watcher: Option<&Watcher>) {
        let deadline = Instant::now() + TIMEOUT;
        while self.workers.iter().any(|worker| worker.final_line.is_none()) {
            assert!(Instant::now() < deadline, "not all workers have exited");
            self.listen(Instant::now() + Duration::from_millis(20), watcher);
        }
    }

    fn kill(&mut self, number: usize) {
        let worker = &mut self.workers[number];
        if !worker.killed && worker.final_line.is_none() {
            worker.child.kill().unwrap();
            worker.killed = true;
            self.kills += 1;
        }
    }

    /// Processes the workers' output until `end`, and then checks that no worker hangs.
    fn listen(&mut self, end: Instant, watcher: Option<&Watcher>) {
        loop {
            let remaining = end.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(remaining) {
                Ok(WorkerOutput::Line { number, line }) => self.on_line(number, &line, watcher),
                Ok(WorkerOutput::Closed { number }) => self.on_exit(number),
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => unreachable!("a sender is kept"),
            }
            if remaining.is_zero() {
                break;
            }
        }

        for (number, worker) in self.workers.iter().enumerate() {
            let hangs = worker.final_line.is_none() && worker.last_line.elapsed() >= TIMEOUT;
            assert!(!hangs, "process {number} hangs: {:?}", worker.in_flight);
        }
    }

    /// Handles one line of the protocol that the `worker` module describes.
    fn on_line(&mut self, number: usize, line: &str, watcher: Option<&Watcher>) {
        let worker = &mut self.workers[number];
        worker.last_line = Instant::now();

        let (tag, rest) = line.split_once(' ').unwrap_or((line, ""));
        match tag {
            "=" if rest.is_empty() => self.check_initial_scan(number, watcher),
            "=" => {
                worker.found.insert(rest.to_owned());
            }
            ">" => worker.in_flight = Some(rest.to_owned()),
            "." => worker.in_flight = None,
            "+" => {
                worker.in_flight = None;
                worker.objects.insert(rest.to_owned());
                self.check_event(rest, true, watcher);
            }
            "-" => {
                worker.in_flight = None;
                worker.objects.retain(|name| !is_removed_with(name, rest));
                self.check_event(rest, false, watcher);
            }
            "gone" => worker.final_line = Some(line.to_owned()),
            "end" => {
                let slowest = Duration::from_micros(rest.parse().unwrap());
                assert!(slowest < MAX_CALL_TIME, "a call of process {number} took {slowest:?}");
                self.slowest = self.slowest.max(slowest);
                worker.final_line = Some(line.to_owned());
            }
            _ => panic!("process {number}: {line}"),
        }
    }

    /// Checks that a new worker found the objects that its killed predecessor had. Only the objects affected
    /// by the predecessor's interrupted call may differ.
    fn check_initial_scan(&mut self, number: usize, watcher: Option<&Watcher>) {
        let worker = &mut self.workers[number];
        let in_flight = worker.in_flight.take();
        let found = std::mem::take(&mut worker.found);
        let previous = std::mem::replace(&mut worker.objects, found.clone());

        for name in previous.symmetric_difference(&found) {
            let may_differ = in_flight.as_ref().is_some_and(|in_flight| is_removed_with(name, in_flight));
            assert!(may_differ, "process {number}: {name} has changed; interrupted call: {in_flight:?}");
            self.check_event(name, found.contains(name), watcher);
        }
    }

    /// Checks that the event for a link change was delivered before the call returned.
    fn check_event(&mut self, name: &str, made: bool, watcher: Option<&Watcher>) {
        let Some(member) = member(name) else { return };
        let key = (member, made);
        let count = self.changes.entry(key.clone()).or_default();
        *count += 1;

        let Some(watcher) = watcher else { return };
        watcher.check();
        let log = watcher.log.lock().unwrap();
        let events = log.changes.get(&key).copied().unwrap_or(0);
        assert!(events >= *count, "{key:?}: {count} calls have returned, {events} events came");
    }

    /// Replaces the worker if it was killed.
    fn on_exit(&mut self, number: usize) {
        let worker = &mut self.workers[number];
        worker.child.wait().unwrap();
        if worker.killed && worker.final_line.is_none() {
            let objects = std::mem::take(&mut worker.objects);
            let in_flight = worker.in_flight.take();
            self.workers[number] = self.spawn(number, objects, in_flight);
            return;
        }
        assert!(worker.final_line.is_some(), "process {number} exited without a final line");
        worker.killed = false;
    }
}
