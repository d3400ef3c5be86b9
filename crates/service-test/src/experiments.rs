//! Finds out what a service depends on besides its log.
//!
//! A run on the simulated cluster produces a log. A new instance of the service executes this log
//! as the leader: this is the *baseline*. Each *experiment* then executes the log on another
//! instance, with one condition changed, and compares that instance with the baseline after every
//! event. If the two differ, the changed condition is the cause. The difference is found even if
//! none of the faults that were injected in the run revealed it.

use cluster_service::{Role, SendError};
use runtime::{EpochNanos, Nanos, Now};

use crate::answers;
use crate::history::Entry;
use crate::instance::{Instance, Observation};
use crate::offline::{Comparer, Conditions, OfflineInstance};
use crate::problem::{FailureKind, Problem};

/// [`Experiment::Unchanged`] is repeated until it has executed about this many events. So a short
/// log is executed many times, and a difference that occurs only by chance is found reliably.
const REPEATED_EVENTS: usize = 300;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Experiment {
    /// Nothing is changed.
    Unchanged,
    /// Nothing is changed, but the instance runs in a later second of the wall clock than the
    /// baseline.
    LaterWallClock,
    /// The instance takes no snapshots. Its state is not compared, because reading the state can
    /// require a snapshot.
    NoSnapshots,
    /// The instance takes an additional snapshot after every event.
    TakeSnapshots,
    /// After every event, a new instance starts from a snapshot of the previous one.
    Restore,
    Follower,
    OtherMember,
    FailedSends,
    BackgroundWork,
    /// Every message that is executed comes a second time, as after a lost answer.
    RepeatedMessages,
}

/// The log of a run, and what the baseline did for each entry.
pub(crate) struct Baseline<'a> {
    pub(crate) log: &'a [Entry],
    pub(crate) observations: Vec<Observation>,
    /// The instance after the last entry.
    pub(crate) last: Option<Instance>,
}

impl<'a> Baseline<'a> {
    pub(crate) fn new(log: &'a [Entry], comparer: &Comparer) -> Result<Self, Problem> {
        let (mut observations, mut last) = (Vec::new(), None);
        if let Some(first) = log.first() {
            let mut offline = comparer.start(Conditions::LEADER, first)?;
            for entry in log {
                let observed = observe(&mut offline, entry, true);
                observations.push(observed.map_err(|it| it.at_event(entry, comparer.formatter()))?);
            }
            last = Some(offline.instance);
        }
        Ok(Self { log, observations, last })
    }

    /// Runs all experiments except [`Experiment::LaterWallClock`].
    pub(crate) fn run_all(
        &self,
        comparer: &mut Comparer,
        is_exactly_once: bool,
    ) -> Result<(), Problem> {
        use Experiment::{
            BackgroundWork, FailedSends, Follower, NoSnapshots, OtherMember, RepeatedMessages,
            Restore, TakeSnapshots, Unchanged,
        };
        let repetitions = (REPEATED_EVENTS / self.log.len().max(1)).clamp(1, 30);
        (0..repetitions).try_for_each(|_| self.run(Unchanged, comparer))?;
        let changed = [
            NoSnapshots,
            TakeSnapshots,
            Restore,
            Follower,
            OtherMember,
            FailedSends,
            BackgroundWork,
        ];
        for experiment in changed.into_iter().chain(is_exactly_once.then_some(RepeatedMessages)) {
            if let Err(problem) = self.run(experiment, comparer) {
                // Runs the log again under unchanged conditions. If that shows a difference too,
                // the changed condition is not the cause.
                (0..30).try_for_each(|_| self.run(Unchanged, comparer))?;
                return Err(problem);
            }
        }
        Ok(())
    }

