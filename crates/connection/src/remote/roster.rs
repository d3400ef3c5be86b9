//! [`Roster`]: the endpoints that an operator asks. The operator's list may be outdated, so the
//! members name the present ones in their answers to `FindLeader`.

use wire::cluster::operator::Outcome;

use super::Response;
use crate::members;

/// No further endpoints are taken from answers.
const ENDPOINTS_MAX: usize = 256;

#[derive(Default)]
pub(super) struct Roster {
    /// Those of the operator's list come first. Each has the id of the member that has answered
    /// there, which the cluster may know under another name.
    entries: Vec<(String, Option<i32>)>,
    named_count: usize,
    /// The id and the endpoint of each member, by the best answer.
    present: Vec<(i32, String)>,
    /// Whether the sender of that answer leads, and whether it knows a leader.
    rank: (bool, bool),
}

impl Roster {
    pub(super) fn new(named: &[String]) -> Self {
        let entries = named.iter().map(|it| (it.clone(), None)).collect();
        Self { entries, named_count: named.len(), ..Self::default() }
    }

    pub(super) const fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn endpoint(&self, index: usize) -> &str {
        &self.entries[index].0
    }

    pub(super) const fn is_named(&self, index: usize) -> bool {
        index < self.named_count
    }

    /// Whether the operator has named this endpoint, or the cluster still does.
    pub(super) fn is_wanted(&self, index: usize) -> bool {
        self.is_named(index) || self.present.iter().any(|it| it.1 == self.endpoint(index))
    }

    /// Lets the next answer count, whichever member sends it.
    pub(super) const fn begin_round(&mut self) {
        self.rank = (false, false);
    }

    /// Takes the members from an answer to `FindLeader`, and leaves the first line of its text. An
    /// earlier Coracle sends only that line.
    pub(super) fn learn(&mut self, index: usize, answer: &mut Response) {
        let text = std::mem::take(&mut answer.text);
        let mut lines = text.split('\n');
        answer.text = lines.next().unwrap_or_default().to_string();
        let (Some(own_id), Some(list)) = (lines.next(), lines.next()) else { return };
        self.entries[index].1 = own_id.parse().ok();
        let rank = (answer.outcome == Outcome::Done, answer.leader_member_id >= 0);
        if rank >= self.rank {
            let entry = |text: &str| {
                let (id, endpoint) = text.split_once('=')?;
                Some((id.parse().ok()?, members::parse(endpoint, 0).ok()?.first()?.endpoint()))
            };
            (self.present, self.rank) = (list.split(',').filter_map(entry).collect(), rank);
        }
    }

    /// Adds a present member that has not answered at any endpoint, and returns its endpoint.
    /// `has_answered` tells by the index whether an answer of this round has arrived.
    pub(super) fn add_missing(&mut self, has_answered: impl Fn(usize) -> bool) -> Option<&str> {
        let is_known = |(id, endpoint): &&(i32, String)| {
            let mut entries = self.entries.iter().enumerate();
            entries.any(|(index, it)| it.0 == *endpoint || it.1 == Some(*id) && has_answered(index))
        };
        let (_, endpoint) = self.present.iter().find(|it| !is_known(it))?;
        (self.entries.len() < ENDPOINTS_MAX).then(|| {
            self.entries.push((endpoint.clone(), None));
            endpoint.as_str()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learn(roster: &mut Roster, index: usize, leader_member_id: i32, text: &str) -> String {
        let mut answer =
            Response { outcome: Outcome::NotLeader, leader_member_id, text: text.to_string() };
        roster.learn(index, &mut answer);
        answer.text
    }

    fn added(roster: &mut Roster) -> Vec<String> {
        std::iter::from_fn(|| roster.add_missing(|_| true).map(String::from)).collect()
    }

    #[test]
    fn only_members_that_have_not_answered_under_another_name_are_added() {
        let mut roster = Roster::new(&["public:1".into(), "removed:1".into()]);
        assert_eq!(learn(&mut roster, 0, 3, "no\n0\n0=a:1,1=new:1,3=d:1,4=e:1|mtu=8k"), "no");
        assert_eq!(learn(&mut roster, 1, -1, "no\n\n0=a:1,2=c:1"), "no");
        assert_eq!(added(&mut roster), ["new:1", "d:1"]);
    }

    #[test]
    fn a_learned_member_is_no_longer_wanted_once_it_is_removed() {
        let mut roster = Roster::new(&["a:1".into()]);
        learn(&mut roster, 0, 0, "\n0\n0=a:1,1=b:1");
        assert_eq!(added(&mut roster), ["b:1"]);
        assert_eq!(learn(&mut roster, 0, 0, "of an earlier version"), "of an earlier version");
        assert!(roster.is_wanted(1));
        learn(&mut roster, 0, 0, "\n0\n0=a:1");
        assert!(roster.is_wanted(0) && !roster.is_wanted(1));
    }
}
