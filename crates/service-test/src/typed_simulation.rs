//! The methods of [`Simulation`] for typed services.

use std::sync::Arc;

use runtime::random::Rng;
use typed::{Codec, Data, Events, QueryAnswerOf, QueryOf, Reports, Service, Typed};
use wire::cluster::private_events::PrivateEvent;
use wire::numbered::envelope::Envelope;

use crate::Simulation;
use crate::setup::{Consumer, Revision};
use crate::simulation::downcast;

impl Simulation<()> {
    /// A simulation of a typed service. [`Simulation::commands`] is required.
    pub fn of<S: Service>() -> Simulation<Typed<S>> {
        let mut simulation = Simulation::new(Typed::default).exactly_once();
        simulation.setup.has_disconnects = typed::has_disconnects::<S>();
        simulation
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

    /// Executes these commands at the start of each run, in order and without faults. They make the
    /// first state, such as the accounts between which the random commands pay.
    pub fn first_commands(self, commands: impl IntoIterator<Item = S::Command>) -> Self {
        self.first(commands.into_iter().map(|it| encoded(&it)))
    }

    /// Like [`Simulation::first_commands`], each with the principal that sends it.
    pub fn first_commands_as<P: AsRef<str>>(
        self,
        commands: impl IntoIterator<Item = (P, S::Command)>,
    ) -> Self {
        self.first(commands.into_iter().map(encoded_as))
    }

    fn first(mut self, messages: impl Iterator<Item = Vec<u8>>) -> Self {
        self.setup.first_messages.extend(messages);
        self
    }

    /// Like [`Simulation::query_messages`].
    pub fn queries(
        self,
        mut next: impl FnMut(&mut Rng) -> QueryOf<S> + Clone + Send + Sync + 'static,
    ) -> Self {
        self.query_messages(move |random| encoded(&next(random)))
    }

    /// Like [`Simulation::commands`]. `next` also returns the principal that sends the command.
    pub fn commands_as<P: AsRef<str>>(
        self,
        mut next: impl FnMut(&mut Rng) -> (P, S::Command) + Clone + Send + Sync + 'static,
    ) -> Self {
        self.messages(move |random| encoded_as(next(random)))
    }

    /// Like [`Simulation::queries`]. `next` also returns the principal that sends the query.
    pub fn queries_as<P: AsRef<str>>(
        self,
        mut next: impl FnMut(&mut Rng) -> (P, QueryOf<S>) + Clone + Send + Sync + 'static,
    ) -> Self {
        self.query_messages(move |random| encoded_as(next(random)))
    }

    /// Lets `revise` change each command and its principal just before a client sends it. It gets
    /// the state after all committed commands, and so can fill in an id that the service has made.
    pub fn revise_commands(
        mut self,
        revise: impl Fn(&S, &mut String, &mut S::Command) + Send + Sync + 'static,
    ) -> Self {
        self.setup.command_revision = Some(revision(revise));
        self
    }

    /// Like [`Simulation::revise_commands`], for queries.
    pub fn revise_queries(
        mut self,
        revise: impl Fn(&S, &mut String, &mut QueryOf<S>) + Send + Sync + 'static,
    ) -> Self {
        self.setup.query_revision = Some(revision(revise));
        self
    }

    /// Calls `check` with the principal, the query and the answer of each query, at the end of each
    /// run. Leaves out those that have other types, as before an upgrade.
    pub fn query_answers(
        mut self,
        check: impl Fn(&str, QueryOf<S>, QueryAnswerOf<S>) + Send + Sync + 'static,
    ) -> Self {
        self.setup.end_checks.push(Arc::new(move |_, history| {
            for it in history.log.iter().flat_map(|entry| &entry.queries) {
                if let (Ok(query), Ok(answer)) =
                    (typed::decode_data(&it.message), typed::decode_data(&it.answer))
                {
                    check(&String::from_utf8_lossy(&it.principal), query, answer);
                }
            }
        }));
        self
    }

    /// Like [`Simulation::model`].
    pub fn answers<M: Clone + Send + Sync + 'static>(
        self,
        initial: M,
        execute: impl Fn(&mut M, S::Command) -> S::Answer + Send + Sync + 'static,
    ) -> Self {
        self.answers_as(initial, move |model, _, command| execute(model, command))
    }

