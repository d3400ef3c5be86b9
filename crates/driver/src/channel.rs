//! Typed parameters of a channel URI.
//!
//! Host names and interfaces are not resolved here (see [`udp`]). The error code for each invalid
//! parameter is that of Aeron: `GENERIC` for some, `INVALID_CHANNEL` for others.

pub(crate) mod udp;

use std::str::FromStr;

use runtime::Nanos;
use runtime::identity::Audience;
use wire::position::{StreamId, align_frame, is_term_length};
use wire::uri::{ChannelUri, TimestampOffset, key};

use crate::config::{CongestionName, GroupChoice};
use crate::refusal::Refusal;
use crate::sender::flow::FlowSpec;
use crate::time_stamps;

/// Largest MTU in bytes: the longest UDP payload, 65507 bytes, rounded down to the frame alignment
/// of 32 bytes.
pub(crate) const MTU_MAX: i32 = 65_504;
/// Smallest MTU of a publication in bytes: a frame header and 32 bytes of payload.
pub(crate) const MTU_MIN: i32 = 64;
// The valid values of several parameters, as texts for error messages.
const DURATION: &str = "a duration such as 10ms";
const LENGTH: &str = "a length from 1 to 2147483647, such as 128k";
/// The id that stands for `response-correlation-id=prototype`: the publication belongs to no image
/// or subscription yet. It is not -1, because -1 in the metadata of a log means that the channel
/// gives no id.
pub(crate) const PROTOTYPE: i64 = -2;

/// A session id as given in a channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionChoice {
    Id(i32),
    /// The session id of the publication with this entity tag.
    Tag(i64),
}

/// Start position of a publication, if the channel gives one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StartPosition {
    pub(crate) initial_term_id: i32,
    pub(crate) term_id: i32,
    pub(crate) term_offset: i32,
}

/// How the destinations of a channel are added and removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ControlMode {
    /// One destination or one multicast group.
    #[default]
    None,
    /// By commands of the client.
    Manual,
    /// By status messages: each receiver that sends them is a destination.
    Dynamic,
    /// A response channel: its only destination is the sender of the requests.
    Response,
}

impl ControlMode {
    pub(crate) const fn is_multi_destination(self) -> bool {
        matches!(self, Self::Manual | Self::Dynamic)
    }
}

/// Timeouts of untethered subscribers; `None` if the channel does not give them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UntetheredParameters {
    pub(crate) window_limit: Option<Nanos>,
    pub(crate) linger: Option<Nanos>,
    pub(crate) resting: Option<Nanos>,
}

/// Parameters that every channel may have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommonParameters {
    pub(crate) channel_tag: Option<i64>,
    pub(crate) entity_tag: Option<i64>,
    pub(crate) session: Option<SessionChoice>,
    pub(crate) sparse: Option<bool>,
    pub(crate) is_elastic: bool,
    pub(crate) untethered: UntetheredParameters,
}

/// Parameters of publications. Lengths and windows are in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PublicationParameters {
    pub(crate) mtu: Option<i32>,
    pub(crate) term_length: Option<i32>,
    pub(crate) start: Option<StartPosition>,
    pub(crate) linger: Option<Nanos>,
    pub(crate) window: Option<i32>,
    pub(crate) max_resend: Option<i32>,
    pub(crate) signals_end: bool,
    pub(crate) spies_simulate_connection: Option<bool>,
    pub(crate) flow: Option<FlowSpec>,
    /// Whether the publication carries responses (`control-mode=response`).
    pub(crate) is_response: bool,
    pub(crate) response_correlation_id: Option<i64>,
    pub(crate) reserved_by: Option<i64>,
    pub(crate) greet: Option<i64>,
    pub(crate) audience: Option<Result<Audience, String>>,
    pub(crate) has_setup_backoff: bool,
}

