//! The metrics of the driver's system counters, which Aeron identifies by id instead of by type.

use wire::counters::SystemCounter as System;

/// A counter, the name of its metric without the prefix `coracle_`, and the help text. If the name
/// contains `_seconds`, the counter is in nanoseconds.
pub(super) type Row<C> = (C, &'static str, &'static str);

const MAX_CYCLE: &str = "Longest duty cycle since the start.";
const SLOW_CYCLES: &str = "Duty cycles that took longer than their threshold.";
const ERRORS: &str = "Errors, including repeated ones.";

pub(super) const DRIVER: &[Row<System>] = &[
    (System::BytesSent, "driver_sent_bytes_total", "Bytes sent over UDP."),
    (System::BytesReceived, "driver_received_bytes_total", "Bytes received over UDP."),
    (System::NaksSent, "driver_sent_naks_total", "NAKs sent: requests to resend lost data."),
    (
        System::NaksReceived,
        "driver_received_naks_total",
        "NAKs received: requests to resend lost data.",
    ),
    (System::RetransmitsSent, "driver_retransmits_total", "Retransmissions."),
    (System::RetransmittedBytes, "driver_retransmitted_bytes_total", "Bytes sent again."),
    (System::LossGapFills, "driver_gap_fills_total", "Gaps skipped on unreliable channels."),
    (System::InvalidPackets, "driver_invalid_packets_total", "Datagrams with invalid frames."),
    (System::ShortSends, "driver_short_sends_total", "Sends that a socket refused."),
    (
        System::SenderFlowControlLimits,
        "driver_back_pressure_total",
        "Times that flow control has stopped a sender.",
    ),
    (System::FlowControlOverRuns, "driver_overruns_total", "Datagrams beyond the window."),
    (
        System::UnblockedPublications,
        "driver_unblocked_publications_total",
        "Publications unblocked after an abandoned claim.",
    ),
    (System::ClientTimeouts, "driver_client_timeouts_total", "Clients that timed out."),
    (System::Errors, "driver_errors_total", ERRORS),
    (System::BytesCurrentlyMapped, "driver_mapped_bytes", "Length of all mapped log buffers."),
];

/// The name and the rows of each agent of the driver. The name is the value of the label `agent`.
pub(super) const DRIVER_AGENTS: [(&str, [Row<System>; 2]); 3] = [
    (
        "conductor",
        cycles(System::ConductorMaxCycleTime, System::ConductorCycleTimeThresholdExceeded),
    ),
    ("sender", cycles(System::SenderMaxCycleTime, System::SenderCycleTimeThresholdExceeded)),
    ("receiver", cycles(System::ReceiverMaxCycleTime, System::ReceiverCycleTimeThresholdExceeded)),
];

const fn cycles(longest: System, slow: System) -> [Row<System>; 2] {
    [
        (longest, "driver_max_cycle_seconds", MAX_CYCLE),
        (slow, "driver_slow_cycles_total", SLOW_CYCLES),
    ]
}
