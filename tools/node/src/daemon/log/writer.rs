//! The log writer thread. It starts each message on a new line, even after a partial write, such as on a full
//! disk.
//!
//! Identical lines in quick succession are collapsed into a repeat count. Lines that differ are
//! rate-limited by kind. A program that retries a failing call can therefore neither fill the disk nor bury other lines.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use parking_lot::Mutex;
use serde_json::json;
use uo2cb_core::heartbeat::Event;
use uo2cb_core::ratelimit::Limiter;
use uo2cb_core::{Level, NodeNum, Note, escape_control_chars, escape_control_chars_json};
use uo2cb_fast_clock::{FastClock, unix_now};
use uo2cb_protocol::{LogLine, make, utc};
use uo2cb_sys::escape::{escape_path, strip_errno};

use super::error_hook::LogErrorHook;
use super::file;
use super::rate_limit::{Limit, summary};
use crate::daemon::failpoint;

/// The format of log lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum LogFormat {
    /// `2026-11-22T07:55:31.123Z WARN  message`
    #[default]
    Text,
    /// One JSON object per line. Every line has `time`, `level` and `message`. The other fields depend on the
    /// line:
    ///
    /// - Once a local node is configured, `cluster`, `node` and `node_num` identify it.
    /// - A failed call has `call`, `path`, `value`, `errno`, `rule`, `detail` (the conflicting or missing
    ///   item), `pid` and `uid`.
    /// - A repeat count has `repeated`, the number of repetitions of the previous line.
    /// - An event has `about`, which is `node`, `connection`, `hold`, `decision`, `beat`, `fence`, `kernel`,
    ///   `daemon` or `fault`. Its type is in `what`, but node up and down events have `edge` and `cause`
    ///   instead. Further fields include `peer`, `peer_num` and `region`.
    ///
    /// Every event that is sent to watching clients is also logged, unless `logmask` denies it.
    Json,
}

pub(super) enum Job {
    /// Boxed, because the queue allocates all of its slots in advance.
    Line(Box<Line>),
    /// The previous line was repeated this many times.
    Count(Level, u64),
    /// The summary of some suppressed lines is due, or its due time has changed.
    Summarize,
    Flush(Sender<()>),
    Reopen(PathBuf),
}

pub(super) enum Output {
    Stream(Box<dyn Write + Send>),
    /// A log file. It is behind a lock because the writer thread may replace it while other threads inspect
    /// it.
    File(Arc<Mutex<Arc<File>>>),
}

/// What the writer thread shares with the threads that log.
#[derive(Default)]
pub(super) struct WriterState {
    /// The number of dropped lines that have not been reported in the log yet. A line is dropped if the queue
    /// is full or the write fails.
    pub(super) dropped: AtomicU64,
    /// The number of messages that have been neither written to the log nor reported there as dropped.
    pub(super) unwritten: AtomicU64,
    /// The number of jobs that the writer has started. It stops increasing while the log is blocked.
    pub(super) progress: AtomicU64,
    /// Tells the writer to drop all queued lines except the last one. Set if the log is a full pipe when the
    /// process is about to exit. Dropping the lines leaves room in the pipe to report how many were dropped.
    pub(super) skip_backlog: AtomicBool,
    /// The path from a reopen request. It is stored here if the queue was too full to take the request.
    pub(super) reopen: Mutex<Option<PathBuf>>,
    /// Why the last write failed.
    pub(super) error: Mutex<Option<String>>,
    /// Taken and called when a write first fails.
    pub(super) on_error: Mutex<Option<LogErrorHook>>,
    /// The source of the timestamps, or `None` for real time.
    pub(super) clock: Option<FastClock>,
    /// The writer's thread ID, which a self-fence uses to raise the writer's priority. It is 0 until the
    /// thread has started. It stays 0 if the thread runs a logger of the embedding program.
    pub(super) tid: AtomicI32,
    /// Limits each node's symlink events in a text log. The thread that logs applies this limit, because formatting
    /// a line and waking the writer would slow down every symlink(2) and unlink(2). The lock is never held during I/O.
    pub(super) link_events: Mutex<Limiter<NodeNum, Event>>,
}

impl WriterState {
    /// The time by which lines are rate-limited. It includes the time that the fast clock has skipped.
    pub(super) fn now(&self) -> uo2cb_core::Instant {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        let skipped = self.clock.as_ref().map(FastClock::skipped).unwrap_or_default();
        uo2cb_core::Instant::at(START.elapsed()).after(skipped)
    }
}

