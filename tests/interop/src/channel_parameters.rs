//! Parameters of channels: time stamps between the drivers of both sides, and requests that both
//! drivers must answer in the same way.

use coracle::prelude::*;
use runtime::Nanos;
use wire::control::ErrorCode;

use crate::coracle_side::STREAM;
use crate::driver_pair::{DriverPair, other_side, text, wait_for};
use crate::members::Side::{self, Aeron, Coracle};
use crate::table::Interface::TimeStamps;
use crate::table::{AeronWithCoracle, CoracleWithAeron};
use crate::transport::Channel;
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test("coracle_sends_time_stamps_to_aeron", &[(TimeStamps, CoracleWithAeron)], |context| {
        time_stamps(context, Coracle)
    }),
    test("aeron_sends_time_stamps_to_coracle", &[(TimeStamps, AeronWithCoracle)], |context| {
        time_stamps(context, Aeron)
    }),
    test("both_drivers_accept_and_refuse_the_same_channels", &[], same_answers),
];

/// How far the clock of a driver may differ from that of the test. Aeron's driver derives its time
/// from a clock with milliseconds.
const CLOCK_TOLERANCE: Nanos = Nanos::from_millis(50);

/// The sender writes its time into the reserved value of each message, and the receiver its time
/// into the payload. Both times must lie between offer and poll, and no other byte may change.
fn time_stamps(context: &TestContext, sender: Side) -> Result<String, String> {
    const COUNT: u8 = 20;
    let drivers = DriverPair::start(context, 0.0)?;
    let (sending, receiving) = (drivers.connect(sender)?, drivers.connect(other_side(sender))?);
    let parameters = "channel-snd-ts-offset=reserved|channel-rcv-ts-offset=8";
    let channel = format!("{}|{parameters}", Channel::udp().uri());
    let mut subscription = receiving.add_subscription(&channel, STREAM).wait().map_err(text)?;
    let publication = sending.add_publication(&channel, STREAM).wait().map_err(text)?;
    wait_for("a connection", || publication.is_connected().then_some(()))?;
    for number in 0..COUNT {
        let earliest = os::clock::now().epoch.0 - CLOCK_TOLERANCE.0;
        wait_for("the acceptance of a message", || publication.offer(&[number; 24]).ok())?;
        let (sent, payload) = wait_for("a message", || {
            let mut message = None;
            subscription.poll(1, |it| message = Some((it.reserved_value(), it.payload().to_vec())));
            message
        })?;
        let possible = earliest..os::clock::now().epoch.0 + CLOCK_TOLERANCE.0;
        let ([before, received, after], []) = payload.as_chunks::<8>() else {
            return Err(format!("message {number} has {} bytes, not 24", payload.len()));
        };
        let times = [sent, i64::from_le_bytes(*received)];
        if times.iter().any(|time| !possible.contains(time))
            || [*before, *after] != [[number; 8]; 2]
        {
            return Err(format!("expected times in {possible:?}: {times:?} in {payload:?}"));
        }
    }
    Ok(format!("{COUNT} messages with both times, {}", drivers.close()?))
}

/// What a client requests with a channel.
#[derive(Clone, Copy, Debug)]
enum Request {
    Publication,
    ExclusivePublication,
    Subscription,
    AddDestination,
    RemoveDestination,
    AddReceiveDestination,
    RemoveReceiveDestination,
}

const ACCEPTED: Option<ErrorCode> = None;
const INVALID: Option<ErrorCode> = Some(ErrorCode::INVALID_CHANNEL);
const GENERIC: Option<ErrorCode> = Some(ErrorCode::GENERIC);

