//! Runs instances of the service without a cluster ([`OfflineInstance`]), and compares what two
//! instances did for the same event ([`Comparer`]).

use std::sync::Arc;

use client::Handle;
use cluster_service::cluster::{Egress, Event, Gauges};
use cluster_service::requests::Requests;
use cluster_service::trace::{Output, Payload};
use cluster_service::{Cluster, ClusterSessionId, ClusteredService, MessageClaim, Role, SendError};
use wire::position::{Position, StreamId};

use crate::history::Entry;
use crate::instance::{Instance, Observation};
use crate::problem::Problem;
use crate::setup::Setup;
use crate::state::{self, Records, State};

/// How often a snapshot is restored and written again to see whether its bytes depend on chance.
/// The probability that a `HashMap` of two entries gives the same order every time is at most
/// 2^-39.
const REWRITE_COUNT: usize = 40;

/// The conditions under which an offline instance runs. The state must not depend on them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions {
    pub(crate) role: Role,
    pub(crate) member_id: i32,
    /// If set, every message to a client fails with this error.
    pub(crate) send_error: Option<SendError>,
}

impl Conditions {
    pub(crate) const LEADER: Self = Self { role: Role::Leader, member_id: 0, send_error: None };
}

/// An instance of the service, and what a container would keep for it.
pub(crate) struct OfflineInstance {
    pub(crate) instance: Instance,
    conditions: Conditions,
    gauges: Gauges,
    aeron: Option<Handle>,
}

