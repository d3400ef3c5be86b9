//! Streams between the drivers of both sides: lost datagrams, slow subscribers, several
//! destinations, spies, and messages from the shortest to the longest.

use runtime::Nanos;
use wire::counters::SystemCounter;

use crate::content::Content;
use crate::coracle_side::{self, Deadline, Publisher, Verifier};
use crate::driver_pair::{DriverPair, other_side};
use crate::members::Side;
use crate::peer::Peer;
use crate::table::{AeronWithCoracle, CoracleWithAeron, Interface};
use crate::transport::{self, Channel, FRAGMENTED, port};
use crate::{Test, TestContext, test};

pub(crate) const TESTS: &[Test] = &[
    test("coracle_driver_sends_to_aeron", &[(Interface::Udp, CoracleWithAeron)], |context| {
        driver_to_driver(context, Side::Coracle, 0.0)
    }),
    test("aeron_driver_sends_to_coracle", &[(Interface::Udp, AeronWithCoracle)], |context| {
        driver_to_driver(context, Side::Aeron, 0.0)
    }),
    test("coracle_driver_sends_to_aeron_with_1_percent_loss", LOSS_FROM_CORACLE, |context| {
        driver_to_driver(context, Side::Coracle, 0.01)
    }),
    test("aeron_driver_sends_to_coracle_with_1_percent_loss", LOSS_FROM_AERON, |context| {
        driver_to_driver(context, Side::Aeron, 0.01)
    }),
    test("coracle_driver_sends_to_aeron_with_20_percent_loss", LOSS_FROM_CORACLE, |context| {
        driver_to_driver(context, Side::Coracle, 0.2)
    }),
    test("aeron_driver_sends_to_coracle_with_20_percent_loss", LOSS_FROM_AERON, |context| {
        driver_to_driver(context, Side::Aeron, 0.2)
    }),
    test(
        "coracle_driver_sends_to_slow_aeron_subscriber",
        &[(Interface::Slow, CoracleWithAeron)],
        |context| slow(context, Side::Coracle),
    ),
    test(
        "aeron_driver_sends_to_slow_coracle_subscriber",
        &[(Interface::Slow, AeronWithCoracle)],
        |context| slow(context, Side::Aeron),
    ),
    test(
        "coracle_publication_has_destinations_on_both_sides",
        &[(Interface::Destinations, CoracleWithAeron)],
        |context| destinations(context, Side::Coracle),
    ),
    test(
        "aeron_publication_has_destinations_on_both_sides",
        &[(Interface::Destinations, AeronWithCoracle)],
        |context| destinations(context, Side::Aeron),
    ),
    test(
        "coracle_subscription_receives_aeron_stream_at_two_ports",
        &[(Interface::Destinations, AeronWithCoracle)],
        |context| sources(context, Side::Aeron),
    ),
    test(
        "aeron_subscription_receives_coracle_stream_at_two_ports",
        &[(Interface::Destinations, CoracleWithAeron)],
        |context| sources(context, Side::Coracle),
    ),
    test("coracle_spy_on_aeron_driver", &[(Interface::Spies, CoracleWithAeron)], |context| {
        spies(context, Side::Aeron)
    }),
    test("aeron_spy_on_coracle_driver", &[(Interface::Spies, AeronWithCoracle)], |context| {
        spies(context, Side::Coracle)
    }),
    test("coracle_sends_16_mib_to_aeron", &[(Interface::Udp, CoracleWithAeron)], |context| {
        longest(context, Side::Coracle)
    }),
    test("aeron_sends_16_mib_to_coracle", &[(Interface::Udp, AeronWithCoracle)], |context| {
        longest(context, Side::Aeron)
    }),
];

const LOSS_FROM_CORACLE: &[(Interface, crate::table::Direction)] =
    &[(Interface::Loss, CoracleWithAeron)];
const LOSS_FROM_AERON: &[(Interface, crate::table::Direction)] =
    &[(Interface::Loss, AeronWithCoracle)];

