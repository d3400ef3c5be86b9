//! Sends the greetings of a subscription with `greet`, and encodes the frames of this exchange.
//!
//! A greeting is a status message that requests a setup, as Aeron's receivers send to a control
//! address. The answer is a round-trip frame for no stream. Aeron's receivers ignore both.

use std::net::SocketAddr;

use runtime::Nanos;
use wire::frame::{RoundTrip, StatusMessage, flags};
use wire::position::{SessionId, StreamId};

/// The interval between greetings begins with this span, and doubles up to [`INTERVAL`].
const FIRST_INTERVAL: Nanos = Nanos::from_millis(20);
const INTERVAL: Nanos = Nanos::from_secs(1);
/// The interval while a sender reaches the socket directly. Others may still need the greetings.
const DIRECT_INTERVAL: Nanos = Nanos::from_secs(10);
/// Those greetings are sent at multiples of this time, so that many of them wake a member once.
const GRID: i64 = Nanos::from_millis(100).0;
/// Maximum number of greetings of one endpoint. A new one replaces the oldest.
const GREETINGS_MAX: usize = 32;

/// The number and the cookie of a greeting; `None` for other status messages.
pub(crate) fn decode_greeting(message: &StatusMessage) -> Option<(i64, i64)> {
    let has_no_stream = message.session_id.0 == 0 && message.stream_id.0 == 0;
    let number = message.group_tag.filter(|_| has_no_stream && message.flags == flags::SEND_SETUP);
    number.map(|number| (number, message.receiver_id))
}

/// The answer to a greeting without the right cookie. It is shorter than the greeting.
pub(crate) const fn cookie_frame(number: i64, cookie: i64) -> RoundTrip {
    RoundTrip {
        flags: 0,
        session_id: SessionId(0),
        stream_id: StreamId(0),
        echo_timestamp_ns: cookie,
        reception_delta_ns: 0,
        receiver_id: number,
    }
}

struct Greeting {
    number: i64,
    to: SocketAddr,
    cookie: i64,
    is_due: bool,
}

/// The greetings of one receive endpoint.
pub(crate) struct Greeter {
    greetings: Vec<Greeting>,
    interval: Nanos,
    /// When all greetings are repeated.
    repeat_at: Nanos,
    has_due: bool,
}

impl Default for Greeter {
    fn default() -> Self {
        Self { greetings: Vec::new(), interval: INTERVAL, repeat_at: Nanos::MAX, has_due: false }
    }
}

impl Greeter {
    /// Greets this address now and from then on.
    pub(crate) fn add(&mut self, number: i64, to: SocketAddr, now: Nanos) {
        let known = self.greetings.iter().position(|it| (it.number, it.to) == (number, to));
        let cookie = known.map_or(0, |index| self.greetings.remove(index).cookie);
        if self.greetings.len() == GREETINGS_MAX {
            self.greetings.remove(0);
        }
        self.greetings.push(Greeting { number, to, cookie, is_due: true });
        (self.interval, self.repeat_at, self.has_due) =
            (FIRST_INTERVAL, now + FIRST_INTERVAL, true);
    }

    /// Handles a round-trip frame for which there is no image.
    pub(crate) fn on_cookie(&mut self, frame: &RoundTrip, source: SocketAddr) {
        let (number, cookie) = (frame.receiver_id, frame.echo_timestamp_ns);
        let greeting = self.greetings.iter_mut().find(|it| (it.number, it.to) == (number, source));
        if let Some(greeting) = greeting.filter(|it| it.cookie != cookie) {
            (greeting.cookie, greeting.is_due, self.has_due) = (cookie, true, true);
        }
    }

    pub(crate) fn is_greeted(&self, address: SocketAddr) -> bool {
        self.greetings.iter().any(|greeting| greeting.to == address)
    }

    pub(crate) const fn next_deadline(&self) -> Nanos {
        if self.has_due { Nanos(0) } else { self.repeat_at }
    }

    /// Sends the greetings that are due. `is_reached_directly`: an image has a source that was not
    /// greeted.
    pub(crate) fn send(
        &mut self,
        is_reached_directly: bool,
        now: Nanos,
        mut send: impl FnMut(SocketAddr, &[u8]),
    ) {
        let repeats = now >= self.repeat_at;
        if repeats {
            self.interval = (self.interval + self.interval).min(INTERVAL);
            let on_grid = Nanos(now.0 - now.0.rem_euclid(GRID));
            self.repeat_at =
                if is_reached_directly { on_grid + DIRECT_INTERVAL } else { now + self.interval };
        }
        self.has_due = false;
        for greeting in &mut self.greetings {
            if std::mem::take(&mut greeting.is_due) || repeats {
                let message = StatusMessage {
                    flags: flags::SEND_SETUP,
                    receiver_id: greeting.cookie,
                    group_tag: Some(greeting.number),
                    ..StatusMessage::default()
                };
                let (frame, length) = message.to_bytes();
                send(greeting.to, &frame[..length]);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::frame::{Frame, decode};

    use super::*;

    fn sent(greeter: &mut Greeter, is_direct: bool, now: Nanos) -> Vec<(i64, i64)> {
        let mut greetings = Vec::new();
        greeter.send(is_direct, now, |_, bytes| {
            let Ok(Frame::StatusMessage(message)) = decode(bytes) else { panic!("{bytes:?}") };
            assert!(cookie_frame(0, 0).to_bytes().len() <= bytes.len());
            greetings.extend(decode_greeting(&message));
        });
        greetings
    }

    #[test]
    fn a_greeting_is_repeated_at_once_only_with_a_new_cookie_of_its_destination() {
        let (mut greeter, member) = (Greeter::default(), SocketAddr::from(([10, 0, 0, 1], 9_002)));
        greeter.add(7, member, Nanos(0));
        assert_eq!(sent(&mut greeter, false, Nanos(0)), [(7, 0)]);
        greeter.on_cookie(&cookie_frame(7, 99), ([10, 0, 0, 9], 9_002).into());
        assert_eq!(sent(&mut greeter, false, Nanos(1)), []);
        for expected in [vec![(7, 99)], vec![]] {
            greeter.on_cookie(&cookie_frame(7, 99), member);
            assert_eq!(sent(&mut greeter, false, Nanos(2)), expected);
        }
        assert_eq!(sent(&mut greeter, true, FIRST_INTERVAL), [(7, 99)]);
        assert_eq!(greeter.next_deadline(), DIRECT_INTERVAL);
    }
}
