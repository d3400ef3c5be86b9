//! [`Service`]: the trait that users implement, and its versions.

pub(crate) mod declared;
pub(crate) mod decoded;
pub(crate) mod plain;
pub(crate) mod question;
pub(crate) mod rules;
pub(crate) mod topic;
pub(crate) mod versions;

use std::cell::Cell;

use self::plain::PlainMessages;
use self::question::{QueryAnswerOf, QueryOf, Question};
use self::versions::Previous;
use crate::context::options::Options;
use crate::context::{Context, QueryContext};
use crate::data::Data;
use crate::state::State;
use crate::state::json_rows::Rows;
use crate::state::lookahead::Lookahead;

thread_local! {
    /// Set by the default of [`Service::may_receive`]. Rust has no other way to tell it from a
    /// service's own method.
    static IS_DEFAULT: Cell<bool> = const { Cell::new(false) };
}

/// Adds a record of another service's snapshot to the state. An error refuses the start.
pub type Import<S> = fn(&mut S, &[u8]) -> Result<(), String>;

/// The rules of a replicated service (docs/services/typed.md).
///
/// All members execute the same commands in the same order, each once. So the state must depend on
/// nothing else: no clock except [`Context::time`], no random numbers except those of
/// [`Context::random`], and no files.
pub trait Service: State {
    /// What changes the state, through the log.
    type Command: Data;
    /// What reads the state, on any member. With [`WithAnswer`](crate::WithAnswer), it has answers
    /// of its own type.
    type Query: Question<Self::Answer>;
    /// The answer to a command, and by default to a query.
    type Answer: Data;

    /// The version of these rules, from 1. Raise it with each change of types, behaviour or
    /// codecs. A release without a pause also names the [previous](Self::previous) version.
    const RULES: u32 = 1;

    /// The stored values that a release with a pause may lose, in the form of
    /// [`Previous::dropping`].
    const DROPPED: &'static [&'static str] = &[];

    /// Names the build, such as by its commit. Members with the same name count as running the same
    /// program. By default only members with the same executable file do.
    const BUILD: Option<&'static str> = None;

    /// Whether a command keeps its changes if its answer is the `Err` of a `Result`. By default it
    /// is undone. If `Err` has kept changes so far, the next version has to set this
    /// (docs/services/transactions.md). A change takes effect only with higher `RULES`.
    const ERR_KEEPS_CHANGES: Option<bool> = None;

    /// Whether end users, whose principals begin with `user:`, may send commands and queries, and
    /// read the feed (docs/operating/users.md). A change takes effect only with higher `RULES`.
    const ADMITS_USERS: bool = false;

    /// Whether what another service of the cluster offers is executed as a command, with the
    /// principal `service:` and that service's id (docs/services/several.md). A change takes effect
    /// only with higher `RULES`.
    const ADMITS_SERVICES: bool = false;

    /// With `Some(PlainMessages::new())`, the service also executes what Aeron's own clients send,
    /// in its [`PlainCodec`](crate::PlainCodec) (docs/services/plain-messages.md). A change takes
    /// effect only with higher `RULES`.
    const PLAIN_MESSAGES: Option<PlainMessages<Self>> = None;

    /// Lets this service take the place of one in Java, after a shutdown. The function gets each
    /// record of that service's snapshot (docs/operating/move-from-aeron.md).
    const IMPORT: Option<Import<Self>> = None;

    /// Executes a command. An answer that is an `Err` undoes it, and so do a panic and
    /// [`Context::undo`].
    fn execute(&mut self, context: &mut Context<'_, Self>, command: Self::Command) -> Self::Answer;

    /// Answers a query. It sees every command that was answered before it was sent.
    fn query(&self, context: &QueryContext<'_>, query: QueryOf<Self>) -> QueryAnswerOf<Self>;

    /// Names the rows that a command will read, so that those of several commands are fetched at
    /// once (docs/services/look-ahead.md). It sees an earlier state, and changes no result.
    #[inline]
    fn look_ahead<'a>(&'a self, ahead: &mut Lookahead<'a>, command: &Self::Command) {
        let _ = command;
        ahead.is_unused = true;
    }

    /// The version that this program runs until an operator switches to [`Service::RULES`].
    #[must_use]
    fn previous() -> Option<Previous<Self>> {
        None
    }

    /// Changes the default options, to constants. The codecs are part of the rules. A changed limit
    /// takes effect through the log, when a member with this program leads.
    fn configure(options: &mut Options) {
        let _ = options;
    }

    /// Whether a client may read the [events](crate::Events).
    fn may_read_feed(&self, principal: &str) -> bool {
        let _ = principal;
        true
    }

    /// Whether such a client also gets the events that are [for others](Context::emit_to).
    fn may_read_all_events(&self, principal: &str) -> bool {
        let _ = principal;
        false
    }

    /// Whether a client may read all rows of the field with this name, as a late consumer of the
    /// feed does first (docs/services/feed.md).
    fn may_copy(&self, principal: &str, table: &str) -> bool {
        let _ = (principal, table);
        false
    }

    /// Whether anyone on the network may get the events of this [topic](Context::topic), so that
    /// an operator can send them by multicast (docs/services/multicast.md). It is part of the
    /// rules.
    #[must_use]
    fn is_public_topic(topic: &str) -> bool {
        let _ = topic;
        false
    }

    /// Adds the rows with which a late subscriber of a topic begins, such as the levels of an order
    /// book (docs/services/topics.md). Returns false if this client may not have them.
    fn copy_topic(&self, principal: &str, topic: &str, rows: &mut Rows<'_>) -> bool {
        let _ = (principal, topic, rows);
        false
    }

    /// Whether a client may take and acknowledge the [reports](crate::Reports) of a recipient. A
    /// service with reports has to implement this. It is part of the rules.
    fn may_receive(&self, principal: &str, recipient: i64) -> bool {
        let _ = (principal, recipient);
        IS_DEFAULT.set(true);
        false
    }
}

/// The result of [`Service::may_receive`]; `None` if the service does not implement it.
pub(crate) fn ask_may_receive(
    service: &impl Service,
    principal: &str,
    recipient: i64,
) -> Option<bool> {
    IS_DEFAULT.set(false);
    let result = service.may_receive(principal, recipient);
    (!IS_DEFAULT.get()).then_some(result)
}