/// Parameters of subscriptions. The window is in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SubscriptionParameters {
    pub(crate) reliable: Option<bool>,
    pub(crate) tether: Option<bool>,
    pub(crate) rejoin: Option<bool>,
    pub(crate) group: Option<GroupChoice>,
    pub(crate) group_tag: Option<i64>,
    pub(crate) window: Option<i32>,
    pub(crate) congestion: Option<CongestionName>,
    pub(crate) nak_delay: Option<Nanos>,
    pub(crate) greet: Option<i64>,
    pub(crate) audience: Option<Result<Audience, String>>,
}

/// Parameters of UDP channels, not yet resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UdpParameters {
    pub(crate) endpoint: Option<String>,
    pub(crate) control: Option<String>,
    pub(crate) interface: Option<String>,
    pub(crate) control_mode: ControlMode,
    pub(crate) ttl: Option<u8>,
    pub(crate) reply_to: Option<i64>,
    pub(crate) type_of_service: Option<u8>,
    pub(crate) send_buffer_length: Option<usize>,
    pub(crate) receive_buffer_length: Option<usize>,
    /// Where the sender writes the time at which it sends a message.
    pub(crate) send_time_stamp: Option<TimestampOffset>,
    /// Where the receiver writes the time at which it receives a message.
    pub(crate) receive_time_stamp: Option<TimestampOffset>,
    /// Where the receiver writes the time at which the host has received a message.
    pub(crate) media_time_stamp: Option<TimestampOffset>,
}

/// A parsed channel URI.
pub(crate) struct Channel<'a> {
    text: &'a str,
    uri: ChannelUri,
}

impl<'a> Channel<'a> {
    pub(crate) fn parse(text: &'a str) -> Result<Self, Refusal> {
        let uri = ChannelUri::parse(text).map_err(|error| Refusal::channel(error.to_string()))?;
        Ok(Self { text, uri })
    }

