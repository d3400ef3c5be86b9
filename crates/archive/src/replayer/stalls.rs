//! Finds the replays that hold up a purge without getting anywhere. Does no I/O.
//!
//! A receiver that is alive but cannot take data keeps its replay open for ever, or requests it
//! again and again from the same position. The disk would then fill up with data that no one reads.

use wire::time::Nanos;

/// A replay is stalled if it has held up purges for this time without advancing.
const STALL_TIMEOUT: Nanos = Nanos::from_secs(10);
/// A replay is stalled too if, while it held up purges, the recording has outgrown it by this many
/// bytes.
const LAG_GROWTH_MAX: i64 = 4 << 30;
/// A replay is forgotten if it has held up no purge for this time.
const MEMORY: Nanos = Nanos::from_secs(5);

/// A replay that holds up a purge now.
#[derive(Clone, Copy, Debug)]
pub(super) struct Obstacle {
    /// The number of the replay in its archive.
    pub(super) sequence: i64,
    /// Recording id and first position.
    pub(super) origin: (i64, i64),
    pub(super) position: i64,
    /// How many bytes are recorded after `position`.
    pub(super) lag: i64,
}

struct Watched {
    sequence: i64,
    origin: (i64, i64),
    position_max: i64,
    lag_min: i64,
    advanced_at: Nanos,
    seen_at: Nanos,
}

/// The replays that have held up recent purges.
#[derive(Default)]
pub(super) struct Stalls {
    watched: Vec<Watched>,
}

impl Stalls {
    /// Called for each request to purge, with the replays that it would have to wait for. Returns
    /// the numbers of the stalled ones.
    pub(super) fn find(&mut self, obstacles: &[Obstacle], now: Nanos) -> Vec<i64> {
        if runtime::point::is_bug_injected("stalled-replay-stays") {
            return Vec::new();
        }
        self.watched.retain(|watched| now < watched.seen_at + MEMORY);
        let mut stalled = Vec::new();
        for &Obstacle { sequence, origin, position, lag } in obstacles {
            // A replay that repeats an earlier one advances only once it gets further.
            let is_predecessor = |watched: &Watched| {
                watched.origin == origin
                    && obstacles.iter().all(|it| it.sequence != watched.sequence)
            };
            let known = self.watched.iter().position(|watched| watched.sequence == sequence);
            let Some(index) = known.or_else(|| self.watched.iter().position(is_predecessor)) else {
                let (position_max, lag_min, advanced_at, seen_at) = (position, lag, now, now);
                self.watched.push(Watched {
                    sequence,
                    origin,
                    position_max,
                    lag_min,
                    advanced_at,
                    seen_at,
                });
                continue;
            };
            let watched = &mut self.watched[index];
            (watched.sequence, watched.seen_at) = (sequence, now);
            watched.lag_min = watched.lag_min.min(lag);
            if position > watched.position_max {
                (watched.position_max, watched.advanced_at) = (position, now);
            }
            if now >= watched.advanced_at + STALL_TIMEOUT || lag - watched.lag_min > LAG_GROWTH_MAX
            {
                stalled.push(sequence);
            }
        }
        stalled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first second in which a replay is stalled, if a purge is requested once a second.
    /// `replay` returns its number, position and lag in that second.
    fn stalls_at(replay: impl Fn(i64) -> (i64, i64, i64)) -> Option<i64> {
        let mut stalls = Stalls::default();
        (0..100).find(|&second| {
            let (sequence, position, lag) = replay(second);
            let obstacle = Obstacle { sequence, origin: (0, 0), position, lag };
            stalls.find(&[obstacle], Nanos::from_secs(second)) == [sequence]
        })
    }

    #[test]
    fn a_replay_is_stalled_if_it_stands_still_or_is_repeated_without_getting_further() {
        assert_eq!(stalls_at(|_| (1, 64, 0)), Some(10));
        assert_eq!(stalls_at(|second| (second / 3, second % 3 * 64, 0)), Some(12));
    }

    #[test]
    fn a_replay_that_advances_is_stalled_only_if_the_recording_outgrows_it() {
        assert_eq!(stalls_at(|second| (1, second / 9 * 64, 100 << 30)), None);
        assert_eq!(stalls_at(|second| (1, second * 64, second << 30)), Some(5));
    }

    #[test]
    fn a_single_refusal_long_ago_does_not_count() {
        let obstacles = [Obstacle { sequence: 1, origin: (0, 0), position: 0, lag: 0 }];
        let mut stalls = Stalls::default();
        assert!([0, 60].iter().all(|&at| stalls.find(&obstacles, Nanos::from_secs(at)).is_empty()));
    }
}
