//! The types by which a service learns that a connection has ended
//! (docs/services/connections.md).

use derive::Data;
use serde::{Deserialize, Serialize};

use super::timers::Timers;
use crate::context::connection::ConnectionId;
use crate::context::{Context, OnTimer};

/// A field of the state with which a service asks for [`OnDisconnect::on_disconnect`]. It has the
/// ends that are not handled yet, and those whose handlers have panicked.
pub type Disconnects = Timers<Disconnect>;

/// The end of a connection that has sent a command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Data)]
#[non_exhaustive]
pub struct Disconnect {
    /// What [`Context::connection`] has returned for its commands.
    pub connection: ConnectionId,
    /// What [`Context::principal`] has returned for them.
    pub principal: String,
    /// Why it has ended.
    pub cause: DisconnectCause,
}

/// Why a connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Data)]
#[non_exhaustive]
pub enum DisconnectCause {
    /// Its client has closed it.
    Closed,
    /// Its client, or its gateway, was silent for too long.
    Silent,
}

/// What a service with [`Disconnects`] does when a connection has ended.
#[diagnostic::on_unimplemented(message = "`{Self}` has `Disconnects`, so it needs `OnDisconnect`")]
pub trait OnDisconnect: Sized {
    /// Called once for each connection. No command of that connection follows.
    fn on_disconnect(&mut self, context: &mut Context<'_, Self>, disconnect: Disconnect);
}

impl<S: OnDisconnect> OnTimer<Disconnect> for S {
    fn on_timer(&mut self, context: &mut Context<'_, Self>, disconnect: Disconnect) {
        self.on_disconnect(context, disconnect);
    }
}
