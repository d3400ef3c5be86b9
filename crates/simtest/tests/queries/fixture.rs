//! A cluster in a simulated world, with a host for clients.

use std::net::IpAddr;

use archive_client::Secret;
use client::Client;
use cluster_client::{
    ClusterClient, ExactlyOnce, ExactlyOnceOptions, FixedCredentials, NoCredentials, QueryClient,
    QueryFailure, QueryOptions,
};
use node::{Members, Settings};
use runtime::{Nanos, Now};
use sim::{HostId, ProcessId, World};
use testkit::simulated::{client_config, connect_in_new_process};

use crate::service::Counter;

const CLIENT_DRIVER: &str = "/dev/shm/driver";

#[derive(Clone, Default)]
pub(crate) struct Setup {
    pub(crate) size: usize,
    pub(crate) secret: &'static str,
    /// Members whose service answers no queries.
    pub(crate) without_queries: Vec<usize>,
    /// The injected bug: leaders grant read positions without confirming that they still lead.
    pub(crate) skips_confirmation: bool,
}

pub(crate) struct Member {
    pub(crate) host: HostId,
    pub(crate) process: ProcessId,
    /// Part of the name of the node's directory, so that a new number gives an empty directory.
    pub(crate) disk: usize,
}

pub(crate) struct Fixture {
    pub(crate) world: World,
    pub(crate) members: Vec<Member>,
    setup: Setup,
    client_host: HostId,
    client_count: i64,
}

fn address(member: usize) -> String {
    format!("10.0.0.{}", member + 1)
}

impl Fixture {
    pub(crate) fn new(seed: u64, setup: Setup) -> Self {
        let mut world = World::new(seed);
        let client_host = world.add_host("clients", &[IpAddr::from([10, 0, 1, 1])]);
        let now = world.now(client_host);
        world.spawn(client_host, |ports| {
            let mut config = driver::Config::at(CLIENT_DRIVER);
            config.terms.term_length = 64 << 10;
            vec![Box::new(driver::launch(config, ports, now).unwrap().together())]
        });
        let mut fixture = Self { world, members: Vec::new(), setup, client_host, client_count: 0 };
        for id in 0..fixture.setup.size {
            let host =
                fixture.world.add_host(&format!("node{id}"), &[address(id).parse().unwrap()]);
            let process = fixture.start_node(id, host, 0);
            fixture.members.push(Member { host, process, disk: 0 });
        }
        fixture
    }

    fn node_config(&self, id: usize, disk: usize) -> node::Config {
        let hosts = (0..self.setup.size).map(address).collect();
        let members = Members::Hosts { hosts, base_port: 20_000 };
        let mut settings = Settings::new(format!("/node{disk}"), id.try_into().unwrap(), members);
        settings.term_length = Some(64 << 10);
        let mut config = settings.config().unwrap();
        config.cluster_access.secret = Secret::new(self.setup.secret);
        config.cluster.rules.confirm_leadership_for_reads = !self.setup.skips_confirmation;
        config
    }

    fn start_node(&mut self, id: usize, host: HostId, disk: usize) -> ProcessId {
        let (config, now) = (self.node_config(id, disk), self.world.now(host));
        let mut service = Box::<Counter>::default();
        service.is_without_queries = self.setup.without_queries.contains(&id);
        self.world.spawn(host, |ports| {
            let authenticator = config.cluster_access.authenticator();
            let agents = node::launch(config, vec![service], authenticator, ports, now);
            vec![Box::new(agents.unwrap().together())]
        })
    }

    /// Restarts a member whose process was killed.
    pub(crate) fn restart(&mut self, id: usize) {
        let Member { host, disk, .. } = self.members[id];
        self.members[id].process = self.start_node(id, host, disk);
    }

    /// A client of a member's driver, for its counters.
    pub(crate) fn observer(&mut self, id: usize) -> Client {
        let Member { host, disk, .. } = self.members[id];
        let config = self.node_config(id, disk).client;
        connect_in_new_process(&mut self.world, host, config).1
    }

    fn connect(&mut self, members: &[usize]) -> (cluster_client::Config, Client) {
        let config = client_config(CLIENT_DRIVER);
        let transport = connect_in_new_process(&mut self.world, self.client_host, config).1;
        let endpoint = |&id| format!("{id}={}:{}", address(id), 20_002 + 100 * id);
        let config = cluster_client::Config {
            ingress_endpoints: members.iter().map(endpoint).collect::<Vec<_>>().join(","),
            egress_channel: "aeron:udp?endpoint=10.0.1.1:0".to_string(),
            ..cluster_client::Config::default()
        };
        (config, transport)
    }

    pub(crate) fn writer(&mut self) -> ExactlyOnce {
        let (config, transport) = self.connect(&(0..self.setup.size).collect::<Vec<_>>());
        let cluster =
            ClusterClient::connect(config, Box::new(NoCredentials), transport, self.now());
        ExactlyOnce::new(cluster, ExactlyOnceOptions::new(1))
    }

    /// A client that asks only these members.
    pub(crate) fn reader(&mut self, members: &[usize], secret: &str) -> QueryClient {
        self.reader_with(members, secret, |_| ())
    }

    pub(crate) fn reader_with(
        &mut self,
        members: &[usize],
        secret: &str,
        adjust: impl FnOnce(&mut QueryOptions),
    ) -> QueryClient {
        let (config, transport) = self.connect(members);
        self.client_count += 1;
        let mut options = QueryOptions::new(self.client_count << 32);
        adjust(&mut options);
        let credentials = Box::new(FixedCredentials(secret.into()));
        QueryClient::connect(&config, options, credentials, transport, self.now()).unwrap()
    }

    pub(crate) fn now(&self) -> Now {
        self.world.now(self.client_host)
    }

    /// Runs the world for a millisecond.
    pub(crate) fn step(&mut self) -> Now {
        self.world.wake(self.client_host);
        self.world.run_for(Nanos::from_millis(1));
        self.now()
    }

    /// Runs until the query has a result.
    pub(crate) fn ask(
        &mut self,
        reader: &mut QueryClient,
        query: &[u8],
    ) -> Result<Vec<u8>, QueryFailure> {
        reader.submit(query, self.now())?;
        let mut result = None;
        while result.is_none() {
            let keep = |_, it: Result<cluster_client::QueryAnswer<'_>, _>| {
                result = Some(it.map(|answer| answer.payload.to_vec()));
            };
            let _ = reader.poll(self.step(), keep).unwrap();
        }
        result.unwrap()
    }
}
