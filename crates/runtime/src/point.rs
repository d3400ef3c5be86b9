//! Failpoints: places in production code where simulation tests force rare events.
//!
//! A fault at such a point delays, shortens or refuses an operation: a poll returns a single
//! fragment, an offer returns back pressure, an agent skips a part of its pass. The points are
//! checked only in builds with the feature `points`, which only simulation tests need. Even there,
//! a thread injects faults only after a test has called `arm` on that thread.

macro_rules! points {
    ($($(#[$doc:meta])* $name:ident: $description:literal, key $key:literal),* $(,)?) => {
        /// A failpoint.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Point {
            $($(#[$doc])* $name,)*
        }

        impl Point {
            /// All failpoints, in order.
            pub const ALL: [Self; [$(Self::$name),*].len()] = [$(Self::$name),*];

            /// Describes the injected faults in reports.
            #[must_use]
            pub const fn description(self) -> &'static str {
                match self {
                    $(Self::$name => $description,)*
                }
            }

            /// The key of the point in scenario files. It also seeds the point's random numbers, so
            /// another key would change which faults each seed produces.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $key,)*
                }
            }
        }
    };
}

points! {
    /// An offer returns back pressure, even if there is room.
    OfferBackPressure: "back-pressured offers", key "offers pressed back",
    /// An offer returns an admin action, as if the publication were rotating to its next term
    /// buffer.
    OfferAdminAction: "offers with an admin action", key "offers put off by the turn of a log",
    /// A poll of an image returns at most one fragment, whatever the limit.
    PollOne: "polls limited to one fragment", key "polls cut to one fragment",
    /// A poll of an image returns no fragment, as if the data had arrived a moment later.
    PollNothing: "empty polls", key "polls that brought nothing",
    /// A block poll of an image returns a shorter block than it could. Recordings use block polls.
    BlockShort: "shortened blocks", key "short blocks",
    /// The driver reads no more commands in this pass.
    CommandsLeft: "delayed commands", key "commands left for later",
    /// The sender does not send in this pass.
    SendLeft: "delayed sends", key "sends left for later",
    /// The receiver does not poll one of its sockets in this pass.
    ReceiveLeft: "delayed receives", key "datagrams left for later",
    /// The archive sends no more of a control session's pending messages in this pass.
    AnswersLeft: "delayed archive responses", key "answers of archives left for later",
    /// The recorder does not write one of its recordings in this pass.
    WriteLeft: "delayed recorder writes", key "writes of recorders left for later",
    /// A replay does not continue in this pass.
    ReplayLeft: "delayed replays", key "replays left for later",
}

/// Whether this build has the feature `points`, which makes it slower. If Cargo builds all packages
/// of the workspace together, every program gets the feature, because the simulation tests need it.
pub const ARE_BUILT_IN: bool = cfg!(feature = "points");

/// Whether to inject the fault of this point now. Always false without the feature `points`.
#[inline]
#[must_use]
pub fn should_inject(point: Point) -> bool {
    #[cfg(feature = "points")]
    return armed::should_inject(point);
    #[cfg(not(feature = "points"))]
    {
        let _ = point;
        false
    }
}

/// Whether a test has injected the bug with this name on this thread, to show that it finds the
/// bug. Always false without the feature `points`.
#[inline]
#[must_use]
pub fn is_bug_injected(name: &str) -> bool {
    #[cfg(feature = "points")]
    return armed::BUG.get() == Some(name);
    #[cfg(not(feature = "points"))]
    {
        let _ = name;
        false
    }
}

/// Shows a simulation the datagrams that are about to be sealed. Does nothing without the feature
/// `points`.
#[inline]
pub fn before_sealing(datagrams: &[&[u8]]) {
    #[cfg(feature = "points")]
    armed::TAP
        .with_borrow(|tap| tap.iter().for_each(|tap| datagrams.iter().copied().for_each(tap)));
    #[cfg(not(feature = "points"))]
    let _ = datagrams;
}

/// Lets a simulation replace a message that this member has received from another one, so that
/// either can stand for an earlier program. Always `None` without the feature `points`.
#[inline]
#[must_use]
pub fn rewrite_message(member_id: i32, message: &[u8]) -> Option<Vec<u8>> {
    #[cfg(feature = "points")]
    return armed::REWRITER.with_borrow(|rewriter| rewriter.as_ref()?(member_id, message));
    #[cfg(not(feature = "points"))]
    {
        let _ = (member_id, message);
        None
    }
}

