//! `coracle rules`: shows and switches the rules of a typed service.

use std::collections::BTreeMap;

use coracle::cluster::rules::{CONTROL, NEWEST, RULES, SwitchError, overview};
use coracle::cluster_control::ClusterControl;
use coracle::directory::DriverDirectory;
use coracle::memory::counters::CounterRecord;
use coracle::os;
use coracle::runtime::Nanos;
use coracle::wire::cluster::operator::Command;

use super::{POLL_INTERVAL, execute_remotely};
use crate::Failure;
use crate::terminal::output;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    request: super::Arguments,
    /// Switch to these rules, if the programs of all members have them. There is no way back.
    #[arg(long, value_name = "RULES", value_parser = clap::value_parser!(i32).range(1..))]
    switch: Option<i32>,
}

pub(crate) fn run(Arguments { request, switch }: &Arguments) -> Result<(), Failure> {
    if let Some(text) = execute_remotely(request, Command::Rules, *switch)? {
        return output::print(format_args!("{text}\n"));
    }
    let member = request.member.find()?;
    let control = ClusterControl::open(&member.aeron_directory, member.cluster_id)?;
    let check = || control.is_alive(os::clock::now()).then_some(()).ok_or("the member has ended");
    check()?;
    let records = control.records_of_type(CONTROL.type_id);
    let record = records.last().ok_or("this member runs no typed service, or is still starting")?;
    if let &Some(rules) = switch {
        let driver = DriverDirectory::open_writable(&member.aeron_directory)?;
        let mut counter = driver.counters().writer(record.id, record.registration_id)?;
        if record.value > 0 || !counter.replace(record.value, rules.into()) {
            return Err("another switch is under way".into());
        }
        let deadline = os::clock::now_mono() + Nanos::from_secs(request.timeout.into());
        while SwitchError::result_of(counter.get()).transpose()?.is_none() {
            if check().map(|()| os::clock::now_mono())? >= deadline {
                return Err("the switch is not done (--timeout), but may still take place".into());
            }
            os::thread::sleep(POLL_INTERVAL);
        }
    }
    let entry =
        |it: &CounterRecord| Some((i32::from_le_bytes(*it.key[4..].first_chunk()?), it.value));
    let members: BTreeMap<_, _> =
        control.records_of_type(NEWEST.type_id).iter().filter_map(entry).collect();
    let rules = control.value_of_type(RULES.type_id).unwrap_or(0);
    output::print(format_args!("{}\n", overview(rules, members)))
}
