//! The events that an operator can enable in the event log, with the names and numbers from Aeron's
//! logging agent. Each event belongs to one *part*: driver, archive or cluster.
//!
//! Coracle does not log all of them. The crates `driver`, `archive` and `cluster` each have a
//! module that says which event has which code.

/// The code of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventCode {
    /// [`DRIVER`], [`ARCHIVE`] or [`CLUSTER`].
    part: usize,
    /// Below 64, so that sets of codes fit into a `u64`.
    number: u32,
    name: &'static str,
}

/// Identifies the driver as the part to which the events in [`driver`] belong.
pub const DRIVER: usize = 0;
/// Identifies the archive as the part to which the events in [`archive`] belong.
pub const ARCHIVE: usize = 1;
/// Identifies the cluster as the part to which the events in [`cluster`] belong.
pub const CLUSTER: usize = 2;

/// All codes of each part.
pub(super) const BY_PART: [&[EventCode]; 3] = [driver::ALL, archive::ALL, cluster::ALL];

impl EventCode {
    /// The name that Aeron gives the event.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// The number that Aeron gives the event. Options accept it in place of the name.
    #[must_use]
    pub const fn number(self) -> u32 {
        self.number
    }

    pub(super) const fn part(self) -> usize {
        self.part
    }

    pub(super) const fn part_name(self) -> &'static str {
        ["driver", "archive", "cluster"][self.part]
    }
}

macro_rules! codes {
    ($part:expr; $($name:ident = $number:literal,)*) => {
        $(pub const $name: EventCode =
            EventCode { part: $part, number: $number, name: stringify!($name) };)*

        /// All codes, in the order of their numbers.
        pub const ALL: &[EventCode] = &[$($name),*];
    };
}

/// Events of the media driver.
#[allow(missing_docs)] // Aeron's names.
pub mod driver {
    use super::{DRIVER, EventCode};

    codes! { DRIVER;
        FRAME_IN = 1,
        FRAME_OUT = 2,
        CMD_IN_ADD_PUBLICATION = 3,
        CMD_IN_REMOVE_PUBLICATION = 4,
        CMD_IN_ADD_SUBSCRIPTION = 5,
        CMD_IN_REMOVE_SUBSCRIPTION = 6,
        CMD_OUT_PUBLICATION_READY = 7,
        CMD_OUT_AVAILABLE_IMAGE = 8,
        CMD_OUT_ON_OPERATION_SUCCESS = 12,
        CMD_IN_KEEPALIVE_CLIENT = 13,
        REMOVE_PUBLICATION_CLEANUP = 14,
        REMOVE_SUBSCRIPTION_CLEANUP = 15,
        REMOVE_IMAGE_CLEANUP = 16,
        CMD_OUT_ON_UNAVAILABLE_IMAGE = 17,
        SEND_CHANNEL_CREATION = 23,
        RECEIVE_CHANNEL_CREATION = 24,
        SEND_CHANNEL_CLOSE = 25,
        RECEIVE_CHANNEL_CLOSE = 26,
        CMD_IN_ADD_DESTINATION = 30,
        CMD_IN_REMOVE_DESTINATION = 31,
        CMD_IN_ADD_EXCLUSIVE_PUBLICATION = 32,
        CMD_OUT_EXCLUSIVE_PUBLICATION_READY = 33,
        CMD_OUT_ERROR = 34,
        CMD_IN_ADD_COUNTER = 35,
        CMD_IN_REMOVE_COUNTER = 36,
        CMD_OUT_SUBSCRIPTION_READY = 37,
        CMD_OUT_COUNTER_READY = 38,
        CMD_OUT_ON_UNAVAILABLE_COUNTER = 39,
        CMD_IN_CLIENT_CLOSE = 40,
        CMD_IN_ADD_RCV_DESTINATION = 41,
        CMD_IN_REMOVE_RCV_DESTINATION = 42,
        CMD_OUT_ON_CLIENT_TIMEOUT = 43,
        CMD_IN_TERMINATE_DRIVER = 44,
        UNTETHERED_SUBSCRIPTION_STATE_CHANGE = 45,
        NAME_RESOLUTION_NEIGHBOR_ADDED = 46,
        NAME_RESOLUTION_NEIGHBOR_REMOVED = 47,
        FLOW_CONTROL_RECEIVER_ADDED = 48,
        FLOW_CONTROL_RECEIVER_REMOVED = 49,
        NAME_RESOLUTION_RESOLVE = 50,
        TEXT_DATA = 51,
        NAME_RESOLUTION_LOOKUP = 52,
        NAME_RESOLUTION_HOST_NAME = 53,
        NAK_SENT = 54,
        RESEND = 55,
        CMD_IN_REMOVE_DESTINATION_BY_ID = 56,
        CMD_IN_REJECT_IMAGE = 57,
        NAK_RECEIVED = 58,
        PUBLICATION_REVOKE = 59,
        PUBLICATION_IMAGE_REVOKE = 60,
    }

