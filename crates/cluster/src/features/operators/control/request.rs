//! [`Request`]: what an operator asks of a cluster, and its forms in counters and on the wire.

use consensus::{MemberChange, MemberId, Toggle};
use wire::cluster::operator::Command;

/// A command of docs/operating/control.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // The names of the commands.
pub enum Request {
    Suspend,
    Resume,
    /// For a typed service the same as `FollowerSnapshot`.
    Snapshot,
    FollowerSnapshot,
    Shutdown,
    Abort,
    /// To this member, or to any follower.
    Transfer(Option<MemberId>),
    /// Only shows the rules.
    Rules,
    Switch(i32),
    /// Ends a switch whose tables are still being prepared.
    CancelSwitch,
    /// Only shows the limits.
    Limits,
    /// The value is from [`Limit::pack`](wire::cluster::rules::Limit::pack).
    SetLimit(i64),
    /// Puts the newest format in force.
    Activate,
    /// Accepts the state of a quorum that has no witness.
    Confirm,
    /// Only shows the members.
    Members,
    /// Done once the log wants the change. [`Request::Members`] shows when it is complete.
    ChangeMembers(MemberChange),
}

/// In the place of the rules to switch to.
const CANCEL: i32 = -2;
/// The requests that the control toggle takes.
const TOGGLES: [(Request, Toggle, Command); 5] = [
    (Request::Suspend, Toggle::Suspend, Command::Suspend),
    (Request::Resume, Toggle::Resume, Command::Resume),
    (Request::Snapshot, Toggle::Snapshot, Command::Snapshot),
    (Request::Shutdown, Toggle::Shutdown, Command::Shutdown),
    (Request::Abort, Toggle::Abort, Command::Abort),
];

impl Request {
    /// `None` if the value is a state, or a request that only Aeron executes.
    #[must_use]
    pub fn of_toggle(toggle: Toggle) -> Option<Self> {
        TOGGLES.into_iter().find(|it| it.1 == toggle).map(|it| it.0)
    }

    pub(super) fn toggle(self) -> Option<Toggle> {
        TOGGLES.into_iter().find(|it| it.0 == self).map(|it| it.1)
    }

    /// Whether it changes nothing.
    #[must_use]
    pub const fn is_read_only(self) -> bool {
        matches!(self, Self::Rules | Self::Limits | Self::Members)
    }

    /// The command for another host, with its argument.
    #[must_use]
    pub fn command(self) -> (Command, i32) {
        match self {
            Self::Transfer(to) => (Command::TransferLeadership, to.map_or(-1, |it| it.0)),
            Self::Rules => (Command::Rules, -1),
            Self::Switch(rules) => (Command::Rules, rules),
            Self::CancelSwitch => (Command::Rules, CANCEL),
            Self::Limits => Command::of_limits(0),
            Self::SetLimit(packed) => Command::of_limits(packed),
            Self::Activate => (Command::Activate, -1),
            Self::Confirm => (Command::Confirm, -1),
            Self::Members => (Command::Members, -1),
            Self::ChangeMembers(MemberChange::Add(id)) => (Command::AddMember, id.0),
            Self::ChangeMembers(MemberChange::Remove(id)) => (Command::RemoveMember, id.0),
            _ => {
                let row = TOGGLES.into_iter().find(|it| it.0 == self);
                (row.map_or(Command::FollowerSnapshot, |it| it.2), -1)
            }
        }
    }

    /// Its value in the counter [`REQUEST`](super::REQUEST).
    #[must_use]
    pub fn word(self) -> i64 {
        let (command, argument) = self.command();
        i64::from(command.code()) << 32 | i64::from(argument.cast_unsigned())
    }

    /// The reverse of [`Self::word`], for the requests that a feature executes.
    pub(super) fn of_word(word: i64) -> Option<Self> {
        let request = Self::of_command(Command::from_code((word >> 32) as i32), word as i32)?;
        (request.toggle().is_none() && !request.is_read_only()).then_some(request)
    }

    /// The reverse of [`Self::command`].
    pub(crate) fn of_command(command: Command, argument: i32) -> Option<Self> {
        Some(match (command, command.packed_limit(argument)) {
            (_, Some(0)) => Self::Limits,
            (_, Some(packed)) => Self::SetLimit(packed),
            (Command::FollowerSnapshot, _) => Self::FollowerSnapshot,
            (Command::TransferLeadership, _) => {
                Self::Transfer((argument >= 0).then_some(MemberId(argument)))
            }
            (Command::Rules, _) if argument > 0 => Self::Switch(argument),
            (Command::Rules, _) if argument == CANCEL => Self::CancelSwitch,
            (Command::Rules, _) => Self::Rules,
            (Command::Activate, _) => Self::Activate,
            (Command::Confirm, _) => Self::Confirm,
            (Command::Members, _) => Self::Members,
            (Command::AddMember, _) => Self::ChangeMembers(MemberChange::Add(MemberId(argument))),
            (Command::RemoveMember, _) => {
                Self::ChangeMembers(MemberChange::Remove(MemberId(argument)))
            }
            _ => TOGGLES.into_iter().find(|it| it.2 == command)?.0,
        })
    }
}
