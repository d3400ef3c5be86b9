//! The trait that users implement: a state machine whose input is the log.

use runtime::{Now, Work};
use wire::cluster::rules::Signal;
use wire::cluster::{CloseReason, Role};
use wire::position::{Position, SessionId};

use crate::interface::cluster::Cluster;
use crate::interface::query::{Query, QueryError};
use crate::interface::trace::Payload;
use crate::snapshot::{SnapshotWriter, Step};

/// Id of a client's session with the cluster: 1 or higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterSessionId(pub i64);

/// Id of a timer, chosen by the service that sets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerId(pub i64);

/// A leadership term that begins: see [`ClusteredService::on_new_leadership_term`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeadershipTerm {
    /// Id of the term. Each term has a higher id than the one before.
    pub id: i64,
    /// Log position at which the term begins: just before its first event.
    pub base_position: Position,
    /// Member id of the leader.
    pub leader_member_id: i32,
    /// Session id of the leader's log publication.
    pub log_session_id: SessionId,
    /// Version of the leader's application, as major * 65536 + minor * 256 + patch.
    pub app_version: i32,
}

/// A replicated state machine.
///
/// All members handle the same events of the log in the same order, so that the state stays equal
/// on all members. The state must not depend on anything else. For example, it must not depend on
/// random numbers, the iteration order of a hash map, files, [`Cluster::role`], the result of
/// [`Cluster::send`], or any clock except [`Cluster::time`].
///
/// On each member a [`Container`](crate::Container) calls the methods, which must not block. A
/// service that cannot continue calls [`Cluster::fail`]. A panic has the same effect, except in
/// `query`, and in [`ClusteredService::take_snapshot`], after which the service starts again.
pub trait ClusteredService: Send {
    /// Restores one message of the snapshot from which this member starts. The container passes the
    /// messages in the order in which they were written, until the service calls [`Cluster::fail`].
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]);

    /// Called once, before the first event of the log. If the member starts from a snapshot, the
    /// container restores the snapshot before this call.
    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        let _ = cluster;
    }

    /// A client's session opened.
    fn on_session_open(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId) {
        let _ = (cluster, session);
    }

    /// A message from the client whose session is `session`. If `session` is `None`, a service of
    /// this cluster sent the message with [`Cluster::offer`].
    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    );

    /// Whether clients may put several numbered messages into one entry of the log, which then
    /// carries about twice as many short ones. The service still gets each message by itself, with
    /// a position of its own. The result must never change, unless a snapshot follows the last
    /// batch: see docs/bytes/deduplication.md, "Batches".
    fn accepts_batches(&self) -> bool {
        false
    }

    /// Whether the service admits its messages with
    /// [`Deduplication::admit_from`](crate::Deduplication::admit_from). Only then does a gateway
    /// name its callers and accept idempotency keys.
    fn accepts_callers(&self) -> bool {
        false
    }

    /// Whether this principal may read the events of [`Cluster::emit`]. By default all may.
    fn may_read_feed(&self, principal: &[u8]) -> bool {
        let _ = principal;
        true
    }

    /// Answers a query: a read that does not go through the log (docs/bytes/queries.md). Append
    /// the answer to `answer`. It may be as long as the answer to a numbered message.
    ///
    /// Only the member that the client asked calls this method, between events of the log or steps
    /// of a snapshot. By then the service has executed everything that was committed when the query
    /// was sent. A query may be repeated, and must not change the state. A panic here only refuses
    /// the query.
    ///
    /// # Errors
    /// By default the service answers no queries.
    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        let _ = (query, answer);
        Err(QueryError::Unsupported)
    }

    /// A client's session closed.
    fn on_session_close(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        reason: CloseReason,
    ) {
        let _ = (cluster, session, reason);
    }

    /// A timer has expired. To repeat the timer, set it again.
    fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        let _ = (cluster, timer);
    }

    /// A new leadership term has begun. This is an event of the log, so it is equal on all members,
    /// and [`Cluster::time`] and [`Cluster::position`] are those of the event.
    fn on_new_leadership_term(&mut self, cluster: &mut Cluster<'_>, term: &LeadershipTerm) {
        let _ = (cluster, term);
    }

    /// Called in each duty cycle, between events of the log. Use it for work that does not belong
    /// to the replicated state, such as publishing prices on a stream of the service or polling a
    /// subscription. [`Cluster::aeron`] adds such streams.
    ///
    /// Returns how much was done, and when the next call is due. Without a deadline, the thread may
    /// sleep for up to 50 ms after a duty cycle without work. The following example sends a
    /// heartbeat each second:
    ///
    /// ```
    /// use coracle_cluster_service::Cluster;
    /// use runtime::{Nanos, Now, Work};
    ///
    /// # struct Prices { publication: client::Publication, next_heartbeat: Nanos }
    /// # impl Prices {
    /// fn do_background_work(&mut self, _: &mut Cluster<'_>, now: Now) -> Work {
    ///     if now.mono < self.next_heartbeat {
    ///         return Work::NONE.due(self.next_heartbeat);
    ///     }
    ///     self.next_heartbeat = now.mono + Nanos::from_secs(1);
    ///     let _ = self.publication.offer(b"heartbeat");
    ///     Work::done(1).due(self.next_heartbeat)
    /// }
    /// # }
    /// ```
    ///
    /// The members call this method at different times, so it must not change the replicated state.
    /// The service fails if it changes timers, closes sessions or offers messages to the cluster
    /// here. It may send messages to clients.
    fn do_background_work(&mut self, cluster: &mut Cluster<'_>, now: Now) -> Work {
        let _ = (cluster, now);
        Work::NONE
    }

    /// Writes the next part of the state into a snapshot. The container calls this method at most
    /// once in each duty cycle, until the method returns [`Step::Done`]. Until then the container
    /// reads no log, so that the whole snapshot belongs to one log position.
    ///
    /// [`SnapshotWriter::last`] returns the message after which to continue, or `None` at the start
    /// of a snapshot. A service that keeps its own cursor must reset it when it returns
    /// [`Step::Done`]. If the snapshot fails, the container drops the remaining messages, but still
    /// calls the service until it returns [`Step::Done`], unless the service implements
    /// [`abandon_snapshot`](Self::abandon_snapshot).
    ///
    /// The messages stay in memory until they are sent to the archive, which happens only between
    /// calls. So write until [`SnapshotWriter::is_full`] is true, then return [`Step::More`].
    ///
    /// Change nothing here except the cursor. Do not set timers, close sessions or offer messages.
    /// If the service panics here, the snapshot fails, and a [new instance](Self::new_instance)
    /// builds the state again from the last snapshot and the log. To fail only the snapshot, call
    /// [`SnapshotWriter::fail`].
    fn take_snapshot(&mut self, cluster: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>)
    -> Step;

    /// The unfinished snapshot has failed or was cancelled. Return true if the next call of
    /// `take_snapshot` begins a new one: the service has no cursor, or resets it here. With false,
    /// the service has to write the rest first, and its member cannot lead meanwhile.
    fn abandon_snapshot(&mut self) -> bool {
        false
    }

    /// A hash of the replicated state, which the members compare: see docs/bytes/state-hash.md
    /// and [`StateHasher`](crate::StateHasher). With `None`, nothing is compared.
    ///
    /// The container calls this method about once a second under load, after the last event of a
    /// burst, and for each batch of events while the members run different builds. Clients wait
    /// meanwhile, so a service with a large state should update a stored hash with each change,
    /// instead of computing it here.
    fn state_hash(&self) -> Option<u64> {
        None
    }

    /// Names this build of the service, for example by its commit. Members whose builds have the
    /// same name must compute the same states: answers do not wait until they have compared them.
    ///
    /// With `None`, each executable is a build of its own. Give a name if the members run different
    /// executables of the same source, such as those for two kinds of processor.
    fn build_name(&self) -> Option<&str> {
        None
    }

    /// This member has become leader or follower. This is not an event of the log, so the state
    /// must not depend on it.
    fn on_role_change(&mut self, cluster: &mut Cluster<'_>, role: Role) {
        let _ = (cluster, role);
    }

    /// Returns a service of the same kind in its initial state, like this one before its start.
    ///
    /// If the log of a running member ends before the leader's log begins, the member fetches a
    /// snapshot from another member (docs/operating/join.md). Its services must then start
    /// again from that snapshot: the container terminates this service, and continues with the
    /// returned one. The same follows a panic in `take_snapshot`.
    ///
    /// With the default, `None`, the container ends with [`Halt::RestartNeeded`]. A program
    /// whose `main` is `run_service` or `run_service_container` then restarts itself. Other
    /// programs have to launch the node or the container again.
    ///
    /// [`Halt::RestartNeeded`]: runtime::Halt::RestartNeeded
    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        None
    }

    /// Called once before the container ends: when the cluster is shut down or aborted, when this
    /// node is stopped, or when another part of the node has ended. Also called before a
    /// [new instance](ClusteredService::new_instance) replaces this service. Not called if this
    /// service has not started or has failed, or if the process is killed.
    fn on_terminate(&mut self, cluster: &mut Cluster<'_>) {
        let _ = cluster;
    }

    /// Describes a message or a snapshot record in one line, for the reports of the test kit and of
    /// `coracle replay`. Nodes never call this method. The result must not depend on the state.
    ///
    /// With `None`, reports show the bytes as text or as hexadecimal digits.
    fn describe(&self, payload: Payload<'_>) -> Option<String> {
        let _ = payload;
        None
    }

    /// An entry of the log about the versions, skips or limits of a typed service. Only `Typed`
    /// overrides this.
    fn on_signal(&mut self, cluster: &mut Cluster<'_>, signal: Signal) {
        // For any other service, the same bytes are a timer of its own.
        self.on_timer(cluster, TimerId(signal.id()));
    }

    /// What the container needs of a typed service. Only `Typed` overrides this.
    fn as_managed(&mut self) -> Option<&mut dyn crate::interface::managed::Managed> {
        None
    }
}