/// Requests in their order, each with the error code of its answer. `@1` to `@4` stand for UDP
/// channels with different endpoints.
const REQUESTS: &[(Request, &str, Option<ErrorCode>)] = &[
    (Request::Publication, "aeron:ipc?ssc=true", ACCEPTED),
    (Request::Publication, "aeron:ipc", ACCEPTED),
    (Request::Publication, "aeron:ipc?tags=name", ACCEPTED),
    (Request::Publication, "aeron:ipc?stream-id=5", INVALID),
    (Request::Publication, "@1|tags=1,11,111|init-term-id=3|term-id=3|term-offset=0", ACCEPTED),
    (Request::Publication, "@1|init-term-id=3|term-id=3|term-offset=64", GENERIC),
    (Request::ExclusivePublication, "@1|tags=2", ACCEPTED),
    (Request::ExclusivePublication, "aeron:udp?tags=2", ACCEPTED),
    (Request::ExclusivePublication, "@2|tags=3,11", INVALID),
    (Request::ExclusivePublication, "@2|tags=3,-1", INVALID),
    (Request::ExclusivePublication, "@2|session-id=tag:11|mtu=4096", INVALID),
    (Request::ExclusivePublication, "@2|session-id=tag:11", ACCEPTED),
    (Request::Subscription, "@3|stream-id=5", ACCEPTED),
    (Request::Subscription, "@3|session-id=5|rejoin=false", ACCEPTED),
    (Request::Subscription, "@3|rejoin=false", INVALID),
    (Request::AddDestination, "@3|interface={missing}|control-mode=dynamic", ACCEPTED),
    (Request::AddDestination, "@3|mtu=4096", INVALID),
    (Request::RemoveDestination, "@3|mtu=4096", ACCEPTED),
    (Request::RemoveReceiveDestination, "@4", ACCEPTED),
    (Request::AddReceiveDestination, "@4|rcv-wnd=64k", INVALID),
    (Request::AddReceiveDestination, "aeron:ipc?rcv-wnd=64k|session-id=5", ACCEPTED),
];

fn same_answers(context: &TestContext) -> Result<String, String> {
    let drivers = DriverPair::start(context, 0.0)?;
    let mut differences = wrong_answers(&drivers, Aeron)?;
    differences.extend(wrong_answers(&drivers, Coracle)?);
    drivers.close_despite_errors()?;
    if !differences.is_empty() {
        return Err(differences.join("\n"));
    }
    Ok(format!("{} requests", REQUESTS.len()))
}

/// Sends all `REQUESTS` to the driver of one side, and describes each unexpected answer.
fn wrong_answers(drivers: &DriverPair<'_>, side: Side) -> Result<Vec<String>, String> {
    let client = drivers.connect(side)?;
    let manual = "aeron:udp?control-mode=manual";
    let sending = client.add_publication(manual, STREAM).wait().map_err(text)?;
    let receiving = client.add_subscription(manual, STREAM).wait().map_err(text)?;
    let endpoints = ["@1", "@2", "@3", "@4"].map(|name| (name, Channel::udp().uri()));
    // Keeps what was added, because later requests conflict with it.
    let (mut shared, mut exclusive, mut subscriptions) = (Vec::new(), Vec::new(), Vec::new());
    let mut wrong = Vec::new();
    for (request, pattern, expected) in REQUESTS {
        let expand = |channel: String, (name, uri): &(&str, String)| channel.replace(name, uri);
        let channel = &endpoints.iter().fold((*pattern).to_string(), expand);
        let answer = match request {
            Request::Publication => {
                client.add_publication(channel, STREAM).wait().map(|it| shared.push(it))
            }
            Request::ExclusivePublication => client
                .add_exclusive_publication(channel, STREAM)
                .wait()
                .map(|it| exclusive.push(it)),
            Request::Subscription => {
                client.add_subscription(channel, STREAM).wait().map(|it| subscriptions.push(it))
            }
            Request::AddDestination => sending.add_destination(channel).wait(),
            Request::RemoveDestination => sending.remove_destination(channel).wait(),
            Request::AddReceiveDestination => receiving.add_destination(channel).wait(),
            Request::RemoveReceiveDestination => receiving.remove_destination(channel).wait(),
        };
        let code = match &answer {
            Ok(()) => None,
            Err(AddError::Refused { code, .. }) => Some(*code),
            Err(error) => return Err(format!("{side:?}, {request:?} {channel}: {error}")),
        };
        if code != *expected {
            wrong.push(format!("{side:?}, {request:?} {channel}: {answer:?}, not {expected:?}"));
        }
    }
    Ok(wrong)
}
