//! Paths of transport: publications, subscriptions, and the driver's sender and receiver.

use std::hint::black_box;

use runtime::{Agent as _, Nanos};
use wire::position::StreamId;

use crate::side::{Clock, Side};
use crate::{Failure, run};

/// Number of rounds, and of messages in each round.
const ROUNDS: usize = 1_000;
const MESSAGES: usize = 64;
/// Number of rounds without new messages at the end. The last messages arrive in these rounds,
/// because polls and passes of the sender end where a term ends.
const LAST_ROUNDS: usize = 4;
/// Time between two passes.
const PASS: Nanos = Nanos::from_micros(20);
const STREAM: StreamId = StreamId(7);

/// The part of a path whose instructions are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Offer,
    OfferBatch,
    Poll,
    Send,
    Receive,
}

/// Passes messages of 32 bytes from a publication to a subscription of the same driver. Returns
/// their number.
pub(crate) fn ipc(part: Part) -> Result<usize, Failure> {
    let (ports, mut clock) = (os::ports(Some(7))?, Clock::start());
    let mut side = Side::launch("ipc", &ports, &mut clock)?;
    let pending = side.client.add_subscription("aeron:ipc", STREAM);
    let mut subscription = side.wait(&mut clock, pending)?;
    let pending = side.client.add_exclusive_publication("aeron:ipc", STREAM);
    let mut publication = side.wait(&mut clock, pending)?;
    clock.wait("the subscription", |now| {
        side.step(now)?;
        subscription.update();
        Ok((publication.is_connected() && subscription.is_connected()).then_some(()))
    })?;
    let message = [7_u8; 32];
    let batch = [message; MESSAGES];
    let (mut offered, mut polled) = (0, 0);
    for round in 0..ROUNDS + LAST_ROUNDS {
        // An offer at the end of a term is refused, and not repeated.
        if round < ROUNDS && part == Part::OfferBatch {
            offered += run(true, || publication.offer_batch(black_box(&batch)).unwrap_or(0));
        } else if round < ROUNDS {
            offered += run(part == Part::Offer, || {
                (0..MESSAGES).filter(|_| publication.offer(black_box(&message)).is_ok()).count()
            });
        }
        run(part == Part::Poll, || {
            subscription.poll(MESSAGES, |fragment| {
                black_box(fragment.payload());
                polled += 1;
            })
        });
        side.step(clock.advance(PASS))?;
    }
    check(offered, polled)
}

/// Sends messages of 1 KiB from one driver to another over the loopback interface. Returns their
/// number.
pub(crate) fn udp(part: Part) -> Result<usize, Failure> {
    let (ports, mut clock) = (os::ports(Some(7))?, Clock::start());
    let mut from = Side::launch("from", &ports, &mut clock)?;
    let mut to = Side::launch("to", &ports, &mut clock)?;
    // Below 32768, because Linux assigns the ports from there on to other programs.
    let port = 20_000 + std::process::id() % 10_000;
    let channel = format!("aeron:udp?endpoint=127.0.0.1:{port}");
    let pending = to.client.add_subscription(&channel, STREAM);
    let mut subscription = to.wait(&mut clock, pending)?;
    let pending = from.client.add_exclusive_publication(&channel, STREAM);
    let mut publication = from.wait(&mut clock, pending)?;
    clock.wait("the receiver", |now| {
        from.step(now)?;
        to.step(now)?;
        subscription.update();
        Ok((publication.is_connected() && subscription.is_connected()).then_some(()))
    })?;
    let message = [7; 1024];
    let (mut offered, mut polled) = (0, 0);
    for round in 0..ROUNDS + LAST_ROUNDS {
        if round < ROUNDS {
            offered += (0..MESSAGES).filter(|_| publication.offer(&message).is_ok()).count();
        }
        let now = clock.advance(PASS);
        let _work = run(part == Part::Send, || from.agents.sender.do_work(now))?;
        let _work = run(part == Part::Receive, || to.agents.receiver.do_work(now))?;
        subscription.poll(MESSAGES, |_| polled += 1);
        for side in [&mut from, &mut to] {
            let _work = side.agents.conductor.do_work(now)?;
            let _work = side.client.do_work(now)?;
        }
    }
    check(offered, polled)
}

/// The number of messages, if all have arrived. Otherwise the path did less than it should, and its
/// figure would be too low.
fn check(offered: usize, polled: usize) -> Result<usize, Failure> {
    if offered == polled && offered > ROUNDS * MESSAGES / 2 {
        Ok(offered)
    } else {
        Err(format!("{offered} messages were offered, {polled} have arrived").into())
    }
}
