//! Fixture for tests of a single consensus core. A test passes in messages of other members and
//! completions of the archive, and checks the actions that the core requests.
//!
//! docs/internals/election.md explains terms, bases and rules such as P1 or H4. A term of -1 means
//! that there is none. The ids of sessions and recordings are arbitrary.

#![allow(dead_code, unreachable_pub)] // Each test uses only some of these items.

use consensus::{
    AppendPosition, ArchiveAction, ArchiveInput, CanvassPosition, CommitPosition, Config,
    Consensus, ElectionState, Input, LeadershipTermId, LogAction, MemberId, NewLeadershipTerm,
    Outcome, PeerAction, PeerMessage, RecordingId, Recovery, RequestVote, StopCatchup, TermRecord,
    TermTable, Vote,
};
use wire::position::Position;
use wire::time::{EpochNanos, Nanos, Now};

pub const ONE: MemberId = MemberId(1);
pub const TWO: MemberId = MemberId(2);

pub fn term(id: i64) -> LeadershipTermId {
    LeadershipTermId(id)
}

/// Term records from pairs of term and base.
pub fn records(pairs: &[(i64, i64)]) -> Vec<TermRecord> {
    let record = |&(id, base): &(i64, i64)| TermRecord { term: term(id), base: Position(base) };
    pairs.iter().map(record).collect()
}

/// Member 0 of a cluster, without services and with Aeron's default timeouts.
pub struct Bench {
    pub core: Consensus,
    /// Time since the start, in milliseconds.
    pub ms: i64,
    /// End of the entries that member 0 has appended to the log.
    pub published: i64,
}

impl Bench {
    /// Member 0 of a cluster with `members` members. It starts from the state `recovery`, and
    /// `change` changes its configuration.
    pub fn with(members: i32, recovery: &Recovery, change: impl FnOnce(&mut Config)) -> Self {
        let mut config = Config::new(MemberId(0), (0..members).map(MemberId).collect());
        config.service_count = 0;
        change(&mut config);
        let core = Consensus::new(config, recovery, 1, at(0));
        let mut bench = Self { core, ms: 0, published: recovery.recorded.0 };
        bench.tick(0);
        bench
    }

    /// Member 0 of three. `terms` has its term records as `(term, base)`, `recorded` is the end of
    /// its log, and `candidate` is its stored candidate term: the highest in which it voted, was
    /// candidate or followed a leader.
    pub fn of_three(terms: &[(i64, i64)], recorded: i64, candidate: i64) -> Self {
        let recovery = Recovery {
            terms: records(terms),
            candidate_term: term(candidate),
            recorded: Position(recorded),
            ..Recovery::empty()
        };
        Self::with(3, &recovery, |_| {})
    }

    /// Advances the time by `ms`, then passes in a tick.
    pub fn tick(&mut self, ms: i64) {
        self.ms += ms;
        self.core.handle(at(self.ms), Input::Tick);
    }

    /// Passes in a message. Returns the peer actions that it causes.
    pub fn receive(&mut self, message: PeerMessage) -> Vec<PeerAction> {
        self.peers();
        self.core.handle(at(self.ms), Input::Peer(message));
        self.peers()
    }

    pub fn on_archive(&mut self, input: ArchiveInput) {
        self.core.handle(at(self.ms), Input::Archive(input));
    }

    pub fn introduce(&mut self, from: MemberId, introduction: &consensus::Introduction) {
        self.core.handle(at(self.ms), Input::Introduction(from, introduction));
    }

    /// Performs the queued peer actions, and returns them.
    pub fn peers(&mut self) -> Vec<PeerAction> {
        let mut all = Vec::new();
        self.core.drain_peers(|action| {
            all.push(action.clone());
            Outcome::Done
        });
        all
    }

    /// Performs the queued archive actions, and returns them.
    pub fn archive(&mut self) -> Vec<ArchiveAction> {
        let mut all = Vec::new();
        self.core.drain_archive(|action| {
            all.push(*action);
            Outcome::Done
        });
        all
    }

