//! Decides from what clients and monitors show whether a cluster is live and its health checks tell
//! the truth. docs/internals/chaos.md, "Checks", has the rules. This module does no I/O.

use runtime::Nanos;

use super::health::{Answer, Reading};
use super::seconds;

/// The clients, in the order of [`Observation::waits`].
pub(super) const CLIENTS: [&str; 2] = ["connected client", "new client"];
/// While the connected client waits for less than this, the cluster counts as serving.
const SERVING_WAIT_MAX: Nanos = Nanos::from_secs(1);

/// What a fault does to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Sound,
    /// The member cannot do its work. Its `/ready` must fail with one of these words.
    Hindered(&'static [&'static str]),
    /// The member has a fault that may or may not hinder it.
    Unknown,
}

/// The cluster at one moment.
pub(super) struct Observation {
    pub(super) now: Nanos,
    /// How long each of [`CLIENTS`] has been waiting for an answer.
    pub(super) waits: [Nanos; 2],
    pub(super) leader: Option<usize>,
    pub(super) members: Vec<(Condition, Reading)>,
}

/// For each rule, since when a member has been breaking it without a pause.
#[derive(Clone, Default)]
struct MemberRecord {
    ready_without_answers: Option<Nanos>,
    hindered_without_cause: Option<Nanos>,
    sound_but_not_ready: Option<Nanos>,
    sound_but_silent: Option<Nanos>,
    /// The sum of the earlier periods of `hindered_without_cause`. So a member that is ready most
    /// of the time does not pass by failing now and then.
    earlier_time_without_cause: Nanos,
}

/// Checks the observations during one fault, or during a time without faults.
pub(super) struct Checker {
    /// The longest time for which a client may wait, and a health check may be wrong.
    limit: Nanos,
    members: Vec<MemberRecord>,
    /// The longest wait of each of [`CLIENTS`].
    pub(super) longest_waits: [Nanos; 2],
    /// The last text with which a hindered member has named a cause.
    pub(super) last_cause: Option<String>,
}

impl Checker {
    pub(super) fn new(limit: Nanos, member_count: usize) -> Self {
        let members = vec![MemberRecord::default(); member_count];
        Self { limit, members, longest_waits: [Nanos(0); 2], last_cause: None }
    }

    /// Whether all health checks were right in the last observation.
    pub(super) fn is_health_right(&self) -> bool {
        self.members.iter().all(|it| {
            it.hindered_without_cause.or(it.sound_but_not_ready).or(it.sound_but_silent).is_none()
        })
    }

    /// The longest time for which a hindered member has not named a cause, in completed periods.
    pub(super) fn time_without_cause(&self) -> Nanos {
        self.members.iter().map(|it| it.earlier_time_without_cause).max().unwrap_or(Nanos(0))
    }

