//! `coracle cluster transfer-leadership`: asks the leader to hand over to a follower.

use cluster::control::Request;
use consensus::MemberId;
use runtime::Nanos;
use serde_json::json;
use wire::cluster::operator::Outcome;

use super::live::report_change;
use crate::Failure;
use crate::control::remote::RemoteFlags;
use crate::control::{Answer, execute};
use crate::inspect::member::MemberSelector;
use crate::terminal::output::Report;

/// How long to wait for a leader on another host, and for the result.
const TIMEOUT: Nanos = Nanos::from_secs(30);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    member: MemberSelector,
    #[command(flatten)]
    remote: RemoteFlags,
    /// Id of the member that is to lead [default: a follower that has caught up].
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    to: Option<i32>,
}

/// Prints the new leader, or why there is none.
///
/// # Errors
/// A negative result if the member has refused or abandoned the transfer.
pub(crate) fn run(arguments: &Arguments, report: &mut Report<'_>) -> Result<(), Failure> {
    let Arguments { member, remote, to } = arguments;
    let request = Request::Transfer(to.map(MemberId));
    let Answer { outcome, text, leader } = execute(member, remote, request, TIMEOUT)?;
    if outcome == Outcome::InDoubt {
        return Err(text.into());
    }
    let is_done = outcome == Outcome::Done;
    let json = json!({
        "request": "transfer leadership",
        "is_done": is_done,
        "leader_member_id": is_done.then_some(leader),
        "text": text,
    });
    report_change(report, &json, &text, outcome)
}
