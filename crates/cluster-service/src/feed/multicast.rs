//! [`Multicast`]: sends the events of public topics to a group, once and without flow control
//! (docs/internals/subscriptions.md). A listener that misses any reads them from the feed.

use runtime::network::{Outgoing, Socket};
use runtime::{Nanos, Work};
use wire::cluster::feed::Mark;
use wire::cluster::private_events::Reader;
use wire::cluster::query::encode_into;
use wire::cluster::topics::{Broadcast, TopicFilter};
use wire::message::Message as _;

use super::pager::{Consumer, Pager};
use crate::interface::tail::Tail;

/// Fits into a packet of 1,500 bytes, also in a tunnel.
const DATAGRAM_LENGTH_MAX: usize = 1_408;
/// The page of this many bytes of stored events fits into a datagram.
const STORED_LENGTH: usize = 1_160;
const PAGES_PER_PASS_MAX: usize = 64;
/// Without new events, the last page is repeated after this time. The pause doubles each time, up
/// to the interval of heartbeats.
const REPEAT_DELAY: Nanos = Nanos::from_millis(5);
const HEARTBEAT_INTERVAL: Nanos = Nanos::from_millis(100);
const OPEN_INTERVAL: Nanos = Nanos::from_secs(5);

pub(super) struct Multicast {
    /// Without one: when to try to open it.
    socket: Result<Box<dyn Socket>, Nanos>,
    consumer: Consumer,
    pager: Pager,
    /// After the last event that was sent or passed over.
    end: Mark,
    page: Vec<u8>,
    earlier: Vec<u8>,
    datagram: Vec<u8>,
    pause: Nanos,
    repeat_at: Nanos,
}

impl Multicast {
    /// Begins with the next event.
    pub(super) fn new(tail: &Tail) -> Self {
        let (newest, topics) = (tail.newest_released(), Some(TopicFilter::default()));
        Self {
            socket: Err(Nanos(i64::MIN)),
            consumer: Consumer { reader: Reader::Public, sees_all: false, topics },
            pager: Pager::default(),
            end: tail.current().page((newest, newest), 0).0,
            page: Vec::new(),
            earlier: Vec::new(),
            datagram: Vec::new(),
            pause: REPEAT_DELAY,
            repeat_at: Nanos(i64::MIN),
        }
    }

    #[inline]
    pub(super) fn open(&mut self, now: Nanos, open: impl FnOnce() -> Option<Box<dyn Socket>>) {
        if self.socket.as_ref().is_err_and(|due| now >= *due) {
            self.socket = open().ok_or(now + OPEN_INTERVAL);
        }
    }

    pub(super) fn send(&mut self, tail: &Tail, rules: i32, now: Nanos) -> Work {
        let (newest, mut count) = (tail.newest_released(), 0);
        while self.end.number < newest && count < PAGES_PER_PASS_MAX {
            let chunk = tail.chunk_after(self.end.number);
            let events = chunk.page((self.end.number, newest), STORED_LENGTH);
            // The keeper has taken events that were not sent yet.
            if events.0 != self.end {
                self.pager = Pager::default();
            }
            let (end, has_any) =
                self.pager.next(&self.consumer, events, (newest, &mut self.datagram));
            (self.end, count) = (end, count + 1);
            if has_any {
                self.take_page(newest);
                self.pause = REPEAT_DELAY;
                self.transmit(rules, now);
            }
        }
        if now >= self.repeat_at {
            if self.page.is_empty() || self.pager.has_hidden() {
                self.pager.flush(self.end, newest, &mut self.datagram);
                self.take_page(newest);
            }
            self.pause = HEARTBEAT_INTERVAL.min(self.pause + self.pause);
            self.transmit(rules, now);
        }
        Work::done(count).due(self.repeat_at)
    }

    /// Makes the page in `datagram` the present one. In place of one that is too long, listeners
    /// get an empty page after it, and so see a gap.
    fn take_page(&mut self, newest: i64) {
        std::mem::swap(&mut self.earlier, &mut self.page);
        std::mem::swap(&mut self.page, &mut self.datagram);
        if !fits(&[], &self.page) {
            self.pager.flush(self.end, newest, &mut self.page);
        }
    }

    fn transmit(&mut self, rules: i32, now: Nanos) {
        let Self { page, earlier, datagram, .. } = self;
        let earlier = if fits(earlier, page) { &earlier[..] } else { &[] };
        encode_into(&Broadcast { rules, earlier, page }, datagram);
        if let Ok(socket) = &mut self.socket {
            let _as_if_lost = socket.send(&[Outgoing { to: None, datagrams: &[datagram] }]);
        }
        self.repeat_at = now + self.pause;
    }
}

fn fits(earlier: &[u8], page: &[u8]) -> bool {
    Broadcast { rules: 0, earlier, page }.encoded_length() <= DATAGRAM_LENGTH_MAX
}