    /// Appends all due events to the log, and returns their names. Each event takes 96 bytes.
    pub fn log(&mut self) -> Vec<String> {
        let (mut all, published) = (Vec::new(), &mut self.published);
        self.core.drain_log(at(self.ms), |action: &LogAction<'_>| {
            all.push(format!("{action:?}").split(' ').next().unwrap().into());
            *published += 96;
            Outcome::Appended(Position(*published))
        });
        all
    }

    /// Lets member 0 win an election with the votes of all members. Returns its term.
    pub fn win_election(&mut self) -> LeadershipTermId {
        let mut actions = Vec::new();
        for member in [ONE, TWO] {
            actions.append(&mut self.receive(canvass(member, -1, 0)));
        }
        if self.core.status().election_state != ElectionState::CandidateBallot {
            // A member waits for at most 1 s before it requests votes, unless a ballot has failed.
            self.tick(1);
            self.tick(1_000);
            actions.append(&mut self.peers());
        }
        let candidate_term = actions.into_iter().find_map(|action| match action {
            PeerAction::Send { message: PeerMessage::RequestVote(m), .. } => {
                Some(m.candidate_term_id)
            }
            _ => None,
        });
        let candidate_term = candidate_term.unwrap();
        for member in [ONE, TWO] {
            self.core.handle(at(self.ms), Input::Peer(vote(member, candidate_term)));
        }
        assert_eq!(self.core.status().election_state, ElectionState::LeaderLogReplication);
        candidate_term
    }

    /// Lets member 0 win an election with the votes of all members, and come into service with a
    /// log that is committed up to the event of its term. Returns its term.
    pub fn lead(&mut self) -> LeadershipTermId {
        let led_term = self.win_election();
        let position = self.core.status().append_position;
        self.peers();
        self.archive();
        self.on_archive(ArchiveInput::PublicationReady { session_id: 9 });
        // With member 1, a quorum has recorded the term.
        self.receive(append(ONE, led_term, position.0));
        self.tick(1);
        // The leader first replays the log of earlier terms to its services.
        if self.core.status().log_position < position {
            let position = self.core.status().log_position;
            self.on_archive(ArchiveInput::ImageJoined { session_id: 5, position });
            self.tick(1);
            self.core.handle(at(self.ms), Input::Consumed(self.core.status().append_position));
            self.tick(1);
        }
        let recording_id = RecordingId(3);
        self.on_archive(ArchiveInput::RecordingStarted { recording_id, position });
        self.tick(1);
        self.published = position.0;
        assert_eq!(self.log(), ["NewLeadershipTerm"]);
        self.receive(append(ONE, led_term, self.published));
        self.record_all();
        assert_eq!(self.core.status().commit_position, Position(self.published));
        led_term
    }

    /// Lets the core join the log of member 1, which leads in term `led_term` and has committed up
    /// to `end`. Returns the peer actions that the core requests meanwhile.
    pub fn follow_leader(
        &mut self,
        table: &[(i64, i64)],
        led_term: i64,
        end: i64,
    ) -> Vec<PeerAction> {
        self.receive(new_leadership_term(table, led_term, led_term));
        self.core.handle(at(self.ms), Input::Peer(commit(ONE, led_term, end)));
        self.tick(1);
        // The core first replays its own log to its services.
        let replay = self.archive();
        if replay.iter().any(|action| matches!(action, ArchiveAction::StartReplay { .. })) {
            let position = self.core.status().log_position;
            self.on_archive(ArchiveInput::ImageJoined { session_id: 5, position });
            self.tick(1);
            let read = self.core.status().append_position;
            self.core.handle(at(self.ms), Input::Consumed(read));
            self.tick(1);
            self.archive();
        }
        // Then it joins the leader's log, with a catch-up if it is behind.
        let position = self.core.status().append_position;
        self.on_archive(ArchiveInput::CatchupReady);
        self.on_archive(ArchiveInput::ImageJoined { session_id: 6, position });
        let recording_id = RecordingId(0);
        self.on_archive(ArchiveInput::RecordingStarted { recording_id, position });
        self.tick(1);
        self.core.handle(at(self.ms), Input::Recorded(Position(end)));
        self.core.handle(at(self.ms), Input::Consumed(Position(end)));
        let mut actions = self.peers();
        actions.append(&mut self.receive(stop_catchup(led_term)));
        self.tick(1);
        actions.append(&mut self.peers());
        actions
    }

    /// The only member of a cluster, after its election.
    pub fn single() -> Self {
        let mut bench = Self::with(1, &Recovery::empty(), |_| {});
        bench.peers();
        assert_eq!(bench.archive(), [ArchiveAction::CreatePublication { position: Position(0) }]);
        bench.on_archive(ArchiveInput::PublicationReady { session_id: 9 });
        assert_eq!(bench.archive(), [ArchiveAction::RecordPublication]);
        let recording_id = RecordingId(3);
        let position = Position(0);
        bench.on_archive(ArchiveInput::RecordingStarted { recording_id, position });
        bench.tick(1);
        assert_eq!(bench.log(), ["NewLeadershipTerm"]);
        bench.record_all();
        assert!(bench.core.status().is_leading);
        bench
    }

    /// Reports that the archive has recorded everything that was published, and passes in a tick.
    pub fn record_all(&mut self) {
        let recorded = Input::Recorded(Position(self.published));
        self.core.handle(at(self.ms), recorded);
        self.core.handle(at(self.ms), Input::Tick);
    }
}

