//! [`Pager`]: makes the pages of a consumer, each of which begins where the one before has ended.

use wire::cluster::feed::{FeedPage, Mark, PageStatus};
use wire::cluster::private_events::{Reader, are_plain, end_of};
use wire::cluster::query::encode_into;
use wire::cluster::topics::TopicFilter;

/// What the sender of a read gets.
pub(crate) struct Consumer {
    pub(crate) reader: Reader,
    /// Whether the principal may read all private events. A gateway selects by that.
    pub(crate) sees_all: bool,
    /// `None` if the client knows no topics.
    pub(crate) topics: Option<TopicFilter>,
}

/// Events that are not for the consumer make no page of their own. The next page passes over them.
#[derive(Default)]
pub(super) struct Pager {
    /// Where such events begin. `selection` then shows where they end.
    hidden: Option<Mark>,
    selection: Vec<u8>,
}

impl Pager {
    /// Returns the end of the events that are `stored` after `start`, and whether the consumer gets
    /// any. Only then does it write `page`.
    pub(super) fn next(
        &mut self,
        Consumer { reader, topics, .. }: &Consumer,
        (start, stored): (Mark, &[u8]),
        (newest, page): (i64, &mut Vec<u8>),
    ) -> (Mark, bool) {
        let (first, end) = (self.hidden.unwrap_or(start), end_of(start, stored));
        let left_out = (start.number - first.number).try_into().unwrap_or(u32::MAX);
        let gets_all = *reader != Reader::Public && topics.iter().all(|it| it.names().is_empty());
        self.hidden = None;
        if gets_all && left_out == 0 && are_plain(stored) {
            write_page((PageStatus::Events, start, stored), newest, page);
        } else if reader.select((left_out, stored), topics.as_ref(), &mut self.selection) {
            write_page((PageStatus::Selected, first, &self.selection), newest, page);
        } else {
            self.hidden = Some(first);
        }
        (end, self.hidden.is_none())
    }

    pub(super) const fn has_hidden(&self) -> bool {
        self.hidden.is_some()
    }

    /// Writes a page without events that ends at `end`, which is that of the last call of `next`.
    pub(super) fn flush(&mut self, end: Mark, newest: i64, page: &mut Vec<u8>) {
        let content = match self.hidden.take() {
            Some(first) => (PageStatus::Selected, first, &self.selection[..]),
            None => (PageStatus::Events, end, &[][..]),
        };
        write_page(content, newest, page);
    }
}

pub(super) fn write_page(content: (PageStatus, Mark, &[u8]), newest: i64, page: &mut Vec<u8>) {
    let (status, Mark { number, checksum, time }, bytes) = content;
    encode_into(&FeedPage { number, time, newest, checksum, status, bytes }, page);
}
