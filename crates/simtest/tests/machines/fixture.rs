//! Simulated machines with the addresses `10.0.0.N`, and a host for clients. Tests name a machine
//! by its `N`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use client::Client;
use cluster::counters::Gauge;
use cluster_client::{ClusterClient, EgressEvent, FixedCredentials};
use memory::buffer::AtomicBuffer;
use memory::error_log::read_errors;
use node::{Config, EchoService, Members, Settings, echo};
use runtime::{Agent, Halt, Nanos, Now, Ports};
use sim::{HostId, ProcessId, World};
use testkit::simulated::{client_config, connect_in_new_process, start_driver};
use wire::cluster::mark::{ERROR_LOG_OFFSET, MARK_FILE_NAME};
use wire::counters::CounterTypeId;

pub(crate) const STEP: Nanos = Nanos::from_millis(5);
const CLIENT_DRIVER: &str = "/dev/shm/clients";

pub(crate) struct Machine {
    pub(crate) host: HostId,
    process: ProcessId,
    /// A client of the machine's driver, which reads the counters.
    observer: Option<Client>,
}

pub(crate) struct Fixture {
    pub(crate) world: World,
    pub(crate) machines: BTreeMap<u8, Machine>,
    /// The secret of the machines that start from now on, and of clients. Empty for none.
    pub(crate) secret: &'static str,
    /// Properties of the machines that start from now on.
    pub(crate) properties: Vec<(&'static str, &'static str)>,
    clients: HostId,
    /// How many messages were answered.
    pub(crate) answered: i64,
}

/// The hosts of members 0, 1, ...
pub(crate) fn hosts(machines: &[u8]) -> Vec<String> {
    machines.iter().map(|number| format!("10.0.0.{number}")).collect()
}

impl Fixture {
    pub(crate) fn new(seed: u64) -> Self {
        let mut world = World::new(seed);
        let clients = world.add_host("clients", &[IpAddr::from([10, 0, 0, 100])]);
        let mut config = driver::Config::small(CLIENT_DRIVER);
        config.terms.term_length = 64 << 10;
        start_driver(&mut world, clients, config);
        let (machines, properties) = (BTreeMap::new(), Vec::new());
        Self { world, machines, secret: "", properties, clients, answered: 0 }
    }

    /// Starts a cluster on these machines, and sends it a message.
    pub(crate) fn with_cluster(mut self, list: &[u8]) -> Self {
        list.iter().for_each(|&number| self.start(number, list));
        self.echo(list);
        self
    }

    pub(crate) fn config(&self, member_id: usize, hosts: Vec<String>, replace: bool) -> Config {
        let mut properties = self.properties.clone();
        properties.extend(replace.then_some(("coracle.cluster.replace", "true")));
        if !self.secret.is_empty() {
            let files = ["coracle.archive.secret.file", "coracle.cluster.secret.file"];
            properties.extend(files.map(|name| (name, "/secret")));
        }
        let members = Members::Hosts { hosts, base_port: 20_000 };
        let settings = Settings {
            term_length: Some(64 << 10),
            aeron_directory: Some("/dev/shm/node".into()),
            properties: properties.iter().map(|&(name, text)| (name.into(), text.into())).collect(),
            ..Settings::new("/node", i32::try_from(member_id).unwrap(), members)
        };
        let mut config = settings.config().unwrap();
        config.driver.buffers = driver::Config::small("").buffers;
        config.driver.buffers.counters_values_length = 128 << 10;
        config.read_secrets(&|_, _| Ok(self.secret.into())).unwrap();
        config
    }

    /// Starts a node whose configuration lists these machines.
    pub(crate) fn start(&mut self, number: u8, list: &[u8]) {
        self.start_node(number, self.config(index_of(number, list), hosts(list), false));
    }

    /// Like [`Self::start`], with the option that replaces a member's machine.
    pub(crate) fn replace(&mut self, number: u8, list: &[u8]) {
        self.start_node(number, self.config(index_of(number, list), hosts(list), true));
    }

    pub(crate) fn start_node(&mut self, number: u8, config: Config) {
        self.spawn(number, |ports, now| {
            let services = vec![Box::new(EchoService::default()) as _];
            let authenticator = config.cluster_access.authenticator();
            Box::new(node::launch(config, services, authenticator, ports, now).unwrap().together())
        });
    }

    /// Starts a process on a machine, after killing the machine's previous process. The agent that
    /// `launch` returns must include a driver.
    pub(crate) fn spawn(&mut self, number: u8, launch: impl FnOnce(&Ports, Now) -> Box<dyn Agent>) {
        let host = match self.machines.get(&number) {
            Some(machine) => {
                self.world.kill(machine.process);
                machine.host
            }
            None => self.world.add_host(&format!("m{number}"), &[IpAddr::from([10, 0, 0, number])]),
        };
        let now = self.world.now(host);
        let process = self.world.spawn(host, |ports| vec![launch(ports, now)]);
        let config = client_config("/dev/shm/node");
        let observer = Some(connect_in_new_process(&mut self.world, host, config).1);
        self.machines.insert(number, Machine { host, process, observer });
    }

    pub(crate) fn cut_power(&mut self, number: u8) {
        let machine = self.machines.get_mut(&number).unwrap();
        machine.observer = None;
        self.world.power_cut(machine.host);
    }

