//! Tells the members which rules the typed service of each has, and what it has skipped. Puts a
//! switch of the rules, the limits and ceilings of the service and the secret of its random values
//! into the log (docs/internals/typed.md).

mod limits;
mod overview;
mod room;
mod standbys;
mod switch;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consensus::{CorrelationId, Input, PeerMessage, ServiceInput};
use runtime::background::Workers;
use runtime::{Halt, Nanos, Now, Ports, Work};
use wire::cluster::rules::{
    DEFAULTS_FORMAT, Limit, ReleaseReport, RoomReport, RulesReport, SECRET_PARTS, SKIPPED_MAX,
    Signal,
};
use wire::message::Message as _;
use wire::position::Position;

pub use limits::parse_limit;
pub(crate) use limits::{limits_overview, setting_text};
pub(crate) use overview::overview;
pub(crate) use standbys::Standbys;

use crate::features::operators::control::{Failure, Refusal, Request};
use crate::features::{Feature, Member, Route, Rows};
use switch::{Attempt, Switch};
use upkeep::Upkeep;

wire::counters! {
    pub const COUNTERS;
    /// The version of a typed service that is in force on this member.
    RULES = 872, "Cluster rules" => "member_rules";
    /// The highest version that the programs of all members have; 0 while one is not heard.
    COMMON = 873, "Cluster common rules" => "member_common_rules";
    /// For each member, the highest version in its program; 0 while it is not heard.
    NEWEST = 874, "Cluster newest rules";
    /// For each limit of a typed service, the value in force on this member.
    LIMITS = 878, "Cluster service limit";
    /// For each limit of a typed service that an operator has changed, the program's value.
    CONSTANTS = 918, "Cluster service limit of the program";
    /// The highest version that the programs of all standbys have; 0 if no standby asks.
    STANDBY_RULES = 919, "Cluster standby rules";
    /// For each member that prepares its tables for a switch, how far it is, in thousandths.
    PREPARATION = 959, "Cluster switch preparation";
}

const SEND_INTERVAL: Nanos = Nanos::from_millis(200);
/// After this time without a report, a member may have another program.
const REPORT_LIFETIME: Nanos = Nanos::from_secs(1);
/// Time until the leader first asks for a snapshot that its service needs, and until it asks again.
const SNAPSHOT_DELAYS: (Nanos, Nanos) = (Nanos::from_secs(1), Nanos::from_secs(30));
/// The least time between two secrets. A stolen backup tells random values for about this long.
const SECRET_INTERVAL: Nanos = Nanos::from_secs(1);

#[derive(Debug, thiserror::Error)]
#[error("{0}: {1}")]
struct MigrationFailure(Refusal, String);

pub(crate) struct Rules {
    workers: Arc<dyn Workers>,
    /// By member id: its newest rules, and when it reported them.
    heard: BTreeMap<i32, (i32, Nanos)>,
    /// By member id, with the time of the report.
    attempts: BTreeMap<i32, (Attempt, Nanos)>,
    next_send: Nanos,
    /// The position of the attempt that the others were told last.
    sent_attempt: i64,
    /// The position of the report whose limits the counters show.
    shown_position: Option<i64>,
    term: Term,
    upkeep: Upkeep,
    wrong_skip: Option<String>,
}

/// What this member does as the leader. An election ends all of it.
#[derive(Default)]
struct Term {
    elections: u64,
    /// The timers of the signals that it has proposed.
    proposed: BTreeSet<CorrelationId>,
    switch: Option<Switch>,
    limit_change: Option<Change>,
    cancellation: Option<Change>,
    /// For which rules it has last proposed its constants, and when.
    constants: Option<(i32, Nanos)>,
    next_snapshot: Option<Nanos>,
    /// The parts of the secret that it has last proposed, and when.
    secret: Option<(Vec<Signal>, Nanos)>,
    /// The signals about room that it has last proposed.
    upkeep: Vec<Signal>,
}

#[derive(Clone, Copy)]
enum Change {
    Proposed,
    /// Its signal ends at this position, or before it.
    Appended(Position),
}

impl Feature for Rules {
    const MESSAGES: &[Route] = &[
        Route::of::<RulesReport<'_>>("member_id"),
        Route::of::<ReleaseReport<'_>>("member_id"),
        Route::of::<RoomReport>("member_id"),
    ];
    const COUNTERS: Rows = COUNTERS;

