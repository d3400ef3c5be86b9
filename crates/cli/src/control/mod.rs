//! `coracle snapshot`, `suspend`, `resume`, `shutdown`, `abort`: requests to the leader.

pub(crate) mod activate;
pub(crate) mod cluster_commands;
mod ending;
pub(crate) mod keys;
pub(crate) mod limits;
pub(crate) mod remote;
pub(crate) mod rules;
pub(crate) mod skip;

use coracle::cluster::counters::Gauge;
use coracle::cluster_control::ClusterControl;
use coracle::consensus::{ModuleState, Toggle};
use coracle::os;
use coracle::runtime::{Nanos, Now};
use coracle::wire::cluster::operator::{self, Command};

use crate::Failure;
use crate::inspect::describe;
use crate::inspect::member::{Member, MemberSelector};
use crate::terminal::output;
use ending::Ending;
use remote::{Refused, RemoteFlags};

/// How often to check whether the request is done.
const POLL_INTERVAL: Nanos = Nanos::from_millis(10);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    member: MemberSelector,
    #[command(flatten)]
    remote: RemoteFlags,
    /// How many seconds to wait until the leader has executed the request.
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    timeout: u32,
}

#[derive(clap::Args)]
pub(crate) struct SnapshotArguments {
    #[command(flatten)]
    request: Arguments,
    /// Let one follower take the snapshot while the others serve. They then copy the snapshot.
    /// With a typed service, that is always so.
    #[arg(long)]
    follower: bool,
}

/// Progress of a request. `Done` and `Failed` contain the text to print.
enum Outcome {
    Waiting,
    Done(String),
    Failed(String),
}

/// Snapshot counters of the member before the request.
#[derive(Clone, Copy)]
struct SnapshotCounters {
    /// Number of snapshots that the member has taken since its start.
    count: i64,
    /// Log position of the last snapshot that the member requested as the leader: negative if the
    /// snapshot failed, 0 if there was none. `None` for members of Aeron, which lack this counter.
    result: Option<i64>,
}

/// Returns the member's errors about snapshots since `start`, each on a line of its own. Returns no
/// text if the request was not for a snapshot. The errors are read from the member's mark files, so
/// there is also no text if the directory of these files is unknown.
fn snapshot_errors(member: &Member, request: Toggle, start: Now) -> Result<String, Failure> {
    if !matches!(request, Toggle::Snapshot | Toggle::Shutdown) {
        return Ok(String::new());
    }
    let errors = describe::errors_since(member, start.epoch_millis())?;
    let errors = errors.into_iter().filter(|text| text.contains("snapshot"));
    Ok(errors.map(|text| format!("\n  {text}")).collect())
}

pub(crate) fn run(arguments: &Arguments, request: Toggle) -> Result<(), Failure> {
    output::print(format_args!("{}\n", execute(arguments, request)?))
}

pub(crate) fn snapshot(arguments: &SnapshotArguments) -> Result<(), Failure> {
    let SnapshotArguments { request, follower } = arguments;
    let is_typed = |member: Member| {
        let control = ClusterControl::open(&member.aeron_directory, member.cluster_id);
        control.is_ok_and(|it| it.value_of_type(coracle::cluster::rules::RULES.type_id).is_some())
    };
    if !follower && !request.member.find().is_ok_and(is_typed) {
        return run(request, Toggle::Snapshot);
    }
    if let Some(text) = execute_remotely(request, Command::FollowerSnapshot, None)? {
        return output::print(format_args!("{text}\n"));
    }
    let member = request.member.find()?;
    let control = ClusterControl::open(&member.aeron_directory, member.cluster_id)?;
    let position = control.snapshot_by_follower(Nanos::from_secs(request.timeout.into()))?.0;
    let taken_by = match control.value(Gauge::SnapshotResult) == Some(position) {
        true => "all members, because no follower could take it alone",
        false => "a follower, and copied to a quorum",
    };
    output::print(format_args!("snapshot at {position} taken by {taken_by}\n"))
}

/// `None` if the request is for the member on this host.
fn execute_remotely(
    arguments: &Arguments,
    command: Command,
    number: Option<i32>,
) -> Result<Option<String>, Failure> {
    let Some(mut cluster) = arguments.remote.connect(&arguments.member.path)? else {
        return Ok(None);
    };
    let response = cluster.execute(command, number, Nanos::from_secs(arguments.timeout.into()))?;
    match response.outcome {
        operator::Outcome::Done => Ok(Some(response.text)),
        operator::Outcome::Refused => Err(Refused(response.text).into()),
        _ => Err(response.text.into()),
    }
}

