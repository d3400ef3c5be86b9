//! [`Gate`]: what the markers and fingerprints of the log mean for one service. It does no I/O.

use wire::cluster::fingerprint::{
    Failed, Fingerprint, Marker, Receipt, SnapshotFingerprint, StateVote,
};
use wire::cluster::rules::{FORMAT, revision_of};
use wire::position::Position;

/// What a service has computed up to a position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// `None` if the service has no state hash.
    pub hash: Option<i64>,
    /// Those of a typed service; else 0.
    pub rules: i32,
    /// The number of the newest event of its feed.
    pub event_count: i64,
}

/// The service has come to another state than the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Difference {
    /// Up to here the states were the same.
    pub since: Position,
    /// Here they differ.
    pub position: Position,
    /// The recorded hash, and the own one.
    pub hashes: (i64, i64),
    /// The recorded rules and the own ones, if they differ.
    pub rules: Option<(i32, i32)>,
}

/// Follows the log. All but the own build, and what it has computed, is the same on all members.
///
/// The gate is *open* while the output of this service may leave at once. Otherwise output waits
/// until a fingerprint *confirms* the event that has caused it.
#[derive(Clone, Debug, Default, Hash)]
pub struct Gate {
    build: i64,
    has_hash: bool,
    is_standby: bool,
    has_snapshot: bool,
    /// 0 while the log has no markers.
    format: i32,
    /// These two are kept for the consensus module, which reads no markers.
    keep_snapshots: i32,
    waited_s: i32,
    service_count: i32,
    /// The build for which the gate is open; 0 for none.
    released_build: i64,
    /// The build that may have answered commands before the last marker which are not confirmed.
    answered_by: i64,
    /// Where the last command or timer ends, and the last of the other events.
    last_command: Position,
    last_other: Position,
    marker: Option<(Position, State)>,
    precedes_shutdown: bool,
    /// The last marker that has its fingerprint, or the snapshot.
    confirmed: (Position, i64),
    released_event_count: i64,
    /// Set from the beginning of a term until its first marker.
    awaits_marker: bool,
    /// What another build has left on this member, until the log has reached it.
    receipt: Option<Receipt>,
    /// The build of a receipt that the log has reached, and how the state differed there.
    receipt_build: i64,
    refuted: Option<Difference>,
    /// The positions of the handlers that have failed here and are not confirmed, ascending.
    failures: Vec<i64>,
    last_failed_entry: Position,
    /// The last build for which the gate was open.
    last_build: i64,
}

impl Gate {
    /// `receipt` is what the last program has left on this member.
    #[must_use]
    pub fn new(build: i64, receipt: Option<Receipt>) -> Self {
        Self { build, receipt: receipt.filter(|it| it.build != build), ..Self::default() }
    }

    /// The service starts at `position`, from a snapshot unless that is `None`.
    pub fn on_start(&mut self, position: Option<Position>, state: State) {
        (self.has_hash, self.has_snapshot) = (state.hash.is_some(), position.is_some());
        self.confirmed = (position.unwrap_or_default(), state.hash.unwrap_or(0));
        self.released_event_count = state.event_count;
        if let Some(receipt) = self.receipt.take_if(|it| it.log_position <= self.confirmed.0.0) {
            self.receipt_build = receipt.build;
        }
    }

    /// The gate of a standby never opens, because no member waits for its vote.
    pub(crate) const fn set_standby(&mut self, is_standby: bool) {
        self.is_standby = is_standby;
    }

