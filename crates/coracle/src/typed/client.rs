//! [`Client`]: a connection that knows the types of its service.

use std::fmt;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use connection::{PendingAnswer, Received, block_on, hold_report};
use typed::{Codec, Data, Events, Refusal, Reports};

use super::{Messages, Subscription};
use crate::{
    ClusterConnection, ConnectOptions, ConnectionError, FeedEvent, FeedPlace, SubscribeOptions,
    TableCopy,
};

pub(super) type Result<T> = std::result::Result<T, ClientError>;

/// Why a call of a [`Client`] has no answer of the service.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs)] // The messages explain the variants.
pub enum ClientError {
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the rules in force have no field {path}")]
    UnknownField { path: String },
    #[error("the request was not sent: {0}")]
    Encode(String),
    #[error("the service has sent something of another type: {0}")]
    Decode(String),
    #[error("the service has discarded {count} reports, up to number {last}")]
    ReportsLost { count: u64, last: u64 },
    #[error(
        "report {number} is of another type: {cause}; the service keeps it and all later ones \
         until a client decodes it, or calls acknowledge({number})"
    )]
    UndecodableReport { number: u64, bytes: Vec<u8>, cause: String },
}

/// A client of the service `S`. Clones share one [`ClusterConnection`], whose rules hold here too:
/// each command is executed once, blocking methods time out, and `_async` ones do not.
pub struct Client<S> {
    connection: ClusterConnection,
    codec: Codec,
    service: PhantomData<fn() -> S>,
}

impl<S: Messages> Client<S> {
    /// See [`ClusterConnection::connect`].
    pub fn connect(members: &str) -> Result<Self> {
        Self::connect_with(members, ConnectOptions::new())
    }

    /// See [`ClusterConnection::connect_with`].
    pub fn connect_with(members: &str, options: ConnectOptions) -> Result<Self> {
        Ok(ClusterConnection::connect_with(members, options)?.into())
    }

    /// See [`ClusterConnection::connect_async`].
    pub async fn connect_async(members: &str, options: ConnectOptions) -> Result<Self> {
        Ok(ClusterConnection::connect_async(members, options).await?.into())
    }

    /// The same client with another codec.
    #[must_use]
    pub fn with_codec(self, codec: Codec) -> Self {
        Self { codec, ..self }
    }

    /// For `close`, `acknowledge`, `report_cursor` and `status`.
    #[must_use]
    pub const fn connection(&self) -> &ClusterConnection {
        &self.connection
    }

    /// Executes a command. After a timeout it may still be executed: see [`Client::take_pending`].
    pub fn execute(&self, command: &S::Command) -> Result<S::Answer> {
        decode(&self.connection.request(&self.encode(None, command)?)?)
    }

    /// Like [`Client::execute`].
    pub async fn execute_async(&self, command: &S::Command) -> Result<S::Answer> {
        decode(&self.connection.request_async(&self.encode(None, command)?).await?)
    }

    /// Executes a command, unless any client with this principal has sent `key` before: then
    /// returns the earlier answer. So it is safe to repeat after any error, for
    /// [`key_time`](super::Options::key_time). A key has 1 to 255 bytes.
    pub fn execute_once(&self, key: impl AsRef<[u8]>, command: &S::Command) -> Result<S::Answer> {
        decode(&self.connection.request(&self.encode(Some(key.as_ref()), command)?)?)
    }

    /// Like [`Client::execute_once`].
    pub async fn execute_once_async(
        &self,
        key: impl AsRef<[u8]>,
        command: &S::Command,
    ) -> Result<S::Answer> {
        decode(&self.connection.request_async(&self.encode(Some(key.as_ref()), command)?).await?)
    }

    /// After [`Refusal::KeysFull`]: how long it takes until this principal has room for a new key.
    pub fn key_wait(&self) -> Result<Duration> {
        Ok(self.connection.key_wait()?)
    }

    /// Like [`Client::key_wait`].
    pub async fn key_wait_async(&self) -> Result<Duration> {
        Ok(self.connection.key_wait_async().await?)
    }

    /// Sends a command without waiting for its answer, so that one thread has many in flight.
    pub fn start(&self, command: &S::Command) -> Result<Pending<S>> {
        Ok(Pending(self.connection.start_request(&self.encode(None, command)?)?, PhantomData))
    }

    /// Like [`Self::start`], with a key as in [`Self::execute_once`].
    pub fn start_once(&self, key: impl AsRef<[u8]>, command: &S::Command) -> Result<Pending<S>> {
        let request = self.encode(Some(key.as_ref()), command)?;
        Ok(Pending(self.connection.start_request(&request)?, PhantomData))
    }

    /// Like [`Self::start`]. Give `&mut pending` to a timeout, so that you can wait on after it.
    pub async fn start_async(&self, command: &S::Command) -> Result<Pending<S>> {
        let request = self.encode(None, command)?;
        Ok(Pending(self.connection.start_request_async(&request).await?, PhantomData))
    }

    /// After a timeout of [`Self::execute`] or [`Self::execute_once`]: the future answer of the
    /// same execution. See [`ConnectionError::take_pending`].
    #[must_use]
    pub fn take_pending(&self, error: &ClientError) -> Option<Pending<S>> {
        let ClientError::Connection(error) = error else { return None };
        Some(Pending(error.take_pending()?, PhantomData))
    }

    /// Reads the state, linearizably and without the log.
    pub fn query(&self, query: &S::Query) -> Result<S::QueryAnswer> {
        decode(&self.connection.query(&self.encode(None, query)?)?)
    }

    /// Like [`Client::query`].
    pub async fn query_async(&self, query: &S::Query) -> Result<S::QueryAnswer> {
        decode(&self.connection.query_async(&self.encode(None, query)?).await?)
    }

