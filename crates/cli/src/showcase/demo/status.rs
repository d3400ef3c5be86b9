//! State of a member, read from the counters of its node, and of its exchange.

use connection::directory::DriverDirectory;
use coracle::FeedPlace;
use exchange::Summary;
use host::monitor::{Phase, consensus_status};

/// State of a member at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) is_leader: bool,
    pub(crate) is_module_active: bool,
    pub(crate) is_election_over: bool,
    /// Id of the leadership term; -1 before the first term.
    pub(crate) term: i64,
    /// Position up to which the log is committed, as far as the member knows.
    pub(crate) commit_position: i64,
    /// How many snapshots the member has taken since its start.
    pub(crate) snapshots: i64,
    /// Log position of the snapshot from which the member recovers; 0 if there is no snapshot.
    pub(crate) recovery_position: Option<i64>,
    /// State of the member's order book; `None` until its service has answered a query.
    pub(crate) book: Option<Book>,
}

/// The order book of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Book {
    /// The end of its feed. The checksum in it covers all market data and fills.
    pub(crate) cursor: FeedPlace,
    /// Commands executed, including the rejected ones.
    pub(crate) executed: u64,
    /// Commands that were rejected and changed nothing.
    pub(crate) rejected: u64,
    /// Trades made.
    pub(crate) trades: u64,
}

impl Default for Book {
    fn default() -> Self {
        Self { cursor: FeedPlace::after(0), executed: 0, rejected: 0, trades: 0 }
    }
}

impl Book {
    pub(crate) fn of(Summary { totals, cursor, .. }: &Summary) -> Option<Self> {
        let (executed, rejected, trades) = (totals.commands, totals.rejected, totals.trades);
        Some(Self { cursor: cursor.parse().ok()?, executed, rejected, trades })
    }
}

impl Default for Status {
    fn default() -> Self {
        Self {
            is_leader: false,
            is_module_active: false,
            is_election_over: false,
            term: -1,
            commit_position: 0,
            snapshots: 0,
            recovery_position: None,
            book: None,
        }
    }
}

impl Status {
    /// Reads the counters in a driver's directory.
    pub(crate) fn read(directory: &DriverDirectory) -> Self {
        let Some(consensus) = consensus_status(directory, os::clock::now()) else {
            return Self::default();
        };
        Self {
            is_leader: consensus.is_leader,
            is_module_active: consensus.module_state == "active",
            is_election_over: consensus.phase == Phase::InService,
            term: consensus.leadership_term_id,
            commit_position: consensus.commit_position,
            snapshots: consensus.snapshot_count,
            recovery_position: consensus.recovery_position,
            book: None,
        }
    }

    /// Whether the member is an active leader whose election is over and whose service has started.
    pub(crate) fn is_leading(&self) -> bool {
        self.is_active() && self.is_leader
    }

    /// Whether the member is active, its election is over and its service has started.
    pub(crate) fn is_active(&self) -> bool {
        self.is_module_active && self.is_election_over && self.book.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::counters::Gauge;
    use coracle::{Client, Driver, Wait as _};

    #[test]
    fn a_member_is_active_once_its_election_is_over_and_its_book_exists() {
        let status = Status {
            is_leader: true,
            is_module_active: true,
            is_election_over: true,
            book: Some(Book::default()),
            ..Status::default()
        };
        assert!(status.is_leading());
        let follower = Status { is_leader: false, ..status };
        assert!(follower.is_active() && !follower.is_leading());
        assert!(!Status { book: None, ..status }.is_leading());
        assert!(!Status { is_election_over: false, ..status }.is_leading());
        assert!(!Status::default().is_active());
    }

    #[test]
    fn the_counters_of_a_driver_are_read_by_their_types() {
        let directories =
            crate::showcase::demo::directories::DemoDirectories::create("status", false).unwrap();
        let mut options = driver::Config::default();
        options.directory.path = directories.driver("counters");
        options.set("aeron.counters.buffer.length", "1m").unwrap();
        let driver = Driver::launch(options).unwrap();
        let directory = driver.directory().to_path_buf();
        let options = client::Config { directory, ..Default::default() };
        let client = Client::connect(options).unwrap();
        let add = |type_id| client.add_counter(type_id, &[0; 32], "a label").wait().unwrap();
        let [mut start, _role] =
            [Gauge::StartPosition, Gauge::NodeRole].map(Gauge::type_id).map(add);
        start.set(64_000);
        let mut term = add(Gauge::LeadershipTermId.type_id());
        term.set(7);
        let cnc = DriverDirectory::open(driver.directory()).unwrap();
        let recovery_position = Some(64_000);
        assert_eq!(Status::read(&cnc), Status { term: 7, recovery_position, ..Status::default() });
        client.close();
        driver.close().unwrap();
    }
}