pub(super) struct Line {
    /// A hash that is the same for repeated lines, regardless of their timestamps.
    pub(super) key: u64,
    pub(super) level: Level,
    pub(super) limit: Limit,
    pub(super) at: uo2cb_core::Instant,
    pub(super) text: String,
    /// What `text` was formatted from. A summary of suppressed lines has the fields of the last one.
    pub(super) fields: LogLine,
}

pub(super) fn format_line(
    format: LogFormat,
    clock: Option<&FastClock>,
    level: Level,
    line: &mut LogLine,
) -> String {
    let now = unix_now(clock);
    let level = match level {
        Level::Warning => "WARN",
        Level::Info => "INFO",
        Level::Debug => "DEBUG",
    };
    match format {
        // Escape newlines, so that quoted input cannot forge another log line.
        LogFormat::Text => {
            format!("{} {level:<5} {}\n", utc(now), escape_control_chars(&line.message).replace('\n', "\\n"))
        }
        LogFormat::Json => {
            line.time = now.into();
            line.level = level.into();
            escape_control_chars_json(&json!(line).to_string()).into_owned() + "\n"
        }
    }
}

pub(super) fn write_lines(jobs: &Receiver<Job>, out: Output, format: LogFormat, state: &WriterState) {
    let (out, file) = match out {
        Output::Stream(out) => (LineWriter::new(out), None),
        Output::File(file) => {
            let current = Arc::clone(&file.lock());
            (LineWriter::new(Box::new(current)), Some(file))
        }
    };
    let mut writer = Writer { out, file, format, state, limiter: Limiter::default(), suppressing: None };

    // The newest line that arrived while `skip_backlog` was set. This line is not dropped, because it says
    // why the process exits.
    let mut newest: Option<String> = None;
    let mut jobs = Deduplicator::new(jobs);
    while let Some(job) = jobs.next() {
        state.progress.fetch_add(1, Ordering::Relaxed);
        let skips = state.skip_backlog.load(Ordering::Relaxed);
        match job {
            Job::Line(line) if skips => writer.count_dropped(newest.replace(line.text).is_some().into()),
            Job::Count(_, repeats) if skips => writer.count_dropped(repeats),
            Job::Line(line) => {
                failpoint::hit("log");
                writer.report_dropped();
                writer.write_line(*line);
            }
            Job::Count(level, repeats) => writer.write_repeats(level, repeats),
            Job::Summarize => {
                writer.summarize_expired(state.now());
                writer.summarize_link_events(|limiter| limiter.take_expired(state.now()));
            }
            Job::Flush(done) => {
                writer.summarize_link_events(Limiter::take_all);
                writer.summarize_all();
                writer.report_dropped();
                if let Some(text) = newest.take() {
                    writer.write(&text, 1);
                }
                writer.out.flush();
                let _ = done.send(());
            }
            Job::Reopen(path) => writer.reopen(&path),
        }

        let deferred_reopen = state.reopen.lock().take();
        if let Some(path) = deferred_reopen {
            writer.reopen(&path);
        }

        let timeouts = [writer.limiter.next_timeout(), state.link_events.lock().next_timeout()];
        let earliest = timeouts.into_iter().flatten().min();
        jobs.summary_due = earliest.map(|due| Instant::now() + due.since(state.now()));
    }
    writer.summarize_link_events(Limiter::take_all);
    writer.summarize_all();
}

struct Writer<'a> {
    out: LineWriter,
    file: Option<Arc<Mutex<Arc<File>>>>,
    format: LogFormat,
    state: &'a WriterState,
    limiter: Limiter<u64, Line>,
    /// The kind of the previous line, if that line was suppressed and its summary is still pending.
    suppressing: Option<u64>,
}

