//! Tests that answer questions of
//! docs/internals/model-check.md, "Questions and where they are tested", with a single core. The
//! rules P2, F1, V1 and V2 are explained in docs/internals/election.md.

#![allow(clippy::unwrap_used)] // Helpers of tests.

use crate::bench::{
    Bench, ONE, TWO, at, canvassed, new_leadership_term, records, request, term, votes,
};
use consensus::{
    ArchiveAction, ArchiveInput, CommitPosition, Consensus, ElectionState, Halt, Input, PeerAction,
    PeerMessage, Persist, TermRecord, TermTable,
};
use wire::position::Position;

/// The term records in `recording.log`, written as the agent writes them.
#[derive(Default)]
struct RecordingLog(Vec<TermRecord>);

impl RecordingLog {
    /// Writes and removes the records that the core requests with these actions.
    fn apply(&mut self, actions: &[PeerAction]) {
        for action in actions {
            match action {
                PeerAction::Persist(Persist::Term { term: id, base, gap_from }) => {
                    let ids = [*id].into_iter().chain((gap_from.0..id.0).map(term));
                    self.0.extend(ids.map(|term| TermRecord { term, base: *base }));
                }
                PeerAction::Persist(Persist::DropTerms { from }) => {
                    self.0.retain(|record| record.term < *from);
                }
                _ => {}
            }
        }
        self.0.sort_by_key(|record| record.term);
    }

    /// Checks that the member would have the same terms and bases after a restart as the running
    /// core has.
    fn must_match(&self, core: &Consensus) {
        let doubled = self.0.windows(2).any(|pair| pair[0].term == pair[1].term);
        assert!(!doubled, "{:?}", self.0);
        let (loaded, dropped) = TermTable::load(&self.0, Position(i64::MAX), true).unwrap();
        assert_eq!((loaded.last(), dropped), (core.status().terms.last(), None));
        for id in 0..=loaded.last().0 {
            assert_eq!(
                loaded.base_of(term(id)),
                core.status().terms.base_of(term(id)),
                "{:?}",
                self.0
            );
        }
    }
}

/// Lets the core follow member 1, the leader of term `led_term`, until that term is recorded.
/// Writes all records to `file`. `table` has the terms of the leader's log as `(term, base)`.
fn follow(bench: &mut Bench, file: &mut RecordingLog, table: &[(i64, i64)], led_term: i64) {
    // More rounds than any of these tests needs to compare, truncate and copy the terms.
    for _ in 0..12 {
        let log_term = bench.core.status().terms.last().0;
        let actions = bench.receive(new_leadership_term(table, led_term, log_term));
        file.apply(&actions);
        let mut probes = std::collections::VecDeque::from(canvassed(&actions));
        while let Some((probe, _)) = probes.pop_front() {
            let actions = bench.receive(new_leadership_term(table, led_term, probe));
            file.apply(&actions);
            probes.extend(canvassed(&actions));
        }
        for action in bench.archive() {
            match action {
                ArchiveAction::Truncate { position } => {
                    bench.on_archive(ArchiveInput::Truncated { position });
                }
                ArchiveAction::Replicate { stop, .. } => {
                    bench.on_archive(ArchiveInput::Replicated { position: stop });
                }
                _ => {}
            }
        }
        file.apply(&bench.peers());
        if bench.core.status().terms.last() == term(led_term) {
            return;
        }
    }
    panic!("never followed: {:?}", bench.core.status().terms);
}

/// Lets the leader time out, so that the core returns to the canvass.
fn leave(bench: &mut Bench, file: &mut RecordingLog) {
    // The heartbeat timeout is 10 s.
    bench.tick(60_000);
    let recorded = bench.core.status().append_position;
    bench.on_archive(ArchiveInput::LogLeft { recorded });
    file.apply(&bench.peers());
    assert_eq!(bench.core.status().election_state, ElectionState::Canvass);
}

