//! [`Sources`]: asks one member after another for something that any of them may have. Does no I/O.
//!
//! In a round, each source has one turn. The turn ends when the source refuses, fails, or is silent
//! for too long. The source whose turn it is may be down, and the cluster may be waiting for the
//! asker. So if that source is late, every second request goes to a source after it, and the first
//! to send data takes the turn. Only the source that has last sent data is given its full time.

use crate::Nanos;

/// The times of a [`Sources`].
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Time between two requests, until a source sends data.
    pub repeat: Nanos,
    /// A turn ends after this time without data.
    pub silence_max: Nanos,
    /// The pause after the first failure. Each further failure doubles it.
    pub first_pause: Nanos,
    /// The longest pause.
    pub pause_max: Nanos,
}

impl Pace {
    /// For requests that a source answers from a file.
    pub const DEFAULT: Self = Self {
        repeat: Nanos::from_millis(250),
        silence_max: Nanos::from_secs(2),
        first_pause: Nanos::from_millis(500),
        pause_max: Nanos::from_secs(3),
    };

    /// The pause after this many failures in a row.
    #[must_use]
    pub fn pause(&self, failure_count: u32) -> Nanos {
        let factor = 1 << failure_count.saturating_sub(1).min(30);
        Nanos(self.first_pause.0.saturating_mul(factor)).min(self.pause_max)
    }
}

/// What the caller of [`Sources::poll`] has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next<Id> {
    /// Nothing.
    Wait,
    /// Send the request to this source, for the first time or again.
    Ask(Id),
    /// Discard what this source has sent: its turn has ended in silence.
    Silent(Id),
    /// End the round: each source has had its turn.
    Exhausted,
}

/// Chooses the source, asks a second one when the first is late, and backs off. The caller passes
/// the candidates with each call, the best first, so they may change at any time.
#[derive(Clone, Debug)]
pub struct Sources<Id> {
    pace: Pace,
    /// The sources that have had their turn in this round.
    tried: Vec<Id>,
    /// The source that has last sent data, unless it has been silent since.
    preferred: Option<Id>,
    turn: Option<Turn<Id>>,
    failure_count: u32,
}

#[derive(Clone, Copy, Debug)]
struct Turn<Id> {
    id: Id,
    request_count: usize,
    repeat_at: Nanos,
    deadline: Nanos,
}

impl<Id: Copy + Eq> Sources<Id> {
    /// Begins the first round.
    #[must_use]
    pub const fn new(pace: Pace) -> Self {
        Self { pace, tried: Vec::new(), preferred: None, turn: None, failure_count: 0 }
    }

    /// Gives each source a turn again.
    pub fn begin_round(&mut self) {
        self.tried.clear();
        self.turn = None;
    }

    /// Gives these sources a turn again.
    pub fn readmit(&mut self, is_readmitted: impl Fn(Id) -> bool) {
        self.tried.retain(|&id| !is_readmitted(id));
    }

    /// Whether the source has had its turn in this round.
    #[must_use]
    pub fn has_tried(&self, id: Id) -> bool {
        self.tried.contains(&id)
    }

    /// The source whose turn it is.
    #[must_use]
    pub fn current(&self) -> Option<Id> {
        self.turn.map(|turn| turn.id)
    }

    /// The source whose turn comes next; `None` if each has had its turn.
    #[must_use]
    pub fn choose(&self, candidates: &[Id]) -> Option<Id> {
        let untried = candidates.iter().copied().filter(|&id| !self.has_tried(id));
        untried.min_by_key(|&id| Some(id) != self.preferred)
    }

    /// Lets this source come first, and have its full time.
    pub const fn prefer(&mut self, id: Id) {
        self.preferred = Some(id);
    }

    /// Begins and ends turns, and tells when a request is due.
    pub fn poll(&mut self, candidates: &[Id], now: Nanos) -> Next<Id> {
        if let Some(id) = self.take_silent(now) {
            return Next::Silent(id);
        }
        let deadline = now + self.pace.silence_max;
        let begin = |id| Turn { id, request_count: 0, repeat_at: now, deadline };
        self.turn = self.turn.or_else(|| self.choose(candidates).map(begin));
        let Some(turn) = &mut self.turn else { return Next::Exhausted };
        if now < turn.repeat_at {
            return Next::Wait;
        }
        let Turn { id, request_count, .. } = *turn;
        (turn.request_count, turn.repeat_at) = (request_count + 1, now + self.pace.repeat);
        if request_count.is_multiple_of(2) || self.preferred == Some(id) {
            return Next::Ask(id);
        }
        let others = candidates.iter().copied().filter(|&it| it != id && !self.has_tried(it));
        Next::Ask(others.cycle().nth(request_count / 2).unwrap_or(id))
    }

