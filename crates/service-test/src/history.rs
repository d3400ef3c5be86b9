//! [`History`]: the log of a test run, as the services of the members have seen it. For each event,
//! it compares the outputs and state of each member with those of the member that executed the
//! event first.

use std::sync::Arc;

use client::Handle;
use cluster_client::FeedPlace;
use cluster_service::cluster::Event;
use cluster_service::trace::{LogEvent, Output};
use cluster_service::{Cluster, ClusterSessionId, Query, SendError, Timeline};
use wire::position::{Position, StreamId};

use crate::instance::Observation;
use crate::nodes::MEMBERS;
use crate::offline::Comparer;
use crate::problem::{FailureKind, Problem};
use crate::setup::Setup;

/// An event of the log, with everything that a service can read while it handles the event.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) event: LogEvent,
    pub(crate) context: Event,
    pub(crate) past: (Option<Timeline>, u32),
    /// The open sessions, ascending.
    pub(crate) sessions: Vec<ClusterSessionId>,
    /// The response channel and stream of each session, in the same order.
    pub(crate) channels: Vec<(String, StreamId)>,
    pub(crate) longest_message: usize,
    /// The queries that members have answered after this event.
    pub(crate) queries: Vec<AnsweredQuery>,
}

#[derive(Clone, Debug)]
pub(crate) struct AnsweredQuery {
    pub(crate) message: Vec<u8>,
    pub(crate) principal: Vec<u8>,
    pub(crate) moment: (i64, FeedPlace),
    pub(crate) answer: Vec<u8>,
}

impl AnsweredQuery {
    pub(crate) fn query(&self) -> Query<'_> {
        let query = Query::new(&self.message).with_principal(&self.principal);
        cluster_service::query::at(query, self.moment.0, self.moment.1)
    }
}

impl Entry {
    pub(crate) fn new(event: LogEvent, cluster: &Cluster<'_>) -> Self {
        let sessions = cluster.sessions().to_vec();
        let channel_of = |&session| {
            let (channel, stream) = cluster.response_channel(session).unwrap_or(("", StreamId(0)));
            (channel.to_string(), stream)
        };
        let channels = sessions.iter().map(channel_of).collect();
        let (context, longest_message) = (cluster.event(), cluster.longest_message());
        Self {
            event,
            context,
            sessions,
            channels,
            longest_message,
            past: cluster_service::library::past(cluster),
            queries: Vec::new(),
        }
    }
}

/// The progress of the service of a running member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// How many entries of the log the service has executed, or has restored from a snapshot.
    pub(crate) executed: usize,
    pub(crate) is_leader: bool,
}

pub(crate) struct History {
    pub(crate) log: Vec<Entry>,
    /// For each entry: the member that executed it first, and what that member did.
    first_observations: Vec<(usize, Observation)>,
    /// `None` while the member's service has not started.
    pub(crate) members: [Option<Progress>; MEMBERS],
    /// The leader of the newest leadership term in the log.
    pub(crate) leader: Option<usize>,
    pub(crate) comparer: Comparer,
    /// The first problem. It ends the run.
    pub(crate) problem: Option<Problem>,
    /// How often a member has started from a snapshot.
    pub(crate) restore_count: u64,
    pub(crate) query_count: u64,
    /// The error for the last message that was too long for its client.
    pub(crate) last_too_long_error: Option<SendError>,
}

impl History {
    pub(crate) fn emitted(&self) -> Vec<&[u8]> {
        let outputs = self.first_observations.iter().flat_map(|(_, it)| &it.outputs);
        outputs
            .filter_map(|it| if let Output::Emit(event) = it { Some(&event[..]) } else { None })
            .collect()
    }

    pub(crate) fn new(setup: &Arc<Setup>) -> Self {
        Self {
            log: Vec::new(),
            first_observations: Vec::new(),
            members: [None; MEMBERS],
            leader: None,
            comparer: Comparer::new(setup),
            problem: None,
            restore_count: 0,
            query_count: 0,
            last_too_long_error: None,
        }
    }

