//! Turns the panic of a service into a line for the error log.

use std::any::Any;

use runtime::event_log::printable;

/// The message of a panic is cut to this many characters.
const PANIC_CHARACTERS_MAX: usize = 500;

/// The message of a panic as one short line, because it may quote a caller.
#[must_use]
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
    let text = text.unwrap_or("(no panic message)");
    match text.char_indices().nth(PANIC_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}... ({} bytes)", printable(&text[..end]), text.len()),
        None => printable(text),
    }
}
