//! [`Rules`]: a service without its types, so that a runner can go from one version to the next.

use std::any::Any;
use std::panic::catch_unwind;

use cluster_service::disk::Visit;
use cluster_service::{Query, StateHasher};
use serde_json::json;

use crate::codec::messages::decode_data;
use crate::codec::unknown_fields::{Decoding, decode_known};
use crate::codec::{Codec, EXPLAIN_COMMAND, EXPLAIN_QUERY, Refusal, explain, text};
use crate::context::options::Options;
use crate::context::{Context, QueryContext, Scope};
use crate::data::Data as _;
use crate::data::schema::{Schema, Types};
use crate::service::decoded::{Decoded, ignoring_panics};
use crate::service::question::{QueryAnswerOf, QueryOf};
use crate::service::{Service, ask_may_receive};
use crate::state::json_rows::Rows;
use crate::state::{self, Part, Saved, Stored};

/// After [`Refusal::UnknownField`], the answer has the path of that field.
type Outcome = Result<(), Refusal>;

/// A field with `rebuild` at the checkpoint: a copy, or the outline of a large one.
#[derive(Default)]
pub(crate) struct SavedRebuilt {
    copy: Saved,
    pub(crate) outline: Option<u64>,
}

/// The bytes of the tables and timers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Sizes {
    pub(crate) memory: u64,
    pub(crate) disk: u64,
    pub(crate) timers: u64,
}

impl Sizes {
    pub(crate) const fn in_memory(self) -> u64 {
        self.memory + self.timers
    }

    pub(crate) const fn total(self) -> u64 {
        self.in_memory() + self.disk
    }
}

impl<S> state::Visit<S> for Sizes {
    #[inline(always)]
    fn visit(&mut self, _: usize, field: &impl Part<S>) {
        let sum = match (field.as_disk_table(), field.as_timers()) {
            (Some(_), _) => &mut self.disk,
            (_, Some(_)) => &mut self.timers,
            _ => &mut self.memory,
        };
        *sum += field.table_size().map_or(0, |it| it.bytes() as u64);
    }
}

/// The earliest deadline so far, and the index of its field.
struct NextTimer(Option<(i64, usize)>);

impl<S> state::Visit<S> for NextTimer {
    #[inline(always)]
    fn visit(&mut self, index: usize, field: &impl Part<S>) {
        if let Some(deadline) = field.next_deadline() {
            self.0 = self.0.filter(|it| it.0 <= deadline).or(Some((deadline, index)));
        }
    }
}

/// The hash of the name of each field that is a table, and the sum so far.
struct TablesHash<'a>(&'a [Option<u64>], u64);

impl<S> state::Visit<S> for TablesHash<'_> {
    #[inline(always)]
    fn visit(&mut self, index: usize, field: &impl Part<S>) {
        if let Some(Some(name)) = self.0.get(index) {
            self.1 =
                self.1.wrapping_add(StateHasher::new().hash(name ^ field.state_hash()).finish());
        }
    }
}

