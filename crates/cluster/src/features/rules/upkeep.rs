//! Exchanges what the members have room for, and lets the leader act on that
//! (docs/internals/room.md).

use std::collections::BTreeMap;

use consensus::MemberId;
use runtime::Nanos;
use wire::cluster::rules::{Limit, RoomReport, Signal, UpkeepReport};
use wire::message::Message as _;
use wire::position::Position;

use super::room::{self, LogDisk};
use crate::features::Member;

const STEP_INTERVAL: Nanos = Nanos::from_millis(100);
/// Reports that limit nothing are sent less often.
const AMPLE_INTERVAL: Nanos = Nanos::from_secs(1);
/// A member that is silent for this long no longer holds back the others.
const REPORT_LIFETIME: Nanos = Nanos::from_secs(3);
/// In one step, the log may take this share of the room that is left for it.
const LOG_SHARE: i64 = 100;
/// The threshold of Aeron's archive, for a module that does not know that of its own.
const DEFAULT_THRESHOLD: i64 = 128 << 20;

#[derive(Default)]
pub(super) struct Upkeep {
    /// By member id, with the time of the report.
    reports: BTreeMap<i32, (RoomReport, Nanos)>,
    pub(super) next_step: Nanos,
    next_send: Nanos,
}

impl Upkeep {
    pub(super) fn on_report(&mut self, report: RoomReport, now: Nanos) {
        self.reports.insert(report.member_id, (report, now));
    }

    /// Returns what a leader has to log.
    pub(super) fn step(&mut self, member: &mut Member, now: Nanos) -> Vec<Signal> {
        self.next_step = now + STEP_INTERVAL;
        let Some(upkeep) = member.services.upkeep else { return Vec::new() };
        let (cluster_id, member_id) = (member.settings.cluster_id, member.settings.own.id.0);
        let own = RoomReport {
            member_id,
            cluster_id,
            ..room::own_room(&upkeep, log_disk(member, &upkeep))
        };
        let is_ample = own.disk_ceiling.min(own.memory_ceiling) == Limit::VALUE_MAX as i64;
        let was = self.reports.insert(member_id, (own, now)).map(|it| it.0);
        let has_changed = was.is_none_or(|it| RoomReport { log_bytes: own.log_bytes, ..it } != own);
        if now >= self.next_send || has_changed || !is_ample {
            self.next_send = now + AMPLE_INTERVAL;
            member.peers.send_to_all(|buffer| own.encode(buffer));
        }
        self.reports.retain(|_, it| now - it.1 < REPORT_LIFETIME);
        let voters = &member.settings.consensus.members;
        let reports = self.reports.iter().filter(|it| voters.contains(&MemberId(*it.0)));
        let all = reports.map(|it| &it.1.0).fold(own, room::common);
        let status = member.core.status();
        let log_end = Position(status.log_position.0 + all.log_bytes.max(0) / LOG_SHARE);
        member.facts.ingress_end = status.is_leading.then_some(log_end);
        member.facts.is_snapshot_wanted = all.wants_snapshot;
        room::signals(&upkeep, &all)
    }
}

fn log_disk(member: &Member, upkeep: &UpkeepReport) -> LogDisk {
    let threshold = member.config.archive_storage.as_ref().map(|it| it.threshold.cast_signed());
    let oldest = member.persister.recording_log().valid_snapshots().map(|it| it.position).min();
    LogDisk {
        free_bytes: member.facts.archive_free_bytes.unwrap_or(upkeep.free_bytes),
        threshold: threshold.unwrap_or(DEFAULT_THRESHOLD),
        spare_bytes: member.core.status().log_position.0 - oldest.map_or(0, |it| it.0),
    }
}