    /// A member that starts has to learn what to skip before it gets the log.
    fn on_core_message(&mut self, message: &PeerMessage, now: Now) {
        if matches!(message, PeerMessage::CanvassPosition(_) | PeerMessage::CatchupPosition(_)) {
            self.next_send = now.mono;
        }
    }

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
        if let Ok(report) = ReleaseReport::decode(bytes) {
            self.attempts.insert(report.member_id, (Attempt::of(&report), now.mono));
            return;
        } else if let Ok(report) = RoomReport::decode(bytes) {
            return self.upkeep.on_report(report, now.mono);
        }
        let (Ok(theirs), Some(own)) = (RulesReport::decode(bytes), member.services.rules()) else {
            return;
        };
        self.heard.insert(theirs.member_id, (theirs.newest_rules, now.mono));
        if theirs.skips().any(|(at, is_confirmed)| is_confirmed && at > own.log_position) {
            member.services.pass_on(bytes);
        }
        if let Some(position) = refuted_skip(&own, &theirs) {
            self.wrong_skip = Some(format!(
                "member {} has executed what this one was told to skip, so clients may have its \
                 answer: run `coracle skip PLACE {position} --undo`, and start that member's \
                 program here",
                theirs.member_id
            ));
        }
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        let Some(own) = member.services.rules() else { return Ok(Work::NONE) };
        self.wrong_skip.take().map_or(Ok(()), |cause| Err(Halt::Failed(cause)))?;
        let rules = own.rules;
        member.counters.set(RULES, rules.into());
        let release = member.services.release().map(|it| (it.log_position, it.attempt_position));
        let (position, attempt) = (release.map(|it| it.0), release.map_or(0, |it| it.1));
        if std::mem::replace(&mut self.shown_position, position) != position {
            show_limits(member);
        }
        let is_due = now.mono >= self.next_send || attempt != self.sent_attempt;
        if is_due {
            (self.next_send, self.sent_attempt) = (now.mono + SEND_INTERVAL, attempt);
            self.send(member, now.mono);
            self.show(member, now.mono);
        }
        let status = member.core.status();
        let (elections, is_leading) = (status.counters.elections, status.is_leading);
        if !is_leading || self.term.elections != elections {
            std::mem::replace(&mut self.term, Term { elections, ..Term::default() })
                .end(member, now);
        }
        if is_leading {
            self.term.propose_constants(member, rules, now);
            self.term.propose_secret(member, rules, &*self.workers, now);
        }
        if is_leading && is_due {
            self.term.ask_for_snapshot(member, now.mono);
        }
        if now.mono >= self.upkeep.next_step {
            let signals = self.upkeep.step(member, now.mono);
            if is_leading && member.is_steady() && !signals.is_empty() {
                let earlier = std::mem::replace(&mut self.term.upkeep, signals.clone());
                self.term.replace(member, earlier, signals, now);
            }
        }
        self.execute_requests(member, rules, now);
        Ok(Work::NONE.due(self.next_send).due(self.upkeep.next_step))
    }
}

impl Rules {
    pub(crate) fn new(ports: &Ports) -> Self {
        Self {
            workers: Arc::clone(&ports.workers),
            heard: BTreeMap::new(),
            attempts: BTreeMap::new(),
            next_send: Nanos::default(),
            sent_attempt: 0,
            shown_position: None,
            term: Term::default(),
            upkeep: Upkeep::default(),
            wrong_skip: None,
        }
    }

    fn newest_of(&self, id: i32, now: Nanos) -> i64 {
        self.heard.get(&id).filter(|it| now - it.1 < REPORT_LIFETIME).map_or(0, |it| it.0.into())
    }

    /// What the standbys that ask this member have in common.
    fn standby_rules_at(&self, id: i32, now: Nanos) -> Option<i64> {
        let (attempt, _) = self.attempts.get(&id).filter(|it| now - it.1 < REPORT_LIFETIME)?;
        Some(attempt.standby_rules.into()).filter(|it| *it > 0)
    }

    /// The attempt goes first, so that the leader never takes this member for one without them.
    fn send(&mut self, Member { services, peers, settings, facts, .. }: &mut Member, now: Nanos) {
        let (cluster_id, member_id) = (settings.cluster_id, settings.own.id.0);
        if let Some(own) = services.release() {
            let standby_rules = facts.standbys.common_rules(now);
            let report = ReleaseReport { member_id, cluster_id, standby_rules, limits: &[], ..own };
            self.attempts.insert(member_id, (Attempt::of(&report), now));
            peers.send_to_all(|buffer| report.encode(buffer));
        }
        if let Some(own) = services.rules() {
            self.heard.insert(member_id, (own.newest_rules, now));
            let report = RulesReport { member_id, cluster_id, ..own };
            peers.send_to_all(|buffer| report.encode(buffer));
        }
    }

