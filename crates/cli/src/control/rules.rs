//! `coracle rules`: shows and switches the rules of a typed service.

use cluster::control::Request;
use runtime::Nanos;

use crate::Failure;

/// How often to look for the reason of a refusal, which reaches the error log after the result.
const REASON_POLLS: usize = 100;
const POLL_INTERVAL: Nanos = Nanos::from_millis(10);

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    request: super::Arguments,
    /// Switch to these rules, if all members have them and succeed in a rehearsal of the migration.
    #[arg(long, value_name = "RULES", value_parser = clap::value_parser!(i32).range(1..))]
    switch: Option<i32>,
    /// End a switch for which the members still prepare their tables, and free what they built.
    #[arg(long, conflicts_with = "switch")]
    cancel: bool,
}

pub(crate) fn run(Arguments { request, switch, cancel }: &Arguments) -> Result<(), Failure> {
    let other = if *cancel { Request::CancelSwitch } else { Request::Rules };
    super::run(request, switch.map_or(other, Request::Switch))
}

/// Finds the reason for a refusal among the member's new errors.
pub(super) fn explain_refusal(text: &str, errors: impl Fn() -> Vec<String>) -> String {
    for _ in 0..REASON_POLLS {
        if let Some(reason) = errors().into_iter().rfind(|it| it.contains(text)) {
            return reason;
        }
        os::thread::sleep(POLL_INTERVAL);
    }
    format!("{text}: `coracle errors` prints the reason")
}
