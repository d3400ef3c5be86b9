//! The order book as a clustered service. Clients number their commands, so that the service can
//! execute each command exactly once: see docs/concepts/exactly-once.md.

use std::collections::BTreeMap;
use std::ops::Bound;

use cluster_service::cluster::{Cluster, GaugeId};
use cluster_service::{
    Admission, ClusterSessionId, ClusteredService, Deduplication, DeduplicationLimits, Payload,
    SnapshotWriter, Step,
};

use crate::book::{Order, OrderBook, Side, Trade, mix};
use crate::command::{Command, Outcome, Report, read_words, write_words};

/// Type id of the counter for the first of the [`GAUGES`]. Each following gauge has the next id.
/// Applications use type ids of at least 1000.
pub const GAUGE_TYPE: i32 = 1_100;

/// Labels of the gauges: counters in which the service shows its state to tools. The service writes
/// the values in this order, so the log position comes last. If a tool reads the position first,
/// the other gauges show the state at that position or a later one.
pub const GAUGES: [&str; 8] = [
    "order-book: state hash",
    "order-book: commands executed",
    "order-book: commands executed twice",
    "order-book: commands rejected",
    "order-book: trades",
    "order-book: volume traded",
    "order-book: orders resting",
    "order-book: log position",
];

/// A limit order book as a clustered service.
#[derive(Default)]
pub struct OrderBookService {
    book: OrderBook,
    deduplication: Deduplication,
    totals: Totals,
    /// For each client that `deduplication` remembers: the highest number of the client's executed
    /// commands. Each new command must have a higher number. If not, deduplication has failed: see
    /// [`Totals::executed_twice`].
    last_executed: BTreeMap<i64, i64>,
    gauges: Vec<GaugeId>,
    /// Trades of the current command. Stored here only to reuse the memory.
    trades: Vec<Trade>,
}

/// Totals since the first start of the cluster. The snapshots of the service contain them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Totals {
    /// Commands that were executed, including the rejected ones.
    executed: u64,
    /// Commands that were executed twice. Stays 0 as long as deduplication works.
    executed_twice: u64,
    rejected: u64,
    trades: u64,
    volume: i64,
}

// Kinds of snapshot records. The kind is the first byte of a record.

/// The [`Totals`], and how many orders have arrived.
const TOTALS: u8 = 1;
/// A client, and its highest number in `last_executed`.
const CLIENT: u8 = 2;
/// A record of [`Deduplication`], such as a stored answer.
const DEDUPLICATION: u8 = 3;
/// A resting order.
const ORDER: u8 = 4;

impl OrderBookService {
    /// An empty book.
    #[must_use]
    pub fn new(limits: DeduplicationLimits) -> Self {
        // The logs of existing books may have such messages. A new service takes `marked_only`.
        Self { deduplication: Deduplication::with_unmarked(limits), ..Self::default() }
    }

    /// A hash over the whole state. At the same log position, all members must have the same hash.
    #[must_use]
    pub fn state_hash(&self) -> u64 {
        let Totals { executed, executed_twice, rejected, trades, volume } = self.totals;
        let numbers = self.last_executed.iter().flat_map(|(&client, &number)| [client, number]);
        let numbers = numbers.map(i64::cast_unsigned);
        [self.book.state_hash(), self.deduplication.state_hash()]
            .into_iter()
            .chain([executed, executed_twice, rejected, trades, volume.cast_unsigned()])
            .chain(numbers)
            .fold(0, |hash, word| mix(hash ^ word))
    }

    /// Executes the client's command with this number, and updates the totals.
    fn execute(&mut self, client: i64, number: i64, payload: &[u8]) -> Report {
        let last = self.last_executed.entry(client).or_insert(0);
        self.totals.executed_twice += u64::from(number <= *last);
        *last = number.max(*last);
        self.totals.executed += 1;
        let report = self.apply(payload);
        self.totals.rejected += u64::from(report.outcome != Outcome::Done);
        self.totals.trades += report.trades;
        self.totals.volume = self.totals.volume.wrapping_add(report.volume);
        report
    }