    fn show(&self, Member { settings, counters, .. }: &mut Member, now: Nanos) {
        let all = settings.members.iter().map(|it| (it.id.0, self.newest_of(it.id.0, now)));
        counters.retain(NEWEST, |id| settings.members.iter().any(|it| it.id.0 == id));
        for (id, newest) in all.clone() {
            counters.set_detailed(NEWEST, Some(id), || format!(" memberId={id}"), newest);
        }
        let preparation = |id| {
            let heard = self.attempts.get(&id).filter(|it| now - it.1 < REPORT_LIFETIME);
            heard.map(|it| it.0.preparation.min(1000)).filter(|it| *it > 0)
        };
        counters.retain(PREPARATION, |id| preparation(id).is_some());
        for (id, it) in all.clone().filter_map(|(id, _)| Some((id, preparation(id)?))) {
            counters.set_detailed(PREPARATION, Some(id), || format!(" memberId={id}"), it.into());
        }
        counters.set(COMMON, all.map(|(_, newest)| newest).min().unwrap_or(0));
        let standbys = settings.members.iter().filter_map(|it| self.standby_rules_at(it.id.0, now));
        counters.set(STANDBY_RULES, standbys.min().unwrap_or(0));
    }

    fn execute_requests(&mut self, member: &mut Member, rules: i32, now: Now) {
        for request in member.requests.under_way() {
            let result = match request {
                Request::Switch(wanted) if member.requests.has(request) => {
                    let result = self.switch(member, (rules.into(), wanted.into()), now);
                    let ended = self.term.switch.take_if(|_| result != Ok(false));
                    if ended.is_some_and(|it| it.has_prepared) && result.is_err() {
                        self.term.propose(member, Signal::Rehearse(rules.cast_unsigned()), now);
                    }
                    result
                }
                Request::CancelSwitch => {
                    let result = self.cancel(member, rules, now);
                    self.term.cancellation.take_if(|_| result != Ok(false));
                    result
                }
                Request::SetLimit(wanted) => {
                    let result = self.term.set_limit(member, wanted, now);
                    self.term.limit_change.take_if(|_| result != Ok(false));
                    result
                }
                _ => continue,
            };
            if result != Ok(false) {
                member.requests.finish(request, &result.map(|_| 0).map_err(Failure::Declined));
            }
        }
    }

    /// Returns whether it is done.
    fn switch(
        &mut self,
        member: &mut Member,
        (rules, wanted): (i64, i64),
        now: Now,
    ) -> Result<bool, Refusal> {
        match () {
            () if wanted == rules => return Ok(true),
            () if self.term.switch.is_some() => {}
            () if wanted < rules => return Err(Refusal::Backwards),
            () if !member.core.status().is_leading => return Err(Refusal::NotLeader),
            () if !member.is_steady() || rules == 0 => return Err(Refusal::Busy),
            () => {}
        }
        let (own_id, position) = (member.settings.own.id.0, member.core.status().log_position.0);
        let mut ids: Vec<_> = member.settings.members.iter().map(|it| it.id.0).collect();
        for &id in ids.iter().filter(|_| self.term.switch.is_none_or(Switch::is_rehearsing)) {
            match self.newest_of(id, now.mono) {
                0 if self.term.switch.is_some_and(|it| it.has_prepared) => {}
                0 => return Err(Refusal::Unheard(id)),
                newest if newest < wanted => return Err(Refusal::Lacking(id)),
                _ if self.standby_rules_at(id, now.mono).is_some_and(|it| it < wanted) => {
                    return Err(Refusal::StandbyLacking(id));
                }
                _ => {}
            }
        }
        let Some(switch) = &mut self.term.switch else {
            let switch = Switch::new(wanted as u32, member.services.release().is_some(), position);
            self.term.switch = Some(switch);
            self.term.propose(member, switch.signal(), now);
            return Ok(false);
        };
        ids.sort_by_key(|id| *id != own_id);
        let (unheard, has_prepared) = (Attempt::default(), switch.has_prepared);
        // A member with an earlier Coracle reports no attempts, and no member prepares beside it.
        let attempt_of = |id| {
            let (attempt, time) = self.attempts.get(&id)?;
            (now.mono - *time < REPORT_LIFETIME + REPORT_LIFETIME).then_some((id, attempt))
        };
        let or_unheard = |id| attempt_of(id).or_else(|| has_prepared.then_some((id, &unheard)));
        let attempts: Vec<_> = ids.into_iter().filter_map(or_unheard).collect();
        let result = switch.step(&attempts, position, now.mono);
        if let Err(error @ Refusal::Migration(id)) = result {
            let cause = attempt_of(id).map(|it| it.1.refusal.clone());
            member.errors.report(MigrationFailure(error, cause.unwrap_or_default()));
        }
        let signal = switch.signal();
        if result? {
            self.term.propose(member, signal, now);
        }
        Ok(false)
    }