    /// Returns the rules that are violated now.
    pub(super) fn check(&mut self, observation: &Observation) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (index, wait) in observation.waits.into_iter().enumerate() {
            self.longest_waits[index] = self.longest_waits[index].max(wait);
            if wait > self.limit {
                let text = format!("a {} has no answer after {}", CLIENTS[index], seconds(wait));
                violations.push(Violation { rule: Rule::Liveness, index, text });
            }
        }
        for id in 0..self.members.len() {
            violations.extend(self.check_member(id, observation));
        }
        violations
    }

    fn check_member(&mut self, id: usize, observation: &Observation) -> Vec<Violation> {
        let Observation { now, waits: [wait, _], leader, .. } = *observation;
        let (condition, Reading { ready, health }) = &observation.members[id];
        let (record, limit) = (&mut self.members[id], self.limit);
        let lasts = |since: &mut Option<Nanos>, is_broken: bool, limit: Nanos| {
            *since = is_broken.then(|| since.unwrap_or(now));
            since.map(|since| now - since).filter(|time| *time > limit).map(seconds)
        };
        let mut violations = Vec::new();
        let mut report = |rule, text: Option<String>| {
            let text = text.map(|text| format!("member {id} {text}"));
            violations.extend(text.map(|text| Violation { rule, index: id, text }));
        };
        let (is_serving, is_sound) = (wait < SERVING_WAIT_MAX, *condition == Condition::Sound);

        let is_broken = !is_serving && leader.is_none_or(|it| it == id) && *ready == Answer::Ok;
        let time = lasts(&mut record.ready_without_answers, is_broken, Nanos(limit.0 / 2));
        let text = time.map(|_| format!("is ready, but no answer came for {}", seconds(wait)));
        report(Rule::ReadyWithoutAnswers, text);

        let is_broken = match (condition, ready) {
            (Condition::Hindered(words), Answer::Failed(text))
                if words.iter().any(|word| text.contains(word)) =>
            {
                self.last_cause = Some(text.clone());
                false
            }
            (Condition::Hindered(_), _) => true,
            _ => false,
        };
        if let Some(since) = record.hindered_without_cause.filter(|_| !is_broken) {
            record.earlier_time_without_cause = record.earlier_time_without_cause + (now - since);
        }
        let remaining = limit - record.earlier_time_without_cause;
        let time = lasts(&mut record.hindered_without_cause, is_broken, remaining);
        let text = time.map(|_| format!("has not named its fault for {}", seconds(limit)));
        let text = text.map(|text| format!("{text}: /ready is {ready}"));
        report(Rule::HinderedWithoutCause, text);

        let is_broken = is_sound && is_serving && *ready != Answer::Ok;
        let time = lasts(&mut record.sound_but_not_ready, is_broken, limit);
        let text = time.map(|time| format!("is sound, but /ready has failed for {time}: {ready}"));
        report(Rule::SoundButNotReady, text);

        // A supervisor restarts a member whose `/health` fails. A busy host may delay an answer.
        let time = lasts(&mut record.sound_but_silent, is_sound && *health == Answer::None, limit);
        let has_failed = time.is_some() || is_sound && matches!(health, Answer::Failed(_));
        report(Rule::SoundButUnhealthy, has_failed.then(|| format!("is sound: /health {health}")));
        violations
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Liveness,
    ReadyWithoutAnswers,
    HinderedWithoutCause,
    SoundButNotReady,
    SoundButUnhealthy,
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) rule: Rule,
    /// The id of the member, or for `Liveness` the index of the client.
    pub(super) index: usize,
    pub(super) text: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK: Condition = Condition::Hindered(&["disk"]);

    fn member(condition: Condition, ready: &str) -> (Condition, Reading) {
        let ready = if ready == "ok" { Answer::Ok } else { Answer::Failed(ready.to_string()) };
        (condition, Reading { ready, health: Answer::Ok })
    }

    /// The first violation within 30 s and its second. `wait` gives the wait of both clients.
    fn first_violation(
        members: &[(Condition, Reading)],
        leader: Option<usize>,
        wait: fn(i64) -> i64,
    ) -> Option<(i64, Rule, usize)> {
        let mut checker = Checker::new(Nanos::from_secs(10), members.len());
        (0..30).find_map(|second| {
            let (now, waits) = (Nanos::from_secs(second), [Nanos::from_secs(wait(second)); 2]);
            let observation = Observation { now, waits, leader, members: members.to_vec() };
            checker.check(&observation).first().map(|it| (second, it.rule, it.index))
        })
    }

    #[test]
    fn a_serving_cluster_whose_hindered_member_names_its_fault_passes() {
        let members = [member(Condition::Sound, "ok"), member(DISK, "the disk is slow")];
        assert_eq!(first_violation(&members, Some(0), |_| 0), None);
    }

    #[test]
    fn a_wait_above_the_limit_fails_even_if_no_member_is_ready() {
        let members = [member(Condition::Sound, "no leader")];
        assert_eq!(first_violation(&members, None, |it| it), Some((11, Rule::Liveness, 0)));
    }

    #[test]
    fn without_answers_the_leader_must_not_be_ready_and_without_a_leader_no_member() {
        let members = [member(Condition::Sound, "stalled"), member(Condition::Sound, "ok")];
        let violation = Some((7, Rule::ReadyWithoutAnswers, 1));
        assert_eq!(first_violation(&members, Some(1), |it| it), violation);
        assert_eq!(first_violation(&members, None, |it| it), violation);
        assert_eq!(first_violation(&members, Some(0), |it| it % 10), None);
        assert_eq!(first_violation(&members, Some(1), |it| it % 5), None);
    }

    #[test]
    fn a_hindered_member_must_name_the_right_cause() {
        for text in ["ok", "", "the service hangs"] {
            let violation = first_violation(&[member(DISK, text)], None, |_| 0);
            assert_eq!(violation, Some((11, Rule::HinderedWithoutCause, 0)), "{text}");
        }
    }

    #[test]
    fn a_hindered_member_that_is_ready_most_of_the_time_fails() {
        let mut checker = Checker::new(Nanos::from_secs(10), 1);
        let failing_second = (0..30).find(|second| {
            let members = vec![member(DISK, if second % 4 == 3 { "disk" } else { "ok" })];
            let (now, waits) = (Nanos::from_secs(*second), [Nanos(0); 2]);
            !checker.check(&Observation { now, waits, leader: None, members }).is_empty()
        });
        assert_eq!(failing_second, Some(14));
    }

    #[test]
    fn a_sound_member_of_a_serving_cluster_must_be_ready_and_healthy() {
        let mut members = [member(Condition::Unknown, "no"), member(Condition::Sound, "no")];
        assert_eq!(first_violation(&members, None, |_| 0), Some((11, Rule::SoundButNotReady, 1)));
        members[1].1 = Reading { ready: Answer::Ok, health: Answer::None };
        assert_eq!(first_violation(&members, None, |_| 0), Some((11, Rule::SoundButUnhealthy, 1)));
        members[1].1.health = Answer::Failed("stalled".to_string());
        assert_eq!(first_violation(&members, None, |_| 0), Some((0, Rule::SoundButUnhealthy, 1)));
    }
}
