//! `coracle limits`: shows and changes the limits of a typed service.

use cluster::control::Request;
use cluster::rules::parse_limit;
use wire::cluster::rules::Limit;

use crate::Failure;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    request: super::Arguments,
    /// Change a limit on all members, such as key_bytes=1g or key_time=10m. It stays until the
    /// value `default` goes back to the program's constant.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_limit)]
    set: Option<(Limit, u64)>,
}

pub(crate) fn run(Arguments { request, set }: &Arguments) -> Result<(), Failure> {
    let change = set.map(|(limit, value)| Request::SetLimit(limit.pack(value)));
    super::run(request, change.unwrap_or(Request::Limits))
}
