use alloc::vec::Vec;

use wire::cluster::rules::revision_of;

use super::*;

const A: i64 = 10;
const B: i64 = 11;
const HOUR: i64 = 3_600;

/// Member 0 of three, as the leader, with one typed service.
struct Leader {
    recorder: Recorder,
    end: Position,
    marker: Position,
    now: Nanos,
}

const fn vote(member_id: i32, build: i64, marker: Position, hash: i64) -> StateVote {
    StateVote {
        marker_position: marker.0,
        hash,
        build,
        released_position: i64::MAX,
        service_id: 0,
        member_id,
        cluster_id: 0,
        rules: 1,
        format: 4,
        newest_format: 4,
        has_hash: true,
        is_typed: true,
        is_new: false,
        is_witness: true,
        has_receipt: false,
        newest_revision: 0,
        keep_snapshots: 0,
        waited_s: 0,
        holds_format: false,
        older_copy_age_s: -1,
        has_imported: false,
    }
}

/// Of a member with this build in a cluster of format 8.
const fn upgraded(member_id: i32) -> StateVote {
    let newest_format = FORMAT.cast_signed();
    let newest_revision = revision_of(newest_format);
    StateVote { format: 8, newest_format, newest_revision, ..vote(member_id, A, Position(0), 0) }
}

impl Leader {
    fn with(own: StateVote) -> Self {
        let (mut recorder, now) = (Recorder::new(MemberId(0), 3, 1), Nanos::from_secs(1));
        recorder.set_options(FormatOptions { keep_snapshots: 3, ..FormatOptions::default() });
        recorder.on_vote(own, now);
        recorder.begin_term(now);
        Self { recorder, end: Position(64), marker: Position(0), now }
    }

    /// Has appended its first marker.
    fn new() -> Self {
        let mut leader = Self::with(vote(0, A, Position(0), 0));
        assert!(leader.recorder.lacks_first_marker());
        assert!(matches!(leader.drain(Intent::Serve)[..], [Entry::Marker(it)] if !it.holds));
        leader
    }

    fn drain(&mut self, intent: Intent) -> Vec<Entry> {
        let next = || {
            let entry = self.recorder.next_entry(intent, self.end, self.now)?;
            self.end.0 += 64;
            self.recorder.on_appended(&entry, self.end, self.now);
            self.marker = if matches!(entry, Entry::Marker(_)) { self.end } else { self.marker };
            Some(entry)
        };
        core::iter::from_fn(next).collect()
    }

    /// Each vote is a member, its build and its hash.
    fn hear(&mut self, votes: &[(i32, i64, i64)]) -> &mut Self {
        for &(member, build, hash) in votes {
            self.recorder.on_vote(vote(member, build, self.marker, hash), self.now);
        }
        self
    }

    fn pass(&mut self, millis: i64, events: i64) -> &mut Self {
        (self.now, self.end.0) = (self.now + Nanos::from_millis(millis), self.end.0 + 64 * events);
        self
    }

    /// Lets seconds pass in which the followers send these votes. Returns the last marker.
    fn wait(&mut self, seconds: i64, followers: &[StateVote]) -> Option<Marker> {
        let mut last = None;
        for _ in 0..seconds {
            self.pass(1_000, 0);
            let own = *self.recorder.own_votes().next().unwrap();
            for vote in followers.iter().chain([&own]) {
                let vote = StateVote { marker_position: self.marker.0, ..*vote };
                self.recorder.on_vote(vote, self.now);
            }
            self.recorder.advance_wait((0..3).map(MemberId), self.now);
            for entry in self.drain(Intent::Serve) {
                last = if let Entry::Marker(it) = entry { Some(it) } else { last };
            }
        }
        last
    }

    /// Checks that the newest format comes after just this many further seconds.
    #[track_caller]
    fn activates_after(&mut self, seconds: i64) {
        self.wait(seconds - 1, &[upgraded(1), upgraded(2)]);
        assert!(!self.recorder.has_newest_format());
        let marker = self.wait(1, &[upgraded(1), upgraded(2)]).unwrap();
        assert_eq!((marker.format, marker.waited_s), (FORMAT.cast_signed(), 0));
        assert_eq!(marker.keep_snapshots, 0, "an existing cluster deletes nothing unasked");
    }

    fn awaited(&self) -> Option<Awaited> {
        self.recorder.awaited((0..3).map(MemberId), true, self.now).map(|it| it.0)
    }

    fn doubt(&self) -> Option<Doubt> {
        self.recorder.doubt(self.now).map(|it| it.0)
    }
}

#[test]
fn a_fingerprint_has_the_hash_of_the_quorum_also_against_the_leader() {
    let mut leader = Leader::new();
    assert_eq!(leader.hear(&[(0, A, 1)]).doubt(), Some(Doubt::TooFewVotes));
    assert_eq!(leader.hear(&[(1, A, 2)]).doubt(), Some(Doubt::Disagreement));
    let entries = leader.hear(&[(2, A, 2)]).drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Fingerprint(it)] if it.hash == 2));
}

