//! [`Clients`]: the agent that runs all cluster clients of a simulated test run. They share one
//! Aeron client.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use client::{Client, Connecting, Handle};
use cluster_client::reports::ReportReceiver;
use cluster_client::{
    ClusterClient, ExactlyOnce, ExactlyOnceError, ExactlyOnceEvent, ExactlyOnceOptions,
    NoCredentials, OfferError, QueryClient, QueryOptions, SubmitError,
};
use runtime::{Agent, Halt, Nanos, Now, Work};
use wire::numbered::attachment::Attachment;

use crate::history::History;
use crate::lock;
use crate::problem::{FailureKind, Problem};
use crate::readers::{self, Queries};
use crate::setup::Setup;

/// Maximum number of fragments that a client reads in one pass.
const FRAGMENT_LIMIT: usize = 64;
/// How long a client waits for an answer before it sends the message again. An injected fault drops
/// answers for longer than this, so that the test includes repeated messages.
const RESEND_AFTER: Nanos = Nanos::from_millis(150);

/// The next name of a client is higher by this, which exceeds the number of clients.
const NAME_STEP: i64 = 100;

/// The state that the test run shares with one client.
#[derive(Default)]
pub(crate) struct Mailbox {
    /// Messages that the client has not sent yet.
    pub(crate) unsent: VecDeque<Vec<u8>>,
    /// The oldest message that `ExactlyOnce` has sent and that has no answer yet.
    pub(crate) unanswered: Option<Vec<u8>>,
    /// Set by the run to make the client close its session and open a new one.
    pub(crate) must_reconnect: bool,
    /// The same to make it end its connection, once that has all its answers.
    pub(crate) must_disconnect: bool,
    pub(crate) is_connected: bool,
    /// Only the first client sends queries, and takes reports.
    pub(crate) queries: Vec<Vec<u8>>,
    pub(crate) awaits_queries: bool,
    pub(crate) reports: Vec<Vec<u8>>,
    /// Why the client cannot continue.
    pub(crate) problem: Option<Problem>,
}

pub(crate) struct Clients {
    stage: Stage,
    config: cluster_client::Config,
    setup: Arc<Setup>,
    queries: Option<Queries>,
    reports: Option<ReportReceiver>,
    history: Arc<Mutex<History>>,
    mailboxes: Arc<Mutex<Vec<Mailbox>>>,
}

enum Stage {
    Connecting(Box<Connecting>),
    Running(Box<Client>, Vec<Session>),
}

enum Session {
    Plain(Box<ClusterClient>),
    /// With the name of its client.
    Numbered(Box<ExactlyOnce>, i64),
}

impl Clients {
    pub(crate) fn new(
        connecting: Connecting,
        config: cluster_client::Config,
        setup: Arc<Setup>,
        history: Arc<Mutex<History>>,
        mailboxes: Arc<Mutex<Vec<Mailbox>>>,
    ) -> Self {
        let reports = setup.consumer.as_ref().map(|it| ReportReceiver::new(it.recipient, 0));
        let stage = Stage::Connecting(Box::new(connecting));
        Self { stage, config, setup, queries: None, reports, history, mailboxes }
    }

    fn open_session(&self, name: i64, handle: &Handle, now: Now) -> Session {
        let cluster = connect(&self.config, handle, now);
        if !self.setup.is_exactly_once {
            return Session::Plain(Box::new(cluster));
        }
        Session::Numbered(numbered(cluster, name), name)
    }
}