/// Messages of up to 128 KiB, the longest that a term of 1 MiB allows.
const LONG: Content = Content { seed: 13, minimum: 0, maximum: 128 * 1024 };
/// Messages of up to 16 MiB, the longest that Aeron allows. They need terms of at least 128 MiB.
const LONGEST: Content = Content { seed: 14, minimum: 0, maximum: 16 * 1024 * 1024 };

/// A publisher or subscriber: the side of the client, and the side of the driver that it uses.
struct Participant {
    client: Side,
    driver: Side,
    channel: String,
}

impl Participant {
    /// A client on the driver of its own side.
    fn on_own_driver(side: Side, channel: &str) -> Self {
        Self { client: side, driver: side, channel: channel.to_string() }
    }
}

/// A test of one stream: a publisher, and the subscribers that must receive all of its messages.
struct StreamTest {
    publisher: Participant,
    /// Destinations added to the publication.
    destinations: Vec<String>,
    /// Destinations added to each subscription, from which it receives.
    sources: Vec<String>,
    subscribers: Vec<Participant>,
    content: Content,
    count: u64,
    /// How long subscribers sleep after each poll. Each poll then reads at most 4 fragments.
    pause: Option<Nanos>,
}

impl StreamTest {
    fn new(
        publisher: Participant,
        subscribers: Vec<Participant>,
        (content, count): (Content, u64),
    ) -> Self {
        let (destinations, sources) = (Vec::new(), Vec::new());
        Self { publisher, destinations, sources, subscribers, content, count, pause: None }
    }

    /// Sends all messages, and waits until all subscribers have received them. Returns the number
    /// of offers that met back pressure.
    fn run(&self, drivers: &DriverPair<'_>) -> Result<u64, String> {
        let (mut verifiers, mut peers, mut clients) = (Vec::new(), Vec::new(), Vec::new());
        for part in &self.subscribers {
            let directory = drivers.directory(part.driver);
            if part.client == Side::Aeron {
                peers.push(self.start_aeron_client(drivers, "subscribe", part)?);
                continue;
            }
            let client = coracle_side::connect(directory)?;
            let verifier = Verifier::add(&client, &part.channel, self.content)?;
            self.sources.iter().try_for_each(|it| verifier.add_destination(it))?;
            verifiers.push(verifier.with_pause(self.pause));
            clients.push(client);
        }
        let mut poll = || verifiers.iter_mut().try_for_each(|it| it.poll().map(drop));
        let refused = if self.publisher.client == Side::Coracle {
            let client = coracle_side::connect(drivers.directory(self.publisher.driver))?;
            let mut publisher = Publisher::add(&client, &self.publisher.channel, false)?;
            self.destinations.iter().try_for_each(|it| publisher.add_destination(it))?;
            let refused = publisher.offer_all(self.content, self.count, &mut poll)?;
            self.expect_all(&mut verifiers, &mut peers)?;
            refused
        } else {
            let mut publisher = self.start_aeron_client(drivers, "publish", &self.publisher)?;
            self.expect_all(&mut verifiers, &mut peers)?;
            // Aeron's publisher ends only when it has no subscribers.
            drop(verifiers);
            let sent = publisher.expect("SENT")?;
            let refused = sent.rsplit(' ').next().and_then(|word| word.parse().ok());
            refused.ok_or_else(|| format!("expected the number of refused offers: {sent}"))?
        };
        // A subscription closes with its client, so the clients are dropped last.
        drop(clients);
        Ok(refused)
    }

    fn expect_all(&self, verifiers: &mut [Verifier], peers: &mut [Peer]) -> Result<(), String> {
        let deadline = Deadline::new();
        while verifiers.iter().any(|verifier| verifier.next_number() < self.count) {
            let mut fragments = 0;
            for verifier in &mut *verifiers {
                fragments += verifier.poll()?;
            }
            if fragments == 0 {
                let counts: Vec<u64> = verifiers.iter().map(Verifier::next_number).collect();
                deadline
                    .pause(&format!("all messages: {counts:?} of {} have arrived", self.count))?;
            }
        }
        peers.iter_mut().try_for_each(|peer| peer.expect("VERIFIED").map(drop))
    }

