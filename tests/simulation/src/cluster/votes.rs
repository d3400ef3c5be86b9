//! Reads all votes that members send over the network, and checks that no member votes for two
//! candidates in a term (invariant I-12 in docs/internals/invariants.md).

use std::collections::BTreeMap;

use wire::cluster::peer::Peer;
use wire::frame::{DATA_HEADER_LENGTH, FrameType, STREAM_ID_OFFSET, TYPE_OFFSET};

use super::frames::ALIGNMENT;

/// The stream id of consensus messages between members.
const CONSENSUS_STREAM_ID: i32 = 108;

/// All votes of a run.
#[derive(Debug, Default)]
pub(super) struct Votes {
    /// By voting member and term: the candidate that got the vote.
    candidates: BTreeMap<(i32, i64), i32>,
    /// Members that voted since the test last cleared this list.
    pub(super) recent_voters: Vec<usize>,
    /// Number of votes in the run. A vote that was sent several times counts once.
    pub(super) count: u64,
    pub(super) violations: Vec<String>,
}

impl Votes {
    /// Reads the votes in a datagram that leaves a host.
    pub(super) fn on_datagram(&mut self, bytes: &[u8]) {
        let mut rest = bytes;
        while let Some(header) = rest.first_chunk::<DATA_HEADER_LENGTH>() {
            let word = |at: usize| {
                i32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]])
            };
            let kind = u16::from_le_bytes([header[TYPE_OFFSET], header[TYPE_OFFSET + 1]]);
            let length = usize::try_from(word(0)).unwrap_or(0);
            if kind != FrameType::DATA.0 || word(STREAM_ID_OFFSET) != CONSENSUS_STREAM_ID {
                return;
            }
            let Some(message) = rest.get(DATA_HEADER_LENGTH..length) else { return };
            self.on_message(message);
            rest = rest.get(length.next_multiple_of(ALIGNMENT)..).unwrap_or_default();
        }
    }

    fn on_message(&mut self, message: &[u8]) {
        match Peer::decode(message) {
            Ok(Some(Peer::Vote(vote))) if vote.vote => {
                self.on_vote(
                    vote.follower_member_id,
                    vote.candidate_term_id,
                    vote.candidate_member_id,
                );
            }
            // A candidate votes for itself.
            Ok(Some(Peer::RequestVote(request))) => {
                let candidate = request.candidate_member_id;
                self.on_vote(candidate, request.candidate_term_id, candidate);
            }
            _ => {}
        }
    }

    /// The members that have voted for a candidate in a term, as a set of bits.
    pub(super) fn voters_for(&self, candidate: usize, term: i64) -> u32 {
        let votes =
            self.candidates.iter().filter(|it| (it.0.1, *it.1 as usize) == (term, candidate));
        votes.map(|((voter, _), _)| 1 << voter).sum()
    }

    /// Removes the votes of a member that lost its disk, in all terms, because the member no longer
    /// knows them.
    pub(super) fn forget(&mut self, member: usize) {
        let member = i32::try_from(member).unwrap_or_default();
        self.candidates.retain(|&(voter, _), _| voter != member);
    }

    fn on_vote(&mut self, member: i32, term: i64, candidate: i32) {
        if let Some(&earlier) = self.candidates.get(&(member, term)) {
            if earlier != candidate {
                self.violations.push(format!(
                    "I-12: member {member} voted for {earlier} and {candidate} in term {term}"
                ));
            }
            return;
        }
        self.candidates.insert((member, term), candidate);
        self.count += 1;
        self.recent_voters.extend(usize::try_from(member));
    }
}

#[cfg(test)]
mod tests {
    use wire::cluster::peer::Vote;
    use wire::message::Message;

    use super::*;

    /// A datagram with a frame for each vote. A vote is given as the ids of the voting member, the
    /// term and the candidate.
    fn datagram(votes: &[(i32, i64, i32)]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for &(member, term, candidate) in votes {
            let vote = Vote {
                candidate_term_id: term,
                log_leadership_term_id: 0,
                log_position: 0,
                candidate_member_id: candidate,
                follower_member_id: member,
                vote: true,
            };
            let mut frame = vec![0; DATA_HEADER_LENGTH + vote.encoded_length()];
            let length = i32::try_from(frame.len()).unwrap();
            frame[..4].copy_from_slice(&length.to_le_bytes());
            frame[TYPE_OFFSET] = 1; // A data frame.
            frame[STREAM_ID_OFFSET] = 108;
            vote.encode(&mut frame[DATA_HEADER_LENGTH..]).unwrap();
            frame.resize(frame.len().next_multiple_of(ALIGNMENT), 0);
            bytes.extend(frame);
        }
        bytes
    }

    #[test]
    fn a_member_may_repeat_its_vote_but_not_change_it() {
        let mut votes = Votes::default();
        votes.on_datagram(&datagram(&[(1, 5, 0), (2, 5, 2)]));
        votes.on_datagram(&datagram(&[(1, 5, 0), (1, 6, 2)]));
        assert_eq!((votes.count, &votes.violations[..]), (3, &[][..]));
        votes.on_datagram(&datagram(&[(1, 5, 2)]));
        assert_eq!(votes.violations.len(), 1);
    }

    #[test]
    fn a_member_may_vote_differently_after_it_lost_its_disk() {
        let mut votes = Votes::default();
        votes.on_datagram(&datagram(&[(1, 5, 0), (1, 11, 1), (2, 11, 2)]));
        votes.forget(1);
        votes.on_datagram(&datagram(&[(1, 5, 2), (1, 11, 0)]));
        assert!(votes.violations.is_empty(), "{:?}", votes.violations);
        votes.on_datagram(&datagram(&[(1, 11, 1), (2, 11, 0)]));
        assert_eq!(votes.violations.len(), 2, "later votes and other members are still checked");
    }

    #[test]
    fn other_datagrams_are_ignored() {
        let mut votes = Votes::default();
        let mut other = datagram(&[(1, 5, 0)]);
        other[STREAM_ID_OFFSET] = 100;
        votes.on_datagram(&other);
        votes.on_datagram(&[1, 2, 3]);
        votes.on_datagram(&[0; 64]);
        assert_eq!(votes.count, 0);
    }
}
