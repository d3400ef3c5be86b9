//! The queries with which a client reads the tables of a typed service (docs/internals/typed.md).

/// Begins a copy. The names of the tables follow, joined by line feeds.
pub const BEGIN_COPY: &[u8] = b"\x04copy\n";
/// Asks for the page of a copy whose name follows.
pub const NEXT_PAGE: &[u8] = b"\x04page\n";
/// Takes the place of that name in the last page.
pub const LAST_PAGE: &str = "end";
/// Asks for one row. The name of the table follows, a line feed, and the key.
pub const ROW: &[u8] = b"\x04row\n";
/// The reason of a refusal if the service does not show a table to the principal.
pub const NOT_ALLOWED: &str =
    "the service does not let this principal read the table: see Service::may_copy";
/// The same for the rows of a topic.
pub const TOPIC_NOT_ALLOWED: &str =
    "the service does not let this principal copy the topic: see Service::copy_topic";
/// The reason of a refusal that may pass.
pub const TOO_MANY_COPIES: &str = "too many copies of tables are being read: try again later";
/// Precedes the name of a topic among the names of tables.
pub const TOPIC_PREFIX: &str = "topic:";