    pub(crate) fn run(
        &self,
        experiment: Experiment,
        comparer: &mut Comparer,
    ) -> Result<(), Problem> {
        let Some(first) = self.log.first() else { return Ok(()) };
        let mut offline = comparer.start(experiment.conditions(), first)?;
        let is_repeating = experiment == Experiment::RepeatedMessages;
        // `RepeatedMessages` compares only outputs, because a repeated message changes the state of
        // `Deduplication`.
        let reads_state = !is_repeating && experiment != Experiment::NoSnapshots;
        let mut requests = answers::RequestFilter::new(true);
        for (entry, expected) in self.log.iter().zip(&self.observations) {
            let mut observed = observe(&mut offline, entry, reads_state);
            if is_repeating && requests.admit(entry).is_some() {
                observed = observed.and_then(|first| repeat(&mut offline, entry, first));
            }
            let lines = match observed {
                Ok(observation) => comparer.difference(entry, expected, &observation),
                Err(problem) => Some([vec!["continues".to_string()], problem_lines(problem)]),
            };
            let result = match lines {
                Some(lines) => Err(experiment.problem(lines)),
                None => experiment.after_event(&mut offline, entry, comparer),
            };
            result.map_err(|problem| problem.at_event(entry, comparer.formatter()))?;
        }
        Ok(())
    }
}

fn observe(
    offline: &mut OfflineInstance,
    entry: &Entry,
    reads_state: bool,
) -> Result<Observation, Problem> {
    offline.with_cluster(entry, |instance, cluster| {
        let mut observation = instance.on_event(cluster, &entry.event)?;
        observation.state = reads_state.then(|| instance.state(cluster)).transpose()?;
        for answered in &entry.queries {
            observation.answers.push(instance.query(&answered.query())?.unwrap_or_default());
        }
        Ok(observation)
    })
}

/// Delivers a request a second time. If the service gives different answers to the two deliveries,
/// returns the second observation. Otherwise returns `first`.
fn repeat(
    offline: &mut OfflineInstance,
    entry: &Entry,
    first: Observation,
) -> Result<Observation, Problem> {
    let second = observe(offline, entry, false)?;
    let [one, two] = [&first, &second].map(|it| answers::numbered_answers(&it.outputs).next());
    Ok(if one.is_some() && two.is_some() && one != two { second } else { first })
}

fn problem_lines(problem: Problem) -> Vec<String> {
    let lines: Vec<_> = problem.evidence.into_iter().flat_map(|(_, lines)| lines).collect();
    if lines.is_empty() { vec![problem.headline] } else { lines }
}

impl Experiment {
    const fn conditions(self) -> Conditions {
        let leader = Conditions::LEADER;
        match self {
            Self::Follower => Conditions { role: Role::Follower, ..leader },
            Self::OtherMember => Conditions { member_id: 1, ..leader },
            Self::FailedSends => {
                Conditions { send_error: Some(SendError::BackPressured), ..leader }
            }
            _ => leader,
        }
    }

    fn after_event(
        self,
        offline: &mut OfflineInstance,
        entry: &Entry,
        comparer: &Comparer,
    ) -> Result<(), Problem> {
        match self {
            Self::TakeSnapshots => drop(offline.with_cluster(entry, Instance::snapshot)?),
            Self::Restore => {
                let records = offline.with_cluster(entry, Instance::snapshot)?;
                *offline = comparer.restore(Conditions::LEADER, entry, &records)?;
            }
            Self::BackgroundWork => offline.with_cluster(entry, |instance, cluster| {
                // The clock advances one second for each 32 bytes of the log, so that all periodic
                // work is due.
                let mono = Nanos::from_secs(cluster.position().0 / 32);
                let now = Now { mono, epoch: EpochNanos(mono.0) };
                // Ignores failures of `do_background_work`. Even a correct service may fail here,
                // because no driver answers its requests. The run on the simulated cluster finds
                // real failures.
                let _ = instance.call("do_background_work", cluster, |service, cluster| {
                    let _ = service.do_background_work(cluster, now);
                });
            }),
            _ => {}
        }
        Ok(())
    }

    /// The problem to report if this experiment shows a difference. `lines[0]` describes what the
    /// baseline did, and `lines[1]` what the instance of this experiment did.
    fn problem(self, lines: [Vec<String>; 2]) -> Problem {
        let (kind, headline, subjects) = self.description();
        let advice = match self {
            Self::Unchanged if is_reordered(&lines) => {
                "The same things come in another order. The usual cause is a loop over a HashMap \
                 or HashSet, whose order is random: use BTreeMap or BTreeSet. Results of threads \
                 come in a random order too."
            }
            _ => self.advice(),
        };
        let [one, two] = lines;
        Problem {
            needs_later_wall_clock: self == Self::LaterWallClock,
            ..Problem::new(kind, headline)
        }
        .with_lines(subjects[0], one)
        .with_lines(subjects[1], two)
        .with_advice(advice)
    }

