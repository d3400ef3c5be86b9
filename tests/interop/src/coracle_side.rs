//! Coracle's publishers and subscribers, which write and check the same messages as Aeron's.

use std::path::Path;
use std::sync::Arc;

use coracle::prelude::*;
use runtime::network::{Network, Outgoing, Socket, SocketOptions};
use runtime::random::Rng;
use runtime::{Nanos, network};
use sim::faults::{Lossy, LossyOptions};

use crate::content::{Checker, Content};

/// Maximum time that a test waits for one event.
const WAIT_MAX: Nanos = Nanos::from_secs(40);

/// The stream on which all tests publish. Replays use other streams.
pub(crate) const STREAM: StreamId = StreamId(1001);

/// A time limit for loops that wait for something.
pub(crate) struct Deadline {
    end: Nanos,
}

impl Deadline {
    /// A deadline 40 seconds from now.
    #[must_use]
    pub(crate) fn new() -> Self {
        Self { end: os::clock::now().mono + WAIT_MAX }
    }

    /// Sleeps for 100 microseconds. The error contains `awaited`, the name of the expected event.
    ///
    /// # Errors
    /// The deadline has passed.
    pub(crate) fn pause(&self, awaited: &str) -> Result<(), String> {
        if os::clock::now().mono > self.end {
            let seconds = WAIT_MAX.as_millis() / 1000;
            return Err(format!("timed out after {seconds} s while waiting for {awaited}"));
        }
        os::thread::sleep(Nanos::from_micros(100));
        Ok(())
    }
}

/// Connects a Coracle client to a driver.
///
/// # Errors
/// The connection failed.
pub(crate) fn connect(directory: &Path) -> Result<Client, String> {
    let config = client::Config { directory: directory.to_path_buf(), ..Default::default() };
    Client::connect(config).map_err(|error| error.to_string())
}

/// Starts a Coracle driver that loses the share `loss` of its datagrams in each direction.
///
/// # Errors
/// The driver cannot be started.
pub(crate) fn start_driver(directory: &Path, loss: f64) -> Result<Driver, String> {
    // 7 is the seed of the driver's random numbers.
    let mut ports = os::ports(Some(7)).map_err(|error| error.to_string())?;
    if loss > 0.0 {
        // `Lossy` drops received datagrams, `LossyNetwork` sent ones. 1 is the seed of `Lossy`.
        let lossy = LossyOptions { loss, ..LossyOptions::default() };
        let inner = Lossy::new(ports.network, lossy, 1);
        ports.network = Arc::new(LossyNetwork { inner, loss });
    }
    let mut config = driver::Config::at(directory);
    config.terms.term_length = 1 << 20;
    config.terms.ipc_term_length = 1 << 20;
    Driver::launch_on(config, &ports).map_err(|error| error.to_string())
}

/// A publication, concurrent or exclusive.
#[allow(clippy::large_enum_variant)] // Each test has only one publisher.
pub(crate) enum Publisher {
    /// For several publishers.
    Concurrent(Publication),
    /// For a single publisher.
    Exclusive(ExclusivePublication),
}

impl Publisher {
    /// Adds a publication.
    ///
    /// # Errors
    /// The driver refused the publication.
    pub(crate) fn add(client: &Client, channel: &str, exclusive: bool) -> Result<Self, String> {
        if exclusive {
            client.add_exclusive_publication(channel, STREAM).wait().map(Self::Exclusive)
        } else {
            client.add_publication(channel, STREAM).wait().map(Self::Concurrent)
        }
        .map_err(|error| error.to_string())
    }

    /// Adds a destination.
    ///
    /// # Errors
    /// The driver refused the destination.
    pub(crate) fn add_destination(&self, channel: &str) -> Result<(), String> {
        match self {
            Self::Concurrent(publication) => publication.add_destination(channel),
            Self::Exclusive(publication) => publication.add_destination(channel),
        }
        .wait()
        .map_err(|error| error.to_string())
    }

