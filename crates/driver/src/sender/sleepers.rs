//! The send endpoints that sleep, so that a pass costs nothing for them.
//!
//! An endpoint sleeps while its publications are elastic, quiet and silent. It still gets a turn
//! for each heartbeat, in which it also reads its socket. A publisher wakes it through the bell.

use std::collections::VecDeque;

use memory::log::elastic::{Listener, Sleep};
use runtime::Nanos;

use super::endpoint::SendEndpoint;
use super::quiet::QUIET_HEARTBEAT_INTERVAL;
use crate::messages::EndpointId;

/// Turns that are due within this time are taken together, which saves wake-ups of the thread.
const TURN_SLACK: Nanos = Nanos::from_millis(150);

struct Sleeper {
    sleep: Sleep,
    next_turn: Nanos,
    endpoint: Box<SendEndpoint>,
}

#[derive(Default)]
pub(super) struct Sleepers {
    /// In the order of their turns.
    queue: VecDeque<Sleeper>,
    /// Listens to the driver's bell for the sender.
    listener: Option<Listener>,
}

impl Sleepers {
    /// Takes over the endpoints that may sleep.
    pub(super) fn take_silent(&mut self, awake: &mut Vec<SendEndpoint>, now: Nanos) {
        for index in (0..awake.len()).rev() {
            let Some((sleep, bell)) = awake[index].fall_asleep(now) else { continue };
            self.listener.get_or_insert_with(|| Listener::new(bell));
            let endpoint = Box::new(awake.swap_remove(index));
            self.queue.push_back(Sleeper {
                sleep,
                next_turn: now + QUIET_HEARTBEAT_INTERVAL,
                endpoint,
            });
        }
    }

    /// Hands back the endpoints that a publisher has woken. Returns their number.
    #[inline]
    pub(super) fn listen(&mut self, awake: &mut Vec<SendEndpoint>) -> usize {
        let Some(mut rings) = self.listener.as_mut().and_then(Listener::listen) else { return 0 };
        self.wake_if(awake, |sleeper| rings.wake(&sleeper.sleep))
    }

    /// Hands back this endpoint, if it sleeps.
    pub(super) fn wake(&mut self, id: EndpointId, awake: &mut Vec<SendEndpoint>) {
        self.wake_if(awake, |sleeper| sleeper.endpoint.id == id);
    }

    fn wake_if(
        &mut self,
        awake: &mut Vec<SendEndpoint>,
        mut is_due: impl FnMut(&Sleeper) -> bool,
    ) -> usize {
        let (before, mut index) = (awake.len(), 0);
        while let Some(offset) = self.queue.range(index..).position(&mut is_due) {
            index += offset;
            awake.extend(self.queue.remove(index).map(Sleeper::wake));
        }
        awake.len() - before
    }

    /// Calls `turn` for the endpoints whose turn has come, and hands back those that need more.
    pub(super) fn take_turns(
        &mut self,
        awake: &mut Vec<SendEndpoint>,
        now: Nanos,
        mut turn: impl FnMut(&mut SendEndpoint),
    ) {
        while self.next_deadline() <= now + TURN_SLACK
            && let Some(mut sleeper) = self.queue.pop_front()
        {
            turn(&mut sleeper.endpoint);
            if sleeper.endpoint.is_silent(now) && !sleeper.sleep.is_over() {
                self.queue
                    .push_back(Sleeper { next_turn: now + QUIET_HEARTBEAT_INTERVAL, ..sleeper });
            } else {
                awake.push(sleeper.wake());
            }
        }
    }

    #[inline]
    pub(super) fn next_deadline(&self) -> Nanos {
        self.queue.front().map_or(Nanos::MAX, |sleeper| sleeper.next_turn)
    }
}

impl Sleeper {
    fn wake(mut self) -> SendEndpoint {
        self.endpoint.wake();
        *self.endpoint
    }
}