    /// Like [`ClusterConnection::read_copy`], for a copy of one table: returns keys and values.
    pub fn read_copy<K: Data, V: Data>(&self, copy: &mut TableCopy) -> Result<Option<Vec<(K, V)>>> {
        self.connection.read_copy(copy)?.map(decode_rows).transpose()
    }

    /// Like [`Client::read_copy`]. If the future is dropped, nothing is lost.
    pub async fn read_copy_async<K: Data, V: Data>(
        &self,
        copy: &mut TableCopy,
    ) -> Result<Option<Vec<(K, V)>>> {
        self.connection.read_copy_async(copy).await?.map(decode_rows).transpose()
    }

    fn encode(&self, key: Option<&[u8]>, value: &impl Data) -> Result<Vec<u8>> {
        typed::encode_request(self.codec, key, value).map_err(ClientError::Encode)
    }
}

impl<S: Events> Client<S> {
    /// See [`ClusterConnection::read_feed`].
    pub fn read_feed(&self, place: &mut FeedPlace) -> Result<Vec<FeedEvent<S::Event>>> {
        advance::<S>(&self.connection.query(&place.query())?, place)
    }

    /// Like [`Client::read_feed`]. If the future is dropped, nothing is lost.
    pub async fn read_feed_async(&self, place: &mut FeedPlace) -> Result<Vec<FeedEvent<S::Event>>> {
        advance::<S>(&self.connection.query_async(&place.query()).await?, place)
    }

    /// See [`ClusterConnection::subscribe`].
    pub fn subscribe(&self, options: SubscribeOptions) -> Result<Subscription<S>> {
        Ok(self.connection.subscribe(options)?.into())
    }

    /// Like [`Client::subscribe`].
    pub async fn subscribe_async(&self, options: SubscribeOptions) -> Result<Subscription<S>> {
        Ok(self.connection.subscribe_async(options).await?.into())
    }
}

/// Stops before an event of another type, which is then the error of the next call.
fn advance<S: Events>(answer: &[u8], place: &mut FeedPlace) -> Result<Vec<FeedEvent<S::Event>>> {
    let (mut end, mut events) = (*place, Vec::new());
    for event in end.advance(answer).map_err(ConnectionError::from)? {
        match typed::decode_event::<S>(&event.payload).map_err(ClientError::Decode) {
            Ok(payload) => events.push(cluster_client::event_with(event, payload)),
            Err(error) if events.is_empty() => return Err(error),
            Err(_) => break,
        }
    }
    *place = events.last().map_or(end, |event| event.place);
    Ok(events)
}

impl<S: Reports> Client<S> {
    /// The next report of the connection's [recipient](ConnectOptions::recipient), with its number.
    /// Acknowledges as [`ClusterConnection::receive`] does, but never a report that it could not
    /// decode: after [`ClientError::UndecodableReport`], each call fails until `acknowledge`.
    pub fn next_report(&self, timeout: Duration) -> Result<Option<(u64, S::Report)>> {
        block_on(pin!(self.next_report_async()), timeout).transpose()
    }

    /// Like [`Client::next_report`]. If the future is dropped, nothing is lost.
    pub async fn next_report_async(&self) -> Result<(u64, S::Report)> {
        loop {
            return match self.connection.receive_async().await? {
                Received::Report { number, payload } => match typed::decode_data(&payload) {
                    Ok(report) => Ok((number, report)),
                    Err(cause) => {
                        hold_report(&self.connection, number);
                        Err(ClientError::UndecodableReport { number, bytes: payload, cause })
                    }
                },
                Received::ReportsLost { count, last } => {
                    Err(ClientError::ReportsLost { count, last })
                }
                _ => continue,
            };
        }
    }
}

fn decode_rows<K: Data, V: Data>(rows: Vec<String>) -> Result<Vec<(K, V)>> {
    rows.iter().map(|it| typed::decode_row(it.as_bytes()).map_err(ClientError::Decode)).collect()
}

fn decode<T: Data>(bytes: &[u8]) -> Result<T> {
    let refusal = || match Refusal::unknown_field(bytes) {
        Some(path) => Some(ClientError::UnknownField { path: path.into() }),
        None => Refusal::of_answer(bytes).map(ClientError::Refused),
    };
    typed::decode_data(bytes).map_err(|cause| refusal().unwrap_or(ClientError::Decode(cause)))
}

impl<S> From<ClusterConnection> for Client<S> {
    fn from(connection: ClusterConnection) -> Self {
        Self { connection, codec: Codec::default(), service: PhantomData }
    }
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        Self { connection: self.connection.clone(), ..*self }
    }
}

impl<S> fmt::Debug for Client<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.connection.fmt(formatter)
    }
}

/// The future answer to a command. Await it, or call [`Pending::wait`].
#[must_use = "dropping it discards the answer"]
pub struct Pending<S>(PendingAnswer, PhantomData<fn() -> S>);

impl<S: Messages> Pending<S> {
    /// See [`PendingAnswer::wait`].
    pub fn wait(&mut self) -> Result<S::Answer> {
        decode(&self.0.wait()?)
    }

    /// See [`PendingAnswer::wait_for`].
    pub fn wait_for(&mut self, timeout: Duration) -> Result<S::Answer> {
        decode(&self.0.wait_for(timeout)?)
    }

    /// See [`PendingAnswer::try_wait`].
    pub fn try_wait(&mut self) -> Result<Option<S::Answer>> {
        self.0.try_wait()?.map(|answer| decode(&answer)).transpose()
    }
}

impl<S: Messages> Future for Pending<S> {
    type Output = Result<S::Answer>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|answer| decode(&answer?))
    }
}
