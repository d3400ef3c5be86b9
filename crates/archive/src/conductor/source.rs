//! The subscriptions of the control streams, on which requests arrive.

use std::collections::BTreeMap;

use client::{CorrelationId, Image, ImageAssembler, ImageEvent, Subscription};
use runtime::identity::Identity;
use wire::archive::request::AuthConnectRequest;
use wire::message::{Message, MessageHeader};
use wire::position::Position;

/// Maximum number of fragments read from one control stream in one pass.
const FRAGMENT_LIMIT: usize = 10;

/// A request before it is decoded.
pub(crate) struct RawRequest {
    /// The image on which the request arrived. All requests of a session arrive on the same image,
    /// except replay requests with a token.
    pub(crate) image: CorrelationId,
    /// Source identity and session id, for counter labels; only set for connect requests.
    pub(crate) description: String,
    pub(crate) key: Option<Identity>,
    pub(crate) bytes: Vec<u8>,
}

impl RawRequest {
    fn is_connect(&self) -> bool {
        MessageHeader::decode(&self.bytes)
            .is_ok_and(|header| header.template_id == AuthConnectRequest::TEMPLATE_ID)
    }
}

/// The subscription of one control stream.
pub(crate) struct RequestSource {
    subscription: Subscription,
    assemblers: BTreeMap<CorrelationId, ImageAssembler>,
    /// Index of the image to poll first, so that a busy client cannot block the others.
    next_image: usize,
}

impl RequestSource {
    pub(crate) const fn new(subscription: Subscription) -> Self {
        Self { subscription, assemblers: BTreeMap::new(), next_image: 0 }
    }

    /// Appends new requests to `inbound`, and images that have closed to `closed_images`.
    pub(crate) fn poll(
        &mut self,
        inbound: &mut Vec<RawRequest>,
        closed_images: &mut Vec<CorrelationId>,
    ) {
        let assemblers = &mut self.assemblers;
        self.subscription.poll_image_events(|event| {
            if let ImageEvent::Unavailable(image) = event {
                assemblers.remove(&image.correlation_id());
                closed_images.push(image.correlation_id());
            }
        });
        let count = self.subscription.image_count();
        let start = if self.next_image < count { self.next_image } else { 0 };
        let mut remaining = FRAGMENT_LIMIT;
        // Polls each image once, beginning with `next_image`.
        for (skipped, taken) in [(start, count - start), (0, start)] {
            let images = self.subscription.images_mut().enumerate().skip(skipped).take(taken);
            for (index, image) in images {
                let assembler = assemblers.entry(image.correlation_id()).or_default();
                remaining -= poll_image(image, assembler, remaining, inbound);
                if remaining == 0 {
                    self.next_image = index + 1;
                    return;
                }
            }
        }
    }

    /// The position of an image, if it belongs to this stream.
    pub(crate) fn position_of(&self, image: CorrelationId) -> Option<Position> {
        let mut images = self.subscription.images();
        images.find(|it| it.correlation_id() == image).map(|it| it.position())
    }
}

/// Appends the requests of one image to `inbound`. Returns the number of fragments read.
fn poll_image(
    image: &mut Image,
    assembler: &mut ImageAssembler,
    limit: usize,
    inbound: &mut Vec<RawRequest>,
) -> usize {
    let (id, first) = (image.correlation_id(), inbound.len());
    let count = image.poll(limit, |fragment| {
        assembler.on_fragment(fragment, |message| {
            let bytes = message.payload().to_vec();
            inbound.push(RawRequest { image: id, description: String::new(), key: None, bytes });
        });
    });
    inbound[first..].iter_mut().for_each(|request| request.key = image.sender().cloned());
    for request in inbound[first..].iter_mut().filter(|request| request.is_connect()) {
        let (source, session_id) = (image.source_identity(), image.session_id().0);
        request.description = format!("sourceIdentity={source} sessionId={session_id}");
    }
    count
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use client::{Client, ExclusivePublication, Pending};
    use sim::{HostId, World};
    use wire::position::StreamId;
    use wire::time::Nanos;

    use super::*;

    const CHANNEL: &str = "aeron:ipc?term-length=64k";
    const STREAM: StreamId = StreamId(10);

    /// A driver, and a client whose publications take the place of an archive's clients.
    struct Fixture {
        world: World,
        host: HostId,
        client: Client,
    }

    impl Fixture {
        fn new() -> Self {
            let mut world = World::new(1);
            let host = world.add_host("a", &[]);
            let (aeron, now) = (Path::new("/dev/shm/aeron"), world.now(host));
            world.spawn(host, |ports| {
                let agents = driver::launch(driver::Config::at(aeron), ports, now).unwrap();
                vec![agents.conductor, agents.sender, agents.receiver]
            });
            let process = world.spawn(host, |_| Vec::new());
            let config = client::Config { directory: aeron.into(), ..client::Config::default() };
            let mut connecting = Client::connect(config, &world.ports(process), now);
            let client = loop {
                world.run_for(Nanos::from_millis(1));
                if let Some(client) = connecting.poll(world.now(host)).unwrap() {
                    break client;
                }
            };
            Self { world, host, client }
        }

        fn wait<T>(&mut self, mut pending: Pending<T>) -> T {
            for _ in 0..1_000 {
                self.world.run_for(Nanos::from_millis(1));
                let _ = self.client.do_work(self.world.now(self.host)).unwrap();
                if let Some(value) = pending.poll().unwrap() {
                    return value;
                }
            }
            panic!("no response from the driver");
        }

        fn publish(&mut self) -> ExclusivePublication {
            let pending = self.client.add_exclusive_publication(CHANNEL, STREAM);
            self.wait(pending)
        }
    }

    #[test]
    fn a_busy_client_does_not_block_the_requests_of_newer_ones() {
        let mut fixture = Fixture::new();
        let subscription = fixture.client.add_subscription(CHANNEL, STREAM);
        let mut source = RequestSource::new(fixture.wait(subscription));
        let (mut busy, mut newer) = (fixture.publish(), fixture.publish());
        let (mut inbound, mut closed_images) = (Vec::new(), Vec::new());
        newer.offer(b"newer").unwrap();
        for _ in 0..2 {
            for _ in 0..FRAGMENT_LIMIT {
                busy.offer(b"busy").unwrap();
            }
            source.poll(&mut inbound, &mut closed_images);
        }
        // The first pass reads only the busy client. The second pass begins with the newer one.
        assert_eq!(inbound.len(), 2 * FRAGMENT_LIMIT);
        assert_eq!(inbound.iter().filter(|request| request.bytes == b"newer").count(), 1);
    }
}
