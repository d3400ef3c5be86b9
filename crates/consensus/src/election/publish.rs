//! Appends the leader's entries to the log: the `NewLeadershipTerm` event, then requests of
//! operators, session events, timers and messages of services.
//!
//! There is no queue of entries: sessions, timers and services keep their entries until the log has
//! them. So there is no queue to clean up if the log is back pressured or leadership is lost.

use wire::position::Position;

use crate::context::Context;
use crate::context::apply::{RESUME, SNAPSHOT, STANDBY_FLAG, SUSPEND};
use crate::election::leader::Leader;
use crate::id::CorrelationId;
use crate::interface::action::{LogAction, Outcome};
use crate::interface::input::Control as Request;
use crate::state::control::{ModuleState, Toggle};
use crate::state::session::Stage;

/// Maximum number of entries of one kind that one call of [`drain`] appends. Kinds are session
/// events, timers, and the messages of each service.
const PER_CYCLE_MAX: usize = 20;

/// The log did not accept an entry, because it is back pressured.
pub(crate) struct BackPressure;

type AppendFn<'a> = dyn FnMut(&LogAction<'_>) -> Outcome + 'a;

/// Asks the agent, which does the I/O, to append an entry. Returns the position at which the entry
/// ends.
fn append(
    ctx: &mut Context,
    action: &LogAction<'_>,
    perform: &mut AppendFn<'_>,
    timestamp: i64,
) -> Result<Position, BackPressure> {
    match perform(action) {
        Outcome::Appended(position) => {
            if matches!(action, LogAction::ClusterAction { .. }) {
                ctx.fingerprints.on_action(ctx.log.published, position);
            }
            if let LogAction::ClusterAction { .. } | LogAction::NewLeadershipTerm { .. } = action {
                ctx.log.awaited = position;
            }
            ctx.log.on_append(position, timestamp);
            Ok(position)
        }
        Outcome::Done | Outcome::BackPressured => Err(BackPressure),
    }
}

/// Appends the entries that are due. Returns their number, and whether the log is back pressured.
pub(crate) fn drain(
    leader: &mut Leader,
    ctx: &mut Context,
    perform: &mut AppendFn<'_>,
) -> (usize, Result<(), BackPressure>) {
    let mut count = 0;
    let result = drain_counted(leader, ctx, perform, &mut count);
    (count, result)
}

fn drain_counted(
    leader: &mut Leader,
    ctx: &mut Context,
    perform: &mut AppendFn<'_>,
    count: &mut usize,
) -> Result<(), BackPressure> {
    if leader.is_term_event_due(ctx) {
        append_term(leader, ctx, perform)?;
        *count += 1;
        leader.complete(ctx);
        ctx.fingerprints.begin_term(ctx.now.mono);
        ctx.anchor_running_time();
    }
    if !leader.is_election_complete() || ctx.awaits_fingerprint() {
        return Ok(());
    }
    if let Some(request) = ctx.control.request {
        append_request(ctx, request, perform)?;
        *count += 1;
    }
    if ctx.control.state != ModuleState::Active || ctx.control.termination.is_some() {
        return Ok(());
    }
    append_follower_snapshot(ctx, perform, count)?;
    append_sessions(ctx, perform, count)?;
    append_timers(ctx, perform, count)?;
    append_service_messages(ctx, perform, count)
}

fn append_term(
    leader: &Leader,
    ctx: &mut Context,
    perform: &mut AppendFn<'_>,
) -> Result<(), BackPressure> {
    let timestamp = ctx.log_time();
    let action = LogAction::NewLeadershipTerm {
        leadership_term_id: ctx.leadership.term,
        timestamp,
        term_base_log_position: leader.base,
        leader_member_id: ctx.id(),
        log_session_id: ctx.log.session_id.unwrap_or(0),
        time_unit: ctx.config.time_unit.code(),
        app_version: ctx.config.app_version,
    };
    append(ctx, &action, perform, timestamp).map(|_| ())
}

