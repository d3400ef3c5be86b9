//! Layout of counters: their metadata and values, type ids, keys and labels
//! (docs/reference/counters.md).
//!
//! ```text
//! metadata, 512 bytes each                      values, 128 bytes each
//!   0 state i32   | 4 type id i32                 0 value i64
//!   8 free-for-reuse deadline i64 (ms)            8 registration id i64
//!  16 key, 112 bytes                             16 owner id i64
//! 128 label length i32 | 132 label, 380 bytes    24 reference id i64 | 32 padding
//! ```

mod key;
mod label;
mod system;
pub mod table;

pub use key::{
    ChannelKey, ClientHeartbeatKey, KEY_CHANNEL_LENGTH_MAX, Key, LocalAddressKey, StreamKey,
};
pub use label::{LABEL_LENGTH_MAX, Label};
pub use system::SystemCounter;

/// Length of a metadata record, in bytes.
pub const METADATA_LENGTH: usize = 512;
/// Length of a values record, in bytes.
pub const VALUE_LENGTH: usize = 128;

/// Offset of the state (`i32`) in a metadata record, see [`state`].
pub const STATE_OFFSET: usize = 0;
/// Offset of the type id (`i32`).
pub const TYPE_ID_OFFSET: usize = 4;
/// Offset of the time from which a freed record can be allocated again (`i64`, epoch milliseconds).
pub const FREE_FOR_REUSE_DEADLINE_OFFSET: usize = 8;
/// Offset of the key.
pub const KEY_OFFSET: usize = 16;
/// Longest key, in bytes.
pub const KEY_LENGTH_MAX: usize = 112;
/// Offset of the label's length (`i32`).
pub const LABEL_LENGTH_OFFSET: usize = 128;
/// Offset of the label.
pub const LABEL_OFFSET: usize = 132;

/// Offset of the value (`i64`) in a values record.
pub const VALUE_OFFSET: usize = 0;
/// Offset of the registration id (`i64`) of the counter, or of the publication, subscription or
/// image to which the counter belongs.
pub const REGISTRATION_ID_OFFSET: usize = 8;
/// Offset of the owner's client id (`i64`).
pub const OWNER_ID_OFFSET: usize = 16;
/// Offset of the id of a related resource (`i64`), such as the image of a subscriber position.
pub const REFERENCE_ID_OFFSET: usize = 24;

/// Value of the free-for-reuse deadline while a record is allocated.
pub const NOT_FREE: i64 = i64::MAX;
/// Owner id of system counters and static counters. They belong to no client.
pub const DRIVER_OWNER_ID: i64 = -1;

/// States of a metadata record.
pub mod state {
    /// The record was never used. Readers stop at the first such record.
    pub const UNUSED: i32 = 0;
    /// The record is in use. This state is stored last, with release ordering.
    pub const ALLOCATED: i32 = 1;
    /// The record was freed, and can be allocated again after its deadline.
    pub const RECLAIMED: i32 = -1;
}

/// Values of channel status counters and of local address counters.
pub mod channel_status {
    /// The socket is not open yet.
    pub const INITIALIZING: i64 = 0;
    /// The socket is open.
    pub const ACTIVE: i64 = 1;
    /// The channel is being closed.
    pub const CLOSING: i64 = 2;
}

/// Identifies a counter: the index of its records in both buffers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CounterId(pub i32);

impl CounterId {
    /// No counter: IPC channels, for example, have no channel status.
    pub const NONE: Self = Self(-1);
}

/// The number of counters for which buffers of these lengths have space.
#[must_use]
pub const fn capacity(metadata_length: usize, values_length: usize) -> usize {
    let records = metadata_length / METADATA_LENGTH;
    let values = values_length / VALUE_LENGTH;
    if records < values { records } else { values }
}

/// Identifies the meaning of a counter. Applications use ids from 1000.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CounterTypeId(pub i32);

