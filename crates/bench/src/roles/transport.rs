//! The roles of `coracle bench ipc` and `coracle bench udp`: drivers, and clients that stream
//! through them.

use std::path::Path;

use coracle::prelude::*;
use driver as media_driver;
use runtime::Nanos;

use super::{
    ClientIdle, FRAGMENT_LIMIT, Options, POLLS_PER_CLOCK_READ, offer, print_result, room_for_times,
    serve, wait_until, warm_up,
};
use crate::Failure;
use crate::latency;

pub(super) fn driver(options: &Options) -> Result<(), Failure> {
    serve(&[start_driver(options)?])
}

/// Runs a driver on one thread, as [`coracle::Driver`] does in the threading mode `SHARED`. The
/// option `idle` is the idle strategy of the thread.
pub(super) fn start_driver(options: &Options) -> Result<os::thread::AgentThread, Failure> {
    let ports = os::ports(None)?;
    let agents = media_driver::launch(options.driver_config()?, &ports, os::clock::now())?;
    let agent = Box::new(agents.together());
    let strategy = options.idle_strategy()?.yielding_after_work();
    Ok(os::thread::AgentThread::spawn(agent, strategy, ports.network)?)
}

/// Publishes messages until the process is killed.
pub(super) fn publish(options: &Options) -> Result<(), Failure> {
    let (message, client_idle) = (options.message()?, options.client_idle()?);
    let client = options.connect()?;
    let (channel, stream) = (options.text("channel")?, options.stream("stream")?);
    let mut publication = client.add_exclusive_publication(channel, stream).wait()?;
    loop {
        offer(&mut publication, &message, client_idle)?;
    }
}

