//! [`Nodes`]: the simulated world with three members and a host for clients. Also injects faults
//! into this world.

use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use client::Client;
use cluster::authentication::AcceptAll;
use cluster::counters::Gauge;
use consensus::Toggle;
use memory::buffer::AtomicBuffer;
use memory::counters::{Counter, CountersReader};
use node::{Members, Settings};
use runtime::random::Rng;
use runtime::{Nanos, Ports};
use sim::{HostId, Image, LinkFaults, ProcessId, World};
use wire::cnc;
use wire::counters::CounterTypeId;

use crate::clients::{Clients, Mailbox};
use crate::history::History;
use crate::instance::Instance;
use crate::lock;
use crate::member_service::MemberService;
use crate::plan::{Fault, random_index};
use crate::problem::{FailureKind, Problem};
use crate::setup::Setup;

pub(crate) const MEMBERS: usize = 3;
/// Directory of the files of each member on its host.
const NODE_DIRECTORY: &str = "/node";
/// Directory of the driver on each host.
const DRIVER_DIRECTORY: &str = "/dev/shm/driver";
const CLIENT_ADDRESS: [u8; 4] = [10, 0, 1, 1];

pub(crate) struct Nodes {
    pub(crate) world: World,
    pub(crate) history: Arc<Mutex<History>>,
    pub(crate) mailboxes: Arc<Mutex<Vec<Mailbox>>>,
    pub(crate) client_host: HostId,
    /// Why a member ended by itself or failed to start. Only the latest cause is kept.
    pub(crate) last_halt: Option<String>,
    pub(crate) setup: Arc<Setup>,
    /// Which members have the new program, in a test of an upgrade.
    pub(crate) upgraded: [bool; MEMBERS],
    /// The host of each member, and its process while it runs.
    members: Vec<(HostId, Option<ProcessId>)>,
}

impl Nodes {
    /// Starts the members and the clients.
    pub(crate) fn new(setup: &Arc<Setup>, seed: u64) -> Result<Self, Problem> {
        let mut world = World::new(seed);
        let client_host = world.add_host("clients", &[IpAddr::from(CLIENT_ADDRESS)]);
        let members = (0..MEMBERS)
            .map(|member| (world.add_host(&format!("member-{member}"), &[address(member)]), None))
            .collect();
        let mailboxes = (0..setup.clients).map(|_| Mailbox::default()).collect();
        let mut nodes = Self {
            world,
            history: Arc::new(Mutex::new(History::new(setup))),
            mailboxes: Arc::new(Mutex::new(mailboxes)),
            client_host,
            last_halt: None,
            upgraded: [false; MEMBERS],
            setup: Arc::clone(setup),
            members,
        };
        nodes.start_members()?;
        if let Some(cause) = &nodes.last_halt {
            return Err(Problem::setup(cause));
        }
        nodes.start_clients()?;
        Ok(nodes)
    }

    fn settings(&self, member: usize) -> Settings {
        let hosts = (0..MEMBERS).map(|member| address(member).to_string()).collect();
        let members = Members::Hosts { hosts, base_port: node::settings::BASE_PORT };
        let id = i32::try_from(member).unwrap_or_default();
        let mut settings = Settings::new(NODE_DIRECTORY, id, members);
        settings.aeron_directory = Some(DRIVER_DIRECTORY.into());
        settings.term_length = Some(self.setup.term_length);
        // Raises the limit, because sessions that clients abandon after faults stay open until
        // their timeout.
        settings.properties.push(("aeron.cluster.max.sessions".into(), "200".into()));
        // The hosts are simulated.
        settings.properties.push(("coracle.encryption.mode".into(), "off".into()));
        // Members that lag are to execute the log, which a purge would replace by a snapshot.
        settings.properties.push(("coracle.cluster.keep.snapshots".into(), "0".into()));
        settings.properties.extend(self.setup.properties.iter().cloned());
        settings
    }

    /// Starts the members that are not running.
    fn start_members(&mut self) -> Result<(), Problem> {
        for member in 0..MEMBERS {
            let (host, None) = self.members[member] else { continue };
            let config = self.settings(member).config();
            let mut config = config.map_err(|error| Problem::setup(error.to_string()))?;
            // Small buffers make a start cheap.
            config.driver.buffers = driver::Config::small(DRIVER_DIRECTORY).buffers;
            let instance = Instance::of_program(&self.setup, self.upgraded[member]);
            let history = Arc::clone(&self.history);
            let service = Box::new(MemberService { member, instance, history });
            let (now, mut launch_error) = (self.world.now(host), None);
            let process = self.world.spawn(host, |ports| {
                match node::launch(config, vec![service], Box::new(AcceptAll), ports, now) {
                    Ok(agents) => return vec![Box::new(agents.together())],
                    Err(error) => {
                        launch_error = Some(format!("member {member} does not start: {error}"))
                    }
                }
                Vec::new()
            });
            self.members[member].1 = Some(process);
            if launch_error.is_some() {
                self.last_halt = launch_error;
                self.end(member, World::kill);
            }
        }
        Ok(())
    }

