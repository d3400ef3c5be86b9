//! `coracle rules`: shows and switches the rules of a typed service.

use std::collections::BTreeMap;

use coracle::cluster::rules::{CONTROL, NEWEST, RULES, SwitchError, overview};
use coracle::cluster_control::ClusterControl;
use coracle::directory::DriverDirectory;
use coracle::memory::counters::CounterRecord;
use coracle::os;
use coracle::runtime::{Nanos, Now};
use coracle::wire::cluster::operator::Command;
use coracle::wire::counters::table::CounterRow;

use super::{POLL_INTERVAL, execute_remotely};
use crate::Failure;
use crate::inspect::describe;
use crate::inspect::member::Member;
use crate::terminal::output;

/// How often to look for the reason of a refusal, which reaches the error log after the result.
const REASON_POLLS: usize = 100;
const NOT_TYPED: &str = "this member runs no typed service, or is still starting";

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Arguments {
    #[command(flatten)]
    request: super::Arguments,
    /// Switch to these rules, if all members have them and succeed in a rehearsal of the migration.
    #[arg(long, value_name = "RULES", value_parser = clap::value_parser!(i32).range(1..))]
    switch: Option<i32>,
}

/// A member on this host that runs a typed service.
pub(super) struct TypedMember {
    member: Member,
    control: ClusterControl,
    timeout: Nanos,
}

pub(crate) fn run(Arguments { request, switch }: &Arguments) -> Result<(), Failure> {
    if let Some(text) = execute_remotely(request, Command::Rules, *switch)? {
        return output::print(format_args!("{text}\n"));
    }
    let (member, start) = (TypedMember::open(request)?, os::clock::now());
    if let &Some(rules) = switch
        && let Err(error) = member.ask(CONTROL, rules.into(), SwitchError::result_of)?
    {
        return Err(member.explain(error, start)?.into());
    }
    let rules = member.control.value_of_type(RULES.type_id).unwrap_or(0);
    output::print(format_args!("{}\n", overview(rules, member.values(NEWEST))))
}

impl TypedMember {
    pub(super) fn open(request: &super::Arguments) -> Result<Self, Failure> {
        let member = request.member.find()?;
        let control = ClusterControl::open(&member.aeron_directory, member.cluster_id)?;
        let this = Self { member, control, timeout: Nanos::from_secs(request.timeout.into()) };
        this.check_alive()?;
        this.control.value_of_type(CONTROL.type_id).ok_or(NOT_TYPED)?;
        Ok(this)
    }

    /// The counters of a type, by the number in their keys.
    pub(super) fn values(&self, row: &CounterRow) -> BTreeMap<i32, i64> {
        let entry =
            |it: &CounterRecord| Some((i32::from_le_bytes(*it.key[4..].first_chunk()?), it.value));
        self.control.records_of_type(row.type_id).iter().filter_map(entry).collect()
    }

    /// Writes a request into a counter, and waits until the member has replaced it by a result.
    pub(super) fn ask<T>(
        &self,
        row: &CounterRow,
        request: i64,
        result_of: fn(i64) -> Option<T>,
    ) -> Result<T, Failure> {
        let record = self.control.records_of_type(row.type_id).pop().ok_or(NOT_TYPED)?;
        let driver = DriverDirectory::open_writable(&self.member.aeron_directory)?;
        let mut counter = driver.counters().writer(record.id, record.registration_id)?;
        if record.value > 0 || !counter.replace(record.value, request) {
            return Err("another such request is under way".into());
        }
        let deadline = os::clock::now_mono() + self.timeout;
        loop {
            if let Some(result) = result_of(counter.get()) {
                return Ok(result);
            }
            self.check_alive()?;
            if os::clock::now_mono() >= deadline {
                return Err("the change is not done (--timeout), but may still take place".into());
            }
            os::thread::sleep(POLL_INTERVAL);
        }
    }

    fn check_alive(&self) -> Result<(), &'static str> {
        self.control.is_alive(os::clock::now()).then_some(()).ok_or("the member has ended")
    }

    fn explain(&self, error: SwitchError, start: Now) -> Result<String, Failure> {
        let text = error.to_string();
        if !matches!(error, SwitchError::Refused(_)) {
            return Ok(text);
        }
        for _ in 0..REASON_POLLS {
            let errors = describe::errors_since(&self.member, start.epoch_millis())?;
            if let Some(reason) = errors.into_iter().rfind(|it| it.contains(&text)) {
                return Ok(reason);
            }
            os::thread::sleep(POLL_INTERVAL);
        }
        Ok(format!("{text}: `coracle errors` prints the reason"))
    }
}
