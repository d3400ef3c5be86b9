//! Performs the actions that the core, [`consensus::Consensus`], requests.

use consensus::{CatchupPosition, Outcome, PeerAction, PeerMessage, RecordingId};
use runtime::{Halt, Now};

use super::durations::Durations;
use super::{Member, clients, event_log, failed};
use crate::features::Features;
use crate::files::persist::Persister;
use crate::log::archive::RequestToCore;
use crate::snapshots::module_state::{self, Provenance};
use crate::transport::services::codec::LogSource;

/// Performs the core's actions. Those for peers come first: their queue includes the records
/// that must be durable before any other action is performed.
pub(super) fn perform(
    member: &mut Member,
    features: &Features,
    durations: &mut Durations,
    now: Now,
) -> Result<usize, Halt> {
    let mut done = perform_peer_actions(member, now)?;
    done += perform_archive_actions(member, features, durations, now)?;
    done += perform_service_actions(member, now)?;
    done += clients::perform_actions(member, now);
    done += perform_log_actions(member, now)?;
    Ok(done)
}

fn perform_peer_actions(member: &mut Member, now: Now) -> Result<usize, Halt> {
    let Member { core, persister, peers, log, errors, settings, events, facts, .. } = member;
    let recording_id = log.recording_id().unwrap_or(RecordingId(-1));
    let timestamp = settings.consensus.time_unit.from_nanos(now.epoch.0);
    let mut failure = None;
    // This member's membership errors, which is sent along with some messages: see
    // `consensus::Introduction`.
    let introduction = core.status().due_introduction();
    let introduction = introduction.as_ref();
    let mut batched = core.status().batched_records;
    let done = core.drain_peers(|action| match action {
        // The directory must name the log before it has a part of that log.
        PeerAction::Persist(_) if facts.is_writing_identity => Outcome::BackPressured,
        // A restart must find the endpoints of a stored membership, and a snapshot has no list.
        PeerAction::Persist(_) if facts.is_writing_members => Outcome::BackPressured,
        PeerAction::Persist(record) => {
            let perform = if batched > 0 { Persister::perform_batched } else { Persister::perform };
            match perform(persister, now, record, recording_id, timestamp) {
                Ok(outcome) => {
                    if outcome == Outcome::Done {
                        batched = batched.saturating_sub(1);
                        events.log_all(|| event_log::persisted(record));
                    }
                    outcome
                }
                Err(error) => {
                    failure = Some(failed(error));
                    // Ends `drain_peers`, so that no later action is performed.
                    Outcome::BackPressured
                }
            }
        }
        PeerAction::Send { to, message } => {
            let sent = match message {
                PeerMessage::CatchupPosition(position) => {
                    with_endpoint(position, log.catchup_endpoint())
                        .map_or(Ok(()), |message| peers.send(*to, &message))
                }
                other => peers.send_introduced(*to, other, introduction),
            };
            if let Err(error) = sent {
                errors.report(error);
            }
            Outcome::Done
        }
        PeerAction::Transfer { to, message } => {
            peers.send_to(*to, |buffer| message.encode(buffer));
            Outcome::Done
        }
    });
    errors.0.extend(persister.take_finding());
    failure.map_or(Ok(done), Err)
}

fn perform_archive_actions(
    member: &mut Member,
    features: &Features,
    durations: &mut Durations,
    now: Now,
) -> Result<usize, Halt> {
    let Member { core, log, settings, events, .. } = member;
    let mut failure = None;
    let applied = core.status().log_position;
    let done = core.drain_archive(|action| {
        if features.snapshot_join.must_delay(action, (log, applied), now) {
            return Outcome::BackPressured;
        }
        log.perform(action, now).unwrap_or_else(|error| {
            failure = Some(failed(error));
            Outcome::BackPressured
        })
    });
    while let Some(request) = log.next_request_to_core() {
        match request {
            RequestToCore::CatchupEndpoint(member) => {
                if let Some(endpoint) =
                    core.status().member(member).and_then(|it| it.catchup_endpoint)
                {
                    log.give_catchup_endpoint(member, endpoint);
                }
            }
            RequestToCore::Snapshot { position, term } => {
                durations.snapshot_began.get_or_insert(now.mono);
                events.log_all(|| [event_log::snapshot_begun(position)]);
                let consensus::Config { time_unit, .. } = settings.consensus;
                let app_version = member.config.app_version;
                let provenance = Provenance { position, term, time_unit, app_version };
                log.begin_snapshot(module_state::messages(core, provenance).map_err(failed)?, now);
            }
        }
    }
    failure.map_or(Ok(done), Err)
}

fn perform_service_actions(member: &mut Member, now: Now) -> Result<usize, Halt> {
    let Member { core, services, log, settings, config, .. } = member;
    let (member_id, snapshot_rate) = (settings.own.id.0, i64::from(config.snapshots.rate.0));
    let mut failure = None;
    let done = core.drain_services(|action| {
        let (channel, stream_id) = log.log_source().unwrap_or_default();
        let source = LogSource { member_id, channel: &channel, stream_id };
        services.perform(action, source, snapshot_rate).unwrap_or_else(|error| {
            failure = Some(failed(error));
            Outcome::BackPressured
        })
    });
    if let Some(failure) = failure {
        return Err(failure);
    }
    let answered = services.answer(core, &settings.members, member_id, now).map_err(failed)?;
    Ok(done + answered)
}

fn perform_log_actions(member: &mut Member, now: Now) -> Result<usize, Halt> {
    let Member { core, log, events, .. } = member;
    let Some(publisher) = log.publisher() else { return Ok(0) };
    let mut failure = None;
    let done = core.drain_log(now, |action| {
        let outcome = publisher.append(action).unwrap_or_else(|error| {
            failure = Some(failed(error));
            Outcome::BackPressured
        });
        if outcome != Outcome::BackPressured {
            events.log_all(|| event_log::appended(action));
        }
        outcome
    });
    failure.map_or(Ok(done), Err)
}

/// Adds this member's catch-up endpoint to a catch-up request. The leader replays the log to that
/// endpoint. The core does not know the endpoint, because the driver may choose the port.
///
/// Returns `None` if this member has meanwhile closed its subscription to the log, for example in
/// an election. The request is then dropped.
fn with_endpoint(position: &CatchupPosition, endpoint: Option<&str>) -> Option<PeerMessage> {
    let catchup_endpoint = endpoint?.to_string();
    Some(PeerMessage::CatchupPosition(CatchupPosition { catchup_endpoint, ..position.clone() }))
}
