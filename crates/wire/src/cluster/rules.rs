//! The rules of a typed service, and what it has skipped (docs/internals/typed.md). Aeron and
//! earlier versions of Coracle ignore these messages.

use crate::message::messages;

/// A report has the newest skipped positions, up to this number.
pub const SKIPPED_MAX: usize = 100;
/// The newest format of what members store and compute (docs/operating/upgrade.md).
pub const FORMAT: u32 = 4;
/// No rules have this bit. So a program without formats takes [`Signal::Format`] for a switch to
/// rules that it lacks, and ends.
const FORMAT_BIT: u32 = 1 << 31;
/// The highest byte of the id of a signal, less its kind.
const SIGNAL: u8 = 0xC8;

messages! {
    /// From a service to its consensus module, from there to the other members, and from those to
    /// their services.
    pub enum RulesMessage<'a>: schema 111 version 17 {
        /// `rules` are in force at `log_position`, and the program has all up to `newest_rules`.
        /// `skipped` has positions as i64, each negated until the log confirms it.
        RulesReport = 1700 {
            log_position: i64,
            rules: i32,
            newest_rules: i32,
            member_id: i32,
            cluster_id: i32,
        } [skipped]
    }
}

impl RulesReport<'_> {
    /// The skipped positions, and whether the log confirms each.
    pub fn skips(&self) -> impl ExactSizeIterator<Item = (i64, bool)> {
        let words = self.skipped.as_chunks().0.iter().map(|word| i64::from_le_bytes(*word));
        words.map(|word| (word.wrapping_abs(), word > 0))
    }
}

/// An event of the log for a typed service. It is the id of a timer, because no client can forge
/// one, and every consensus module and tool knows timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Signal {
    /// Timers of the service may be due.
    Alarm,
    /// The first rules of a log.
    Begin(u32),
    /// An operator switches to these rules.
    Switch(u32),
    /// The leader has skipped the event at this position.
    Skipped(i64),
    /// This format is in force from here on.
    Format(u32),
}

impl Signal {
    /// The id of its timer.
    #[must_use]
    pub const fn id(self) -> i64 {
        let (kind, value) = match self {
            Self::Alarm => (0, 0),
            Self::Begin(rules) => (1, rules as i64),
            Self::Switch(rules) => (2, rules as i64),
            Self::Skipped(position) => (3, position),
            Self::Format(format) => (2, (FORMAT_BIT | format) as i64),
        };
        (SIGNAL as i64 + kind) << 56 | value
    }

    /// `None` for other timers.
    #[must_use]
    pub fn of(id: i64) -> Option<Self> {
        let value = id & ((1 << 56) - 1);
        let rules = value as u32;
        let format = Self::Format(rules & !FORMAT_BIT);
        let all =
            [Self::Alarm, Self::Begin(rules), format, Self::Switch(rules), Self::Skipped(value)];
        all.into_iter().find(|signal| signal.id() == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_have_the_documented_ids() {
        let of = |id: u64| Signal::of(id.cast_signed());
        assert_eq!(of(0xC800_0000_0000_0000), Some(Signal::Alarm));
        assert_eq!(of(0xC900_0000_0000_0001), Some(Signal::Begin(1)));
        assert_eq!(of(0xCA00_0000_0000_0002), Some(Signal::Switch(2)));
        assert_eq!(of(0xCA00_0000_8000_0004), Some(Signal::Format(4)));
        assert_eq!(of(0xCB00_0100_0000_0000), Some(Signal::Skipped(1 << 40)));
        assert_eq!([0, 1 << 63, u64::MAX, 0xC900_0100_0000_0001].map(of), [None; 4]);
    }
}
