//! Executes a command by the inputs and counters that an operator on this host uses too.

use consensus::{Control, Halt, Input, MemberId, ModuleState, Toggle};
use runtime::Now;
use wire::cluster::operator::{Command, Outcome};
use wire::position::Position;

use crate::features::fingerprints::{Refusal, Request};
use crate::features::retention::counters::{FOLLOWER_RESULT, FOLLOWER_TOGGLE, TOGGLE_REQUESTED};
use crate::features::rules::{LimitError, SwitchError};
use crate::features::{Member, fingerprints, rules, transfer};

pub(super) type Answer = (Outcome, String);

/// A command that is under way, with the state at its beginning.
pub(super) struct Execution {
    command: Command,
    elections: u64,
    snapshots: u64,
    position: Position,
}

fn answer(outcome: Outcome, text: &str) -> Answer {
    (outcome, text.to_string())
}

fn rules_overview(Member { counters, .. }: &Member) -> Answer {
    (Outcome::Done, rules::overview(counters.get(rules::RULES), counters.values(rules::NEWEST)))
}

fn begin_fingerprint_request(member: &mut Member, command: Command) -> Result<(), Answer> {
    let control = member.counters.values(fingerprints::CONTROL).next();
    match (control, Request::of_command_code(command.code())) {
        (Some((_, ..=0)), Some(request)) => {
            member.counters.set(fingerprints::CONTROL, request as i64);
            Ok(())
        }
        (None, _) => Err((Outcome::Refused, Refusal::NoStateHash.to_string())),
        _ => Err(answer(Outcome::Refused, "another request is under way")),
    }
}

fn limits_overview(Member { counters, .. }: &Member) -> Answer {
    (Outcome::Done, rules::limits_overview(counters.values(rules::LIMITS)))
}

/// Passes a request for rules or limits on to their feature. The error is as for `begin`.
fn begin_typed(member: &mut Member, command: Command, argument: i32) -> Result<(), Answer> {
    let refuse = |text| Err(answer(Outcome::Refused, text));
    let (control, request) = match command.packed_limit(argument) {
        _ if member.services.rules().is_none() => {
            return refuse("the leader runs no typed service");
        }
        Some(0) => return Err(limits_overview(member)),
        Some(packed) => (rules::LIMIT_CONTROL, packed),
        None if argument <= 0 => return Err(rules_overview(member)),
        None => (rules::CONTROL, argument.into()),
    };
    if member.counters.get(control) > 0 {
        return refuse("the leader is busy with another request: try again later");
    }
    member.counters.set(control, request);
    Ok(())
}

/// `None` while the request of `begin_typed` is under way.
fn poll_typed(member: &Member, command: Command) -> Option<Answer> {
    let result = if command == Command::Rules {
        let result = SwitchError::result_of(member.counters.get(rules::CONTROL))?;
        result.map(|()| rules_overview(member)).map_err(|error| rules::explain(member, error))
    } else {
        let result = LimitError::result_of(member.counters.get(rules::LIMIT_CONTROL))?;
        result.map(|()| limits_overview(member)).map_err(|error| error.to_string())
    };
    Some(result.unwrap_or_else(|text| (Outcome::Failed, text)))
}

fn is_for_typed(command: Command) -> bool {
    command == Command::Rules || command.packed_limit(0).is_some()
}