#[test]
fn an_idle_log_gets_no_marker_and_a_busy_one_gets_one_each_second() {
    let mut leader = Leader::new();
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    assert!((0..99).all(|_| leader.pass(10, 1).drain(Intent::Serve).is_empty()));
    assert_eq!(leader.pass(10, 1).drain(Intent::Serve).len(), 1);
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    assert_eq!(leader.pass(60_000, 0).drain(Intent::Serve), []);
}

#[test]
fn no_marker_follows_the_snapshot_of_an_idle_log() {
    let mut leader = Leader::new();
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    let (begin, end) = (leader.end, leader.pass(0, 1).end);
    leader.recorder.on_action(begin, end);
    assert_eq!(leader.pass(60_000, 0).drain(Intent::Serve), []);
}

#[test]
fn a_marker_follows_soon_after_the_last_event_of_a_burst() {
    let mut leader = Leader::new();
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    assert_eq!(leader.pass(100, 3).drain(Intent::Serve), []);
    assert_eq!(leader.recorder.due(Intent::Serve, leader.now), leader.now + QUIET);
    assert_eq!(leader.pass(20, 0).drain(Intent::Serve).len(), 1);
}

#[test]
fn output_waits_from_when_another_build_has_caught_up_until_it_is_gone() {
    let mut leader = Leader::new();
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    leader.recorder.on_vote(vote(2, B, Position(0), 0), leader.now);
    assert_eq!(leader.drain(Intent::Serve), []);
    let entries = leader.hear(&[(2, B, 1)]).drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Marker(it)] if it.holds));
    let entries = leader.hear(&[(0, A, 1), (2, B, 1)]).pass(0, 1).drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Fingerprint(it), Entry::Marker(_)] if it.build == 0));
    assert!(!leader.recorder.allows(Intent::HandOver, leader.end, leader.now));
    let entries = leader.pass(1_000, 0).hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Fingerprint(it)] if it.build == A));
    assert!(!leader.recorder.is_holding());
}

#[test]
fn a_quorum_without_a_witness_needs_all_receipts_or_an_operator() {
    let hear = |leader: &mut Leader, member, has_receipt| {
        let vote =
            StateVote { is_witness: false, has_receipt, ..vote(member, A, leader.marker, 1) };
        leader.recorder.on_vote(vote, leader.now);
        leader.doubt()
    };
    let mut leader = Leader::new();
    hear(&mut leader, 0, true);
    assert_eq!(hear(&mut leader, 1, true), Some(Doubt::NoWitness));
    assert_eq!(hear(&mut leader, 2, true), None);
    assert_eq!(hear(&mut leader, 2, false), Some(Doubt::NoWitness));
    leader.recorder.waive_witness();
    assert_eq!(leader.doubt(), None);
}

#[test]
fn a_snapshot_waits_for_a_fingerprint_of_the_whole_log_but_not_for_ever() {
    let mut leader = Leader::new();
    let allows = |it: &Leader| it.recorder.allows(Intent::Snapshot, it.end, it.now);
    leader.hear(&[(0, A, 1), (1, A, 1)]).pass(0, 1).drain(Intent::Snapshot);
    assert!(!allows(&leader));
    leader.hear(&[(0, A, 1), (1, A, 1)]).drain(Intent::Snapshot);
    assert!(allows(&leader));
    let earlier = leader.marker;
    leader.pass(0, 1).drain(Intent::Snapshot);
    leader.pass(4_999, 0).recorder.on_vote(vote(1, A, earlier, 1), Nanos::from_millis(5_999));
    assert!(!allows(leader.hear(&[(0, A, 1)])));
    assert!(allows(leader.pass(1, 0)));
}

#[test]
fn only_a_new_typed_cluster_begins_with_the_newest_format_unheard() {
    let entries = |is_new, is_typed| {
        let own = StateVote { format: 0, is_new, is_typed, ..vote(0, A, Position(0), 0) };
        Leader::with(own).drain(Intent::Serve)
    };
    assert!(matches!(entries(true, true)[..], [Entry::Format, Entry::Marker(it)] if it.holds));
    assert_eq!((entries(false, true).len(), entries(true, false).len()), (0, 0));
}

#[test]
fn an_import_begins_with_the_newest_format_and_asks_for_no_purges() {
    let mut leader = Leader::with(StateVote { format: 0, has_imported: true, ..upgraded(0) });
    assert!(leader.recorder.lacks_first_marker());
    let [Entry::Format, Entry::Marker(marker)] = leader.drain(Intent::Serve)[..] else { panic!() };
    assert_eq!((marker.format, marker.holds, marker.keep_snapshots), (9, true, 0));
}

#[test]
fn a_new_cluster_gets_a_format_only_once_a_service_needs_one() {
    for is_typed in [false, true] {
        let own = vote(0, A, Position(0), 0);
        let own = StateVote { format: 0, is_new: true, has_hash: false, is_typed, ..own };
        let mut leader = Leader::with(own);
        assert!(!leader.recorder.is_active() && !leader.recorder.awaits_members());
        leader.recorder.on_vote(StateVote { is_new: false, has_hash: true, ..own }, leader.now);
        assert!(leader.recorder.awaits_members());
    }
}