#[test]
fn empty_terms_before_the_first_record_are_dropped_with_it() {
    let (mut bench, mut file) = (Bench::of_three(&[], 0, -1), RecordingLog::default());
    follow(&mut bench, &mut file, &[(3, 0)], 3);
    assert_eq!(file.0, records(&[(0, 0), (1, 0), (2, 0), (3, 0)]));
    file.must_match(&bench.core);
    leave(&mut bench, &mut file);
    // The next leader has entries of term 0 at the position where term 3 begins in this member's
    // log.
    follow(&mut bench, &mut file, &[(0, 0), (3, 64), (5, 128)], 5);
    file.must_match(&bench.core);
}

#[test]
fn empty_terms_between_records_are_dropped_with_the_later_record() {
    let (mut bench, mut file) =
        (Bench::of_three(&[(0, 0)], 64, -1), RecordingLog(records(&[(0, 0)])));
    follow(&mut bench, &mut file, &[(0, 0), (3, 64)], 3);
    assert_eq!(file.0, records(&[(0, 0), (1, 64), (2, 64), (3, 64)]));
    leave(&mut bench, &mut file);
    // In the leader's log, the terms 1 and 2 begin at the same positions as here, and term 3 does
    // not. This member has records of 1 and 2 only because it skipped them as empty terms.
    let leader_table = [(0, 0), (2, 64), (5, 128)];
    for question in [3, 2, 0, 1, -1] {
        let actions = bench.receive(new_leadership_term(&leader_table, 5, question));
        file.apply(&actions);
        if file.0.len() < 4 {
            break;
        }
    }
    // If the records of 1 and 2 stayed, term 2 would be the newest after a restart.
    assert_eq!(file.0, records(&[(0, 0)]));
    // That leader fails. The next leader has entries of term 1 from the same position on.
    follow(&mut bench, &mut file, &[(0, 0), (1, 64), (6, 128)], 6);
    assert_eq!(file.0[1], records(&[(1, 64)])[0]);
    file.must_match(&bench.core);
}

#[test]
fn a_member_with_contradicting_term_records_stops() {
    // Term 1 cannot begin after term 2.
    let bench = Bench::of_three(&[(0, 0), (2, 64), (1, 96)], 128, 2);
    let [last, refused] = [(1, 96), (2, 64)].map(|pair| records(&[pair])[0]);
    assert_eq!(bench.core.status().halted, Some(&Halt::IncoherentTerm { last, refused }));
}

#[test]
fn p2_a_torn_write_never_leaves_an_empty_term_as_the_newest() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    bench.receive(new_leadership_term(&[(0, 0), (4, 64)], 4, 0));
    let actions = bench.receive(new_leadership_term(&[(0, 0), (4, 64)], 4, -1));
    let persisted = actions.iter().find_map(|action| match action {
        PeerAction::Persist(record @ Persist::Term { .. }) => Some(record.clone()),
        _ => None,
    });
    // One action has the records of all missing terms. The agent writes that of term 4 first, so
    // that a torn write has at least this one.
    let all = Persist::Term { term: term(4), base: Position(64), gap_from: term(1) };
    assert_eq!(persisted, Some(all));
    let torn = Bench::of_three(&[(0, 0), (4, 64), (1, 64)], 64, 4);
    let bases: Vec<_> =
        (0..5).map(|id| torn.core.status().terms.base_of(term(id)).unwrap().0).collect();
    assert_eq!((torn.core.status().terms.last(), bases), (term(4), vec![0, 64, 64, 64, 64]));
}

