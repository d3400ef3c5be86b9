//! Traders and subscribers of the typed exchange, with the default connection and under faults.

#![allow(clippy::unwrap_used)]

use std::net::IpAddr;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use cluster::authentication::AcceptAll;
use cluster_service::ClusteredService;
use connection::agent::{ConnectionAgent, Failure, Host};
use connection::{ConnectOptions, ConnectionError, ConnectionStatus, SubscribeOptions, TableCopy};
use coracle::typed::{Client, ClientError, Pending, Refusal, Subscription, Typed};
use driver::config::Encryption;
use exchange::{Answer, Command, Depth, Event, Exchange, Order, Side};
use node::{Members, Settings};
use runtime::active_clock::{ActiveClock, ActiveClockAgent};
use runtime::random::Rng;
use runtime::{Agent as _, Nanos, Now, Ports};
use sim::{HostId, LinkFaults, ProcessId, World};

pub(crate) const DRIVER: &str = "/dev/shm/aeron";
const GROUP: &str = "239.1.1.1:40456";
const TOPICS: [&str; 2] = ["book/1", "book/2"];
const TIMEOUT: Duration = Duration::from_secs(1);
const STEP: Nanos = Nanos::from_millis(2);

pub(crate) struct ClientHost;

impl Host for ClientHost {
    fn find_driver(&mut self, _: &Ports, _: Now) -> Result<PathBuf, Failure> {
        Ok(DRIVER.into())
    }

    fn local_endpoint(&self) -> Result<String, String> {
        Ok("10.0.0.4:0".into())
    }
}

struct Process {
    agent: ConnectionAgent<ClientHost>,
    client: Client<Exchange>,
    is_paused: bool,
    pending: Vec<Pending<Exchange>>,
    errors: Vec<ClientError>,
    has_ended: bool,
}

/// Follows the first topic.
struct Subscriber {
    events: Subscription<Exchange>,
    depth: Depth,
    count: u64,
}

struct Market {
    world: World,
    rng: Rng,
    hosts: [HostId; 4],
    members: [ProcessId; 3],
    /// The traders, and then the connection of the subscribers.
    processes: Vec<Process>,
    subscribers: Vec<Subscriber>,
    is_trading: bool,
    last_id: u64,
}

pub(crate) fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Three hosts for members, and one with a driver for the clients.
pub(crate) fn add_hosts(world: &mut World) -> [HostId; 4] {
    let hosts =
        [1, 2, 3, 4].map(|it| world.add_host(&format!("h{it}"), &[IpAddr::from([10, 0, 0, it])]));
    let (mut config, now) = (driver::Config::default(), world.now(hosts[3]));
    (config.directory.path, config.encryption.mode) = (DRIVER.into(), Some(Encryption::Off));
    world.spawn(hosts[3], |ports| {
        vec![Box::new(driver::launch(config, ports, now).unwrap().together())]
    });
    hosts
}

pub(crate) fn start_member<S: ClusteredService + Default + 'static>(
    world: &mut World,
    host: HostId,
    id: usize,
) -> ProcessId {
    let hosts = (1..=3).map(|it| format!("10.0.0.{it}")).collect();
    let mut settings =
        Settings::new("/node", id as i32, Members::Hosts { hosts, base_port: 9_000 });
    (settings.aeron_directory, settings.term_length) = (Some(DRIVER.into()), Some(1 << 20));
    let (mut config, now) = (settings.config().unwrap(), world.now(host));
    config.driver.encryption.mode = Some(Encryption::Off);
    config.cluster.set("aeron.cluster.clock", "ns").unwrap();
    config.services[0].set("coracle.feed.multicast", GROUP).unwrap();
    let services = vec![Box::<S>::default() as _];
    let launch = |ports: &Ports| node::launch(config, services, Box::new(AcceptAll), ports, now);
    // Lets the node outlast a long pause, as on a real host.
    let clock = Arc::new(ActiveClock::new(Nanos::from_millis(100), now));
    world.spawn(host, |ports| {
        let node = Box::new(launch(ports).unwrap().together());
        vec![Box::new(ActiveClockAgent::new(node, clock))]
    })
}