    /// Ends a switch that is not in the log yet, and what the members have prepared for it. Returns
    /// whether it is done.
    fn cancel(&mut self, member: &mut Member, rules: i32, now: Now) -> Result<bool, Refusal> {
        if !member.core.status().is_leading {
            return Err(Refusal::NotLeader);
        } else if !member.is_steady() || self.term.switch.is_some_and(|it| !it.is_rehearsing()) {
            return Err(Refusal::Busy);
        }
        for request in member.requests.under_way() {
            if matches!(request, Request::Switch(_)) {
                member.requests.finish(request, &Err(Failure::Declined(Refusal::Cancelled)));
            }
        }
        let earlier = Vec::from_iter(self.term.switch.take().map(Switch::signal));
        let status = member.core.status();
        match self.term.cancellation {
            None => {
                self.term.cancellation = Some(Change::Proposed);
                self.term.replace(
                    member,
                    earlier,
                    vec![Signal::Rehearse(rules.cast_unsigned())],
                    now,
                );
            }
            Some(Change::Proposed) if status.next_timer() != Some(0) => {
                self.term.cancellation = Some(Change::Appended(status.log_position));
            }
            Some(Change::Appended(end)) if status.commit_position >= end => {
                return Ok(true);
            }
            Some(_) => {}
        }
        Ok(false)
    }
}

impl Term {
    fn propose(&mut self, member: &mut Member, signal: Signal, now: Now) {
        let correlation_id = CorrelationId(signal.id());
        self.proposed.insert(correlation_id);
        let asked_at = Some(member.core.status().log_position);
        let timer = ServiceInput::ScheduleTimer { correlation_id, deadline: 0, asked_at };
        member.core.handle(now, Input::Service(timer));
    }

    /// Otherwise a signal could be logged when this member leads again, unchecked.
    fn end(self, member: &mut Member, now: Now) {
        for correlation_id in self.proposed {
            member.core.handle(now, Input::Service(ServiceInput::CancelTimer { correlation_id }));
        }
        for request in member.requests.under_way() {
            if matches!(request, Request::Switch(_)) && self.switch.is_some()
                || matches!(request, Request::SetLimit(_)) && self.limit_change.is_some()
            {
                member.requests.finish(request, &Err(Failure::Declined(Refusal::NotLeader)));
            }
        }
    }

    /// In a new cluster this does not wait for the format, so that the limits precede any command.
    /// A constant that is logged twice changes nothing.
    fn propose_constants(&mut self, member: &mut Member, rules: i32, now: Now) {
        let Some(own) = member.services.release().filter(|it| it.format >= 4 || rules == 0) else {
            return;
        };
        if self.constants.is_some_and(|it| it.0 == rules && now.mono - it.1 < REPORT_LIFETIME) {
            return;
        }
        let changed = own.limit_states().filter(|(_, it)| it.logged_constant != Some(it.constant));
        for (limit, state) in changed.collect::<Vec<_>>() {
            self.constants = Some((rules, now.mono));
            self.propose(member, Signal::Constant(limit, state.constant), now);
        }
    }

    /// A new cluster gets its secret unasked, so that the secret precedes any command.
    fn propose_secret(&mut self, member: &mut Member, rules: i32, source: &dyn Workers, now: Now) {
        let is_new = rules == 0 && self.secret.is_none() && member.services.release().is_some();
        let is_due = self.secret.as_ref().is_none_or(|it| now.mono - it.1 >= SECRET_INTERVAL);
        if !(is_new || member.services.wants_secret && is_due) {
            return;
        }
        let parts: Vec<_> =
            (0..SECRET_PARTS).filter_map(|_| source.entropy()).map(Signal::Secret).collect();
        let earlier = self.secret.replace((parts.clone(), now.mono)).unwrap_or_default();
        self.replace(member, earlier.0, parts, now);
    }

