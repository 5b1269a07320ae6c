//! The node's asynchronous log.
//!
//! Lines are queued for a writer thread, so that a slow disk or terminal never blocks the monitor. If the
//! queue overflows, lines are dropped and their number is logged. Consecutive identical lines are collapsed
//! into a repeat count, and similar lines are rate-limited. Each logger of the embedding program has its own queue and thread, so that the
//! outputs do not delay each other.
//!
//! At exit, `uo2cb mount` gives up on a reader of the log that stalls for 2 s, or for 30 s with `--trace`.

mod embedder_sink;
pub(crate) mod error_hook;
mod fields;
mod file;
mod rate_limit;
mod recent_errors;
mod writer;

use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fmt, io};

use crossbeam_channel::{Receiver, Sender, bounded};
use parking_lot::Mutex;
use rustix::stdio::{stderr, stdout};
use rustix::thread::gettid;
use uo2cb_core::heartbeat::{Cause, Event};
use uo2cb_core::{Level, LocalNode, Note, escape_bytes};
use uo2cb_fast_clock::{FastClock, unix_now};
use uo2cb_protocol as protocol;
use uo2cb_protocol::{Details, LogLine, make};
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::procfs::fd_path;

pub(crate) use self::embedder_sink::LogCallback;
use self::error_hook::LogErrorHook;
pub(crate) use self::fields::{cause, edge, fields};
use self::fields::{daemon_event_details, details};
use self::rate_limit::{Limit, summary};
use self::recent_errors::{RecentErrors, with_caller};
pub use self::writer::LogFormat;
use self::writer::{Job, Line, Output, WriterState, format_line, write_lines};
use super::fence;
use super::fence::{Names, NodeIdentity};
use super::threads::{self, ThreadKind};

const QUEUE_CAPACITY: usize = 65_536;
/// How long a self-fence waits for its message to reach the log, unless the fence deadline expires first.
const FENCE_FLUSH_TIMEOUT: Duration = Duration::from_millis(200);
/// How often [`Log::drain`] checks whether the writer makes progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// How long [`Log::drain`] waits for the count of dropped lines to be written.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(2);

/// The destination of the log.
#[derive(Debug, Default)]
#[non_exhaustive]
pub enum LogTarget {
    /// The log is discarded.
    #[default]
    Discard,
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// An open file. Lines are written at the file's current position. To keep the existing contents, open
    /// the file for appending, as [`LogTarget::open`] does.
    File(File),
}

impl LogTarget {
    /// Opens a file for appending. If the file does not exist, creates it with mode 0600. A FIFO is accepted
    /// too, if it has a reader.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub fn open(path: &Path) -> io::Result<File> {
        uo2cb_sys::log_file::open(path)
    }
}

/// A handle to a node's log. Writing to it never blocks.
#[derive(Clone)]
pub struct Log {
    /// `None` if the log has no destination.
    queues: Option<Arc<Queues>>,
    recent_errors: Arc<RecentErrors>,
    clock: Option<FastClock>,
}

/// The primary destination of the log.
enum LogSink {
    Stream(&'static str, BorrowedFd<'static>),
    /// The log goes only to the embedding program's callbacks.
    Program,
    /// The lock is held only briefly, to clone or replace the file handle.
    File(Arc<Mutex<Arc<File>>>),
}

struct Queues {
    /// The first queue belongs to `sink`.
    all: Vec<Queue>,
    sink: LogSink,
}

struct Queue {
    jobs: Sender<Job>,
    format: LogFormat,
    state: Arc<WriterState>,
    hasher: RandomState,
    /// The identity of the local node, which JSON lines include.
    identity: NodeIdentity,
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Log")
    }
}

impl Log {
    #[cfg(test)]
    pub(crate) fn discard() -> Self {
        Self { queues: None, recent_errors: Arc::default(), clock: None }
    }

