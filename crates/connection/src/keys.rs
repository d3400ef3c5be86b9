//! The methods of a connection for idempotency keys (docs/services/idempotency.md).

use std::borrow::Cow;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use wire::cluster::feed::{MAGIC, ServiceTraits, encoded};
use wire::message::Message as _;
use wire::numbered::envelope::{Envelope, KEY_WAIT};

use super::{ClusterConnection, ConnectionError, block_on, query_timeout_error};

impl ClusterConnection {
    /// Like [`ClusterConnection::request`], unless any client with this principal has sent `key`
    /// before: then returns the earlier answer. A key has 1 to 255 bytes.
    ///
    /// # Errors
    /// The same, or the service knows no keys.
    pub fn request_once(&self, key: &[u8], message: &[u8]) -> Result<Vec<u8>, ConnectionError> {
        self.request(&with_key(self, Some(key), message)?)
    }

    /// Like [`ClusterConnection::send`], with a key as in [`ClusterConnection::request_once`].
    ///
    /// # Errors
    /// The same, or the service knows no keys.
    pub fn send_once(&self, key: &[u8], message: &[u8]) -> Result<u64, ConnectionError> {
        self.send(&with_key(self, Some(key), message)?)
    }

    /// After the answer `error: keys full`: how long it takes until a typed service has room for a
    /// new key of this principal.
    ///
    /// # Errors
    /// As [`ClusterConnection::query`].
    pub fn key_wait(&self) -> Result<Duration, ConnectionError> {
        let wait = block_on(pin!(self.key_wait_async()), self.timeout);
        wait.unwrap_or_else(|| Err(query_timeout_error(self, self.timeout)))
    }

    /// Like [`ClusterConnection::key_wait`].
    ///
    /// # Errors
    /// The same, but this method never times out.
    pub async fn key_wait_async(&self) -> Result<Duration, ConnectionError> {
        let answer = self.query_async(KEY_WAIT).await?;
        let text = String::from_utf8_lossy(&answer);
        let reason = || format!("expected the time until there is room for keys, got {text:?}");
        let millis = text.parse().map_err(|_| ConnectionError::QueryRefused { reason: reason() });
        millis.map(Duration::from_millis)
    }

    /// Also tells whether the cluster answers.
    ///
    /// # Errors
    /// As [`ClusterConnection::query_async`].
    #[doc(hidden)]
    pub async fn service_traits(&self) -> Result<ServiceTraits, ConnectionError> {
        let question = ServiceTraits {
            magic: MAGIC,
            is_typed: false,
            accepts_callers: false,
            is_gateway: false,
            knows_sockets: false,
        };
        let answer = self.query_async(&encoded(&question)).await?;
        let traits = ServiceTraits::decode(&answer).ok().filter(|it| it.magic == !MAGIC);
        traits.ok_or_else(|| ConnectionError::Failed("a member runs an earlier Coracle".into()))
    }
}

/// Like [`with_key_async`], within the timeout of the connection.
///
/// # Errors
/// The same, or `SendTimeout`.
pub fn with_key<'m>(
    connection: &ClusterConnection,
    key: Option<&[u8]>,
    message: &'m [u8],
) -> Result<Cow<'m, [u8]>, ConnectionError> {
    match key {
        None => Ok(message.into()),
        key => connection.block_until_accepted(with_key_async(connection, key, message)),
    }
}

/// The bytes to send for a message and its key. The first key of a connection waits for a query,
/// because a service that knows no keys would execute these bytes as they are, and each time.
///
/// # Errors
/// The key is invalid, the service knows no keys, or that query has failed.
pub async fn with_key_async<'m>(
    connection: &ClusterConnection,
    key: Option<&[u8]>,
    message: &'m [u8],
) -> Result<Cow<'m, [u8]>, ConnectionError> {
    let Some(key) = key else { return Ok(message.into()) };
    let invalid = |text: &str| ConnectionError::InvalidArgument(text.into());
    let bytes =
        Envelope { caller: &[], key, payload: message }.encode().filter(|_| !key.is_empty());
    let bytes = bytes
        .ok_or_else(|| invalid(&format!("a key of {} bytes: expected 1 to 255", key.len())))?;
    // Relaxed: it only saves a query.
    if !connection.mailbox.accepts_keys.load(Ordering::Relaxed) {
        if !connection.service_traits().await?.accepts_callers {
            return Err(invalid(
                "the service knows no idempotency keys: it has to be typed, or use admit_from",
            ));
        }
        connection.mailbox.accepts_keys.store(true, Ordering::Relaxed);
    }
    Ok(bytes.into())
}