pub(crate) trait Rules: Any + Send {
    fn options(&self, defaults: Options) -> Options;
    /// See [`Decoded::fill`].
    fn decode_ahead(
        &self,
        decoded: &mut Decoded,
        commands: &mut dyn Iterator<Item = (i64, &[u8])>,
        decoding: Decoding,
    );
    /// The command is not decoded again if it is among those that were decoded ahead.
    fn on_command(
        &mut self,
        scope: Scope<'_>,
        command: (&[u8], Option<&mut Decoded>),
        answer: &mut Vec<u8>,
    ) -> Outcome;
    /// The same in the service's own codec.
    fn on_own_command(&mut self, scope: Scope<'_>, command: &[u8], answer: &mut Vec<u8>)
    -> Outcome;
    fn encode_plain_refusal(&self, refusal: Refusal, message: &[u8], target: &mut Vec<u8>);
    fn import_record(&mut self, record: &[u8]) -> Result<(), String>;
    fn on_query(&self, query: &Query<'_>, decoding: Decoding, answer: &mut Vec<u8>) -> Outcome;
    /// The answer to a query that asks why a request is invalid; `None` for any other query.
    fn explanation(&self, query: &[u8], is_exact: bool) -> Option<String>;
    /// The answer to [`DESCRIBE_TYPES`](crate::DESCRIBE_TYPES).
    fn types(&self, event_codec: Codec, report_codec: Codec) -> String;
    /// `None` if the service does not implement `may_receive`.
    fn admits(&self, principal: &str, recipient: i64) -> Option<bool>;
    fn shows_feed(&self, principal: &str) -> bool;
    fn shows_all_events(&self, principal: &str) -> bool;
    fn shows_table(&self, principal: &str, table: &str) -> bool;
    fn has_public_topic(&self, topic: &str) -> bool;
    fn rows_of_topic(&self, principal: &str, topic: &str, rows: &mut Rows<'_>) -> bool;
    /// The earliest deadline, and the index of its field.
    fn next_timer(&self) -> Option<(i64, usize)>;
    fn failed_timer_count(&self) -> usize;
    /// Without a scope, only removes the timer.
    fn fire(&mut self, field: usize, scope: Option<Scope<'_>>);
    fn fields(&self) -> Vec<(&'static str, &dyn Stored)>;
    fn field_mut(&mut self, name: &str) -> Option<&mut dyn Stored>;
    /// Combines the hashes of the fields for which `tables` has the hash of a name.
    fn hash_of_tables(&self, tables: &[Option<u64>]) -> u64;
    fn sizes(&self) -> Sizes;
    fn for_each_disk_map(&mut self, visit: &mut Visit<'_>);
    fn rebuild(&mut self);
    /// See [`Stored::checkpoint`].
    fn checkpoint(&mut self, saved: &mut Vec<Saved>) -> usize;
    /// The same while the copies of the plain fields are up to date.
    fn checkpoint_tables(&mut self, saved: &mut [Saved]);
    fn checkpoint_rebuilt(&mut self, saved: &mut Vec<SavedRebuilt>);
    /// Returns whether all plain fields were as their copies; `None` if the state is lost.
    fn roll_back(&mut self, saved: &mut [Saved]) -> Option<bool>;
    /// Returns false if the fields have to be rebuilt. A large one stays if its outline does, and
    /// all stored fields were unchanged.
    fn roll_back_rebuilt(&mut self, saved: &mut [SavedRebuilt], is_unchanged: bool) -> bool;
    fn command_text(&self, bytes: &[u8]) -> Result<String, String>;
    fn plain_command_text(&self, bytes: &[u8]) -> Option<String>;
    fn query_text(&self, bytes: &[u8]) -> Result<String, String>;
    fn answer_text(&self, bytes: &[u8]) -> Result<String, String>;
}

impl<S: Service> Rules for S {
    fn options(&self, mut options: Options) -> Options {
        S::configure(&mut options);
        options
    }

    fn decode_ahead(
        &self,
        decoded: &mut Decoded,
        commands: &mut dyn Iterator<Item = (i64, &[u8])>,
        decoding: Decoding,
    ) {
        decoded.fill(self, commands, decoding);
    }

    fn on_command(
        &mut self,
        scope: Scope<'_>,
        (command, ahead): (&[u8], Option<&mut Decoded>),
        answer: &mut Vec<u8>,
    ) -> Outcome {
        let position = scope.cluster.position().0;
        let decoded = match ahead.and_then(|it| it.take::<S>(position)) {
            Some(decoded) => decoded,
            None => decode_known(command, (scope.is_exact, scope.is_strict), answer)
                .inspect(|it| ignoring_panics(|ahead| self.look_ahead(ahead, it)))?,
        };
        let is_strict = scope.is_strict;
        let result = execute(self, scope, decoded);
        Codec::of(command).encode_data(&result, answer, is_strict).map_err(|_| Refusal::Unencodable)
    }

    fn on_own_command(
        &mut self,
        scope: Scope<'_>,
        command: &[u8],
        answer: &mut Vec<u8>,
    ) -> Outcome {
        let codec = S::PLAIN_MESSAGES.ok_or(Refusal::Invalid)?;
        let decoded = (codec.decode_command)(command).ok_or(Refusal::Invalid)?;
        (codec.encode_answer)(&execute(self, scope, decoded), command, answer);
        Ok(())
    }

    fn import_record(&mut self, record: &[u8]) -> Result<(), String> {
        S::IMPORT.map_or(Ok(()), |import| import(self, record))
    }

    fn encode_plain_refusal(&self, refusal: Refusal, message: &[u8], target: &mut Vec<u8>) {
        S::PLAIN_MESSAGES.iter().for_each(|it| (it.encode_refusal)(refusal, message, target));
    }

    fn on_query(&self, query: &Query<'_>, decoding: Decoding, answer: &mut Vec<u8>) -> Outcome {
        let decoded = decode_known(query.message(), decoding, answer)?;
        let result = self.query(&QueryContext(*query), decoded);
        Codec::of(query.message())
            .encode_data(&result, answer, decoding.1)
            .map_err(|_| Refusal::Unencodable)
    }

    fn explanation(&self, query: &[u8], is_exact: bool) -> Option<String> {
        let text = match query.strip_prefix(EXPLAIN_COMMAND) {
            Some(command) => explain::<S::Command>(command, is_exact),
            None => explain::<QueryOf<S>>(query.strip_prefix(EXPLAIN_QUERY)?, is_exact),
        };
        Some(text.unwrap_or_default())
    }

    fn types(&self, event_codec: Codec, report_codec: Codec) -> String {
        let types = &mut Types::default();
        let messages = [
            S::Command::json_schema_of_type(types),
            QueryOf::<S>::json_schema_of_type(types),
            S::Answer::json_schema_of_type(types),
            QueryAnswerOf::<S>::json_schema_of_type(types),
        ];
        let event = if event_codec == Codec::Json { S::json_schema_of_events(types) } else { None };
        let report = (report_codec == Codec::Json).then(|| S::json_schema_of_reports(types));
        describe_types(messages, [event, report.flatten()], types)
    }

    fn admits(&self, principal: &str, recipient: i64) -> Option<bool> {
        ask_may_receive(self, principal, recipient)
    }

    fn shows_feed(&self, principal: &str) -> bool {
        self.may_read_feed(principal)
    }

    fn shows_all_events(&self, principal: &str) -> bool {
        self.may_read_all_events(principal)
    }

    fn shows_table(&self, principal: &str, table: &str) -> bool {
        self.may_copy(principal, table)
    }

    fn has_public_topic(&self, topic: &str) -> bool {
        S::is_public_topic(topic)
    }

    fn rows_of_topic(&self, principal: &str, topic: &str, rows: &mut Rows<'_>) -> bool {
        self.copy_topic(principal, topic, rows)
    }

    fn next_timer(&self) -> Option<(i64, usize)> {
        let mut next = NextTimer(None);
        self.visit_fields(&mut next);
        next.0
    }

    fn failed_timer_count(&self) -> usize {
        let mut count = 0;
        for field in S::FIELDS {
            count += (field.get)(self).as_timers().map_or(0, |it| it.failed_count());
        }
        count
    }

    fn fire(&mut self, field: usize, scope: Option<Scope<'_>>) {
        if let Some((handler, scope)) = (S::FIELDS[field].get_mut)(self).take_timer().zip(scope) {
            handler(self, &mut Context::new(scope));
        }
    }

    fn fields(&self) -> Vec<(&'static str, &dyn Stored)> {
        S::FIELDS.iter().map(|it| (it.name, (it.get)(self) as &dyn Stored)).collect()
    }

    fn field_mut(&mut self, name: &str) -> Option<&mut dyn Stored> {
        Some((S::FIELDS.iter().find(|it| it.name == name)?.get_mut)(self))
    }

    fn hash_of_tables(&self, tables: &[Option<u64>]) -> u64 {
        let mut hash = TablesHash(tables, 0);
        self.visit_fields(&mut hash);
        hash.1
    }

    fn sizes(&self) -> Sizes {
        let mut sizes = Sizes::default();
        self.visit_fields(&mut sizes);
        sizes
    }

    fn for_each_disk_map(&mut self, visit: &mut Visit<'_>) {
        for field in S::FIELDS {
            let table = (field.get_mut)(self).as_disk_table_mut();
            table.into_iter().for_each(|it| it.for_each_map(visit));
        }
    }

    fn rebuild(&mut self) {
        self.rebuild_fields();
    }

    fn checkpoint(&mut self, saved: &mut Vec<Saved>) -> usize {
        if saved.is_empty() {
            saved.resize_with(S::FIELDS.len(), Saved::default);
        }
        let fields = S::FIELDS.iter().zip(&mut saved[..S::FIELDS.len()]);
        fields.map(|(field, saved)| (field.get_mut)(self).checkpoint(saved)).sum()
    }

    fn checkpoint_tables(&mut self, saved: &mut [Saved]) {
        for (field, saved) in S::FIELDS.iter().zip(saved) {
            let field = (field.get_mut)(self);
            if field.table_size().is_some() {
                field.checkpoint(saved);
            }
        }
    }

    fn checkpoint_rebuilt(&mut self, saved: &mut Vec<SavedRebuilt>) {
        saved.resize_with(S::REBUILT.len(), SavedRebuilt::default);
        for (field, SavedRebuilt { copy, outline }) in S::REBUILT.iter().zip(saved) {
            let field = (field.get_mut)(self);
            *outline = field.outline();
            if outline.is_none() {
                field.checkpoint(copy);
            }
        }
    }

    fn roll_back_rebuilt(&mut self, saved: &mut [SavedRebuilt], is_unchanged: bool) -> bool {
        S::REBUILT.iter().zip(saved).all(|(field, SavedRebuilt { copy, outline })| {
            let field = (field.get_mut)(self);
            match outline {
                None => field.is_as_saved(copy) || field.roll_back(copy),
                Some(_) => is_unchanged && field.outline() == *outline,
            }
        })
    }

    fn roll_back(&mut self, saved: &mut [Saved]) -> Option<bool> {
        S::FIELDS
            .iter()
            .zip(&*saved)
            .for_each(|(it, saved)| (it.get_mut)(self).release_foreign(saved));
        S::FIELDS.iter().zip(saved).try_fold(true, |are_same, (field, saved)| {
            let field = (field.get_mut)(self);
            let is_same = field.is_as_saved(saved);
            let are_same = are_same && (is_same || field.table_size().is_some());
            (is_same || field.roll_back(saved)).then_some(are_same)
        })
    }

    fn command_text(&self, bytes: &[u8]) -> Result<String, String> {
        decode_data::<S::Command>(bytes).map(|it| text(&it))
    }

    fn plain_command_text(&self, bytes: &[u8]) -> Option<String> {
        let decode = S::PLAIN_MESSAGES?.decode_command;
        catch_unwind(|| decode(bytes)).ok()?.map(|it| text(&it))
    }

    fn query_text(&self, bytes: &[u8]) -> Result<String, String> {
        decode_data::<QueryOf<S>>(bytes).map(|it| text(&it))
    }

    fn answer_text(&self, bytes: &[u8]) -> Result<String, String> {
        let of_query = |_| decode_data::<QueryAnswerOf<S>>(bytes).map(|it| text(&it));
        decode_data::<S::Answer>(bytes).map(|it| text(&it)).or_else(of_query)
    }
}

#[inline]
fn execute<S: Service>(service: &mut S, scope: Scope<'_>, command: S::Command) -> S::Answer {
    let mut context = Context::new(scope);
    let answer = service.execute(&mut context, command);
    context.note_answer(&answer);
    answer
}

fn describe_types(
    [command, query, answer, query_answer]: [Schema; 4],
    [event, report]: [Option<Schema>; 2],
    types: &Types,
) -> String {
    let all = json!({
        "command": command,
        "query": query,
        "answer": answer,
        "query_answer": query_answer,
        "event": event,
        "report": report,
        "schemas": types.schemas,
    });
    all.to_string()
}
