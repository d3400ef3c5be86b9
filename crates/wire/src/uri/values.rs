//! Parsers for the values of parameters.

use super::{ChannelUri, UriError, key};
use crate::frame::MTU_LENGTH_MAX;
use crate::position::{FRAME_ALIGNMENT, SessionId, StreamId, TermId, is_term_length};
use alloc::string::ToString;

/// Value of `session-id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionIdParameter {
    /// The session id itself.
    Id(SessionId),
    /// The session id of the publication that has this tag in `Tags::entity`.
    OfTag(i64),
}

/// Value of `tags`: numbers by which other channels of the same driver refer to a channel, and to a
/// publication or subscription on that channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tags {
    /// Tag of the channel.
    pub channel: i64,
    /// Tag of the publication or subscription.
    pub entity: Option<i64>,
}

/// Where a publication begins: the values of `init-term-id`, `term-id` and `term-offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InitialPosition {
    /// First term of the stream.
    pub initial_term_id: TermId,
    /// Term in which the publication begins.
    pub term_id: TermId,
    /// Offset in that term, in bytes. The caller must check that it is at most the term length.
    pub term_offset: i32,
}

/// Value of `control-mode`: how the destinations of a channel are added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlMode {
    /// The endpoint is the only destination. Unknown modes are parsed as this mode, as in Aeron's
    /// Java driver.
    None,
    /// Clients add and remove destinations by commands.
    Manual,
    /// Each receiver that sends status messages is a destination.
    Dynamic,
    /// The requester of a response channel is the only destination.
    Response,
}

impl ControlMode {
    /// Whether there may be several destinations.
    #[must_use]
    pub const fn is_multi_destination(self) -> bool {
        matches!(self, Self::Manual | Self::Dynamic)
    }
}

/// Value of `group`: whether a receiver is one of several. In a group, receivers delay their NAKs
/// by random times, so that usually only one of them sends a NAK.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Group {
    /// The driver assumes a group if the endpoint is a multicast address, or if the setup frame of
    /// the sender has the flag [`GROUP`](crate::frame::flags::GROUP).
    #[default]
    Infer,
    /// The channel has `group=true` or `group=false`.
    Is(bool),
}

/// Where the driver writes a time stamp into a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampOffset {
    /// Into the reserved value of the header.
    ReservedValue,
    /// Into the payload, at this offset in bytes.
    Payload(i32),
}

/// Parses a number of bytes: digits, then optionally `k`, `m` or `g` in either case. `k` stands for
/// 1024 bytes.
#[must_use]
pub fn parse_size(text: &str) -> Option<i64> {
    let (digits, shift) = match text.as_bytes().last()? {
        b'k' | b'K' => (&text[..text.len() - 1], 10),
        b'm' | b'M' => (&text[..text.len() - 1], 20),
        b'g' | b'G' => (&text[..text.len() - 1], 30),
        _ => (text, 0),
    };
    parse_digits(digits)?.checked_mul(1 << shift)
}

/// Parses a duration and returns it in nanoseconds: digits, then optionally `ns`, `us`, `ms` or
/// `s`. A number without a unit is in nanoseconds.
#[must_use]
pub fn parse_duration_ns(text: &str) -> Option<i64> {
    let units = [("ns", 1), ("us", 1_000), ("ms", 1_000_000), ("s", 1_000_000_000)];
    let strip_unit = |(unit, factor)| Some((text.strip_suffix(unit)?, factor));
    let (digits, factor): (&str, i64) = units.into_iter().find_map(strip_unit).unwrap_or((text, 1));
    parse_digits(digits)?.checked_mul(factor)
}

/// Parses a number without a sign.
pub(super) fn parse_digits(text: &str) -> Option<i64> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

