//! The connections of the demo: a trader, a subscriber of market data, and one that asks each
//! member for its state.

use std::pin::Pin;
use std::time::Duration;

use connection::{DriverChoice, PendingQuery, Received, block_on};
use coracle::typed::{Client, Subscription};
use coracle::{ClusterConnection, ConnectOptions, ConnectionError, SubscribeOptions};
use exchange::{Answer, Command, Depth, Exchange, Order, Side};
use order_book::book;
use runtime::Nanos;

use super::script::MEMBERS;
use super::status::Book;
use crate::Failure;
use crate::showcase::orders::source::Request;

/// Maximum number of orders without an answer.
pub(super) const WINDOW: usize = 256;
/// How often each member is asked for its state.
const QUERY_INTERVAL: Nanos = Nanos::from_millis(20);
const TOPIC: &str = "book/1";
/// How long market data may lag at the end.
const LAST_EVENTS_TIMEOUT: Nanos = Nanos::from_secs(10);

pub(super) struct Clients {
    trader: ClusterConnection,
    pub(super) sessions_lost: u64,
    subscription: Subscription<Exchange>,
    depth: Depth,
    market_data: MarketData,
    watchers: Vec<Watcher>,
}

/// What the subscriber has seen.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MarketData {
    pub(crate) events: u64,
    /// Those that were out of order, or did not fit into the book.
    pub(crate) wrong: u64,
    /// Whether the book was that of the demo after the last order.
    pub(crate) is_right: bool,
    /// How many orders rested then, and how many of them after the trader had closed.
    pub(crate) resting: [usize; 2],
}

struct Watcher {
    connection: ClusterConnection,
    query: Option<PendingQuery>,
    due: Nanos,
    book: Option<Book>,
}

impl Clients {
    /// `members` are ingress endpoints, joined by commas. Waits for a leader.
    pub(super) async fn connect(members: String, driver: DriverChoice) -> Result<Self, Failure> {
        let options = ConnectOptions::new().driver(driver).connect_timeout(Duration::MAX);
        let trader = ClusterConnection::connect_async(&members, options.clone().window(WINDOW));
        let (trader, options) = (trader.await?, options.read_only(true));
        let subscriber = Client::<Exchange>::connect_async(&members, options.clone()).await?;
        let subscription = subscriber.subscribe_async(SubscribeOptions::topics([TOPIC])).await?;
        let mut watchers = Vec::new();
        for member in members.split(',').take(MEMBERS) {
            let connection = ClusterConnection::connect_async(member, options.clone()).await?;
            watchers.push(Watcher { connection, query: None, due: Nanos(0), book: None });
        }
        let (depth, market_data) = Default::default();
        Ok(Self { trader, sessions_lost: 0, subscription, depth, market_data, watchers })
    }

    /// The leader, if the trader is connected to it.
    pub(super) fn leader(&self) -> Option<usize> {
        match self.trader.status() {
            connection::ConnectionStatus::Connected { leader_member_id, .. } => {
                leader_member_id.try_into().ok()
            }
            _ => None,
        }
    }

    pub(super) fn send(&self, request: &Request) -> Result<(), Failure> {
        let command = match *request {
            Request::Place { id, side, price, amount } => {
                let side = if side == book::Side::Buy { Side::Buy } else { Side::Sell };
                Command::Place(Order { id, firm: 1, instrument: 1, side, price, amount })
            }
            Request::Cancel { id } => Command::Cancel { id },
        };
        self.trader.send(&typed::encode_request(typed::Codec::default(), None, &command)?)?;
        Ok(())
    }

    /// The next answer with its number, if one has arrived. It is `None` if it cannot be decoded.
    pub(super) fn receive(&mut self) -> Result<Option<(u64, Option<Answer>)>, ConnectionError> {
        while let Some(received) = self.trader.receive(Duration::ZERO)? {
            match received {
                Received::Answer { number, payload } => {
                    return Ok(Some((number, typed::decode_data(&payload).ok())));
                }
                Received::NewSession { .. } => self.sessions_lost += 1,
                _ => {}
            }
        }
        Ok(None)
    }

    pub(super) fn follow_market(&mut self, timeout: Duration) -> Result<(), Failure> {
        for event in self.subscription.next(timeout)? {
            self.market_data.events += 1;
            let is_next = event.topic_number == self.market_data.events;
            self.market_data.wrong += u64::from(!(self.depth.apply(event.payload) && is_next));
        }
        Ok(())
    }

    /// What a running member has last answered.
    pub(super) fn book_of(&mut self, member: usize, now: Nanos) -> Result<Option<Book>, Failure> {
        let Watcher { connection, query, due, book } = &mut self.watchers[member];
        if let Some(answer) = query.as_mut().and_then(|it| block_on(Pin::new(it), Duration::ZERO)) {
            (*book, *query) = (Book::of(&typed::decode_data(&answer?)?), None);
        } else if query.is_none() && now >= *due {
            (*query, *due) = (Some(connection.start_query(b"null")?), now + QUERY_INTERVAL);
        }
        Ok(*book)
    }

    /// A member was killed.
    pub(super) fn forget(&mut self, member: usize) {
        (self.watchers[member].book, self.watchers[member].query) = (None, None);
    }

    /// Waits for the last market data. Then closes the trader, whose orders the exchange cancels.
    pub(super) fn finish(&mut self, is_right: impl Fn(&Depth) -> bool) -> Result<(), Failure> {
        self.market_data.is_right = self.follow_until(is_right)?;
        let before = self.depth.0.len();
        self.trader.close()?;
        self.follow_until(|depth| depth.0.is_empty())?;
        self.market_data.resting = [before, self.depth.0.len()];
        Ok(())
    }

    pub(super) const fn market_data(&self) -> MarketData {
        self.market_data
    }

    fn follow_until(&mut self, is_done: impl Fn(&Depth) -> bool) -> Result<bool, Failure> {
        let deadline = os::clock::now().mono + LAST_EVENTS_TIMEOUT;
        while !is_done(&self.depth) && os::clock::now().mono < deadline {
            self.follow_market(Duration::from_millis(100))?;
        }
        Ok(is_done(&self.depth))
    }
}
