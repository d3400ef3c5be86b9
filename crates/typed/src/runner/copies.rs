//! Lets clients read rows by their keys, and copy tables as they were at one place of the feed
//! (docs/internals/typed.md). None of this is state: only the member that began a copy has it.

use std::collections::{BTreeSet, VecDeque};
use std::io::Write as _;

use cluster_service::query::is_of_operator;
use cluster_service::{FeedPlace, Query, QueryError, StateHasher};
use wire::cluster::tables::{
    BEGIN_COPY, LAST_PAGE, NEXT_PAGE, NOT_ALLOWED, ROW, TOO_MANY_COPIES, TOPIC_NOT_ALLOWED,
    TOPIC_PREFIX,
};

use super::{Runner, is_privileged};
use crate::state::disk::row_records;
use crate::state::json_rows::{JsonRows, Rows};

/// Fits into the shortest limit of answers. The service makes a page in about a millisecond.
const PAGE_BYTES: usize = 64 << 10;
const COPIES_MAX: usize = 32;
const COPIES_OF_ONE_PRINCIPAL_MAX: usize = 8;
/// A copy ends after this many seconds without a read.
const IDLE_SECONDS_MAX: u32 = 60;
/// After this many, it gives way to a new copy of its principal.
const ABANDONED_SECONDS: u32 = 2;

#[derive(Default)]
pub(super) struct Copies {
    open: Vec<OpenCopy>,
    begun_count: u64,
}

struct OpenCopy {
    /// Never 0, which stands for a snapshot. Equal ids on two members have equal rows.
    id: u64,
    principal: Vec<u8>,
    place: FeedPlace,
    rules: u32,
    /// The rest of the rows of topics, which come first.
    topics: VecDeque<u8>,
    /// The index and the name of each field that is not read to its end.
    unread: VecDeque<(usize, &'static str, Source)>,
    /// The text from the beginning of the last page on, which a client may ask for again.
    text: Vec<u8>,
    page: u64,
    idle_seconds: u32,
}

enum Source {
    /// A table in memory, which keeps the rows that change before they are read.
    Frozen,
    Records(Box<dyn Iterator<Item = Vec<u8>> + Send>),
}

impl OpenCopy {
    fn has_last_page(&self) -> bool {
        self.topics.is_empty() && self.unread.is_empty() && self.text.len() <= PAGE_BYTES
    }

    fn write_page(&self, answer: &mut Vec<u8>) {
        let _ = match self.has_last_page() {
            true => writeln!(answer, "{} {LAST_PAGE}", self.place),
            false => writeln!(answer, "{} {:x}-{}", self.place, self.id, self.page + 1),
        };
        answer.extend_from_slice(&self.text[..self.text.len().min(PAGE_BYTES)]);
    }
}

impl Runner {
    /// `None` for other queries.
    pub(super) fn on_table_query(
        &mut self,
        query: &Query<'_>,
        answer: &mut Vec<u8>,
    ) -> Option<Result<(), QueryError>> {
        let after = |start| query.message().strip_prefix(start).map(String::from_utf8_lossy);
        Some(if let Some(names) = after(BEGIN_COPY) {
            self.begin_copy(query, &names, answer)
        } else if let Some(name) = after(NEXT_PAGE) {
            self.continue_copy(query.principal(), &name, answer)
        } else {
            self.read_row(query, after(ROW)?.split_once('\n')?, answer)
        })
    }

    /// Called each second.
    pub(super) fn age_copies(&mut self) {
        self.copies.open.iter_mut().for_each(|it| it.idle_seconds += 1);
        while self.end_a_copy(|it| it.idle_seconds > IDLE_SECONDS_MAX) {}
    }

    /// The index and the name of a field that the sender of the query may read.
    fn find_table(
        &self,
        query: &Query<'_>,
        name: &str,
    ) -> Result<(usize, &'static str), QueryError> {
        let is_allowed = is_of_operator(query)
            || is_privileged(query.principal())
            || str::from_utf8(query.principal()).is_ok_and(|it| self.service.shows_table(it, name));
        if !is_allowed || !self.admits(|| query.principal()) {
            return Err(QueryError::Refused(NOT_ALLOWED.to_string()));
        }
        let names: Vec<_> = self.service.fields().iter().map(|it| it.0).collect();
        let index = names.iter().position(|it| *it == name).ok_or_else(|| {
            QueryError::Refused(format!("table {name:.100}: expected one of {}", names.join(", ")))
        })?;
        Ok((index, names[index]))
    }

