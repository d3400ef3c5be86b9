//! Requests between members, over TCP connections that stay open.
//!
//! Openraft sends one AppendEntries request at a time to each follower. Entries that arrive
//! meanwhile are sent together in the next one, so that this does not limit the throughput on one
//! machine.

use std::io;

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult, VoteRequest,
    VoteResponse,
};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf, VoteOf};
use openraft::{BasicNode, OptionalSend};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use super::echo::Types;

/// The first byte of a connection from another member.
pub(crate) const FROM_MEMBER: u8 = 1;
/// The first byte of a connection from a client.
pub(crate) const FROM_CLIENT: u8 = 2;

/// Longest request, message or answer.
const FRAME_LENGTH_MAX: usize = 256 << 20;

/// The format of all connections: each frame begins with its length in 4 bytes, big-endian.
pub(crate) fn codec() -> LengthDelimitedCodec {
    LengthDelimitedCodec::builder().max_frame_length(FRAME_LENGTH_MAX).new_codec()
}

/// A request from one member to another.
#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    /// A snapshot has no other data: see [`super::echo::Echo`].
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Reply {
    Append(StreamAppendResult<Types>),
    Vote(VoteResponse<Types>),
    Snapshot(SnapshotResponse<Types>),
}

pub(crate) fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    postcard::to_vec(value).map_err(|error| io::Error::other(error.to_string()))
}

pub(crate) fn decode<Value: DeserializeOwned>(bytes: &[u8]) -> io::Result<Value> {
    postcard::from_bytes(bytes).map_err(|error| io::Error::other(error.to_string()))
}

/// Creates the connections of a member to the others.
pub(crate) struct Peers;

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, _target: u64, node: &BasicNode) -> Self::Network {
        Peer { address: node.addr.clone(), connection: None }
    }
}

/// Sends requests to one member.
pub(crate) struct Peer {
    address: String,
    /// `None` until the first request, and after a request has failed or was cancelled.
    connection: Option<Framed<TcpStream, LengthDelimitedCodec>>,
}

impl Peer {
    async fn connect(&self) -> io::Result<Framed<TcpStream, LengthDelimitedCodec>> {
        let mut stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        stream.write_u8(FROM_MEMBER).await?;
        Ok(Framed::new(stream, codec()))
    }

    async fn exchange(&mut self, request: &Request) -> io::Result<Reply> {
        // Openraft may drop this future at any time. The connection is then closed, so that the
        // next request cannot get the reply to this one.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        connection.send(Bytes::from(encode(request)?)).await?;
        let Some(reply) = connection.next().await else {
            return Err(io::ErrorKind::UnexpectedEof.into());
        };
        let reply = decode(&reply?)?;
        self.connection = Some(connection);
        Ok(reply)
    }

    async fn call(
        &mut self,
        request: Request,
        option: &RPCOption,
    ) -> Result<Reply, Unreachable<Types>> {
        match tokio::time::timeout(option.soft_ttl(), self.exchange(&request)).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(error)) => Err(Unreachable::from_string(error)),
            Err(elapsed) => Err(Unreachable::from_string(elapsed)),
        }
    }
}

/// The error if a member answers with another kind of reply.
fn unexpected_reply() -> Unreachable<Types> {
    Unreachable::from_string("unexpected reply")
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        match self.call(Request::Append(request), &option).await {
            Ok(Reply::Append(reply)) => Ok(reply.map_err(Into::into)),
            Ok(_) => Err(RPCError::Unreachable(unexpected_reply())),
            Err(error) => Err(RPCError::Unreachable(error)),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.call(Request::Vote(request), &option).await {
            Ok(Reply::Vote(reply)) => Ok(reply),
            Ok(_) => Err(RPCError::Unreachable(unexpected_reply())),
            Err(error) => Err(RPCError::Unreachable(error)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, ()>,
        _cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        match self.call(Request::Snapshot(vote, snapshot.meta), &option).await {
            Ok(Reply::Snapshot(reply)) => Ok(reply),
            Ok(_) => Err(StreamingError::Unreachable(unexpected_reply())),
            Err(error) => Err(StreamingError::Unreachable(error)),
        }
    }
}
