//! Draws faults from a seed, and injects them into processes, links, disks, shared memory and
//! clocks. Each fault ends after a few seconds; for faults that last, see [`crate::lasting`].

use std::collections::BTreeMap;
use std::fmt;

use os::clock;
use runtime::Nanos;
use runtime::random::Rng;

use crate::world::World;

/// Number of members of the cluster.
pub(crate) const MEMBERS: usize = 3;

/// The kinds of faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FaultKind {
    /// SIGKILL to a member, which is started again some time later.
    Kill,
    /// SIGKILL to all members at once. They are started again some time later.
    KillAll,
    /// SIGSTOP to a member, and SIGCONT some time later.
    Freeze,
    /// The network link of a member is down.
    LinkDown,
    /// All packets that reach a member are dropped.
    DropIncoming,
    /// All packets that a member sends are dropped.
    DropOutgoing,
    /// Packets that reach a member from one other member are dropped.
    DropIncomingFromOne,
    /// Packets between two members are dropped, in both directions.
    CutFromOne,
    /// The link of each member drops 1 to 25 % of the packets, at random.
    DropRandom,
    /// The leader is asked for a snapshot. This is not a fault, but it changes how members recover
    /// when they restart.
    Snapshot,
    /// The leader is asked to let one follower take a snapshot.
    FollowerSnapshot,
    /// The leader is asked to transfer its leadership.
    Transfer,
    /// SIGTERM to a member, which must shut down cleanly. It is started again some time later.
    Terminate,
    /// SIGKILL to a member, which is started again some time later with an empty disk.
    ReplaceDisk,
    /// The disk of a member is full.
    FillDisk,
    /// The shared memory of a member is full.
    FillMemory,
    /// The files of a member in shared memory are removed, as systemd does when a user logs out.
    RemoveMemoryFiles,
    /// SIGSTOP to all members at once, as when their host is suspended.
    FreezeAll,
    /// The wall clock of a member is moved by up to a day, ahead or back, and stays wrong.
    SetClock,
}

/// The kinds of faults, each with its relative frequency.
const KINDS: [(FaultKind, u64); 19] = [
    (FaultKind::Kill, 5),
    (FaultKind::KillAll, 1),
    (FaultKind::Freeze, 3),
    (FaultKind::LinkDown, 2),
    (FaultKind::DropIncoming, 2),
    (FaultKind::DropOutgoing, 2),
    (FaultKind::DropIncomingFromOne, 2),
    (FaultKind::CutFromOne, 2),
    (FaultKind::DropRandom, 2),
    (FaultKind::Snapshot, 2),
    (FaultKind::FollowerSnapshot, 2),
    (FaultKind::Transfer, 3),
    (FaultKind::Terminate, 3),
    (FaultKind::ReplaceDisk, 2),
    (FaultKind::FillDisk, 2),
    (FaultKind::FillMemory, 2),
    (FaultKind::RemoveMemoryFiles, 1),
    (FaultKind::FreezeAll, 1),
    (FaultKind::SetClock, 2),
];

/// How often each kind of fault was injected.
#[derive(Debug, Default)]
pub(crate) struct Totals(BTreeMap<FaultKind, u64>);

impl fmt::Display for Totals {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut count = |text: &str, kind| {
            let count = self.0.get(&kind).copied().unwrap_or(0);
            write!(formatter, "{text} {count}")
        };
        count("  SIGKILL", FaultKind::Kill)?;
        count(", to all members", FaultKind::KillAll)?;
        count(", SIGSTOP", FaultKind::Freeze)?;
        count(", links down", FaultKind::LinkDown)?;
        count(", dropped packets: incoming", FaultKind::DropIncoming)?;
        count(", outgoing", FaultKind::DropOutgoing)?;
        count(", from one member", FaultKind::DropIncomingFromOne)?;
        count(", from and to one member", FaultKind::CutFromOne)?;
        count(", random at all members", FaultKind::DropRandom)?;
        count("\n  requests: snapshots", FaultKind::Snapshot)?;
        count(", by a follower", FaultKind::FollowerSnapshot)?;
        count(", transfers", FaultKind::Transfer)?;
        count("; SIGTERM", FaultKind::Terminate)?;
        count(", disks replaced", FaultKind::ReplaceDisk)?;
        count("\n  disks full", FaultKind::FillDisk)?;
        count(", shared memory full", FaultKind::FillMemory)?;
        count(", shared memory emptied", FaultKind::RemoveMemoryFiles)?;
        count(", SIGSTOP to all members", FaultKind::FreezeAll)?;
        count(", clocks set", FaultKind::SetClock)
    }
}

