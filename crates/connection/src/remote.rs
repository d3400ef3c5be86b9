//! [`RemoteCluster`]: operates a cluster from any host.

mod roster;

use std::collections::BTreeMap;
use std::path::Path;

use cluster_client::operator::OperatorClient;
use runtime::identity::Role;
use runtime::{Nanos, Ports};
use wire::cluster::operator::{Command, Outcome};

use super::media_driver::MediaDriver;
use super::members::{self, LocalEndpoint};
use super::{ConnectOptions, ConnectionError};
use roster::Roster;

/// Why no verdict of the leader has arrived. A client is built without the crate that has the
/// member's own doubts.
#[derive(Debug, thiserror::Error)]
enum Doubt {
    #[error("the leader no longer answers, and may have executed the request")]
    Disconnected,
    #[error(
        "the request is not done after {} s, but the leader may still execute it",
        .0.as_millis() / 1000
    )]
    Timeout(Nanos),
}

/// How long the members get to say who leads, before they are asked again.
const ROUND: Nanos = Nanos::from_millis(500);
/// After this time, refusals are taken as the reason why no member has answered.
const REFUSAL_PATIENCE: Nanos = Nanos::from_secs(1);

/// The answer of a member.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct Response {
    pub outcome: Outcome,
    pub leader_member_id: i32,
    pub text: String,
}

/// What a member has answered to `describe`.
#[derive(Clone, Debug)]
pub struct Description<T = String> {
    /// The consensus endpoint.
    pub endpoint: String,
    /// Whether the operator's list has the member. Otherwise another member has named it.
    pub is_named: bool,
    /// Its status, or why there is none.
    pub status: Result<T, String>,
}

/// A connection to all members, with an operator's key. Its driver runs only during its calls.
pub struct RemoteCluster {
    roster: Roster,
    /// Whether the operator has named a single endpoint, and so describes only that member.
    is_single: bool,
    /// By the id of each open `FindLeader`: the index of its endpoint.
    inquiries: BTreeMap<i64, usize>,
    operator: OperatorClient,
    client: client::Client,
    driver: MediaDriver,
    ports: Ports,
    responses: BTreeMap<i64, Response>,
}

fn failed(error: impl ToString) -> ConnectionError {
    ConnectionError::Failed(error.to_string())
}

impl RemoteCluster {
    /// `list` has the form that clients use, but a port in it is a consensus port.
    pub fn connect(list: &str, base_port: u16, key_file: &Path) -> Result<Self, ConnectionError> {
        // The consensus port follows the ingress port.
        let members = members::parse(list, base_port.saturating_add(1))?;
        let (ports, now) = (os::ports(None).map_err(failed)?, os::clock::now());
        let mut driver = MediaDriver::new(&ConnectOptions::new().key_file(key_file), false)?;
        if let Some(key) = driver.key(&ports, now)?.filter(|it| it.role() != Role::Operator) {
            let path = key_file.display();
            return Err(failed(format!("{path} has the key of {key}: expected the role operator")));
        }
        let local = LocalEndpoint::new(&members, None)?.current().map_err(failed)?;
        let directory = driver.find(&ports, now)?.map_err(failed)?;
        let config = client::Config { directory, ..client::Config::default() };
        let mut connecting = client::Client::connect(config, &ports, now);
        // `poll` fails after the driver timeout.
        let client = loop {
            let _work = driver.do_work(os::clock::now())?;
            if let Some(client) = connecting.poll(os::clock::now()).map_err(failed)? {
                break client;
            }
        };
        let endpoints: Vec<_> = members.iter().map(members::Member::endpoint).collect();
        let operator = OperatorClient::new(&client.handle(), &endpoints, &local);
        let is_single = matches!(&endpoints[..], [only] if list.contains(only.as_str()));
        let (roster, (inquiries, responses)) = (Roster::new(&endpoints), Default::default());
        Ok(Self { roster, is_single, inquiries, operator, client, driver, ports, responses })
    }

    /// Keeps the connection alive for this long.
    pub fn wait(&mut self, span: Nanos) -> Result<(), ConnectionError> {
        let deadline = os::clock::now_mono() + span;
        while self.step()? < deadline {}
        Ok(())
    }

    /// The status of each member, as JSON. The members of the operator's list come first.
    pub fn describe(&mut self, timeout: Nanos) -> Result<Vec<Description>, ConnectionError> {
        let answers = self.ask_all(Command::Describe, timeout)?.into_iter().enumerate();
        let text =
            |it: Response| if it.outcome == Outcome::Done { Ok(it.text) } else { Err(it.text) };
        let wanted = answers.filter(|it| self.roster.is_wanted(it.0));
        let descriptions = wanted.map(|(index, answer)| Description {
            endpoint: self.roster.endpoint(index).to_string(),
            is_named: self.roster.is_named(index),
            status: answer.and_then(text),
        });
        Ok(descriptions.collect())
    }

    /// Why members refuse this operator, or are refused.
    #[must_use]
    pub fn refusals(&self) -> Option<String> {
        self.driver.refusals()
    }