impl Execution {
    /// The error is the answer to a command that needs no execution, or does not get one.
    pub(super) fn begin(
        member: &mut Member,
        command: Command,
        argument: i32,
        now: Now,
    ) -> Result<Self, Answer> {
        let (status, is_typed) = (member.core.status(), member.services.rules().is_some());
        let command = if command == Command::Snapshot && is_typed {
            Command::FollowerSnapshot
        } else {
            command
        };
        let (elections, snapshots) = (status.counters().elections, status.counters().snapshots);
        let this = Self { command, elections, snapshots, position: status.commit_position() };
        let is_suspended = status.module_state() == ModuleState::Suspended;
        let refuse = |text| Err(answer(Outcome::Refused, text));
        let busy = "the leader is busy with another request: try again later";
        let control = match command {
            Command::Describe => {
                let Some(desk) = &member.config.operator_desk else {
                    return refuse("this member has no monitor");
                };
                desk.ask_for_status();
                return Ok(this);
            }
            _ if !status.is_leading() => {
                return Err(answer(Outcome::NotLeader, "this member does not lead"));
            }
            Command::FindLeader => return Err(answer(Outcome::Done, "")),
            Command::TransferLeadership if member.counters.get(transfer::CONTROL) > 0 => {
                return refuse(busy);
            }
            Command::TransferLeadership => {
                let request =
                    transfer::encode_request((argument >= 0).then_some(MemberId(argument)));
                member.counters.set(transfer::CONTROL, request.unwrap_or_default());
                return Ok(this);
            }
            _ if is_for_typed(command) => {
                return begin_typed(member, command, argument).map(|()| this);
            }
            _ if Request::of_command_code(command.code()).is_some() => {
                return begin_fingerprint_request(member, command).map(|()| this);
            }
            Command::Resume if is_suspended => Control::Resume,
            Command::Resume => return refuse("the cluster is not suspended"),
            _ if is_suspended => return refuse("the cluster is suspended: resume it first"),
            Command::FollowerSnapshot => {
                member.counters.set(FOLLOWER_TOGGLE, TOGGLE_REQUESTED);
                return Ok(this);
            }
            // The members would end even if their snapshots failed again.
            Command::Shutdown if status.snapshot_result().is_some_and(|it| !it.is_taken) => {
                return refuse("the last snapshot has failed: take a snapshot first, or abort");
            }
            Command::Snapshot => Control::Snapshot,
            Command::Suspend => Control::Suspend,
            Command::Shutdown => Control::Shutdown,
            Command::Abort => Control::Abort,
            _ => return refuse("this member does not know the command: upgrade it"),
        };
        let before = status.toggle();
        member.core.handle(now, Input::Control(control));
        if member.core.status().toggle() == before { refuse(busy) } else { Ok(this) }
    }

    /// `None` while the command is under way.
    pub(super) fn poll(&self, member: &Member) -> Option<Answer> {
        let status = member.core.status();
        let done = |text: &str| Some(answer(Outcome::Done, text));
        let failed = |text: &str| Some(answer(Outcome::Failed, text));
        let no_snapshot =
            "the snapshot failed: `coracle errors` prints the causes on each member's host";
        let snapshot = status.snapshot_result().filter(|it| it.position > self.position);
        let has_ended = status.halted() == Some(&Halt::Terminated);
        let is_settled = status.toggle() == Toggle::Neutral && member.is_steady();
        match self.command {
            Command::Describe => done(&member.config.operator_desk.as_ref()?.status()?),
            Command::Abort if has_ended => done("the cluster has ended"),
            Command::Shutdown if has_ended => {
                if status.counters().snapshots > self.snapshots
                    && snapshot.is_none_or(|it| it.is_taken)
                {
                    return done("the cluster has ended after a snapshot");
                }
                failed(
                    "the cluster has ended, but its snapshot has failed: start the members with \
                     the same version of the services",
                )
            }
            _ if status.halted().is_some() => {
                failed("the member ended before the request was done")
            }
            Command::TransferLeadership => {
                match transfer::decode_result(member.counters.get(transfer::CONTROL))? {
                    Ok(leader) => done(&format!("member {} leads the cluster", leader.0)),
                    Err(error) => failed(&format!("leadership is not transferred: {error}")),
                }
            }
            command if is_for_typed(command) => poll_typed(member, command),
            _ if Request::of_command_code(self.command.code()).is_some() => {
                match Refusal::result_of(member.counters.get(fingerprints::CONTROL))? {
                    Ok(()) => done(&Request::of_command_code(self.command.code())?.result()),
                    Err(error) => failed(&error.to_string()),
                }
            }
            Command::Shutdown | Command::Abort
                if status.module_state() == ModuleState::Terminating =>
            {
                None
            }
            _ if status.counters().elections != self.elections || !status.is_leading() => {
                failed("an election has begun: check the cluster's state, and repeat the request")
            }
            Command::Suspend if status.module_state() == ModuleState::Suspended => {
                done("the cluster is suspended")
            }
            Command::Resume if status.toggle() != Toggle::Resume => done("the cluster is active"),
            Command::Snapshot if is_settled => match snapshot? {
                it if it.is_taken => done(&format!("snapshot at {} taken", it.position.0)),
                _ => failed(no_snapshot),
            },
            Command::FollowerSnapshot
                if member.counters.get(FOLLOWER_TOGGLE) != TOGGLE_REQUESTED =>
            {
                match member.counters.get(FOLLOWER_RESULT) {
                    position @ 1.. => done(&format!("snapshot at {position} taken")),
                    _ => failed(no_snapshot),
                }
            }
            Command::Suspend | Command::Shutdown | Command::Abort if is_settled => {
                failed("the leader has dropped the request: repeat it")
            }
            _ => None,
        }
    }
}
