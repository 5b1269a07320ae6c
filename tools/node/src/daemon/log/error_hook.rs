//! Tells the program that a log is incomplete, which the log itself may be unable to say.

use parking_lot::Mutex;

type Hook = Box<dyn FnOnce(&str) + Send>;

static HOOK: Mutex<Option<Hook>> = Mutex::new(None);

/// Sets a function to call with the reason when a log write first fails. The setting applies to all nodes of
/// this process. The function runs on the log's writer thread.
pub fn on_log_error(hook: impl FnOnce(&str) + Send + 'static) {
    *HOOK.lock() = Some(Box::new(hook));
}

pub(super) fn report(why: &str) {
    let hook = HOOK.lock().take();
    if let Some(hook) = hook {
        hook(why);
    }
}
