//! System counters. Every driver has exactly one of each.

/// A counter of the whole driver. Its counter id, key and registration id are the number of the
/// variant. Its type id is 0 and its owner -1.
///
/// The labels are those of Aeron 1.51, except that counter 45 has the label from Aeron 1.53. Aeron
/// 1.51 calls this counter `Failed offers to AsyncExecutorProxy`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(i32)]
pub enum SystemCounter {
    /// Bytes that senders handed to sockets.
    BytesSent = 0,
    /// Bytes that receivers took from sockets.
    BytesReceived = 1,
    /// Commands for the receiver that did not fit into its queue at the first attempt.
    ReceiverProxyFails = 2,
    /// Commands for the sender that did not fit into its queue at the first attempt.
    SenderProxyFails = 3,
    /// Commands for the conductor that did not fit into its queue at the first attempt.
    ConductorProxyFails = 4,
    /// NAKs that receivers sent.
    NaksSent = 5,
    /// NAKs that senders received.
    NaksReceived = 6,
    /// Status messages that receivers sent.
    StatusMessagesSent = 7,
    /// Status messages that senders received.
    StatusMessagesReceived = 8,
    /// Heartbeats that senders sent.
    HeartbeatsSent = 9,
    /// Heartbeats that receivers received.
    HeartbeatsReceived = 10,
    /// Retransmissions by senders.
    RetransmitsSent = 11,
    /// Datagrams below the position up to which subscribers have consumed the stream.
    FlowControlUnderRuns = 12,
    /// Datagrams that are too far ahead of the position up to which subscribers have consumed the
    /// stream. Also counts datagrams for which the log buffer has no disk space yet.
    FlowControlOverRuns = 13,
    /// Datagrams that are not valid frames.
    InvalidPackets = 14,
    /// Errors that were reported to the error log, repeated ones included.
    Errors = 15,
    /// Sends that a socket refused, entirely or in part.
    ShortSends = 16,
    /// Log buffers that could not be deleted.
    FreeFails = 17,
    /// How often flow control stopped a sender.
    SenderFlowControlLimits = 18,
    /// Publications that were unblocked after a publisher died within a message.
    UnblockedPublications = 19,
    /// Commands that were unblocked after a client died while it wrote them.
    UnblockedCommands = 20,
    /// Receivers whose multicast TTL is lower than that of their sender.
    PossibleTtlAsymmetry = 21,
    /// Selects how threads with the idle strategy `controllable` idle. Operators write it.
    ControllableIdleStrategy = 22,
    /// Gaps that were filled with padding instead of repaired, with `reliable=false`.
    LossGapFills = 23,
    /// Clients that were removed because their heartbeat was too old.
    ClientTimeouts = 24,
    /// Host names that got another address.
    ResolutionChanges = 25,
    /// Longest duty cycle of the conductor, in nanoseconds.
    ConductorMaxCycleTime = 26,
    /// Duty cycles of the conductor that exceeded the threshold in the counter's label.
    ConductorCycleTimeThresholdExceeded = 27,
    /// Longest duty cycle of the sender, in nanoseconds.
    SenderMaxCycleTime = 28,
    /// Duty cycles of the sender that exceeded the threshold in the counter's label.
    SenderCycleTimeThresholdExceeded = 29,
    /// Longest duty cycle of the receiver, in nanoseconds.
    ReceiverMaxCycleTime = 30,
    /// Duty cycles of the receiver that exceeded the threshold in the counter's label.
    ReceiverCycleTimeThresholdExceeded = 31,
    /// Longest lookup of a host name, in nanoseconds.
    NameResolverMaxTime = 32,
    /// Lookups of host names that exceeded the threshold in the counter's label.
    NameResolverTimeThresholdExceeded = 33,
    /// The driver's version as a [`SemanticVersion`](crate::bytes::SemanticVersion). In a driver of
    /// Coracle, the version of Aeron with which it is compatible.
    Version = 34,
    /// Bytes of log buffers that the driver has mapped.
    BytesCurrentlyMapped = 35,
    /// Bytes sent again.
    RetransmittedBytes = 36,
    /// Retransmissions that were refused because too many were in progress.
    RetransmitOverflow = 37,
    /// Error frames that senders received.
    ErrorFramesReceived = 38,
    /// Error frames that receivers sent.
    ErrorFramesSent = 39,
    /// Publications that were revoked.
    PublicationsRevoked = 40,
    /// Images whose publication was revoked.
    PublicationImagesRevoked = 41,
    /// Images that clients rejected.
    ImagesRejected = 42,
    /// Version of the protocol between clients and driver, encoded like `Version`.
    ControlProtocolVersion = 43,
    /// Status messages with impossible positions.
    StatusMessagesRejected = 44,
    /// Commands for Aeron's resource agent that did not fit into its queue at the first attempt.
    /// Always 0 in drivers of Coracle.
    ResourceAgentProxyFails = 45,
}