impl Market {
    /// Each trader has the timeout with its index, if any.
    fn new(seed: u64, timeouts: &[Option<Duration>]) -> Self {
        let mut world = World::new(seed);
        let hosts = add_hosts(&mut world);
        let members =
            [0, 1, 2].map(|id| start_member::<Typed<Exchange>>(&mut world, hosts[id], id));
        world.run_for(Nanos::from_secs(5));
        let options = ConnectOptions::new().connect_timeout(Duration::MAX).term_length(1 << 20);
        let traders = timeouts
            .iter()
            .map(|it| it.iter().fold(options.clone(), |all, it| all.disconnect_after(*it)));
        let processes = traders.chain([options.clone().read_only(true)]).map(|options| {
            let process = world.spawn(hosts[3], |_| Vec::new());
            let (list, ports, now) =
                ("10.0.0.1,10.0.0.2,10.0.0.3", world.ports(process), world.now(hosts[3]));
            let (agent, connection) =
                ConnectionAgent::connect(list, options, ClientHost, &ports, now).unwrap();
            let (pending, errors) = Default::default();
            Process {
                agent,
                client: connection.into(),
                is_paused: false,
                pending,
                errors,
                has_ended: false,
            }
        });
        let (processes, rng, subscribers) =
            (processes.collect(), Rng::new(seed, "market"), Vec::new());
        let mut this = Self {
            world,
            rng,
            hosts,
            members,
            processes,
            subscribers,
            is_trading: false,
            last_id: 0,
        };
        this.run_for(1_000);
        for options in [
            SubscribeOptions::topics(&TOPICS[..1]),
            SubscribeOptions::topics(&TOPICS[..1]).multicast(GROUP),
        ] {
            let reader = this.reader();
            let events = this.wait(reader.subscribe_async(options)).unwrap();
            this.subscribers.push(Subscriber { events, depth: Depth::default(), count: 0 });
        }
        this.is_trading = true;
        this
    }

    fn reader(&self) -> Client<Exchange> {
        self.processes.last().unwrap().client.clone()
    }

    fn step(&mut self) {
        let traders = self.processes.len() - 1;
        for (firm, process) in self.processes.iter_mut().enumerate().filter(|it| !it.1.is_paused) {
            if self.is_trading
                && firm < traders
                && process.pending.len() < 16
                && self.rng.chance(0.03)
            {
                self.last_id += 1;
                let side = if self.rng.chance(0.5) { Side::Buy } else { Side::Sell };
                let (instrument, price) =
                    (1 + self.rng.below(2) as u16, self.rng.below(20).cast_signed());
                let price = price + if side == Side::Buy { 85 } else { 95 };
                let (id, amount) = (self.last_id, 1 + self.rng.below(9).cast_signed());
                process.start(&Command::Place(Order {
                    id,
                    firm: firm as u32,
                    instrument,
                    side,
                    price,
                    amount,
                }));
            }
            process.step(self.world.now(self.hosts[3]));
        }
        for Subscriber { events, depth, count } in &mut self.subscribers {
            while let Poll::Ready(events) = poll_once(events.next_async()) {
                for event in events.unwrap() {
                    *count += 1;
                    assert_eq!((&event.topic[..], event.topic_number), (TOPICS[0], *count));
                    assert!(depth.apply(event.payload), "{event:?}");
                }
            }
        }
        self.world.wake(self.hosts[3]);
        self.world.run_for(STEP);
    }

    fn run_for(&mut self, millis: i64) {
        (0..millis / STEP.as_millis()).for_each(|_| self.step());
    }

    fn wait<T>(&mut self, future: impl Future<Output = T>) -> T {
        let (mut future, deadline) = (pin!(future), self.world.elapsed() + Nanos::from_secs(60));
        loop {
            assert!(self.world.elapsed() < deadline, "seed {}: no result", self.world.seed());
            match poll_once(&mut future) {
                Poll::Ready(result) => return result,
                Poll::Pending => self.step(),
            }
        }
    }

