//! `coracle timers`: lists the failed timers of a typed service, and sets them again
//! (docs/services/transactions.md).

use coracle::ClusterConnection;
use runtime::event_log::printable;
use wire::cluster::rules::FAILED_TIMERS;

use crate::Failure;
use crate::terminal::connection_flags::ConnectionFlags;
use crate::terminal::output;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    cluster: ConnectionFlags,
    /// Let them fire now, up to 50,000 for each call.
    #[arg(long)]
    retry: bool,
}

pub(crate) fn run(Arguments { cluster, retry }: &Arguments) -> Result<(), Failure> {
    let options = cluster.options("timers")?.read_only(!retry);
    let connection = ClusterConnection::connect_with(&cluster.members, options)?;
    // The query comes first, because another kind of service must not get the command.
    let mut answer = connection.query(FAILED_TIMERS)?;
    if !answer.starts_with(b"failed timers: ") {
        let rule = "it needs a typed service, `coracle activate`, and with keys that of a member";
        return Err(format!("the cluster does not show its timers: {rule}").into());
    } else if *retry {
        answer = connection.request(FAILED_TIMERS)?;
    }
    let text = String::from_utf8_lossy(&answer);
    text.lines().try_for_each(|line| output::print(format_args!("{}\n", printable(line))))
}
