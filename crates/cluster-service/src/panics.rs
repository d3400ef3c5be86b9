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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_panic_is_one_short_line() {
        assert_eq!(panic_text(&"a\x1b[31m\nb"), r"a\u{1b}[31m\nb");
        let long = panic_text(&"\u{e9}".repeat(1 << 20));
        assert_eq!(long, "\u{e9}".repeat(PANIC_CHARACTERS_MAX) + "... (2097152 bytes)");
    }
}
