//! What a container knows of a typed service: its rules, and the events that it skips.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use runtime::files::Files;
pub use wire::cluster::rules::Signal;
use wire::cluster::rules::{
    Choices, LimitState, RANDOM_FORMAT, REFUSAL_LENGTH_MAX, ReleaseReport, RulesReport,
    SKIPPED_MAX, SecretReport,
};
use wire::numbered::batch::Batch;
use wire::position::Position;

pub use super::handler_mark::{HandlerMark, is_migrating, unfinished_handlers};
use crate::disk::{Store, Visit};
use crate::hash::StateHasher;
use crate::interface::query::{Query, QueryError};
use crate::interface::requests::Requests;
pub use crate::panics::panic_text;

/// In the cluster directory: a log position or a [`skipped_value`] in each line. `coracle skip`
/// writes it.
pub const SKIP_FILE_NAME: &str = "skipped.txt";

/// A service whose rules an operator can switch, and whose events an operator can skip.
pub trait Managed {
    /// Those in force; 0 until the log names them.
    fn rules(&self) -> u32;
    /// The highest that the program has.
    fn newest_rules(&self) -> u32;
    /// Lets the service skip the event at this position, if that is still to come.
    fn skip(&mut self, position: i64);
    /// Lets the handler at this position fail without a call, because the log says that it has.
    fn fail(&mut self, position: i64) {
        let _ = position;
    }
    /// Precedes the messages of a batch from this principal, the first of which has this position.
    /// It may change only how long they take.
    fn look_ahead(&mut self, sender: &[u8], position: i64, batch: &Batch<'_>) {
        let _ = (sender, position, batch);
    }
    /// Precedes a message that the service with this id has offered.
    fn expect_offer(&mut self, service_id: i32) {
        let _ = service_id;
    }
    /// For tests of a service: the panic of a handler reaches the caller.
    fn propagate_panics(&mut self) {}
    /// Where the service notes which handler it runs.
    fn set_handler_mark(&mut self, mark: HandlerMark) {
        let _ = mark;
    }
    /// What it has skipped, and whether the log confirms that.
    fn skipped(&self) -> &BTreeMap<i64, bool>;
    /// After a panic: the position to skip, if that helps.
    fn failed_at(&self) -> Option<i64>;
    /// The format in force; 0 until the log names one.
    fn format(&self) -> u32 {
        0
    }
    /// A hash of all answers so far, and of the parts of the state whose hash is kept up to date.
    /// It is asked for after each command.
    fn running_hash(&self) -> Option<u64> {
        None
    }
    /// Tells apart the services that one executable can run.
    fn type_name(&self) -> &'static str {
        ""
    }
    /// Precedes the records of the snapshot with which the cluster was shut down at `position`.
    fn on_shutdown_snapshot(&mut self, position: i64) {
        let _ = position;
    }
    /// Whether that snapshot was converted to other rules, so that its hash no longer holds.
    fn is_converted(&self) -> bool {
        false
    }
    /// Whether it has the state of another service, and the log has not confirmed that yet.
    fn has_imported(&self) -> bool {
        false
    }
    /// Why the conversion may not begin a new release. A replay of an old log passes over this.
    fn objection_to_release(&self) -> Option<String> {
        None
    }
    /// What an operator should know about the rules in force or about an offer, once.
    fn take_warning(&mut self) -> Option<String> {
        None
    }
    /// After a failure: whether the log or the snapshot needs rules that the program no longer has.
    /// A later snapshot may not need them.
    fn lacks_earlier_rules(&self) -> bool {
        false
    }
    /// `None` if the service neither rehearses migrations nor has limits.
    fn release_state(&self) -> Option<ReleaseState> {
        None
    }
    /// The bytes for the buffers and for the cache of tables on disk; `None` to keep all in memory.
    fn disk_memory(&self) -> Option<[usize; 2]> {
        None
    }
    /// Precedes the records of a snapshot.
    fn set_store(&mut self, store: Store) {
        let _ = store;
    }
    /// Passes on each map of the state.
    fn for_each_disk_map(&mut self, visit: &mut Visit<'_>) {
        let _ = visit;
    }
    /// The log asks for a snapshot here, which perhaps another member takes.
    fn on_snapshot_request(&mut self) {}
    /// Precedes the start of a build that has neither written the snapshot nor run on it.
    fn on_new_build(&mut self) {}
    /// Whether the events that follow are old ones, so that no leader waits for a rehearsal.
    fn set_replaying(&mut self, is_replaying: bool) {
        let _ = is_replaying;
    }
    /// `None` before format 9.
    fn usage(&self) -> Option<Usage> {
        None
    }
    /// Makes the next snapshot one of the present state, although events come between its calls.
    /// Returns false if the service cannot do that.
    fn freeze(&mut self) -> bool {
        false
    }
    /// Whether the leader should give it a new secret for its random values.
    fn wants_secret(&self) -> bool {
        false
    }
    /// Whether this principal may also read the private events of others.
    fn shows_all_events(&self, principal: &[u8]) -> bool {
        let _ = principal;
        false
    }
    /// For tools: the value of a row as JSON, or `no row`.
    fn value_of_row(&self, table: &str, key: &str) -> Result<String, String> {
        let _ = (table, key);
        Err("only a typed service has rows".to_string())
    }
    /// Whether multicast may carry the events of this topic.
    fn is_public_topic(&self, topic: &str) -> bool {
        let _ = topic;
        false
    }
    /// Answers a query for the rows of tables, which changes no state; `None` for other queries.
    fn read_tables(
        &mut self,
        query: &Query<'_>,
        answer: &mut Vec<u8>,
    ) -> Option<Result<(), QueryError>> {
        let _ = (query, answer);
        None
    }
}

