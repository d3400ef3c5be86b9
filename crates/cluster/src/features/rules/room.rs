//! Decides which ceilings the leader logs, so that no voter runs out of disk or memory
//! (docs/internals/room.md). Does no I/O.

use wire::cluster::rules::{Limit, RoomReport, SPARE_MIN, Signal, UpkeepReport};

const NO_CEILING: i64 = Limit::VALUE_MAX as i64;
/// With this much room on the disk, and four times the present files, there is no ceiling.
const AMPLE_DISK: i64 = 4 << 30;
/// A ceiling moves by at least this much, unless it stops the growth.
const CHANGE_MIN: i64 = 1 << 20;
/// With any room, snapshots free old ones that keep this much, and four times the present state.
const SPARE_MAX: i64 = 256 << 20;

/// What a member knows about the disk of its log.
#[derive(Clone, Copy)]
pub(super) struct LogDisk {
    pub(super) free_bytes: i64,
    /// Below this the member opens no sessions; 0 if the disk is not to be watched.
    pub(super) threshold: i64,
    /// The log since the oldest snapshot.
    pub(super) spare_bytes: i64,
}

/// What this member has room for. Its ids are left to the caller.
pub(super) fn own_room(own: &UpkeepReport, log: LogDisk) -> RoomReport {
    // Refused commands are logged too, and a purge frees only whole segments.
    let floor = log.threshold / 2 * 5;
    let is_watched = log.threshold > 0;
    let room = if is_watched { own.free_bytes - own.reserved_bytes - floor } else { NO_CEILING };
    let ample = AMPLE_DISK.max(4 * own.file_bytes) << u32::from(own.disk_ceiling < NO_CEILING);
    let disk_ceiling = match () {
        () if own.is_memory_exhausted || room <= 0 => 0,
        () if room > ample => NO_CEILING,
        // The rest is for the log of these writes, and for the index and the filter of each file.
        () => own.written + room / 4 * 3,
    };
    let spare = own.spare_bytes + log.spare_bytes;
    let is_short = is_watched && room.min(log.free_bytes - floor) < spare && spare >= SPARE_MIN;
    let is_wasteful = own.spare_bytes > SPARE_MAX.max(4 * (own.file_bytes + own.memory_bytes));
    RoomReport {
        disk_ceiling,
        memory_ceiling: own.wanted_memory_ceiling,
        log_bytes: if is_watched { log.free_bytes - log.threshold } else { NO_CEILING },
        member_id: -1,
        cluster_id: -1,
        wants_snapshot: is_short || is_wasteful,
        can_compact: own.free_bytes > log.threshold / 2 * 3 + own.file_bytes / 128,
    }
}

/// What all of them have room for.
pub(super) const fn common(one: RoomReport, other: &RoomReport) -> RoomReport {
    const fn least(one: i64, other: i64) -> i64 {
        if one < other { one } else { other }
    }
    RoomReport {
        disk_ceiling: least(one.disk_ceiling, other.disk_ceiling),
        memory_ceiling: least(one.memory_ceiling, other.memory_ceiling),
        log_bytes: least(one.log_bytes, other.log_bytes),
        wants_snapshot: one.wants_snapshot || other.wants_snapshot,
        can_compact: one.can_compact && other.can_compact,
        ..one
    }
}

/// What the leader has to log.
pub(super) fn signals(own: &UpkeepReport, all: &RoomReport) -> Vec<Signal> {
    let value = |ceiling: i64| ceiling.clamp(0, NO_CEILING).cast_unsigned();
    let disk = is_outdated(own.written, own.disk_ceiling, all.disk_ceiling);
    let memory = is_outdated(own.memory_bytes, own.memory_ceiling, all.memory_ceiling);
    let is_full = all.disk_ceiling - own.written < CHANGE_MIN;
    let compacts = own.is_compaction_due && all.can_compact && (own.is_quiet || is_full);
    let all = [
        disk.then_some(Signal::DiskCeiling(value(all.disk_ceiling))),
        memory.then_some(Signal::MemoryCeiling(value(all.memory_ceiling))),
        compacts.then_some(Signal::Compact),
    ];
    all.into_iter().flatten().collect()
}

/// Whether the room below two ceilings differs by more than a quarter.
fn is_outdated(used: i64, logged: i64, wanted: i64) -> bool {
    let [least, most] =
        [logged.min(wanted), logged.max(wanted)].map(|it| it.saturating_sub(used).max(0));
    least < most / 4 * 3 && most - least >= CHANGE_MIN || wanted <= used && logged > used
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: i64 = 1 << 20;
    const AMPLE: UpkeepReport = UpkeepReport {
        written: 0,
        memory_bytes: 0,
        disk_ceiling: NO_CEILING,
        memory_ceiling: NO_CEILING,
        wanted_memory_ceiling: NO_CEILING,
        free_bytes: 1 << 40,
        reserved_bytes: 0,
        file_bytes: 0,
        spare_bytes: 0,
        busy_ms: 0,
        is_compaction_due: false,
        is_quiet: false,
        is_memory_exhausted: false,
    };

    fn room_of(own: &UpkeepReport) -> RoomReport {
        own_room(own, LogDisk { free_bytes: own.free_bytes, threshold: 128 * MIB, spare_bytes: 0 })
    }

    #[test]
    fn a_disk_is_filled_up_to_its_reserve_with_few_entries_and_none_follows() {
        let (mut own, mut count) = (UpkeepReport { free_bytes: 9_000 * MIB, ..AMPLE }, 0);
        assert_eq!(signals(&own, &room_of(&own)), []);
        for _ in 0..3_000 {
            for signal in signals(&own, &room_of(&own)) {
                let Signal::DiskCeiling(ceiling) = signal else { panic!("{signal:?}") };
                (own.disk_ceiling, count) = (ceiling.cast_signed(), count + 1);
            }
            let bytes = (own.disk_ceiling - own.written).clamp(0, 10 * MIB);
            (own.written, own.free_bytes) = (own.written + bytes, own.free_bytes - bytes);
        }
        assert!((320 * MIB..324 * MIB).contains(&own.free_bytes) && count < 30, "{count}: {own:?}");
    }

    #[test]
    fn the_fullest_member_decides_and_a_full_cluster_compacts_under_load() {
        let full = UpkeepReport { free_bytes: 300 * MIB, spare_bytes: 50 * MIB, ..AMPLE };
        let (own, all) = (UpkeepReport { is_compaction_due: true, ..AMPLE }, room_of(&full));
        assert_eq!(signals(&own, &room_of(&own)), []);
        let all = common(room_of(&own), &all);
        assert_eq!(signals(&own, &all), [Signal::DiskCeiling(0), Signal::Compact]);
        assert!(all.wants_snapshot);
    }
}
