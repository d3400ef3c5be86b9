//! The process of a member: openraft, and the connections from other members and from the client.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt as _};
use openraft::raft::WriteOption;
use openraft::storage::Snapshot;
use openraft::{BasicNode, Config, Raft, SnapshotPolicy};
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::sync::mpsc;
use tokio_util::codec::{Framed, FramedRead, FramedWrite};

use super::echo::{Echo, Message, Types};
use super::log::Log;
use super::network::{FROM_CLIENT, FROM_MEMBER, Peers, Reply, Request, codec, decode, encode};
use crate::{Failure, Idle, processes};

/// Maximum number of client messages that are passed to openraft in one batch.
const BATCH_MAX: usize = 4096;
/// How many bytes to read from the client, or to write to it, in one system call.
const BUFFER_LENGTH: usize = 64 << 10;
/// How long the first election may take.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

type EchoRaft = Raft<Types, Echo>;

/// A member of the cluster.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Index in `addresses`.
    #[arg(long)]
    pub(crate) id: u64,
    /// The addresses of all members.
    #[arg(long, value_delimiter = ',')]
    pub(crate) addresses: Vec<String>,
    /// The file of the log.
    #[arg(long)]
    pub(crate) log: PathBuf,
    #[arg(long)]
    pub(crate) sync: bool,
    #[arg(long)]
    pub(crate) threads: usize,
    #[arg(long)]
    pub(crate) idle: Idle,
}

/// Runs a member until its standard input is closed. Prints `READY` when it accepts connections.
/// The last member forms the cluster and becomes its leader before it prints this.
///
/// # Errors
/// The log cannot be created, the address is in use, or no leader is elected.
pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    processes::end_with_benchmark();
    let mut runtime = match options.threads {
        1 => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    if options.threads > 1 {
        runtime.worker_threads(options.threads);
    }
    runtime.enable_all().build()?.block_on(serve(options))
}

/// Settings with which openraft is fast: large batches, and timeouts that a busy machine does not
/// exceed. Snapshots are rare, but keep the part of the log that is in memory small.
fn config() -> Config {
    Config {
        heartbeat_interval: 500,
        election_timeout_min: 2000,
        election_timeout_max: 3000,
        max_payload_entries: BATCH_MAX as u64,
        replication_lag_threshold: 1_000_000,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(200_000),
        max_in_snapshot_log_to_keep: 50_000,
        ..Config::default()
    }
}

async fn serve(options: &Options) -> Result<(), Failure> {
    let Options { id, addresses, .. } = options;
    let address = addresses.get(usize::try_from(*id)?).ok_or("--id: no address has this index")?;
    let listener = TcpListener::bind(address).await?;
    let log = Log::create(&options.log, options.sync)?;
    let config = Arc::new(config().validate().map_err(failure)?);
    let raft = Raft::new(*id, config, Peers, log, Echo::default()).await.map_err(failure)?;
    tokio::spawn(accept(listener, raft.clone()));
    if options.idle == Idle::Yield {
        tokio::spawn(keep_polling());
    }
    if *id + 1 == addresses.len() as u64 {
        let members: BTreeMap<u64, BasicNode> =
            (0..).zip(addresses.iter().map(BasicNode::new)).collect();
        raft.initialize(members).await.map_err(failure)?;
        tokio::time::timeout(ELECTION_TIMEOUT, wait_until_leader(&raft)).await?;
    }
    println!("READY");
    std::future::pending().await
}

async fn wait_until_leader(raft: &EchoRaft) {
    while !raft.is_leader() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Keeps a thread of the runtime from sleeping: it checks its sockets again and again, and yields
/// the core in between, as the threads of Coracle do with `idle = "yield"`.
async fn keep_polling() {
    loop {
        std::thread::yield_now();
        tokio::task::yield_now().await;
    }
}

async fn accept(listener: TcpListener, raft: EchoRaft) {
    while let Ok((stream, _)) = listener.accept().await {
        let raft = raft.clone();
        tokio::spawn(async move {
            // An I/O error only means that the other process has ended.
            if let Err(error) = serve_connection(stream, raft).await
                && !error.is::<std::io::Error>()
            {
                eprintln!("openraft: {error}");
            }
        });
    }
}

async fn serve_connection(mut stream: TcpStream, raft: EchoRaft) -> Result<(), Failure> {
    stream.set_nodelay(true)?;
    match stream.read_u8().await? {
        FROM_MEMBER => serve_member(stream, raft).await,
        FROM_CLIENT => serve_client(stream, raft).await,
        other => Err(format!("unknown kind of connection: {other}").into()),
    }
}

/// Answers the requests of another member, one after the other.
async fn serve_member(stream: TcpStream, raft: EchoRaft) -> Result<(), Failure> {
    let mut frames = Framed::new(stream, codec());
    while let Some(frame) = frames.next().await {
        let reply = match decode::<Request>(&frame?).map_err(failure)? {
            Request::Append(request) => Reply::Append(
                raft.append_entries(request).await.map_err(failure)?.map_err(Into::into),
            ),
            Request::Vote(request) => Reply::Vote(raft.vote(request).await.map_err(failure)?),
            Request::Snapshot(vote, meta) => {
                let snapshot = Snapshot { meta, snapshot: () };
                let result = raft.install_full_snapshot(vote, snapshot).await;
                Reply::Snapshot(result.map_err(failure)?)
            }
        };
        frames.send(Bytes::from(encode(&reply)?)).await?;
    }
    Ok(())
}

/// Passes the client's messages to openraft in batches, and sends the answers back. A batch has the
/// messages that have arrived, at most [`BATCH_MAX`]. The next batch does not wait for the answers
/// to the previous one.
async fn serve_client(stream: TcpStream, raft: EchoRaft) -> Result<(), Failure> {
    let (input, output) = stream.into_split();
    let input = FramedRead::with_capacity(input, codec(), BUFFER_LENGTH);
    let mut batches = input.ready_chunks(BATCH_MAX);
    let mut answers = FramedWrite::new(output, codec());
    answers.set_backpressure_boundary(BUFFER_LENGTH);
    let (sender, mut receiver) = mpsc::channel(BATCH_MAX);
    let read = async move {
        while let Some(frames) = batches.next().await {
            let messages = frames.into_iter().map(|it| it.map(|bytes| Message(bytes.freeze())));
            let messages = messages.collect::<std::io::Result<Vec<Message>>>()?;
            let results =
                raft.client_write_many(messages, WriteOption::default()).await.map_err(failure)?;
            if sender.send(results).await.is_err() {
                break;
            }
        }
        Ok::<(), Failure>(())
    };
    let write = async move {
        while let Some(mut results) = receiver.recv().await {
            while let Some(result) = results.next().await {
                let answer = result.map_err(failure)?.map_err(failure)?;
                answers.feed(answer.response.0).await?;
            }
            SinkExt::<Bytes>::flush(&mut answers).await?;
        }
        Ok::<(), Failure>(())
    };
    tokio::try_join!(read, write)?;
    Ok(())
}

/// Keeps only the text of an error, so that its type does not matter.
fn failure(error: impl Display) -> Failure {
    Box::<dyn Error + Send + Sync>::from(error.to_string())
}
