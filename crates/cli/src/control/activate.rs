//! `coracle activate` and `coracle confirm`: requests about the format and the fingerprints of a
//! log.

use coracle::cluster::fingerprints::{CONTROL, Refusal, Request};
use coracle::cluster_control::ClusterControl;
use coracle::directory::DriverDirectory;
use coracle::os;
use coracle::runtime::Nanos;
use coracle::wire::cluster::operator::Command;

use super::{Arguments, POLL_INTERVAL, execute_remotely};
use crate::Failure;
use crate::terminal::output;

pub(crate) fn run(arguments: &Arguments, request: Request) -> Result<(), Failure> {
    let command = Command::from_code(request.command_code());
    let text = match execute_remotely(arguments, command, None)? {
        Some(text) => text,
        None => execute(arguments, request).map(|()| request.result())?,
    };
    output::print(format_args!("{text}\n"))
}

fn execute(arguments: &Arguments, request: Request) -> Result<(), Failure> {
    let member = arguments.member.find()?;
    let control = ClusterControl::open(&member.aeron_directory, member.cluster_id)?;
    let check = || control.is_alive(os::clock::now()).then_some(()).ok_or("the member has ended");
    check()?;
    let records = control.records_of_type(CONTROL.type_id);
    let record = records.last().ok_or(
        "this member has no service with a state hash, runs an earlier Coracle, or is starting",
    )?;
    let driver = DriverDirectory::open_writable(&member.aeron_directory)?;
    let mut counter = driver.counters().writer(record.id, record.registration_id)?;
    if record.value > 0 || !counter.replace(record.value, request as i64) {
        return Err("another request is under way".into());
    }
    let deadline = os::clock::now_mono() + Nanos::from_secs(arguments.timeout.into());
    while Refusal::result_of(counter.get()).transpose()?.is_none() {
        if check().map(|()| os::clock::now_mono())? >= deadline {
            return Err("the request is not done (--timeout), but may still take place".into());
        }
        os::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