impl ChannelUri {
    /// Parses the value of a parameter, if it is given. `expected` describes the valid values in
    /// the error.
    pub(super) fn parse_parameter<T>(
        &self,
        key: &str,
        expected: &'static str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, UriError> {
        let Some(value) = self.value(key) else {
            return Ok(None);
        };
        let invalid_value =
            || UriError::Value { key: key.to_string(), value: value.to_string(), expected };
        parse(value).map(Some).ok_or_else(invalid_value)
    }

    /// A 32-bit number, if given.
    ///
    /// # Errors
    /// The value is invalid: the error names it and the key.
    pub fn i32(&self, key: &str) -> Result<Option<i32>, UriError> {
        self.parse_parameter(key, "a 32-bit number", |text| text.parse().ok())
    }

    /// A 64-bit number, if given.
    ///
    /// # Errors
    /// The value is invalid: the error names it and the key.
    pub fn i64(&self, key: &str) -> Result<Option<i64>, UriError> {
        self.parse_parameter(key, "a 64-bit number", |text| text.parse().ok())
    }

    /// `true` or `false`, if given. Any other text is an error, whereas Aeron's Java driver reads
    /// such text as `false`.
    ///
    /// # Errors
    /// The value is invalid: the error names it and the key.
    pub fn bool(&self, key: &str) -> Result<Option<bool>, UriError> {
        self.parse_parameter(key, "true or false", |text| text.parse().ok())
    }

    /// A size below 2 GiB in bytes, if given.
    ///
    /// # Errors
    /// The value is invalid: the error names it and the key.
    pub fn size(&self, key: &str) -> Result<Option<i32>, UriError> {
        self.parse_parameter(key, "a size below 2g", |text| parse_size(text)?.try_into().ok())
    }

    /// A duration in nanoseconds, if given.
    ///
    /// # Errors
    /// The value is invalid: the error names it and the key.
    pub fn duration_ns(&self, key: &str) -> Result<Option<i64>, UriError> {
        self.parse_parameter(key, "a duration such as 5s, 20ms, 7us or 9ns", parse_duration_ns)
    }

    /// The session id, if given.
    ///
    /// # Errors
    /// The value is neither a number nor `tag:` and a number.
    pub fn session_id(&self) -> Result<Option<SessionIdParameter>, UriError> {
        self.parse_parameter(key::SESSION_ID, "a 32-bit number or tag:<number>", |text| {
            if let Some(tag) = text.strip_prefix("tag:") {
                return tag.parse().ok().map(SessionIdParameter::OfTag);
            }
            text.parse().ok().map(|id| SessionIdParameter::Id(SessionId(id)))
        })
    }

    /// The tags, if given.
    ///
    /// # Errors
    /// The value is not one or two numbers.
    pub fn tags(&self) -> Result<Option<Tags>, UriError> {
        self.parse_parameter(key::TAGS, "one or two 64-bit numbers", |text| {
            Some(match text.split_once(',') {
                Some((channel, entity)) => {
                    Tags { channel: channel.parse().ok()?, entity: Some(entity.parse().ok()?) }
                }
                None => Tags { channel: text.parse().ok()?, entity: None },
            })
        })
    }

    /// The stream id, if given.
    ///
    /// # Errors
    /// The value is not a 32-bit number.
    pub fn stream_id(&self) -> Result<Option<StreamId>, UriError> {
        Ok(self.i32(key::STREAM_ID)?.map(StreamId))
    }

    /// The term length in bytes, if given.
    ///
    /// # Errors
    /// The value is not a power of two from 64 KiB to 1 GiB.
    pub fn term_length(&self) -> Result<Option<i32>, UriError> {
        self.parse_parameter(key::TERM_LENGTH, "a power of two from 64k to 1g", |text| {
            let length = parse_size(text)?.try_into().ok()?;
            is_term_length(length).then_some(length)
        })
    }

