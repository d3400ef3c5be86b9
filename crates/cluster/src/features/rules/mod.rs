//! Tells the members which rules the typed service of each has, and what it has skipped. Puts a
//! switch of the rules into the log (docs/internals/typed.md).

mod request;

use std::collections::BTreeMap;

use consensus::{CorrelationId, Input, PeerMessage, ServiceInput};
use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::rules::{RulesReport, SKIPPED_MAX, Signal};
use wire::message::Message as _;

pub use request::{SwitchError, overview};

use crate::features::{Feature, Member, Route, Rows};

wire::counters! {
    pub const COUNTERS;
    /// The rules of a typed service that are in force on this member.
    RULES = 872, "Cluster rules" => "member_rules";
    /// The highest rules that the programs of all members have; 0 while one is not heard.
    COMMON = 873, "Cluster common rules" => "member_common_rules";
    /// For each member, the highest rules of its program; 0 while it is not heard.
    NEWEST = 874, "Cluster newest rules";
    /// The rules to which an operator asks to switch. Then 0, or negative after a refusal.
    CONTROL = 875, "Cluster rules control";
}

const SEND_INTERVAL: Nanos = Nanos::from_millis(200);
/// After this time without a report, a member may have another program.
const REPORT_LIFETIME: Nanos = Nanos::from_secs(1);

#[derive(Default)]
pub(crate) struct Rules {
    /// By member id: its newest rules, and when it reported them.
    heard: BTreeMap<i32, (i32, Nanos)>,
    next_send: Nanos,
    /// The timer of the last switch, and the number of elections at that time.
    proposed: Option<(CorrelationId, u64)>,
    is_switching: bool,
    wrong_skip: Option<String>,
}

impl Feature for Rules {
    const MESSAGES: &[Route] = &[Route::of::<RulesReport<'_>>("member_id")];
    const COUNTERS: Rows = COUNTERS;

    /// A member that starts has to learn what to skip before it gets the log.
    fn on_core_message(&mut self, message: &PeerMessage, now: Now) {
        if matches!(message, PeerMessage::CanvassPosition(_) | PeerMessage::CatchupPosition(_)) {
            self.next_send = now.mono;
        }
    }

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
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
        let (cluster_id, member_id) = (member.settings.cluster_id, member.settings.own.id.0);
        let rules = own.rules;
        member.counters.set(RULES, rules.into());
        if now.mono >= self.next_send {
            self.next_send = now.mono + SEND_INTERVAL;
            self.heard.insert(member_id, (own.newest_rules, now.mono));
            let report = RulesReport { member_id, cluster_id, ..own };
            member.peers.send_to_all(|buffer| report.encode(buffer));
            self.show(member, now.mono);
        }
        // Otherwise the switch could take place when this member leads again, unchecked.
        let elections = member.core.status().counters().elections;
        let is_leading = member.core.status().is_leading();
        if let Some((correlation_id, _)) =
            self.proposed.filter(|it| !is_leading || it.1 != elections)
        {
            member.core.handle(now, Input::Service(ServiceInput::CancelTimer { correlation_id }));
            if std::mem::take(&mut self.is_switching) {
                member.counters.set(CONTROL, SwitchError::NotLeader.code());
            }
        }
        if let wanted @ 1.. = member.counters.get(CONTROL) {
            let result = self.switch(member, (rules.into(), wanted), now);
            self.is_switching = result == Ok(wanted);
            member.counters.set(CONTROL, result.unwrap_or_else(SwitchError::code));
        }
        Ok(Work::NONE.due(self.next_send))
    }
}

impl Rules {
    fn newest_of(&self, id: i32, now: Nanos) -> i64 {
        self.heard.get(&id).filter(|it| now - it.1 < REPORT_LIFETIME).map_or(0, |it| it.0.into())
    }

    fn show(&self, Member { settings, counters, .. }: &mut Member, now: Nanos) {
        let all = settings.members.iter().map(|it| (it.id.0, self.newest_of(it.id.0, now)));
        for (id, newest) in all.clone() {
            counters.set_detailed(NEWEST, Some(id), || format!(" memberId={id}"), newest);
        }
        counters.set(COMMON, all.map(|(_, newest)| newest).min().unwrap_or(0));
        if counters.values(CONTROL).next().is_none() {
            counters.set(CONTROL, 0);
        }
    }

    /// Returns what is still wanted.
    fn switch(
        &mut self,
        member: &mut Member,
        (rules, wanted): (i64, i64),
        now: Now,
    ) -> Result<i64, SwitchError> {
        match () {
            () if wanted == rules => return Ok(0),
            () if self.is_switching => return Ok(wanted),
            () if wanted < rules => return Err(SwitchError::Backwards),
            () if !member.core.status().is_leading() => return Err(SwitchError::NotLeader),
            () if !member.is_steady() || rules == 0 => return Err(SwitchError::Busy),
            () => {}
        }
        for id in member.settings.members.iter().map(|it| it.id.0) {
            match self.newest_of(id, now.mono) {
                0 => return Err(SwitchError::Unheard(id)),
                newest if newest < wanted => return Err(SwitchError::Lacking(id)),
                _ => {}
            }
        }
        let (status, correlation_id) =
            (member.core.status(), CorrelationId(Signal::Switch(wanted as u32).id()));
        self.proposed = Some((correlation_id, status.counters().elections));
        let asked_at = Some(status.log_position());
        let timer = ServiceInput::ScheduleTimer { correlation_id, deadline: 0, asked_at };
        member.core.handle(now, Input::Service(timer));
        Ok(wanted)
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
