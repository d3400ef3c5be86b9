//! Publishing, sending, receiving and polling do not allocate in a running stream.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use crate::common::*;
use fixtures::allocations::{CountingAllocator, allocation_count};
use runtime::network::{
    BufferLengths, Datagram, Interface, Network, Outgoing, Socket, SocketOptions,
};
use runtime::{Agent, Nanos, Now};
use wire::control::Request;
use wire::counters::SystemCounter;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Maximum number of datagrams in transit to one port.
const SLOTS: usize = 512;

/// The datagrams in transit to one port, as a ring buffer.
struct Inbox {
    /// Source, length and bytes of each datagram.
    slots: Vec<(SocketAddr, usize, [u8; 1500])>,
    /// Number of datagrams received so far.
    head: usize,
    /// Number of datagrams that were put into `slots` so far.
    tail: usize,
}

/// A network on one host. It loses one of 101 datagrams, so that the test covers NAKs too.
#[derive(Default)]
struct Loopback {
    /// By port.
    inboxes: Mutex<BTreeMap<u16, Arc<Mutex<Inbox>>>>,
    datagram_count: Mutex<u64>,
}

struct LoopbackNetwork(Arc<Loopback>);

struct LoopbackSocket {
    network: Arc<Loopback>,
    local: SocketAddr,
    peer: Option<SocketAddr>,
    inbox: Arc<Mutex<Inbox>>,
}

impl Network for LoopbackNetwork {
    fn bind(&self, options: &SocketOptions) -> io::Result<Box<dyn Socket>> {
        let mut inboxes = self.0.inboxes.lock().unwrap();
        let mut local = options.local;
        local.set_ip([127, 0, 0, 1].into());
        if local.port() == 0 {
            local.set_port(40_000 + u16::try_from(inboxes.len()).unwrap());
        }
        let empty = (local, 0, [0; 1500]);
        let inbox = Arc::new(Mutex::new(Inbox { slots: vec![empty; SLOTS], head: 0, tail: 0 }));
        inboxes.insert(local.port(), Arc::clone(&inbox));
        let network = Arc::clone(&self.0);
        Ok(Box::new(LoopbackSocket { network, local, peer: options.connect, inbox }))
    }

    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        Ok(Vec::new())
    }

    fn default_buffer_lengths(&self) -> io::Result<BufferLengths> {
        Ok(BufferLengths { send: 1 << 20, receive: 1 << 20 })
    }

    fn wait(&self, _span: Nanos) {}
}

impl Socket for LoopbackSocket {
    fn local_address(&self) -> SocketAddr {
        self.local
    }

    fn buffer_lengths(&self) -> BufferLengths {
        BufferLengths { send: 1 << 20, receive: 1 << 20 }
    }

    fn receive(&mut self, limit: usize, on: &mut dyn FnMut(Datagram<'_>)) -> io::Result<usize> {
        let mut inbox = self.inbox.lock().unwrap();
        let mut count = 0;
        while count < limit && inbox.head < inbox.tail {
            let (source, length, bytes) = &inbox.slots[inbox.head % SLOTS];
            on(Datagram { source: *source, bytes: &bytes[..*length], received: None });
            inbox.head += 1;
            count += 1;
        }
        Ok(count)
    }

    fn send(&mut self, batch: &[Outgoing<'_>]) -> io::Result<usize> {
        let mut count = 0;
        for outgoing in batch {
            let to = outgoing.to.or(self.peer).unwrap();
            let inboxes = self.network.inboxes.lock().unwrap();
            let mut datagram_count = self.network.datagram_count.lock().unwrap();
            for datagram in outgoing.datagrams {
                *datagram_count += 1;
                count += 1;
                let Some(inbox) =
                    inboxes.get(&to.port()).filter(|_| !datagram_count.is_multiple_of(101))
                else {
                    continue;
                };
                let mut inbox = inbox.lock().unwrap();
                if inbox.tail - inbox.head < SLOTS {
                    let at = inbox.tail % SLOTS;
                    inbox.slots[at].0 = self.local;
                    inbox.slots[at].1 = datagram.len();
                    inbox.slots[at].2[..datagram.len()].copy_from_slice(datagram);
                    inbox.tail += 1;
                }
            }
        }
        Ok(count)
    }

    fn connect(&mut self, peer: SocketAddr) -> io::Result<()> {
        self.peer = Some(peer);
        Ok(())
    }
}

/// Runs the whole path on one host, over a network that itself does not allocate, through many
/// terms, losses, status messages and timer passes.
#[test]
fn a_running_stream_allocates_nothing_from_publisher_to_subscriber() {
    run_stream("");
}

#[test]
fn an_encrypted_stream_allocates_nothing() {
    run_stream("secret");
}

fn run_stream(secret: &str) {
    const DIRECTORY: &str = "/dev/shm/driver";
    let mut config = Config::small(DIRECTORY);
    config.encryption.secret = runtime::secret::Secret::new(secret);
    let (mut world, hosts) = world(1, 1);
    let process = world.spawn(hosts[0], |_| Vec::new());
    let mut ports = world.ports(process);
    ports.network = Arc::new(LoopbackNetwork(Arc::new(Loopback::default())));
    let start = world.now(hosts[0]);
    let mut agents = coracle_driver::launch(config, &ports, start).unwrap().together();
    let mut client = Client::connect(&mut world, hosts[0], DIRECTORY);
    let mut elapsed = Nanos(0);
    let mut step = |agents: &mut dyn Agent| {
        elapsed = elapsed + Nanos::from_micros(50);
        let mono = start.mono + elapsed;
        let epoch = runtime::EpochNanos(start.epoch.0 + elapsed.0);
        let _work = agents.do_work(Now { mono, epoch }).unwrap();
    };
    let channel = "aeron:udp?endpoint=127.0.0.1:20000|term-length=64k";
    client.send(Request::AddSubscription { stream_id: STREAM, channel });
    client.send(Request::AddPublication { stream_id: STREAM, channel });
    for _ in 0..1_000 {
        step(&mut agents);
        world.run_for(Nanos::from_millis(1));
        client.receive();
    }
    let publication = client.seen.iter().find_map(|event| match event {
        ClientEvent::Publication(ready) => Some(client.open(ready)),
        _ => None,
    });
    let publication = publication.unwrap();
    let subscription = client.seen.iter().find_map(|event| match event {
        ClientEvent::Subscription { id, .. } => Some(*id),
        _ => None,
    });
    let mut image = client.only_image(subscription.unwrap());
    let bytes = [5; 1000];
    let mut fragments = 0;
    let mut round = |agents: &mut dyn Agent, count: usize| {
        for _ in 0..count {
            for _ in 0..10 {
                let _refused_sometimes = publication.offer(&bytes);
            }
            step(agents);
            fragments += image.skip();
        }
        std::mem::take(&mut fragments)
    };
    // Lets queues, scratch buffers and the loss report grow to their final sizes.
    round(&mut agents, 5_000);
    let before = allocation_count();
    let fragments = round(&mut agents, 50_000);
    // Once a second the driver checks that its files still exist, with up to three allocations for
    // path names. The 50,000 steps take 2.5 s, so there are at most three checks.
    let (allocated, checks) = (allocation_count() - before, 3);
    assert!(allocated <= 3 * checks, "{allocated} allocations for {fragments} fragments");
    assert!(fragments > 10_000);
    assert!(client.system(SystemCounter::RetransmitsSent) > 20);
}