    /// The MTU in bytes, if given.
    ///
    /// # Errors
    /// The value is not a multiple of 32 from 64 to 65504.
    pub fn mtu(&self) -> Result<Option<i32>, UriError> {
        self.parse_parameter(key::MTU, "a multiple of 32 from 64 to 65504", |text| {
            let length: i32 = parse_size(text)?.try_into().ok()?;
            let is_valid = (64..=MTU_LENGTH_MAX).contains(&length) && length % FRAME_ALIGNMENT == 0;
            is_valid.then_some(length)
        })
    }

    /// Where a publication begins, if given.
    ///
    /// # Errors
    /// Only one or two of the three parameters are given, a value is not a number, the term id is
    /// before the initial term id, or the offset is not a multiple of 32 from 0 to 1 GiB.
    pub fn initial_position(&self) -> Result<Option<InitialPosition>, UriError> {
        let initial = self.i32(key::INITIAL_TERM_ID)?;
        let term_id = self.i32(key::TERM_ID)?;
        let offset =
            self.parse_parameter(key::TERM_OFFSET, "a multiple of 32 from 0 to 1g", |text| {
                let offset: i32 = parse_size(text)?.try_into().ok()?;
                (offset <= 1 << 30 && offset % FRAME_ALIGNMENT == 0).then_some(offset)
            })?;
        let (initial_term_id, term_id, term_offset) = match (initial, term_id, offset) {
            (None, None, None) => return Ok(None),
            (Some(initial), Some(id), Some(offset)) => (TermId(initial), TermId(id), offset),
            _ => return Err(UriError::IncompletePosition),
        };
        if term_id.terms_since(initial_term_id) < 0 {
            let (key, value) = (key::TERM_ID.to_string(), term_id.0.to_string());
            return Err(UriError::Value { key, value, expected: "at or after init-term-id" });
        }
        Ok(Some(InitialPosition { initial_term_id, term_id, term_offset }))
    }

    /// The multicast time to live, if given.
    ///
    /// # Errors
    /// The value is not a number from 0 to 255.
    pub fn ttl(&self) -> Result<Option<u8>, UriError> {
        self.parse_parameter(key::TTL, "a number from 0 to 255", |text| text.parse().ok())
    }

    /// How many ranges a publication retransmits at a time, if given.
    ///
    /// # Errors
    /// The value is not a number from 1 to 256.
    pub fn max_resend(&self) -> Result<Option<i32>, UriError> {
        self.parse_parameter(key::MAX_RESEND, "a number from 1 to 256", |text| {
            text.parse().ok().filter(|count| (1..=256).contains(count))
        })
    }

    /// How the destinations of the channel are added.
    #[must_use]
    pub fn control_mode(&self) -> ControlMode {
        match self.value(key::CONTROL_MODE) {
            Some("manual") => ControlMode::Manual,
            Some("dynamic") => ControlMode::Dynamic,
            Some("response") => ControlMode::Response,
            _ => ControlMode::None,
        }
    }

    /// Whether the receiver is one of a group; [`Group::Infer`] if the parameter is not given.
    ///
    /// # Errors
    /// The value is none of `true`, `false` and `infer`.
    pub fn group(&self) -> Result<Group, UriError> {
        let group =
            self.parse_parameter(key::GROUP, "true, false or infer", |text| match text {
                "infer" => Some(Group::Infer),
                _ => text.parse().ok().map(Group::Is),
            })?;
        Ok(group.unwrap_or_default())
    }

    /// Where the driver writes a time stamp, if given. `key` is one of the three `*-ts-offset`
    /// keys.
    ///
    /// # Errors
    /// The value is neither an offset nor `reserved`.
    pub fn timestamp_offset(&self, key: &str) -> Result<Option<TimestampOffset>, UriError> {
        self.parse_parameter(key, "an offset or \"reserved\"", |text| {
            Some(match text {
                "reserved" => TimestampOffset::ReservedValue,
                _ => TimestampOffset::Payload(parse_digits(text)?.try_into().ok()?),
            })
        })
    }
}