    fn start_aeron_client(
        &self,
        drivers: &DriverPair<'_>,
        role: &str,
        part: &Participant,
    ) -> Result<Peer, String> {
        let pause = self.pause.map_or(0, |pause| pause.0 / 1_000);
        let further_options = [
            ("channel", part.channel.clone()),
            ("destinations", self.destinations.join(",")),
            ("sources", self.sources.join(",")),
            ("pause", pause.to_string()),
        ];
        let directory = drivers.directory(part.driver);
        let messages = (self.content, self.count);
        transport::start_aeron_client_with(
            drivers.context,
            role,
            directory,
            messages,
            &further_options,
        )
    }
}

/// The driver of one side sends to the driver of the other. Coracle's driver loses the share `loss`
/// of its datagrams in each direction.
fn driver_to_driver(context: &TestContext, sender: Side, loss: f64) -> Result<String, String> {
    let drivers = DriverPair::start(context, loss)?;
    // Lost datagrams slow the stream down, so a test with many losses sends fewer messages.
    let batches = if loss > 0.1 {
        [(FRAGMENTED, 500), (LONG, 30)]
    } else {
        [(FRAGMENTED, 2_000), (LONG, 200)]
    };
    for batch in batches {
        let channel = Channel::udp().uri();
        let subscriber = Participant::on_own_driver(other_side(sender), &channel);
        StreamTest::new(Participant::on_own_driver(sender, &channel), vec![subscriber], batch)
            .run(&drivers)?;
    }
    let retransmits = drivers.counter(sender, SystemCounter::RetransmitsSent)?;
    let naks = drivers.counter(other_side(sender), SystemCounter::NaksSent)?;
    if loss > 0.0 && (retransmits == 0 || naks == 0) {
        return Err(format!("lost datagrams, but {naks} NAKs and {retransmits} retransmits"));
    }
    let errors = drivers.close()?;
    let count: u64 = batches.iter().map(|batch| batch.1).sum();
    Ok(format!("{count} messages, {naks} NAKs, {retransmits} retransmits, {errors}"))
}

/// The subscriber sleeps after each poll. The publisher must wait for the subscriber, and no
/// message may be lost.
fn slow(context: &TestContext, sender: Side) -> Result<String, String> {
    let drivers = DriverPair::start(context, 0.0)?;
    let mut refused_counts = Vec::new();
    for (batch, is_ipc) in [((FRAGMENTED, 1_000), false), ((LONG, 60), true)] {
        // Over UDP to the other side's driver, then over IPC to the other side's client on the
        // sender's driver.
        let channel = if is_ipc { Channel::Ipc } else { Channel::udp() }.uri();
        let driver = if is_ipc { sender } else { other_side(sender) };
        let subscriber =
            Participant { client: other_side(sender), driver, channel: channel.clone() };
        let mut test =
            StreamTest::new(Participant::on_own_driver(sender, &channel), vec![subscriber], batch);
        test.pause = Some(Nanos::from_micros(300));
        let refused = test.run(&drivers)?;
        if refused == 0 {
            return Err(format!("the publisher met no back pressure on {channel}"));
        }
        refused_counts.push(refused);
    }
    let errors = drivers.close()?;
    Ok(format!("1060 messages, back pressure {refused_counts:?} times, {errors}"))
}