impl Writer<'_> {
    /// Writes a line, unless the rate limit suppresses it.
    fn write_line(&mut self, line: Line) {
        self.summarize_expired(line.at);
        let admitted = match line.limit {
            Limit::Kind(kind) => {
                let admitted = self.limiter.admit(line.at, kind, line);
                self.suppressing = admitted.is_none().then_some(kind);
                admitted
            }
            Limit::Exempt => Some(line),
            Limit::Last => {
                self.summarize_all();
                Some(line)
            }
        };

        if let Some(line) = admitted {
            self.write(&line.text, 1);
        }
    }

    fn write_repeats(&mut self, level: Level, repeats: u64) {
        if let Some(kind) = self.suppressing {
            return self.limiter.add_repeats(&kind, repeats);
        }

        let message = format!("last message repeated {repeats} times");
        let mut line = make!(LogLine { message, repeated: Some(repeats) });
        self.write(&format_line(self.format, self.state.clock.as_ref(), level, &mut line), repeats);
    }

    fn summarize_expired(&mut self, now: uo2cb_core::Instant) {
        let suppressed = self.limiter.take_expired(now);
        self.write_summaries(suppressed);
    }

    fn summarize_all(&mut self) {
        let suppressed = self.limiter.take_all();
        self.write_summaries(suppressed);
    }

    fn summarize_link_events(
        &mut self,
        take: impl FnOnce(&mut Limiter<NodeNum, Event>) -> Vec<(u64, Event)>,
    ) {
        let suppressed = take(&mut self.state.link_events.lock());
        for (count, last) in suppressed {
            self.state.unwritten.fetch_add(count, Ordering::Relaxed);
            self.write_summary(count, Level::Info, make!(LogLine { message: Note::Event(last).to_string() }));
        }
    }

    fn write_summaries(&mut self, suppressed: Vec<(u64, Line)>) {
        self.suppressing = None;
        for (count, last) in suppressed {
            self.write_summary(count, last.level, last.fields);
        }
    }

    fn write_summary(&mut self, count: u64, level: Level, mut last: LogLine) {
        if self.state.skip_backlog.load(Ordering::Relaxed) {
            return self.count_dropped(count);
        }

        last.message = summary(count, &last.message);
        self.write(&format_line(self.format, self.state.clock.as_ref(), level, &mut last), count);
    }

    fn count_dropped(&self, messages: u64) {
        self.state.dropped.fetch_add(messages, Ordering::Relaxed);
    }

    /// Writes a line. `messages` is the number of log messages that the line stands for, which can exceed 1
    /// for a repeat count or a summary.
    fn write(&mut self, text: &str, messages: u64) {
        if self.out.write(text) {
            self.state.unwritten.fetch_sub(messages, Ordering::Relaxed);
        } else {
            let error = self.out.error.take().as_ref().map(strip_errno);
            let on_error = self.state.on_error.lock().take();
            if let Some(LogErrorHook(report)) = on_error {
                report(error.as_deref().unwrap_or("short write"));
            }
            *self.state.error.lock() = error;
            self.count_dropped(messages);
        }
    }

    fn warning(&self, message: String) -> String {
        format_line(self.format, self.state.clock.as_ref(), Level::Warning, &mut make!(LogLine { message }))
    }

    fn report_dropped(&mut self) {
        let dropped = self.state.dropped.load(Ordering::Relaxed);
        if dropped == 0 {
            return;
        }
        let message = format!("{dropped} messages were dropped because the log was blocked or not writable");
        if self.out.write(&self.warning(message)) {
            self.state.dropped.fetch_sub(dropped, Ordering::Relaxed);
            self.state.unwritten.fetch_sub(dropped, Ordering::Relaxed);
        }
    }

    fn reopen(&mut self, path: &Path) {
        match self.file.as_ref().map_or(Ok(None), |file| reopen(file, path)) {
            Ok(Some(new)) => self.out = LineWriter::new(Box::new(new)),
            Ok(None) => {}
            Err(why) => {
                self.state.unwritten.fetch_add(1, Ordering::Relaxed);
                self.write(&self.warning(why), 1);
            }
        }
    }
}

/// Replaces `file` with the file that is now at `path`, and returns the new file. Returns `None` if `path` is
/// a magic link such as /dev/stdout, which cannot have been rotated.
fn reopen(file: &Mutex<Arc<File>>, path: &Path) -> Result<Option<Arc<File>>, String> {
    let new = uo2cb_sys::log_file::reopen(path).map_err(|error| {
        let path = escape_path(path);
        let why = strip_errno(&error);
        format!("cannot reopen log file {path}: {why}; continuing with the old file")
    })?;
    let Some(new) = new else { return Ok(None) };

    let new = Arc::new(new);
    let old = std::mem::replace(&mut *file.lock(), Arc::clone(&new));
    file::redirect_stderr(&old, &new);
    Ok(Some(new))
}