/// Carries out the request of an operator. Each request except an abort is appended to the log.
fn append_request(
    ctx: &mut Context,
    request: Request,
    perform: &mut AppendFn<'_>,
) -> Result<(), BackPressure> {
    let (action, flags) = match request {
        Request::Suspend => (SUSPEND, 0),
        Request::Resume => (RESUME, 0),
        Request::Snapshot | Request::Shutdown => (SNAPSHOT, 0),
        Request::StandbySnapshot => (SNAPSHOT, STANDBY_FLAG),
        Request::Abort => {
            ctx.control.request = None;
            let position = ctx.log.published;
            ctx.begin_termination(position);
            return Ok(());
        }
    };
    let timestamp = ctx.log_time();
    let leadership_term_id = ctx.leadership.term;
    let event = LogAction::ClusterAction { leadership_term_id, timestamp, action, flags };
    let position = append(ctx, &event, perform, timestamp)?;
    ctx.control.request = None;
    match request {
        // The toggle keeps the value `Suspend` until the cluster resumes.
        Request::Suspend => ctx.control.change(position, ModuleState::Suspended),
        Request::Resume => {
            ctx.control.change(position, ModuleState::Active);
            ctx.control.toggle = Toggle::Neutral;
            ctx.state.sessions.on_pause_ended(ctx.now.mono);
            ctx.anchor_running_time();
        }
        Request::Snapshot | Request::Shutdown => {
            ctx.control.change(position, ModuleState::Snapshot);
            ctx.begin_snapshot(position, leadership_term_id);
            if request == Request::Shutdown {
                ctx.begin_termination(position);
            }
        }
        Request::StandbySnapshot => ctx.control.toggle = Toggle::Neutral,
        Request::Abort => {}
    }
    Ok(())
}

fn append_follower_snapshot(
    ctx: &mut Context,
    perform: &mut AppendFn<'_>,
    count: &mut usize,
) -> Result<(), BackPressure> {
    let Some(flags) = ctx.control.follower_snapshot.flags_to_append else { return Ok(()) };
    let (leadership_term_id, timestamp) = (ctx.leadership.term, ctx.log_time());
    let event = LogAction::ClusterAction { leadership_term_id, timestamp, action: SNAPSHOT, flags };
    let position = append(ctx, &event, perform, timestamp)?;
    let request = &mut ctx.control.follower_snapshot;
    (request.flags_to_append, request.appended) = (None, Some(position));
    *count += 1;
    Ok(())
}

fn append_sessions(
    ctx: &mut Context,
    perform: &mut AppendFn<'_>,
    count: &mut usize,
) -> Result<(), BackPressure> {
    for _ in 0..PER_CYCLE_MAX {
        let timestamp = ctx.log_time();
        let leadership_term_id = ctx.leadership.term;
        let Some((session, details)) = ctx.state.sessions.next_to_append() else { return Ok(()) };
        let details = details.clone();
        let action = match details.stage {
            Stage::Closing(reason) => LogAction::SessionClose {
                leadership_term_id,
                session,
                timestamp,
                reason: reason as i32,
            },
            _ => LogAction::SessionOpen {
                leadership_term_id,
                correlation_id: details.correlation_id,
                session,
                timestamp,
                response_stream_id: details.response_stream_id,
                response_channel: &details.response_channel,
                principal: &details.principal,
            },
        };
        let position = append(ctx, &action, perform, timestamp)?;
        let info = ctx.leadership.cluster_info(&ctx.config);
        ctx.state.sessions.appended(session, position, info, ctx.now.mono);
        *count += 1;
    }
    Ok(())
}

fn append_timers(
    ctx: &mut Context,
    perform: &mut AppendFn<'_>,
    count: &mut usize,
) -> Result<(), BackPressure> {
    for _ in 0..PER_CYCLE_MAX {
        let timestamp = ctx.log_time();
        let Some(correlation_id) = ctx.state.timers.due(timestamp) else { return Ok(()) };
        let action = timer_event(ctx, correlation_id, timestamp);
        let position = append(ctx, &action, perform, timestamp)?;
        ctx.state.timers.appended(correlation_id, position, timestamp);
        *count += 1;
    }
    Ok(())
}

fn timer_event(ctx: &Context, correlation_id: CorrelationId, timestamp: i64) -> LogAction<'static> {
    LogAction::Timer { leadership_term_id: ctx.leadership.term, correlation_id, timestamp }
}

fn append_service_messages(
    ctx: &mut Context,
    perform: &mut AppendFn<'_>,
    count: &mut usize,
) -> Result<(), BackPressure> {
    let timestamp = ctx.log_time();
    let leadership_term_id = ctx.leadership.term;
    for pending in &mut ctx.state.services.pending {
        for _ in 0..PER_CYCLE_MAX {
            let Some(next) = pending.next_to_append() else { break };
            let action = LogAction::ServiceMessage {
                leadership_term_id,
                session: next.id,
                timestamp,
                payload: &next.payload,
            };
            // `append` cannot be called here, because `pending` borrows a part of `ctx`.
            let Outcome::Appended(position) = perform(&action) else { return Err(BackPressure) };
            pending.appended(position);
            ctx.log.on_append(position, timestamp);
            *count += 1;
        }
    }
    Ok(())
}
