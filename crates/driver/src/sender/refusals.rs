//! Detects that the host of a receiver refuses datagrams, because no socket is bound to their port
//! (ICMP port unreachable). The process of the receiver has then probably ended.
//!
//! A firewall can refuse datagrams too, so the driver only counts the refusal in the publication's
//! log, and does not disconnect it. The publication stays connected until no status message has
//! arrived for the length of the connection timeout. An event would reach all clients of the
//! driver, and some end at an event that they do not know.

/// What a send endpoint knows of refused datagrams.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// The last known number of refused datagrams.
    count: u64,
    /// Whether a datagram was refused after the last status message.
    is_refused: bool,
}

impl Refusals {
    /// `count` is the number of datagrams that were refused so far. Returns true if a refusal has
    /// to be reported: the very first one, and the first one after each status message.
    pub(crate) fn on_count(&mut self, count: u64) -> bool {
        let is_new = std::mem::replace(&mut self.count, count) != count;
        is_new && !std::mem::replace(&mut self.is_refused, true)
    }

    /// A status message arrived, so there is a receiver.
    pub(crate) fn on_status_message(&mut self) {
        self.is_refused = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_refusal_no_other_is_reported_until_a_status_message_arrives() {
        let mut refusals = Refusals::default();
        assert_eq!([0, 1, 1, 2].map(|count| refusals.on_count(count)), [false, true, false, false]);
        refusals.on_status_message();
        assert_eq!([2, 4, 5].map(|count| refusals.on_count(count)), [false, true, false]);
    }
}