/// Runs a publication with manual destinations, then one with dynamic destinations. Each has a
/// subscriber of each side, and both subscribers must receive all messages.
fn destinations(context: &TestContext, sender: Side) -> Result<String, String> {
    const MESSAGES: (Content, u64) = (FRAGMENTED, 1_000);
    let drivers = DriverPair::start(context, 0.0)?;
    let channels = [Channel::udp().uri(), Channel::udp().uri()];
    let subscribers = vec![
        Participant::on_own_driver(Side::Coracle, &channels[0]),
        Participant::on_own_driver(Side::Aeron, &channels[1]),
    ];
    // `g:/2` makes the publication wait until two receivers are connected, so that neither of them
    // misses the first messages.
    let publisher = Participant::on_own_driver(sender, "aeron:udp?control-mode=manual|fc=min,g:/2");
    let mut manual = StreamTest::new(publisher, subscribers, MESSAGES);
    manual.destinations = channels.to_vec();
    manual.run(&drivers)?;
    let control = format!("aeron:udp?control=127.0.0.1:{}|control-mode=dynamic", port());
    let subscription_channel = control.replace('?', "?endpoint=127.0.0.1:0|");
    let subscribers = vec![
        Participant::on_own_driver(Side::Coracle, &subscription_channel),
        Participant::on_own_driver(Side::Aeron, &subscription_channel),
    ];
    let publisher = Participant::on_own_driver(sender, &format!("{control}|fc=min,g:/2"));
    StreamTest::new(publisher, subscribers, MESSAGES).run(&drivers)?;
    let errors = drivers.close()?;
    Ok(format!("manual and dynamic, {} messages to two subscribers each, {errors}", MESSAGES.1))
}

/// A publication sends its stream to two ports. One subscription receives at both ports, and must
/// deliver each message once.
fn sources(context: &TestContext, sender: Side) -> Result<String, String> {
    const MESSAGES: (Content, u64) = (FRAGMENTED, 1_000);
    let drivers = DriverPair::start(context, 0.0)?;
    let channels = [Channel::udp().uri(), Channel::udp().uri()];
    let subscriber =
        Participant::on_own_driver(other_side(sender), "aeron:udp?control-mode=manual");
    let publisher = Participant::on_own_driver(sender, "aeron:udp?control-mode=manual");
    let mut test = StreamTest::new(publisher, vec![subscriber], MESSAGES);
    test.destinations = channels.to_vec();
    test.sources = channels.to_vec();
    test.run(&drivers)?;
    let errors = drivers.close()?;
    Ok(format!("{} messages, each sent to two ports and delivered once, {errors}", MESSAGES.1))
}

/// Clients of both sides publish on the driver of side `driver`. A spy, which is a client of the
/// other side, must receive all messages. Each publication runs twice: with a subscriber on the
/// other driver, and with the spy alone.
fn spies(context: &TestContext, driver: Side) -> Result<String, String> {
    const MESSAGES: (Content, u64) = (FRAGMENTED, 1_000);
    let drivers = DriverPair::start(context, 0.0)?;
    let mut count = 0;
    for publisher in [Side::Coracle, Side::Aeron] {
        for is_alone in [false, true] {
            let mut channel = Channel::udp().uri();
            let mut subscribers = vec![Participant {
                client: other_side(driver),
                driver,
                channel: format!("aeron-spy:{channel}"),
            }];
            if is_alone {
                // Without this parameter, a publication that has only spies does not send.
                channel += "|ssc=true";
            } else {
                subscribers.push(Participant::on_own_driver(other_side(driver), &channel));
            }
            let publisher = Participant { client: publisher, driver, channel };
            StreamTest::new(publisher, subscribers, MESSAGES).run(&drivers)?;
            count += 1;
        }
    }
    let errors = drivers.close()?;
    Ok(format!("{count} times {} messages, {errors}", MESSAGES.1))
}

/// Sends messages of up to 16 MiB, in terms of 128 MiB.
fn longest(context: &TestContext, sender: Side) -> Result<String, String> {
    const COUNT: u64 = 4;
    let drivers = DriverPair::start(context, 0.0)?;
    for is_ipc in [false, true] {
        let channel = if is_ipc { Channel::Ipc } else { Channel::udp() }.uri();
        let separator = if is_ipc { '?' } else { '|' };
        let publication = format!("{channel}{separator}term-length=128m");
        let driver = if is_ipc { sender } else { other_side(sender) };
        let subscriber = Participant { client: other_side(sender), driver, channel };
        let publisher = Participant::on_own_driver(sender, &publication);
        StreamTest::new(publisher, vec![subscriber], (LONGEST, COUNT)).run(&drivers)?;
    }
    let errors = drivers.close()?;
    Ok(format!("twice {COUNT} messages from 0 to {} bytes, {errors}", LONGEST.maximum))
}
