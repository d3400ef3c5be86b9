//! Messages with which a service's `Outbox` delivers reports to a client
//! (docs/services/reports.md). A report is a numbered message that the service keeps until its
//! recipient has processed it. The cluster protocol treats all these messages as payload.
//!
//! ```text
//!                 0      8           16             24             32
//! report          | mark | recipient | number       | payload ...
//! status          | mark | recipient | acknowledged | first        | state    |
//! acknowledgement | mark | kind      | recipient    | processed    | received |
//! check           | mark | recipient | number       | sent         | checksum |
//! ```
//!
//! All values are little-endian, and `mark` is a checksum over the other header fields.
//!
//! After a restore, a number may name another report than the client has had. So before a client
//! acknowledges anything to a leader, it asks for a [`ReportCheck`].
//!
//! Clients of the first protocol version send requests without a mark (see the parent module). Such
//! a request has a positive message number at offset 8. An acknowledgement has `kind` at that
//! offset, and `kind` is always negative. So no service mistakes an acknowledgement for a request.

use super::{encode_with_mark, split_marked};

/// Initial values of the checksum in the mark, one for each kind of message. They are arbitrary.
const REPORT_SEED: u64 = 0x6b1e_d94a_07c3_85f2;
const STATUS_SEED: u64 = 0x3fa8_51d6_e27b_0c49;
const ACKNOWLEDGEMENT_SEED: u64 = 0xc45d_7e90_b836_1fa3;
const CHECK_SEED: u64 = 0x91d2_4c6f_5ab0_e837;

/// Values of `kind`.
const CONTINUE: i64 = -1;
const RESEND: i64 = -2;

/// The header of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportHeader {
    /// Chosen by the application, for example the id of an account.
    pub recipient: i64,
    /// Positive, and one higher than in the recipient's previous report.
    pub number: i64,
}

/// Whether the service sends a recipient's reports to the session that gets a [`ReportStatus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeliveryState {
    /// The service sends the reports to this session.
    Delivering,
    /// A newer session receives the reports.
    Superseded,
    /// The client has acknowledged a report that the service has never sent.
    UnknownNumber,
    /// The service does not allow the session to receive these reports, or has no room for another
    /// recipient. Unknown states of later versions are also decoded as this one.
    Refused,
}

/// The service's answer to an [`Acknowledgement`] that asks for reports. The service also sends it
/// when it discards reports, refuses a session, or moves the delivery to another session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct ReportStatus {
    pub recipient: i64,
    /// The recipient has processed all reports up to this number.
    pub acknowledged: i64,
    /// Number of the oldest report that the service keeps, or of the next one if it keeps none.
    pub first: i64,
    pub state: DeliveryState,
}

/// A client's progress with the reports of a recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Acknowledgement {
    pub recipient: i64,
    /// The service may delete all reports up to this number.
    pub processed: i64,
    /// The client has all reports up to this number. At least `processed`.
    pub received: i64,
    /// Whether the service has to send a [`ReportStatus`], and all reports after `received`.
    pub wants_resend: bool,
}

/// What this history knows of a report: the answer to [`Acknowledgement::asking_about`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct ReportCheck {
    pub recipient: i64,
    pub number: i64,
    /// No client has been sent a report with a higher number.
    pub sent: i64,
    /// The [`checksum`] of report `number`; `None`, as -1, if that is not kept.
    pub checksum: Option<u32>,
}

/// The CRC-32 of a report's payload.
#[must_use]
pub fn checksum(payload: &[u8]) -> u32 {
    crc32fast::hash(payload)
}

impl ReportCheck {
    /// The message as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; 40] {
        let checksum = self.checksum.map_or(-1, i64::from);
        encode_with_mark(CHECK_SEED, [self.recipient, self.number, self.sent, checksum])
    }

    /// Decodes the message; `None` if it is a different message.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<Self> {
        let ([recipient, number, sent, checksum], _) = split_marked(CHECK_SEED, message)?;
        Some(Self { recipient, number, sent, checksum: checksum.try_into().ok() })
    }
}

impl ReportHeader {
    /// Length in bytes.
    pub const LENGTH: usize = 24;

