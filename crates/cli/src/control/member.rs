//! `coracle member`: lists, adds and removes the members of a running cluster.
//!
//! A change takes an election, in which the leader may change. But each request may be repeated,
//! so this command repeats it until the table of members shows its result.

use cluster::control::{Part, Request};
use consensus::{MEMBERS_MAX, MemberChange, MemberId};
use runtime::Nanos;
use wire::cluster::operator::Outcome;

use super::remote::RemoteFlags;
use super::{Answer, Place, after_change};
use crate::Failure;
use crate::inspect::member::MemberSelector;
use crate::terminal::output;

/// Time between two looks at the members.
const POLL_INTERVAL: Nanos = Nanos::from_millis(100);
/// Time after a request before it is repeated. Each one is an event of the leader.
const REPEAT_INTERVAL: Nanos = Nanos::from_secs(2);
/// Time limit of one request. The leader itself gives one up after 3 s.
const REQUEST_TIMEOUT: Nanos = Nanos::from_secs(10);
const NO_LEADER: &str = "this member knows no sound leader, so its list may be outdated: run the \
                         command on the leader's host";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Print each member: whether it votes, joins or leaves, and whether it is sound.
    List(super::Arguments),
    /// Add a running node to the cluster, and wait until it has caught up and votes.
    Add(OneMember),
    /// Remove a member, and wait until the cluster does not need it. Then stop its node.
    Remove(OneMember),
    /// Add and remove members, one at a time, until they have the ids from 0 to COUNT - 1.
    Resize {
        #[command(flatten)]
        target: Target,
        /// The number of members.
        #[arg(value_parser = clap::value_parser!(i32).range(1..=MEMBERS_MAX as i64))]
        count: i32,
    },
}

#[derive(clap::Args)]
struct Target {
    #[command(flatten)]
    member: MemberSelector,
    #[command(flatten)]
    remote: RemoteFlags,
    /// How many seconds to wait. A change that the leader has accepted goes on after that.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait: u32,
}

#[derive(clap::Args)]
struct OneMember {
    #[command(flatten)]
    target: Target,
    /// The member id.
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    match &arguments.command {
        Command::List(arguments) => super::run(arguments, Request::Members),
        Command::Add(OneMember { target, id }) => {
            target.change(false, |members| add(members, MemberId(*id)))
        }
        Command::Remove(OneMember { target, id }) => {
            target.change(false, |members| remove(members, MemberId(*id)))
        }
        Command::Resize { target, count } => target.change(true, |members| resize(members, *count)),
    }
}

fn is_unresolved(error: &Failure) -> bool {
    matches!(error.downcast_ref(), Some(connection::ConnectionError::Unresolved { .. }))
}

fn part_of(members: &[(MemberId, Part)], id: MemberId) -> Part {
    members.iter().find(|it| it.0 == id).map_or(Part::Unlisted, |it| it.1)
}

/// The change that is not complete yet, like the two functions that follow.
fn add(members: &[(MemberId, Part)], id: MemberId) -> Option<MemberChange> {
    (part_of(members, id) != Part::Voter).then_some(MemberChange::Add(id))
}

fn remove(members: &[(MemberId, Part)], id: MemberId) -> Option<MemberChange> {
    (part_of(members, id) != Part::Unlisted).then_some(MemberChange::Remove(id))
}

/// Completes or takes back a change that is under way. Then adds members before it removes any.
fn resize(members: &[(MemberId, Part)], count: i32) -> Option<MemberChange> {
    let step = |id: MemberId| if id.0 < count { add(members, id) } else { remove(members, id) };
    let under_way = members.iter().filter(|it| it.1 != Part::Voter).map(|it| it.0);
    let listed = members.iter().rev().map(|it| it.0);
    under_way.chain((0..count).map(MemberId)).chain(listed).find_map(step)
}

impl Place<'_> {
    /// Whether a table has come from the cluster. A node that has not reached the cluster yet shows
    /// its configured members as voters.
    fn knows_cluster(&self, table: &str) -> bool {
        matches!(self, Self::Remote(_))
            || table.split_whitespace().any(|word| matches!(word, "leads" | "unlisted"))
    }
}