    /// Opens a log that writes each line to `target` and passes it to the embedding program's `callbacks`.
    /// Timestamps come from `clock`, or from the real clock if it is `None`. Fails only if a thread cannot be
    /// started.
    pub(crate) fn open(
        target: LogTarget,
        format: LogFormat,
        callbacks: Vec<LogCallback>,
        clock: Option<FastClock>,
    ) -> io::Result<Self> {
        let stream = |out| Some(Output::Stream(out));
        let (out, sink) = match target {
            // This sink is used only if the program has registered a callback.
            LogTarget::Discard => (None, LogSink::Program),
            LogTarget::Stderr => {
                (stream(Box::new(io::stderr())), LogSink::Stream("standard error", stderr()))
            }
            LogTarget::Stdout => {
                (stream(Box::new(io::stdout())), LogSink::Stream("standard output", stdout()))
            }
            LogTarget::File(file) => {
                let file = Arc::new(Mutex::new(Arc::new(file)));
                (Some(Output::File(Arc::clone(&file))), LogSink::File(file))
            }
        };

        let mut queues = Vec::new();
        if let Some(out) = out {
            queues.push(Queue::open(out, format, ThreadKind::Ordinary, clock.clone())?);
        }
        for callback in callbacks {
            let out = Output::Stream(Box::new(callback));
            queues.push(Queue::open(out, LogFormat::Json, ThreadKind::Callback, clock.clone())?);
        }

        // A log without a destination stores `None`, so that it spends no time on formatting lines or waking
        // threads.
        let queues = if queues.is_empty() {
            None
        } else {
            let queues = Arc::new(Queues { all: queues, sink });
            fence::register(&queues);
            Some(queues)
        };
        Ok(Self { queues, recent_errors: Arc::default(), clock })
    }

    /// Reports the first failed write to the primary destination. Call this before anything is logged.
    pub(crate) fn on_error(&self, hook: LogErrorHook) {
        if let Some(queues) = &self.queues {
            *queues.all[0].state.on_error.lock() = Some(hook);
        }
    }

    pub(crate) fn clock(&self) -> Option<&FastClock> {
        self.clock.as_ref()
    }

    /// Logs a record from the engine. `own` is the current state of the local node.
    pub(crate) fn engine_record(&self, note: &Note, own: LocalNode<'_>) {
        self.record(note, note, own, Limit::of_record(note), repetition_tag);
    }

    /// Like [`Self::engine_record`], for a node that traces its calls. The record of a rejected or ignored call is
    /// part of the trace, so it is neither rate-limited nor merged with a similar one.
    pub(crate) fn traced_engine_record(&self, note: &Note, own: LocalNode<'_>) {
        if matches!(note, Note::Refused { .. } | Note::Ignored { .. }) {
            self.record(note, note, own, Limit::Exempt, |_| String::new());
        } else {
            self.engine_record(note, own);
        }
    }

    /// Takes a record that is sent to watchers, and that `logmask` neither allows nor denies. A log that only has
    /// text output gets the up and down events. Any other log gets all of these records.
    pub(crate) fn watched_record(&self, note: Note, own: LocalNode<'_>) {
        let Some(queues) = &self.queues else { return };
        match &queues.all[..] {
            [queue] if queue.format == LogFormat::Text => {
                if let Note::Event(event) = note {
                    queue.node_event(event);
                }
            }
            _ => self.engine_record(&note, own),
        }
    }

    fn record(
        &self,
        note: &Note,
        message: &dyn fmt::Display,
        own: LocalNode<'_>,
        limit: Limit,
        tag: fn(&Note) -> String,
    ) {
        self.recent_errors.add(note, || unix_now(self.clock()));
        let Some(queues) = &self.queues else { return };
        let tag = tag(note);
        for queue in &queues.all {
            if queue.format == LogFormat::Json {
                queue.identity.update(own);
            }
            queue.line(note.level(), limit, &tag, message.to_string(), || details(note));
        }
    }

    /// Logs a record from the engine with another message.
    pub(crate) fn reworded_record(&self, note: &Note, message: &str, own: LocalNode<'_>) {
        self.record(note, &message, own, Limit::of_record(note), repetition_tag);
    }

    /// A trace is not rate-limited, because the user has asked for every call.
    pub(crate) fn traced_call(&self, record: &Note, is_trace: bool) {
        let limit = if is_trace { Limit::Exempt } else { Limit::by_call_site() };
        self.line(record.level(), limit, &record.to_string(), || details(record));
    }