impl OfflineInstance {
    /// Calls `call` with the `Cluster` that a service gets for this entry.
    pub(crate) fn with_cluster<T>(
        &mut self,
        entry: &Entry,
        call: impl FnOnce(&mut Instance, &mut Cluster<'_>) -> T,
    ) -> T {
        let Conditions { role, member_id, .. } = self.conditions;
        self.with_context(entry, &Event { role, member_id, ..entry.context }, call)
    }

    fn with_context<T>(
        &mut self,
        entry: &Entry,
        context: &Event,
        call: impl FnOnce(&mut Instance, &mut Cluster<'_>) -> T,
    ) -> T {
        let (mut requests, mut failure) = (Requests::default(), None);
        requests.set_longest_message(entry.longest_message);
        let error = self.conditions.send_error;
        let mut egress = DiscardingEgress { entry, error, claimed: Vec::new() };
        let cluster =
            Cluster::new(context, &mut requests, &mut egress, &mut self.gauges, &mut failure);
        let (timeline, format) = &entry.past;
        let cluster = cluster_service::library::with_past(cluster, timeline.as_ref(), *format);
        call(&mut self.instance, &mut cluster.with_aeron(self.aeron.as_ref()))
    }

    /// Restores the records and starts the service, as a container does at `entry`.
    fn start(&mut self, entry: &Entry, records: &Records) -> Result<(), Problem> {
        let context = Event { role: Role::Follower, member_id: -1, ..entry.context };
        self.with_context(entry, &context, |instance, cluster| {
            records.iter().try_for_each(|record| instance.on_snapshot(cluster, record))?;
            instance.call("on_start", cluster, |service, cluster| service.on_start(cluster))
        })?;
        if self.conditions.role != Role::Leader {
            return Ok(());
        }
        self.with_cluster(entry, |instance, cluster| {
            instance.call("on_role_change", cluster, |it, to| it.on_role_change(to, Role::Leader))
        })
    }
}

/// Creates offline instances, and compares observations.
pub(crate) struct Comparer {
    setup: Arc<Setup>,
    /// An instance that never executes events. It only turns payloads into text for reports.
    formatter: Instance,
    /// The Aeron client of one member. Offline instances get it, because a service may rely on
    /// `Cluster::aeron`.
    pub(crate) aeron: Option<Handle>,
    /// Whether the service writes different snapshots for one state. They are then not compared.
    pub(crate) has_unstable_snapshots: bool,
}

impl Comparer {
    pub(crate) fn new(setup: &Arc<Setup>) -> Self {
        let (setup, formatter) = (Arc::clone(setup), Instance::new(setup));
        Self { setup, formatter, aeron: None, has_unstable_snapshots: false }
    }

    pub(crate) fn formatter(&self) -> &dyn ClusteredService {
        self.formatter.service()
    }

    /// Starts an instance with an empty log. `first` is the first entry that it will get.
    pub(crate) fn start(
        &self,
        conditions: Conditions,
        first: &Entry,
    ) -> Result<OfflineInstance, Problem> {
        let context =
            Event { time: 0, position: Position(0), leadership_term_id: -1, ..first.context };
        let before = Entry { context, sessions: Vec::new(), channels: Vec::new(), ..first.clone() };
        self.restore(conditions, &before, &Vec::new())
    }

    /// Starts an instance from a snapshot that was taken after `entry`.
    pub(crate) fn restore(
        &self,
        conditions: Conditions,
        entry: &Entry,
        records: &Records,
    ) -> Result<OfflineInstance, Problem> {
        let (instance, aeron) = (Instance::new(&self.setup), self.aeron.clone());
        let mut offline =
            OfflineInstance { instance, conditions, gauges: Gauges::default(), aeron };
        offline.start(entry, records)?;
        Ok(offline)
    }

    /// How two instances differ after `entry`: lines about the first, and lines about the second.
    /// `None` if they agree.
    pub(crate) fn difference(
        &mut self,
        entry: &Entry,
        one: &Observation,
        two: &Observation,
    ) -> Option<[Vec<String>; 2]> {
        if !has_same_outputs(one, two) {
            let pairs = one.outputs.iter().zip(&two.outputs);
            let common = pairs.take_while(|(one, two)| one == two).count();
            return Some([one, two].map(|it| output_lines(&it.outputs, common, self.formatter())));
        }
        let (first, second) = (one.state.as_ref()?, two.state.as_ref()?);
        let is_same = first.equals(second)
            || matches!((first, second), (State::Snapshot(a), State::Snapshot(b))
                if self.may_be_same_state(entry, [a, b], one.is_restored || two.is_restored));
        let service = self.formatter();
        if !is_same {
            return Some([
                first.lines_not_in(second, service),
                second.lines_not_in(first, service),
            ]);
        }
        if let Some(index) = one.answers.iter().zip(&two.answers).position(|(a, b)| a != b) {
            let query = Payload::Query(&entry.queries[index].message).text(service);
            let answers = [one, two].map(|it| Payload::Answer(&it.answers[index]).text(service));
            return Some(answers.map(|it| vec![format!("then answers the query {query}: {it}")]));
        }
        let hashes = [one.hash?, two.hash?];
        (hashes[0] != hashes[1])
            .then(|| hashes.map(|it| vec![format!("has the state hash {it:x}")]))
    }

    /// Whether two different snapshots may stand for one state. A correct service may write a hash
    /// map in its iteration order, or add a note that it ignores when it restores the snapshot.
    fn may_be_same_state(&mut self, entry: &Entry, pair: [&Records; 2], is_restored: bool) -> bool {
        // Even with a fixed hasher, the order of a map depends on the order of its insertions. So a
        // restored instance may write the same bytes in another order.
        if self.has_unstable_snapshots
            || (is_restored && state::has_same_byte_counts(pair[0], pair[1]))
        {
            return true;
        }
        let [Some(one), Some(two)] = pair.map(|records| self.rewrite(entry, records)) else {
            return false;
        };
        let is_unstable = |records, first: &Records| {
            let mut rewritten = (0..REWRITE_COUNT).filter_map(|_| self.rewrite(entry, records));
            rewritten.any(|again| !state::has_same_records(first, &again))
        };
        self.has_unstable_snapshots = is_unstable(pair[0], &one) || is_unstable(pair[1], &two);
        self.has_unstable_snapshots || state::has_same_records(&one, &two)
    }

    /// Restores a snapshot, and lets the new instance write it again.
    fn rewrite(&self, entry: &Entry, records: &Records) -> Option<Records> {
        let mut offline = self.restore(Conditions::LEADER, entry, records).ok()?;
        offline.with_cluster(entry, Instance::snapshot).ok()
    }
}

/// Timers and service messages must be equal. Outputs that concern clients must be equal too, with
/// two exceptions. A follower may leave them out. And a service may react to a message that could
/// not be sent, for example by closing the session.
fn has_same_outputs(one: &Observation, two: &Observation) -> bool {
    if one.outputs == two.outputs {
        return true;
    }
    let concerns_client = |it: &&Output| matches!(it, Output::Send(..) | Output::CloseSession(_));
    let [(to_clients_one, others_one), (to_clients_two, others_two)]: [(Vec<_>, Vec<_>); 2] =
        [one, two].map(|it| it.outputs.iter().partition(concerns_client));
    let is_subsequence = |part: &[&Output], whole: &[&Output]| {
        let mut rest = whole.iter();
        part.iter().all(|output| rest.any(|other| other == output))
    };
    others_one == others_two
        && (to_clients_one == to_clients_two
            || one.send_error.or(two.send_error).is_some()
            || (!one.is_leader && is_subsequence(&to_clients_one, &to_clients_two))
            || (!two.is_leader && is_subsequence(&to_clients_two, &to_clients_one)))
}

/// Lines for the first few outputs from the index `from` on.
pub(crate) fn output_lines(
    outputs: &[Output],
    from: usize,
    service: &dyn ClusteredService,
) -> Vec<String> {
    let lines: Vec<_> = outputs.iter().skip(from).take(4).map(|it| it.text(service)).collect();
    match (lines.is_empty(), from) {
        (true, 0) => vec!["does nothing".to_string()],
        (true, _) => vec!["does nothing more".to_string()],
        (false, _) => lines,
    }
}

/// An egress that has the sessions of an entry, and drops the messages to them.
struct DiscardingEgress<'a> {
    entry: &'a Entry,
    error: Option<SendError>,
    claimed: Vec<(ClusterSessionId, Vec<u8>)>,
}

impl Egress for DiscardingEgress<'_> {
    fn send(&mut self, session: ClusterSessionId, _: &[&[u8]]) -> Result<(), SendError> {
        self.principal(session).ok_or(SendError::UnknownSession(session))?;
        self.error.map_or(Ok(()), Err)
    }

    fn try_claim(
        &mut self,
        session: ClusterSessionId,
        length: usize,
    ) -> Result<MessageClaim<'_>, SendError> {
        self.send(session, &[])?;
        Ok(MessageClaim::in_list(&mut self.claimed, session, length))
    }

    fn sessions(&self) -> &[ClusterSessionId] {
        &self.entry.sessions
    }

    /// The simulated nodes authenticate no clients, so every principal is empty.
    fn principal(&self, session: ClusterSessionId) -> Option<&[u8]> {
        self.entry.sessions.contains(&session).then_some(&[])
    }

    fn response_channel(&self, session: ClusterSessionId) -> Option<(&str, StreamId)> {
        let (channel, stream) =
            &self.entry.channels[self.sessions().binary_search(&session).ok()?];
        Some((channel, *stream))
    }
}
