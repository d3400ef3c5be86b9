//! The commands of clients to the order book, and the reports that answer them.
//!
//! ```text
//! offset  0         1      2      8    16      24       32       40
//! place   | 1       | side | zero | id | price | amount |
//! cancel  | 2       | zero        | id |
//! report  | outcome | zero        | id | open  | trades | volume |
//! ```
//! Offsets are in bytes, and all numbers are little-endian. `side` is 0 to buy and 1 to sell.
//! `outcome` is the index of the variant in [`Outcome`]. [`Command`] and [`Report`] describe the
//! other fields.

use crate::book::{Rejection, Side};

/// A command of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Place a limit order.
    Place {
        /// Chosen by the client; unique among resting orders.
        id: u64,
        /// Buy or sell.
        side: Side,
        /// Limit price, in the smallest unit of price.
        price: i64,
        /// Volume, in the smallest unit of volume.
        amount: i64,
    },
    /// Take an order out of the book.
    Cancel {
        /// Id of the order.
        id: u64,
    },
}

/// Result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command was executed.
    Done,
    /// No order of this id rests in the book.
    UnknownOrder,
    /// An order of this id rests in the book already.
    DuplicateOrder,
    /// The price or the volume is out of range.
    BadOrder,
    /// The bytes are not a valid command.
    Malformed,
}

/// The answer to a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// [`Outcome::Done`], or why the command was not executed.
    pub outcome: Outcome,
    /// Id of the order; 0 for [`Outcome::Malformed`].
    pub id: u64,
    /// Remaining volume of the new or cancelled order. This and the following fields are 0 if the
    /// command was not executed.
    pub open: i64,
    /// Number of trades of a new order.
    pub trades: u64,
    /// Total volume of these trades.
    pub volume: i64,
}

/// Length in bytes of the longest command.
pub const COMMAND_LENGTH_MAX: usize = 32;
/// Length in bytes of a report.
pub const REPORT_LENGTH: usize = 40;

const PLACE: u64 = 1;
const CANCEL: u64 = 2;

impl Command {
    /// Writes the command to the start of `buffer`; returns the bytes of the command.
    pub fn encode<'b>(&self, buffer: &'b mut [u8; COMMAND_LENGTH_MAX]) -> &'b [u8] {
        match *self {
            Self::Place { id, side, price, amount } => {
                let first_word = PLACE | u64::from(side == Side::Sell) << 8;
                let (price, amount) = (price.cast_unsigned(), amount.cast_unsigned());
                write_words(buffer, &[first_word, id, price, amount])
            }
            Self::Cancel { id } => write_words(buffer, &[CANCEL, id]),
        }
    }

    /// Decodes a command; `None` if the bytes are not a valid command.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        // The first word has the kind of command in its lowest byte, and the side in the next one.
        let [first_word, id] = read_words::<2>(bytes)?;
        match (first_word & 0xFF, bytes.len()) {
            (PLACE, 32) => {
                let [_, _, price, amount] = read_words::<4>(bytes)?;
                // The bytes after the side must be zero.
                let side = match first_word >> 8 {
                    0 => Side::Buy,
                    1 => Side::Sell,
                    _ => return None,
                };
                let (price, amount) = (price.cast_signed(), amount.cast_signed());
                Some(Self::Place { id, side, price, amount })
            }
            (CANCEL, 16) if first_word == CANCEL => Some(Self::Cancel { id }),
            _ => None,
        }
    }
}

impl Report {
    /// The report as bytes.
    #[must_use]
    pub fn encode(&self) -> [u8; REPORT_LENGTH] {
        let mut bytes = [0; REPORT_LENGTH];
        let outcome = match self.outcome {
            Outcome::Done => 0,
            Outcome::UnknownOrder => 1,
            Outcome::DuplicateOrder => 2,
            Outcome::BadOrder => 3,
            Outcome::Malformed => 4,
        };
        let (open, volume) = (self.open.cast_unsigned(), self.volume.cast_unsigned());
        write_words(&mut bytes, &[outcome, self.id, open, self.trades, volume]);
        bytes
    }

    /// Decodes the report at the start of `bytes`; `None` if there is no valid one.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let [outcome, id, open, trades, volume] = read_words::<5>(bytes)?;
        let outcome = match outcome {
            0 => Outcome::Done,
            1 => Outcome::UnknownOrder,
            2 => Outcome::DuplicateOrder,
            3 => Outcome::BadOrder,
            4 => Outcome::Malformed,
            _ => return None,
        };
        let (open, volume) = (open.cast_signed(), volume.cast_signed());
        Some(Self { outcome, id, open, trades, volume })
    }

    /// The report of a command that changed nothing.
    #[must_use]
    pub fn rejected(id: u64, rejection: Rejection) -> Self {
        let outcome = match rejection {
            Rejection::UnknownOrder(_) => Outcome::UnknownOrder,
            Rejection::DuplicateOrder(_) => Outcome::DuplicateOrder,
            Rejection::Volume(_) | Rejection::Price(_) => Outcome::BadOrder,
        };
        Self { outcome, id, open: 0, trades: 0, volume: 0 }
    }
}

/// Writes words of 8 bytes in little-endian order; returns the bytes written.
pub(crate) fn write_words<'b, const N: usize>(buffer: &'b mut [u8; N], words: &[u64]) -> &'b [u8] {
    for (target, word) in buffer.as_chunks_mut::<8>().0.iter_mut().zip(words) {
        target.copy_from_slice(&word.to_le_bytes());
    }
    &buffer[..N.min(8 * words.len())]
}

/// Reads the first `N` words of 8 bytes in little-endian order; `None` if there are fewer.
pub(crate) fn read_words<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let mut words = [0; N];
    let (chunks, _) = bytes.as_chunks::<8>();
    for (word, chunk) in words.iter_mut().zip(chunks.get(..N)?) {
        *word = u64::from_le_bytes(*chunk);
    }
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_commands_and_reports_can_be_decoded() {
        let mut buffer = [0; COMMAND_LENGTH_MAX];
        for command in [
            Command::Place { id: 7, side: Side::Buy, price: -1, amount: 9 },
            Command::Place { id: u64::MAX, side: Side::Sell, price: i64::MAX, amount: 1 },
            Command::Cancel { id: 3 },
        ] {
            assert_eq!(Command::decode(command.encode(&mut buffer)), Some(command));
        }
        let report =
            Report { outcome: Outcome::UnknownOrder, id: 1, open: -2, trades: 3, volume: 4 };
        assert_eq!(Report::decode(&report.encode()), Some(report));
    }

    #[test]
    fn invalid_commands_and_reports_are_not_decoded() {
        let mut buffer = [0; COMMAND_LENGTH_MAX];
        let place = Command::Place { id: 7, side: Side::Buy, price: 1, amount: 9 };
        let bytes = place.encode(&mut buffer).to_vec();
        assert!((0..32).all(|length| Command::decode(&bytes[..length]).is_none()));
        let changed = |at: usize, value: u8| {
            let mut bytes = bytes.clone();
            bytes[at] = value;
            Command::decode(&bytes)
        };
        // An unknown command, an unknown side, and a byte that must be zero.
        assert_eq!(changed(0, 3), None);
        assert_eq!(changed(1, 2), None);
        assert_eq!(changed(5, 1), None);
        // There is no outcome with this number.
        assert_eq!(Report::decode(&[9; REPORT_LENGTH]), None);
    }
}
