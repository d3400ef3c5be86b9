//! Subscribers that answer their publishers: over response channels, or by rejecting an image.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use connection::directory::DriverDirectory;
use coracle::prelude::*;
use wire::control::ErrorCode;

use crate::coracle_side::{self, Deadline, STREAM};
use crate::driver_pair::{DriverPair, text, wait_for};
use crate::members::Side::{self, Aeron, Coracle};
use crate::table::Interface::{Rejections, Responses};
use crate::table::{AeronWithCoracle, CoracleWithAeron};
use crate::transport::{Channel, check_errors, port};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test("coracle_requests_responses_from_aeron", &[(Responses, CoracleWithAeron)], |context| {
        responses(context, (Coracle, Aeron))
    }),
    test("aeron_requests_responses_from_coracle", &[(Responses, AeronWithCoracle)], |context| {
        responses(context, (Aeron, Coracle))
    }),
    test("coracle_ipc_responses_on_aeron_driver", &[(Responses, CoracleWithAeron)], |context| {
        responses(context, (Aeron, Aeron))
    })
    .with_later_aeron(),
    test("aeron_responses_on_coracle_driver", &[(Responses, AeronWithCoracle)], aeron_responses),
    test("coracle_rejects_image_of_aeron", &[(Rejections, CoracleWithAeron)], |context| {
        rejection(context, (Coracle, Aeron))
    }),
    test("aeron_rejects_image_of_coracle", &[(Rejections, AeronWithCoracle)], |context| {
        rejection(context, (Aeron, Coracle))
    }),
    test(
        "coracle_rejects_ipc_image_on_aeron_driver",
        &[(Rejections, CoracleWithAeron)],
        |context| rejection(context, (Aeron, Aeron)),
    )
    .with_later_aeron(),
    test(
        "aeron_rejects_images_on_coracle_driver",
        &[(Rejections, AeronWithCoracle)],
        aeron_rejects,
    ),
];

const RESPONSE_STREAM: StreamId = StreamId(1002);
const REQUESTERS: usize = 3;
/// After each new requester, every requester sends this many requests.
const ROUNDS: usize = 20;
const REASON: &str = "unexpected publisher";

/// The channels of requests and responses, without `response-correlation-id`.
struct Channels {
    requests: String,
    responses: String,
}

impl Channels {
    fn ipc() -> Self {
        let responses = "aeron:ipc?control-mode=response".to_string();
        Self { requests: "aeron:ipc?alias=requests".to_string(), responses }
    }

    fn udp() -> Self {
        let responses = format!("aeron:udp?control-mode=response|control=127.0.0.1:{}", port());
        Self { requests: Channel::udp().uri(), responses }
    }
}

/// Sends each request back to its requester.
struct Responder<'a> {
    client: &'a Client,
    requests: Subscription,
    response_channel: &'a str,
    /// Keyed by the correlation id of the image that brings the requests.
    responses: BTreeMap<i64, Publication>,
}

impl Responder<'_> {
    fn poll(&mut self) -> Result<(), String> {
        self.requests.update();
        for image in self.requests.images_mut() {
            let id = image.correlation_id().0;
            let publication = match self.responses.entry(id) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let channel = format!("{}|response-correlation-id={id}", self.response_channel);
                    let pending = self.client.add_publication(&channel, RESPONSE_STREAM);
                    entry.insert(pending.wait().map_err(text)?)
                }
            };
            image.controlled_poll(1, |request| match publication.offer(request.payload()) {
                Ok(_) => Action::Continue,
                Err(_) => Action::Abort,
            });
        }
        Ok(())
    }
}

/// Has at most one request without a response.
struct Requester {
    responses: Subscription,
    requests: ExclusivePublication,
    expected: Option<[u8; 8]>,
}

impl Requester {
    fn add(client: &Client, channels: &Channels) -> Result<Self, String> {
        let responses = client.add_subscription(&channels.responses, RESPONSE_STREAM);
        let responses = responses.wait().map_err(text)?;
        let id = responses.registration_id().0;
        let channel = format!("{}|response-correlation-id={id}", channels.requests);
        let requests = client.add_exclusive_publication(&channel, STREAM).wait().map_err(text)?;
        Ok(Self { responses, requests, expected: None })
    }

    fn send(&mut self, number: u64) -> Result<(), String> {
        let request = self.expected.insert(number.to_le_bytes());
        wait_for("the acceptance of a request", || self.requests.offer(request).ok().map(drop))
    }

    /// Fails if a response arrives that is not the expected one.
    fn poll(&mut self) -> Result<(), String> {
        let mut result = Ok(());
        self.responses.poll(1, |response| {
            if self.expected.take().is_none_or(|expected| expected != response.payload()) {
                result = Err("a requester has received the response to another one".to_string());
            }
        });
        result
    }
}

