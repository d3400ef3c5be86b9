//! The services of this member: their acknowledgements, and the messages that they offer to the
//! cluster.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use wire::cluster::service::LOG_NOT_JOINED;
use wire::position::Position;

use crate::id::{ClusterSessionId, ServiceId};

/// An action that every service has to acknowledge once. This member continues when all have done
/// so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Barrier {
    Start,
    Join,
    Snapshot,
    Termination,
}

#[derive(Clone, Copy, Debug)]
struct ExpectedAck {
    ack_id: i64,
    position: Position,
    barrier: Barrier,
    /// Whether this action is an obsolete request to join the log. Its acknowledgements are still
    /// consumed before the next join.
    is_abandoned: bool,
}

/// An acknowledgement. See [`ServiceInput::Ack`](crate::ServiceInput::Ack) for `relevant_id`.
#[derive(Clone, Copy, Debug)]
struct Ack {
    ack_id: i64,
    position: Position,
    relevant_id: i64,
}

/// An unexpected acknowledgement: its service is unknown, its id or position is not the expected
/// one, or the service is too far ahead of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnexpectedAck;

/// A service has offered too many messages that are not committed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TooManyPending;

/// Maximum number of acknowledgements of one service that wait for those of the other services.
const ACKS_MAX: usize = 64;

/// All services of this member.
#[derive(Clone, Debug)]
pub(crate) struct Services {
    next_ack_id: i64,
    /// The actions that not all services have acknowledged, oldest first.
    expected: VecDeque<ExpectedAck>,
    /// Whether all services have acknowledged the last join.
    is_joined: bool,
    /// Whether a service has given up the last join.
    has_missed_log: bool,
    /// The position of the last action that all services have acknowledged.
    acknowledged_position: Position,
    /// For each service, the acknowledgements that wait for those of the other services.
    acks: Vec<VecDeque<Ack>>,
    pub(crate) pending: Vec<PendingMessages>,
}

impl Services {
    pub(crate) fn new(count: usize, pending_bytes_max: usize) -> Self {
        let pending = |index| PendingMessages::new(index, pending_bytes_max);
        Self {
            next_ack_id: 0,
            expected: VecDeque::new(),
            is_joined: false,
            has_missed_log: false,
            acknowledged_position: Position(0),
            acks: (0..count).map(|_| VecDeque::new()).collect(),
            pending: (0..count).map(pending).collect(),
        }
    }

    /// Expects every service to acknowledge this action next, at this position.
    pub(crate) fn expect(&mut self, barrier: Barrier, position: Position) {
        let expected =
            ExpectedAck { ack_id: self.next_ack_id, position, barrier, is_abandoned: false };
        self.next_ack_id += 1;
        self.expected.push_back(expected);
        self.is_joined &= barrier != Barrier::Join;
    }

    /// Whether all services have joined the log that is being read or written.
    pub(crate) fn is_joined(&self) -> bool {
        self.is_joined
    }

    /// Returns true once after a service has given up joining the present log, whose image has
    /// ended while the service was busy. The module must not read that log without the service.
    pub(crate) fn take_missed_log(&mut self) -> bool {
        core::mem::take(&mut self.has_missed_log)
    }

    /// Whether no acknowledgement is outstanding. Only then may a join be sent.
    pub(crate) fn is_idle(&self) -> bool {
        self.expected.is_empty()
    }

    pub(crate) fn awaits(&self, barrier: Barrier) -> bool {
        self.expected.front().is_some_and(|it| it.barrier == barrier)
    }

    pub(crate) const fn acknowledged_position(&self) -> Position {
        self.acknowledged_position
    }

    /// How many actions all services have acknowledged, and how many they could have if they
    /// may read the log up to `position`.
    pub(crate) fn action_counts(&self, position: Position) -> (i64, i64) {
        let id = |action: Option<&ExpectedAck>| action.map_or(self.next_ack_id, |it| it.ack_id);
        (id(self.expected.front()), id(self.expected.iter().find(|it| it.position > position)))
    }

