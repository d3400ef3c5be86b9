//! State of a member and its service, read from the counters of its node.

use client::CounterTypeId;
use connection::directory::DriverDirectory;
use host::monitor::{Phase, consensus_status};
use order_book::service::{GAUGE_TYPE, GAUGES};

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
    /// State of the member's order book; `None` until the service has started.
    pub(crate) book: Option<Book>,
}

/// The order book of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Book {
    /// Hash of the service's state. It must be equal on all members at the same log position.
    pub(crate) hash: u64,
    /// Commands executed, including the rejected ones.
    pub(crate) executed: u64,
    /// Commands that were executed more than once.
    pub(crate) executed_twice: u64,
    /// Commands that were rejected and changed nothing.
    pub(crate) rejected: u64,
    /// Trades made.
    pub(crate) trades: u64,
    /// Volume of these trades, in units of 1e-8.
    pub(crate) volume: i64,
    /// Log position up to which the service has executed commands. While the service executes
    /// commands, the other fields may belong to another position, because the service updates the
    /// counters one by one.
    pub(crate) position: i64,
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
        let counters = directory.counters();
        // The types of the order book's gauges are consecutive, from `GAUGE_TYPE` on.
        let gauge = |index: usize| {
            let type_id = CounterTypeId(GAUGE_TYPE + index as i32);
            let id = counters.ids().find(|&id| counters.type_id(id) == Some(type_id))?;
            Some(counters.reader(id).ok()?.get())
        };
        Self {
            is_leader: consensus.is_leader,
            is_module_active: consensus.module_state == "active",
            is_election_over: consensus.phase == Phase::InService,
            term: consensus.leadership_term_id,
            commit_position: consensus.commit_position,
            snapshots: consensus.snapshot_count,
            recovery_position: consensus.recovery_position,
            book: book_of(std::array::from_fn(gauge)),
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

/// The order book with these values; `None` if a counter does not exist yet.
fn book_of(gauges: [Option<i64>; GAUGES.len()]) -> Option<Book> {
    let [hash, executed, executed_twice, rejected, trades, volume, _resting, position] = gauges;
    Some(Book {
        hash: hash?.cast_unsigned(),
        executed: executed?.cast_unsigned(),
        executed_twice: executed_twice?.cast_unsigned(),
        rejected: rejected?.cast_unsigned(),
        trades: trades?.cast_unsigned(),
        volume: volume?,
        position: position?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::counters::Gauge;
    use coracle::{Client, Driver, Wait as _};

    #[test]
    fn there_is_no_book_until_all_its_gauges_exist() {
        let mut gauges = [1, 2, 3, 4, 5, 6, 7, 8].map(Some);
        let book = book_of(gauges).unwrap();
        assert_eq!((book.hash, book.executed, book.executed_twice, book.rejected), (1, 2, 3, 4));
        assert_eq!((book.trades, book.volume, book.position), (5, 6, 8));
        gauges[7] = None;
        assert_eq!(book_of(gauges), None);
    }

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
        let gauges = (GAUGE_TYPE..).take(GAUGES.len()).map(CounterTypeId);
        let mut gauges: Vec<_> = gauges.map(add).collect();
        term.set(7);
        // The last gauge is the log position.
        gauges[7].set(128_000);
        let cnc = DriverDirectory::open(driver.directory()).unwrap();
        let book = Some(Book { position: 128_000, ..Book::default() });
        let recovery_position = Some(64_000);
        assert_eq!(
            Status::read(&cnc),
            Status { term: 7, recovery_position, book, ..Status::default() }
        );
        client.close();
        driver.close().unwrap();
    }
}
