//! Messages that were executed, but whose answers are too long to be sent.

use super::{Answer, Numbered};

/// A message that was executed, and gets no answer because that is too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TooLongAnswer {
    /// The number that [`Numbered::submit`] returned.
    pub number: i64,
    /// Length of the answer in bytes.
    pub length: usize,
    /// The longest answer that this client can get, in bytes.
    pub max: usize,
}

impl Numbered {
    /// Returns the next message whose answer is too long, and counts it as answered. Until then it
    /// stays in the window and is repeated, so that no message ends without the caller's knowledge.
    pub fn take_too_long_answer(&mut self) -> Option<TooLongAnswer> {
        while let Some((count, (length, max))) = self.too_long.pop_first() {
            // A repetition may have been answered meanwhile, in a session with a higher limit.
            if let Answer::Executed { number, .. } = self.on_executed(count, &[]) {
                return Some(TooLongAnswer { number, length, max });
            }
        }
        None
    }

    /// `count` is as for [`Numbered::on_executed`].
    pub(super) fn on_too_long(&mut self, count: i64, payload: &[u8]) {
        let window = self.window_start..self.window_start + self.entries.len() as i64;
        self.too_long.retain(|count, _| window.contains(count));
        if let ([length, max, ..], _) = payload.as_chunks()
            && window.contains(&count)
        {
            let decode = |word| usize::try_from(u64::from_le_bytes(word)).unwrap_or(usize::MAX);
            self.too_long.insert(count, (decode(*length), decode(*max)));
        }
    }
}
