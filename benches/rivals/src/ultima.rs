//! A cluster of ultima_cluster. Each member is a process with a node and an echo service. Its
//! clients use the shared memory of the leader, so their messages cross no socket on the way there.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use uc_client::{Engine, EngineConfig, Outcome, PollHalf, SendHalf, SubmitError};
use uc_node::{CryptoConfig, Node, NodeConfig, PurgePolicy, ServicesConfig, Settings};
use uc_service::{
    ApplyCtx, RawStateMachine, ServiceBuilder, ServiceConfig, SnapshotError, WholeStateSnapshot,
};

use crate::Failure;
use crate::load::Connection;
use crate::processes::{self, MEMBERS, Members, free_addresses};

const APPLICATION: &str = "bench";
const PAYLOAD_MAX: usize = 1_024;

#[derive(clap::Args)]
pub(crate) struct Options {
    #[arg(long)]
    id: u32,
    #[arg(long, value_delimiter = ',')]
    addresses: Vec<SocketAddr>,
    #[arg(long)]
    directory: PathBuf,
}

/// Starts the members, and connects to their leader for messages of `length` bytes.
pub(crate) fn start(
    members: &mut Members,
    length: u32,
    in_flight: usize,
) -> Result<Box<dyn Connection>, Failure> {
    let addresses = free_addresses(MEMBERS)?.join(",");
    for id in 0..MEMBERS {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("ultima-member").args(["--id", &id.to_string(), "--addresses", &addresses]);
        command.arg("--directory").arg(members.path(id)).stderr(Stdio::null());
        members.start_and_wait(command)?;
    }
    let max_inflight = u32::try_from(in_flight)?;
    processes::find_leader(|id| {
        let config =
            EngineConfig { max_inflight, max_payload: Some(PAYLOAD_MAX), ..Default::default() };
        let (sender, receiver) = Engine::attach(&members.path(id), APPLICATION, config)?;
        if !sender.can_serve() {
            return Err("it does not lead".into());
        }
        Ok(Box::new(Client { sender, receiver, message: vec![0; usize::try_from(length)?] }))
    })
}

/// Runs a member until the benchmark ends.
pub(crate) fn run_member(options: &Options) -> Result<(), Failure> {
    processes::end_with_benchmark();
    let Options { id, addresses, directory } = options;
    let _node = Node::start(NodeConfig {
        id: *id,
        members: (0..).zip(addresses.iter().copied()).collect(),
        bind: addresses[usize::try_from(*id)?],
        instance_dir: directory.clone(),
        app_id: APPLICATION.to_string(),
        buffer_bytes: 64 << 20,
        max_payload: PAYLOAD_MAX,
        admission_bytes_default: 4 << 20,
        settings_genesis: Settings::genesis_default(),
        force_jumbo_frames: false,
        // On two cores, shorter timeouts cause elections under load.
        election_timeout_min_ns: 1_000_000_000,
        election_timeout_max_ns: 2_000_000_000,
        seed: u64::from(*id) + 1,
        faults: Default::default(),
        purge: PurgePolicy::Disabled,
        learners: Vec::new(),
        journal_segment_bytes: uc_node::DEFAULT_JOURNAL_SEGMENT_BYTES,
        crypto: CryptoConfig::Disabled,
        services: ServicesConfig::single(Echo::NAME),
    })?;
    // A service can start only once the members have elected a leader.
    println!("READY");
    let config = || ServiceConfig::new(directory.clone(), APPLICATION.to_string());
    let _service =
        processes::retry(|| Ok(ServiceBuilder::new(config(), Echo::default()).start()?))?;
    loop {
        std::thread::park();
    }
}

#[derive(Default)]
struct Echo {
    position: Option<u64>,
}

impl RawStateMachine for Echo {
    const NAME: &'static str = "echo";

    fn apply(&mut self, context: &mut ApplyCtx, message: &[u8], answer: &mut Vec<u8>) {
        self.position = Some(context.position);
        answer.extend_from_slice(message);
    }

    fn query(&self, _: &[u8], _: &mut Vec<u8>) {}

    fn last_applied(&self) -> Option<u64> {
        self.position
    }
}

impl WholeStateSnapshot for Echo {
    fn encode_state(&self) -> Result<Vec<u8>, SnapshotError> {
        Ok(self.position.into_iter().flat_map(u64::to_le_bytes).collect())
    }

    fn decode_state(&mut self, state: &[u8]) -> Result<(), SnapshotError> {
        self.position = state.first_chunk().copied().map(u64::from_le_bytes);
        Ok(())
    }
}

struct Client {
    sender: SendHalf,
    receiver: PollHalf,
    message: Vec<u8>,
}

impl Connection for Client {
    fn send(&mut self, count: usize, stamp: u64) -> Result<usize, Failure> {
        for sent in 0..count {
            match self.sender.try_submit(stamp, &self.message) {
                Ok(()) => {}
                Err(SubmitError::Backpressure) => return Ok(sent),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(count)
    }

    fn receive(&mut self, stamps: &mut Vec<u64>) -> Result<(), Failure> {
        let mut failures = 0;
        self.receiver.poll(|completion| match completion.outcome {
            Outcome::Response(_) => stamps.push(completion.user_data),
            _ => failures += 1,
        });
        if failures == 0 { Ok(()) } else { Err(format!("{failures} messages have failed").into()) }
    }
}
