//! [`Simulation`]: the builder with which a user describes and runs a test.

use std::any::Any;
use std::fmt::Debug;
use std::marker::PhantomData;
use std::sync::Arc;

use cluster_service::ClusteredService;
use runtime::Nanos;
use runtime::random::Rng;

use crate::answers::Request;
use crate::plan::Fault;
use crate::report::{Failure, Summary};
use crate::setup::{Factory, Generator, Setup};
use crate::sweep::{self, Selection};

/// Runs a service on three simulated nodes under faults, with many seeds.
///
/// ```
/// # use coracle_service_test::Simulation;
/// # use node::EchoService;
/// Simulation::new(EchoService::default)
///     .messages(|random| format!("hello {}", random.below(100)))
///     .model((), |(), request| request.payload.to_vec())
///     .seeds(2)
///     .run();
/// ```
///
/// docs/services/testing.md lists the checks, and shows what a failure looks like.
#[must_use = "a simulation does nothing until `run` or `check` is called"]
pub struct Simulation<S> {
    pub(crate) setup: Setup,
    service_type: PhantomData<fn() -> S>,
}

impl<S: ClusteredService + 'static> Simulation<S> {
    /// `service` creates the service in its initial state. The function is called for every start
    /// of a member, and must return instances that share no state.
    pub fn new(service: impl Fn() -> S + Send + Sync + 'static) -> Self {
        let setup = Setup {
            service: Arc::new(move || Box::new(service())),
            generator: None,
            queries: None,
            command_revision: None,
            query_revision: None,
            end_checks: Vec::new(),
            consumer: None,
            feed_check: None,
            upgrade: None,
            model: None,
            state: None,
            invariants: Vec::new(),
            is_exactly_once: false,
            seeds: 16,
            message_count: 100,
            clients: 2,
            faults: Fault::ALL.to_vec(),
            idle_time: Nanos::from_millis(100),
            term_length: 256 << 10,
            first_messages: Vec::new(),
            has_disconnects: false,
            properties: Vec::new(),
        };
        Self { setup, service_type: PhantomData }
    }

    /// `next` returns the next message that a client sends. Required.
    ///
    /// Each seed gets its own clone of `next`, which may therefore have state, such as a counter
    /// for ids. `next` must take all random numbers from its argument.
    pub fn messages<M: Into<Vec<u8>>>(
        mut self,
        next: impl FnMut(&mut Rng) -> M + Clone + Send + Sync + 'static,
    ) -> Self {
        self.setup.generator = Some(generator(next));
        self
    }

    /// Sends one query for two messages. Each answer must be linearizable, and the same on a member
    /// that has started from a snapshot.
    pub fn query_messages<M: Into<Vec<u8>>>(
        mut self,
        next: impl FnMut(&mut Rng) -> M + Clone + Send + Sync + 'static,
    ) -> Self {
        self.setup.queries = Some(generator(next));
        self
    }

    /// Compares each answer of the service with that of a model. The model's state begins as a
    /// clone of `initial`. `execute` is called once for each request, in the order of the log. It
    /// updates the state and returns the expected answer.
    ///
    /// The service must send that answer once, while it handles the request. It may send other
    /// messages too. If the model returns an empty answer, that request is not checked.
    pub fn model<M: Clone + Send + Sync + 'static, A: Into<Vec<u8>>>(
        mut self,
        initial: M,
        execute: impl Fn(&mut M, &Request<'_>) -> A + Send + Sync + 'static,
    ) -> Self {
        let execute = Arc::new(execute);
        self.setup.model = Some(Arc::new(move || {
            let (mut model, execute) = (initial.clone(), Arc::clone(&execute));
            Box::new(move |request| execute(&mut model, request).into())
        }));
        self
    }

    /// Compares members by what `read` returns, instead of by their snapshots. The test then
    /// detects a field that the snapshot omits, even before that field affects an answer. The
    /// report shows the values in their `Debug` format.
    pub fn state<T: PartialEq + Debug + Send + Sync + 'static>(
        mut self,
        read: impl Fn(&S) -> T + Send + Sync + 'static,
    ) -> Self {
        self.setup.state = Some(Arc::new(move |service| Arc::new(read(downcast(service)))));
        self
    }

    /// Calls `check` after each event of the log. To report a violation, `check` must panic, for
    /// example with `assert!`. A simulation may have several invariants.
    pub fn invariant(mut self, check: impl Fn(&S) + Send + Sync + 'static) -> Self {
        self.setup.invariants.push(Arc::new(move |service| check(downcast(service))));
        self
    }

    /// At the end of each run, `check` gets the service and all events that it has emitted. That
    /// all members emit the same ones is always checked.
    pub fn feed(mut self, check: impl Fn(&S, &[&[u8]]) + Send + Sync + 'static) -> Self {
        self.setup.feed_check =
            Some(Arc::new(move |service, events| check(downcast(service), events)));
        self
    }

    /// Makes the clients use `ExactlyOnce`, so the service must use `Deduplication`. Every message
    /// must then be executed and answered once.
    ///
    /// Without this, clients send each message once, and a fault may lose it before it is in the
    /// log.
    pub fn exactly_once(mut self) -> Self {
        self.setup.is_exactly_once = true;
        self
    }

    /// Runs the seeds from 1 to `count`; 16 by default. The environment variable `CORACLE_SEEDS`
    /// overrides this.
    pub fn seeds(mut self, count: u64) -> Self {
        self.setup.seeds = count;
        self
    }

    /// How many messages all clients together send for each seed; 100 by default.
    pub fn message_count(mut self, count: usize) -> Self {
        self.setup.message_count = count;
        self
    }

    /// How many clients send messages, from 1 to 26; 2 by default.
    pub fn clients(mut self, count: usize) -> Self {
        self.setup.clients = count;
        self
    }

    /// The kinds of faults from which each run chooses at random; [`Fault::ALL`] by default.
    pub fn faults(mut self, faults: &[Fault]) -> Self {
        self.setup.faults = faults.to_vec();
        self
    }

    /// How long the cluster keeps running after the last message, in simulated time; 100 ms by
    /// default. Raise it to let timers with late deadlines expire.
    pub fn idle_time(mut self, span: Nanos) -> Self {
        self.setup.idle_time = span;
        self
    }

    /// The term buffer length of all streams in bytes, a power of two from 64 KiB to 1 GiB. The
    /// limit for a message is an eighth of that length or 16 MiB, whichever is lower, less 32
    /// bytes. The default of 256 KiB allows 32,736 bytes.
    pub fn term_length(mut self, length_bytes: i32) -> Self {
        self.setup.term_length = length_bytes;
        self
    }

    /// Sets an option of the nodes, such as `aeron.cluster.clock`: see docs/reference/options.md.
    pub fn property(mut self, name: &str, value: &str) -> Self {
        self.setup.properties.push((name.to_string(), value.to_string()));
        self
    }

    /// Runs the seeds on all cores, and prints a summary. If the environment variable
    /// `CORACLE_SEED` is set, repeats the run of that seed instead. `CORACLE_STEPS` can then limit
    /// the run to some of its steps. A step sends one message or injects one fault.
    ///
    /// # Panics
    /// If a check fails. The message is the text of the [`Failure`].
    #[track_caller]
    #[allow(clippy::print_stdout)] // `cargo test -- --nocapture` shows the summary.
    pub fn run(self) -> Summary {
        match self.check() {
            Ok(summary) => {
                println!("{summary}");
                summary
            }
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`Simulation::run`], but prints nothing and does not panic.
    ///
    /// # Errors
    /// The failure of the lowest seed that fails, reduced to the messages and faults that cause it.
    pub fn check(self) -> Result<Summary, Failure> {
        let selection = Selection::from_environment(self.setup.seeds)?;
        sweep::run(&Arc::new(self.setup), &selection)
    }

    /// Repeats one run, as the variables `CORACLE_SEED` and `CORACLE_STEPS` do. `steps` is a list
    /// such as `3,7-9`, or `all`.
    ///
    /// # Errors
    /// A check fails, or `steps` is invalid.
    pub fn repeat(self, seed: u64, steps: &str) -> Result<Summary, Failure> {
        sweep::run(&Arc::new(self.setup), &Selection::one(seed, steps)?)
    }
}

pub(crate) fn downcast<S: 'static>(service: &dyn Any) -> &S {
    service.downcast_ref().expect("the simulation has created the service as an S")
}

fn generator<M: Into<Vec<u8>>>(
    next: impl FnMut(&mut Rng) -> M + Clone + Send + Sync + 'static,
) -> Factory<Generator> {
    Arc::new(move || {
        let mut next = next.clone();
        Box::new(move |random| next(random).into())
    })
}
