//! A cluster of etcd. A message is a put of one of many keys, whose answer has no value.

use std::process::{Command, Stdio};
use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use h2::client::SendRequest;
use prost::Message;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::load::Connection;
use crate::processes::{self, MEMBERS, Members, free_addresses};
use crate::{Failure, Settings};

/// The messages of etcd's `rpc.proto` that the client needs, with the fields that it needs.
#[derive(Message)]
struct PutRequest {
    #[prost(bytes, tag = "1")]
    key: Vec<u8>,
    #[prost(bytes, tag = "2")]
    value: Vec<u8>,
}

#[derive(Message)]
struct StatusResponse {
    #[prost(message, required, tag = "1")]
    header: ResponseHeader,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

/// Length of the prefix of a gRPC message: a flag for compression, and the length.
const PREFIX_LENGTH: usize = 5;

/// Starts the members, and connects to their leader for messages of `length` bytes.
pub(crate) fn start(
    members: &mut Members,
    settings: &Settings,
    length: u32,
) -> Result<Box<dyn Connection>, Failure> {
    let addresses = free_addresses(2 * MEMBERS)?;
    let (peers, clients) = addresses.split_at(MEMBERS);
    let cluster: Vec<_> = (0..MEMBERS).map(|id| format!("m{id}=http://{}", peers[id])).collect();
    for id in 0..MEMBERS {
        let mut command = Command::new(&settings.etcd);
        command.args([format!("--name=m{id}"), format!("--initial-cluster={}", cluster.join(","))]);
        for flag in ["--listen-peer-urls", "--initial-advertise-peer-urls"] {
            command.arg(format!("{flag}=http://{}", peers[id]));
        }
        for flag in ["--listen-client-urls", "--advertise-client-urls"] {
            command.arg(format!("{flag}=http://{}", clients[id]));
        }
        command.arg("--data-dir").arg(members.path(id)).env("GOGC", "400");
        command.stderr(Stdio::null());
        members.start(command)?;
    }
    processes::find_leader(|id| Ok(Box::new(Client::connect_if_leader(&clients[id], length)?)))
}

struct Client {
    runtime: Runtime,
    sender: SendRequest<Bytes>,
    calls: JoinSet<Result<u64, Failure>>,
    put: PutRequest,
    sent: u16,
}

impl Client {
    fn connect_if_leader(address: &str, length: u32) -> Result<Self, Failure> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let connect = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            // Each answer is a short frame, and the defaults allow only a few hundred of them.
            let mut builder = h2::client::Builder::new();
            let handshake = builder.initial_connection_window_size(16 << 20).handshake(stream);
            let (sender, connection) = handshake.await?;
            tokio::spawn(connection);
            let status = call(sender.clone(), "Maintenance/Status", frame(&())?).await?;
            let status = StatusResponse::decode(status.get(PREFIX_LENGTH..).unwrap_or_default())?;
            let leads = status.leader == status.header.member_id;
            leads.then_some(sender).ok_or_else(|| Failure::from("it does not lead"))
        };
        let limited = async { tokio::time::timeout(Duration::from_secs(1), connect).await };
        let sender = runtime.block_on(limited)??;
        let put = PutRequest { key: vec![0; 2], value: vec![0; usize::try_from(length)?] };
        Ok(Self { runtime, sender, calls: JoinSet::new(), put, sent: 0 })
    }
}

impl Connection for Client {
    fn send(&mut self, count: usize, stamp: u64) -> Result<usize, Failure> {
        for _ in 0..count {
            self.sent = self.sent.wrapping_add(1);
            self.put.key.copy_from_slice(&self.sent.to_be_bytes());
            let call = call(self.sender.clone(), "KV/Put", frame(&self.put)?);
            self.calls.spawn_on(async move { call.await.map(|_| stamp) }, self.runtime.handle());
        }
        Ok(count)
    }

    fn receive(&mut self, stamps: &mut Vec<u64>) -> Result<(), Failure> {
        let span = Duration::from_millis(100);
        let first = async { tokio::time::timeout(span, self.calls.join_next()).await };
        let mut next = self.runtime.block_on(first).ok().flatten();
        while let Some(result) = next {
            stamps.push(result??);
            next = self.calls.try_join_next();
        }
        Ok(())
    }
}

fn frame(message: &impl Message) -> Result<Bytes, Failure> {
    let mut bytes = vec![0];
    bytes.put_u32(u32::try_from(message.encoded_len())?);
    message.encode(&mut bytes)?;
    Ok(bytes.into())
}

/// Calls a method by gRPC, and returns the answer with its prefix.
async fn call(sender: SendRequest<Bytes>, method: &str, body: Bytes) -> Result<Vec<u8>, Failure> {
    let request = http::Request::post(format!("http://localhost/etcdserverpb.{method}"));
    let request = request.header("content-type", "application/grpc").body(())?;
    let (response, mut stream) = sender.ready().await?.send_request(request, false)?;
    stream.send_data(body, true)?;
    let (head, mut body) = response.await?.into_parts();
    let mut answer = Vec::new();
    while let Some(data) = body.data().await.transpose()? {
        body.flow_control().release_capacity(data.len())?;
        answer.extend_from_slice(&data);
    }
    let trailers = body.trailers().await?.unwrap_or(head.headers);
    if trailers.get("grpc-status").is_none_or(|status| status != "0") {
        return Err(format!("{method}: {:?}", trailers.get("grpc-message")).into());
    }
    Ok(answer)
}