#[cfg(feature = "points")]
pub use armed::{arm, disarm, inject_bug, set_rewriter, set_tap};

#[cfg(feature = "points")]
mod armed {
    use std::cell::{Cell, RefCell};

    use super::Point;
    use crate::random::Rng;

    /// State of one failpoint on a thread.
    struct ArmedPoint {
        /// Probability that a check injects the fault, from 0 to 1.
        chance: f64,
        rng: Rng,
        /// Number of checks that inject nothing before the next fault. It is drawn in advance,
        /// which costs less than a random number for each check.
        checks_until_fault: u64,
        fault_count: u64,
    }

    impl ArmedPoint {
        fn new(chance: f64, rng: Rng) -> Self {
            let mut point = Self { chance, rng, checks_until_fault: 0, fault_count: 0 };
            point.draw();
            point
        }

        /// Draws the number of checks before the next fault from the geometric distribution: each
        /// check injects a fault with probability `chance`.
        fn draw(&mut self) {
            self.checks_until_fault = match self.chance {
                chance if chance <= 0.0 => u64::MAX,
                chance if chance >= 1.0 => 0,
                // The cast rounds down. It turns a value above `u64::MAX` into `u64::MAX`, which no
                // test reaches.
                chance => ((-self.rng.next_f64()).ln_1p() / (-chance).ln_1p()) as u64,
            };
        }

        fn should_inject(&mut self) -> bool {
            if self.checks_until_fault > 0 {
                self.checks_until_fault -= 1;
                return false;
            }
            self.fault_count += 1;
            self.draw();
            true
        }
    }

    type Tap = Box<dyn Fn(&[u8])>;
    type Rewriter = Box<dyn Fn(i32, &[u8]) -> Option<Vec<u8>>>;

    /// Shows `tap` each datagram that this thread is about to seal.
    pub fn set_tap(tap: impl Fn(&[u8]) + 'static) {
        TAP.set(Some(Box::new(tap)));
    }

    /// Sets what [`rewrite_message`](super::rewrite_message) does on this thread.
    pub fn set_rewriter(rewriter: impl Fn(i32, &[u8]) -> Option<Vec<u8>> + 'static) {
        REWRITER.set(Some(Box::new(rewriter)));
    }

    thread_local! {
        pub(super) static REWRITER: RefCell<Option<Rewriter>> = const { RefCell::new(None) };
        pub(super) static TAP: RefCell<Option<Tap>> = const { RefCell::new(None) };
        static ARMED: RefCell<Vec<ArmedPoint>> = const { RefCell::new(Vec::new()) };
        pub(super) static BUG: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// Injects the bug with this name on this thread, until [`disarm`] is called.
    pub fn inject_bug(name: &'static str) {
        BUG.set(Some(name));
    }

    /// Enables faults on this thread. `chance` returns the probability of each point. Each point
    /// has its own random numbers, which follow from `seed`.
    pub fn arm(seed: u64, chance: impl Fn(Point) -> f64) {
        let arm_point = |point: Point| ArmedPoint::new(chance(point), Rng::new(seed, point.name()));
        ARMED.with_borrow_mut(|armed| *armed = Point::ALL.into_iter().map(arm_point).collect());
    }

    /// Disables faults on this thread. Returns how many faults each point injected.
    pub fn disarm() -> Vec<(Point, u64)> {
        BUG.set(None);
        REWRITER.take();
        let armed = ARMED.take();
        Point::ALL.into_iter().zip(armed.into_iter().map(|point| point.fault_count)).collect()
    }

    pub(super) fn should_inject(point: Point) -> bool {
        ARMED.with_borrow_mut(|armed| {
            armed.get_mut(point as usize).is_some_and(ArmedPoint::should_inject)
        })
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn an_armed_point_injects_the_same_faults_again_from_the_same_seed() {
            let run = || {
                arm(7, |point| if point == Point::PollOne { 0.3 } else { 0.0 });
                let faults: Vec<_> = (0..100).map(|_| should_inject(Point::PollOne)).collect();
                assert!(!should_inject(Point::SendLeft));
                (faults, disarm())
            };
            let (faults, fault_counts) = run();
            let count = faults.iter().filter(|is_fault| **is_fault).count() as u64;
            assert!((10..60).contains(&count));
            assert_eq!(fault_counts[Point::PollOne as usize], (Point::PollOne, count));
            assert_eq!(run(), (faults, fault_counts));
            assert!(!should_inject(Point::PollOne));
        }
    }
}