impl SystemCounter {
    /// All system counters, in the order of their ids.
    pub const ALL: [Self; COUNT] = [
        Self::BytesSent,
        Self::BytesReceived,
        Self::ReceiverProxyFails,
        Self::SenderProxyFails,
        Self::ConductorProxyFails,
        Self::NaksSent,
        Self::NaksReceived,
        Self::StatusMessagesSent,
        Self::StatusMessagesReceived,
        Self::HeartbeatsSent,
        Self::HeartbeatsReceived,
        Self::RetransmitsSent,
        Self::FlowControlUnderRuns,
        Self::FlowControlOverRuns,
        Self::InvalidPackets,
        Self::Errors,
        Self::ShortSends,
        Self::FreeFails,
        Self::SenderFlowControlLimits,
        Self::UnblockedPublications,
        Self::UnblockedCommands,
        Self::PossibleTtlAsymmetry,
        Self::ControllableIdleStrategy,
        Self::LossGapFills,
        Self::ClientTimeouts,
        Self::ResolutionChanges,
        Self::ConductorMaxCycleTime,
        Self::ConductorCycleTimeThresholdExceeded,
        Self::SenderMaxCycleTime,
        Self::SenderCycleTimeThresholdExceeded,
        Self::ReceiverMaxCycleTime,
        Self::ReceiverCycleTimeThresholdExceeded,
        Self::NameResolverMaxTime,
        Self::NameResolverTimeThresholdExceeded,
        Self::Version,
        Self::BytesCurrentlyMapped,
        Self::RetransmittedBytes,
        Self::RetransmitOverflow,
        Self::ErrorFramesReceived,
        Self::ErrorFramesSent,
        Self::PublicationsRevoked,
        Self::PublicationImagesRevoked,
        Self::ImagesRejected,
        Self::ControlProtocolVersion,
        Self::StatusMessagesRejected,
        Self::ResourceAgentProxyFails,
    ];

    /// The counter id, from 0 to 45.
    #[must_use]
    pub const fn id(self) -> i32 {
        self as i32
    }

    /// The beginning of the label. Drivers may append `: ` and their version (ids 15 and 34), the
    /// name of the resolver (25), or a threading mode or threshold (26 to 31 and 33).
    #[must_use]
    pub const fn label(self) -> &'static str {
        LABELS[self as usize]
    }
}

const COUNT: usize = 46;

const LABELS: [&str; COUNT] = [
    "Bytes sent",
    "Bytes received",
    "Failed offers to ReceiverProxy",
    "Failed offers to SenderProxy",
    "Failed offers to DriverConductorProxy",
    "NAKs sent",
    "NAKs received",
    "Status Messages sent",
    "Status Messages received",
    "Heartbeats sent",
    "Heartbeats received",
    "Retransmits sent",
    "Flow control under runs",
    "Flow control over runs",
    "Invalid packets",
    "Errors",
    "Short sends",
    "Failed attempts to free log buffers",
    "Sender flow control limits, i.e. back-pressure events",
    "Unblocked Publications",
    "Unblocked Control Commands",
    "Possible TTL Asymmetry",
    "ControllableIdleStrategy status",
    "Loss gap fills",
    "Client liveness timeouts",
    "Resolution changes",
    "Conductor max cycle time doing its work in ns",
    "Conductor work cycle exceeded threshold count",
    "Sender max cycle time doing its work in ns",
    "Sender work cycle exceeded threshold count",
    "Receiver max cycle time doing its work in ns",
    "Receiver work cycle exceeded threshold count",
    "NameResolver max time in ns",
    "NameResolver exceeded threshold count",
    "Aeron software",
    "Bytes currently mapped",
    "Retransmitted bytes",
    "Retransmit Pool Overflow count",
    "Error Frames received",
    "Error Frames sent",
    "Publications Revoked",
    "Publication Images Revoked",
    "Images rejected",
    "Control protocol version",
    "Status Messages rejected",
    "Failed offers to NativeResourceAgentProxy",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_count_up_from_zero() {
        for (id, counter) in (0..).zip(SystemCounter::ALL) {
            assert_eq!(counter.id(), id);
        }
    }
}