    /// Marks the last join as obsolete. If `was_sent`, the services will still acknowledge it.
    pub(crate) fn abandon_join(&mut self, was_sent: bool) {
        self.is_joined = false;
        let Some(last) = self.expected.back_mut() else { return };
        if last.barrier != Barrier::Join || last.is_abandoned {
            return;
        }
        if was_sent {
            last.is_abandoned = true;
        } else {
            self.retract(Barrier::Join);
        }
    }

    /// Stops waiting for the last expected action if it is `barrier`, because the services will
    /// never receive it. Its ack id is then used for the next action.
    pub(crate) fn retract(&mut self, barrier: Barrier) {
        if self.expected.back().is_some_and(|last| last.barrier == barrier && !last.is_abandoned) {
            self.expected.pop_back();
            self.next_ack_id -= 1;
        }
    }

    pub(crate) fn on_ack(
        &mut self,
        service: ServiceId,
        ack_id: i64,
        position: Position,
        relevant_id: i64,
    ) -> Result<(), UnexpectedAck> {
        let queue = usize::try_from(service.0)
            .ok()
            .and_then(|index| self.acks.get_mut(index))
            .filter(|queue| queue.len() < ACKS_MAX)
            .ok_or(UnexpectedAck)?;
        queue.push_back(Ack { ack_id, position, relevant_id });
        Ok(())
    }

    /// Removes and returns the oldest expected action once every service has acknowledged it, with
    /// its position and the relevant ids of the services. Returns `None` until then. Skips
    /// abandoned joins.
    pub(crate) fn poll_barrier(
        &mut self,
    ) -> Result<Option<(Barrier, Position, Vec<i64>)>, UnexpectedAck> {
        while let Some(&expected) = self.expected.front() {
            if self.acks.iter().any(VecDeque::is_empty) {
                return Ok(None);
            }
            let heads: Vec<Ack> = self.acks.iter_mut().filter_map(VecDeque::pop_front).collect();
            self.expected.pop_front();
            // The position of an abandoned join does not matter any more.
            let is_expected = |ack: &Ack| {
                ack.ack_id == expected.ack_id
                    && (ack.position == expected.position || expected.is_abandoned)
            };
            if !heads.iter().all(is_expected) {
                return Err(UnexpectedAck);
            }
            if !expected.is_abandoned {
                if expected.barrier == Barrier::Join {
                    self.has_missed_log = heads.iter().any(|it| it.relevant_id == LOG_NOT_JOINED);
                    self.is_joined = !self.has_missed_log;
                }
                self.acknowledged_position = expected.position;
                let relevant_ids = heads.iter().map(|ack| ack.relevant_id).collect();
                return Ok(Some((expected.barrier, expected.position, relevant_ids)));
            }
        }
        Ok(None)
    }

    pub(crate) fn pending_of(&mut self, service: ServiceId) -> Option<&mut PendingMessages> {
        usize::try_from(service.0).ok().and_then(|index| self.pending.get_mut(index))
    }

    /// A service message was read in the log. Its id contains the id of the service: see
    /// [`PendingMessages`].
    pub(crate) fn on_log_message(&mut self, id: ClusterSessionId) {
        let service = ServiceId(((id.0 >> 56) & 0x7F) as i32);
        if let Some(pending) = self.pending_of(service) {
            pending.on_log_message(id);
        }
    }

    /// Called when only the last fragments of a message, which ends at `position`, were read in the
    /// log. This member had appended the message as the leader: see
    /// [`crate::Consensus::read_rest`].
    pub(crate) fn on_remaining_fragments(&mut self, position: Position) {
        for pending in &mut self.pending {
            if let Some((_, id)) = pending.first_uncommitted.take_if(|(end, _)| *end == position) {
                pending.on_log_message(id);
            }
        }
    }
}

/// A service message that is not committed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pending {
    pub(crate) id: ClusterSessionId,
    pub(crate) payload: Box<[u8]>,
    /// Where the message ends in the log, once this member has appended it as the leader.
    appended: Option<Position>,
}

