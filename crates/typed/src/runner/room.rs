//! Refuses the growth for which a voter has no room (docs/internals/room.md). The log sets the
//! ceilings, so all members refuse alike.

use cluster_service::deduplication::admitted_key_bytes;
use cluster_service::disk::meter;
use cluster_service::managed::Usage;
use serde::{Deserialize, Serialize};
use wire::cluster::rules::{DEFAULTS_FORMAT, Limit};

use super::Runner;
use crate::service::rules::Sizes;

/// Beyond the ceilings, handlers that only set timers may take this much. Timers remove rows.
const OVERDRAFT_BYTES: u64 = 1 << 20;
/// Snapshots take the tables in memory to the disk: those that are kept, and those to come.
const COPIES_OF_MEMORY: u64 = 5;
/// Operators are told that the cluster is full if less is left.
const FULL_BYTES: u64 = 1 << 20;

/// From format 9 on.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Room {
    disk_ceiling: Option<u64>,
    memory_ceiling: Option<u64>,
    /// The bytes of the rows, keys and events that handlers have written under a ceiling.
    written: u64,
    overdraft: u64,
}

/// What precedes a handler.
#[derive(Clone, Copy)]
pub(super) struct Before {
    sizes: Sizes,
    written: u64,
}

impl Room {
    pub(super) fn disk_left(&self) -> Option<u64> {
        self.disk_ceiling.map(|it| it.saturating_sub(self.written))
    }

    pub(super) fn memory_left(&self, sizes: Sizes) -> Option<u64> {
        self.memory_ceiling.map(|it| it.saturating_sub(sizes.in_memory()))
    }
}

impl Runner {
    pub(super) fn set_ceiling(&mut self, is_disk: bool, value: u64) {
        if self.head.format >= DEFAULTS_FORMAT {
            let room = &mut self.head.room;
            let ceiling = if is_disk { &mut room.disk_ceiling } else { &mut room.memory_ceiling };
            *ceiling = Some(value).filter(|it| *it < Limit::VALUE_MAX);
            if self.fullness() == 0 {
                self.head.room.overdraft = 0;
            }
        }
    }

    /// The value of the counter `FULL`.
    pub(super) fn fullness(&self) -> usize {
        let room = &self.head.room;
        let left = [room.disk_left(), room.memory_left(self.service.sizes())];
        let [disk, memory] = left.map(|it| usize::from(it.is_some_and(|it| it < FULL_BYTES)));
        disk + 2 * memory
    }

    pub(super) fn usage_of_room(&self) -> Usage {
        let Room { disk_ceiling, memory_ceiling, written, .. } = self.head.room;
        let (memory_bytes, metered) = (self.service.sizes().in_memory(), self.disk.metered);
        let (ceilings, preparation) = ([disk_ceiling, memory_ceiling], self.progress());
        Usage { written, memory_bytes, ceilings, metered, preparation }
    }

    /// `None` if nothing limits growth.
    #[inline]
    pub(super) fn before_handler(&self) -> Option<Before> {
        let Room { disk_ceiling, memory_ceiling, .. } = self.head.room;
        let is_limited =
            self.quotas.is_some() || disk_ceiling.is_some() || memory_ceiling.is_some();
        is_limited.then(|| Before { sizes: self.service.sizes(), written: meter::written() })
    }

    /// Whether a handler may take effect. If it is undone anyway, it leaves only its key.
    pub(super) fn admits_growth(
        &mut self,
        before: Before,
        is_command: bool,
        is_undone: bool,
    ) -> bool {
        let (old, key) = (before.sizes, admitted_key_bytes(&self.answers, &self.answer) as u64);
        let events = self.effects.event_ends.last().map_or(0, |it| *it as u64);
        let (new, rows, events) = match is_undone {
            true => (old, 0, 0),
            false => (self.service.sizes(), meter::written() - before.written, events),
        };
        // A timer has no caller to refuse, and may be what frees room.
        if is_command && self.exceeds_quota(old, new) {
            return false;
        }
        let growth = new.in_memory().saturating_sub(old.in_memory());
        let cost = rows + events + COPIES_OF_MEMORY * growth + if is_command { key } else { 0 };
        let (room, shrinks) = (&mut self.head.room, new.total() < old.total());
        let fits_memory = room.memory_left(old).is_none_or(|it| growth <= it);
        if !(fits_memory && (shrinks || room.disk_left().is_none_or(|it| cost <= it))) {
            let sets_timers = rows == 0 && new.memory <= old.memory && new.timers > old.timers;
            if !sets_timers || room.overdraft + cost > OVERDRAFT_BYTES {
                return false;
            }
            room.overdraft += cost;
        }
        room.written += room.disk_ceiling.map_or(0, |_| cost);
        true
    }
}