    /// The header as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; Self::LENGTH] {
        encode_with_mark(REPORT_SEED, [self.recipient, self.number])
    }

    /// Splits a report into header and payload; `None` if it is a different message.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<(Self, &[u8])> {
        let ([recipient, number], payload) = split_marked(REPORT_SEED, message)?;
        (number >= 1).then_some((Self { recipient, number }, payload))
    }
}

impl ReportStatus {
    /// The message as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; 40] {
        let state = match self.state {
            DeliveryState::Delivering => 0,
            DeliveryState::Superseded => 1,
            DeliveryState::UnknownNumber => 2,
            DeliveryState::Refused => 3,
        };
        encode_with_mark(STATUS_SEED, [self.recipient, self.acknowledged, self.first, state])
    }

    /// Decodes the message; `None` if it is a different message, or its numbers are impossible.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<Self> {
        let ([recipient, acknowledged, first, state], _) = split_marked(STATUS_SEED, message)?;
        let state = match state {
            0 => DeliveryState::Delivering,
            1 => DeliveryState::Superseded,
            2 => DeliveryState::UnknownNumber,
            _ => DeliveryState::Refused,
        };
        (0..first).contains(&acknowledged).then_some(Self { recipient, acknowledged, first, state })
    }
}

impl Acknowledgement {
    /// Asks for a [`ReportCheck`], and acknowledges nothing. No service has sent the report that
    /// `received` names here. So one without checks answers [`DeliveryState::UnknownNumber`], and
    /// comes to the same state.
    #[must_use]
    pub const fn asking_about(recipient: i64, number: i64) -> Self {
        Self { recipient, processed: number, received: i64::MAX, wants_resend: false }
    }

    /// Whether this only [asks about](Self::asking_about) the report `processed`.
    #[must_use]
    pub const fn is_question(&self) -> bool {
        self.received == i64::MAX
    }

    /// The message as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; 40] {
        let kind = if self.wants_resend { RESEND } else { CONTINUE };
        encode_with_mark(
            ACKNOWLEDGEMENT_SEED,
            [kind, self.recipient, self.processed, self.received],
        )
    }

    /// Decodes the message; `None` if it is a different message, or its numbers are impossible.
    #[must_use]
    pub fn decode(message: &[u8]) -> Option<Self> {
        let ([kind, recipient, processed, received], _) =
            split_marked(ACKNOWLEDGEMENT_SEED, message)?;
        let is_valid = matches!(kind, CONTINUE | RESEND) && (0..=received).contains(&processed);
        is_valid.then_some(Self { recipient, processed, received, wants_resend: kind == RESEND })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::numbered::RequestHeader;

    const ACK: Acknowledgement =
        Acknowledgement { recipient: 7, processed: 2, received: 3, wants_resend: true };

    #[test]
    fn messages_survive_a_round_trip_and_are_refused_if_truncated() {
        let header = ReportHeader { recipient: -7, number: 9 };
        let report = [&header.encode()[..], b"fill"].concat();
        assert_eq!(ReportHeader::decode(&report), Some((header, &b"fill"[..])));
        let state = DeliveryState::Superseded;
        let status = ReportStatus { recipient: 7, acknowledged: 2, first: 5, state };
        assert_eq!(ReportStatus::decode(&status.encode()), Some(status));
        assert_eq!(Acknowledgement::decode(&ACK.encode()), Some(ACK));
        for checksum in [None, Some(u32::MAX)] {
            let check = ReportCheck { recipient: 7, number: 2, sent: 3, checksum };
            assert_eq!(ReportCheck::decode(&check.encode()), Some(check));
            assert_eq!(ReportCheck::decode(&check.encode()[..39]), None);
        }
        assert_eq!(ReportHeader::decode(&report[..23]), None);
        assert_eq!(ReportStatus::decode(&status.encode()[..39]), None);
        assert_eq!(Acknowledgement::decode(&ACK.encode()[..39]), None);
    }

    #[test]
    fn an_acknowledgement_is_skipped_by_other_decoders_and_refused_if_invalid() {
        assert_eq!(RequestHeader::decode(&ACK.encode()), None);
        assert_eq!(ReportStatus::decode(&ACK.encode()), None);
        for processed in [-1, 4] {
            assert_eq!(
                Acknowledgement::decode(&Acknowledgement { processed, ..ACK }.encode()),
                None
            );
        }
    }
}