/// Messages offered by one service, until they are committed.
///
/// The id of a message is `-2^63 | service << 56 | n`, where n counts the messages of the service
/// from 1. So a message has the same id on all members.
#[derive(Clone, Debug)]
pub(crate) struct PendingMessages {
    /// The id of the next message that the service offers.
    pub(crate) next_id: i64,
    /// The highest id that was committed or read in the log.
    pub(crate) log_id: i64,
    queue: VecDeque<Pending>,
    bytes: usize,
    bytes_max: usize,
    /// The end position and id of the first message that was uncommitted when this member lost the
    /// leadership. If only some of its fragments were committed, the next leader's log may contain
    /// the remaining ones.
    first_uncommitted: Option<(Position, ClusterSessionId)>,
}

impl PendingMessages {
    fn new(service: usize, bytes_max: usize) -> Self {
        let log_id = i64::MIN | ((service as i64) << 56);
        let queue = VecDeque::new();
        Self { next_id: log_id + 1, log_id, queue, bytes: 0, bytes_max, first_uncommitted: None }
    }

    /// Stores a message that the service offered, unless the log already has it: the leader may
    /// append a message before the service of this member offers it.
    pub(crate) fn offer(&mut self, payload: &[u8]) -> Result<(), TooManyPending> {
        if self.bytes + payload.len() > self.bytes_max {
            return Err(TooManyPending);
        }
        let id = self.next_id;
        self.next_id += 1;
        if id > self.log_id {
            self.bytes += payload.len();
            let id = ClusterSessionId(id);
            self.queue.push_back(Pending { id, payload: payload.into(), appended: None });
        }
        Ok(())
    }

    /// The first message that is not yet in the log.
    pub(crate) fn next_to_append(&self) -> Option<&Pending> {
        let index = self.queue.partition_point(|pending| pending.appended.is_some());
        self.queue.get(index)
    }

    /// Called when this member has appended the message that [`Self::next_to_append`] returned. The
    /// message ends at `position`.
    pub(crate) fn appended(&mut self, position: Position) {
        let index = self.queue.partition_point(|pending| pending.appended.is_some());
        if let Some(pending) = self.queue.get_mut(index) {
            pending.appended = Some(position);
        }
    }

    pub(crate) fn on_commit(&mut self, position: Position) {
        while self.queue.front().and_then(|front| front.appended).is_some_and(|at| at <= position) {
            self.pop();
        }
    }

    fn on_log_message(&mut self, id: ClusterSessionId) {
        self.log_id = self.log_id.max(id.0);
        while self.queue.front().is_some_and(|front| front.id <= id) {
            self.pop();
        }
    }

    fn pop(&mut self) {
        if let Some(front) = self.queue.pop_front() {
            self.log_id = self.log_id.max(front.id.0);
            self.bytes -= front.payload.len();
        }
    }

    /// Called when an election begins: from then on no message counts as appended.
    pub(crate) fn roll_back(&mut self) {
        if let Some(Pending { id, appended: Some(end), .. }) = self.queue.front() {
            self.first_uncommitted = Some((*end, *id));
        }
        for pending in &mut self.queue {
            pending.appended = None;
        }
    }

