//! Flow control and congestion control between the drivers of both sides. Both drivers get the
//! strategy from an option with the name of one of Aeron's classes.

use runtime::Nanos;
use wire::counters::{CounterTypeId, SystemCounter};

use crate::content::Content;
use crate::coracle_side::{Publisher, Verifier};
use crate::driver_pair::{DriverOptions, DriverPair, other_side};
use crate::members::Side::{self, Aeron, Coracle};
use crate::table::Interface::{Congestion, FlowControl};
use crate::table::{AeronWithCoracle, CoracleWithAeron};
use crate::transport::{Channel, FRAGMENTED};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test("coracle_min_flow_control_with_aeron", &[(FlowControl, CoracleWithAeron)], |context| {
        min_flow_control(context, Coracle)
    }),
    test("aeron_min_flow_control_with_coracle", &[(FlowControl, AeronWithCoracle)], |context| {
        min_flow_control(context, Aeron)
    }),
    test("coracle_tagged_flow_control_with_aeron", &[(FlowControl, CoracleWithAeron)], |context| {
        tagged_flow_control(context, Coracle)
    }),
    test("aeron_tagged_flow_control_with_coracle", &[(FlowControl, AeronWithCoracle)], |context| {
        tagged_flow_control(context, Aeron)
    }),
    test(
        "coracle_sends_to_cubic_receiver_of_aeron",
        &[(Congestion, CoracleWithAeron)],
        |context| cubic(context, Coracle),
    ),
    test(
        "aeron_sends_to_cubic_receiver_of_coracle",
        &[(Congestion, AeronWithCoracle)],
        |context| cubic(context, Aeron),
    ),
];

/// `COUNT` of these messages fill three receiver windows, but fit into the publisher's window.
const MESSAGES: Content = Content { seed: 15, minimum: 992, maximum: 992 };
const COUNT: u64 = 384;
/// The number of these messages in a receiver window of 128 KiB.
const WINDOW_COUNT: u64 = 128;
/// How long a test watches a sender that must not continue.
const WATCH_TIME: Nanos = Nanos::from_millis(300);

fn options(pairs: &[(&'static str, &str)]) -> DriverOptions {
    pairs.iter().map(|(name, value)| (*name, (*value).to_string())).collect()
}

fn min_flow_control(context: &TestContext, sender: Side) -> Result<String, String> {
    let drivers = DriverPair::with_options(context, |_| {
        options(&[
            ("aeron.multicast.flow.control.strategy", "io.aeron.driver.MinMulticastFlowControl"),
            ("aeron.flow.control.group.min.size", "2"),
        ])
    })?;
    send_past_stalled_receiver(&drivers, sender, ["", ""], true)?;
    Ok(format!("the slowest receiver limits the sender, {}", drivers.close()?))
}

fn tagged_flow_control(context: &TestContext, sender: Side) -> Result<String, String> {
    let supplier = "io.aeron.driver.TaggedMulticastFlowControlSupplier";
    let drivers = DriverPair::with_options(context, |_| {
        options(&[
            ("aeron.multicast.FlowControl.supplier", supplier),
            ("aeron.flow.control.group.tag", "7"),
            ("aeron.flow.control.group.min.size", "1"),
        ])
    })?;
    send_past_stalled_receiver(&drivers, sender, ["", "|gtag=7"], true)?;
    send_past_stalled_receiver(&drivers, sender, ["|gtag=7", "|gtag=8"], false)?;
    Ok(format!("only the tagged receiver limits the sender, {}", drivers.close()?))
}

/// Sends to two receivers, whose channels end with these parameters. The second receiver does not
/// poll. If it `limits_sender`, the first one must get only one window until the second polls too.
/// Otherwise the first one must get all messages.
fn send_past_stalled_receiver(
    drivers: &DriverPair<'_>,
    sender: Side,
    parameters: [&str; 2],
    limits_sender: bool,
) -> Result<(), String> {
    let (sending, receiving) = (drivers.connect(sender)?, drivers.connect(other_side(sender))?);
    let mut publisher = Publisher::add(&sending, "aeron:udp?control-mode=manual", true)?;
    let add_receiver = |parameters: &str| {
        let channel = Channel::udp().uri();
        let verifier = Verifier::add(&receiving, &format!("{channel}{parameters}"), MESSAGES)?;
        publisher.add_destination(&channel).map(|()| verifier)
    };
    let (mut fast, mut stalled) = (add_receiver(parameters[0])?, add_receiver(parameters[1])?);
    drivers.wait_for_counters(other_side(sender), (2, "both images"), |counter| {
        counter.type_id == CounterTypeId::SUBSCRIBER_POSITION
            && counter.owner_id == receiving.client_id().0
    })?;
    publisher.offer_all(MESSAGES, COUNT, || Ok(()))?;
    if !limits_sender {
        return fast.expect(COUNT);
    }
    fast.expect(WINDOW_COUNT)?;
    os::thread::sleep(WATCH_TIME);
    if fast.poll()? > 0 || fast.next_number() > WINDOW_COUNT {
        return Err("the sender has passed the window of the stalled receiver".into());
    }
    // Polls both in turn, because either of them may limit the sender now.
    for count in WINDOW_COUNT..=COUNT {
        stalled.expect(count)?;
        fast.expect(count)?;
    }
    Ok(())
}

/// The receiving driver uses CUBIC, measures the round-trip time, and drops 2 % of the data. The
/// sender must answer the measurements, and all messages must arrive.
fn cubic(context: &TestContext, sender: Side) -> Result<String, String> {
    const COUNT: u64 = 300;
    let receiver = other_side(sender);
    let drivers = DriverPair::with_options(context, |side| {
        if side == receiver { cubic_with_loss(side) } else { Vec::new() }
    })?;
    let (sending, receiving) = (drivers.connect(sender)?, drivers.connect(receiver)?);
    let channel = Channel::udp().uri();
    let mut verifier = Verifier::add(&receiving, &channel, FRAGMENTED)?;
    let mut publisher = Publisher::add(&sending, &channel, true)?;
    publisher.offer_all(FRAGMENTED, COUNT, || verifier.poll().map(drop))?;
    verifier.expect(COUNT)?;
    let round_trip_ns =
        drivers.wait_for_counters(receiver, (1, "a round-trip time"), |counter| {
            counter.label.starts_with("rcv-cc-cubic-rtt") && counter.value > 0
        })?;
    let naks = drivers.counter(receiver, SystemCounter::NaksSent)?;
    if naks == 0 {
        return Err("the receiver has lost no data".into());
    }
    let errors = drivers.close()?;
    Ok(format!("{COUNT} messages, {naks} NAKs, round trip {} us, {errors}", round_trip_ns / 1_000))
}

fn cubic_with_loss(side: Side) -> DriverOptions {
    let cubic = [
        ("aeron.CongestionControl.supplier", "io.aeron.driver.ext.CubicCongestionControlSupplier"),
        ("aeron.CubicCongestionControl.measureRtt", "true"),
    ];
    let loss = match side {
        Coracle => [
            ("aeron.udp.channel.incoming.interceptors", "loss"),
            ("aeron.udp.channel.transport.bindings.loss.args", "rate=0.02|recv-msg-mask=0x2"),
        ],
        Aeron => [
            (
                "aeron.ReceiveChannelEndpoint.supplier",
                "io.aeron.driver.ext.DebugReceiveChannelEndpointSupplier",
            ),
            ("aeron.debug.receive.data.loss.rate", "0.02"),
        ],
    };
    options(&[cubic, loss].concat())
}
