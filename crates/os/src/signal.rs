//! Signals that request an orderly shutdown, or switch the event log on or off.

use std::io;
use std::mem::MaybeUninit;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, Ordering};

use runtime::Nanos;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1};
use signal_hook::{flag, low_level};

use crate::clock::now_mono;

/// A second signal forces the process to exit only if it comes at least this long after the first
/// one, so that the shutdown can complete. Terminals, wrappers and `timeout` may even deliver one
/// request as two signals within milliseconds.
const FORCE_DELAY: Nanos = Nanos::from_secs(3);

/// Exit code after a forced exit. A shell reports the same code for a program killed by SIGINT.
const FORCED_EXIT_CODE: i32 = 130;

const HOW_TO_FORCE_TEXT: &[u8] =
    b"already shutting down; to force the exit, send the signal again after 3 seconds\n";
const FORCED_EXIT_TEXT: &[u8] = b"forced exit: files and connections were not closed properly\n";

/// The signal that has requested the shutdown; 0 before it.
static FIRST_SIGNAL: AtomicI32 = AtomicI32::new(0);
/// See [`note_unfinished`].
static IS_UNFINISHED: AtomicBool = AtomicBool::new(false);

/// Notes that the program ends before it has done what it was asked to.
pub fn note_unfinished() {
    IS_UNFINISHED.store(true, Ordering::Relaxed);
}

/// Ends the process by the signal that has left its work unfinished, if there is one. A script then
/// sees no success, and a supervisor that has sent the signal sees no failure.
pub fn end_if_interrupted() {
    let signal = FIRST_SIGNAL.load(Ordering::Relaxed);
    if signal != 0 && IS_UNFINISHED.load(Ordering::Relaxed) {
        // After an error, the caller ends the process with its own exit code.
        let _ = low_level::emulate_default_handler(signal);
    }
}

/// Calls `action` while this thread takes no signals but those of its own faults and of profilers.
/// Threads that `action` starts keep that setting.
pub fn with_signals_blocked<T>(action: impl FnOnce() -> T) -> T {
    let (mut blocked, mut before) = (MaybeUninit::zeroed(), MaybeUninit::zeroed());
    // SAFETY: the pointer is that of a signal set, which the call fills.
    unsafe { libc::sigfillset(blocked.as_mut_ptr()) };
    for fault in [libc::SIGSEGV, libc::SIGBUS, libc::SIGFPE, libc::SIGILL, libc::SIGPROF] {
        // SAFETY: the set was filled above.
        unsafe { libc::sigdelset(blocked.as_mut_ptr(), fault) };
    }
    // SAFETY: the call reads the first set, and fills the second.
    unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, blocked.as_ptr(), before.as_mut_ptr()) };
    let result = action();
    // SAFETY: the call above has filled `before`.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut()) };
    result
}

/// A flag that the first SIGINT, SIGTERM or SIGHUP sets.
///
/// A further SIGINT or SIGTERM ends the process at once, with exit code 130, if it comes three
/// seconds or more after the first signal. If it comes earlier, the process writes to standard
/// error how to force the exit. SIGHUP never forces the exit. If the process was started with
/// SIGHUP ignored, as by `nohup`, SIGHUP stays ignored.
///
/// # Errors
/// The system refuses to register the handlers.
pub fn termination() -> io::Result<Arc<AtomicBool>> {
    let is_requested = Arc::new(AtomicBool::new(false));
    let request = Arc::new(ShutdownRequest {
        is_requested: Arc::clone(&is_requested),
        first_signal_ns: AtomicI64::new(NO_SIGNAL),
    });
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        if signal == SIGHUP && is_ignored(signal)? {
            continue;
        }
        let request = Arc::clone(&request);
        let handler = move || match request.on_signal(signal, now_mono()) {
            SignalResponse::ShutDown => {}
            SignalResponse::PrintHowToForceExit => write_error(HOW_TO_FORCE_TEXT),
            SignalResponse::Exit => {
                write_error(FORCED_EXIT_TEXT);
                low_level::exit(FORCED_EXIT_CODE);
            }
        };
        // SAFETY: the handler uses atomics and calls `clock_gettime`, `poll`, `write` and `_exit`,
        // which are all safe in signal handlers. It neither allocates nor locks.
        unsafe { low_level::register(signal, handler) }?;
    }
    Ok(is_requested)
}