impl Agent for Clients {
    fn name(&self) -> &'static str {
        "clients"
    }

    fn do_work(&mut self, now: Now) -> Result<Work, Halt> {
        let failed = |error: &dyn std::error::Error| Halt::Failed(error.to_string());
        let (client, sessions) = match &mut self.stage {
            Stage::Running(client, sessions) => (client, sessions),
            Stage::Connecting(connecting) => {
                let Some(client) = connecting.poll(now).map_err(|it| failed(&it))? else {
                    return Ok(Work::NONE.due(now.mono + Nanos::from_millis(1)));
                };
                let names = (1..).take(lock(&self.mailboxes).len());
                let sessions = names.map(|it| self.open_session(it, &client, now)).collect();
                if self.setup.queries.is_some() {
                    let (options, none) = (QueryOptions::new(1), Box::new(NoCredentials));
                    let it =
                        QueryClient::connect(&self.config, options, none, client.handle(), now);
                    self.queries = Some(Queries::new(it.map_err(|it| failed(&it))?));
                }
                self.stage = Stage::Running(Box::new(client), sessions);
                return Ok(Work::done(1));
            }
        };
        let (mut work, mut reports) = (Work::NONE, self.reports.as_mut());
        if let Some(queries) = &mut self.queries {
            let history = &mut *lock(&self.history);
            match queries.step(&mut lock(&self.mailboxes)[0], history, now) {
                Ok(done) => work = done,
                Err(problem) => history.report(problem),
            }
        }
        for (session, mailbox) in sessions.iter_mut().zip(lock(&self.mailboxes).iter_mut()) {
            if std::mem::take(&mut mailbox.must_reconnect) {
                session.replace(connect(&self.config, client, now));
            }
            if let (Session::Numbered(old, name), true) = (&mut *session, mailbox.must_disconnect)
                && let Some(epoch) = old.epoch().filter(|_| old.waiting() == 0)
                && old
                    .cluster_mut()
                    .offer(&Attachment { client: *name, epoch, session: None }.encode())
                    .is_ok()
            {
                (*name, mailbox.must_disconnect) = (*name + NAME_STEP, false);
                let new = numbered(connect(&self.config, client, now), *name);
                std::mem::replace(old, new).into_cluster().close();
            }
            let result = match session {
                Session::Plain(cluster) => step_plain(cluster, mailbox, now),
                Session::Numbered(client, _) => step_numbered(client, reports.take(), mailbox, now),
            };
            match result {
                Ok(done) => work = work.and(done),
                Err(problem) => drop(mailbox.problem.get_or_insert(problem)),
            }
        }
        Ok(work.and(client.do_work(now).map_err(|it| failed(&it))?))
    }
}

impl Session {
    /// Closes the session, and continues with `new`.
    fn replace(&mut self, new: ClusterClient) {
        match self {
            Self::Plain(cluster) => std::mem::replace(&mut **cluster, new).close(),
            Self::Numbered(client, _) => client.replace_cluster(new).close(),
        }
    }
}

fn numbered(cluster: ClusterClient, name: i64) -> Box<ExactlyOnce> {
    let options =
        ExactlyOnceOptions { resend_after: RESEND_AFTER, ..ExactlyOnceOptions::new(name) };
    Box::new(ExactlyOnce::new(cluster, options))
}

fn connect(config: &cluster_client::Config, handle: &Handle, now: Now) -> ClusterClient {
    ClusterClient::connect(config.clone(), Box::new(NoCredentials), handle.clone(), now)
}

fn step_plain(
    cluster: &mut ClusterClient,
    mailbox: &mut Mailbox,
    now: Now,
) -> Result<Work, Problem> {
    let work = cluster.do_work(now).unwrap_or_else(|_| {
        cluster.reconnect(now);
        Work::done(1)
    });
    let mut done = cluster.poll(FRAGMENT_LIMIT, now, |_| {});
    mailbox.is_connected = cluster.is_connected();
    while let Some(message) = mailbox.unsent.front() {
        match cluster.offer(message) {
            Ok(()) => done += usize::from(mailbox.unsent.pop_front().is_some()),
            Err(error @ OfferError::MessageTooLong { .. }) => return Err(too_long(&error)),
            Err(_) => break,
        }
    }
    Ok(work.and(Work::done(done)))
}

fn step_numbered(
    client: &mut ExactlyOnce,
    mut reports: Option<&mut ReportReceiver>,
    mailbox: &mut Mailbox,
    now: Now,
) -> Result<Work, Problem> {
    while let Some(message) = mailbox.unsent.front().filter(|_| !mailbox.must_disconnect) {
        match client.try_submit(message) {
            Ok(_) => drop(mailbox.unsent.pop_front()),
            Err(SubmitError::WindowFull(_)) => break,
            Err(error) => return Err(too_long(&error)),
        }
    }
    let to_problem = |error| match error {
        ExactlyOnceError::MessageTooLong { .. } => too_long(&error),
        _ => Problem::new(FailureKind::Cluster, format!("a client cannot continue: {error}")),
    };
    let work = client.do_work(now).map_err(to_problem)?;
    let polled = client.poll_events(FRAGMENT_LIMIT, now, |event| {
        if let (ExactlyOnceEvent::Message { payload, .. }, Some(it)) = (event, &mut reports) {
            readers::on_message(it, payload, mailbox);
        }
    });
    let done = polled.map_err(to_problem)?;
    let work = reports.map_or(work, |it| work.and(it.do_work(client.cluster_mut(), now.mono)));
    mailbox.is_connected = client.cluster().is_connected();
    mailbox.unanswered = client.unanswered().next().map(|(_, payload)| payload.to_vec());
    Ok(work.and(Work::done(done)))
}

fn too_long(error: &dyn std::error::Error) -> Problem {
    Problem::setup(format!("a client cannot send: {error}"))
        .with_advice("Raise the limit with Simulation::term_length.")
}