impl Target {
    /// The names of members that are about to start may have no address before `deadline`.
    fn open(&self, deadline: Nanos) -> Result<Place<'_>, Failure> {
        loop {
            match Place::open(&self.member, &self.remote) {
                Err(error) if is_unresolved(&error) && os::clock::now_mono() < deadline => {
                    output::report(format_args!("{error}"));
                    os::thread::sleep(REPEAT_INTERVAL);
                }
                result => return result,
            }
        }
    }

    /// Requests the changes that `next` returns. If `is_patient`, waits for obstacles that may
    /// pass, such as a new member that does not run yet.
    fn change(
        &self,
        is_patient: bool,
        next: impl Fn(&[(MemberId, Part)]) -> Option<MemberChange>,
    ) -> Result<(), Failure> {
        let deadline = os::clock::now_mono() + Nanos::from_secs(self.wait.into());
        let mut place = self.open(if is_patient { deadline } else { Nanos(0) })?;
        let (mut requested, mut is_accepted, mut obstacle) = (None, false, String::new());
        loop {
            let now = os::clock::now_mono();
            let listed = place.execute(Request::Members, REQUEST_TIMEOUT);
            let answer = match listed {
                Ok(Answer { outcome: Outcome::Done, text, .. }) => {
                    let is_pending = |change| {
                        requested.is_some_and(|(it, at)| it == change && now < at + REPEAT_INTERVAL)
                    };
                    match next(&Part::read_table(&text)) {
                        None if is_accepted || place.knows_cluster(&text) => {
                            return after_change(output::print(format_args!("{text}\n")));
                        }
                        None => Some(Err(NO_LEADER.into())),
                        Some(change) if is_pending(change) => None,
                        Some(change) => {
                            requested = Some((change, now));
                            Some(place.execute(Request::ChangeMembers(change), REQUEST_TIMEOUT))
                        }
                    }
                }
                other => Some(other),
            };
            // After an accepted request, elections and their errors are to be expected.
            let may_wait = is_patient || is_accepted;
            let text = match answer {
                None => obstacle.clone(),
                Some(Ok(Answer { outcome: Outcome::Done, text, .. })) => {
                    is_accepted = true;
                    text
                }
                Some(Ok(it)) if it.outcome != Outcome::Failed && may_wait => it.text,
                Some(Err(error)) if may_wait => error.to_string(),
                Some(answer) => return Err(answer?.text.into()),
            };
            if text != obstacle {
                output::report(format_args!("{text}"));
                obstacle = text;
            }
            if os::clock::now_mono() >= deadline {
                return Err(format!("not complete after {} s: {obstacle}", self.wait).into());
            }
            place.wait(POLL_INTERVAL)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(table: &str, count: i32) -> Option<MemberChange> {
        resize(&Part::read_table(&table.replace(", ", "\n")), count)
    }

    #[test]
    fn a_resize_adds_the_lowest_id_and_removes_the_highest() {
        assert_eq!(next("0 voter", 3), Some(MemberChange::Add(MemberId(1))));
        assert_eq!(next("0 voter, 1 voter, 2 voter", 1), Some(MemberChange::Remove(MemberId(2))));
        assert_eq!(next("1 voter, 7 voter", 2), Some(MemberChange::Add(MemberId(0))));
        assert_eq!(next("member part, 0 voter, 1 voter, 2 unlisted", 2), None);
        assert_eq!(next("0 voter, 1 unknown", 2), Some(MemberChange::Add(MemberId(1))));
        assert_eq!(next("0 voter, 1 unknown", 1), Some(MemberChange::Remove(MemberId(1))));
    }

    #[test]
    fn a_resize_first_completes_or_takes_back_the_change_that_is_under_way() {
        assert_eq!(next("0 voter, 3 joining", 4), Some(MemberChange::Add(MemberId(3))));
        assert_eq!(next("0 voter, 3 joining", 3), Some(MemberChange::Remove(MemberId(3))));
        assert_eq!(next("1 voter, 2 leaving", 3), Some(MemberChange::Add(MemberId(2))));
    }
}