impl CounterTypeId {
    /// System counters, see [`SystemCounter`].
    pub const SYSTEM: Self = Self(0);
    /// The position up to which a publisher may write.
    pub const PUBLISHER_LIMIT: Self = Self(1);
    /// The position up to which a sender has sent.
    pub const SENDER_POSITION: Self = Self(2);
    /// The highest position that a receiver has received (high-water mark). Data below it may be
    /// missing.
    pub const RECEIVER_HWM: Self = Self(3);
    /// The position up to which a subscriber has consumed. Its client writes it.
    pub const SUBSCRIBER_POSITION: Self = Self(4);
    /// The position up to which a receiver has received everything, without gaps.
    pub const RECEIVER_POSITION: Self = Self(5);
    /// Status of a send channel, see [`channel_status`].
    pub const SEND_CHANNEL_STATUS: Self = Self(6);
    /// Status of a receive channel, see [`channel_status`].
    pub const RECEIVE_CHANNEL_STATUS: Self = Self(7);
    /// The position up to which flow control lets a sender send.
    pub const SENDER_LIMIT: Self = Self(9);
    /// A value of one image, such as its congestion window.
    pub const PER_IMAGE: Self = Self(10);
    /// Time of a client's last heartbeat, in epoch milliseconds. The client writes it.
    pub const CLIENT_HEARTBEAT: Self = Self(11);
    /// The position up to which a publisher has written.
    pub const PUBLISHER_POSITION: Self = Self(12);
    /// How often flow control stopped a sender (back-pressure events).
    pub const SENDER_BPE: Self = Self(13);
    /// Status of a bound socket. Its address is in the key.
    pub const LOCAL_ADDRESS: Self = Self(14);
    /// Number of drivers with which a driver exchanges names.
    pub const RESOLVER_NEIGHBORS: Self = Self(15);
    /// Number of names that a driver has received from other drivers.
    pub const RESOLVER_CACHE_ENTRIES: Self = Self(16);
    /// Number of receivers that count for flow control.
    pub const FLOW_CONTROL_RECEIVERS: Self = Self(17);
    /// Number of destinations of a multi-destination publication.
    pub const MDC_DESTINATIONS: Self = Self(18);
    /// Number of NAKs received for a publication.
    pub const NAKS_RECEIVED: Self = Self(19);
    /// Number of NAKs sent for an image.
    pub const NAKS_SENT: Self = Self(20);
    /// Whether a driver given by `aeron.driver.resolver.bootstrap.neighbor` has announced its name.
    pub const BOOTSTRAP_NEIGHBOR: Self = Self(21);
    /// Whether the driver has lacked space in its directory in the last 2 s: 1 if it has refused a
    /// publication or image with terms of at most 16 MiB, 2 if an existing one could not get space
    /// for its next part, else 0. Only Coracle's driver has it, from its first shortage on.
    pub const SPACE_SHORTAGE: Self = Self(980);
    /// How often a writer has woken the reader of a silent elastic log. Only Coracle's driver has
    /// these counters: one for its sender, and one for subscribers.
    pub const BELL: Self = Self(981);
    /// A redirected host name is one that the driver can resolve to either of two hosts. This
    /// counter selects the host: 0 or 1, or -1 for neither. Clients write it.
    pub const REDIRECTED_NAME: Self = Self(2001);

    /// The name with which the labels of counters of this type begin.
    ///
    /// `None` if these labels do not begin with a name, or if there are several names. Publisher
    /// positions and local addresses have two names each: see the constants below.
    #[must_use]
    pub const fn name(self) -> Option<&'static str> {
        Some(match self {
            Self::PUBLISHER_LIMIT => "pub-lmt",
            Self::SENDER_POSITION => "snd-pos",
            Self::RECEIVER_HWM => "rcv-hwm",
            Self::SUBSCRIBER_POSITION => "sub-pos",
            Self::RECEIVER_POSITION => "rcv-pos",
            Self::SEND_CHANNEL_STATUS => "snd-channel",
            Self::RECEIVE_CHANNEL_STATUS => "rcv-channel",
            Self::SENDER_LIMIT => "snd-lmt",
            Self::CLIENT_HEARTBEAT => "client-heartbeat",
            Self::SENDER_BPE => "snd-bpe",
            Self::FLOW_CONTROL_RECEIVERS => "fc-receivers",
            Self::MDC_DESTINATIONS => "mdc-num-dest",
            Self::NAKS_RECEIVED => "snd-naks-received",
            Self::NAKS_SENT => "rcv-naks-sent",
            _ => return None,
        })
    }
}

/// Name of the position counter of a publication that several threads may use.
pub const PUBLISHER_POSITION_CONCURRENT: &str = "pub-pos (concurrent)";
/// Name of the position counter of a publication with a single writer.
pub const PUBLISHER_POSITION_EXCLUSIVE: &str = "pub-pos (exclusive)";
/// Name of the address counter of a sending socket.
pub const SEND_LOCAL_ADDRESS: &str = "snd-local-sockaddr";
/// Name of the address counter of a receiving socket.
pub const RECEIVE_LOCAL_ADDRESS: &str = "rcv-local-sockaddr";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smaller_buffer_limits_the_capacity() {
        assert_eq!(capacity(32 << 20, 8 << 20), 65_536);
        assert_eq!(capacity(1024, 8 << 20), 2);
        assert_eq!(capacity(32 << 20, 127), 0);
    }
}