    pub(crate) fn injected_fault(&self, line: &str, is_trace: bool, details: impl Fn() -> Details) {
        let limit = if is_trace { Limit::Exempt } else { Limit::by_call_site() };
        self.line(Level::Info, limit, line, details);
    }

    /// A human-readable description of the log's destination. For a file, this is its current path.
    pub(crate) fn location(&self) -> Option<String> {
        match &self.queues.as_ref()?.sink {
            LogSink::Program => Some("the program's logger".into()),
            LogSink::Stream(name, _) => Some((*name).to_owned()),
            // Reading this symlink does not access the file's file system, which may be hung.
            LogSink::File(file) => {
                let file = Arc::clone(&file.lock());
                let path = std::fs::read_link(fd_path(&file));
                Some(path.map_or_else(|_| "a file".into(), |path| escape_path(&path)))
            }
        }
    }

    pub(super) fn downgrade(&self) -> WeakLog {
        WeakLog(self.queues.as_ref().map(Arc::downgrade).unwrap_or_default())
    }

    pub(crate) fn recent_errors(&self) -> (Vec<uo2cb_protocol::Refusal>, u64) {
        self.recent_errors.all()
    }

    pub(crate) fn clear_recent_errors(&self) {
        self.recent_errors.clear();
    }

    /// Logs the end of a reset, after all pending summaries. `number` keeps two such lines from being collapsed.
    pub(crate) fn reset(&self, number: u64, what: &str) {
        let line = format!("reset {number} {what}");
        self.line(Level::Info, Limit::Last, &line, || daemon_event_details("reset", what));
    }

    #[track_caller]
    pub(crate) fn info(&self, line: &str) {
        self.line(Level::Info, Limit::by_call_site(), line, Details::default);
    }

    /// Logs a daemon event. `about` and `what` become structured fields of the same names.
    #[track_caller]
    pub(crate) fn event(&self, about: &str, what: &str, line: &str) {
        let limit = if about == "daemon" { Limit::Last } else { Limit::by_call_site() };
        self.line(Level::Info, limit, line, || daemon_event_details(about, what));
    }

    /// Logs the reason for a fence that leaves the process running.
    pub(crate) fn fenced(&self, why: &str) {
        self.line(Level::Warning, Limit::Last, why, || daemon_event_details("daemon", "ended"));
    }

    pub(crate) fn daemon_record(&self, record: &protocol::Note) {
        let details = || make!(Details { about: Some(record.about.clone()), facts: record.facts.clone() });
        self.line(Level::Info, Limit::Exempt, &record.text, details);
    }

    /// Logs a warning. Each call site has its own rate limit.
    #[track_caller]
    pub fn warn(&self, line: &str) {
        self.line(Level::Warning, Limit::by_call_site(), line, Details::default);
    }

    fn line(&self, level: Level, limit: Limit, line: &str, details: impl Fn() -> Details) {
        if let Some(queues) = &self.queues {
            for queue in &queues.all {
                queue.line(level, limit, "", line.to_owned(), &details);
            }
        }
    }

    pub(crate) fn flush(&self, timeout: Duration) {
        if let Some(queues) = &self.queues {
            queues.flush(timeout);
        }
    }

    /// Waits until all queued lines have been written. Call this before the process exits. If the log accepts
    /// no data for the duration `stall`, the remaining lines are dropped.
    ///
    /// Returns a warning if lines were lost and their count could not be written to the log.
    pub(crate) fn drain(&self, stall: Duration) -> Option<String> {
        let queues = self.queues.as_ref()?;
        let log = queues.all.first()?;
        let unwritten = || Some(log.state.unwritten.load(Ordering::Relaxed)).filter(|count| *count > 0);
        unwritten()?;
        let mut is_flushed = log.flush_unless_stalled(stall);
        if !is_flushed {
            queues.skip_backlog_of_full_pipe();
            let has_room = log.state.skip_backlog.load(Ordering::Relaxed);
            is_flushed = has_room && log.flush_unless_stalled(NOTICE_TIMEOUT);
        }
        let error = log.state.error.lock().clone();
        let why = match error {
            Some(error) if is_flushed => format!("not writable: {error}"),
            _ => "blocked".into(),
        };
        Some(format!("{} log messages were dropped because {} is {why}", unwritten()?, self.location()?))
    }
}