    fn apply(&mut self, payload: &[u8]) -> Report {
        self.trades.clear();
        match Command::decode(payload) {
            Some(Command::Place { id, side, price, amount }) => {
                match self.book.place(id, side, price, amount, &mut self.trades) {
                    Ok(open) => Report {
                        outcome: Outcome::Done,
                        id,
                        open,
                        trades: self.trades.len() as u64,
                        volume: amount - open,
                    },
                    Err(rejection) => Report::rejected(id, rejection),
                }
            }
            Some(Command::Cancel { id }) => match self.book.cancel(id) {
                Ok(open) => Report { outcome: Outcome::Done, id, open, trades: 0, volume: 0 },
                Err(rejection) => Report::rejected(id, rejection),
            },
            None => Report { outcome: Outcome::Malformed, id: 0, open: 0, trades: 0, volume: 0 },
        }
    }

    /// Sets the gauges to the current state.
    fn update_gauges(&self, cluster: &mut Cluster<'_>) {
        let Totals { executed, executed_twice, rejected, trades, volume } = self.totals;
        let counts = [executed, executed_twice, rejected, trades].map(u64::cast_signed);
        let hash = self.state_hash().cast_signed();
        let resting = i64::try_from(self.book.len()).unwrap_or(i64::MAX);
        let position = cluster.position().0;
        let values = [hash, counts[0], counts[1], counts[2], counts[3], volume, resting, position];
        for (&gauge, value) in self.gauges.iter().zip(values) {
            cluster.set_gauge(gauge, value);
        }
    }

    fn restore(&mut self, message: &[u8]) -> Result<(), String> {
        let (&kind, record) = message.split_first().ok_or("a record is empty")?;
        match kind {
            TOTALS => {
                let [arrivals, executed, executed_twice, rejected, trades, volume] =
                    read_words::<6>(record).ok_or("the record of totals is too short")?;
                let volume = volume.cast_signed();
                self.book.restore_arrivals(arrivals);
                self.totals = Totals { executed, executed_twice, rejected, trades, volume };
                Ok(())
            }
            CLIENT => {
                let [client, number] =
                    read_words::<2>(record).ok_or("the record of a client is too short")?;
                self.last_executed.insert(client.cast_signed(), number.cast_signed());
                Ok(())
            }
            DEDUPLICATION => self.deduplication.restore(record).map_err(|error| error.to_string()),
            ORDER => {
                let order = decode_order(record).ok_or("the record of an order is too short")?;
                self.book.restore(order).map_err(|error| error.to_string())
            }
            kind => Err(format!("a record has the unknown kind {kind}")),
        }
    }

    fn totals_record(&self) -> Vec<u8> {
        let Totals { executed, executed_twice, rejected, trades, volume } = self.totals;
        let mut record = [0; 48];
        let arrivals = self.book.arrivals();
        let volume = volume.cast_unsigned();
        write_words(&mut record, &[arrivals, executed, executed_twice, rejected, trades, volume]);
        [&[TOTALS][..], &record].concat()
    }
}