    /// Has the leader execute a command. A command that may have begun is never sent again. The
    /// text of an error says if the outcome is unknown.
    pub fn execute(
        &mut self,
        command: Command,
        member_id: Option<i32>,
        timeout: Nanos,
    ) -> Result<Response, ConnectionError> {
        let deadline = os::clock::now_mono() + timeout;
        loop {
            let leader = self.find_leader(deadline)?;
            let sent = self.operator.send(leader, command, member_id.unwrap_or(-1));
            if let Some(id) = sent.map_err(failed)? {
                let response = self.await_response(leader, id, (deadline, timeout));
                let response = response.map_err(|doubt| {
                    failed(format!(
                        "the outcome is unknown: {doubt}; check the cluster's state before you \
                         repeat it"
                    ))
                })?;
                if response.outcome != Outcome::NotLeader {
                    return Ok(response);
                }
            }
            if os::clock::now_mono() >= deadline {
                return Err(failed("no leader has taken the request in time, so it is not done"));
            }
        }
    }

    fn await_response(
        &mut self,
        leader: usize,
        id: i64,
        (deadline, timeout): (Nanos, Nanos),
    ) -> Result<Response, Doubt> {
        loop {
            let now = self.step().map_err(|_| Doubt::Disconnected)?;
            match self.responses.remove(&id) {
                Some(response) => return Ok(response),
                None if !self.operator.is_connected(leader) => return Err(Doubt::Disconnected),
                None if now >= deadline => return Err(Doubt::Timeout(timeout)),
                None => {}
            }
        }
    }

    fn find_leader(&mut self, deadline: Nanos) -> Result<usize, ConnectionError> {
        let (start, mut round) = (os::clock::now_mono(), ROUND);
        loop {
            let answers = self.ask_all(Command::FindLeader, round)?;
            let now = os::clock::now_mono();
            if let Some(index) = answers.iter().position(is_done) {
                return Ok(index);
            }
            let refusals = self.refusals().filter(|_| now - start >= REFUSAL_PATIENCE);
            if now >= deadline || refusals.is_some() && answers.iter().all(Result::is_err) {
                let texts = answers.into_iter().map(|it| it.map_or_else(|it| it, |it| it.text));
                let states = texts
                    .enumerate()
                    .map(|(index, it)| format!("{}: {it}", self.roster.endpoint(index)));
                let states: Vec<_> = states.chain(refusals).collect();
                return Err(failed(format!("no leader was found: {}", states.join("; "))));
            }
            // A distant cluster needs longer.
            round = (round + round).min(deadline - now).min(Nanos::from_secs(2));
            self.wait(Nanos::from_millis(50))?;
        }
    }

    fn ask_all(
        &mut self,
        command: Command,
        timeout: Nanos,
    ) -> Result<Vec<Result<Response, String>>, ConnectionError> {
        let (start, no_answer) = (os::clock::now_mono(), || Err("no answer".to_string()));
        let mut ids = vec![None; self.roster.len()];
        let mut answers = vec![no_answer(); ids.len()];
        let mut deadline = start + timeout;
        // Until then, a member may still answer under the name that the operator has for it.
        let widens_at = start + Nanos(ROUND.0 / 2);
        let may_widen = command == Command::FindLeader || !self.is_single;
        self.responses.clear();
        self.inquiries.clear();
        self.roster.begin_round();
        loop {
            let now = self.step()?;
            for (index, (id, answer)) in ids.iter_mut().zip(&mut answers).enumerate() {
                if id.is_none() {
                    match self.send(index, command) {
                        Ok(sent) => *id = sent,
                        Err(error) => *answer = Err(error.to_string()),
                    }
                } else if let Some(response) = id.and_then(|id| self.responses.remove(&id)) {
                    *answer = Ok(response);
                }
            }
            if command == Command::FindLeader && answers.iter().any(is_done) {
                return Ok(answers);
            }
            let is_complete =
                (0..ids.len()).all(|it| answers[it].is_ok() || !self.roster.is_wanted(it));
            if may_widen
                && (is_complete || now >= widens_at)
                && let Some(endpoint) = self.roster.add_missing(|it| answers[it].is_ok())
            {
                self.operator.add(endpoint);
                ids.push(None);
                answers.push(no_answer());
                deadline = now + timeout;
            } else if is_complete || now >= deadline {
                return Ok(answers);
            }
        }
    }

    /// Each command follows a `FindLeader`, whose answer names the present members.
    fn send(&mut self, index: usize, command: Command) -> Result<Option<i64>, client::AddError> {
        let Some(id) = self.operator.send(index, Command::FindLeader, -1)? else { return Ok(None) };
        self.inquiries.insert(id, index);
        match command {
            Command::FindLeader => Ok(Some(id)),
            _ => self.operator.send(index, command, -1),
        }
    }

    fn step(&mut self) -> Result<Nanos, ConnectionError> {
        let now = os::clock::now();
        let work = self.driver.do_work(now)?.and(self.client.do_work(now).map_err(failed)?);
        self.client.poll_events(drop);
        let received = self.operator.poll(|it| {
            let (outcome, leader_member_id) = (it.outcome, it.leader_member_id);
            let text = String::from_utf8_lossy(it.text).into_owned();
            let mut response = Response { outcome, leader_member_id, text };
            if let Some(index) = self.inquiries.remove(&it.request_id) {
                self.roster.learn(index, &mut response);
            }
            self.responses.insert(it.request_id, response);
        });
        if work.done + received == 0 {
            self.ports.network.wait(Nanos::from_millis(2));
        }
        Ok(now.mono)
    }
}

fn is_done(answer: &Result<Response, String>) -> bool {
    answer.as_ref().is_ok_and(|it| it.outcome == Outcome::Done)
}
