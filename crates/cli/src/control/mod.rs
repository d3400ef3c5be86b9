//! The commands that change a cluster. [`cluster::control`] judges their results, on this
//! host and on another one.

pub(crate) mod cluster_commands;
pub(crate) mod keys;
pub(crate) mod limits;
pub(crate) mod member;
pub(crate) mod remote;
pub(crate) mod rollout;
pub(crate) mod rules;
pub(crate) mod skip;
pub(crate) mod timers;

use cluster::control::{self, Refusal, Request};
use connection::remote::RemoteCluster;
use host::cluster_control::ClusterControl;
use runtime::Nanos;
use wire::cluster::operator::Outcome;

use crate::Failure;
use crate::inspect::describe;
use crate::inspect::member::MemberSelector;
use crate::terminal::output;
use remote::RemoteFlags;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    member: MemberSelector,
    #[command(flatten)]
    remote: RemoteFlags,
    /// How many seconds to wait until the request is committed. By default 60, and a day for a
    /// switch, since the leader gives that up if it does not advance.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u32>,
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

/// What has become of a request.
struct Answer {
    outcome: Outcome,
    text: String,
    /// After a transfer.
    leader: i32,
}

impl Arguments {
    fn execute(&self, request: Request) -> Result<Answer, Failure> {
        let default = if matches!(request, Request::Switch(_)) { 24 * 3600 } else { 60 };
        let timeout = Nanos::from_secs(self.timeout.unwrap_or(default).into());
        execute(&self.member, &self.remote, request, timeout)
    }
}

pub(crate) fn run(arguments: &Arguments, request: Request) -> Result<(), Failure> {
    let Answer { outcome, text, .. } = arguments.execute(request)?;
    if outcome != Outcome::Done {
        return Err(text.into());
    }
    let printed = output::print(format_args!("{text}\n"));
    if request.is_read_only() { printed } else { after_change(printed) }
}

pub(crate) fn snapshot(arguments: &SnapshotArguments) -> Result<(), Failure> {
    let SnapshotArguments { request, follower } = arguments;
    run(request, if *follower { Request::FollowerSnapshot } else { Request::Snapshot })
}

/// An error would mean that the change is not done, so a result that cannot be printed is none.
fn after_change(printed: Result<(), Failure>) -> Result<(), Failure> {
    if let Some(error) = printed.err().filter(|it| !it.is::<output::StdoutClosed>()) {
        output::report_error(format_args!("the request is done, but not printed: {error}"));
    }
    Ok(())
}

fn execute(
    member: &MemberSelector,
    remote: &RemoteFlags,
    request: Request,
    timeout: Nanos,
) -> Result<Answer, Failure> {
    Place::open(member, remote)?.execute(request, timeout)
}

/// Where requests go.
enum Place<'a> {
    Remote(Box<RemoteCluster>),
    ThisHost(&'a MemberSelector),
}

impl<'a> Place<'a> {
    fn open(member: &'a MemberSelector, remote: &RemoteFlags) -> Result<Self, Failure> {
        Ok(remote.connect(&member.path)?.map(Box::new).map_or(Self::ThisHost(member), Self::Remote))
    }

    fn execute(&mut self, request: Request, timeout: Nanos) -> Result<Answer, Failure> {
        match self {
            Self::ThisHost(member) => execute_here(member, request, timeout),
            Self::Remote(cluster) => {
                let (command, argument) = request.command();
                let it = cluster.execute(command, Some(argument), timeout)?;
                Ok(Answer { outcome: it.outcome, text: it.text, leader: it.leader_member_id })
            }
        }
    }

    fn wait(&mut self, span: Nanos) -> Result<(), Failure> {
        match self {
            Self::ThisHost(_) => os::thread::sleep(span),
            Self::Remote(cluster) => cluster.wait(span)?,
        }
        Ok(())
    }
}

fn execute_here(
    member: &MemberSelector,
    request: Request,
    timeout: Nanos,
) -> Result<Answer, Failure> {
    let (member, start_ms) = (member.find()?, os::clock::now().epoch_millis());
    let control = ClusterControl::open(&member.aeron_directory, member.cluster_id)?;
    let errors = || describe::errors_since(&member, start_ms).unwrap_or_default();
    let (outcome, mut text, leader) =
        match host::cluster_control::judge(&control, request, timeout)? {
            Ok(done) => (Outcome::Done, done.text, done.number as i32),
            Err(control::Failure::Declined(error @ Refusal::Migration(_))) => {
                (Outcome::Failed, rules::explain_refusal(&error.to_string(), errors), -1)
            }
            Err(failure) => (
                failure.outcome(),
                host::cluster_control::error_of(&control, failure).to_string(),
                -1,
            ),
        };
    if matches!(request, Request::Snapshot | Request::Shutdown) {
        let causes = errors().into_iter().filter(|it| it.contains("snapshot"));
        text.extend(causes.map(|it| format!("\n  {it}")));
    }
    Ok(Answer { outcome, text, leader })
}