/// A fault and its target.
struct Fault {
    kind: FaultKind,
    /// The member, unless the fault affects all members.
    id: usize,
    /// The other member, for faults between two members.
    other: usize,
    /// Percentage of packets that each link drops, for `DropRandom`.
    percent: u64,
    /// Offset of the wall clock in seconds, for `SetClock`.
    seconds: i64,
}

/// Injects faults for `total_duration`, one or two at a time, and checks after each such round that
/// the cluster recovers. When this function returns `Ok`, all faults have ended, except that clocks
/// stay wrong.
///
/// # Errors
/// A fault cannot be injected or ended, a client or member does not behave as it must, the cluster
/// does not recover, or a signal has stopped the run.
pub(crate) fn inject(
    world: &mut World,
    seed: u64,
    total_duration: Nanos,
) -> Result<Totals, String> {
    let mut rng = Rng::new(seed, "faults");
    let mut totals = Totals::default();
    let end = clock::now().mono + total_duration;
    // First each kind is injected once, in random order. After that, kinds are drawn by their
    // frequency.
    let kinds = supported_fault_kinds(world);
    let mut not_injected: Vec<FaultKind> = kinds.iter().map(|(kind, _)| *kind).collect();
    rng.shuffle(&mut not_injected);
    while clock::now().mono < end {
        let mut faults = Vec::new();
        let count = 1 + u64::from(rng.chance(0.2));
        for _ in 0..count {
            let kind = not_injected.pop().unwrap_or_else(|| draw_kind(&kinds, &mut rng));
            faults.push(draw_fault(kind, world, &mut rng));
        }
        // A cluster of three survives the loss of only one disk at a time.
        faults.dedup_by(|a, b| a.kind == FaultKind::ReplaceDisk && b.kind == a.kind);
        let replaces_disk = faults.iter().any(|fault| fault.kind == FaultKind::ReplaceDisk);
        for fault in &faults {
            *totals.0.entry(fault.kind).or_insert(0) += 1;
            let result =
                inject_fault(fault, world).map_err(|cause| format!("{:?}: {cause}", fault.kind));
            result?;
        }
        let duration = Nanos::from_millis(100 + rng.below(3_900).cast_signed());
        let result = world.run_for(duration);
        let injected: Vec<FaultKind> = faults.iter().map(|fault| fault.kind).collect();
        result.map_err(|cause| format!("during {injected:?}: {cause}"))?;
        // Heals `RemoveMemoryFiles` first, because `heal` waits for that member to exit by itself.
        // If a kill of the same member were healed first, the member would restart with new files,
        // and would never exit.
        faults.sort_by_key(|fault| fault.kind != FaultKind::RemoveMemoryFiles);
        let healed = faults.iter().try_for_each(|fault| heal(fault, world));
        healed.map_err(|cause| format!("healing {injected:?}: {cause}"))?;
        let pause = Nanos::from_millis(rng.below(2_500).cast_signed());
        let result = world.run_for(pause).and_then(|()| world.wait_for_answer());
        result.map_err(|cause| format!("after {injected:?}: {cause}"))?;
        if rng.chance(0.3) || replaces_disk {
            world.wait_until_active().map_err(|cause| format!("after {injected:?}: {cause}"))?;
        }
    }
    Ok(totals)
}

/// The kinds of faults that this host supports; prints those that it does not.
fn supported_fault_kinds(world: &World) -> Vec<(FaultKind, u64)> {
    let can_set_clock = (0..MEMBERS).all(|id| world.nodes.machine(id).can_set_clock());
    if !can_set_clock {
        println!("  not tested: wrong clocks, because libfaketime is not installed");
    }
    let is_possible = |(kind, _): &(FaultKind, u64)| *kind != FaultKind::SetClock || can_set_clock;
    KINDS.into_iter().filter(is_possible).collect()
}

fn draw_kind(kinds: &[(FaultKind, u64)], rng: &mut Rng) -> FaultKind {
    let sum: u64 = kinds.iter().map(|(_, weight)| weight).sum();
    let mut remaining = rng.below(sum);
    for (kind, weight) in kinds {
        if remaining < *weight {
            return *kind;
        }
        remaining -= weight;
    }
    // Never reached, because `remaining` was less than the sum of the weights.
    FaultKind::Kill
}

