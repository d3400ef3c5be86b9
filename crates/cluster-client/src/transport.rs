//! [`Transport`]: the client of the media driver that a session with the cluster uses.

use client::{Client, ClientError, Handle};
use runtime::{Now, Work};

/// The client of the media driver that a session with the cluster uses. Its `do_work` has to be
/// called regularly.
pub enum Transport {
    /// A client that belongs to the session.
    /// [`ClusterClient::do_work`](crate::ClusterClient::do_work) also calls the client's `do_work`.
    Owned(Box<Client>),
    /// The handle of a client that belongs to the application, which calls the client's `do_work`
    /// itself.
    Shared(Handle),
}

impl Transport {
    pub(crate) fn handle(&self) -> &Handle {
        match self {
            Self::Owned(client) => client,
            Self::Shared(handle) => handle,
        }
    }

    /// Runs one pass of an owned client. For a shared one, only checks that it is not closed.
    pub(crate) fn do_work(&mut self, now: Now) -> Result<Work, ClientError> {
        match self {
            Self::Owned(client) => client.do_work(now),
            Self::Shared(handle) if handle.is_closed() => Err(ClientError::Closed),
            Self::Shared(_) => Ok(Work::NONE),
        }
    }
}

impl From<Client> for Transport {
    fn from(client: Client) -> Self {
        Self::Owned(Box::new(client))
    }
}

impl From<Handle> for Transport {
    fn from(handle: Handle) -> Self {
        Self::Shared(handle)
    }
}