/// How long to wait for another repetition of a line. If none arrives in this time, the repeat count is
/// written, and the next identical line is written in full.
const REPEAT_WINDOW: Duration = Duration::from_secs(1);
/// Maximum time for which a repeat count is held back while repetitions keep arriving.
const MAX_COUNT_DELAY: Duration = Duration::from_secs(10);

/// An iterator over the writer's jobs that collapses repeated lines into counts. It ends when the channel is
/// closed.
struct Deduplicator<'a> {
    jobs: &'a Receiver<Job>,
    /// The hash and level of the previous line. `last_arrival` is the time of its latest repetition, and
    /// `repeats` is the number of unreported repetitions.
    last: Option<(u64, Level)>,
    last_arrival: Instant,
    repeats: u64,
    /// When the first unreported repetition arrived.
    since: Instant,
    /// The job that ended a run of repetitions. The iterator yields the repeat count first, and then this
    /// job.
    held: Option<Job>,
    /// When to yield [`Job::Summarize`], if no other job arrives before.
    summary_due: Option<Instant>,
}

impl<'a> Deduplicator<'a> {
    fn new(jobs: &'a Receiver<Job>) -> Self {
        let now = Instant::now();
        Self { jobs, last: None, last_arrival: now, repeats: 0, since: now, held: None, summary_due: None }
    }

    /// Waits for the next job. Returns `None` when the channel is closed.
    fn receive(&mut self) -> Option<Job> {
        let Some(due) = self.summary_due else { return self.jobs.recv().ok() };
        match self.jobs.recv_deadline(due) {
            Ok(job) => Some(job),
            Err(RecvTimeoutError::Timeout) => {
                // A repeat count must not follow the summary, because it would seem to refer to it.
                self.last = None;
                Some(Job::Summarize)
            }
            Err(RecvTimeoutError::Disconnected) => None,
        }
    }

    fn count(&mut self) -> Option<Job> {
        let repeats = std::mem::take(&mut self.repeats);
        if repeats == 0 {
            return None;
        }
        self.last.map(|(_, level)| Job::Count(level, repeats))
    }
}

impl Iterator for Deduplicator<'_> {
    type Item = Job;

    fn next(&mut self) -> Option<Job> {
        if let Some(job) = self.held.take() {
            return Some(job);
        }

        loop {
            let job = if self.repeats == 0 {
                self.receive()?
            } else {
                let remaining = MAX_COUNT_DELAY.saturating_sub(self.since.elapsed());
                match self.jobs.recv_timeout(REPEAT_WINDOW.min(remaining)) {
                    Ok(job) => job,
                    Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return self.count(),
                }
            };

            match &job {
                Job::Line(line)
                    if Some(line.key) == self.last.map(|(key, _)| key)
                        && self.last_arrival.elapsed() < REPEAT_WINDOW =>
                {
                    self.last_arrival = Instant::now();
                    if self.repeats == 0 {
                        self.since = Instant::now();
                    }
                    self.repeats += 1;
                    if self.since.elapsed() >= MAX_COUNT_DELAY {
                        return self.count();
                    }
                    continue;
                }
                Job::Line(_) | Job::Flush(_) | Job::Count(..) | Job::Summarize | Job::Reopen(_) => {}
            }

            let count = self.count();
            if let Job::Line(line) = &job {
                self.last = Some((line.key, line.level));
                self.last_arrival = Instant::now();
            } else if matches!(job, Job::Summarize) {
                self.last = None;
            }
            if count.is_some() {
                self.held = Some(job);
                return count;
            }
            return Some(job);
        }
    }
}

/// How soon a write is retried if the log is a full pipe or terminal in non-blocking mode.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

struct LineWriter {
    out: Box<dyn Write + Send>,
    torn: bool,
    error: Option<io::Error>,
}

impl LineWriter {
    fn new(out: Box<dyn Write + Send>) -> Self {
        Self { out, torn: false, error: None }
    }

    /// Writes a newline-terminated line. Returns false if it was not written completely. After a partial
    /// write, a newline is inserted before the next line.
    fn write(&mut self, line: &str) -> bool {
        if self.torn && self.put(b"\n") != 1 {
            return false;
        }
        let count = self.put(line.as_bytes());
        self.torn = count > 0 && count < line.len();
        count == line.len()
    }