    fn leader(&mut self) -> usize {
        let connection = self.processes[0].client.connection().clone();
        self.wait(std::future::poll_fn(|_| match connection.status() {
            ConnectionStatus::Connected { leader_member_id, .. } => {
                Poll::Ready(leader_member_id as usize)
            }
            ConnectionStatus::Closed => panic!("a live trader has been disconnected"),
            _ => Poll::Pending,
        }))
    }

    fn restart(&mut self, members: &[usize], down_ms: i64) {
        members.iter().for_each(|it| self.world.kill(self.members[*it]));
        self.run_for(down_ms);
        for &id in members {
            self.members[id] = start_member::<Typed<Exchange>>(&mut self.world, self.hosts[id], id);
        }
    }

    /// Stops the trading, and compares the subscribers with a copy. Returns the resting orders.
    fn settle(&mut self) -> usize {
        self.is_trading = false;
        self.world.restore_links();
        let clients: Vec<_> = self
            .processes
            .iter()
            .filter(|it| !it.is_paused && !it.has_ended)
            .map(|it| it.client.clone())
            .collect();
        clients.iter().for_each(|it| self.wait(it.connection().flush_async()).unwrap());
        let (reader, mut copy) = (self.reader(), TableCopy::of_topics(&TOPICS[..1]));
        let mut depth = Depth::default();
        while let Some(rows) = self.wait(reader.read_copy_async(&mut copy)).unwrap() {
            depth.0.extend(rows.into_iter().map(|(number, quote): (u64, _)| (number, quote)));
        }
        self.run_for(2_000);
        for Subscriber { depth: own, count, .. } in &self.subscribers {
            assert!(*own == depth && *count > 0, "seed {}: {count} events", self.world.seed());
        }
        self.wait(reader.query_async(&())).unwrap().resting
    }

    /// The number of an order that no other trades with, on the topic of the subscribers.
    fn place_far_order(&mut self, trader: usize) -> u64 {
        let order = Order {
            id: 0,
            firm: trader as u32,
            instrument: 1,
            side: Side::Buy,
            price: 1 + trader as i64,
            amount: 1,
        };
        let client = self.processes[trader].client.clone();
        let answer = self.wait(client.execute_async(&Command::Place(order))).unwrap();
        assert_eq!(answer, Answer::Done { open: 1, trades: 0, volume: 0 });
        self.run_for(200);
        *self.subscribers[0].depth.0.iter().find(|it| it.1.price == order.price).unwrap().0
    }

    /// How many milliseconds pass until the first subscriber sees that order removed.
    fn time_to_cancel(&mut self, number: u64) -> i64 {
        let began = self.world.elapsed();
        while self.subscribers[0].depth.0.contains_key(&number) {
            assert!(self.world.elapsed() - began < Nanos::from_secs(30), "the order stays");
            self.step();
        }
        (self.world.elapsed() - began).as_millis()
    }
}

impl Process {
    fn start(&mut self, command: &Command) {
        match poll_once(self.client.start_async(command)) {
            Poll::Ready(Ok(pending)) => self.pending.push(pending),
            Poll::Ready(Err(error)) => self.errors.push(error),
            Poll::Pending => {}
        }
    }

    fn step(&mut self, now: Now) {
        self.has_ended = self.has_ended || self.agent.do_work(now).is_err();
        self.pending.retain_mut(|it| match it.try_wait() {
            Ok(answer) => answer.is_none(),
            Err(error) => {
                self.errors.push(error);
                false
            }
        });
    }
}

pub(crate) fn seeds() -> std::ops::RangeInclusive<u64> {
    1..=std::env::var("CORACLE_SEEDS").map_or(2, |it| it.parse().unwrap())
}

