//! Captures the panics of simulated tasks, so that the verdict reports them instead of their being
//! printed.

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

/// Maximum number of panics recorded per run.
const RECORDED_MAX: usize = 20;

thread_local! {
    static RECORDING: Cell<bool> = const { Cell::new(false) };
    static PANICS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

static HOOK: Once = Once::new();

/// Runs `work` while recording this thread's panics.
///
/// # Errors
/// Returns the error of `work`, or the panic messages if `work` itself panics.
pub fn capture<T>(work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    HOOK.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if RECORDING.get() {
                PANICS.with_borrow_mut(|recorded| {
                    if recorded.len() < RECORDED_MAX {
                        recorded.push(info.to_string().replace('\n', " "));
                    }
                });
            } else {
                previous_hook(info);
            }
        }));
    });
    RECORDING.set(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    RECORDING.set(false);
    result.unwrap_or_else(|_| {
        anyhow::bail!("the simulation itself panicked: {}", recorded().join("; "))
    })
}

/// Returns the panics recorded on this thread so far.
#[must_use]
pub fn recorded() -> Vec<String> {
    PANICS.with_borrow(Clone::clone)
}