    fn start_clients(&mut self) -> Result<(), Problem> {
        let members = self.settings(0).members().map_err(|it| Problem::setup(it.to_string()))?;
        let endpoints: Vec<_> =
            members.iter().map(|member| format!("{}={}", member.id.0, member.ingress)).collect();
        let config = cluster_client::Config {
            ingress_endpoints: endpoints.join(","),
            egress_channel: format!("aeron:udp?endpoint={}:0", IpAddr::from(CLIENT_ADDRESS)),
            ..cluster_client::Config::default()
        };
        let mut driver = driver::Config::small(DRIVER_DIRECTORY);
        driver.terms.term_length = self.setup.term_length;
        let aeron = client::Config { directory: DRIVER_DIRECTORY.into(), ..Default::default() };
        let (setup, history, mailboxes) =
            (self.setup.clone(), self.history.clone(), self.mailboxes.clone());
        let (now, mut result) = (self.world.now(self.client_host), Ok(()));
        self.world.spawn(self.client_host, |ports| match driver::launch(driver, ports, now) {
            Ok(driver) => {
                let connecting = Client::connect(aeron, ports, now);
                let clients = Clients::new(connecting, config, setup, history, mailboxes);
                vec![Box::new(driver.together()), Box::new(clients)]
            }
            Err(error) => {
                result = Err(Problem::new(FailureKind::Cluster, error.to_string()));
                Vec::new()
            }
        });
        result
    }

    fn end(&mut self, member: usize, end: fn(&mut World, ProcessId)) {
        if let Some(process) = self.members[member].1.take() {
            end(&mut self.world, process);
        }
        lock(&self.history).members[member] = None;
    }

    /// Starts the members that are down or have ended by themselves, as a supervisor does.
    pub(crate) fn supervise(&mut self) -> Result<(), Problem> {
        for member in 0..MEMBERS {
            let halts = self.members[member].1.map(|process| self.world.halts(process));
            if let Some((_, halt)) = halts.into_iter().flatten().next() {
                self.last_halt = Some(format!("member {member} ended: {halt}"));
                self.end(member, World::kill);
            }
        }
        self.start_members()
    }

    /// Begins a fault. Returns the time after which the caller has to call [`Nodes::heal`].
    pub(crate) fn inject(&mut self, fault: Fault, leader: usize, rng: &mut Rng) -> Nanos {
        let follower = (leader + 1 + random_index(rng, MEMBERS - 1)) % MEMBERS;
        let any_member = random_index(rng, MEMBERS);
        let [leader_host, follower_host] = [leader, follower].map(|it| self.members[it].0);
        let mut span_ms = 50 + rng.below(400);
        match fault {
            Fault::KillLeader => self.end(leader, World::kill),
            Fault::KillFollower => self.end(follower, World::kill),
            Fault::RestartLeader => self.end(leader, World::stop),
            Fault::PowerCut => (0..MEMBERS).for_each(|member| {
                self.world.power_cut(self.members[member].0);
                self.end(member, World::kill);
            }),
            Fault::LoseDisk => {
                self.end(follower, World::kill);
                self.world.restore(follower_host, Path::new(NODE_DIRECTORY), &Image::default());
            }
            Fault::IsolateLeader => {
                self.world.partition(&[leader_host]);
                // With this extra time, the partition often lasts long enough for an election.
                span_ms += 500;
            }
            Fault::IsolateFollower => self.world.partition(&[follower_host]),
            Fault::PauseMember => {
                span_ms *= 2;
                if let Some(process) = self.members[any_member].1 {
                    self.world.pause(process, Nanos::from_millis(span_ms.cast_signed()));
                }
            }
            Fault::SlowDisk => {
                self.world.slow_disk(self.members[any_member].0, Nanos::from_millis(10))
            }
            Fault::BadNetwork => {
                let (loss, duplicate, reorder) = (0.1, 0.05, 0.1);
                self.world.set_links(LinkFaults { loss, duplicate, reorder, ..Default::default() });
            }
            Fault::LoseAnswers => {
                self.world.cut(leader_host, self.client_host);
                span_ms += 200;
            }
            Fault::Reconnect => {
                let client = random_index(rng, self.setup.clients);
                lock(&self.mailboxes)[client].must_reconnect = true;
                span_ms = 20;
            }
            Fault::Disconnect => {
                let client = random_index(rng, self.setup.clients);
                lock(&self.mailboxes)[client].must_disconnect = true;
                span_ms = 20;
            }
            Fault::Snapshot => {
                // As `coracle snapshot` does.
                let toggle = self.counter(leader, Gauge::ControlToggle.type_id());
                toggle.map(|mut it| it.replace(Toggle::Neutral as i64, Toggle::Snapshot as i64));
                span_ms = 50;
            }
        }
        Nanos::from_millis(span_ms.cast_signed())
    }

    pub(crate) fn install(&mut self, member: usize, is_new: bool) -> Result<(), Problem> {
        self.upgraded[member] = is_new;
        self.end(member, World::stop);
        self.start_members()
    }

    /// A counter of a running member, as an operator's command has it.
    pub(crate) fn counter(&self, member: usize, type_id: CounterTypeId) -> Option<Counter> {
        find_counter(&self.world.ports(self.members[member].1?), type_id)
    }

    /// Ends the faults of links and disks, and starts the members that are down.
    pub(crate) fn heal(&mut self) -> Result<(), Problem> {
        self.world.heal();
        self.members.iter().for_each(|&(host, _)| self.world.repair_disk(host));
        self.supervise()
    }
}

fn address(member: usize) -> IpAddr {
    IpAddr::from([10, 0, 0, 1 + u8::try_from(member).unwrap_or_default()])
}

fn find_counter(ports: &Ports, type_id: CounterTypeId) -> Option<Counter> {
    let mapping = ports.files.map(&Path::new(DRIVER_DIRECTORY).join(cnc::FILE_NAME)).ok()?;
    let file = AtomicBuffer::new(mapping.region().clone());
    let mut header = [0; cnc::HEADER_LENGTH];
    file.copy_out(0, &mut header);
    let sections = cnc::Header::decode(&header).ok()?.sections(file.length()).ok()?;
    let part = |section: cnc::Section| file.slice(section.offset, section.length);
    let counters =
        CountersReader::new(part(sections.counters_metadata), part(sections.counters_values));
    let record = counters.records().find(|it| it.type_id == type_id)?;
    counters.writer_unchecked(record.id).ok()
}