    fn read_row(
        &self,
        query: &Query<'_>,
        (name, key): (&str, &str),
        answer: &mut Vec<u8>,
    ) -> Result<(), QueryError> {
        let (index, name) = self.find_table(query, name)?;
        let _ = writeln!(answer, "{} {LAST_PAGE}", query.feed_place());
        let result =
            self.service.fields()[index].1.find_json(key, &mut JsonRows::new(name, answer));
        result.map_err(|cause| QueryError::Refused(format!("{name}: {cause}")))
    }

    pub(super) fn find_value(&self, name: &str, key: &str) -> Result<String, String> {
        let (index, name) = self.find_table(&Query::new(&[]), name).map_err(|it| it.to_string())?;
        let mut line = Vec::new();
        let result =
            self.service.fields()[index].1.find_json(key, &mut JsonRows::values(&mut line));
        result.map_err(|cause| format!("{name}: {cause}"))?;
        Ok(String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(b"no row")).into_owned())
    }

    fn begin_copy(
        &mut self,
        query: &Query<'_>,
        names: &str,
        answer: &mut Vec<u8>,
    ) -> Result<(), QueryError> {
        let (mut tables, mut topics, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
        for name in names.split('\n').filter(|it| seen.insert(*it)) {
            match name.strip_prefix(TOPIC_PREFIX) {
                Some(topic) => self.copy_topic(query, topic, &mut topics)?,
                None => tables.push(self.find_table(query, name)?),
            }
        }
        self.make_room_for_copy(query.principal())?;
        self.copies.begun_count += 1;
        let (place, principal) = (query.feed_place(), query.principal().to_vec());
        let id = StateHasher::new().hash(self.copies.begun_count).word(query.position().0);
        let id = id.bytes(names.as_bytes()).bytes(place.to_string().as_bytes()).finish().max(1);
        // No undo may lead to before this moment.
        self.run.end();
        self.service.checkpoint(&mut self.run.saved);
        let unread = tables.into_iter().map(|(index, name)| (index, name, self.pin(name, id)));
        let (unread, rules, text) = (unread.collect(), self.head.rules, Vec::new());
        let (topics, page, idle_seconds) = (topics.into(), 0, 0);
        let copy =
            OpenCopy { id, principal, place, rules, topics, unread, text, page, idle_seconds };
        self.copies.open.push(copy);
        let index = self.copies.open.len() - 1;
        self.fill_page(index)?;
        self.copies.open[index].write_page(answer);
        // A client that misses the only page begins again.
        self.end_a_copy(|it| it.id == id && it.has_last_page());
        Ok(())
    }

    fn copy_topic(
        &self,
        query: &Query<'_>,
        topic: &str,
        lines: &mut Vec<u8>,
    ) -> Result<(), QueryError> {
        let principal = str::from_utf8(query.principal()).unwrap_or_default();
        let mut rows = Rows { json: JsonRows::new(topic, lines), result: Ok(()) };
        if !self.admits(|| query.principal())
            || !self.service.rows_of_topic(principal, topic, &mut rows)
        {
            return Err(QueryError::Refused(TOPIC_NOT_ALLOWED.to_string()));
        }
        rows.result.map_err(|cause| QueryError::Refused(format!("{topic:.255}: {cause}")))
    }

    /// Lets a field keep its present rows.
    fn pin(&mut self, name: &str, id: u64) -> Source {
        let field = self.service.field_mut(name).expect("the name is that of a field");
        if let Some(table) = field.as_table_mut() {
            table.set_frozen(id, true);
            return Source::Frozen;
        }
        Source::Records(match field.as_disk_table() {
            Some(table) => Box::new(row_records(table.maps()[0].clone(), None)),
            None => Box::new(Vec::from_iter(field.records_after(&[])).into_iter()),
        })
    }

    fn make_room_for_copy(&mut self, principal: &[u8]) -> Result<(), QueryError> {
        let own_count = self.copies.open.iter().filter(|it| it.principal == principal).count();
        let is_spare = |it: &OpenCopy| match it.principal == principal {
            true => it.has_last_page() || it.idle_seconds > ABANDONED_SECONDS,
            false => it.has_last_page() && own_count < COPIES_OF_ONE_PRINCIPAL_MAX,
        };
        let has_room =
            self.copies.open.len() < COPIES_MAX && own_count < COPIES_OF_ONE_PRINCIPAL_MAX;
        match has_room || self.end_a_copy(is_spare) {
            true => Ok(()),
            false => Err(QueryError::Refused(TOO_MANY_COPIES.to_string())),
        }
    }

    /// `Unsupported` sends the client on to the other members, one of which may have the copy.
    fn continue_copy(
        &mut self,
        principal: &[u8],
        name: &str,
        answer: &mut Vec<u8>,
    ) -> Result<(), QueryError> {
        let (id, page) = name.split_once('-').unwrap_or_default();
        let (id, page) = (u64::from_str_radix(id, 16).ok(), page.parse::<u64>().ok());
        let is_it = |it: &OpenCopy| {
            (Some(it.id), &it.principal[..], it.rules) == (id, principal, self.head.rules)
                && (page == Some(it.page) || page == Some(it.page + 1) && !it.has_last_page())
        };
        let index = self.copies.open.iter().position(is_it).ok_or(QueryError::Unsupported)?;
        let copy = &mut self.copies.open[index];
        copy.idle_seconds = 0;
        if page != Some(copy.page) {
            copy.page += 1;
            copy.text.drain(..PAGE_BYTES);
            self.fill_page(index)?;
        }
        self.copies.open[index].write_page(answer);
        Ok(())
    }

    /// After an error, the copy has ended.
    fn fill_page(&mut self, index: usize) -> Result<(), QueryError> {
        let Self { copies, service, run, .. } = self;
        let OpenCopy { id, topics, unread, text, .. } = &mut copies.open[index];
        text.extend(topics.drain(..PAGE_BYTES.min(topics.len())));
        let mut fill = || {
            while text.len() < PAGE_BYTES
                && let Some((number, name, source)) = unread.front_mut()
            {
                let field = service.field_mut(name).ok_or(QueryError::Unsupported)?;
                let (record, is_last) = match (source, field.as_table_mut()) {
                    (Source::Records(records), _) => (records.next(), false),
                    (Source::Frozen, table) => {
                        let both = table.zip(run.saved.get(*number));
                        let next = both.and_then(|(table, saved)| table.next_frozen(*id, saved));
                        let refused = |cause| QueryError::Refused(format!("{name}: {cause}"));
                        let next = next.ok_or(QueryError::Unsupported)?.map_err(refused)?;
                        (Some(next.0), next.1)
                    }
                };
                if let Some(record) = &record {
                    let result = field.record_as_json(record, &mut JsonRows::new(name, text));
                    result.map_err(|cause| QueryError::Refused(format!("{name}: {cause}")))?;
                }
                if is_last || record.is_none() {
                    field.as_table_mut().into_iter().for_each(|it| it.set_frozen(*id, false));
                    unread.pop_front();
                }
            }
            Ok(())
        };
        let (result, id) = (fill(), *id);
        result.inspect_err(|_| _ = self.end_a_copy(|it| it.id == id))
    }

    /// Returns false if no copy is of that kind.
    fn end_a_copy(&mut self, is_it: impl Fn(&OpenCopy) -> bool) -> bool {
        let Some(index) = self.copies.open.iter().position(is_it) else { return false };
        let copy = self.copies.open.remove(index);
        for (_, name, _) in copy.unread {
            let table = self.service.field_mut(name).and_then(|it| it.as_table_mut());
            table.into_iter().for_each(|it| it.set_frozen(copy.id, false));
        }
        true
    }
}