    /// Like [`Simulation::answers`]. `execute` also gets the principal of the command.
    pub fn answers_as<M: Clone + Send + Sync + 'static>(
        self,
        initial: M,
        execute: impl Fn(&mut M, &str, S::Command) -> S::Answer + Send + Sync + 'static,
    ) -> Self {
        self.model(initial, move |model, request| {
            let Envelope { caller, payload, .. } = Envelope::open(request.payload);
            encoded(&execute(model, &String::from_utf8_lossy(caller), decoded(payload)))
        })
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
            is_behind: Arc::new(move |it| {
                typed::outbox_of(downcast::<Typed<S>>(it)).kept(recipient) > 0
            }),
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
                check(
                    state,
                    events.iter().map(|it| decoded(PrivateEvent::payload_of(it))).collect(),
                );
            }
        })
    }

    /// Like [`Simulation::events`], with only those that this principal gets from the feed. A
    /// simulation may have several of these checks.
    pub fn events_for(
        mut self,
        principal: &str,
        check: impl Fn(&S, Vec<S::Event>) + Send + Sync + 'static,
    ) -> Self
    where
        S: Events,
    {
        let principal = principal.to_string();
        self.setup.end_checks.push(Arc::new(move |service, history| {
            if let Some(state) = downcast::<Typed<S>>(service).state() {
                check(state, typed::events_for(state, &principal, history.emitted()));
            }
        }));
        self
    }

    /// Like [`Simulation::events_for`], with only those that a subscriber of this topic gets.
    pub fn events_on(
        mut self,
        principal: &str,
        topic: &str,
        check: impl Fn(&S, Vec<S::Event>) + Send + Sync + 'static,
    ) -> Self
    where
        S: Events,
    {
        let (principal, topic) = (principal.to_string(), topic.to_string());
        self.setup.end_checks.push(Arc::new(move |service, history| {
            let events = history.emitted().into_iter();
            let events = events.filter(|it| PrivateEvent::topic_of(it) == topic.as_bytes());
            if let Some(state) = downcast::<Typed<S>>(service).state() {
                check(state, typed::events_for(state, &principal, events));
            }
        }));
        self
    }

    /// Begins each run with the program of `Old`. Between the faults, the members get the new one
    /// in turn, one of them goes back for a while, and an operator tries to switch after each step.
    pub fn upgrade_from<Old: Service>(mut self) -> Self {
        self.setup.upgrade = Some((Arc::new(|| Box::new(typed::running::<S, Old>())), S::RULES));
        self
    }
}

fn revision<S: Service, T: Data>(
    revise: impl Fn(&S, &mut String, &mut T) + Send + Sync + 'static,
) -> Revision {
    Arc::new(move |service, message| {
        let Some(state) = downcast::<Typed<S>>(service).state() else { return message.to_vec() };
        let Envelope { caller, payload, .. } = Envelope::open(message);
        let (mut principal, mut value) = (String::from_utf8_lossy(caller).into(), decoded(payload));
        revise(state, &mut principal, &mut value);
        if principal.is_empty() { encoded(&value) } else { encoded_as((principal, value)) }
    })
}

fn encoded(value: &impl Data) -> Vec<u8> {
    typed::encode_request(Codec::default(), None, value).expect("the value can be encoded")
}

/// The simulated clients have no keys, so they may name callers as a gateway does.
fn encoded_as((principal, value): (impl AsRef<str>, impl Data)) -> Vec<u8> {
    let (caller, payload) = (principal.as_ref().as_bytes(), &encoded(&value));
    let envelope = Envelope { caller, key: &[], payload };
    assert!(envelope.principal(b"").is_some(), "{} is a reserved name", principal.as_ref());
    envelope.encode().expect("a principal has at most 255 bytes")
}

fn decoded<T: Data>(bytes: &[u8]) -> T {
    // The runner has these decoders already.
    typed::decode_data(bytes).expect("the value can be decoded")
}