/// Sends a request to the leader and waits until it is done. Returns a text about the result.
pub(crate) fn execute(arguments: &Arguments, request: Toggle) -> Result<String, Failure> {
    let command = match request {
        Toggle::Suspend => Command::Suspend,
        Toggle::Resume => Command::Resume,
        Toggle::Shutdown => Command::Shutdown,
        Toggle::Abort => Command::Abort,
        _ => Command::Snapshot,
    };
    if let Some(text) = execute_remotely(arguments, command, None)? {
        return Ok(text);
    }
    let member = arguments.member.find()?;
    let control = ClusterControl::open(&member.aeron_directory, member.cluster_id)?;
    let is_ending = matches!(request, Toggle::Shutdown | Toggle::Abort);
    // An earlier run of this command may have been interrupted while it waited.
    let is_under_way = is_ending
        && control.is_alive(os::clock::now())
        && control.value(Gauge::ControlToggle) == Some(request as i64);
    // The members end even if their snapshots fail, so a snapshot that is likely to fail is tried
    // first.
    let has_failed = control.value(Gauge::SnapshotResult).is_some_and(|result| result < 0);
    if request == Toggle::Shutdown && has_failed && !is_under_way {
        execute(arguments, Toggle::Snapshot).map_err(|cause| {
            format!("the cluster was not shut down, because a snapshot beforehand failed: {cause}")
        })?;
    }
    let before = SnapshotCounters {
        count: control.value(Gauge::SnapshotCount).unwrap_or(0),
        result: control.value(Gauge::SnapshotResult),
    };
    let ending = is_ending.then(|| Ending::new(&control, request, is_under_way));
    let start = os::clock::now();
    if !is_under_way {
        control.ask(request, start)?;
    }
    let deadline = start.mono + Nanos::from_secs(i64::from(arguments.timeout));
    loop {
        let outcome = match &ending {
            Some(ending) => ending.outcome(&control, &arguments.member)?,
            None => outcome(&control, request, before),
        };
        match outcome {
            Outcome::Done(text) => {
                return Ok(text + &snapshot_errors(&member, request, start)?);
            }
            Outcome::Failed(cause) => {
                return Err(format!("{cause}{}", snapshot_errors(&member, request, start)?).into());
            }
            Outcome::Waiting => {}
        }
        if os::clock::now().mono >= deadline {
            let seconds = arguments.timeout;
            return Err(format!(
                "the request is not done after {seconds} s (--timeout), but the leader may still \
                 execute it"
            )
            .into());
        }
        os::thread::sleep(POLL_INTERVAL);
    }
}

/// Reads from the member's counters whether the request is done. `before` has the snapshot counters
/// from before the request.
fn outcome(control: &ClusterControl, request: Toggle, before: SnapshotCounters) -> Outcome {
    let is_alive = control.is_alive(os::clock::now());
    let (Some(toggle), true) = (control.value(Gauge::ControlToggle), is_alive) else {
        return Outcome::Failed("the member ended before the request was done".to_string());
    };
    // Only a leader's toggle is active.
    if toggle == Toggle::Inactive as i64 {
        return Outcome::Failed(
            "this member is no longer the leader: repeat the request on the new leader's host"
                .to_string(),
        );
    }
    let is_neutral = toggle == Toggle::Neutral as i64;
    let state = control.value(Gauge::ModuleState);
    let is_active = state == Some(ModuleState::Active as i64);
    match request {
        // The toggle is not reset while the cluster is suspended, so only the module's state shows
        // that the request is done.
        Toggle::Suspend if state == Some(ModuleState::Suspended as i64) => {
            Outcome::Done("the cluster is suspended".to_string())
        }
        Toggle::Resume if is_neutral && is_active => {
            Outcome::Done("the cluster is active".to_string())
        }
        Toggle::Snapshot if is_neutral && is_active => snapshot_outcome(control, before),
        _ => Outcome::Waiting,
    }
}

/// Whether the snapshot has succeeded. Called when the leader's state is `Active` again.
///
/// A leader of Coracle reports whether a quorum has taken the snapshot. A leader of Aeron only
/// counts its own snapshots.
fn snapshot_outcome(control: &ClusterControl, before: SnapshotCounters) -> Outcome {
    let count = control.value(Gauge::SnapshotCount).unwrap_or(0);
    let result = control.value(Gauge::SnapshotResult);
    // The counter keeps the previous result until the leader knows whether a quorum has taken the
    // snapshot.
    if result.is_some() && result == before.result {
        return Outcome::Waiting;
    }
    if result.map_or(count > before.count, |position| position > 0) {
        let position = control.value(Gauge::CommitPosition).unwrap_or(0);
        Outcome::Done(format!("snapshot {count} taken, commit position {position}"))
    } else {
        Outcome::Failed("the snapshot failed: `coracle describe` prints the errors".to_string())
    }
}