/// Returns the text by which repetitions of a record are recognized, or an empty string to use the message.
fn repetition_tag(record: &Note) -> String {
    if let Note::Refused { value: Some(target), .. } = record {
        if record.is_ln_retry() {
            return format!("ln -sf {}", escape_bytes(target));
        }
    }

    // Lines that differ only in the caller's PID count as repetitions. A shell loop that retries a call has a
    // new PID each time.
    with_caller(record, |caller| caller.pid = 0).map(|record| record.to_string()).unwrap_or_default()
}

/// A handle to the log of a node that may have stopped.
#[derive(Debug)]
pub(crate) struct WeakLog(Weak<Queues>);

impl WeakLog {
    /// If the log is a file, switches it to the file at `path`. Lines that are already queued go to the old
    /// file. Does not block.
    pub(super) fn reopen(&self, path: PathBuf) {
        for queue in self.0.upgrade().iter().flat_map(|queues| &queues.all) {
            if queue.jobs.try_send(Job::Reopen(path.clone())).is_err() {
                *queue.state.reopen.lock() = Some(path.clone());
            }
        }
    }
}

impl Queue {
    fn open(out: Output, format: LogFormat, kind: ThreadKind, clock: Option<FastClock>) -> io::Result<Self> {
        let (jobs, receiver) = bounded(QUEUE_CAPACITY);
        let state = Arc::new(WriterState { clock, ..WriterState::default() });
        let hasher = RandomState::new();
        let identity = NodeIdentity::default();
        let queue = Self { jobs, format, state: Arc::clone(&state), hasher, identity };
        let is_callback = matches!(kind, ThreadKind::Callback);
        threads::spawn(if is_callback { "logger" } else { "log" }, kind, move || {
            if !is_callback {
                state.tid.store(gettid().as_raw_nonzero().get(), Ordering::Relaxed);
            }
            write_lines(&receiver, out, format, &state);
        })?;
        Ok(queue)
    }

    /// Queues an up or down event for a text log.
    fn node_event(&self, event: Event) {
        let admitted = match event.cause {
            Cause::Linked(_) | Cause::Unlinked(_) => self.admit_link_event(event),
            Cause::Beats | Cause::Silent | Cause::Restarted | Cause::Stopped => Some(event),
        };
        if let Some(event) = admitted {
            self.line(Level::Info, Limit::Exempt, "", Note::Event(event).to_string(), Details::default);
        }
    }

    /// Returns `None` if the rate limit suppresses the event.
    fn admit_link_event(&self, event: Event) -> Option<Event> {
        let now = self.state.now();
        let mut limiter = self.state.link_events.lock();
        let old_timeout = limiter.next_timeout();
        let expired = limiter.take_expired(now);
        let admitted = limiter.admit(now, event.node.num, event);
        let has_new_timeout = limiter.next_timeout() != old_timeout;
        drop(limiter);

        self.summarize_link_events(expired);
        if has_new_timeout {
            // The writer sets its timer after every job, so a full queue needs no further job.
            let _ = self.jobs.try_send(Job::Summarize);
        }
        admitted
    }

    fn summarize_link_events(&self, suppressed: Vec<(u64, Event)>) {
        for (count, last) in suppressed {
            self.line(Level::Info, Limit::Exempt, "", summary(count, &Note::Event(last)), Details::default);
        }
    }

