//! Rows as JSON, for consumers and operators.

use serde::Serialize;

use super::table::{in_row, read_rows};
use crate::codec::decode;
use crate::data::Data;
use crate::data::loss::Unfit;

/// Collects one line for each row of a field.
pub struct JsonRows<'a> {
    table: &'a str,
    lines: &'a mut Vec<u8>,
}

#[derive(Serialize)]
struct Line<'a, K, V> {
    table: &'a str,
    key: &'a K,
    value: &'a V,
}

impl<'a> JsonRows<'a> {
    pub(crate) const fn new(table: &'a str, lines: &'a mut Vec<u8>) -> Self {
        Self { table, lines }
    }

    pub(super) fn add(&mut self, key: &impl Data, value: &impl Data) -> Result<(), String> {
        let start = self.lines.len();
        serde_json::to_writer(&mut *self.lines, &Line { table: self.table, key, value })
            .map_err(|error| in_row(key, &format!("it has no JSON: {error}")))?;
        // Raw JSON in a trusted field may have line breaks.
        let breaks = self.lines[start..].iter_mut().filter(|it| matches!(it, b'\n' | b'\r'));
        breaks.for_each(|it| *it = b' ');
        self.lines.push(b'\n');
        Ok(())
    }

    pub(super) fn add_record<K: Data, V: Data>(&mut self, record: &[u8]) -> Result<(), String> {
        let mut add = |key: K, value: V| self.add(&key, &value).map_err(Unfit::new);
        read_rows(record, &[], &mut add).map_err(|it| it.text)
    }
}

/// Reads a key as people type it: JSON, or a text without its quotes.
pub(super) fn parse_key<K: Data>(text: &str) -> Result<K, String> {
    let quoted = serde_json::Value::from(text).to_string();
    let key = decode(text.as_bytes()).or_else(|error| match text.parse::<serde_json::Value>() {
        Ok(_) => decode(quoted.as_bytes()).map_err(|_| error),
        Err(_) => decode(quoted.as_bytes()),
    });
    key.map_err(|cause| format!("key {text:.200}: {cause}"))
}