    /// Kind and headline of a difference, and names for the baseline and the other instance.
    const fn description(self) -> (FailureKind, &'static str, [&'static str; 2]) {
        match self {
            Self::Unchanged => (
                FailureKind::Nondeterministic,
                "the service is not deterministic: two members differ after the same log",
                ["one member", "another member"],
            ),
            Self::LaterWallClock => (
                FailureKind::Nondeterministic,
                "the service depends on when it executes the log",
                ["one member", "a member that runs a second later"],
            ),
            Self::NoSnapshots => (
                FailureKind::Snapshot,
                "taking a snapshot changes the service",
                ["a member that took snapshots", "a member that took none"],
            ),
            Self::TakeSnapshots => (
                FailureKind::Snapshot,
                "taking a snapshot changes the service",
                ["one member", "a member that took more snapshots"],
            ),
            Self::Restore => (
                FailureKind::Snapshot,
                "a snapshot does not restore the whole state",
                ["a member that kept running", "a member that started from a snapshot"],
            ),
            Self::Follower => (
                FailureKind::DependsOnMember,
                "the service depends on the role of its member",
                ["the leader", "a follower"],
            ),
            Self::OtherMember => (
                FailureKind::DependsOnMember,
                "the service depends on the id of its member",
                ["member 0", "member 1"],
            ),
            Self::FailedSends => (
                FailureKind::DependsOnSend,
                "the service depends on whether a message to a client could be sent",
                ["a member whose sends succeed", "a member whose sends fail"],
            ),
            Self::BackgroundWork => (
                FailureKind::BackgroundWork,
                "do_background_work changes the replicated state",
                ["a member without background work", "a member with background work"],
            ),
            Self::RepeatedMessages => (
                FailureKind::ExecutedTwice,
                "a request that a client repeats is executed twice",
                ["a member that got each request once", "a member that got each request twice"],
            ),
        }
    }

    const fn advice(self) -> &'static str {
        match self {
            Self::Unchanged => {
                "The state must follow from the log alone. Look for a clock (use Cluster::time), \
                 random numbers (keep a seeded generator in the state), a loop over a HashMap or \
                 HashSet (use BTreeMap or BTreeSet), threads, and static variables."
            }
            Self::LaterWallClock => {
                "Use Cluster::time instead of the machine's clock: it comes from the log, so it is \
                 the same on all members and after a restart."
            }
            Self::NoSnapshots | Self::TakeSnapshots => {
                "take_snapshot must change nothing. If it keeps a cursor, it must reset the cursor \
                 when it returns Step::Done."
            }
            Self::Restore => {
                "The snapshot was taken before this event. take_snapshot must write every field \
                 that affects later events, including Deduplication::records, and on_snapshot \
                 must read all of them."
            }
            Self::Follower => {
                "Every member must do the same for each event. Do not let Cluster::role or \
                 on_role_change decide about state, timers or service messages."
            }
            Self::OtherMember => "Do not use Cluster::member_id for the state or for answers.",
            Self::FailedSends => {
                "Cluster::send fails only on the leader, for example if the client is slow. The \
                 state must not depend on its result, and the service must not panic on an error."
            }
            Self::BackgroundWork => {
                "Members do background work at different times. Change the state in on_timer \
                 instead."
            }
            Self::RepeatedMessages => {
                "A client repeats a request until it gets the answer. Change the state only if \
                 Deduplication::admit returns Admission::Execute."
            }
        }
    }
}

/// Whether the lines about both instances have the same words, in another order.
fn is_reordered(lines: &[Vec<String>; 2]) -> bool {
    let [one, two] = lines.each_ref().map(|lines| {
        let mut words: Vec<_> =
            lines.iter().flat_map(|line| line.split(|it: char| !it.is_alphanumeric())).collect();
        words.sort_unstable();
        words
    });
    one == two && lines[0] != lines[1]
}
