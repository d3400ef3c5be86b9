//! Rows as JSON, for consumers and operators.

use serde::Serialize;

use super::table::{in_row, read_rows};
use crate::codec::decode;
use crate::data::Data;
use crate::data::loss::Unfit;

/// Collects one line for each row of a field.
pub struct JsonRows<'a> {
    /// Without one, a line has only the value.
    table: Option<&'a str>,
    lines: &'a mut Vec<u8>,
}

/// The most JSON of the topics in one copy. A member keeps it until the client has read it.
const TOPIC_BYTES_MAX: usize = 64 << 20;

/// Takes the rows of a topic: see [`Service::copy_topic`](crate::Service::copy_topic).
pub struct Rows<'a> {
    pub(crate) json: JsonRows<'a>,
    pub(crate) result: Result<(), String>,
}

impl Rows<'_> {
    /// The copy is refused if a row has no JSON, or if all rows exceed 64 MiB of it.
    pub fn add(&mut self, key: &impl Data, value: &impl Data) {
        if self.result.is_ok() {
            self.result = self.json.add(key, value).and_then(|()| {
                let fits = self.json.lines.len() <= TOPIC_BYTES_MAX;
                fits.then_some(()).ok_or_else(|| "the rows exceed 64 MiB".to_string())
            });
        }
    }
}

#[derive(Serialize)]
struct Line<'a, K, V> {
    table: &'a str,
    key: &'a K,
    value: &'a V,
}

impl<'a> JsonRows<'a> {
    pub(crate) const fn new(table: &'a str, lines: &'a mut Vec<u8>) -> Self {
        Self { table: Some(table), lines }
    }

    pub(crate) const fn values(lines: &'a mut Vec<u8>) -> Self {
        Self { table: None, lines }
    }

    pub(super) fn add(&mut self, key: &impl Data, value: &impl Data) -> Result<(), String> {
        let start = self.lines.len();
        let result = match self.table {
            Some(table) => serde_json::to_writer(&mut *self.lines, &Line { table, key, value }),
            None => serde_json::to_writer(&mut *self.lines, value),
        };
        result.map_err(|error| in_row(key, &format!("it has no JSON: {error}")))?;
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

/// The key and the value in a line of a copy.
///
/// # Errors
/// They are of other types.
pub fn decode_row<K: Data, V: Data>(line: &[u8]) -> Result<(K, V), String> {
    #[derive(serde::Deserialize)]
    struct Row<K, V> {
        key: K,
        value: V,
    }
    decode::<Row<K, V>>(line).map(|it| (it.key, it.value))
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