/// Publishes messages until the process is killed. The option `batch` is the number of messages in
/// each offer.
pub(super) fn publish_batches(options: &Options) -> Result<(), Failure> {
    let (message, client_idle) = (options.message()?, options.client_idle()?);
    let batch = vec![message.as_slice(); options.number("batch")?];
    let client = options.connect()?;
    let (channel, stream) = (options.text("channel")?, options.stream("stream")?);
    let mut publication = client.add_exclusive_publication(channel, stream).wait()?;
    loop {
        // An offer may accept only some of the messages. The next one offers the whole batch again:
        // all messages are the same, so it does not matter which of them were accepted.
        match publication.offer_batch(&batch) {
            Ok(_) => {}
            Err(OfferError::AdminAction | OfferError::BackPressured | OfferError::NotConnected) => {
                client_idle.idle();
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// What a subscriber has received so far. Each fragment counts as a message, because all messages
/// of the benchmarks fit in one fragment.
#[derive(Clone, Copy, Default)]
struct Count {
    messages: u64,
    bytes: u64,
}

/// Measures how many messages and bytes arrive in the time `measure-ms`.
pub(super) fn subscribe(options: &Options) -> Result<(), Failure> {
    let client_idle = options.client_idle()?;
    let client = options.connect()?;
    let (channel, stream) = (options.text("channel")?, options.stream("stream")?);
    let mut subscription = client.add_subscription(channel, stream).wait()?;
    println!("READY");
    wait_until("a publisher", || {
        subscription.update();
        subscription.is_connected()
    })?;
    let mut count = Count::default();
    warm_up(options, |span| {
        let before = count.messages;
        poll(&mut subscription, &mut count, client_idle, os::clock::now_mono() + span);
        Ok(count.messages - before)
    })?;
    let before = count;
    println!("MEASURING");
    let start = os::clock::now_mono();
    let end =
        poll(&mut subscription, &mut count, client_idle, start + options.duration("measure-ms")?);
    print_result(count.messages - before.messages, count.bytes - before.bytes, end - start);
    Ok(())
}

/// Polls until the time `until`, and adds what arrives to `count`. Returns the time of the last
/// poll, which may be slightly later.
fn poll(
    subscription: &mut Subscription,
    count: &mut Count,
    client_idle: ClientIdle,
    until: Nanos,
) -> Nanos {
    loop {
        for _ in 0..POLLS_PER_CLOCK_READ {
            let fragments = subscription.poll(FRAGMENT_LIMIT, |fragment| {
                count.messages += 1;
                count.bytes += fragment.payload().len() as u64;
            });
            if fragments == 0 {
                client_idle.idle();
            }
        }
        let now = os::clock::now_mono();
        if now >= until {
            return now;
        }
    }
}

/// Sends one message at a time and waits for it to come back.
struct Pinger {
    subscription: Subscription,
    publication: ExclusivePublication,
    message: Vec<u8>,
    client_idle: ClientIdle,
    sequence: u64,
    /// Times of the round trips in the last run, in nanoseconds. A run ends early when this vector
    /// has reached its capacity.
    times: Vec<i64>,
}

impl Pinger {
    /// Measures round trips for `span`, or until `times` is full.
    fn run(&mut self, span: Nanos) -> Result<(), Failure> {
        let begin = os::clock::now_mono();
        let mut sent = begin;
        self.times.clear();
        while self.times.len() < self.times.capacity() && sent - begin < span {
            self.sequence += 1;
            let number = self.sequence.to_le_bytes();
            self.message
                .first_chunk_mut()
                .ok_or("length: expected at least 8 bytes")?
                .clone_from(&number);
            offer(&mut self.publication, &self.message, self.client_idle)?;
            let mut has_returned = false;
            while !has_returned {
                let on_fragment = |fragment: Fragment<'_>| {
                    has_returned |= fragment.payload().first_chunk() == Some(&number);
                };
                if self.subscription.poll(1, on_fragment) == 0 {
                    self.client_idle.idle();
                }
            }
            let now = os::clock::now_mono();
            self.times.push((now - sent).0);
            sent = now;
        }
        Ok(())
    }
}

/// Measures round trips to a process with the role `pong`, and writes their times to a file.
pub(super) fn ping(options: &Options) -> Result<(), Failure> {
    let client = options.connect()?;
    let (back, back_stream) = (options.text("back-channel")?, options.stream("back-stream")?);
    let (channel, stream) = (options.text("channel")?, options.stream("stream")?);
    let mut pinger = Pinger {
        subscription: client.add_subscription(back, back_stream).wait()?,
        publication: client.add_exclusive_publication(channel, stream).wait()?,
        message: options.message()?,
        client_idle: options.client_idle()?,
        sequence: 0,
        times: room_for_times(options)?,
    };
    wait_until("the other client", || {
        pinger.subscription.update();
        pinger.subscription.is_connected() && pinger.publication.is_connected()
    })?;
    warm_up(options, |span| pinger.run(span).map(|()| pinger.times.len() as u64))?;
    println!("MEASURING");
    let start = os::clock::now_mono();
    pinger.run(options.duration("measure-ms")?)?;
    let span = os::clock::now_mono() - start;
    latency::write(Path::new(options.text("out")?), &pinger.times)?;
    let messages = pinger.times.len() as u64;
    print_result(messages, messages * pinger.message.len() as u64, span);
    Ok(())
}

/// Sends each message back, until the process is killed.
pub(super) fn pong(options: &Options) -> Result<(), Failure> {
    let client_idle = options.client_idle()?;
    let client = options.connect()?;
    let (back, back_stream) = (options.text("back-channel")?, options.stream("back-stream")?);
    let (channel, stream) = (options.text("channel")?, options.stream("stream")?);
    let mut subscription = client.add_subscription(channel, stream).wait()?;
    let mut publication = client.add_exclusive_publication(back, back_stream).wait()?;
    println!("READY");
    loop {
        let mut result = Ok(());
        let answer = |fragment: Fragment<'_>| {
            result = offer(&mut publication, fragment.payload(), client_idle);
        };
        if subscription.poll(1, answer) == 0 {
            client_idle.idle();
        }
        result?;
    }
}
