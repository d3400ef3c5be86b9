//! The lines that a program writes besides the monitor's events: at its start, at its end, and
//! warnings. If the events are JSON, so are these lines.

use std::sync::atomic::{AtomicBool, Ordering};

use runtime::utc::utc;

use super::EventFormat;

/// A process has one standard output, so it has one format.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Called by a program once it has read its options.
pub fn set_format(format: EventFormat) {
    IS_JSON.store(format == EventFormat::Json, Ordering::Relaxed);
}

/// The line for `text`, without a line end. `level` is `info` or `warning`.
#[must_use]
pub fn line(level: &str, text: &str) -> String {
    if IS_JSON.load(Ordering::Relaxed) { json_line(level, "MESSAGE", text) } else { text.into() }
}

pub(crate) fn json_line(level: &str, name: &str, text: &str) -> String {
    let time = utc(os::clock::now().epoch_millis());
    serde_json::json!({"time": time, "level": level, "event": name, "message": text}).to_string()
}
