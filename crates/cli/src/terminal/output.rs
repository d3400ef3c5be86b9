//! Writes to standard output and standard error. The reader of standard output may close it early,
//! as in `coracle stat | head -1`.

use std::fmt;
use std::io::{self, Write as _};

use host::monitor::console;
pub(crate) use runtime::event_log::printable;
use serde_json::Value;

use crate::Failure;

/// The reader has closed standard output. The command then ends early, with exit code 0.
#[derive(Debug)]
pub(crate) struct StdoutClosed;

impl fmt::Display for StdoutClosed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("standard output is closed")
    }
}

impl std::error::Error for StdoutClosed {}

/// The command has run, but its result is negative: for example, a recording is corrupt. The
/// command has already printed the result. The program ends with exit code 1.
#[derive(Debug)]
pub(crate) struct NegativeResult;

impl fmt::Display for NegativeResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the result is negative")
    }
}

impl std::error::Error for NegativeResult {}

/// Writes the result of a command.
///
/// # Errors
/// [`StdoutClosed`], or an error of the system, such as a full disk.
pub(crate) fn print(text: fmt::Arguments<'_>) -> Result<(), Failure> {
    let mut output = io::stdout().lock();
    output.write_fmt(text).and_then(|()| output.flush()).map_err(failure)
}

/// JSON with the same value, on one line and without the control characters that JSON allows.
pub(crate) fn printable_json(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        match character {
            '\n' | '\r' => text.push(' '),
            '\u{7f}'..='\u{9f}' => text += &format!("\\u{:04x}", u32::from(character)),
            _ => text.push(character),
        }
    }
    text
}

/// Converts an error of standard output.
fn failure(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => StdoutClosed.into(),
        _ => format!("standard output: {error}").into(),
    }
}

/// The result of a command for people or scripts: text, or one JSON object. A long list is written
/// item by item, so that it needs little memory.
pub(crate) struct Report<'a> {
    target: &'a mut dyn io::Write,
    is_json: bool,
    /// Number of items in the list so far.
    item_count: usize,
    /// Whether the command has dealt with any failure to print.
    is_flushed: bool,
}

impl<'a> Report<'a> {
    pub(crate) fn new(target: &'a mut dyn io::Write, is_json: bool) -> Self {
        Self { target, is_json, item_count: 0, is_flushed: false }
    }

    /// Runs a command whose report goes to standard output. If the command fails, what it has
    /// written before is printed too.
    pub(crate) fn print(
        is_json: bool,
        command: impl FnOnce(&mut Report<'_>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut output = io::BufWriter::new(io::stdout().lock());
        let mut report = Report::new(&mut output, is_json);
        let result = command(&mut report);
        let flushed = if report.is_flushed { Ok(()) } else { output.flush().map_err(failure) };
        result.and(flushed)
    }

    /// Like [`Self::write`], for a command that decides by itself what a failure to print means.
    pub(crate) fn write_last(&mut self, json: &Value, text: &str) -> Result<(), Failure> {
        self.is_flushed = true;
        self.write(json, text).and_then(|()| self.target.flush().map_err(failure))
    }

    /// Writes a whole result. `json` is an object.
    pub(crate) fn write(&mut self, json: &Value, text: &str) -> Result<(), Failure> {
        if self.is_json { self.write_raw(format_args!("{json}\n")) } else { self.text(text) }
    }

    /// Writes a line of text. Does nothing if the result is written as JSON.
    pub(crate) fn text(&mut self, text: &str) -> Result<(), Failure> {
        if self.is_json { Ok(()) } else { self.write_raw(format_args!("{text}\n")) }
    }

    /// Begins a result with a list called `name`. `json` is an object with the other fields of the
    /// result.
    pub(crate) fn begin_list(&mut self, json: &Value, name: &str) -> Result<(), Failure> {
        self.item_count = 0;
        if !self.is_json {
            return Ok(());
        }
        let json = json.to_string();
        let fields = json.strip_suffix('}').unwrap_or(&json);
        let comma = if fields == "{" { "" } else { "," };
        self.write_raw(format_args!("{fields}{comma}\"{name}\":["))
    }

    /// Adds an item to the list. Calls `json` if the result is written as JSON, otherwise `text`.
    pub(crate) fn item(
        &mut self,
        json: impl FnOnce() -> Value,
        text: impl FnOnce() -> String,
    ) -> Result<(), Failure> {
        let comma = if self.item_count == 0 { "" } else { "," };
        self.item_count += 1;
        if self.is_json {
            self.write_raw(format_args!("{comma}\n{}", json()))
        } else {
            self.text(&text())
        }
    }

    /// Ends the list and the result. `summary` is left out if the result is written as JSON.
    pub(crate) fn end_list(&mut self, summary: &str) -> Result<(), Failure> {
        if self.is_json {
            return self.write_raw(format_args!("\n]}}\n"));
        }
        if summary.is_empty() { Ok(()) } else { self.text(summary) }
    }

    fn write_raw(&mut self, text: fmt::Arguments<'_>) -> Result<(), Failure> {
        self.target.write_fmt(text).map_err(failure)
    }
}

/// Writes a status line to standard output. If the line cannot be written, it is dropped, because a
/// running node or driver must not end for that reason.
pub(crate) fn report(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stdout(), "{}", console::line("info", &text.to_string()));
}

/// Writes a line to standard error. If the line cannot be written, it is dropped.
pub(crate) fn report_error(text: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{}", console::line("warning", &format!("coracle: {text}")));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report(is_json: bool) -> String {
        let mut output = Vec::new();
        let mut report = Report::new(&mut output, is_json);
        report.begin_list(&json!({"id": 1}), "items").unwrap();
        for text in ["a\"b", "c\nd"] {
            report.item(|| json!({"text": text}), || printable(text)).unwrap();
        }
        report.end_list("2 items").unwrap();
        String::from_utf8(output).unwrap()
    }

    #[test]
    fn lists_are_one_json_object_or_lines_of_text() {
        let json = report(true);
        let parsed: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(parsed, json!({"id": 1, "items": [{"text": "a\"b"}, {"text": "c\nd"}]}));
        assert_eq!(report(false), "a\"b\nc\\nd\n2 items\n");
    }
}
