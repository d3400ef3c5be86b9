//! Executes a command from another host by the counters that an operator on this host uses too.

use consensus::Input;
use runtime::Now;
use wire::cluster::operator::{Command, Outcome};
use wire::counters::CounterTypeId;

use super::control::{Counters, Execution, Failure, Part, Request, Verdict};
use crate::counters::{self, Gauge};
use crate::features::{Member, rules};

pub(super) type Answer = (Outcome, String);

/// A command that is under way.
pub(super) enum RemoteExecution {
    Describe,
    Request(Execution),
}

impl RemoteExecution {
    /// The error is the answer to a command that needs no execution, or does not get one.
    pub(super) fn begin(
        member: &mut Member,
        command: Command,
        argument: i32,
        now: Now,
    ) -> Result<Self, Answer> {
        let verdict = match (command, Request::of_command(command, argument)) {
            (Command::Describe, _) => match &member.config.operator_desk {
                Some(desk) => {
                    desk.ask_for_status();
                    return Ok(Self::Describe);
                }
                None => Err(Failure::Unsupported("this member has no monitor")),
            },
            (Command::FindLeader, _) => return Err(name_members(member)),
            _ if !member.core.status().is_leading => Err(Failure::NotLeader),
            (_, Some(request)) => match Execution::begin(request, &mut Own { member, now }) {
                Ok(execution) => return Ok(Self::Request(execution)),
                Err(verdict) => verdict,
            },
            _ => Err(Failure::Unsupported("this member does not know the command: upgrade it")),
        };
        Err(answer(member, verdict))
    }

    /// `None` while the command is under way.
    pub(super) fn poll(&mut self, member: &mut Member, now: Now) -> Option<Answer> {
        match self {
            Self::Describe => {
                Some((Outcome::Done, member.config.operator_desk.as_ref()?.status()?))
            }
            Self::Request(execution) => {
                let verdict = execution.poll(&mut Own { member, now })?;
                Some(answer(member, verdict))
            }
        }
    }
}

/// Lets an operator with an outdated list find the present members. The text has three lines: why
/// this member does not lead, its id unless it is unlisted, and `id=endpoint` for each member.
fn name_members(Member { core, counters, settings, .. }: &Member) -> Answer {
    let (outcome, reason) = match core.status().is_leading {
        true => (Outcome::Done, String::new()),
        false => (Outcome::NotLeader, Failure::NotLeader.to_string()),
    };
    let is_unlisted = counters.values_of_type(Part::TYPE).any(|it| it.1 == Part::Unlisted as i64);
    let own = if is_unlisted { String::new() } else { settings.own.id.0.to_string() };
    let listed = settings.members.iter().filter(|it| !is_unlisted || it.id != settings.own.id);
    let entries: Vec<_> = listed.map(|it| format!("{}={}", it.id.0, it.consensus)).collect();
    (outcome, format!("{reason}\n{own}\n{}", entries.join(",")))
}

fn answer(member: &Member, verdict: Verdict) -> Answer {
    match verdict {
        Ok(done) => (Outcome::Done, done.text),
        Err(Failure::Declined(error)) => (Outcome::Failed, rules::explain(member, error)),
        Err(failure) => (failure.outcome(), failure.to_string()),
    }
}

/// The member's counters. Those that mirror the core lag by a pass, so the core stands in for them.
struct Own<'a> {
    member: &'a mut Member,
    now: Now,
}

impl Counters for Own<'_> {
    fn get(&self, type_id: CounterTypeId) -> Option<i64> {
        match Gauge::ALL.into_iter().find(|it| it.type_id() == type_id) {
            Some(gauge) => gauge.value(&self.member.core),
            None => self.member.counters.values_of_type(type_id).next().map(|it| it.1),
        }
    }

    fn values(&self, type_id: CounterTypeId) -> Vec<(i32, i64)> {
        self.member.counters.values_of_type(type_id).collect()
    }

    fn replace(&mut self, type_id: CounterTypeId, old: i64, new: i64) -> bool {
        if type_id != Gauge::ControlToggle.type_id() {
            return self.member.counters.replace(type_id, old, new);
        }
        let core = &mut self.member.core;
        let before = core.status().toggle;
        if let Some(control) = counters::control(new).filter(|_| before as i64 == old) {
            core.handle(self.now, Input::Control(control));
        }
        core.status().toggle != before
    }

    fn endpoint_of(&self, member_id: i32) -> Option<String> {
        let listed = self.member.settings.members.iter().find(|it| it.id.0 == member_id);
        listed.map(|it| it.consensus.clone())
    }

    fn is_running(&self) -> bool {
        self.member.core.status().halted.is_none()
    }
}
