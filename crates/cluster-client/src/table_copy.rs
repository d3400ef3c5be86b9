//! The consumer's side of a copy of tables (docs/services/feed.md): it makes the queries, and joins
//! their answers to rows.

use wire::cluster::tables::{BEGIN_COPY, LAST_PAGE, NEXT_PAGE, TOPIC_PREFIX};

use crate::{FeedError, FeedPlace};

/// Reads tables of a typed service as they were at one place of its feed. The events after that
/// place are exactly those that the rows do not show yet.
#[derive(Clone, Debug)]
pub struct TableCopy {
    /// `None` after the last page.
    query: Option<Vec<u8>>,
    place: Option<FeedPlace>,
    /// A row may begin in one page and end in a later one.
    unfinished: Vec<u8>,
}

impl TableCopy {
    /// `tables` are names of fields of the state. Nothing is sent yet.
    pub fn new(tables: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let names: Vec<_> = tables.into_iter().map(|it| it.as_ref().to_string()).collect();
        let query = [BEGIN_COPY, names.join("\n").as_bytes()].concat();
        Self { query: Some(query), place: None, unfinished: Vec::new() }
    }

    /// The rows that the service has for these topics (docs/services/topics.md). Each has its topic
    /// in the place of a table's name.
    pub fn of_topics(topics: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self::new(topics.into_iter().map(|it| [TOPIC_PREFIX, it.as_ref()].concat()))
    }

    /// From where to follow the feed; `None` until all rows are read.
    #[must_use]
    pub fn place(&self) -> Option<FeedPlace> {
        self.place.filter(|_| self.query.is_none())
    }

    /// The query for the next rows, to be sent by a [`QueryClient`](crate::QueryClient); `None`
    /// once all are read. The failure `Unsupported` means [`FeedError::CopyLost`].
    #[must_use]
    pub fn query(&self) -> Option<&[u8]> {
        self.query.as_deref()
    }

    /// Returns the rows in the answer to [`TableCopy::query`], and moves past them. Each is a JSON
    /// object with the fields `table`, `key` and `value`.
    ///
    /// # Errors
    /// The answer is no page of this copy. The copy has not changed.
    pub fn advance(&mut self, answer: &[u8]) -> Result<Vec<String>, FeedError> {
        let (place, next, bytes) = split(answer).ok_or(FeedError::NoTables)?;
        if self.place.is_some_and(|it| it != place) {
            return Err(FeedError::CopyLost);
        }
        self.place = Some(place);
        self.query = (next != LAST_PAGE).then(|| [NEXT_PAGE, next.as_bytes()].concat());
        let mut rows = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.unfinished.extend_from_slice(part);
            if self.unfinished.pop_if(|byte| *byte == b'\n').is_some() {
                rows.push(String::from_utf8_lossy(&self.unfinished).into_owned());
                self.unfinished.clear();
            }
        }
        Ok(rows)
    }
}

/// The place of a copy, the name of its next page, and the bytes of this one.
fn split(answer: &[u8]) -> Option<(FeedPlace, &str, &[u8])> {
    let (head, bytes) = answer.split_at(answer.iter().position(|byte| *byte == b'\n')?);
    let (place, next) = str::from_utf8(head).ok()?.split_once(' ')?;
    Some((place.parse().ok()?, next, &bytes[1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_may_span_pages_and_the_place_comes_with_the_last() {
        let mut copy = TableCopy::new(["a", "b"]);
        assert_eq!(copy.query(), Some(&b"\x04copy\na\nb"[..]));
        assert_eq!(copy.advance(b"error: invalid"), Err(FeedError::NoTables));
        assert_eq!(copy.advance(b"7-00000001 x\n1\n\xc3").unwrap(), ["1"]);
        assert_eq!((copy.query(), copy.place()), (Some(&b"\x04page\nx"[..]), None));
        assert_eq!(copy.advance(b"8-00000001 end\n"), Err(FeedError::CopyLost));
        assert_eq!(copy.advance(b"7-00000001 end\n\xa9\n3\n").unwrap(), ["\u{e9}", "3"]);
        assert_eq!((copy.query(), copy.place()), (None, "7-00000001".parse().ok()));
    }
}