#[test]
fn a_refused_vote_raises_the_candidate_term_and_binds_only_after_a_restart() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    assert_eq!(votes(&bench.receive(request(TWO, 5, -1, 0))), [], "its log is older");
    let term_4_table = [(0, 0), (4, 64)];
    bench.receive(new_leadership_term(&term_4_table, 4, 0));
    bench.receive(new_leadership_term(&term_4_table, 4, -1));
    assert_eq!(
        bench.core.status().leader,
        Some(ONE),
        "a refused vote does not bind before a restart"
    );
    // A request in a higher term ends the term of the leader. The member first closes the log of
    // that leader, so it has not voted yet.
    assert_eq!(votes(&bench.receive(request(TWO, 5, -1, 0))), []);
    // After a restart the member does not know that it refused the candidate: the term binds
    // (V1), and the member forces a new election (V2).
    let mut bench = Bench::of_three(&[(0, 0)], 64, 5);
    let actions = bench.receive(new_leadership_term(&term_4_table, 4, 0));
    assert_eq!(bench.core.status().counters.promises_kept, 1);
    let is_vote_request = |action: &&PeerAction| {
        matches!(action, PeerAction::Send { message: PeerMessage::RequestVote(m), .. }
            if m.candidate_term_id == term(6))
    };
    assert_eq!(actions.iter().filter(is_vote_request).count(), 2);
}

#[test]
fn late_messages_of_a_former_leader_change_nothing() {
    let mut bench = Bench::of_three(&[(0, 0)], 64, -1);
    let term_4_table = [(0, 0), (4, 64)];
    bench.receive(new_leadership_term(&term_4_table, 4, 0));
    bench.receive(new_leadership_term(&term_4_table, 4, -1));
    assert_eq!(bench.core.status().terms.last(), term(4), "the term of the leader is recorded");
    assert_eq!(bench.core.status().commit_position, Position(0));
    leave(&mut bench, &mut RecordingLog::default());
    // The member follows term 6. Messages that the leader of term 4 sent earlier arrive now, twice.
    let term_6_table = [(0, 0), (4, 64), (6, 64)];
    let from_two = |message: PeerMessage| match message {
        PeerMessage::NewLeadershipTerm(mut m) => {
            m.leader_member_id = TWO;
            PeerMessage::NewLeadershipTerm(m)
        }
        other => other,
    };
    for log_term in [4, 3, 0, -1] {
        bench.receive(from_two(new_leadership_term(&term_6_table, 6, log_term)));
    }
    assert_eq!(bench.core.status().leader, Some(TWO));
    let commit = PeerMessage::CommitPosition(CommitPosition {
        leadership_term_id: term(4),
        log_position: Position(64),
        leader_member_id: ONE,
    });
    for message in [
        commit.clone(),
        new_leadership_term(&term_4_table, 4, 0),
        commit,
        new_leadership_term(&term_4_table, 4, 4),
    ] {
        bench.receive(message);
        assert_eq!(bench.core.status().leader, Some(TWO));
        assert_eq!(bench.core.status().commit_position, Position(0));
    }
}

/// All term tables with some of the terms `ids`. The first base is 0, and the others are 0, 32 or
/// 64 and do not decrease.
fn tables(ids: &[i64]) -> Vec<Vec<(i64, i64)>> {
    let mut all: Vec<Vec<(i64, i64)>> = vec![Vec::new()];
    for &id in ids {
        let mut more = all.clone();
        for table in &all {
            let bases: &[i64] = if table.is_empty() { &[0] } else { &[0, 32, 64] };
            let last = table.last().map_or(0, |&(_, base)| base);
            for &base in bases.iter().filter(|&&base| base >= last) {
                more.push([table.as_slice(), &[(id, base)]].concat());
            }
        }
        all = more;
    }
    all
}

fn table_of(pairs: &[(i64, i64)]) -> TermTable {
    TermTable::load(&records(pairs), Position(i64::MAX), true).unwrap().0
}

/// Whether two members can have these tables: if both have entries of a term from the same base on,
/// all earlier terms must be equal. In Raft this is the log matching property. `recorded` is the
/// end of our log.
fn is_possible(ours: &TermTable, recorded: i64, theirs: &TermTable) -> bool {
    let last = ours.last().0;
    let shares = |id: i64| {
        let base = ours.base_of(term(id));
        let end = ours.end_of(term(id)).unwrap_or(Position(recorded));
        base == theirs.base_of(term(id)) && base < Some(end) && base < theirs.end_of(term(id))
    };
    (0..=last)
        .filter(|&id| shares(id))
        .all(|id| (0..id).all(|below| ours.base_of(term(below)) == theirs.base_of(term(below))))
}

