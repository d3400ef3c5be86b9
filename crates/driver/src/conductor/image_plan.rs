//! [`ImagePlan`]: what the conductor knows of an image before its log exists.

use std::net::SocketAddr;
use std::path::PathBuf;

use runtime::identity::Identity;
use wire::frame::{Setup, flags};

use super::logs::Storage;
use super::space::ReservedSpace;
use crate::messages::EndpointId;
use crate::receiver::image;
use crate::shared::StreamShape;

/// An image whose log is being created. `ConductorEvent::Setup` explains the first five fields.
pub(crate) struct ImagePlan {
    pub(super) endpoint: EndpointId,
    pub(super) transport: i64,
    pub(super) control: Option<SocketAddr>,
    pub(super) source: SocketAddr,
    pub(super) setup: Setup,
    pub(super) sender: Option<Identity>,
    pub(super) correlation_id: i64,
    pub(super) path: PathBuf,
    /// Number of bytes after the join position for which the new log gets disk space.
    pub(super) reserved: i64,
    pub(super) storage: Storage,
}

impl ImagePlan {
    pub(super) fn shape(&self) -> StreamShape {
        StreamShape {
            session: self.setup.session_id,
            stream: self.setup.stream_id,
            initial_term_id: self.setup.initial_term_id,
            term_length: self.setup.term_length,
            mtu: self.setup.mtu,
        }
    }

    pub(super) fn join_position(&self) -> i64 {
        self.shape().position(self.setup.active_term_id, self.setup.term_offset)
    }

    pub(super) fn space(&self) -> ReservedSpace {
        let reserved = (self.join_position(), self.reserved);
        let is_sparse = self.storage != Storage::Whole;
        ReservedSpace::new(reserved, self.setup.term_length, is_sparse, image::WRITTEN_AHEAD_MAX)
    }

    /// Whether the sender declares group semantics.
    pub(super) fn is_group(&self) -> bool {
        self.setup.flags & flags::GROUP != 0
    }
}
