//! Delivers log lines to the embedding program, either as `slog` records or as typed values.

use std::fmt;
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use serde_json::{Map, Value};
use slog::{KV, Level, Logger, Record, Serializer};
use uo2cb_protocol::{Details, LogFields, LogLine};

/// After a logger panics, it gets no lines for this long. Most loggers would panic again, and each panic
/// prints a message.
const PANIC_BACKOFF: Duration = Duration::from_secs(10);

/// A writer that takes one JSON log line per `write` call and passes it to a callback of the embedding
/// program.
pub(crate) struct LogCallback {
    callback: Box<CallbackFn>,
    panicked: Option<Instant>,
}

type CallbackFn = dyn FnMut(&[u8]) -> io::Result<()> + Send;

impl fmt::Debug for LogCallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogCallback")
    }
}

impl LogCallback {
    fn new(callback: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static) -> Self {
        Self { callback: Box::new(callback), panicked: None }
    }

    pub(crate) fn logger(logger: Logger) -> Self {
        Self::new(move |line| {
            log(&logger, serde_json::from_slice(line)?);
            Ok(())
        })
    }

    pub(crate) fn observer(mut observer: impl FnMut(&LogLine) + Send + 'static) -> Self {
        Self::new(move |line| {
            observer(&serde_json::from_slice(line)?);
            Ok(())
        })
    }
}

impl Write for LogCallback {
    /// Passes one line to the callback. On an error, the writer thread counts the line as dropped. Panics are
    /// caught, because some loggers, such as slog's `Fuse`, panic if they cannot write their output.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.panicked.is_some_and(|at| at.elapsed() < PANIC_BACKOFF) {
            return Err(io::ErrorKind::Other.into());
        }
        let result = catch_unwind(AssertUnwindSafe(|| (self.callback)(line)));
        self.panicked = if result.is_err() { Some(Instant::now()) } else { None };
        match result {
            Ok(Ok(())) => Ok(line.len()),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(io::ErrorKind::Other.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn log(logger: &Logger, mut fields: Map<String, Value>) {
    let mut text = |key| fields.remove(key).and_then(|value| value.as_str().map(str::to_owned));
    let message = text("message").unwrap_or_default();
    let level = text("level").and_then(|level| level.parse().ok()).unwrap_or(Level::Info);
    let mut from = slog::record_static!(Level::Info, "");
    from.level = level;
    logger.log(&Record::new(&from, &format_args!("{message}"), slog::BorrowedKV(&Keys(fields))));
}

/// The fields of a log line other than its level and message.
struct Keys(Map<String, Value>);

impl KV for Keys {
    #[allow(
        clippy::useless_conversion,
        reason = "keys have another type if the program asks slog for dynamic ones"
    )]
    fn serialize(&self, _: &Record<'_>, to: &mut dyn Serializer) -> slog::Result {
        // slog requires `'static` keys, so iterate over the known keys.
        for key in [LogLine::KEYS, Details::KEYS, LogFields::KEYS].into_iter().flatten().copied() {
            match self.0.get(key) {
                Some(Value::String(text)) => to.emit_str(key.into(), text)?,
                Some(Value::Number(number)) => match number.as_u64() {
                    Some(number) => to.emit_u64(key.into(), number)?,
                    None => to.emit_arguments(key.into(), &format_args!("{number}"))?,
                },
                Some(other) => to.emit_arguments(key.into(), &format_args!("{other}"))?,
                None => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use slog::{Drain, Never, OwnedKVList, o};

    use super::*;

    static CALLS: AtomicUsize = AtomicUsize::new(0);

    /// A drain that panics on its first call.
    struct Broken;

    impl Drain for Broken {
        type Ok = ();
        type Err = Never;

        fn log(&self, _: &Record<'_>, _: &OwnedKVList) -> Result<(), Never> {
            assert!(CALLS.fetch_add(1, Ordering::Relaxed) > 0, "on purpose");
            Ok(())
        }
    }

    #[test]
    fn logger_is_skipped_for_a_while_after_a_panic() {
        let mut callback = LogCallback::logger(Logger::root(Broken, o!()));
        let line = br#"{"level":"WARN","message":"m"}"#;
        assert!(callback.write(line).is_err());
        assert!(callback.write(line).is_err());
        assert_eq!(CALLS.load(Ordering::Relaxed), 1);
        callback.panicked = Instant::now().checked_sub(PANIC_BACKOFF);
        assert_eq!(callback.write(line).unwrap(), line.len());
    }
}