/// The result that rule F1 requires: where our log ends after the truncation, and the lowest term
/// whose record is dropped, if there is one.
fn expected_truncation(ours: &TermTable, recorded: i64, theirs: &TermTable) -> (i64, Option<i64>) {
    let last = ours.last();
    let differs = (0..=last.0).find(|&id| ours.base_of(term(id)) != theirs.base_of(term(id)));
    let base = |table: &TermTable, id| table.base_of(term(id)).unwrap().0;
    let cut = differs
        .map_or_else(|| theirs.end_of(last).unwrap().0, |id| base(ours, id).min(base(theirs, id)));
    (cut.min(recorded), differs)
}

/// The two values of [`expected_truncation`], as the core determines them. The leader's answers are
/// duplicated and mixed with answers about other terms.
fn actual_truncation(
    ours: &[(i64, i64)],
    recorded: i64,
    theirs: &[(i64, i64)],
) -> (i64, Option<i64>) {
    let last = ours.last().unwrap().0;
    let mut bench = Bench::of_three(ours, recorded, -1);
    bench.archive();
    bench.peers();
    // The core asks the leader which term follows this one.
    let mut question = last;
    for _ in 0..20 {
        for other in (-1..4).filter(|&other| other != question) {
            bench.core.handle(at(0), Input::Peer(new_leadership_term(theirs, 4, other)));
        }
        for _ in 0..2 {
            bench.core.handle(at(0), Input::Peer(new_leadership_term(theirs, 4, question)));
        }
        let actions = bench.peers();
        let cut = bench.archive().into_iter().find_map(|action| match action {
            ArchiveAction::Truncate { position } => Some(position.0),
            _ => None,
        });
        if let Some(cut) = cut {
            bench.on_archive(ArchiveInput::Truncated { position: Position(cut) });
            return (cut, dropped(&bench, last));
        }
        let is_over = dropped(&bench, last).is_some()
            || bench.core.status().election_state != ElectionState::Canvass;
        if is_over {
            return (recorded, dropped(&bench, last));
        }
        bench.tick(100);
        let probes = canvassed(&[actions, bench.peers()].concat());
        question = probes.iter().rev().find(|probe| probe.0 != last).map_or(last, |probe| probe.0);
    }
    panic!("{ours:?} to {recorded} never agrees with {theirs:?}");
}

/// The lowest dropped term, if the newest term of the core is now below `last`.
fn dropped(bench: &Bench, last: i64) -> Option<i64> {
    let now = bench.core.status().terms.last().0;
    (now < last).then_some(now + 1)
}

#[test]
fn f1_comparing_term_by_term_truncates_like_comparing_whole_tables() {
    let mut compared = 0;
    for ours in tables(&[0, 1, 2, 3]).into_iter().filter(|table| !table.is_empty()) {
        let begins = ours.last().unwrap().1;
        for recorded in [0, 32, 64].into_iter().filter(|&end| end >= begins) {
            for theirs in tables(&[0, 1, 2, 3]) {
                let base = theirs.last().map_or(0, |&(_, base)| base.max(32));
                let theirs = [theirs.as_slice(), &[(4, base)]].concat();
                let (own_table, leader_table) = (table_of(&ours), table_of(&theirs));
                if !is_possible(&own_table, recorded, &leader_table) {
                    continue;
                }
                let (cut, differs) = expected_truncation(&own_table, recorded, &leader_table);
                let (actual_cut, dropped) = actual_truncation(&ours, recorded, &theirs);
                let text = format!("{ours:?} to {recorded}, leader {theirs:?}");
                assert_eq!(actual_cut, cut, "{text}");
                // Terms without a record of their own are dropped with the next record above them.
                let kept = |from: Option<i64>| {
                    ours.iter().filter(|&&(id, _)| from.is_none_or(|from| id < from)).count()
                };
                assert_eq!(kept(dropped), kept(differs), "{text}");
                compared += 1;
            }
        }
    }
    assert!(compared > 3_000, "{compared}");
}
