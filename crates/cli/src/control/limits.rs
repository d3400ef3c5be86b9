//! `coracle limits`: shows and changes the limits of a typed service.

use coracle::cluster::rules::{LIMIT_CONTROL, LIMITS, LimitError, limits_overview, parse_limit};
use coracle::wire::cluster::operator::Command;
use coracle::wire::cluster::rules::Limit;

use super::execute_remotely;
use super::rules::TypedMember;
use crate::Failure;
use crate::terminal::output;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    request: super::Arguments,
    /// Change a limit on all members, such as key_bytes=1g or key_time=10m. It stays until the
    /// program's constant for it changes.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_limit)]
    set: Option<(Limit, u64)>,
}

pub(crate) fn run(Arguments { request, set }: &Arguments) -> Result<(), Failure> {
    let wanted = set.map(|(limit, value)| limit.pack(value));
    let (command, argument) = Command::of_limits(wanted.unwrap_or(0));
    if let Some(text) = execute_remotely(request, command, Some(argument))? {
        return output::print(format_args!("{text}\n"));
    }
    let member = TypedMember::open(request)?;
    let values = || member.values(LIMITS);
    if values().is_empty() {
        return Err("this member has no limits in its log: upgrade it".into());
    }
    if let Some(wanted) = wanted {
        member.ask(LIMIT_CONTROL, wanted, LimitError::result_of)??;
    }
    output::print(format_args!("{}\n", limits_overview(values())))
}