    /// Runs until the condition is true, at most for this time. Returns whether it is true.
    pub(crate) fn within(
        &mut self,
        millis: i64,
        mut condition: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        let end = self.world.elapsed() + Nanos::from_millis(millis);
        while self.world.elapsed() < end {
            for machine in self.machines.values_mut() {
                let now = self.world.now(machine.host);
                machine.observer.take_if(|observer| observer.do_work(now).is_err());
            }
            self.world.run_for(STEP);
            if condition(self) {
                return true;
            }
        }
        false
    }

    pub(crate) fn run(&mut self, millis: i64) {
        self.within(millis, |_| false);
    }

    #[track_caller]
    pub(crate) fn until(&mut self, what: &str, condition: impl FnMut(&mut Self) -> bool) {
        let is_true = self.within(40_000, condition);
        assert!(is_true, "seed {}: waited for {what}\n{}", self.world.seed(), self.describe());
    }

    fn describe(&mut self) -> String {
        let numbers: Vec<u8> = self.machines.keys().copied().collect();
        let describe = |number| {
            let (echoes, end) = (self.echoes(number), self.failure(number));
            format!("machine {number}: {echoes:?} echoes, {end:?}\n{}", self.errors(number))
        };
        numbers.into_iter().map(describe).collect()
    }

    pub(crate) fn counter(&self, number: u8, type_id: CounterTypeId) -> Option<i64> {
        let mut records = self.machines[&number].observer.as_ref()?.counters().records();
        records.find(|record| record.type_id == type_id).map(|record| record.value)
    }

    /// How many messages the service of a machine has executed.
    pub(crate) fn echoes(&self, number: u8) -> Option<i64> {
        self.counter(number, CounterTypeId(echo::GAUGE_TYPE))
    }

    pub(crate) fn leader(&mut self, among: &[u8]) -> u8 {
        // Only a leader in service has the value 1 in its control toggle.
        let leads =
            |it: &Self, number| it.counter(number, Gauge::ControlToggle.type_id()) == Some(1);
        self.until("a leader", |it| among.iter().any(|&number| leads(it, number)));
        among.iter().copied().find(|&number| leads(self, number)).unwrap()
    }

    pub(crate) fn request_snapshot(&self, leader: u8) {
        let counters = self.machines[&leader].observer.as_ref().unwrap().counters();
        let toggle = counters.records().find(|it| it.type_id == Gauge::ControlToggle.type_id());
        assert!(counters.writer_unchecked(toggle.unwrap().id).unwrap().replace(1, 4));
    }

    /// The error with which the process of a machine has ended.
    pub(crate) fn failure(&self, number: u8) -> Option<String> {
        match self.world.halts(self.machines[&number].process).pop()?.1 {
            Halt::Failed(cause) => Some(cause),
            Halt::Terminated => None,
        }
    }

    pub(crate) fn ports(&mut self, number: u8) -> Ports {
        let process = self.world.spawn_observer(self.machines[&number].host);
        self.world.ports(process)
    }

    /// The error log of a machine's consensus module.
    pub(crate) fn errors(&mut self, number: u8) -> String {
        let path = Path::new("/node/cluster").join(MARK_FILE_NAME);
        let Ok(mapping) = self.ports(number).files.map(&path) else { return String::new() };
        let buffer = AtomicBuffer::new(mapping.region().clone());
        let errors = buffer.slice(ERROR_LOG_OFFSET, buffer.length() - ERROR_LOG_OFFSET);
        read_errors(&errors).map(|error| error.text + "\n").collect()
    }

    /// Begins to connect a client that knows these machines as members 0, 1, ...
    pub(crate) fn client(&mut self, list: &[u8]) -> ClusterClient {
        let endpoint = |(id, host)| format!("{id}={host}:{}", 20_002 + 100 * id);
        let endpoints: Vec<String> = hosts(list).iter().enumerate().map(endpoint).collect();
        let config = cluster_client::Config {
            ingress_endpoints: endpoints.join(","),
            egress_channel: "aeron:udp?endpoint=10.0.0.100:0".to_string(),
            ..cluster_client::Config::default()
        };
        let transport = client_config(CLIENT_DRIVER);
        let transport = connect_in_new_process(&mut self.world, self.clients, transport).1;
        let credentials = Box::new(FixedCredentials(self.secret.into()));
        ClusterClient::connect(config, credentials, transport, self.world.now(self.clients))
    }

    /// Sends a message, and waits for its echo. Returns false if none arrives within 5 s.
    pub(crate) fn send(&mut self, client: &mut ClusterClient, message: &[u8]) -> bool {
        let (mut is_sent, mut is_answered) = (false, false);
        self.within(5_000, |it| {
            let now = it.world.now(it.clients);
            let has_failed = client.do_work(now).is_err();
            is_sent = is_sent || client.is_connected() && client.offer(message).is_ok();
            client
                .poll(10, now, |event| is_answered |= matches!(event, EgressEvent::Message { .. }));
            it.world.wake(it.clients);
            is_answered || has_failed
        });
        self.answered += i64::from(is_answered);
        is_answered
    }

    /// Sends messages in new sessions until one is answered.
    #[track_caller]
    pub(crate) fn echo(&mut self, list: &[u8]) {
        self.until("an answer", |it| {
            let mut client = it.client(list);
            it.send(&mut client, b"hello")
        });
    }

    /// Waits until these machines have executed the same messages, including all answered ones.
    #[track_caller]
    pub(crate) fn await_equal_services(&mut self, machines: &[u8]) {
        self.until("equal services", |it| {
            let first = it.echoes(machines[0]);
            first >= Some(it.answered) && machines.iter().all(|&number| it.echoes(number) == first)
        });
    }
}

fn index_of(number: u8, list: &[u8]) -> usize {
    list.iter().position(|&it| it == number).unwrap()
}