    pub(crate) fn on_query(&mut self, member: usize, query: &Query<'_>, answer: &[u8]) {
        let index = self.members[member].and_then(|it| it.executed.checked_sub(1));
        if let Some(entry) = index.and_then(|it| self.log.get_mut(it)) {
            entry.queries.push(AnsweredQuery {
                message: query.message().to_vec(),
                principal: query.principal().to_vec(),
                moment: (query.arrival_ms(), query.feed_place()),
                answer: answer.to_vec(),
            });
        }
    }

    /// Whether reports wait for the consumer after the newest event.
    pub(crate) fn has_reports(&self) -> bool {
        self.first_observations.last().is_some_and(|(_, it)| it.has_reports)
    }

    pub(crate) fn report(&mut self, problem: Problem) {
        self.problem.get_or_insert(problem);
    }

    /// Records that the service of a member has started. `position` is that of its snapshot, or 0
    /// if it had none.
    pub(crate) fn on_start(&mut self, member: usize, position: Position, aeron: Option<&Handle>) {
        let executed = self.log.partition_point(|entry| entry.context.position <= position);
        self.members[member] = Some(Progress { executed, is_leader: false });
        self.restore_count += u64::from(position.0 > 0);
        self.comparer.aeron = aeron.cloned();
    }

    /// Called when the service of a member has failed at this entry. Adds the entry to the log if
    /// no member has executed it before.
    pub(crate) fn on_failed_event(&mut self, member: usize, entry: Entry) {
        if self.members[member].is_some_and(|progress| progress.executed == self.log.len()) {
            self.log.push(entry);
        }
    }

    /// Adds the entry to the log, or compares it with the one that another member has added.
    pub(crate) fn on_event(&mut self, member: usize, entry: Entry, observation: Observation) {
        let (Some(progress), None) = (&mut self.members[member], &self.problem) else { return };
        let index = progress.executed;
        progress.executed += 1;
        if matches!(observation.send_error, Some(SendError::TooLong { .. })) {
            self.last_too_long_error = observation.send_error;
        }
        let Some(known) = self.log.get(index) else {
            if let LogEvent::NewTerm(term) = &entry.event {
                self.leader = usize::try_from(term.leader_member_id).ok();
            }
            self.log.push(entry);
            self.first_observations.push((member, observation));
            return;
        };
        let (other, expected) = &self.first_observations[index];
        if (&known.event, known.context.position) != (&entry.event, entry.context.position) {
            let problem = Problem::new(FailureKind::Cluster, "members have different logs")
                .with_lines(format!("member {other}"), vec![format!("gets {known:?}")])
                .with_lines(format!("member {member}"), vec![format!("gets {entry:?}")])
                .with_advice("This is a bug in Coracle, not in the service. Please report it.");
            return self.report(problem);
        }
        let Some([one, two]) = self.comparer.difference(known, expected, &observation) else {
            return;
        };
        let problem = Problem::new(FailureKind::Nondeterministic, "members differ")
            .at_event(known, self.comparer.formatter())
            .with_lines(describe_member(*other, expected), one)
            .with_lines(describe_member(member, &observation), two)
            .with_advice(if expected.is_old != observation.is_old {
                "Until the switch, both programs must do the same. Leave the version that \
                 Service::previous names as it was shipped."
            } else {
                "The service must depend on nothing but the log. Look for clocks, random numbers, \
                 threads, static variables, and the iteration order of HashMap and HashSet."
            });
        self.report(problem);
    }
}

fn describe_member(member: usize, observation: &Observation) -> String {
    let role = if observation.is_leader { "leader" } else { "follower" };
    let origin = if observation.is_restored { ", started from a snapshot" } else { "" };
    let program = if observation.is_old { ", old program" } else { "" };
    format!("member {member} ({role}{origin}{program})")
}