#[test]
fn no_fault_of_the_cluster_disconnects_a_live_trader_or_costs_a_subscriber_an_event() {
    for seed in seeds() {
        let mut market = Market::new(seed, &[Some(TIMEOUT), None]);
        let orders = [0, 1].map(|trader| market.place_far_order(trader));
        market.world.set_links(LinkFaults {
            loss: 0.02,
            duplicate: 0.01,
            reorder: 0.02,
            ..Default::default()
        });
        for round in 0..5 {
            let (leader, millis) = (market.leader(), 100 + market.rng.below(4_000).cast_signed());
            match (round + seed) % 5 {
                0 => market.restart(&[(leader + 1) % 3], millis),
                1 => market.restart(&[0, 1, 2], 4 * millis),
                2 => market
                    .members
                    .into_iter()
                    .for_each(|it| market.world.pause(it, Nanos::from_millis(4 * millis))),
                3 => market.world.pause(market.members[leader], Nanos::from_millis(millis)),
                _ => market.restart(&[leader], millis),
            }
            market.run_for(4 * millis + 3_000);
        }
        market.run_for(12_000);
        market.settle();
        assert!(market.processes.iter().all(|it| it.errors.is_empty()), "seed {seed}");
        assert!(
            orders.iter().all(|it| market.subscribers[0].depth.0.contains_key(it)),
            "seed {seed}"
        );
        let Subscriber { events, count, .. } = &market.subscribers[1];
        assert!(
            events.filled_count() < count / 2,
            "seed {seed}: {} of {count}",
            events.filled_count()
        );
    }
}

#[test]
fn a_silent_trader_loses_its_orders_in_time_and_stays_disconnected() {
    for (timeout, range) in [(Some(TIMEOUT), 700..2_000), (None, 8_000..12_000)] {
        let mut market = Market::new(1, &[Some(TIMEOUT), timeout]);
        market.run_for(10_000);
        let order = market.place_far_order(1);
        market.processes[1].is_paused = true;
        let millis = market.time_to_cancel(order);
        assert!(range.contains(&millis), "{timeout:?}: {millis} ms");
        let late = Order { id: 0, firm: 1, instrument: 1, side: Side::Buy, price: 2, amount: 1 };
        market.processes[1].start(&Command::Place(late));
        market.processes[1].is_paused = false;
        market.run_for(10_000);
        market.settle();
        let Process { errors, has_ended, .. } = &market.processes[1];
        let told = [Refusal::Disconnected.into(), ConnectionError::Disconnected.into()];
        assert!(
            *has_ended && !errors.is_empty() && errors.iter().all(|it| told.contains(it)),
            "{errors:?}"
        );
        assert!(market.subscribers[0].depth.0.values().all(|it| it.price != 2));
    }
}

#[test]
fn a_trader_that_closes_loses_its_orders_at_once() {
    let mut market = Market::new(1, &[None]);
    let order = market.place_far_order(0);
    market.is_trading = false;
    market.processes[0].client.connection().abort();
    assert!(market.time_to_cancel(order) < 100);
    market.run_for(1_000);
    assert!(market.processes[0].has_ended);
    assert_eq!(market.settle(), 0);
}

#[test]
fn a_subscriber_of_fills_that_was_away_gets_all_of_its_firms_and_no_others() {
    let mut market = Market::new(1, &[None, None, None]);
    market.run_for(5_000);
    market.settle();
    let (reader, options) =
        (market.reader(), SubscribeOptions::topics(["firm/0", "firm/1", "firm/2"]));
    let trades = market.wait(reader.query_async(&())).unwrap().totals.trades;
    let refused =
        market.wait(reader.subscribe_async(options.clone().multicast(GROUP))).unwrap_err();
    assert!(refused.to_string().contains("only public topics"), "{refused}");
    let mut fills =
        market.wait(reader.subscribe_async(options.after(coracle::FeedPlace::OLDEST))).unwrap();
    let mut count = 0;
    while count < 2 * trades {
        let events = market.wait(fills.next_async()).unwrap();
        assert!(events.iter().all(|it| matches!(it.payload, Event::Fill { .. })));
        count += events.len() as u64;
    }
    assert!(trades > 0 && count == 2 * trades);
}
