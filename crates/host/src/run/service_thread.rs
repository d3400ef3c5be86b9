//! What a process says when the code of a service panics, or ends the process.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::cell::Cell;
use std::io::{self, Write as _};
use std::panic::{self, PanicHookInfo};
use std::path::PathBuf;
use std::sync::Once;

use cluster_service::managed::{panic_text, skip_command, unfinished_handlers};
use runtime::{Agent, Halt, Nanos, Now, Work};

use crate::monitor::console;

/// Callers can cause any number of panics, so a thread prints at most this many in a second.
const PANICS_PER_SECOND_MAX: u32 = 10;

thread_local! {
    static CALLS_SERVICES: Cell<bool> = const { Cell::new(false) };
    /// The end of the present second, and the panics in it; `None` before the first panic.
    static PANICS: Cell<Option<(Nanos, u32)>> = const { Cell::new(None) };
}

/// An agent whose thread calls services.
pub(crate) struct ServiceThread(pub(crate) Box<dyn Agent>);

impl Agent for ServiceThread {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn on_start(&mut self, now: Now) -> Result<(), Halt> {
        watch_services();
        self.0.on_start(now)
    }

    #[inline]
    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        self.0.do_work(now)
    }

    fn clients(&self) -> Option<usize> {
        self.0.clients()
    }

    fn is_called(&self) -> bool {
        self.0.is_called()
    }

    fn reads_sockets(&self) -> bool {
        self.0.reads_sockets()
    }

    fn on_close(&mut self, now: Now) {
        self.0.on_close(now);
    }
}

/// Prepares this thread to call services.
pub(crate) fn watch_services() {
    os::abort::watch_thread();
    contain_panics();
}

/// From now on, a panic of this thread is printed as one short line, because it may quote a caller.
pub(crate) fn contain_panics() {
    static HOOK: Once = Once::new();
    CALLS_SERVICES.set(true);
    HOOK.call_once(|| {
        let earlier = panic::take_hook();
        panic::set_hook(Box::new(
            move |it| {
                if CALLS_SERVICES.get() { print_panic(it) } else { earlier(it) }
            },
        ));
    });
}

/// Only the first panic gets a backtrace, which takes long.
fn print_panic(panic: &PanicHookInfo<'_>) {
    let (now, last) = (os::clock::now_mono(), PANICS.get());
    let (until, count) = last.filter(|it| now < it.0).unwrap_or((now + Nanos::from_secs(1), 0));
    PANICS.set(Some((until, count.saturating_add(1))));
    if count >= PANICS_PER_SECOND_MAX {
        return;
    }
    let place = panic.location().map(|it| format!(" at {it}")).unwrap_or_default();
    let trace = last.is_none().then(Backtrace::capture);
    let trace = trace.filter(|it| it.status() == BacktraceStatus::Captured);
    let trace = trace.map(|it| format!("\n{it}")).unwrap_or_default();
    print(&format!("panicked{place}: {}{trace}", panic_text(panic.payload())));
}

fn print(text: &str) {
    let _ = io::stderr().write_all((console::line("warning", text) + "\n").as_bytes());
}

/// Names the handler that ends the process. It has the directory of the services until then.
pub(crate) struct LastWords(pub(crate) Option<PathBuf>);

impl LastWords {
    /// Another thread than that of the services calls this. Returns whether the process is ending.
    pub(crate) fn poll(&mut self) -> bool {
        let is_ending = os::abort::is_ending();
        if let Some(directory) = self.0.take_if(|_| is_ending)
            && let Ok([Some(position), _]) = unfinished_handlers(&os::files::OsFiles, &directory)
        {
            print(&format!(
                "failed: the service has ended its process at log position {position}; if all \
                 members end here, pass it on each with {}",
                skip_command(&directory, position)
            ));
        }
        is_ending
    }
}