impl ClusteredService for OrderBookService {
    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        Some(Box::new(Self::new(self.deduplication.limits())))
    }

    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        if let Err(cause) = self.restore(message) {
            cluster.fail(format!("the snapshot of the order book is corrupt: {cause}"));
        }
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        // Snapshots of earlier versions of this service may also contain clients that
        // `deduplication` has forgotten.
        self.last_executed.retain(|&client, _| self.deduplication.is_known(client));
        self.gauges = (GAUGE_TYPE..)
            .zip(GAUGES)
            .map(|(type_id, label)| cluster.add_gauge(type_id, label))
            .collect();
        self.update_gauges(cluster);
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        // A message from another service has no session and gets no answer. Errors are ignored: a
        // client without an answer sends its command again.
        let send = |cluster: &mut Cluster<'_>, answer: &[u8]| {
            let _ = session.map(|session| cluster.send(session, answer));
        };
        let admission = match session {
            Some(_) => self.deduplication.admit_numbered(cluster, message),
            None => self.deduplication.admit_in(cluster, message),
        };
        match admission {
            Admission::Execute { header, payload } => {
                let report = self.execute(header.client, header.number, payload);
                send(cluster, self.deduplication.answer(header, &report.encode()));
            }
            Admission::Reply(answer) => send(cluster, answer),
            Admission::Ignore => {}
        }
        if let Some(client) = self.deduplication.forgotten() {
            self.last_executed.remove(&client);
        }
        self.update_gauges(cluster);
    }

    fn take_snapshot(
        &mut self,
        _cluster: &mut Cluster<'_>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        let Some((&kind, record)) = writer.last().and_then(<[u8]>::split_first) else {
            writer.write(&self.totals_record());
            return Step::More;
        };
        // Continues after the last written record. Totals come first, then clients, deduplication
        // records and orders, so the kind of this record shows which kinds are complete.
        let (client, order) = match kind {
            CLIENT => (read_words::<1>(record).map(|[client]| client.cast_signed()), None),
            ORDER => (None, decode_order(record)),
            _ => (None, None),
        };
        let last_record = if kind == DEDUPLICATION { record.to_vec() } else { Vec::new() };
        // Each `write_` function returns false if the writer is full. The following ones then do
        // not run.
        let is_complete = (matches!(kind, DEDUPLICATION | ORDER)
            || self.write_clients(client, writer))
            && (kind == ORDER || self.write_deduplication(&last_record, writer))
            && self.write_orders(order.as_ref(), writer);
        if is_complete { Step::Done } else { Step::More }
    }

    fn abandon_snapshot(&mut self) -> bool {
        true
    }

    fn state_hash(&self) -> Option<u64> {
        Some(Self::state_hash(self))
    }

    fn describe(&self, payload: Payload<'_>) -> Option<String> {
        match payload {
            Payload::Request(bytes) => Some(format!("{:?}", Command::decode(bytes)?)),
            Payload::Answer(bytes) => Some(format!("{:?}", Report::decode(bytes)?)),
            Payload::SnapshotRecord([TOTALS, record @ ..]) => {
                let [arrivals, executed, _, _, trades, volume] = read_words::<6>(record)?;
                let commands = format!("{executed} commands, {arrivals} orders");
                Some(format!("totals: {commands}, {trades} trades, volume {volume}"))
            }
            Payload::SnapshotRecord([CLIENT, record @ ..]) => {
                let [client, number] = read_words::<2>(record)?.map(u64::cast_signed);
                Some(format!("client {client}: executed up to request {number}"))
            }
            Payload::SnapshotRecord([DEDUPLICATION, record @ ..]) => {
                Some(format!("a record of Deduplication, {} bytes", record.len()))
            }
            Payload::SnapshotRecord([ORDER, record @ ..]) => {
                Some(format!("{:?}", decode_order(record)?))
            }
            _ => None,
        }
    }
}

impl OrderBookService {
    /// Writes the clients that follow `last`. Returns false if some did not fit into the writer.
    fn write_clients(&self, last: Option<i64>, writer: &mut SnapshotWriter<'_>) -> bool {
        let after_last = (last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        for (client, number) in self.last_executed.range(after_last) {
            if writer.is_full() {
                return false;
            }
            let mut record = [0; 16];
            write_words(&mut record, &[client.cast_unsigned(), number.cast_unsigned()]);
            writer.write(&[&[CLIENT][..], &record].concat());
        }
        true
    }

    /// Writes the deduplication records that follow `last`, or all records if `last` is empty.
    /// Returns false if some did not fit into the writer.
    fn write_deduplication(&self, last: &[u8], writer: &mut SnapshotWriter<'_>) -> bool {
        for record in self.deduplication.records_after(last) {
            if writer.is_full() {
                return false;
            }
            writer.write(&[&[DEDUPLICATION][..], &record].concat());
        }
        true
    }

    /// Writes the orders that follow `last`. Returns false if some did not fit into the writer.
    fn write_orders(&self, last: Option<&Order>, writer: &mut SnapshotWriter<'_>) -> bool {
        let all = last.is_none().then(|| self.book.orders()).into_iter().flatten();
        let following = last.map(|last| self.book.orders_after(last)).into_iter().flatten();
        for order in all.chain(following) {
            if writer.is_full() {
                return false;
            }
            let side = u64::from(order.side == Side::Sell);
            let (price, remaining) = (order.price.cast_unsigned(), order.remaining.cast_unsigned());
            let mut record = [0; 40];
            write_words(&mut record, &[order.id, side, price, remaining, order.arrival]);
            writer.write(&[&[ORDER][..], &record].concat());
        }
        true
    }
}

fn decode_order(record: &[u8]) -> Option<Order> {
    let [id, side, price, remaining, arrival] = read_words::<5>(record)?;
    let side = if side == 0 { Side::Buy } else { Side::Sell };
    let (price, remaining) = (price.cast_signed(), remaining.cast_signed());
    Some(Order { id, side, price, remaining, arrival })
}

#[cfg(test)]
mod tests {
    use cluster_service::snapshot::PendingSnapshot;
    use cluster_service::testing::TestCluster;
    use wire::numbered::{AnswerHeader, RequestHeader};