    /// The events that occur for each frame that is sent or received. Coracle does not log them.
    pub(crate) const OF_FRAMES: [EventCode; 5] =
        [FRAME_IN, FRAME_OUT, NAK_SENT, RESEND, NAK_RECEIVED];
}

/// Events of the archive.
#[allow(missing_docs)] // Aeron's names.
pub mod archive {
    use super::{ARCHIVE, EventCode};

    codes! { ARCHIVE;
        CMD_IN_CONNECT = 1,
        CMD_IN_CLOSE_SESSION = 2,
        CMD_IN_START_RECORDING = 3,
        CMD_IN_STOP_RECORDING = 4,
        CMD_IN_REPLAY = 5,
        CMD_IN_STOP_REPLAY = 6,
        CMD_IN_LIST_RECORDINGS = 7,
        CMD_IN_LIST_RECORDINGS_FOR_URI = 8,
        CMD_IN_LIST_RECORDING = 9,
        CMD_IN_EXTEND_RECORDING = 10,
        CMD_IN_RECORDING_POSITION = 11,
        CMD_IN_TRUNCATE_RECORDING = 12,
        CMD_IN_STOP_RECORDING_SUBSCRIPTION = 13,
        CMD_IN_STOP_POSITION = 14,
        CMD_IN_FIND_LAST_MATCHING_RECORD = 15,
        CMD_IN_LIST_RECORDING_SUBSCRIPTIONS = 16,
        CMD_IN_START_BOUNDED_REPLAY = 17,
        CMD_IN_STOP_ALL_REPLAYS = 18,
        CMD_IN_REPLICATE = 19,
        CMD_IN_STOP_REPLICATION = 20,
        CMD_IN_START_POSITION = 21,
        CMD_IN_DETACH_SEGMENTS = 22,
        CMD_IN_DELETE_DETACHED_SEGMENTS = 23,
        CMD_IN_PURGE_SEGMENTS = 24,
        CMD_IN_ATTACH_SEGMENTS = 25,
        CMD_IN_MIGRATE_SEGMENTS = 26,
        CMD_IN_AUTH_CONNECT = 27,
        CMD_IN_KEEP_ALIVE = 28,
        CMD_IN_TAGGED_REPLICATE = 29,
        CMD_OUT_RESPONSE = 30,
        CMD_IN_START_RECORDING2 = 31,
        CMD_IN_EXTEND_RECORDING2 = 32,
        CMD_IN_STOP_RECORDING_BY_IDENTITY = 33,
        REPLICATION_SESSION_STATE_CHANGE = 34,
        CONTROL_SESSION_STATE_CHANGE = 35,
        REPLAY_SESSION_ERROR = 36,
        CATALOG_RESIZE = 37,
        CMD_IN_PURGE_RECORDING = 38,
        CMD_IN_REPLICATE2 = 39,
        RECORDING_SIGNAL = 40,
        REPLICATION_SESSION_DONE = 41,
        CMD_IN_REQUEST_REPLAY_TOKEN = 42,
        REPLAY_SESSION_STATE_CHANGE = 43,
        RECORDING_SESSION_STATE_CHANGE = 44,
        CMD_IN_MAX_RECORDED_POSITION = 45,
        PERSISTENT_SUBSCRIPTION_STATE_CHANGE = 46,
        PERSISTENT_SUBSCRIPTION_JOINED_LIVE = 47,
        PERSISTENT_SUBSCRIPTION_LEFT_LIVE = 48,
    }
}

/// Events of the consensus module.
#[allow(missing_docs)] // Aeron's names.
pub mod cluster {
    use super::{CLUSTER, EventCode};

    codes! { CLUSTER;
        ELECTION_STATE_CHANGE = 1,
        NEW_LEADERSHIP_TERM = 2,
        STATE_CHANGE = 3,
        ROLE_CHANGE = 4,
        CANVASS_POSITION = 5,
        REQUEST_VOTE = 6,
        CATCHUP_POSITION = 7,
        STOP_CATCHUP = 8,
        TRUNCATE_LOG_ENTRY = 9,
        REPLAY_NEW_LEADERSHIP_TERM = 10,
        APPEND_POSITION = 11,
        COMMIT_POSITION = 12,
        APPEND_SESSION_CLOSE = 14,
        DYNAMIC_JOIN_STATE_CHANGE_UNUSED = 15,
        CLUSTER_BACKUP_STATE_CHANGE = 16,
        TERMINATION_POSITION = 17,
        TERMINATION_ACK = 18,
        SERVICE_ACK = 19,
        REPLICATION_ENDED = 20,
        STANDBY_SNAPSHOT_NOTIFICATION = 21,
        NEW_ELECTION = 22,
        APPEND_SESSION_OPEN = 23,
        CLUSTER_SESSION_STATE_CHANGE = 24,
        VOTE = 25,
        SNAPSHOT_ENTRY_INVALIDATION = 26,
    }
}
