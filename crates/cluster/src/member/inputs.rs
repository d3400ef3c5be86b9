//! Passes events of archive, services, members and operator to the core.

use std::collections::VecDeque;

use consensus::{Event, Input, Outcome, Toggle};
use runtime::{Halt, Now, Work};
use wire::counters::table::member::UNAUTHORISED;

use super::counters::Gauge;
use super::{Member, event_log, failed, halt};
use crate::features::Features;
use crate::log::archive::LogFault;
use crate::log::follower::TimedCore;
use crate::snapshots::module_state;

/// In a short pass, passes on only the recorded position of the log.
pub(super) fn from_archive(
    member: &mut Member,
    held: &mut VecDeque<Input<'static>>,
    is_full_pass: bool,
    now: Now,
) -> Result<Work, Halt> {
    let Member { core, log, persister, .. } = member;
    let work = match is_full_pass {
        true => log.poll(now, |input| held.push_back(input)),
        false => log.poll_recording(now, |input| held.push_back(input)),
    };
    // Once the core knows a recorded position of the log, the cluster assumes that this member
    // has stored all entries up to that position. So the id of the recording must first be
    // durable in recording.log. Otherwise this member would not find the recording after a
    // crash, and would lack these entries.
    if persister.bind(log.recording_id()).map_err(failed)? == Outcome::Done {
        if let Some(id) = log.recording_id() {
            core.handle(now, Input::RecordingId(id));
        }
        held.drain(..).for_each(|input| core.handle(now, input));
        if let Some(position) = log.written() {
            core.handle(now, Input::Written(position));
        }
    }
    Ok(work)
}

/// Passes the messages of other members to the core, and then to the features.
pub(super) fn from_members(member: &mut Member, features: &mut Features, now: Now) -> Work {
    let Member { core, peers, errors, events, .. } = member;
    while let Some(id) = peers.identities.next_withdrawn() {
        core.handle(now, Input::MemberExcluded(id));
    }
    let fragments = peers.receive_introduced(
        |introduction, message| {
            if let Some((from, introduction)) = introduction {
                core.handle(now, Input::Introduction(from, &introduction));
            }
            events.log_all(|| event_log::received(&message));
            features.on_core_message(&message, now);
            core.handle(now, Input::Peer(message));
        },
        |error| errors.report(error),
    );
    if peers.inbox.iter().len() > 0 {
        let inbox = std::mem::take(&mut peers.inbox);
        for (template, bytes) in inbox.iter() {
            let rewritten = runtime::point::rewrite_message(member.settings.own.id.0, bytes);
            features.route(template, member, rewritten.as_deref().unwrap_or(bytes), now);
        }
        member.peers.inbox = inbox;
    }
    Work::done(fragments)
}

pub(super) fn from_services(member: &mut Member, now: Now) -> Work {
    let Member { core, services, errors, events, .. } = member;
    let fragments = services.receive(
        |input| {
            events.log_all(|| event_log::service_input(&input));
            core.handle(now, Input::Service(input));
        },
        |error| errors.report(error),
    );
    for it in services.files.progress.drain(..) {
        let position = wire::position::Position(it.log_position);
        let is_recorded = it.has_ended.then_some(it.is_recorded);
        core.handle(now, Input::SnapshotProgress { position, is_recorded });
    }
    Work::done(fragments)
}

/// Handles faults, the end of services and members, and requests of the operator.
///
/// Call this after the messages of members were received. A leader's last message may have arrived
/// just before its host began to refuse messages. The core must handle that message first, because
/// the refusal makes the core begin an election.
pub(super) fn less_frequent(member: &mut Member, now: Now) -> Work {
    let Member { core, log, services, peers, gauges, errors, events, facts, .. } = member;
    while let Some(fault) = log.next_fault() {
        if let Some(cause) = describe_storage_loss(&fault) {
            facts.storage_failure = Some(cause);
        }
        errors.report(fault);
    }
    while let Some(event) = core.poll_event() {
        match event {
            Event::RecordingDiscarded(id) => log.discard_snapshot(id, now),
            Event::SnapshotEnded(result) => errors.0.extend(module_state::describe(&result)),
            Event::Clock(notice) => errors.0.extend([halt::describe_clock(&notice)]),
            Event::Transferred(result) => facts.transfer_result = Some(result),
        }
    }
    let due = services.watch(now, |input| core.handle(now, Input::Service(input)));
    peers.advance(now, |error| errors.report(error));
    if let count @ 1.. = peers.take_unauthorised() {
        member.counters.add(UNAUTHORISED, count);
    }
    peers.poll_refusals(|id| core.handle(now, Input::PortUnreachable(id)));
    let toggle = gauges.get_mut(Gauge::ControlToggle).map(|it| it.get());
    if now.mono < facts.next_snapshot_at && toggle == Some(Toggle::Snapshot as i64) {
        return Work::NONE.due(due).due(facts.next_snapshot_at);
    }
    let Some(request) = gauges.take_request() else { return Work::NONE.due(due) };
    events.log_all(|| [event_log::requested(request)]);
    core.handle(now, Input::Control(request));
    Work::done(1).due(due)
}

/// Reads the log up to the limit that the core sets.
pub(super) fn from_log(member: &mut Member, now: Now) -> Result<Work, Halt> {
    let Member { core, log, config, .. } = member;
    let skipped = if core.status().skips_live_log { log.skip_live_log() } else { 0 };
    let Some((image, follower)) = log.reader() else { return Ok(Work::done(skipped)) };
    let limit = usize::try_from(config.limits.log_fragment_limit.max(1)).unwrap_or(1);
    let read = follower.poll(image, limit, &mut TimedCore { core, now }).map_err(failed)?;
    Ok(Work::done(skipped + read))
}

/// The message with which the member ends, if this fault means that its storage is lost.
pub(super) fn describe_storage_loss(fault: &LogFault) -> Option<String> {
    let reason = halt::describe(&consensus::Halt::Storage);
    fault.is_fatal().then(|| format!("{reason}: {fault}"))
}