/// The monotonic time `ms` milliseconds after the start. The wall clock advances by only `ms`
/// nanoseconds, because the tests with these times do not depend on it.
pub fn at(ms: i64) -> Now {
    Now { mono: Nanos::from_millis(5_000 + ms), epoch: EpochNanos(1_000_000_000_000 + ms) }
}

/// The report of a member in the canvass, whose log ends at `position` in the term `log_term`.
pub fn canvass(from: MemberId, log_term: i64, position: i64) -> PeerMessage {
    PeerMessage::CanvassPosition(CanvassPosition {
        log_leadership_term_id: term(log_term),
        log_position: Position(position),
        leadership_term_id: term(log_term),
        follower_member_id: from,
    })
}

/// A request for votes in the term `candidate`. The log of the candidate `from` ends at `position`
/// in the term `log_term`.
pub fn request(from: MemberId, candidate: i64, log_term: i64, position: i64) -> PeerMessage {
    PeerMessage::RequestVote(RequestVote {
        log_leadership_term_id: term(log_term),
        log_position: Position(position),
        candidate_term_id: term(candidate),
        candidate_member_id: from,
    })
}

/// A vote for member 0 in the term `candidate`.
pub fn vote(from: MemberId, candidate: LeadershipTermId) -> PeerMessage {
    PeerMessage::Vote(Vote {
        candidate_term_id: candidate,
        log_leadership_term_id: term(-1),
        log_position: Position(0),
        candidate_member_id: MemberId(0),
        follower_member_id: from,
        vote: true,
    })
}

/// The report of a follower of the term `at_term` that it has recorded the log up to `position`.
pub fn append(from: MemberId, at_term: LeadershipTermId, position: i64) -> PeerMessage {
    PeerMessage::AppendPosition(AppendPosition {
        leadership_term_id: at_term,
        log_position: Position(position),
        follower_member_id: from,
        is_catchup: false,
    })
}

/// The answer of member 1, the leader of the term `led_term`, to a member that has reported the log
/// term `log_term`. It names the next term after `log_term`, and where this next term begins and
/// ends. `table` has the terms of the leader's log as `(term, base)`.
pub fn new_leadership_term(table: &[(i64, i64)], led_term: i64, log_term: i64) -> PeerMessage {
    let (table, _) = TermTable::load(&records(table), Position(i64::MAX), true).unwrap();
    let base = table.base_of(term(led_term)).unwrap();
    // Like a leader of Coracle, this skips empty terms.
    let begins = |id: i64| table.base_of(term(id));
    let next = (log_term + 1..=led_term).rev().find(|&id| begins(id) == begins(log_term + 1));
    let next = term(next.unwrap_or(log_term + 1));
    let has_next = log_term < led_term;
    PeerMessage::NewLeadershipTerm(NewLeadershipTerm {
        log_leadership_term_id: term(log_term),
        next_leadership_term_id: has_next.then_some(next),
        next_term_base_log_position: table.base_of(next).filter(|_| has_next),
        next_log_position: table.end_of(next).filter(|_| has_next),
        leadership_term_id: term(led_term),
        term_base_log_position: base,
        log_position: base,
        leader_recording_id: RecordingId(4),
        timestamp: 0,
        leader_member_id: ONE,
        log_session_id: 11,
        is_startup: false,
        commit_position: Some(Position(0)),
    })
}

/// The votes that these actions send: true for the candidate, false against it.
pub fn votes(actions: &[PeerAction]) -> Vec<bool> {
    let vote = |action: &PeerAction| match action {
        PeerAction::Send { message: PeerMessage::Vote(m), .. } => Some(m.vote),
        _ => None,
    };
    actions.iter().filter_map(vote).collect()
}

/// Log terms and positions of the canvass positions that were sent to member 1.
pub fn canvassed(actions: &[PeerAction]) -> Vec<(i64, i64)> {
    let canvass = |action: &PeerAction| match action {
        PeerAction::Send { to, message: PeerMessage::CanvassPosition(m) } if *to == ONE => {
            Some((m.log_leadership_term_id.0, m.log_position.0))
        }
        _ => None,
    };
    actions.iter().filter_map(canvass).collect()
}

/// The commit position of `from`, the leader of the term `led_term`.
pub fn commit(from: MemberId, led_term: i64, position: i64) -> PeerMessage {
    PeerMessage::CommitPosition(CommitPosition {
        leadership_term_id: term(led_term),
        log_position: Position(position),
        leader_member_id: from,
    })
}

/// The leader's message that ends the catch-up of member 0.
pub fn stop_catchup(led_term: i64) -> PeerMessage {
    PeerMessage::StopCatchup(StopCatchup {
        leadership_term_id: term(led_term),
        follower_member_id: MemberId(0),
    })
}