    /// Bytes of the payloads that are kept.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.queue.iter()
    }

    /// Restores the ids from a snapshot. [`Self::restore_message`] then restores its messages.
    ///
    /// After all messages are restored, `next_id` must equal `saved_next_id`. Each restored message
    /// raises `next_id` by one, so the start value of `next_id` depends on the snapshot:
    ///
    /// - With messages, `next_id` starts at `log_id + 1`, the id of the first message.
    /// - Without messages, `next_id` starts at `saved_next_id`, which is then at most `log_id + 1`.
    pub(crate) fn restore(&mut self, saved_next_id: i64, log_id: i64) {
        self.queue.clear();
        self.bytes = 0;
        self.log_id = log_id;
        self.next_id = log_id.saturating_add(1).min(saved_next_id);
    }

    /// Restores one message of a snapshot. Returns false if its id is not the next one, or if there
    /// are too many messages.
    pub(crate) fn restore_message(&mut self, id: ClusterSessionId, payload: &[u8]) -> bool {
        self.next_id == id.0 && self.offer(payload).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_services() -> Services {
        Services::new(2, 1_000)
    }

    fn ack(services: &mut Services, service: i32, id: i64, position: i64) {
        services.on_ack(ServiceId(service), id, Position(position), 7).unwrap();
    }

    #[test]
    fn a_barrier_ends_when_every_service_acknowledged_its_id_and_position() {
        let mut services = two_services();
        services.expect(Barrier::Start, Position(0));
        ack(&mut services, 0, 0, 0);
        assert_eq!(services.poll_barrier(), Ok(None));
        ack(&mut services, 1, 0, 0);
        let completed = services.poll_barrier().unwrap();
        assert_eq!(completed, Some((Barrier::Start, Position(0), alloc::vec![7, 7])));
        services.expect(Barrier::Join, Position(64));
        ack(&mut services, 0, 1, 64);
        ack(&mut services, 1, 1, 32);
        assert_eq!(services.poll_barrier(), Err(UnexpectedAck));
    }

    #[test]
    fn a_log_that_one_service_has_missed_is_not_joined() {
        let mut services = two_services();
        services.expect(Barrier::Join, Position(64));
        ack(&mut services, 0, 0, 64);
        services.on_ack(ServiceId(1), 0, Position(64), LOG_NOT_JOINED).unwrap();
        services.poll_barrier().unwrap();
        assert!(services.is_idle() && !services.is_joined());
        assert_eq!([services.take_missed_log(), services.take_missed_log()], [true, false]);
    }

    #[test]
    fn acks_of_an_abandoned_join_are_consumed_before_the_next() {
        let mut services = two_services();
        services.expect(Barrier::Join, Position(64));
        services.abandon_join(true);
        assert!(!services.is_idle());
        ack(&mut services, 0, 0, 64);
        ack(&mut services, 1, 0, 64);
        assert_eq!(services.poll_barrier(), Ok(None));
        assert!(services.is_idle());
        services.expect(Barrier::Join, Position(64));
        services.abandon_join(false);
        services.expect(Barrier::Join, Position(96));
        ack(&mut services, 0, 1, 96);
        ack(&mut services, 1, 1, 96);
        assert!(matches!(services.poll_barrier(), Ok(Some((Barrier::Join, Position(96), _)))));
    }

    #[test]
    fn a_message_that_the_log_has_already_is_not_appended_again() {
        let mut services = two_services();
        let base = i64::MIN | (1 << 56);
        services.on_log_message(ClusterSessionId(base + 2));
        let pending = services.pending_of(ServiceId(1)).unwrap();
        pending.offer(b"a").unwrap();
        pending.offer(b"b").unwrap();
        assert_eq!(pending.next_to_append(), None);
        pending.offer(b"c").unwrap();
        assert_eq!(pending.next_to_append().unwrap().id, ClusterSessionId(base + 3));
    }

    #[test]
    fn uncommitted_messages_are_appended_again_after_leadership_is_lost() {
        let mut services = two_services();
        let pending = services.pending_of(ServiceId(0)).unwrap();
        pending.offer(b"a").unwrap();
        pending.offer(b"b").unwrap();
        pending.appended(Position(64));
        pending.appended(Position(96));
        pending.on_commit(Position(64));
        pending.roll_back();
        assert_eq!(&*pending.next_to_append().unwrap().payload, b"b");
        assert_eq!(pending.log_id, i64::MIN + 1);
    }

    #[test]
    fn a_message_whose_last_fragments_the_next_leader_commits_is_not_appended_again() {
        let mut services = two_services();
        for (service, end) in [(0, 4_000), (1, 8_000)] {
            let pending = services.pending_of(ServiceId(service)).unwrap();
            pending.offer(b"long").unwrap();
            pending.appended(Position(end));
            pending.on_commit(Position(2_000));
            pending.roll_back();
        }
        services.on_remaining_fragments(Position(4_000));
        assert_eq!(services.pending[0].next_to_append(), None);
        assert_eq!(&*services.pending[1].next_to_append().unwrap().payload, b"long");
    }
}
