//! A queue of jobs with leases and retries, as a typed service.

#![allow(missing_docs)] // The names are those of the business.

use coracle::typed::{Context, Data, OnTimer, QueryContext, Service, State, Table, Timers};
use serde::{Deserialize, Serialize};

pub const ATTEMPTS_MAX: u32 = 3;

#[derive(Serialize, Deserialize, Data)]
pub enum Command {
    Push(String),
    Take {
        for_ms: u32,
    },
    /// `attempt` keeps a worker whose lease has ended from finishing the job of another.
    Finish {
        id: u64,
        attempt: u32,
    },
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
pub enum Answer {
    Done,
    Job { id: u64, job: Job },
    Empty,
    LeaseLost,
    Lengths { ready: usize, leased: usize, dead: usize },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
pub struct Job {
    pub text: String,
    pub attempt: u32,
}

#[derive(Default, State)]
pub struct Queue {
    pub pushed: u64,
    pub finished: u64,
    pub ready: Table<u64, Job>,
    pub leased: Table<u64, Job>,
    pub dead: Table<u64, Job>,
    pub leases: Timers<u64>,
}

impl Service for Queue {
    type Command = Command;
    type Query = ();
    type Answer = Answer;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> Answer {
        match command {
            Command::Push(text) => {
                self.pushed += 1;
                self.ready.insert(self.pushed, Job { text, attempt: 1 });
                Answer::Done
            }
            Command::Take { for_ms } => {
                let Some((id, job)) = self.ready.pop_first() else { return Answer::Empty };
                self.leases.set(id, context.time() + i64::from(for_ms));
                self.leased.insert(id, job.clone());
                Answer::Job { id, job }
            }
            Command::Finish { id, attempt } => {
                if self.leased.get(&id).is_none_or(|job| job.attempt != attempt) {
                    return Answer::LeaseLost;
                }
                self.leased.remove(&id);
                self.leases.cancel(&id);
                self.finished += 1;
                Answer::Done
            }
        }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Answer {
        let [ready, leased, dead] = [&self.ready, &self.leased, &self.dead].map(|it| it.len());
        Answer::Lengths { ready, leased, dead }
    }
}

impl OnTimer<u64> for Queue {
    fn on_timer(&mut self, _: &mut Context<'_, Self>, id: u64) {
        let Some(job) = self.leased.remove(&id) else { return };
        match job.attempt {
            ATTEMPTS_MAX.. => self.dead.insert(id, job),
            attempt => self.ready.insert(id, Job { attempt: attempt + 1, ..job }),
        };
    }
}