/// Several requesters on the driver of one side send numbers to a responder on the driver of the
/// second side: over IPC if that is the same driver. Each must get exactly its own numbers back.
fn responses(context: &TestContext, sides: (Side, Side)) -> Result<String, String> {
    let drivers = DriverPair::start(context, 0.0)?;
    let channels = if sides.0 == sides.1 { Channels::ipc() } else { Channels::udp() };
    let (requesting, client) = (drivers.connect(sides.0)?, &drivers.connect(sides.1)?);
    let requests = client.add_subscription(&channels.requests, STREAM).wait().map_err(text)?;
    let response_channel = &channels.responses;
    let mut responder =
        Responder { client, requests, response_channel, responses: BTreeMap::new() };
    let (mut requesters, mut count, deadline) = (Vec::new(), 0, Deadline::new());
    for round in 0..REQUESTERS * ROUNDS {
        // Each requester joins while the earlier ones already get responses.
        if round % ROUNDS == 0 {
            requesters.push(Requester::add(&requesting, &channels)?);
        }
        for requester in &mut requesters {
            requester.send(count)?;
            count += 1;
        }
        while requesters.iter().any(|requester| requester.expected.is_some()) {
            responder.poll()?;
            requesters.iter_mut().try_for_each(Requester::poll)?;
            deadline.pause(&format!("the responses of round {round}"))?;
        }
    }
    Ok(format!("{count} responses to {REQUESTERS} requesters, {}", drivers.close()?))
}

/// Requesters and responder are clients of Aeron on Coracle's driver, over IPC and over UDP.
fn aeron_responses(context: &TestContext) -> Result<String, String> {
    let driver = coracle_side::start_driver(&context.work.join("coracle"), 0.0)?;
    let mut counts = Vec::new();
    for Channels { requests, responses } in [Channels::ipc(), Channels::udp()] {
        let options = [
            ("dir", driver.directory().display().to_string()),
            ("requests", requests),
            ("responses", responses),
            ("requesters", REQUESTERS.to_string()),
            ("rounds", ROUNDS.to_string()),
        ];
        let mut peer = context.java.start("responses", &options)?;
        counts.push(peer.expect("VERIFIED")?);
        peer.finish()?;
    }
    let errors = check_errors(driver.directory())?;
    Ok(format!("{} responses to {REQUESTERS} requesters, {errors}", counts.join(" and ")))
}

/// A subscriber on the driver of one side rejects a publication on the driver of the second side:
/// over IPC if that is the same driver. The publisher must get the reason and lose its connection.
fn rejection(context: &TestContext, sides: (Side, Side)) -> Result<String, String> {
    let drivers = DriverPair::start(context, 0.0)?;
    let is_ipc = sides.0 == sides.1;
    let channel = if is_ipc { Channel::Ipc } else { Channel::udp() }.uri();
    let (subscriber, publisher) = (drivers.connect(sides.0)?, drivers.connect(sides.1)?);
    let mut subscription = subscriber.add_subscription(&channel, STREAM).wait().map_err(text)?;
    let publication = publisher.add_publication(&channel, STREAM).wait().map_err(text)?;
    let rejected = wait_for("a connection", || {
        subscription.update();
        let image = subscription.images().next().filter(|_| publication.is_connected());
        image.map(|image| image.reject(REASON))
    })?;
    rejected.wait().map_err(text)?;
    let error = wait_for("the error of the publication", || first_publication_error(&publisher))?;
    if error != (ErrorCode::IMAGE_REJECTED, REASON.to_string()) {
        return Err(format!("expected a rejection with the reason {REASON:?}: {error:?}"));
    }
    wait_for("the end of the connection", || (!publication.is_connected()).then_some(()))?;
    let directory = DriverDirectory::open(drivers.directory(sides.1)).map_err(text)?;
    if !directory.errors().any(|error| error.text.contains(REASON)) {
        return Err("the error log of the publisher's driver does not have the reason".into());
    }
    drivers.close_despite_errors()?;
    Ok("the publisher has the reason".into())
}

fn first_publication_error(client: &Client) -> Option<(ErrorCode, String)> {
    let mut first = None;
    client.poll_events(|event| {
        if let ClientEvent::PublicationError { code, message, .. } = event {
            first.get_or_insert((code, message));
        }
    });
    first
}

/// Publisher and rejecting subscriber are clients of Aeron on Coracle's driver.
fn aeron_rejects(context: &TestContext) -> Result<String, String> {
    let driver = coracle_side::start_driver(&context.work.join("coracle"), 0.0)?;
    for channel in [Channel::Ipc.uri(), Channel::udp().uri()] {
        let directory = driver.directory().display().to_string();
        let options = [("dir", directory), ("channel", channel), ("reason", REASON.to_string())];
        let mut peer = context.java.start("reject", &options)?;
        let reason = peer.expect("REASON")?;
        if reason != REASON {
            return Err(format!("expected the reason {REASON:?}: {reason}"));
        }
        peer.finish()?;
    }
    Ok("the publisher has the reason, over IPC and UDP".into())
}