    /// Writes `bytes` until all are written or an error occurs. Returns the number written.
    fn put(&mut self, bytes: &[u8]) -> usize {
        let mut count = 0;
        while count < bytes.len() {
            match self.out.write(&bytes[count..]) {
                Ok(0) => break,
                Ok(more) => count += more,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The stream is full, and another process that shares it has set `O_NONBLOCK`.
                Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(RETRY_INTERVAL),
                Err(error) => {
                    self.error = Some(error);
                    break;
                }
            }
        }
        count
    }

    fn flush(&mut self) {
        // A log failure must not stop the cluster stack.
        let _ = self.out.flush();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use crossbeam_channel::unbounded;

    use super::*;

    fn line(key: u64) -> Job {
        let at = uo2cb_core::Instant::default();
        let text = key.to_string();
        let fields = LogLine::default();
        Job::Line(Box::new(Line { key, level: Level::Warning, limit: Limit::Exempt, at, text, fields }))
    }

    fn describe(job: Job) -> String {
        match job {
            Job::Line(line) => line.text,
            Job::Count(_, more) => format!("+{more}"),
            Job::Summarize => "summarize".into(),
            Job::Flush(_) => "flush".into(),
            Job::Reopen(path) => path.display().to_string(),
        }
    }

    #[test]
    fn repeat_count_precedes_the_next_job_and_is_flushed_at_the_end() {
        let (send, jobs) = unbounded();
        for key in [1, 1, 1, 2, 2, 3, 1, 1] {
            send.send(line(key)).unwrap();
        }
        send.send(Job::Flush(crossbeam_channel::bounded(1).0)).unwrap();
        send.send(line(1)).unwrap();
        drop(send);
        let all: Vec<_> = Deduplicator::new(&jobs).map(describe).collect();
        assert_eq!(all, ["1", "+2", "2", "+1", "3", "1", "+1", "flush", "+1"]);
    }

    #[test]
    fn repeat_count_is_emitted_after_a_pause() {
        let (send, jobs) = unbounded();
        let mut counted = Deduplicator::new(&jobs);
        for _ in 0..3 {
            send.send(line(1)).unwrap();
        }
        let start = Instant::now();
        assert_eq!(counted.next().map(describe).as_deref(), Some("1"));
        assert_eq!(counted.next().map(describe).as_deref(), Some("+2"));
        assert!(start.elapsed() >= REPEAT_WINDOW);
        // An equal line that comes much later is written again.
        send.send(line(1)).unwrap();
        drop(send);
        assert_eq!(counted.next().map(describe).as_deref(), Some("1"));
        assert!(counted.next().is_none());
    }

    #[test]
    fn summary_is_requested_while_no_line_arrives() {
        let (send, jobs) = unbounded();
        let mut counted = Deduplicator::new(&jobs);
        send.send(line(1)).unwrap();
        assert_eq!(counted.next().map(describe).as_deref(), Some("1"));
        counted.summary_due = Some(Instant::now());
        assert_eq!(counted.next().map(describe).as_deref(), Some("summarize"));
        send.send(line(1)).unwrap();
        assert_eq!(counted.next().map(describe).as_deref(), Some("1"));
    }

    /// A fake disk with its free space in bytes and the text written so far.
    #[derive(Clone, Default)]
    struct Disk(Arc<Mutex<(usize, String)>>);

    impl Write for Disk {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let (room, text) = &mut *self.0.lock().unwrap();
            if *room == 0 {
                return Err(ErrorKind::StorageFull.into());
            }
            let count = bytes.len().min(*room);
            *room -= count;
            *text += std::str::from_utf8(&bytes[..count]).unwrap();
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn line_truncated_by_a_full_disk_is_terminated() {
        let disk = Disk::default();
        let mut log = LineWriter::new(Box::new(disk.clone()));
        let room = |bytes| disk.0.lock().unwrap().0 = bytes;
        room(6);
        assert_eq!(["one\n", "two\n", "three\n"].map(|line| log.write(line)), [true, false, false]);
        room(100);
        assert!(log.write("four\n"));
        room(0);
        assert!(!log.write("five\n"));
        room(100);
        assert!(log.write("six\n"));
        assert_eq!(disk.0.lock().unwrap().1, "one\ntw\nfour\nsix\n");
    }
}
