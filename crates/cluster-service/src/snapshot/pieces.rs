//! Records a message of a snapshot in pieces if it is too long for the snapshot's stream, and joins
//! the pieces when the snapshot is loaded. The service sees only the whole message.
//!
//! ```text
//! 0      16          24
//! | mark | remaining | bytes of the message ...
//! ```
//! `remaining` is the number of bytes of the message in later pieces, little-endian. A message that
//! begins with the mark is recorded as pieces too, so it cannot be mistaken for one.

/// Random bytes.
const MARK: [u8; 16] = 0x6f1d_c4a2_97e3_5b08_d27c_41f9_8ab6_03e5_u128.to_le_bytes();
const HEADER_LENGTH: usize = MARK.len() + size_of::<u64>();

/// Remembers how much of a message was sent.
#[derive(Default)]
pub(crate) struct Splitter {
    sent: usize,
}

impl Splitter {
    /// Passes the message or its pieces to `offer`, as header and bytes, with at most `longest`
    /// bytes in all. Returns false if `offer` did; the next call must then be for the same message.
    pub(crate) fn send(
        &mut self,
        message: &[u8],
        longest: usize,
        mut offer: impl FnMut(&[u8], &[u8]) -> bool,
    ) -> bool {
        if message.len() <= longest && !message.starts_with(&MARK) {
            return offer(&[], message);
        }
        for piece in message[self.sent..].chunks(longest.saturating_sub(HEADER_LENGTH).max(1)) {
            let remaining = (message.len() - self.sent - piece.len()) as u64;
            if !offer(&[&MARK[..], &remaining.to_le_bytes()].concat(), piece) {
                return false;
            }
            self.sent += piece.len();
        }
        self.sent = 0;
        true
    }
}

/// Collects the pieces of one message.
#[derive(Default)]
pub(crate) struct Joiner {
    bytes: Vec<u8>,
    /// How many bytes of the message are missing.
    remaining: u64,
}

impl Joiner {
    /// Whether this recorded message is for [`Joiner::add`], and not for the service.
    pub(crate) fn takes(&self, recorded: &[u8]) -> bool {
        self.is_inside_message() || recorded.starts_with(&MARK)
    }

    pub(crate) const fn is_inside_message(&self) -> bool {
        self.remaining > 0
    }

    /// Returns the whole message after its last piece.
    pub(crate) fn add(&mut self, recorded: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let piece = recorded.strip_prefix(&MARK).and_then(<[u8]>::split_first_chunk);
        let piece = piece.map(|(remaining, bytes)| (u64::from_le_bytes(*remaining), bytes));
        let fits = |&(remaining, bytes): &(u64, &[u8])| {
            !self.is_inside_message()
                || remaining.checked_add(bytes.len() as u64) == Some(self.remaining)
        };
        let Some((remaining, bytes)) = piece.filter(fits) else {
            return Err(format!(
                "a piece of a long message is missing at byte {}",
                self.bytes.len()
            ));
        };
        self.bytes.extend_from_slice(bytes);
        self.remaining = remaining;
        Ok((remaining == 0).then(|| std::mem::take(&mut self.bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONGEST: usize = 64;

    /// What is recorded for these messages, if every third offer is refused.
    fn record(messages: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let (mut splitter, mut recorded, mut offers) = (Splitter::default(), Vec::new(), 0);
        let mut offer = |header: &[u8], bytes: &[u8]| {
            offers += 1;
            recorded.extend((offers % 3 != 0).then(|| [header, bytes].concat()));
            offers % 3 != 0
        };
        for message in messages {
            while !splitter.send(message, LONGEST, &mut offer) {}
        }
        recorded
    }

    fn load(recorded: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, String> {
        let (mut joiner, mut messages) = (Joiner::default(), Vec::new());
        for it in recorded {
            messages.extend(if joiner.takes(it) { joiner.add(it)? } else { Some(it.clone()) });
        }
        Ok(messages)
    }

    #[test]
    fn messages_of_any_length_and_content_are_restored() {
        let plain = (0..=u8::MAX).map(|length| (0..length).collect::<Vec<u8>>());
        let marked = plain.clone().map(|bytes| [&MARK[..], &bytes].concat());
        let messages: Vec<_> = plain.chain(marked).collect();
        let recorded = record(&messages);
        assert!(recorded.iter().all(|it| it.len() <= LONGEST));
        assert_eq!(recorded[..=LONGEST], messages[..=LONGEST], "short ones are not changed");
        assert_eq!(load(&recorded), Ok(messages));
    }

    #[test]
    fn a_missing_piece_is_an_error() {
        for missing in [1, 2] {
            let mut recorded = record(&[vec![1; 100], vec![2]]);
            recorded.remove(missing);
            assert!(load(&recorded).is_err(), "piece {missing}");
        }
    }
}