/// A flag that each SIGUSR1 sets.
pub(crate) fn event_log_request() -> io::Result<Arc<AtomicBool>> {
    let is_requested = Arc::new(AtomicBool::new(false));
    flag::register(SIGUSR1, Arc::clone(&is_requested))?;
    Ok(is_requested)
}

/// Value of [`ShutdownRequest::first_signal_ns`] before a signal has arrived.
const NO_SIGNAL: i64 = i64::MIN;

/// The shutdown request, which the handlers of all signals share.
struct ShutdownRequest {
    is_requested: Arc<AtomicBool>,
    /// Monotonic time of the first signal in nanoseconds, or [`NO_SIGNAL`].
    first_signal_ns: AtomicI64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SignalResponse {
    /// Start an orderly shutdown, or continue it.
    ShutDown,
    /// The shutdown is in progress, and it is too early to force an exit.
    PrintHowToForceExit,
    /// Exit at once.
    Exit,
}

impl ShutdownRequest {
    fn on_signal(&self, signal: i32, now: Nanos) -> SignalResponse {
        let first_signal_ns = self.first_signal_ns.compare_exchange(
            NO_SIGNAL,
            now.0,
            Ordering::AcqRel,
            Ordering::Acquire,
        );
        match first_signal_ns {
            Ok(_) => {
                FIRST_SIGNAL.store(signal, Ordering::Relaxed);
                // Release: pairs with the acquire loads of threads that check the flag.
                self.is_requested.store(true, Ordering::Release);
                SignalResponse::ShutDown
            }
            // The terminal was closed during the shutdown. That does not force the exit.
            Err(_) if signal == SIGHUP => SignalResponse::ShutDown,
            Err(first_signal_ns) if now - Nanos(first_signal_ns) < FORCE_DELAY => {
                SignalResponse::PrintHowToForceExit
            }
            Err(_) => SignalResponse::Exit,
        }
    }
}

/// Whether the process ignores this signal.
fn is_ignored(signal: i32) -> io::Result<bool> {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: a null action changes nothing; the other pointer is valid for a write.
    let result = unsafe { libc::sigaction(signal, ptr::null(), action.as_mut_ptr()) };
    crate::check(result)?;
    // SAFETY: zeroed bytes are a valid `sigaction`, and the call writes only valid ones.
    Ok(unsafe { action.assume_init() }.sa_sigaction == libc::SIG_IGN)
}

/// Writes to standard error, unless that would block, as with a full pipe.
fn write_error(text: &[u8]) {
    let mut error = libc::pollfd { fd: libc::STDERR_FILENO, events: libc::POLLOUT, revents: 0 };
    // SAFETY: the pointer is valid for the one entry.
    let ready = unsafe { libc::poll(&raw mut error, 1, 0) };
    if ready == 1 && error.revents & libc::POLLOUT != 0 {
        // SAFETY: the pointer is valid for this number of bytes.
        let _ = unsafe { libc::write(libc::STDERR_FILENO, text.as_ptr().cast(), text.len()) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_second_signal_after_the_delay_forces_the_exit() {
        let request = ShutdownRequest {
            is_requested: Arc::default(),
            first_signal_ns: AtomicI64::new(NO_SIGNAL),
        };
        let at = Nanos::from_millis;
        assert_eq!(request.on_signal(SIGINT, at(10)), SignalResponse::ShutDown);
        assert!(request.is_requested.load(Ordering::Acquire));
        assert_eq!(request.on_signal(SIGTERM, at(10)), SignalResponse::PrintHowToForceExit);
        assert_eq!(request.on_signal(SIGINT, at(3_009)), SignalResponse::PrintHowToForceExit);
        assert_eq!(request.on_signal(SIGHUP, at(3_010)), SignalResponse::ShutDown);
        assert_eq!(request.on_signal(SIGINT, at(3_010)), SignalResponse::Exit);
    }
}