    /// Takes back earlier proposals, which would otherwise pile up while the cluster is suspended.
    fn replace(&mut self, member: &mut Member, earlier: Vec<Signal>, new: Vec<Signal>, now: Now) {
        for correlation_id in earlier.into_iter().map(|it| CorrelationId(it.id())) {
            self.proposed.remove(&correlation_id);
            member.core.handle(now, Input::Service(ServiceInput::CancelTimer { correlation_id }));
        }
        new.into_iter().for_each(|signal| self.propose(member, signal, now));
    }

    /// Returns whether it is done.
    fn set_limit(&mut self, member: &mut Member, wanted: i64, now: Now) -> Result<bool, Refusal> {
        let (limit, value) = Limit::unpack(wanted).ok_or(Refusal::InvalidLimit)?;
        let own = member.services.release().filter(|it| it.format >= 4);
        let state = own.and_then(|it| it.limit_states().find(|it| it.0 == limit));
        let (_, state) = state.ok_or(Refusal::NotActivated)?;
        let result = if value == Limit::DEFAULT { state.constant } else { value };
        // Earlier formats would take the default for a value, and let any constant replace this.
        let knows_default = own.is_some_and(|it| it.format >= DEFAULTS_FORMAT.cast_signed());
        let logged = if knows_default { value } else { result };
        let status = member.core.status();
        match self.limit_change {
            _ if value != Limit::DEFAULT && !limits::is_allowed(limit, value) => {
                return Err(Refusal::InvalidLimit);
            }
            _ if !status.is_leading => return Err(Refusal::NotLeader),
            None if !member.is_steady() => return Err(Refusal::Busy),
            // The constant of this program is on its way, and has to precede the value.
            _ if state.logged_constant != Some(state.constant) => {}
            // Also for the value that the service has: this member may have been replaced unawares.
            None => {
                self.limit_change = Some(Change::Proposed);
                self.propose(member, Signal::SetLimit(limit, logged), now);
            }
            Some(Change::Proposed) if status.next_timer() != Some(0) => {
                self.limit_change = Some(Change::Appended(status.log_position));
            }
            Some(Change::Appended(end))
                if status.commit_position >= end && state.value == result =>
            {
                return Ok(true);
            }
            Some(_) => {}
        }
        Ok(false)
    }

    /// After a conversion or a switch, so that no later start has to pass that position.
    fn ask_for_snapshot(&mut self, member: &mut Member, now: Nanos) {
        let gap = member.services.release().map_or(0, |it| it.gap_position);
        if gap == 0
            || member.persister.recording_log().snapshots().iter().any(|it| it.position.0 > gap)
        {
            return;
        }
        let due = *self.next_snapshot.get_or_insert(now + SNAPSHOT_DELAYS.0);
        if now >= due && member.requests.begin(Request::FollowerSnapshot) {
            self.next_snapshot = Some(now + SNAPSHOT_DELAYS.1);
        }
    }
}

fn show_limits(Member { services, counters, .. }: &mut Member) {
    let Some(own) = services.release() else { return };
    for (limit, state) in own.limit_states() {
        let label = || format!(" {}", limit.name());
        counters.set_detailed(LIMITS, Some(limit as i32), label, state.value.cast_signed());
        match state.logged_constant.filter(|it| *it != state.value) {
            Some(it) => {
                counters.set_detailed(CONSTANTS, Some(limit as i32), label, it.cast_signed())
            }
            None => counters.retain(CONSTANTS, |key| key != limit as i32),
        }
    }
}

/// The text of an error for an operator on another host.
pub(crate) fn explain(member: &Member, error: Refusal) -> String {
    match (error, member.services.release()) {
        (Refusal::Migration(id), Some(own)) if id == member.settings.own.id.0 => {
            MigrationFailure(error, Attempt::of(&own).refusal).to_string()
        }
        (Refusal::Migration(_), _) => {
            format!("{error}: `coracle errors` on the leader's host prints the reason")
        }
        _ => error.to_string(),
    }
}

/// A position that this member has skipped on an operator's word alone, and the other has executed.
fn refuted_skip(own: &RulesReport<'_>, theirs: &RulesReport<'_>) -> Option<i64> {
    let is_cut = theirs.skips().len() >= SKIPPED_MAX;
    let first = theirs.skips().min().filter(|_| is_cut).map_or(0, |it| it.0);
    let mut unconfirmed = own.skips().filter(|it| !it.1).map(|it| it.0);
    unconfirmed.find(|at| {
        (first..=theirs.log_position).contains(at) && theirs.skips().all(|it| it.0 != *at)
    })
}