/// Draws the target and the parameters of a fault. The target is the leader in more than half of
/// the cases, because faults of the leader have the greatest effect.
fn draw_fault(kind: FaultKind, world: &World, rng: &mut Rng) -> Fault {
    let random_member = usize::try_from(rng.below(MEMBERS as u64)).unwrap_or(0);
    let is_request =
        matches!(kind, FaultKind::Snapshot | FaultKind::FollowerSnapshot | FaultKind::Transfer);
    let targets_leader = rng.chance(0.6) || is_request;
    let id = world.leader().filter(|_| targets_leader).unwrap_or(random_member);
    // Picks one of the two other members.
    let other = (id + 1 + usize::from(rng.chance(0.5))) % MEMBERS;
    let day = 86_400;
    let seconds = rng.below(2 * day).cast_signed() - day.cast_signed();
    Fault { kind, id, other, percent: 1 + rng.below(25), seconds }
}

fn inject_fault(fault: &Fault, world: &mut World) -> Result<(), String> {
    let Fault { id, other, percent, seconds, .. } = *fault;
    if matches!(
        fault.kind,
        FaultKind::FillDisk | FaultKind::FillMemory | FaultKind::RemoveMemoryFiles
    ) {
        world.nodes.allow_exit(id);
    }
    match fault.kind {
        FaultKind::Kill => world.nodes.kill(id),
        FaultKind::KillAll => (0..MEMBERS).try_for_each(|id| world.nodes.kill(id)),
        FaultKind::Freeze => world.nodes.freeze(id, true),
        FaultKind::LinkDown => world.network.set_link(id, false),
        FaultKind::DropIncoming => world.network.drop_incoming(id, None),
        FaultKind::DropOutgoing => world.network.drop_outgoing(id, None),
        FaultKind::DropIncomingFromOne => world.network.drop_incoming(id, Some(other)),
        FaultKind::CutFromOne => {
            world.network.drop_incoming(id, Some(other))?;
            world.network.drop_outgoing(id, Some(other))
        }
        FaultKind::DropRandom => {
            (0..MEMBERS).try_for_each(|id| world.network.drop_random(id, percent))
        }
        FaultKind::Snapshot => world.nodes.run_command(id, &["snapshot", "--timeout=5"]),
        FaultKind::FollowerSnapshot => {
            world.nodes.run_command(id, &["snapshot", "--follower", "--timeout=5"])
        }
        FaultKind::Transfer => world.nodes.run_command(id, &["cluster", "transfer-leadership"]),
        FaultKind::Terminate => world.nodes.terminate(id),
        FaultKind::ReplaceDisk => world.nodes.replace_disk(id),
        FaultKind::FillDisk => world.nodes.machine(id).fill_disk(),
        FaultKind::FillMemory => world.nodes.machine(id).fill_memory(),
        FaultKind::RemoveMemoryFiles => world.nodes.machine(id).remove_memory_files(),
        FaultKind::FreezeAll => (0..MEMBERS).try_for_each(|id| world.nodes.freeze(id, true)),
        FaultKind::SetClock => world.nodes.machine(id).set_clock(seconds),
    }
}

fn heal(fault: &Fault, world: &mut World) -> Result<(), String> {
    match fault.kind {
        FaultKind::Kill | FaultKind::KillAll | FaultKind::ReplaceDisk => {
            world.nodes.start_stopped_nodes()
        }
        FaultKind::Terminate => world.wait_for_termination(fault.id),
        FaultKind::FillDisk | FaultKind::FillMemory => {
            world.nodes.machine(fault.id).free_space()?;
            // The member may end a little later, because of a write that failed before.
            world.nodes.allow_exit(fault.id);
            Ok(())
        }
        FaultKind::RemoveMemoryFiles => {
            // A member that another fault has frozen cannot notice the missing files.
            world.nodes.freeze(fault.id, false)?;
            // `World::wait_for_answer` starts the member again.
            world.wait_for_exit(fault.id)
        }
        FaultKind::FreezeAll => (0..MEMBERS).try_for_each(|id| world.nodes.freeze(id, false)),
        FaultKind::Freeze => world.nodes.freeze(fault.id, false),
        FaultKind::DropRandom => (0..MEMBERS).try_for_each(|id| world.network.heal(id)),
        // A clock stays wrong until it is set again.
        FaultKind::SetClock => Ok(()),
        FaultKind::Snapshot | FaultKind::FollowerSnapshot | FaultKind::Transfer => Ok(()),
        _ => world.network.heal(fault.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_drawn_and_reported() {
        let mut rng = Rng::new(1, "test");
        let mut totals = Totals::default();
        for _ in 0..2_000 {
            *totals.0.entry(draw_kind(&KINDS, &mut rng)).or_insert(0) += 1;
        }
        assert_eq!(totals.0.len(), KINDS.len());
        let text = totals.to_string();
        assert!(totals.0.values().all(|count| text.contains(&format!(" {count}"))), "{text}");
    }
}
