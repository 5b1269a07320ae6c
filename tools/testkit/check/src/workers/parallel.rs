//! A pool of worker threads that collects every result and reports errors and panics.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc;
use std::thread::{self, Builder};

use parking_lot::Mutex;
use uo2cb_sys::error::CommandError;

use super::admission::AdmissionControl;

/// Calls `work` for each item on up to `jobs` threads, and passes each result to `collect` as soon as it is
/// ready.
///
/// After an error or a panic, no further item is started, but the items in progress are still collected.
/// Returns the first error. With `admission`, an item waits until the CPUs have capacity for it.
pub(crate) fn run_parallel<I: Send, T: Send>(
    jobs: usize,
    admission: Option<&AdmissionControl>,
    items: impl Iterator<Item = I> + Send,
    work: impl Fn(I) -> Result<T, CommandError> + Sync,
    mut collect: impl FnMut(T) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let jobs = jobs.min(items.size_hint().1.unwrap_or(usize::MAX)).max(1);
    let items = Mutex::new(Some(items));
    let cancel = || drop(items.lock().take());
    let work_on_next = || {
        let item = items.lock().as_mut().and_then(Iterator::next)?;
        // The panic hook has already printed the message.
        let panicked =
            |_| Err(CommandError::new("internal error: a run panicked; please report this as a bug"));
        let result = catch_unwind(AssertUnwindSafe(|| work(item))).unwrap_or_else(panicked);
        if result.is_err() {
            cancel();
        }
        Some(result)
    };

    thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        let mut first = Ok(());
        for _ in 0..jobs {
            let sender = sender.clone();
            let worker = move || {
                loop {
                    let result = match admission {
                        Some(admission) => admission.run(work_on_next),
                        None => work_on_next(),
                    };
                    let Some(result) = result else { break };
                    if sender.send(result).is_err() {
                        break;
                    }
                }
            };
            if let Err(error) = Builder::new().spawn_scoped(scope, worker) {
                let why = format!("cannot start {jobs} threads: {error}; try a lower --jobs");
                first = Err(CommandError::new(why));
                cancel();
                break;
            }
        }
        drop(sender);

        for result in results {
            let collected = result.and_then(&mut collect);
            if collected.is_err() {
                cancel();
            }
            first = first.and(collected);
        }
        first
    })
}

#[cfg(test)]
mod tests {
    use uo2cb_test_support::poll::TIMEOUT;

    use super::*;

    #[test]
    fn results_before_an_error_or_a_panic_are_kept() {
        let failures: [(fn() -> CommandError, _); 2] = [
            (|| CommandError::new("no lab"), "no lab"),
            (|| panic!("injected"), "internal error: a run panicked"),
        ];
        for (failure, message) in failures {
            let mut collected = Vec::new();
            let work = |item| if item == 3 { Err(failure()) } else { Ok(item) };

            let result = run_parallel(1, None, 1..=5, work, |item| {
                collected.push(item);
                Ok(())
            });

            let error = result.unwrap_err().message;
            assert!(error.starts_with(message), "{error}");
            assert_eq!(collected, [1, 2]);
        }
    }

    #[test]
    fn a_result_is_collected_while_an_earlier_item_is_in_progress() {
        let (sender, receiver) = crossbeam_channel::unbounded();
        let work = |item| Ok(if item == 1 { receiver.recv_timeout(TIMEOUT).unwrap() } else { item });
        run_parallel(2, None, 1..=2, work, |item| sender.send(item).map_err(|_| CommandError::new("closed")))
            .unwrap();
    }
}
