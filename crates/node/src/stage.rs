//! [`Stage`]: parts of a node that one thread steps together.
//!
//! To step a part means to call its `Agent::do_work` once. The *vital* parts are driver, archive
//! and consensus module. Other members and clients depend on them, so they must not wait for a busy
//! service.

use runtime::{Agent, Halt, Nanos, Now, Work};

use crate::pipeline::Load;

/// Maximum number of passes of the driver after the other parts are closed. The driver sends their
/// last messages in these passes. The limit ends the passes if clients keep the driver busy.
const FINAL_PASSES_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartKind {
    Driver,
    Archive,
    Module,
    /// In a standby, the agent that copies the cluster's log and snapshots. A standby has no
    /// consensus module.
    Standby,
    Container,
}

pub(crate) struct Part {
    pub(crate) kind: PartKind,
    pub(crate) agent: Box<dyn Agent>,
    pub(crate) is_closed: bool,
}

#[derive(Default)]
pub(crate) struct Stage {
    pub(crate) parts: Vec<Part>,
    /// Why the node has to end, once a part has halted.
    pub(crate) halted: Option<Halt>,
    /// Of the thread that this stage is laid out for.
    pub(crate) load: Load,
    /// A thread may have read its clock before another one stepped the stage.
    latest: Nanos,
}

impl Part {
    pub(crate) fn new(kind: PartKind, agent: Box<dyn Agent>) -> Self {
        Self { kind, agent, is_closed: false }
    }

    fn close(&mut self, now: Now) {
        if !self.is_closed {
            self.agent.on_close(now);
            self.is_closed = true;
        }
    }

    pub(crate) fn display_name(&self) -> String {
        match self.kind {
            PartKind::Driver => "driver".to_string(),
            PartKind::Archive => "archive".to_string(),
            PartKind::Module => "consensus module".to_string(),
            PartKind::Standby => "standby".to_string(),
            PartKind::Container => format!("service {}", self.agent.name()),
        }
    }

    /// Closes a container that the cluster has terminated. Any other halt is that of the node.
    #[cold]
    fn on_halt(&mut self, halt: Halt, now: Now) -> Result<(), Halt> {
        Err(match (self.kind, halt) {
            (PartKind::Container, Halt::Terminated) => {
                self.close(now);
                return Ok(());
            }
            (PartKind::Module | PartKind::Standby, Halt::Terminated) => Halt::Terminated,
            (_, Halt::Terminated) => {
                Halt::Failed(format!("{} ended before the node", self.display_name()))
            }
            (_, Halt::Failed(cause)) => Halt::Failed(format!("{}: {cause}", self.display_name())),
            (_, halt @ (Halt::RestartNeeded | Halt::Overtaken)) => halt,
        })
    }
}

impl Stage {
    pub(crate) fn has_services(&self) -> bool {
        self.parts.first().is_some_and(|it| it.kind == PartKind::Container)
    }

    pub(crate) fn start(&mut self, now: Now) -> Result<(), Halt> {
        self.call(usize::MAX, now, |agent, now| agent.on_start(now).map(|()| Work::NONE)).map(drop)
    }

    /// Steps the first so many parts.
    #[inline]
    pub(crate) fn step(&mut self, count: usize, now: Now) -> Result<Work, Halt> {
        self.call(count, now, |agent, now| agent.do_work(now))
    }

    #[inline]
    fn call(
        &mut self,
        count: usize,
        now: Now,
        call: impl Fn(&mut dyn Agent, Now) -> Result<Work, Halt>,
    ) -> Result<Work, Halt> {
        self.halted.clone().map_or(Ok(()), Err)?;
        self.latest = self.latest.max(now.mono);
        let (now, mut work) = (Now { mono: self.latest, ..now }, Work::NONE);
        for part in self.parts.iter_mut().take(count).filter(|it| !it.is_closed) {
            match call(&mut *part.agent, now) {
                Ok(done) => work = work.and(done),
                Err(halt) => {
                    part.on_halt(halt, now).inspect_err(|it| self.halted = Some(it.clone()))?
                }
            }
        }
        Ok(work)
    }
}

/// Closes the parts of these stages from the last to the first. The driver has to be among the
/// first, and gets the passes in which it sends the last messages of the others.
pub(crate) fn close<'a>(stages: impl Iterator<Item = &'a mut Stage>, now: Now) {
    let parts = stages.flat_map(|stage| {
        stage.halted.get_or_insert(Halt::Terminated);
        &mut stage.parts
    });
    let (mut driver, others): (Vec<_>, Vec<_>) = parts.partition(|it| it.kind == PartKind::Driver);
    others.into_iter().rev().for_each(|part| part.close(now));
    for _ in 0..FINAL_PASSES_MAX {
        let running = driver.iter_mut().filter(|part| !part.is_closed);
        let results = running.map(|part| part.agent.do_work(now));
        if results.fold(0, |done, work| done + work.map_or(0, |work| work.done)) == 0 {
            break;
        }
    }
    driver.into_iter().rev().for_each(|part| part.close(now));
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    pub(crate) type Log = Arc<Mutex<Vec<&'static str>>>;

    /// An agent that halts in its first pass if `halt` is set, and logs its name when it is closed.
    /// The agent with the name `busy` logs each pass, and always has work. The agent with the name
    /// `conductor` reports 4 clients of the driver, and that with the name `broken` panics.
    struct ScriptedAgent {
        name: &'static str,
        halt: Option<Halt>,
        log: Log,
    }

    impl Agent for ScriptedAgent {
        fn name(&self) -> &str {
            self.name
        }

        fn do_work(&mut self, _now: Now) -> Result<Work, Halt> {
            assert!(self.name != "broken", "a broken invariant");
            if self.name == "busy" {
                self.log.lock().unwrap().push("works");
                return Ok(Work::done(1));
            }
            self.halt.clone().map_or(Ok(Work::NONE), Err)
        }

        fn clients(&self) -> Option<usize> {
            (self.name == "conductor").then_some(4)
        }

        fn on_close(&mut self, _now: Now) {
            self.log.lock().unwrap().push(self.name);
        }
    }

    pub(crate) fn part(kind: PartKind, name: &'static str, halt: Option<Halt>, log: &Log) -> Part {
        Part::new(kind, Box::new(ScriptedAgent { name, halt, log: Arc::clone(log) }))
    }
}