#[test]
fn a_new_cluster_begins_with_no_format_that_a_member_lacks() {
    for newest_format in [4, 5, 6] {
        let own =
            StateVote { format: 0, newest_format: 6, is_new: true, ..vote(0, A, Position(0), 0) };
        let mut leader = Leader::with(StateVote { is_new: false, ..own });
        leader.recorder.on_vote(own, leader.now);
        leader.recorder.on_vote(StateVote { member_id: 1, newest_format, ..own }, leader.now);
        leader.recorder.begin_term(leader.now);
        let entries = leader.drain(Intent::Serve);
        assert!(matches!(entries[..], [_, Entry::Marker(it)] if it.format == newest_format));
    }
}

#[test]
fn a_cluster_stays_in_format_4_until_it_is_activated() {
    let mut leader = Leader::with(StateVote { newest_format: 8, ..vote(0, A, Position(0), 0) });
    assert!(matches!(leader.drain(Intent::Serve)[..], [Entry::Marker(it)] if it.format == 4));
    leader.recorder.activate();
    assert!(!leader.recorder.has_running_time());
    let entries = leader.drain(Intent::Serve);
    assert!(matches!(entries[..], [Entry::Format, Entry::Marker(it)] if it.format == 9));
    assert!(leader.recorder.has_running_time());
}

#[test]
fn the_leader_activates_after_a_day_that_spans_restarts_and_other_leaders() {
    let mut first = Leader::with(upgraded(0));
    let waited_s = first.wait(12 * HOUR + 9, &[upgraded(1), upgraded(2)]).unwrap().waited_s;
    let mut second = Leader::with(StateVote { waited_s, ..upgraded(0) });
    second.wait(60, &[upgraded(1)]);
    assert_eq!(second.awaited(), Some(Awaited::Member(MemberId(2))));
    second.activates_after(12 * HOUR);
}

#[test]
fn the_day_begins_anew_after_an_older_program_or_a_long_silence() {
    let earlier = StateVote { newest_format: 8, newest_revision: 0, ..upgraded(2) };
    let other_revision = StateVote { newest_revision: -1, ..upgraded(2) };
    for (seconds, third) in [(2, Some(earlier)), (2, Some(other_revision)), (601, None)] {
        let mut leader = Leader::with(StateVote { waited_s: 86_000, ..upgraded(0) });
        let followers: Vec<_> = third.into_iter().chain([upgraded(1)]).collect();
        assert_eq!(leader.wait(seconds, &followers).unwrap().waited_s, 0);
        leader.activates_after(24 * HOUR);
    }
}

#[test]
fn the_day_begins_anew_when_an_older_backup_asks_any_member() {
    for member in [0, 2] {
        let mut leader = Leader::with(StateVote { waited_s: 86_000, ..upgraded(0) });
        let older_copy_age_s = if member == 2 { 0 } else { -1 };
        leader.recorder.older_copy_at = (member == 0).then(|| leader.now + Nanos::from_secs(1));
        leader.wait(1, &[upgraded(1), StateVote { older_copy_age_s, ..upgraded(2) }]);
        assert_eq!(leader.awaited(), Some(Awaited::OlderCopy(MemberId(member))));
        leader.activates_after(24 * HOUR);
    }
}

#[test]
fn a_hold_on_any_member_prevents_the_activation_also_while_that_member_is_down() {
    for member in [0, 2] {
        let mut leader = Leader::with(StateVote { waited_s: 86_000, ..upgraded(0) });
        leader.recorder.options.is_held = member == 0;
        leader.wait(HOUR, &[upgraded(1), StateVote { holds_format: member == 2, ..upgraded(2) }]);
        assert_eq!(leader.awaited(), Some(Awaited::Hold(MemberId(member))));
        leader.wait(60, &[upgraded(1)]);
        leader.recorder.options.is_held = false;
        leader.activates_after(1);
    }
}

#[test]
fn only_a_new_typed_cluster_of_format_9_asks_for_purges_and_later_leaders_repeat_that() {
    let keep = |own: StateVote| {
        let mut leader = Leader::with(own);
        if leader.recorder.awaits_members() {
            leader.recorder.activate_common_format(leader.now);
        }
        leader.wait(1, &[]).unwrap().keep_snapshots
    };
    let new = StateVote { format: 0, is_new: true, ..upgraded(0) };
    assert_eq!(keep(new), 3);
    assert_eq!(keep(StateVote { is_typed: false, ..new }), 0);
    assert_eq!(keep(StateVote { newest_format: 8, newest_revision: 0, ..new }), 0);
    assert_eq!(keep(StateVote { format: 9, ..upgraded(0) }), 0);
    assert_eq!(keep(StateVote { format: 9, keep_snapshots: 20, ..upgraded(0) }), 20);
}
