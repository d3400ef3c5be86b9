//! The machines that have replaced others, as far as this member knows.

mod file;

use std::collections::BTreeMap;

use consensus::MemberId;

use crate::options::members::ClusterMember;
pub(crate) use file::{FILE_NAME, MachinesFile};

/// Maximum number of former machines whose endpoints are kept for one member.
const FORMER_MAX: usize = 4;
/// A generation that exceeds the known one by more than this is ignored, so that one faulty message
/// cannot raise the generation to `i32::MAX` and prevent further replacements.
const GENERATION_STEP_MAX: i32 = 1024;

/// The newest machine of a member whose machine was replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Machine {
    /// Counts the replacements of the member, from 1.
    pub(crate) generation: i32,
    pub(crate) member: ClusterMember,
}

/// For each member that was replaced, its machine and the endpoints that the member had before.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Machines(BTreeMap<MemberId, Entry>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    machine: Machine,
    /// The endpoints under which this member knew the replaced machines, oldest first. They show
    /// whether a configuration is from before the replacement.
    former: Vec<ClusterMember>,
}

impl Machines {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn get(&self, id: MemberId) -> Option<&Machine> {
        self.0.get(&id).map(|entry| &entry.machine)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Machine> {
        self.0.values().map(|entry| &entry.machine)
    }

    /// Whether `machine` is newer than the machine that is known for the same member. If two
    /// machines replace a member at the same time, they may get the same generation. All members
    /// then choose the machine whose consensus endpoint sorts last.
    pub(crate) fn is_outdated_by(&self, machine: &Machine) -> bool {
        let known = self.get(machine.member.id);
        let known = known.map_or((0, ""), |it| (it.generation, it.member.consensus.as_str()));
        (1..=known.0.saturating_add(GENERATION_STEP_MAX)).contains(&machine.generation)
            && (machine.generation, machine.member.consensus.as_str()) > known
    }

    /// Records a machine. `former` has the endpoints that its member had until now.
    pub(crate) fn insert(&mut self, machine: Machine, former: Option<ClusterMember>) {
        let id = machine.member.id;
        let mut all = self.0.remove(&id).map(|entry| entry.former).unwrap_or_default();
        all.extend(former.filter(|it| !all.contains(it)));
        if all.len() > FORMER_MAX {
            // Keeps the oldest endpoints, because a configuration that was never updated still has
            // them.
            all.remove(1);
        }
        self.0.insert(id, Entry { machine, former: all });
    }

    /// Updates those of the configured `members` that still have the endpoints of a replaced
    /// machine.
    ///
    /// Forgets a member's machine if the member is not configured, or if its configured endpoints
    /// are not stored here. In these cases the operator has changed the cluster, or has copied the
    /// directory to another cluster. That other cluster must not send messages to the machines of
    /// the original cluster.
    ///
    /// Returns messages for the error log.
    pub(crate) fn reconcile(
        &mut self,
        own: MemberId,
        members: &mut [ClusterMember],
    ) -> Vec<String> {
        let mut reports = Vec::new();
        self.0.retain(|&id, Entry { machine, former }| {
            let Some(configured) = members.iter_mut().find(|it| it.id == id) else { return false };
            let (id, stored) = (id.0, &machine.member);
            if configured == stored {
                return true;
            }
            if configured.id == own || !former.contains(configured) {
                reports.push(format!(
                    "member {id} is configured with new endpoints: using {configured}, and \
                     forgetting {stored}, which it got when its machine was replaced"
                ));
                return false;
            }
            reports.push(format!(
                "the machine of member {id} was replaced: using {stored} instead of the \
                 configured {configured}. Update the configuration when convenient"
            ));
            configured.clone_from(stored);
            true
        });
        reports
    }

    /// A line for each machine: its generation, its endpoints and the former endpoints, joined by
    /// `|`.
    pub(crate) fn to_text(&self) -> String {
        let line = |Entry { machine, former }: &Entry| {
            let mut fields = vec![machine.generation.to_string(), machine.member.to_string()];
            fields.extend(former.iter().map(ToString::to_string));
            fields.join("|") + "\n"
        };
        self.0.values().map(line).collect()
    }

    /// Parses the result of [`Self::to_text`].
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let entry = |line: &str| {
            let mut fields = line.split('|');
            let generation = fields.next()?.parse().ok()?;
            let mut members = fields.map(|field| ClusterMember::parse(field).ok());
            let member = members.next()??;
            let former = members.collect::<Option<_>>()?;
            Some((member.id, Entry { machine: Machine { generation, member }, former }))
        };
        text.lines().map(entry).collect::<Option<_>>().map(Self)
    }
}
