//! Delays the end of a process that one of its threads causes by `abort` or `exit`, so that the
//! other threads can tell what that thread was doing. A failed allocation and an overflow of the
//! stack end in `abort` too.

use std::cell::Cell;
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

use signal_hook::consts::SIGABRT;
use signal_hook::low_level;

const DELAY_MS: libc::c_int = 400;

static IS_ENDING: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// It has no destructor and a constant first value, so a signal handler may read it.
    static IS_WATCHED: Cell<bool> = const { Cell::new(false) };
}

/// Delays the end of the process if this thread causes it.
pub fn watch_thread() {
    static HANDLERS: Once = Once::new();
    IS_WATCHED.set(true);
    HANDLERS.call_once(|| {
        let on_abort = || {
            delay();
            // `abort` itself would go on, but a signal of another process has to end this one too.
            let _ = low_level::emulate_default_handler(SIGABRT);
        };
        // SAFETY: the handler uses an atomic and a constant thread-local, and calls `poll`,
        // `sigaction` and `raise`, which are all safe in signal handlers.
        let _ = unsafe { low_level::register(SIGABRT, on_abort) };
        // SAFETY: `delay` is a function of this program that does not unwind.
        unsafe { libc::atexit(delay) };
    });
}

/// Whether a watched thread is about to end the process.
#[must_use]
pub fn is_ending() -> bool {
    // Acquire: pairs with the store in `delay`.
    IS_ENDING.load(Ordering::Acquire)
}

extern "C" fn delay() {
    if IS_WATCHED.get() {
        // Release: pairs with the load in `is_ending`.
        IS_ENDING.store(true, Ordering::Release);
        // SAFETY: with no entries, the pointer is not read.
        unsafe { libc::poll(std::ptr::null_mut(), 0, DELAY_MS) };
    }
}