    /// Ends the turn of a source that has sent nothing for too long, and returns that source.
    pub fn take_silent(&mut self, now: Nanos) -> Option<Id> {
        let id = self.turn.filter(|turn| now >= turn.deadline)?.id;
        self.end_turn(id);
        self.preferred.take_if(|it| *it == id);
        Some(id)
    }

    /// The source has sent data, and so takes the turn. A source that it overtakes keeps its own.
    pub fn on_data(&mut self, id: Id, now: Nanos) {
        let deadline = now + self.pace.silence_max;
        self.turn = Some(Turn { id, request_count: 0, repeat_at: Nanos::MAX, deadline });
        self.prefer(id);
    }

    /// The source has nothing more to give in this round.
    pub fn end_turn(&mut self, id: Id) {
        self.turn.take_if(|turn| turn.id == id);
        if !self.has_tried(id) {
            self.tried.push(id);
        }
    }

    /// Counts a failure, and returns the pause before the next attempt.
    pub fn back_off(&mut self) -> Nanos {
        self.failure_count = self.failure_count.saturating_add(1);
        self.pace.pause(self.failure_count)
    }

    /// How often [`Self::back_off`] was called.
    #[must_use]
    pub const fn failure_count(&self) -> u32 {
        self.failure_count
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::Next::{Ask, Exhausted, Silent};
    use super::*;

    fn run(sources: &mut Sources<i32>, candidates: &[i32], millis: Range<i64>) -> Vec<Next<i32>> {
        let steps = millis.map(|at| sources.poll(candidates, Nanos::from_millis(at)));
        steps.filter(|it| *it != Next::Wait).collect()
    }

    #[test]
    fn a_late_source_shares_its_requests_with_those_after_it() {
        let mut sources = Sources::new(Pace::DEFAULT);
        assert_eq!(run(&mut sources, &[1, 2, 3], 0..1_500), [1, 2, 1, 3, 1, 2].map(Ask));
    }

    #[test]
    fn the_source_that_has_last_sent_data_comes_first_and_has_its_full_time() {
        let mut sources = Sources::new(Pace::DEFAULT);
        sources.on_data(3, Nanos(0));
        assert_eq!(run(&mut sources, &[1, 2, 3], 0..1_000), []);
        sources.begin_round();
        assert_eq!(run(&mut sources, &[1, 2, 3], 0..2_000), [Ask(3); 8]);
        assert_eq!(run(&mut sources, &[1, 2, 3], 2_000..2_002), [Silent(3), Ask(1)]);
        sources.begin_round();
        assert_eq!(sources.choose(&[1, 2, 3]), Some(1));
    }

    #[test]
    fn a_round_ends_when_each_source_has_refused_or_been_silent() {
        let mut sources = Sources::new(Pace::DEFAULT);
        sources.end_turn(2);
        let steps = run(&mut sources, &[1, 2], 0..2_002);
        assert_eq!(steps, [&[Ask(1); 8][..], &[Silent(1), Exhausted]].concat());
        assert_eq!(run(&mut sources, &[1, 2, 4], 2_002..2_003), [Ask(4)]);
    }

    #[test]
    fn a_source_that_was_overtaken_gets_a_whole_turn_later() {
        let mut sources = Sources::new(Pace::DEFAULT);
        assert_eq!(run(&mut sources, &[1, 2], 0..300), [Ask(1), Ask(2)]);
        sources.on_data(2, Nanos::from_millis(1_900));
        sources.end_turn(2);
        assert_eq!(run(&mut sources, &[1, 2], 3_000..5_000), [Ask(1); 8]);
    }

    #[test]
    fn pauses_double_up_to_their_limit() {
        let mut sources = Sources::<i32>::new(Pace::DEFAULT);
        let pauses = [(); 5].map(|()| sources.back_off().as_millis());
        assert_eq!(pauses, [500, 1_000, 2_000, 3_000, 3_000]);
        assert_eq!(Pace::DEFAULT.pause(u32::MAX), Pace::DEFAULT.pause_max);
    }
}