    use super::*;
    use crate::command::COMMAND_LENGTH_MAX;

    const EXECUTED: &str = GAUGES[1];
    const EXECUTED_TWICE: &str = GAUGES[2];
    const REJECTED: &str = GAUGES[3];
    const LOG_POSITION: &str = GAUGES[7];

    fn started() -> TestCluster<OrderBookService> {
        let mut cluster = TestCluster::new(OrderBookService::default());
        cluster.open(1);
        cluster
    }

    fn send(cluster: &mut TestCluster<OrderBookService>, number: i64, command: Command) {
        let header = RequestHeader { client: 9, number, acknowledged: 0 }.encode();
        let mut buffer = [0; COMMAND_LENGTH_MAX];
        cluster.message(1, &[&header[..], command.encode(&mut buffer)].concat());
    }

    fn last_report(cluster: &TestCluster<OrderBookService>) -> (i64, Report) {
        let (_, message) = cluster.sent.last().unwrap();
        let (header, payload) = AnswerHeader::decode(message).unwrap();
        (header.number, Report::decode(payload).unwrap())
    }

    fn place(id: u64, side: Side, price: i64, amount: i64) -> Command {
        Command::Place { id, side, price, amount }
    }

    #[test]
    fn orders_trade_and_are_reported() {
        let mut cluster = started();
        send(&mut cluster, 1, place(1, Side::Sell, 100, 5));
        send(&mut cluster, 2, place(2, Side::Buy, 101, 8));
        let report = Report { outcome: Outcome::Done, id: 2, open: 3, trades: 1, volume: 5 };
        assert_eq!(last_report(&cluster), (2, report));
        send(&mut cluster, 3, Command::Cancel { id: 1 });
        assert_eq!(last_report(&cluster).1.outcome, Outcome::UnknownOrder);
        assert_eq!(cluster.gauge(EXECUTED), Some(3));
        assert_eq!(cluster.gauge(REJECTED), Some(1));
        assert_eq!(cluster.gauge(LOG_POSITION), Some(cluster.position().0));
    }

    #[test]
    fn a_repeated_command_gets_the_same_answer_and_is_not_executed_again() {
        let mut cluster = started();
        send(&mut cluster, 1, place(1, Side::Sell, 100, 5));
        let first = last_report(&cluster);
        let executed = cluster.gauge(EXECUTED);
        send(&mut cluster, 1, place(1, Side::Sell, 100, 5));
        assert_eq!(last_report(&cluster), first);
        assert_eq!((cluster.gauge(EXECUTED), cluster.gauge(EXECUTED_TWICE)), (executed, Some(0)));
    }

    #[test]
    fn a_forgotten_client_that_begins_again_does_not_count_as_executed_twice() {
        let limits = DeduplicationLimits { clients: 2, ..DeduplicationLimits::default() };
        let mut cluster = TestCluster::new(OrderBookService::new(limits));
        cluster.open(1);
        for client in [1, 2, 3, 1] {
            let header = RequestHeader { client, number: 1, acknowledged: 0 }.encode();
            cluster.message(1, &[&header[..], b"malformed"].concat());
        }
        assert_eq!((cluster.gauge(EXECUTED), cluster.gauge(EXECUTED_TWICE)), (Some(4), Some(0)));
    }

