//! The role that sends orders to the exchange, and takes its answers, fills and market data.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use connection::block_on;
use coracle::SubscribeOptions;
use coracle::typed::{Client, Pending, Subscription};
use exchange::{Answer, Event, Exchange};
use hdrhistogram::Histogram;
use runtime::Nanos;

use super::connection::connect_options;
use super::schedule::Schedule;
use super::{Options, print_result, warm_up};
use crate::trading::script::{FIRMS, FIRST_ID, INSTRUMENTS, Script, Trades, add_trade};
use crate::{Failure, latency};

/// No order is sent while so many events are missing, so a rate is also that of the subscribers.
const EVENTS_BEHIND_MAX: i64 = 32_768;
/// The due times of so many orders are kept.
const DUE_COUNT: u64 = 1 << 20;
const LAST_ANSWER_TIMEOUT: Nanos = Nanos::from_secs(30);

struct Trader {
    client: Client<Exchange>,
    script: Script,
    /// Of the fills, and of the market data.
    subscriptions: [Subscription<Exchange>; 2],
    pending: VecDeque<Pending<Exchange>>,
    sent_count: u64,
    /// What the answers so far have announced, less what has arrived.
    events_behind: i64,
    fill_count: u64,
    trades: Trades,
    due: Vec<Nanos>,
    /// Until the answer, until the taker's fill, and until the order is in the market data.
    times: [Histogram<u64>; 3],
}

pub(super) fn trader(options: &Options) -> Result<(), Failure> {
    let client = Client::connect_with(options.text("hosts")?, connect_options(options)?)?;
    let subscribe = |kind, count| {
        client.subscribe(SubscribeOptions::topics((0..count).map(|it| format!("{kind}/{it}"))))
    };
    let (subscriptions, times) = (
        [subscribe("firm", FIRMS)?, subscribe("book", INSTRUMENTS)?],
        latency::preallocated_histogram()?,
    );
    let mut trader = Trader {
        client,
        script: Script::read(options.text("script")?.as_ref())?,
        subscriptions,
        pending: VecDeque::new(),
        sent_count: 0,
        events_behind: 0,
        fill_count: 0,
        trades: Trades::default(),
        due: vec![Nanos(1); DUE_COUNT as usize],
        times: [times.clone(), times.clone(), times],
    };
    let rate = options.number("rate")?;
    warm_up(options, |span| trader.run(span, rate).map(|_| trader.times[0].len()))?;
    println!("MEASURING");
    let span = trader.run(options.duration("measure-ms")?, rate)?;
    for (kind, times) in trader.times.iter().enumerate() {
        latency::write_counts(format!("{}{kind}", options.text("out")?).as_ref(), times)?;
    }
    print_result(trader.times[0].len(), 0, span);
    println!("TRADES {} {} {}", trader.sent_count, trader.trades.fills, trader.trades.public);
    super::serve(&[])
}

impl Trader {
    /// Sends for a span, and waits for all answers and events. Returns the time of that. With the
    /// rate 0, it sends as fast as the connection accepts.
    fn run(&mut self, span: Nanos, rate: u32) -> Result<Nanos, Failure> {
        self.times.iter_mut().for_each(Histogram::reset);
        let start = os::clock::now_mono();
        let (mut schedule, end) =
            ((rate > 0).then(|| Schedule::new(start, span, rate)), start + span);
        let next_due = |schedule: &Option<Schedule>, now| match schedule {
            Some(it) => it.next_due().filter(|_| now < end + span),
            None => (now < end).then_some(now),
        };
        loop {
            let now = os::clock::now_mono();
            let wait = match next_due(&schedule, now) {
                None if self.pending.is_empty() && self.events_behind == 0 => {
                    return Ok(span.max(now - start));
                }
                _ if now > end + span + LAST_ANSWER_TIMEOUT => {
                    return Err("no more answers or events arrive".into());
                }
                Some(due) if due > now => Duration::from_nanos((due - now).0.cast_unsigned()),
                _ => Duration::from_millis(100),
            };
            let step = poll_fn(|context| {
                let mut count = self.receive(context)?;
                let now = os::clock::now_mono();
                while let Some(due) = next_due(&schedule, now).filter(|it| *it <= now)
                    && self.send(due, context)?
                {
                    schedule.iter_mut().for_each(Schedule::advance);
                    count += 1;
                }
                if count > 0 { Poll::Ready(Ok::<_, Failure>(())) } else { Poll::Pending }
            });
            block_on(pin!(step), wait).transpose()?;
        }
    }

    fn send(&mut self, due: Nanos, context: &mut Context<'_>) -> Result<bool, Failure> {
        if self.events_behind >= EVENTS_BEHIND_MAX {
            return Ok(false);
        }
        let command = self.script.command(self.sent_count);
        let Poll::Ready(pending) = pin!(self.client.start_async(&command)).poll(context) else {
            return Ok(false);
        };
        self.pending.push_back(pending?);
        self.due[(self.sent_count % DUE_COUNT) as usize] = due;
        self.sent_count += 1;
        Ok(true)
    }

    /// Returns how many answers and events have arrived.
    fn receive(&mut self, context: &mut Context<'_>) -> Result<usize, Failure> {
        let (mut count, mut now) = (0, None);
        let Self { times, due, trades, .. } = self;
        let mut record = |kind: usize, number: u64, now: Nanos| {
            let time = now - due[(number % DUE_COUNT) as usize];
            times[kind].saturating_record(time.0.unsigned_abs());
        };
        while let Some(Poll::Ready(answer)) =
            self.pending.front_mut().map(|it| Pin::new(it).poll(context))
        {
            if let Answer::Done { open, trades, .. } = answer? {
                self.events_behind += 3 * trades.cast_signed() + i64::from(open > 0);
            }
            let number = self.sent_count - self.pending.len() as u64;
            record(0, number, *now.get_or_insert_with(os::clock::now_mono));
            self.pending.pop_front();
            count += 1;
        }
        for subscription in &mut self.subscriptions {
            while let Poll::Ready(events) = pin!(subscription.next_async()).poll(context) {
                let now = os::clock::now_mono();
                for event in events? {
                    (self.events_behind, count) = (self.events_behind - 1, count + 1);
                    match event.payload {
                        Event::Added(number, _) => record(2, number - 1, now),
                        Event::Removed(_) => {}
                        Event::Traded { number, price, amount, .. } => {
                            add_trade(&mut trades.public, number, price, amount);
                        }
                        Event::Fill { id, price, amount, .. } => {
                            add_trade(&mut trades.fills, id, price, amount);
                            self.fill_count += 1;
                            if self.fill_count.is_multiple_of(2) {
                                record(1, id - FIRST_ID, now);
                            }
                        }
                    }
                }
            }
        }
        Ok(count)
    }
}