/// What a service tells its consensus module, besides its rules. It is no part of the state.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReleaseState {
    /// The position of the last rehearsal or switch; 0 for none.
    pub attempt_position: i64,
    /// The rules to which that was to lead.
    pub attempt_rules: u32,
    /// What the program chooses for these rules.
    pub attempt_choices: Choices,
    /// See `ReleaseReport::preparation`.
    pub preparation: i32,
    /// Why it has failed.
    pub refusal: Option<String>,
    /// The log alone does not lead beyond this position, so a later snapshot is needed; 0 for none.
    pub gap_position: i64,
    /// In the order of `Limit::KNOWN`.
    pub limits: Vec<LimitState>,
}

/// What a service has taken of the room of the members (docs/internals/room.md).
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// What the ceiling of the disk limits.
    pub written: u64,
    /// What the ceiling of the memory limits.
    pub memory_bytes: u64,
    /// Of the disk and of the memory.
    pub ceilings: [Option<u64>; 2],
    /// What this process has written into maps on disk. It is no part of the state.
    pub metered: u64,
    /// See [`ReleaseState::preparation`].
    pub preparation: i32,
}

/// The size of a table or of a set of timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableSize {
    pub(crate) rows: usize,
    pub(crate) bytes: usize,
}

impl TableSize {
    /// `bytes` are those of the numbers and texts in all keys and values.
    #[must_use]
    pub const fn new(rows: usize, bytes: usize) -> Self {
        Self { rows, bytes }
    }

    /// What a quota counts.
    #[must_use]
    pub const fn bytes(self) -> usize {
        self.bytes
    }
}

/// What [`Managed::skip`] gets if an operator gives up the values with this path in the snapshot at
/// `position`. It is negative, so no event has it.
#[must_use]
pub fn skipped_value(position: i64, path: &str) -> i64 {
    StateHasher::new().word(position).bytes(path.as_bytes()).finish().cast_signed() | i64::MIN
}

/// The part of a panic's message that names the way past it.
#[must_use]
pub fn skip_command(directory: &Path, position: i64) -> String {
    let path = std::path::absolute(directory).unwrap_or_else(|_| directory.into());
    let path = path.to_string_lossy();
    match path.chars().all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it)) {
        true => format!("`coracle skip {path} {position}`"),
        false => format!("`coracle skip '{}' {position}`", path.replace('\'', "'\\''")),
    }
}

/// The positions that an operator has named for a member.
///
/// # Errors
/// The file exists, but cannot be read or is invalid.
pub fn read_skips(files: &dyn Files, directory: &Path) -> Result<BTreeSet<i64>, String> {
    let path = directory.join(SKIP_FILE_NAME);
    let bytes = match files.read_start(&path, 1 << 20) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        result => result.map_err(|error| format!("{}: {error}", path.display()))?,
    };
    let invalid = |word| format!("{}: expected a log position, found {word:?}", path.display());
    let text = String::from_utf8_lossy(&bytes);
    text.split_whitespace().map(|word| word.parse().map_err(|_| invalid(word))).collect()
}

pub(crate) fn report(service: &dyn Managed, position: Position, requests: &mut Requests) {
    let newest = service.skipped().iter().rev().take(SKIPPED_MAX);
    let words = newest.map(|(&at, &is_confirmed)| if is_confirmed { at } else { -at });
    let report = RulesReport {
        log_position: position.0,
        rules: service.rules().cast_signed(),
        newest_rules: service.newest_rules().cast_signed(),
        member_id: -1,
        cluster_id: -1,
        skipped: &words.flat_map(i64::to_le_bytes).collect::<Vec<_>>(),
    };
    requests.push(&report, position);
    let Some(state) = service.release_state() else { return };
    let refusal = state.refusal.as_deref().unwrap_or_default();
    let report = ReleaseReport {
        log_position: position.0,
        attempt_position: state.attempt_position,
        gap_position: state.gap_position,
        attempt_rules: state.attempt_rules.cast_signed(),
        attempt_choices: state.attempt_choices.bits(),
        preparation: state.preparation,
        format: service.format().cast_signed(),
        member_id: -1,
        cluster_id: -1,
        standby_rules: 0,
        limits: &state.limits.iter().flat_map(|it| it.to_bytes()).collect::<Vec<_>>(),
        refusal: &refusal.as_bytes()[..refusal.len().min(REFUSAL_LENGTH_MAX)],
    };
    requests.push(&report, position);
    // An earlier module does not know this message.
    if service.format() >= RANDOM_FORMAT {
        requests.push(&SecretReport { is_wanted: service.wants_secret() }, position);
    }
}
