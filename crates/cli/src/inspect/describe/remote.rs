//! `coracle describe --key-file`: the state of all members, from any host.

use connection::remote::{Description, RemoteCluster};
use host::monitor::Status;
use runtime::Nanos;
use serde_json::json;

use super::{Arguments, WAIT_INTERVAL, counters, encryption, health, leadership};
use crate::Failure;
use crate::control::remote::statuses;
use crate::inspect::place::check_member;
use crate::terminal::output::{self, printable};

/// A check passes if it passes for each member that is named.
pub(super) fn run(arguments: &Arguments, mut cluster: RemoteCluster) -> Result<(), Failure> {
    let deadline = os::clock::now_mono() + Nanos::from_secs(arguments.wait.unwrap_or(0).into());
    let mut members = statuses(&mut cluster)?;
    while problem(&members).is_some() && os::clock::now_mono() < deadline {
        cluster.wait(WAIT_INTERVAL)?;
        members = statuses(&mut cluster)?;
    }
    let all = members.iter().map(|it| (&it.endpoint, &it.status));
    let text = if arguments.json {
        let all = all.map(|(at, it)| {
            json!({"endpoint": at, "status": it.as_ref().ok(), "error": it.as_ref().err()})
        });
        format!("{}\n", json!({"members": all.collect::<Vec<_>>()}))
    } else {
        all.map(|(at, it)| description(at, it)).collect::<Vec<_>>().join("\n")
    };
    let printed = output::print(format_args!("{text}"));
    let leads = |it: &Status| it.consensus().is_some_and(|it| it.is_leader);
    let is_in_service = |it: &Result<_, _>| it.as_ref().is_ok_and(|it| check_member(it).is_ok());
    let has_leader = members.iter().flat_map(|it| &it.status).any(leads)
        || members.iter().filter(|it| it.is_named).all(|it| is_in_service(&it.status));
    match problem(&members) {
        Some(problem) if arguments.check || arguments.wait.is_some() || !has_leader => {
            Err(format!("not ready: {}", printable(&problem)).into())
        }
        _ => printed,
    }
}

/// Why each named member that is not ready is not; `None` if all are.
fn problem(members: &[Description<Status>]) -> Option<String> {
    let named = members.iter().filter(|it| it.is_named);
    let problems = named.filter_map(|Description { endpoint: at, status, .. }| {
        let cause = status.as_ref().map_or_else(Some, |it| it.problem.as_ref())?;
        Some(format!("the member at {at}: {cause}"))
    });
    Some(problems.collect::<Vec<_>>().join("; ")).filter(|it| !it.is_empty())
}

fn description(endpoint: &str, status: &Result<Status, String>) -> String {
    let status = match status {
        Ok(status) => status,
        Err(cause) => return format!("member     at {endpoint}: {}\n", printable(cause)),
    };
    let id = status.member.as_ref().and_then(|it| it.member_id).unwrap_or(-1);
    let state = status.consensus().map_or_else(|| "\n".into(), |it| counters(it) + &leadership(it));
    format!("member     {id} at {endpoint}{state}{}{}", health(status), encryption(status))
}
