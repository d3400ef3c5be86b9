//! `coracle cluster transfer-leadership`: asks the leader to hand over to a follower.

use coracle::cluster_control::{ClusterControl, TransferRequestError};
use coracle::runtime::Nanos;
use coracle::wire::cluster::operator::{Command, Outcome};
use serde_json::json;

use crate::Failure;
use crate::control::remote::RemoteFlags;
use crate::inspect::member::MemberSelector;
use crate::terminal::output::{NegativeResult, Report};

/// How long to wait for a leader on another host, and for its result.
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
/// [`NegativeResult`] if the member has refused or abandoned the transfer.
pub(crate) fn run(arguments: &Arguments, report: &mut Report<'_>) -> Result<(), Failure> {
    let (leader, text) = match arguments.remote.connect(&arguments.member.path)? {
        Some(mut cluster) => {
            let response = cluster.execute(Command::TransferLeadership, arguments.to, TIMEOUT)?;
            (
                (response.outcome == Outcome::Done).then_some(response.leader_member_id),
                response.text,
            )
        }
        None => transfer_here(arguments)?,
    };
    let json = json!({
        "request": "transfer leadership",
        "is_done": leader.is_some(),
        "leader_member_id": leader,
        "text": text,
    });
    report.write(&json, &text)?;
    leader.map(drop).ok_or_else(|| NegativeResult.into())
}

fn transfer_here(arguments: &Arguments) -> Result<(Option<i32>, String), Failure> {
    let member = arguments.member.find()?;
    let control = ClusterControl::open(&member.aeron_directory, member.cluster_id)?;
    Ok(match control.transfer_leadership(arguments.to) {
        Ok(leader) => (Some(leader), format!("member {leader} leads the cluster")),
        Err(TransferRequestError::Control(error)) => return Err(error.into()),
        Err(error) => {
            let successor = arguments.to.map(|id| format!(" to member {id}")).unwrap_or_default();
            (None, format!("leadership is not transferred{successor}: {error}"))
        }
    })
}