    #[test]
    fn a_restored_service_has_the_same_state() {
        let mut cluster = started();
        for number in 1..=9_000_i64 {
            let id = number.cast_unsigned();
            let side = if number % 3 == 0 { Side::Buy } else { Side::Sell };
            let price = 100 + number * 7 % 50 + i64::from(side == Side::Sell) * 20;
            // Two clients take turns. The commands of each have the numbers 1, 2, 3 and so on.
            let (client, count) = (number % 2, (number + 1) / 2);
            let header = RequestHeader { client, number: count, acknowledged: count - 1 }.encode();
            let mut buffer = [0; COMMAND_LENGTH_MAX];
            let command = place(id, side, price, 3 + number % 5);
            cluster.message(1, &[&header[..], command.encode(&mut buffer)].concat());
        }
        assert!(cluster.service.book.len() > 2_000 && cluster.service.totals.trades > 1_000);
        let snapshot = cluster.snapshot();
        assert!(snapshot.iter().all(|message| message.len() < 1_000));
        let hash = cluster.service.state_hash();
        let mut restored =
            TestCluster::restore(OrderBookService::default(), &snapshot, cluster.position());
        assert_eq!((restored.failure.clone(), restored.service.state_hash()), (None, hash));
        // Opens a session in both clusters, so that their log positions stay equal.
        restored.open(1);
        cluster.open(2);
        for cluster in [&mut restored, &mut cluster] {
            send(cluster, 1, place(70_000, Side::Buy, 500, 10_000));
        }
        assert_eq!(last_report(&restored), last_report(&cluster));
        assert_eq!(restored.service.state_hash(), cluster.service.state_hash());
    }

    #[test]
    fn a_snapshot_is_complete_after_an_abandoned_one() {
        let mut cluster = started();
        for number in 1..=9_000 {
            send(&mut cluster, number, place(number.cast_unsigned(), Side::Buy, 100, 5));
        }
        let mut pending = PendingSnapshot::default();
        let whole = cluster.snapshot();
        for steps in 1..3 {
            for _ in 0..steps {
                assert_eq!(cluster.snapshot_step(&mut pending), Step::More);
                pending.drain(|_| true);
            }
            assert_eq!(cluster.snapshot(), whole);
            pending = PendingSnapshot::default();
        }
    }

    #[test]
    fn stored_answers_are_written_in_steps() {
        let mut cluster = started();
        for number in 1..=4_000 {
            for client in [8, 9] {
                let header = RequestHeader { client, number, acknowledged: 0 }.encode();
                cluster.message(1, &[&header[..], b"malformed"].concat());
            }
        }
        let (mut snapshot, mut pending) = (Vec::new(), PendingSnapshot::default());
        let mut step = Step::More;
        while step == Step::More {
            step = cluster.snapshot_step(&mut pending);
            let length: usize = pending.messages().map(<[u8]>::len).sum();
            // A step ends with the record that reaches 256 KiB.
            assert!(length < 257 * 1024, "{length} bytes in one step");
            pending.drain(|message| {
                snapshot.push(message.to_vec());
                true
            });
        }
        let service = OrderBookService::default();
        let restored = TestCluster::restore(service, &snapshot, cluster.position());
        assert_eq!(restored.service.state_hash(), cluster.service.state_hash());
    }

    #[test]
    fn a_corrupt_snapshot_fails_the_service_with_the_cause() {
        for record in [&b""[..], b"\x09", b"\x01short", b"\x02short", b"\x03short", b"\x04short"] {
            let service = OrderBookService::default();
            let position = wire::position::Position(0);
            let restored = TestCluster::restore(service, &[record.to_vec()], position);
            let failure = restored.failure.unwrap();
            assert!(failure.starts_with("the snapshot of the order book is corrupt"), "{failure}");
        }
    }
}