    /// Whether the log has markers.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        self.format > 0
    }

    /// The format in force; 0 without markers.
    pub(crate) const fn format(&self) -> u32 {
        self.format.cast_unsigned()
    }

    /// Whether output leaves at once.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        let is_released = self.released_build == self.build && !self.is_standby;
        !self.is_active() || !self.has_hash || is_released && self.failures.is_empty()
    }

    /// Whether more than [`Self::on_command`] has to precede the next event.
    #[must_use]
    pub(crate) const fn needs_attention(&self) -> bool {
        !self.is_open() || self.awaits_marker || self.receipt.is_some()
    }

    /// Where the last event ends that may have changed the state.
    #[must_use]
    pub(crate) fn last_event(&self) -> Position {
        self.last_command.max(self.last_other)
    }

    /// Whether output may leave that has seen the state after the event at `position`.
    #[must_use]
    pub fn releases(&self, position: Position) -> bool {
        self.is_open() || position <= self.confirmed.0
    }

    /// Up to which number the events of the feed may leave, and may be written to its files.
    #[must_use]
    pub(crate) const fn released_event_count(&self) -> i64 {
        if self.is_open() { i64::MAX } else { self.released_event_count }
    }

    /// Whether a snapshot may be taken now. It may be copied to all members, and replace the log.
    #[must_use]
    pub(crate) fn allows_snapshot(&self) -> bool {
        !self.is_active() || !self.has_hash || self.last_event() <= self.confirmed.0
    }

    /// A message or a timer.
    #[inline]
    pub const fn on_command(&mut self, position: Position) {
        self.last_command = position;
    }

    /// The handler at `position` has panicked, and was undone. Other members may have executed it,
    /// so the gate closes. `event_count` is that before the handler. Returns whether this is the
    /// first failure since the last marker.
    pub fn on_failure(&mut self, position: i64, event_count: i64) -> bool {
        if self.is_open() {
            self.released_event_count = event_count;
        }
        let is_first = self.marked_failures().len() == self.failures.len();
        self.failures.extend(self.is_active().then_some(position));
        is_first
    }

    /// The first failure that is not confirmed.
    #[must_use]
    pub fn first_failure(&self) -> Option<i64> {
        self.marked_failures().first().copied()
    }

    /// What precedes the vote at the last marker.
    pub fn failures(&self, service_id: i32) -> impl Iterator<Item = Failed> {
        let marker_position = self.marker.unwrap_or_default().0.0;
        self.marked_failures().chunk_by(|one, other| one / 64 == other / 64).map(move |group| {
            let mask = group.iter().fold(0, |mask, it| mask | 1 << (it - group[0]));
            Failed { marker_position, position: group[0], mask, service_id }
        })
    }

    /// Returns a handler that has succeeded here, although the entry at `position` calls it failed.
    pub fn on_failed_entry(&mut self, failed: &Failed, position: Position) -> Option<i64> {
        self.last_failed_entry = position;
        let mut unconfirmed = failed.positions().filter(|it| *it > self.confirmed.0.0);
        unconfirmed.find(|it| self.failures.binary_search(it).is_err())
    }

    /// Whether the cluster has last answered with another build.
    #[must_use]
    pub(crate) const fn is_new_build(&self) -> bool {
        self.last_build != self.build
    }

    fn marked_failures(&self) -> &[i64] {
        let marker = self.marker.unwrap_or_default().0;
        &self.failures[..self.failures.partition_point(|it| *it < marker.0)]
    }

    /// A session has opened or closed.
    pub(crate) const fn on_session_event(&mut self, position: Position) {
        self.last_other = position;
    }

    /// A leadership term has begun.
    pub const fn on_new_term(&mut self, position: Position) {
        (self.last_other, self.awaits_marker) = (position, self.is_active());
    }

    /// Precedes each entry but those of terms and fingerprints. A leader that begins without a
    /// marker knows none, so that output would wait for ever.
    pub const fn before_entry(&mut self) {
        if self.awaits_marker {
            (self.format, self.released_build, self.answered_by) = (0, 0, 0);
            (self.awaits_marker, self.waited_s) = (false, 0);
        }
    }

    /// The receipt of another build, until the log has reached it.
    #[must_use]
    pub const fn receipt(&self) -> Option<&Receipt> {
        self.receipt.as_ref()
    }

    /// The position of a receipt for the present state. A repaired build can come to that state
    /// only once it has read which handlers have failed.
    #[must_use]
    pub fn receipt_position(&self) -> Position {
        self.last_event().max(self.last_failed_entry)
    }

    /// Called once `position` is at or beyond the receipt, with the kind of hash that it has.
    pub fn check_receipt(&mut self, position: Position, hash: Option<i64>) {
        // A receipt between two events is of another log.
        let Some(receipt) = self.receipt.take().filter(|it| it.log_position == position.0) else {
            return;
        };
        let (since, expected, own) = (self.confirmed.0, receipt.hash, hash.unwrap_or(0));
        self.receipt_build = receipt.build;
        self.refuted = (own != expected).then_some(Difference {
            since,
            position,
            hashes: (expected, own),
            rules: None,
        });
    }

    /// Whether this build answers at once, or has done so since the last fingerprint.
    #[must_use]
    pub fn needs_receipts(&self) -> bool {
        let has_answered = [self.released_build, self.answered_by].contains(&self.build);
        let may_answer = !self.is_standby && self.failures.is_empty();
        has_answered && self.is_active() && self.has_hash && may_answer
    }

    /// `state` is the present one.
    ///
    /// # Errors
    /// Commands are to be confirmed for which the receipt has another state. Until then a
    /// fingerprint could have shown that the receipt is wrong.
    pub fn on_marker(
        &mut self,
        marker: &Marker,
        position: Position,
        state: State,
    ) -> Result<(), Difference> {
        if self.is_open() {
            self.released_event_count = state.event_count;
        }
        if self.released_build != 0 && self.last_command > self.confirmed.0 {
            self.answered_by = self.released_build;
        }
        if marker.holds {
            self.released_build = 0;
        }
        (self.format, self.awaits_marker) = (self.format.max(marker.format), false);
        (self.marker, self.has_hash) = (Some((position, state)), state.hash.is_some());
        self.precedes_shutdown = marker.precedes_shutdown;
        (self.keep_snapshots, self.waited_s) = (marker.keep_snapshots, marker.waited_s);
        self.service_count = marker.service_count;
        self.refuted
            .filter(|_| marker.holds && self.answered_by == self.receipt_build)
            .map_or(Ok(()), Err)
    }

    /// Returns whether the fingerprint has confirmed the last marker.
    ///
    /// # Errors
    /// The service had another state there.
    pub fn on_fingerprint(&mut self, fingerprint: &Fingerprint) -> Result<bool, Difference> {
        // There is none if the marker lies before the snapshot.
        let marker = self.marker.filter(|it| it.0.0 == fingerprint.marker_position);
        if let Some((position, state)) = marker {
            let hashes = (fingerprint.hash, state.hash.unwrap_or(0));
            if hashes.0 != hashes.1 {
                let rules = Some((fingerprint.rules, state.rules)).filter(|it| it.0 != it.1);
                return Err(Difference { since: self.confirmed.0, position, hashes, rules });
            }
            (self.confirmed, self.answered_by) = ((position, hashes.0), 0);
            self.refuted.take_if(|it| it.position < position);
            self.released_event_count = self.released_event_count.max(state.event_count);
            self.failures.drain(..self.marked_failures().len());
        }
        if fingerprint.build != 0 {
            self.last_build = fingerprint.build;
        }
        if self.released_build == 0 {
            self.released_build = fingerprint.build;
        }
        Ok(marker.is_some())
    }

    /// The vote at `position`, without what only the container and its module know.
    #[must_use]
    pub fn vote(&self, position: Position) -> StateVote {
        let (marker, state) = self.marker.unwrap_or_default();
        let released = match self.releases(self.last_event()) {
            _ if self.is_open() => Position(i64::MAX),
            true => position,
            false => self.confirmed.0,
        };
        StateVote {
            marker_position: marker.0,
            hash: state.hash.unwrap_or(0),
            build: self.build,
            released_position: released.0,
            service_id: 0,
            member_id: -1,
            cluster_id: -1,
            rules: state.rules | self.first_failure().map_or(0, |_| StateVote::HAS_FAILURES),
            format: self.format,
            newest_format: FORMAT.cast_signed(),
            has_hash: self.has_hash,
            is_typed: false,
            is_new: !self.has_snapshot && self.last_command == Position(0),
            is_witness: !self.has_hash || [0, self.build].contains(&self.answered_by),
            has_receipt: self.receipt_build == self.answered_by && self.refuted.is_none(),
            newest_revision: revision_of(FORMAT.cast_signed()),
            keep_snapshots: self.keep_snapshots,
            waited_s: self.waited_s,
            holds_format: false,
            older_copy_age_s: -1,
            has_imported: false,
        }
    }

    /// For a snapshot that `allows_snapshot`; `None` while the log has no markers.
    #[must_use]
    pub fn record(&self) -> Option<SnapshotFingerprint> {
        self.is_active().then_some(SnapshotFingerprint {
            hash: self.confirmed.1,
            build: self.build,
            released_build: self.released_build,
            format: self.format,
            is_of_shutdown: self.precedes_shutdown,
            revision: revision_of(self.format),
            keep_snapshots: self.keep_snapshots,
            waited_s: self.waited_s,
            service_count: self.service_count,
        })
    }

    /// Precedes [`Self::on_start`].
    pub const fn restore(&mut self, record: &SnapshotFingerprint) {
        (self.format, self.released_build) = (record.format, record.released_build);
        self.last_build = record.released_build;
        (self.keep_snapshots, self.waited_s) = (record.keep_snapshots, record.waited_s);
        self.service_count = record.service_count;
    }

    /// The own build.
    #[must_use]
    pub const fn build(&self) -> i64 {
        self.build
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: i64 = 10;
    const B: i64 = 11;

    const fn state(hash: i64) -> State {
        State { hash: Some(hash), rules: 0, event_count: hash }
    }

    fn mark(gate: &mut Gate, position: i64, holds: bool, hash: i64) -> bool {
        let marker = Marker { holds, ..Marker::of_format(4) };
        gate.on_marker(&marker, Position(position), state(hash)).is_ok()
    }

    fn confirm(gate: &mut Gate, marker_position: i64, hash: i64, build: i64) -> bool {
        let fingerprint = Fingerprint { marker_position, hash, build, service_id: 0, rules: 0 };
        gate.on_fingerprint(&fingerprint).is_ok()
    }

    /// After a log that is open for `A`, and has a command at 300.
    fn gate(build: i64, receipt: Option<Receipt>) -> Gate {
        let mut gate = Gate::new(build, receipt);
        gate.on_start(None, state(0));
        mark(&mut gate, 100, true, 0);
        assert!(confirm(&mut gate, 100, 0, A));
        gate.on_command(Position(300));
        gate
    }

    #[test]
    fn only_the_build_of_the_log_answers_at_once_and_no_standby() {
        let mut standby = gate(A, None);
        standby.set_standby(true);
        let gates = [gate(A, None), gate(B, None), standby];
        assert_eq!(gates.each_ref().map(|it| it.releases(Position(300))), [true, false, false]);
        assert_eq!(gates.each_ref().map(Gate::released_event_count), [i64::MAX, 0, 0]);
        assert!(!gates.iter().any(Gate::allows_snapshot));
    }

    #[test]
    fn a_fingerprint_releases_what_precedes_its_marker_or_shows_a_difference() {
        let mut gate = gate(B, None);
        mark(&mut gate, 400, true, 1);
        gate.on_command(Position(500));
        assert!(!confirm(&mut gate.clone(), 400, 2, 0));
        assert!(confirm(&mut gate, 400, 1, 0));
        assert_eq!([300, 500].map(|it| gate.releases(Position(it))), [true, false]);
        assert_eq!(gate.released_event_count(), 1);
    }

    #[test]
    fn another_build_is_no_witness_of_answered_commands_but_may_have_their_receipt() {
        let receipt = Some(Receipt { log_position: 300, hash: 1, build: A, is_running: false });
        let votes = [(A, None), (B, None), (B, receipt)].map(|(build, receipt)| {
            let mut gate = gate(build, receipt);
            gate.check_receipt(Position(300), Some(1));
            mark(&mut gate, 400, true, 1);
            let vote = gate.vote(Position(400));
            (vote.is_witness, vote.has_receipt)
        });
        assert_eq!(votes, [(true, false), (false, false), (false, true)]);
    }

    #[test]
    fn a_receipt_of_another_state_ends_the_service_unless_a_fingerprint_overrules_it() {
        let receipt = Receipt { log_position: 300, hash: 1, build: A, is_running: false };
        let mut gate = gate(B, Some(receipt));
        gate.check_receipt(Position(300), Some(2));
        assert!(!mark(&mut gate.clone(), 400, true, 2));
        assert!(mark(&mut gate, 400, false, 2) && confirm(&mut gate, 400, 2, A));
        gate.on_command(Position(500));
        assert!(mark(&mut gate, 600, true, 3));
    }

    #[test]
    fn a_snapshot_keeps_what_the_last_marker_says_about_purges_and_the_wait() {
        let (mut gate, mut restored) = (gate(A, None), Gate::new(A, None));
        let marker = Marker { keep_snapshots: 3, waited_s: 7, ..Marker::of_format(8) };
        gate.on_marker(&marker, Position(400), state(1)).unwrap();
        restored.restore(&gate.record().unwrap());
        let vote = restored.vote(Position(400));
        assert_eq!((vote.keep_snapshots, vote.waited_s), (3, 7));
    }

    #[test]
    fn nothing_waits_under_a_leader_that_knows_no_markers() {
        let mut gate = gate(B, None);
        gate.on_new_term(Position(400));
        assert!(gate.needs_attention());
        gate.before_entry();
        assert!(gate.is_open() && gate.allows_snapshot() && gate.record().is_none());
    }
}
