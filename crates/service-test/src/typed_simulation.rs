//! The methods of [`Simulation`] for typed services.

use std::sync::Arc;

use runtime::random::Rng;
use typed::{Codec, Data, Events, Reports, Service, Typed};

use crate::Simulation;
use crate::setup::Consumer;
use crate::simulation::downcast;

impl Simulation<()> {
    /// A simulation of a typed service. [`Simulation::commands`] is required.
    pub fn of<S: Service>() -> Simulation<Typed<S>> {
        Simulation::new(Typed::default).exactly_once()
    }
}

impl<S: Service> Simulation<Typed<S>> {
    /// Like [`Simulation::messages`].
    pub fn commands(
        self,
        mut next: impl FnMut(&mut Rng) -> S::Command + Clone + Send + Sync + 'static,
    ) -> Self {
        self.messages(move |random| encoded(&next(random)))
    }

    /// Like [`Simulation::query_messages`].
    pub fn queries(
        self,
        mut next: impl FnMut(&mut Rng) -> S::Query + Clone + Send + Sync + 'static,
    ) -> Self {
        self.query_messages(move |random| encoded(&next(random)))
    }

    /// Like [`Simulation::model`].
    pub fn answers<M: Clone + Send + Sync + 'static>(
        self,
        initial: M,
        execute: impl Fn(&mut M, S::Command) -> S::Answer + Send + Sync + 'static,
    ) -> Self {
        self.model(initial, move |model, it| encoded(&execute(model, decoded(it.payload))))
    }

    /// Like [`Simulation::invariant`], while the rules of `S` are in force.
    pub fn always(self, check: impl Fn(&S) + Send + Sync + 'static) -> Self {
        self.invariant(move |service| service.state().into_iter().for_each(&check))
    }

    /// Lets the first client take the reports of a recipient. At the end of each run, `check` gets
    /// the state and all reports that have arrived.
    pub fn reports(
        mut self,
        recipient: i64,
        check: impl Fn(&S, Vec<S::Report>) + Send + Sync + 'static,
    ) -> Self
    where
        S: Reports,
    {
        self.setup.consumer = Some(Consumer {
            recipient,
            is_behind: Arc::new(move |it| downcast::<Typed<S>>(it).outbox().kept(recipient) > 0),
            check: Arc::new(move |service, reports| {
                if let Some(state) = downcast::<Typed<S>>(service).state() {
                    check(state, reports.iter().map(|it| decoded(it)).collect());
                }
            }),
        });
        self
    }

    /// Like [`Simulation::feed`].
    pub fn events(self, check: impl Fn(&S, Vec<S::Event>) + Send + Sync + 'static) -> Self
    where
        S: Events,
    {
        self.feed(move |service, events| {
            if let Some(state) = service.state() {
                check(state, events.iter().map(|it| decoded(it)).collect());
            }
        })
    }

    /// Begins each run with the program of `Old`. Between the faults, the members get the new one
    /// in turn, one of them goes back for a while, and an operator tries to switch after each step.
    pub fn upgrade_from<Old: Service>(mut self) -> Self {
        self.setup.upgrade = Some((Arc::new(|| Box::new(Typed::<S>::running::<Old>())), S::RULES));
        self
    }
}

fn encoded(value: &impl Data) -> Vec<u8> {
    typed::encode_request(Codec::default(), None, value).expect("the value can be encoded")
}

fn decoded<T: Data>(bytes: &[u8]) -> T {
    typed::decode(bytes).expect("the value can be decoded")
}