    /// Queues a line without blocking. If the queue is full, the line is dropped and counted.
    ///
    /// Lines with the same `tag` count as repetitions. If `tag` is empty, the message is compared instead.
    fn line(
        &self,
        level: Level,
        limit: Limit,
        tag: &str,
        message: String,
        details: impl FnOnce() -> Details,
    ) {
        if limit == Limit::Last {
            // A self-fence must not wait for the lock. If the lock is busy, the next flush writes the summaries.
            let suppressed = self.state.link_events.try_lock().map(|mut limiter| limiter.take_all());
            self.summarize_link_events(suppressed.unwrap_or_default());
        }

        // If the fast clock has jumped between two identical lines, both are written, so that each keeps its
        // timestamp.
        let skipped = self.state.clock.as_ref().map(FastClock::skipped);
        let key = self.hasher.hash_one((level as u8, skipped, if tag.is_empty() { &message } else { tag }));

        let mut line = make!(LogLine { message });
        if self.format == LogFormat::Json {
            let Names { cluster, node, num } = self.identity.names();
            let name = |name: Vec<u8>| if name.is_empty() { None } else { Some(escape_bytes(&name)) };
            line.cluster = name(cluster);
            line.node = name(node);
            line.node_num = num;
            line.details = details();
        }

        let text = format_line(self.format, self.state.clock.as_ref(), level, &mut line);
        let line = Box::new(Line { key, level, limit, at: self.state.now(), text, fields: line });
        self.state.unwritten.fetch_add(1, Ordering::Relaxed);
        if self.jobs.try_send(Job::Line(line)).is_err() {
            self.state.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Queues a flush, and returns a channel that gets a message when all earlier lines have been written.
    /// Returns `None` if the queue stays full until `deadline`.
    fn request_flush(&self, deadline: Instant) -> Option<Receiver<()>> {
        let (done, flushed) = bounded(1);
        self.jobs.send_deadline(Job::Flush(done), deadline).ok()?;
        Some(flushed)
    }

    /// Waits until the queued lines have been written. Gives up and returns false if the writer makes no
    /// progress for the duration `stall`.
    fn flush_unless_stalled(&self, stall: Duration) -> bool {
        let progress = || self.state.progress.load(Ordering::Relaxed);
        let mut flushed = None;
        let mut last = progress();
        let mut stalled = Duration::ZERO;
        // Count the expired wait intervals instead of reading a clock. A long pause of this whole process is
        // then not mistaken for a stalled writer.
        while stalled <= stall {
            let deadline = Instant::now() + PROGRESS_INTERVAL;
            if flushed.is_none() {
                flushed = self.request_flush(deadline);
            }
            if flushed.as_ref().is_some_and(|flushed| flushed.recv_deadline(deadline).is_ok()) {
                return true;
            }
            let before = std::mem::replace(&mut last, progress());
            stalled = if last == before { stalled + PROGRESS_INTERVAL } else { Duration::ZERO };
        }
        false
    }
}

impl Queues {
    /// Flushes all queues, waiting at most `timeout` in total. Returns whether all lines were written.
    fn flush(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        let requests: Vec<_> = self.all.iter().map(|queue| queue.request_flush(deadline)).collect();
        let flushed = requests.iter().flatten().filter(|flushed| flushed.recv_deadline(deadline).is_ok());
        flushed.count() == self.all.len()
    }

    /// If the log is a full pipe, tells the writer to drop the queued lines and to report only their count.
    /// Also enlarges the pipe, so that the report fits. Does not wait.
    fn skip_backlog_of_full_pipe(&self) {
        let skip = || self.all[0].state.skip_backlog.store(true, Ordering::Relaxed);
        match &self.sink {
            LogSink::Stream(_, stream) => file::enlarge_full_pipe(*stream, skip),
            LogSink::File(log) => {
                let log = log.try_lock().map(|log| Arc::clone(&log));
                if let Some(log) = log {
                    file::enlarge_full_pipe(log.as_fd(), skip);
                }
            }
            LogSink::Program => {}
        }
    }
}

impl fence::FenceHook for Queues {
    fn report_reason(&self, why: &str) {
        for queue in &self.all {
            // Raise the writer's priority, because on a busy host it might not be scheduled before the
            // process exits.
            let writer = queue.state.tid.load(Ordering::Relaxed);
            if writer != 0 {
                uo2cb_sys::sched::make_thread_realtime(writer);
            }
            queue.line(Level::Warning, Limit::Last, "", why.to_owned(), || {
                daemon_event_details("daemon", "ended")
            });
        }
    }

    fn report_failure(&self, why: &str) {
        for queue in &self.all {
            queue.line(Level::Warning, Limit::Last, "", why.to_owned(), Details::default);
        }
    }

    fn finish(&self) {
        if !self.flush(FENCE_FLUSH_TIMEOUT / 2) {
            self.skip_backlog_of_full_pipe();
            self.flush(FENCE_FLUSH_TIMEOUT / 2);
        }
    }
}

#[cfg(test)]
mod tests;