    pub(crate) fn text(&self) -> &'a str {
        self.text
    }

    pub(crate) fn is_ipc(&self) -> bool {
        self.uri.is_ipc()
    }

    pub(crate) fn is_spy(&self) -> bool {
        self.uri.is_spy()
    }

    /// Whether the channel is a response channel.
    pub(crate) fn is_response(&self) -> bool {
        self.get("control-mode") == Some("response")
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.uri.value(key)
    }

    /// The value of `endpoint`, as `host:port`.
    pub(crate) fn endpoint(&self) -> Option<&str> {
        self.get("endpoint")
    }

    /// Whether the URI has this key.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// The parsed value of a key; `None` if the URI does not have this key. If the value is
    /// invalid, `refuse` creates the error. Its argument is a text that names the value and the
    /// rule.
    fn parse_value<T>(
        &self,
        key: &str,
        rule: &str,
        parse: impl Fn(&str) -> Option<T>,
        refuse: fn(String) -> Refusal,
    ) -> Result<Option<T>, Refusal> {
        let Some(text) = self.get(key) else { return Ok(None) };
        parse(text).map(Some).ok_or_else(|| refuse(format!("{key}={text}: expected {rule}")))
    }

    /// The parsed value of a key. An invalid value is refused with `GENERIC`.
    fn value_or_generic_error<T>(
        &self,
        key: &str,
        rule: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, Refusal> {
        self.parse_value(key, rule, parse, Refusal::generic)
    }

    /// The parsed value of a key. An invalid value is refused with `INVALID_CHANNEL`.
    fn value_or_channel_error<T>(
        &self,
        key: &str,
        rule: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, Refusal> {
        self.parse_value(key, rule, parse, Refusal::channel)
    }

    /// Whether the value of a key is `true`, in upper or lower case. Any other text means false.
    /// `None` if the URI does not have this key.
    fn boolean(&self, key: &str) -> Option<bool> {
        self.get(key).map(|text| text.eq_ignore_ascii_case("true"))
    }

    /// Checks that `stream-id`, if given, is the stream id of the request. As in Aeron, only
    /// publications need this.
    pub(crate) fn check_stream_id(&self, requested: StreamId) -> Result<(), Refusal> {
        let rule = format!("{}, the stream id of the request", requested.0);
        let is_requested = |text: &str| (text.parse::<i32>() == Ok(requested.0)).then_some(());
        self.value_or_channel_error("stream-id", &rule, is_requested).map(|_| ())
    }

    /// The value of `peer`. A driver without keys ignores it, so only one with keys refuses an
    /// invalid one.
    fn audience(&self) -> Option<Result<Audience, String>> {
        let text = self.get(key::PEER)?;
        Some(runtime::config::Setting::parse(text).map_err(|rule| format!("peer={text}: {rule}")))
    }

    pub(crate) fn common(&self) -> Result<CommonParameters, Refusal> {
        let (channel_tag, entity_tag) = self.tags()?;
        Ok(CommonParameters {
            channel_tag,
            entity_tag,
            session: self.value_or_channel_error(
                "session-id",
                "a 32-bit number or tag:NUMBER",
                session_choice,
            )?,
            sparse: self.boolean("sparse"),
            is_elastic: self.boolean(key::ELASTIC).unwrap_or(false),
            untethered: UntetheredParameters {
                window_limit: self.value_or_generic_error(
                    "untethered-window-limit-timeout",
                    DURATION,
                    duration,
                )?,
                linger: self.value_or_generic_error(
                    "untethered-linger-timeout",
                    DURATION,
                    duration,
                )?,
                resting: self.value_or_generic_error(
                    "untethered-resting-timeout",
                    DURATION,
                    duration,
                )?,
            },
        })
    }

    /// The channel tag and the entity tag, in this order. As in Aeron, further tags are ignored. An
    /// IPC channel has no endpoint to tag, so its channel tag may be any text.
    fn tags(&self) -> Result<(Option<i64>, Option<i64>), Refusal> {
        let Some(text) = self.get("tags") else { return Ok((None, None)) };
        let invalid = || Refusal::channel(format!("tags={text}: expected numbers, as in 1,2"));
        let mut parts = text.split(',').map(|part| match part {
            "" => Ok(None),
            part => part.parse().map(Some).map_err(|_| invalid()),
        });
        let channel_tag = match parts.next().transpose() {
            Err(_) if self.is_ipc() => None,
            tag => tag?.flatten(),
        };
        Ok((channel_tag, parts.next().transpose()?.flatten()))
    }

    pub(crate) fn publication(&self) -> Result<PublicationParameters, Refusal> {
        let mtu =
            self.value_or_generic_error("mtu", "a multiple of 32 from 64 to 65504", |text| {
                size(text).filter(|&mtu| {
                    (i64::from(MTU_MIN)..=i64::from(MTU_MAX)).contains(&mtu) && mtu % 32 == 0
                })
            })?;
        let term_length =
            self.value_or_generic_error("term-length", "a power of two from 64k to 1g", |text| {
                size(text)
                    .and_then(|length| i32::try_from(length).ok())
                    .filter(|&l| is_term_length(l))
            })?;
        let flow = match self.get("fc") {
            None => None,
            Some(text) => Some(FlowSpec::parse(text).map_err(Refusal::generic)?),
        };
        let max_resend =
            self.value_or_channel_error("max-resend", "a number from 1 to 256", |text| {
                text.parse().ok().filter(|count| (1..=256).contains(count))
            })?;
        Ok(PublicationParameters {
            mtu: mtu.and_then(|mtu| i32::try_from(mtu).ok()),
            term_length,
            start: self.start_position()?,
            linger: self.value_or_generic_error("linger", DURATION, duration)?,
            window: self.value_or_channel_error("pub-wnd", LENGTH, positive_i32)?,
            max_resend,
            signals_end: self.boolean("eos").unwrap_or(true),
            spies_simulate_connection: self.boolean("ssc"),
            flow,
            is_response: self.is_response(),
            response_correlation_id: self.response_correlation_id()?,
            reserved_by: self.number(key::RESERVED_BY)?,
            greet: self.number(key::GREET)?,
            audience: self.audience(),
            has_setup_backoff: self
                .boolean(key::SETUP_BACKOFF)
                .unwrap_or_else(|| self.has(key::REPLY_TO)),
        })
    }

    /// The id in `response-correlation-id`. As in Aeron, -1 means that there is none.
    fn response_correlation_id(&self) -> Result<Option<i64>, Refusal> {
        match self.get("response-correlation-id").map(|text| (text, text.parse::<i64>())) {
            None | Some((_, Ok(-1))) => Ok(None),
            Some(("prototype", _)) => Ok(Some(PROTOTYPE)),
            Some((_, Ok(id))) if id >= 0 => Ok(Some(id)),
            Some((text, _)) => Err(Refusal::generic(format!(
                "invalid response-correlation-id, must be a number greater than or equal to -1, \
                 or 'prototype': {text}"
            ))),
        }
    }

    fn start_position(&self) -> Result<Option<StartPosition>, Refusal> {
        let number = |key| {
            self.value_or_channel_error(key, "a 32-bit number", |text| text.parse::<i32>().ok())
        };
        let given = [number("init-term-id")?, number("term-id")?, number("term-offset")?];
        match given {
            [None, None, None] => Ok(None),
            [Some(initial_term_id), Some(term_id), Some(term_offset)] => {
                let is_valid = term_id.wrapping_sub(initial_term_id) >= 0
                    && (0..=wire::position::TERM_LENGTH_MAX).contains(&term_offset)
                    && align_frame(term_offset) == term_offset;
                let start = StartPosition { initial_term_id, term_id, term_offset };
                is_valid.then_some(Some(start)).ok_or_else(|| {
                    Refusal::channel(format!(
                        "init-term-id={initial_term_id}, term-id={term_id}, \
                         term-offset={term_offset}: expected term-id not before init-term-id, \
                         and term-offset a multiple of 32 from 0 to 1g"
                    ))
                })
            }
            _ => Err(Refusal::channel(
                "init-term-id, term-id and term-offset must all be given or none",
            )),
        }
    }

    pub(crate) fn subscription(&self) -> Result<SubscriptionParameters, Refusal> {
        Ok(SubscriptionParameters {
            reliable: self.boolean("reliable"),
            tether: self.boolean("tether"),
            rejoin: self.boolean("rejoin"),
            group: self.get("group").map(|text| match text {
                "true" => GroupChoice::Yes,
                "infer" => GroupChoice::Infer,
                _ => GroupChoice::No,
            }),
            group_tag: self.value_or_generic_error("gtag", "a number", |text| text.parse().ok())?,
            // As in Aeron, 0 stands for the driver's default.
            window: self
                .value_or_generic_error("rcv-wnd", LENGTH, length)?
                .filter(|&window| window > 0),
            congestion: self.congestion()?,
            nak_delay: self.value_or_channel_error("nak-delay", DURATION, duration)?,
            greet: self.number(key::GREET)?,
            audience: self.audience(),
        })
    }

    fn number(&self, key: &str) -> Result<Option<i64>, Refusal> {
        self.value_or_channel_error(key, "a 64-bit number", |text| text.parse().ok())
    }

    /// Congestion control. As in Aeron, it is only checked for network channels.
    fn congestion(&self) -> Result<Option<CongestionName>, Refusal> {
        if self.is_ipc() || self.is_spy() {
            return Ok(None);
        }
        self.value_or_generic_error("cc", "static or cubic", |text| match text {
            "static" => Some(CongestionName::Static),
            "cubic" => Some(CongestionName::Cubic),
            _ => None,
        })
    }

    /// The length of a socket buffer. As in Aeron, 0 stands for the driver's default.
    fn socket_buffer_length(&self, key: &str) -> Result<Option<usize>, Refusal> {
        let length = self.value_or_generic_error(key, "a length such as 128k", buffer_length)?;
        Ok(length.filter(|&length| length > 0))
    }

    /// Where a time stamp is written, as given by the parameter `key`.
    fn time_stamp(&self, key: &str) -> Result<Option<TimestampOffset>, Refusal> {
        self.value_or_channel_error(key, "'reserved' or an offset in bytes", |_| {
            self.uri.timestamp_offset(key).ok().flatten()
        })
    }

    pub(crate) fn udp(&self) -> Result<UdpParameters, Refusal> {
        let parameters = UdpParameters {
            endpoint: self.get("endpoint").map(str::to_string),
            control: self.get("control").map(str::to_string),
            interface: self.get("interface").map(str::to_string),
            control_mode: match self.get("control-mode") {
                Some("manual") => ControlMode::Manual,
                Some("dynamic") => ControlMode::Dynamic,
                Some("response") => ControlMode::Response,
                _ => ControlMode::None,
            },
            ttl: self.value_or_generic_error("ttl", "a number from 0 to 255", |text| {
                text.parse().ok()
            })?,
            reply_to: self.number(key::REPLY_TO)?,
            type_of_service: self.value_or_channel_error(
                key::SOCKET_TOS,
                "a number from 0 to 255",
                unsigned,
            )?,
            send_buffer_length: self.socket_buffer_length("so-sndbuf")?,
            receive_buffer_length: self.socket_buffer_length("so-rcvbuf")?,
            send_time_stamp: self.time_stamp(key::CHANNEL_SEND_TIMESTAMP_OFFSET)?,
            receive_time_stamp: self.time_stamp(key::CHANNEL_RECEIVE_TIMESTAMP_OFFSET)?,
            media_time_stamp: self.time_stamp(key::MEDIA_RECEIVE_TIMESTAMP_OFFSET)?,
        };
        let offsets = [
            (key::CHANNEL_SEND_TIMESTAMP_OFFSET, parameters.send_time_stamp),
            (key::CHANNEL_RECEIVE_TIMESTAMP_OFFSET, parameters.receive_time_stamp),
            (key::MEDIA_RECEIVE_TIMESTAMP_OFFSET, parameters.media_time_stamp),
        ];
        if let Some((first, second)) = time_stamps::find_overlap(&offsets) {
            return Err(Refusal::channel(format!(
                "{first} and {second} overlap, expected 8 bytes for each: {}",
                self.text
            )));
        }
        let mode = parameters.control_mode;
        if mode == ControlMode::Dynamic && parameters.control.is_none() {
            return Err(Refusal::channel("control-mode=dynamic requires control"));
        }
        let identifies_endpoint = parameters.endpoint.is_some()
            || parameters.control.is_some()
            || self.has("tags")
            || matches!(mode, ControlMode::Manual | ControlMode::Response);
        if !identifies_endpoint {
            return Err(Refusal::channel(format!(
                "endpoint, control, tags or control-mode required: {}",
                self.text
            )));
        }
        Ok(parameters)
    }
}

fn session_choice(text: &str) -> Option<SessionChoice> {
    match text.strip_prefix("tag:") {
        Some(tag) => tag.parse().ok().map(SessionChoice::Tag),
        None => text.parse().ok().map(SessionChoice::Id),
    }
}

/// Parses a number without a sign. `parse` alone also accepts `+`, which Aeron refuses in ports,
/// network prefixes and group sizes.
pub(crate) fn unsigned<T: FromStr>(text: &str) -> Option<T> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

/// Parses a duration such as `10ms`; a number without a unit is in nanoseconds.
pub(crate) fn duration(text: &str) -> Option<Nanos> {
    // The option name "" would appear only in the error, which is dropped.
    runtime::config::parse::<Nanos>("", text).ok().filter(|span| span.0 >= 0)
}

/// Parses a number of bytes such as `64k`.
fn size(text: &str) -> Option<i64> {
    runtime::config::parse::<i64>("", text).ok().filter(|&bytes| bytes >= 0)
}

fn length(text: &str) -> Option<i32> {
    size(text).and_then(|bytes| i32::try_from(bytes).ok())
}

fn positive_i32(text: &str) -> Option<i32> {
    length(text).filter(|&bytes| bytes > 0)
}

fn buffer_length(text: &str) -> Option<usize> {
    size(text).and_then(|bytes| usize::try_from(bytes).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use wire::control::ErrorCode;

    fn publication(text: &str) -> Result<PublicationParameters, Refusal> {
        Channel::parse(text)?.publication()
    }

    #[test]
    fn parameters_of_a_publication_are_read_with_their_units() {
        let text = "aeron:udp?endpoint=127.0.0.1:4000|mtu=8k|term-length=64k|linger=250ms|eos=false\
                    |init-term-id=-5|term-id=-3|term-offset=96|pub-wnd=16k|fc=min,g:/2";
        let read = publication(text).unwrap();
        assert_eq!((read.mtu, read.term_length), (Some(8192), Some(65_536)));
        assert_eq!(read.linger, Some(Nanos::from_millis(250)));
        let start = StartPosition { initial_term_id: -5, term_id: -3, term_offset: 96 };
        assert_eq!((read.start, read.signals_end), (Some(start), false));
        assert_eq!(read.flow.unwrap().group_min_size, Some(2));
    }

    #[test]
    fn a_refused_parameter_is_named_with_its_value_and_the_rule() {
        let text = |tail: &str| publication(&format!("aeron:udp?endpoint=a:1|{tail}")).unwrap_err();
        assert_eq!(text("mtu=70000").text, "mtu=70000: expected a multiple of 32 from 64 to 65504");
        assert_eq!(text("linger=xx").text, "linger=xx: expected a duration such as 10ms");
        let start = text("init-term-id=2|term-id=1|term-offset=0").text;
        assert!(
            start.starts_with("init-term-id=2, term-id=1, term-offset=0: expected "),
            "{start}"
        );
    }

    #[test]
    fn invalid_parameters_are_refused_with_the_error_codes_of_aeron() {
        let code =
            |tail: &str| publication(&format!("aeron:udp?endpoint=a:1|{tail}")).unwrap_err().code;
        for tail in ["mtu=70000", "mtu=1409", "term-length=65537", "linger=xx", "fc=fast"] {
            assert_eq!(code(tail), ErrorCode::GENERIC, "{tail}");
        }
        for tail in ["init-term-id=1", "max-resend=0", "init-term-id=2|term-id=1|term-offset=0"] {
            assert_eq!(code(tail), ErrorCode::INVALID_CHANNEL, "{tail}");
        }
        let udp = |text: &str| Channel::parse(text).and_then(|c| c.udp()).unwrap_err().code;
        assert_eq!(udp("aeron:udp?mtu=1408"), ErrorCode::INVALID_CHANNEL);
        assert_eq!(udp("aeron:udp?control-mode=dynamic"), ErrorCode::INVALID_CHANNEL);
        assert!(Channel::parse("aeron:tcp?endpoint=a:1").is_err());
        assert!(Channel::parse("nonsense").is_err());
    }

    #[test]
    fn a_time_stamp_offset_is_a_payload_offset_or_the_reserved_value_field() {
        let udp = |tail: &str| Channel::parse(&format!("aeron:udp?endpoint=a:1|{tail}"))?.udp();
        let read = udp("channel-snd-ts-offset=reserved|channel-rcv-ts-offset=16").unwrap();
        assert_eq!(read.send_time_stamp, Some(TimestampOffset::ReservedValue));
        assert_eq!(read.receive_time_stamp, Some(TimestampOffset::Payload(16)));
        let invalid = udp("channel-rcv-ts-offset=-1").unwrap_err().text;
        let expected = "channel-rcv-ts-offset=-1: expected 'reserved' or an offset in bytes";
        assert_eq!(invalid, expected);
        assert!(udp("channel-snd-ts-offset=0|channel-rcv-ts-offset=4").is_err());
        let media = udp("channel-rcv-ts-offset=0|media-rcv-ts-offset=8").unwrap();
        assert_eq!(media.media_time_stamp, Some(TimestampOffset::Payload(8)));
        let overlap = udp("channel-rcv-ts-offset=0|media-rcv-ts-offset=7").unwrap_err().text;
        assert!(
            overlap.starts_with("channel-rcv-ts-offset and media-rcv-ts-offset overlap"),
            "{overlap}"
        );
    }

    #[test]
    fn a_response_correlation_id_is_a_number_or_prototype() {
        let read = |text: &str| {
            let channel = format!("aeron:udp?endpoint=a:1|response-correlation-id={text}");
            publication(&channel).map(|parameters| parameters.response_correlation_id)
        };
        assert_eq!((read("0"), read("7"), read("-1")), (Ok(Some(0)), Ok(Some(7)), Ok(None)));
        assert_eq!(read("prototype"), Ok(Some(PROTOTYPE)));
        for invalid in ["what", "-2", "-3"] {
            let refusal = read(invalid).unwrap_err();
            assert_eq!(refusal.code, ErrorCode::GENERIC, "{invalid}");
            let expected = "invalid response-correlation-id, must be a number greater than or \
                            equal to -1, or 'prototype': ";
            assert_eq!(refusal.text, format!("{expected}{invalid}"));
        }
    }

    #[test]
    fn a_socket_buffer_length_of_zero_stands_for_the_default() {
        let text = "aeron:udp?endpoint=a:1|so-sndbuf=0|so-rcvbuf=0";
        let read = Channel::parse(text).unwrap().udp().unwrap();
        assert_eq!((read.send_buffer_length, read.receive_buffer_length), (None, None));
    }

    #[test]
    fn a_receiver_window_of_zero_stands_for_the_default() {
        let window = |text: &str| {
            let channel = format!("aeron:udp?endpoint=a:1|rcv-wnd={text}");
            Channel::parse(&channel)?.subscription().map(|read| read.window)
        };
        assert_eq!((window("0").unwrap(), window("16k").unwrap()), (None, Some(16 << 10)));
        assert!(window("-1").is_err());
    }

    #[test]
    fn tags_and_session_ids_that_are_not_numbers_are_refused() {
        let common = |text: &str| Channel::parse(text).unwrap().common();
        let read = common("aeron:ipc?tags=5,-6|session-id=tag:9").unwrap();
        assert_eq!((read.channel_tag, read.entity_tag), (Some(5), Some(-6)));
        assert_eq!(read.session, Some(SessionChoice::Tag(9)));
        let only_entity = common("aeron:ipc?tags=,6").unwrap();
        assert_eq!((only_entity.channel_tag, only_entity.entity_tag), (None, Some(6)));
        assert_eq!(common("aeron:ipc?tags=a,6,c"), Ok(only_entity));
        for invalid in ["udp?tags=a", "ipc?tags=1,b", "ipc?session-id=b"] {
            let refusal = common(&format!("aeron:{invalid}")).unwrap_err();
            assert_eq!(refusal.code, ErrorCode::INVALID_CHANNEL, "{invalid}");
        }
    }

    #[test]
    fn the_stream_id_in_a_channel_must_match_the_request() {
        let check = |text: &str| Channel::parse(text).unwrap().check_stream_id(StreamId(7));
        assert_eq!((check("aeron:ipc"), check("aeron:ipc?stream-id=7")), (Ok(()), Ok(())));
        let refusal = check("aeron:ipc?stream-id=8").unwrap_err();
        assert_eq!(refusal.code, ErrorCode::INVALID_CHANNEL);
        assert_eq!(refusal.text, "stream-id=8: expected 7, the stream id of the request");
    }

    #[test]
    fn an_unknown_congestion_control_is_refused_for_network_channels() {
        let read = |text: &str| Channel::parse(text)?.subscription().map(|read| read.congestion);
        assert_eq!(read("aeron:udp?endpoint=a:1|cc=cubic"), Ok(Some(CongestionName::Cubic)));
        let refusal = read("aeron:udp?endpoint=a:1|cc=fast").unwrap_err();
        assert_eq!(refusal.text, "cc=fast: expected static or cubic");
        assert_eq!(read("aeron:ipc?cc=fast"), Ok(None));
    }

    #[test]
    fn a_group_parameter_other_than_true_or_infer_means_no_group() {
        let group = |text: &str| {
            let channel = format!("aeron:udp?endpoint=a:1|group={text}");
            Channel::parse(&channel).unwrap().subscription().unwrap().group.unwrap()
        };
        let expected = [GroupChoice::Yes, GroupChoice::Infer, GroupChoice::No];
        assert_eq!(["true", "infer", "yes"].map(group), expected);
    }
}
