//! Turns panics of the user's code into text, without printing them. A failing test is run many
//! times to find the fewest steps that still fail. The service may panic in each of these runs, but
//! the user should see the panic only once.

use std::cell::{Cell, RefCell};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

thread_local! {
    /// Whether this thread is inside [`catch`].
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    /// Place in the source of the last panic inside [`catch`].
    static LOCATION: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Runs `call`.
///
/// # Errors
/// `call` panicked. The text has the place and the message of the panic.
pub(crate) fn catch<T>(call: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(install_hook);
    let was_catching = IS_CATCHING.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(call));
    IS_CATCHING.set(was_catching);
    result.map_err(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
        let place = LOCATION.take().map(|it| format!(" at {it}")).unwrap_or_default();
        format!("panicked{place}: {}", message.unwrap_or("no message"))
    })
}

/// Panics outside of [`catch`] still reach the previous hook. If the user sets `CORACLE_SEED` to
/// repeat one run, all panics reach that hook, so that `RUST_BACKTRACE` works.
fn install_hook() {
    let previous = panic::take_hook();
    let is_repeating = std::env::var_os(crate::sweep::SEED_VARIABLE).is_some();
    panic::set_hook(Box::new(move |panic| {
        if IS_CATCHING.get() {
            LOCATION.set(panic.location().map(|it| format!("{}:{}", it.file(), it.line())));
        }
        if is_repeating || !IS_CATCHING.get() {
            previous(panic);
        }
    }));
}
