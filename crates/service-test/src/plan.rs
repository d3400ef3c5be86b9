//! The plan of a run: the messages and faults that are generated from a seed.

use std::fmt;

use runtime::Nanos;
use runtime::random::Rng;

use crate::nodes::MEMBERS;
use crate::setup::Setup;

/// A plan has one fault for this many messages.
const MESSAGES_PER_FAULT: usize = 20;

/// Something that happens to the simulated cluster while clients send messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Fault {
    /// The leader is killed, and starts again.
    KillLeader,
    /// A follower is killed, and starts again.
    KillFollower,
    /// The leader shuts down gracefully, and starts again.
    RestartLeader,
    /// All members lose power, and start again.
    PowerCut,
    /// A follower is killed, and starts again with an empty disk. At most once in a run.
    LoseDisk,
    /// The network separates the leader from the other members and the clients.
    IsolateLeader,
    /// The network separates a follower from the other members and the clients.
    IsolateFollower,
    /// The process of a member is paused, as by SIGSTOP.
    PauseMember,
    /// The disk of a member is slow.
    SlowDisk,
    /// All links lose, repeat and reorder datagrams.
    BadNetwork,
    /// Nothing from the leader reaches the clients, so `ExactlyOnce` sends its messages again.
    LoseAnswers,
    /// A client closes its session, and opens a new one.
    Reconnect,
    /// The cluster takes a snapshot, from which members start later.
    Snapshot,
    /// A client closes its connection, and goes on as a new one. Only for a typed service with
    /// `Disconnects`, and without a model, which would not know what `on_disconnect` does.
    Disconnect,
}

impl Fault {
    /// Every fault.
    pub const ALL: &[Self] = &[
        Self::KillLeader,
        Self::KillFollower,
        Self::RestartLeader,
        Self::PowerCut,
        Self::LoseDisk,
        Self::IsolateLeader,
        Self::IsolateFollower,
        Self::PauseMember,
        Self::SlowDisk,
        Self::BadNetwork,
        Self::LoseAnswers,
        Self::Reconnect,
        Self::Snapshot,
        Self::Disconnect,
    ];
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::KillLeader => "the leader is killed",
            Self::KillFollower => "a follower is killed",
            Self::RestartLeader => "the leader restarts",
            Self::PowerCut => "all members lose power",
            Self::LoseDisk => "a follower loses its disk",
            Self::IsolateLeader => "the leader is cut off",
            Self::IsolateFollower => "a follower is cut off",
            Self::PauseMember => "a member is paused",
            Self::SlowDisk => "a disk is slow",
            Self::BadNetwork => "the network loses datagrams",
            Self::LoseAnswers => "answers are lost",
            Self::Reconnect => "a client opens a new session",
            Self::Snapshot => "the cluster takes a snapshot",
            Self::Disconnect => "a client disconnects",
        })
    }
}

/// One step of a plan. After a failure, the plan is minimised: steps that the failure does not need
/// are removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlanStep {
    /// Position in the complete plan, counted from 1. Also seeds the details of a fault.
    pub(crate) number: usize,
    /// Simulated time between the previous step and this one.
    pub(crate) delay: Nanos,
    pub(crate) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Send {
        client: usize,
        payload: Vec<u8>,
    },
    Inject(Fault),
    Query(Vec<u8>),
    /// A member starts with the new or the old program. Then an operator tries to switch.
    Install {
        member: usize,
        is_new: bool,
    },
}

/// The complete plan of a seed. `next_message` is the user's generator.
pub(crate) fn generate(
    setup: &Setup,
    seed: u64,
    mut next_message: impl FnMut(&mut Rng) -> Vec<u8>,
) -> Vec<PlanStep> {
    // The user's generator has random numbers of its own, so that a change of the generator does
    // not change the faults of a seed.
    let (mut rng, mut message_rng) = (Rng::new(seed, "plan"), Rng::new(seed, "messages"));
    let mut actions: Vec<_> = (0..setup.message_count)
        .map(|_| Action::Send {
            client: random_index(&mut rng, setup.clients),
            payload: next_message(&mut message_rng),
        })
        .collect();
    for fault in generate_faults(setup, &mut rng) {
        actions.insert(random_index(&mut rng, actions.len()), Action::Inject(fault));
    }
    if let Some(mut next) = setup.queries.as_ref().map(|create| create()) {
        for _ in 0..setup.message_count.div_ceil(2) {
            let query = Action::Query(next(&mut message_rng));
            actions.insert(random_index(&mut rng, actions.len()), query);
        }
    }
    if setup.upgrade.is_some() {
        let (first, mut at) = (random_index(&mut rng, MEMBERS), 0);
        for (turn, is_new) in [(0, true), (1, true), (0, false), (2, true), (0, true)] {
            at = actions.len().min(at + 1 + random_index(&mut rng, actions.len() / 5));
            actions.insert(at, Action::Install { member: (first + turn) % MEMBERS, is_new });
        }
    }
    let step = |(number, action)| {
        let longest_micros = if rng.chance(0.05) { 100_000 } else { 3_000 };
        let delay = Nanos::from_micros(rng.below(longest_micros).cast_signed());
        PlanStep { number, delay, action }
    };
    (1..).zip(actions).map(step).collect()
}

fn generate_faults(setup: &Setup, rng: &mut Rng) -> Vec<Fault> {
    let mut allowed = setup.faults.clone();
    allowed.retain(|it| *it != Fault::Disconnect || setup.has_disconnects && setup.model.is_none());
    // If snapshots are allowed, every run takes one, so that restarted members often load a
    // snapshot.
    let mut faults = Vec::from_iter(allowed.iter().copied().find(|it| *it == Fault::Snapshot));
    for _ in 0..setup.message_count.div_ceil(MESSAGES_PER_FAULT) {
        let Some(&fault) = allowed.get(random_index(rng, allowed.len())) else { break };
        faults.push(fault);
        if fault == Fault::LoseDisk {
            allowed.retain(|other| *other != fault);
        }
    }
    faults
}

/// A random index below `length`; 0 if `length` is 0.
pub(crate) fn random_index(rng: &mut Rng, length: usize) -> usize {
    usize::try_from(rng.below(length as u64)).unwrap_or(0)
}
