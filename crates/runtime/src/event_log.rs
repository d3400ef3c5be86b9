//! [`EventLog`]: a log of events such as elections, requests of clients and new images, which an
//! operator can switch on while a program runs.
//!
//! [`codes`] has the events that can be chosen, under Aeron's names. Each agent has an `EventLog`
//! of its own, from [`Ports::event_log`](crate::Ports::event_log). The crate `os` writes the lines,
//! and switches the log on and off when the process receives a signal.

pub mod codes;
mod options;

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use wire::time::{EpochNanos, Now};

use crate::utc::utc;
pub use codes::EventCode;
pub use options::{EventOptions, EventSet, Events};

/// Takes the lines of a log, without line breaks. Must not block, because agents call it.
pub type WriteLine = Box<dyn Fn(String) + Send + Sync>;

/// The event log, as one agent uses it. All clones are switched on and off together.
///
/// The default is a log that is always off.
#[derive(Clone, Default)]
pub struct EventLog {
    shared: Option<Arc<Shared>>,
    /// When the agent's present pass began.
    now: EpochNanos,
}

struct Shared {
    is_on: AtomicBool,
    chosen: Events,
    write: WriteLine,
}

impl EventLog {
    /// Creates a log of the chosen events. It is off.
    #[must_use]
    pub fn new(chosen: Events, write: WriteLine) -> Self {
        let shared = Shared { is_on: AtomicBool::new(false), chosen, write };
        Self { shared: Some(Arc::new(shared)), now: EpochNanos::default() }
    }

    /// Switches the log on or off.
    pub fn switch(&self, is_on: bool) {
        if let Some(shared) = &self.shared {
            // Relaxed: agents may notice the change a little later.
            shared.is_on.store(is_on, Ordering::Relaxed);
        }
    }

    /// Whether the log is on.
    #[inline]
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.is_on.load(Ordering::Relaxed))
    }

    /// Sets the time of the events that follow. Agents call this at the beginning of a pass.
    #[inline]
    pub fn begin_pass(&mut self, now: Now) {
        self.now = now.epoch;
    }

    /// Logs an event if the log is on and the event is among the chosen ones. `describe` is called
    /// only in that case, and returns the values of the event. The values may contain user-supplied
    /// text, but no credentials.
    #[inline]
    pub fn log(&self, code: EventCode, describe: impl FnOnce() -> String) {
        if self.is_on() {
            self.write(code, describe);
        }
    }

    /// Like [`EventLog::log`], but `describe` returns any number of events, each with its code.
    #[inline]
    pub fn log_all<I>(&self, describe: impl FnOnce() -> I)
    where
        I: IntoIterator<Item = (EventCode, String)>,
    {
        if self.is_on() {
            describe().into_iter().for_each(|(code, values)| self.write(code, || values));
        }
    }

    #[cold]
    fn write(&self, code: EventCode, describe: impl FnOnce() -> String) {
        if let Some(shared) = &self.shared
            && shared.chosen.contains(code)
        {
            (shared.write)(line(self.now, code, &describe()));
        }
    }
}

/// The line of an event: time, part (driver, archive or cluster), name and values.
fn line(at: EpochNanos, code: EventCode, values: &str) -> String {
    let (time, values) = (utc(at.as_millis()), printable(values));
    format!("{time} {} {}: {values}", code.part_name(), code.name())
}

/// Makes untrusted text, such as a client's channel URI, safe to print to a terminal or a log.
/// Escapes control characters except tabs, so that the text cannot change the rest of the output.
#[must_use]
pub fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() && character != '\t' {
            printable.extend(character.escape_default());
        } else {
            printable.push(character);
        }
    }
    printable
}

/// The name of a variant as Aeron writes it: `LEADER_READY` for `LeaderReady`.
#[must_use]
pub fn constant_name(variant: impl Debug) -> String {
    let mut name = String::new();
    for character in format!("{variant:?}").chars() {
        if character.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(character.to_ascii_uppercase());
    }
    name
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use wire::time::Nanos;

    use super::*;

    fn now(epoch_ms: i64) -> Now {
        Now { mono: Nanos(0), epoch: EpochNanos(epoch_ms * 1_000_000) }
    }

    #[test]
    fn only_chosen_events_are_logged_and_only_while_the_log_is_on() {
        let (lines, received) = mpsc::channel();
        let options = EventOptions {
            archive: EventSet::of(&[codes::archive::CMD_IN_REPLAY]),
            ..EventOptions::default()
        };
        let write = Box::new(move |line: String| lines.send(line).unwrap());
        let log = EventLog::new(options.chosen(), write);
        let mut agent = log.clone();
        agent.begin_pass(now(1_000_000_000_000));
        agent.log(codes::archive::CMD_IN_REPLAY, || unreachable!("the log is off"));
        log.switch(true);
        agent.log(codes::archive::CMD_IN_CONNECT, || unreachable!("not chosen"));
        agent.log(codes::driver::CMD_IN_ADD_COUNTER, || unreachable!("not chosen"));
        agent.log(codes::archive::CMD_IN_REPLAY, || "recording 3".to_string());
        log.switch(false);
        agent.log(codes::archive::CMD_IN_REPLAY, || unreachable!("the log is off"));
        drop((log, agent));
        let lines: Vec<String> = received.iter().collect();
        assert_eq!(lines, ["2001-09-09T01:46:40.000Z archive CMD_IN_REPLAY: recording 3"]);
    }

    #[test]
    fn control_characters_in_user_supplied_text_are_escaped() {
        let values = "label a\n2001-01-01 b\u{1b}[2J\u{85}";
        let line = line(EpochNanos(0), codes::driver::CMD_IN_ADD_COUNTER, values);
        let expected = "1970-01-01T00:00:00.000Z driver CMD_IN_ADD_COUNTER: label a\\n2001-01-01 \
                        b\\u{1b}[2J\\u{85}";
        assert_eq!(line, expected);
    }

    #[test]
    fn variants_have_the_names_that_aeron_gives_them() {
        #[derive(Debug)]
        enum State {
            LeaderReady,
        }
        assert_eq!(constant_name(State::LeaderReady), "LEADER_READY");
    }

    #[test]
    fn the_default_log_is_always_off() {
        let log = EventLog::default();
        log.switch(true);
        log.log(codes::cluster::ROLE_CHANGE, || unreachable!("the log is off"));
        assert!(!log.is_on());
    }
}