    /// Offers one message. If it was not accepted, but can be offered again, returns the cause.
    ///
    /// # Errors
    /// The message can never be sent.
    fn offer(&mut self, message: &[u8]) -> Result<Option<OfferError>, String> {
        let result = match self {
            Self::Concurrent(publication) => publication.offer(message),
            Self::Exclusive(publication) => publication.offer(message),
        };
        match result {
            Ok(_) => Ok(None),
            Err(
                cause @ (OfferError::AdminAction
                | OfferError::BackPressured
                | OfferError::NotConnected),
            ) => Ok(Some(cause)),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(crate) fn session_id(&self) -> SessionId {
        match self {
            Self::Concurrent(publication) => publication.session_id(),
            Self::Exclusive(publication) => publication.session_id(),
        }
    }

    #[must_use]
    pub(crate) fn position(&self) -> Position {
        match self {
            Self::Concurrent(publication) => publication.position(),
            Self::Exclusive(publication) => publication.position(),
        }
    }

    /// Offers the first `count` messages, each until it is accepted. Calls `between` after each
    /// refused offer. Returns the number of offers that met back pressure.
    ///
    /// # Errors
    /// A message can never be sent, or the deadline has passed; or any error of `between`.
    pub(crate) fn offer_all(
        &mut self,
        content: Content,
        count: u64,
        between: impl FnMut() -> Result<(), String>,
    ) -> Result<u64, String> {
        self.offer_range(content, 0..count, between)
    }

    /// Offers the messages with these numbers, each until it is accepted. Calls `between` after
    /// each refused offer. Returns the number of offers that met back pressure.
    ///
    /// # Errors
    /// A message can never be sent, or the deadline has passed; or any error of `between`.
    pub(crate) fn offer_range(
        &mut self,
        content: Content,
        range: std::ops::Range<u64>,
        mut between: impl FnMut() -> Result<(), String>,
    ) -> Result<u64, String> {
        let deadline = Deadline::new();
        let (mut message, mut back_pressured) = (Vec::new(), 0);
        for index in range {
            content.write(index, &mut message);
            while let Some(cause) = self.offer(&message)? {
                back_pressured += u64::from(cause == OfferError::BackPressured);
                between()?;
                deadline.pause(&format!("the publication to accept message {index}"))?;
            }
        }
        Ok(back_pressured)
    }
}

/// A subscription that checks all received messages.
pub(crate) struct Verifier {
    subscription: Subscription,
    assembler: FragmentAssembler,
    checker: Checker,
    /// How long a slow subscriber sleeps after each poll, which reads at most 4 fragments. `None`
    /// for a fast subscriber.
    pause: Option<Nanos>,
    /// The stream's position after the last received fragment.
    position: Option<Position>,
}

impl Verifier {
    /// Adds a subscription.
    ///
    /// # Errors
    /// The driver refused the subscription.
    pub(crate) fn add(client: &Client, channel: &str, content: Content) -> Result<Self, String> {
        Self::add_on(client, channel, STREAM, content)
    }

    /// Adds a subscription on another stream.
    ///
    /// # Errors
    /// The driver refused the subscription.
    pub(crate) fn add_on(
        client: &Client,
        channel: &str,
        stream: StreamId,
        content: Content,
    ) -> Result<Self, String> {
        let subscription = client.add_subscription(channel, stream).wait();
        let subscription = subscription.map_err(|error| error.to_string())?;
        let (assembler, checker) = (FragmentAssembler::new(), Checker::new(content));
        Ok(Self { subscription, assembler, checker, pause: None, position: None })
    }

    /// Adds a destination from which the subscription receives.
    ///
    /// # Errors
    /// The driver refused the destination.
    pub(crate) fn add_destination(&self, channel: &str) -> Result<(), String> {
        self.subscription.add_destination(channel).wait().map_err(|error| error.to_string())
    }

    /// Expects message `first` as the next one, instead of message 0.
    pub(crate) fn expecting_from(mut self, first: u64) -> Self {
        self.checker.next_number = first;
        self
    }

    /// Makes the subscriber slow: it sleeps for `pause` after each poll of at most 4 fragments.
    pub(crate) fn with_pause(mut self, pause: Option<Nanos>) -> Self {
        self.pause = pause;
        self
    }

    /// The stream's position after the last received fragment; `None` before the first.
    pub(crate) const fn position(&self) -> Option<Position> {
        self.position
    }

    /// Number of the next expected message. Unless [`Verifier::expecting_from`] was called, this is
    /// also the number of received messages.
    pub(crate) fn next_number(&self) -> u64 {
        self.checker.next_number
    }

    /// Receives and checks messages; returns the number of received fragments.
    ///
    /// # Errors
    /// A message is wrong.
    pub(crate) fn poll(&mut self) -> Result<usize, String> {
        let Self { subscription, assembler, checker, pause, position } = self;
        let mut result = Ok(());
        let limit = if pause.is_some() { 4 } else { 64 };
        let fragments = subscription.poll(limit, |fragment| {
            *position = Some(fragment.position());
            assembler.on_fragment(fragment, |message| {
                if result.is_ok() {
                    result = checker.check(message.payload());
                }
            });
        });
        if let Some(pause) = *pause {
            os::thread::sleep(pause);
        }
        result.map(|()| fragments)
    }

    /// Waits until all messages with numbers below `count` have been received.
    ///
    /// # Errors
    /// A message is wrong, or the deadline has passed.
    pub(crate) fn expect(&mut self, count: u64) -> Result<(), String> {
        let deadline = Deadline::new();
        while self.checker.next_number < count {
            if self.poll()? == 0 {
                deadline.pause(&format!(
                    "{count} messages: {} have arrived",
                    self.checker.next_number
                ))?;
            }
        }
        Ok(())
    }
}

/// A network that drops the share `loss` of all datagrams that are sent through it.
struct LossyNetwork<N> {
    inner: N,
    loss: f64,
}

impl<N: Network> Network for LossyNetwork<N> {
    fn bind(&self, options: &SocketOptions) -> std::io::Result<Box<dyn Socket>> {
        let inner = self.inner.bind(options)?;
        let rng = Rng::new(u64::from(inner.local_address().port()), "loss");
        Ok(Box::new(LossySocket { inner, loss: self.loss, rng }))
    }

    fn interfaces(&self) -> std::io::Result<Vec<network::Interface>> {
        self.inner.interfaces()
    }

    fn scope_id(&self, interface: &str) -> u32 {
        self.inner.scope_id(interface)
    }

    fn default_buffer_lengths(&self) -> std::io::Result<network::BufferLengths> {
        self.inner.default_buffer_lengths()
    }

    fn wait(&self, span: Nanos) {
        self.inner.wait(span);
    }

    fn has_news(&self) -> bool {
        self.inner.has_news()
    }

    fn wake(&self) {
        self.inner.wake();
    }
}

struct LossySocket {
    inner: Box<dyn Socket>,
    loss: f64,
    rng: Rng,
}

impl Socket for LossySocket {
    fn local_address(&self) -> std::net::SocketAddr {
        self.inner.local_address()
    }

    fn buffer_lengths(&self) -> network::BufferLengths {
        self.inner.buffer_lengths()
    }

    fn receive(
        &mut self,
        limit: usize,
        on: &mut dyn FnMut(network::Datagram<'_>),
    ) -> std::io::Result<usize> {
        self.inner.receive(limit, on)
    }

    /// Dropped datagrams count as accepted, so that the driver does not send them again.
    fn send(&mut self, batch: &[Outgoing<'_>]) -> std::io::Result<usize> {
        let mut accepted = 0;
        for outgoing in batch {
            for datagram in outgoing.datagrams {
                let alone = [Outgoing { to: outgoing.to, datagrams: &[datagram] }];
                if !self.rng.chance(self.loss) && self.inner.send(&alone)? == 0 {
                    return Ok(accepted);
                }
                accepted += 1;
            }
        }
        Ok(accepted)
    }

    fn connect(&mut self, peer: std::net::SocketAddr) -> std::io::Result<()> {
        self.inner.connect(peer)
    }
}
