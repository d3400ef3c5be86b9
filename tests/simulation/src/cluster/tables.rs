//! Damages the files of the shop's tables on disk, and checks that snapshots have theirs (I-59 in
//! docs/internals/invariants.md).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use runtime::Ports;
use runtime::random::Rng;
use runtime::tables::{TableFile, identify};
use wire::cluster::files::tables_folder;

use super::fixture::Fixture;
use super::node::{ARCHIVE_DIRECTORY, CLUSTER_DIRECTORY};
use super::records::{self, read_file};
use super::simulation::SimulationRun;
use crate::lock;

/// The files that the newest snapshot of a service names, found without the product's reader.
fn named_files(ports: &Ports, service_id: usize) -> BTreeSet<PathBuf> {
    let wanted = (records::newest_snapshot(ports), service_id as i32);
    let part = records::snapshot_recordings(ports).into_iter().rfind(|it| (it.1, it.2) == wanted);
    let segment = part.map(|(id, ..)| Path::new(ARCHIVE_DIRECTORY).join(format!("{id}-0.rec")));
    let bytes = segment.and_then(|it| read_file(ports, &it)).unwrap_or_default();
    let folder = Path::new(CLUSTER_DIRECTORY).join(tables_folder(wanted.1));
    bytes
        .split(|it| *it == 0)
        .filter_map(TableFile::parse)
        .map(|it| folder.join(it.name()))
        .collect()
}

fn is_intact(path: &Path, bytes: Option<Vec<u8>>) -> bool {
    bytes.is_some_and(|it| path.ends_with(identify(&it).name()))
}

/// `None` if the newest snapshot on a disk has all its files intact.
pub(super) fn describe_lack(ports: &Ports, service_id: usize) -> Option<String> {
    let mut files = named_files(ports, service_id).into_iter();
    let lacking = files.find(|it| !is_intact(it, read_file(ports, it)))?;
    Some(format!("{} is missing or damaged", lacking.display()))
}

/// What the test knows about the tables of a member.
#[derive(Clone, Debug, Default)]
pub(super) struct TableHistory {
    /// Its start count and election count at the last check in service, and its newest snapshot.
    last: Option<((u64, u64), i64)>,
    /// The test has deleted these, which the member notices only after a while.
    deleted: BTreeSet<PathBuf>,
}

impl SimulationRun {
    /// A member in service enters a snapshot only if a power cut would leave all its files.
    pub(super) fn check_new_snapshots(&mut self) {
        let views = if self.plan.has_shop { self.checker.views() } else { Vec::new() };
        for (member, view) in views.into_iter().enumerate() {
            let (ports, has_scars) =
                (self.ports_of(member), self.open_scars(member).next().is_some());
            let state = &mut self.members[member];
            let is_sound =
                !self.checker.is_corrupt(member) && state.last_synced.is_none() && !has_scars;
            let present =
                (view.is_election_closed() && is_sound && !self.plan.is_hostile).then(|| {
                    ((state.start_count, view.counters.elections), records::newest_snapshot(&ports))
                });
            let both = std::mem::replace(&mut state.tables.last, present).zip(present);
            if !both.is_some_and(|(last, present)| last.0 == present.0 && last.1 < present.1) {
                continue;
            }
            for path in named_files(&ports, self.plan.services).difference(&state.tables.deleted) {
                let durable = self.world.durable_bytes(state.host, path).map(|it| it.len());
                if durable.is_none() || durable != read_file(&ports, path).map(|it| it.len()) {
                    let text = format!("I-59: member {member} has a new snapshot without {path:?}");
                    lock(&self.oracle).fail(text);
                }
            }
        }
    }

    /// Only then may the shop refuse a command for lack of room.
    pub(super) fn note_short_disks(&self) {
        let free = |it| self.ports_of(it).files.usable_space(Path::new(CLUSTER_DIRECTORY));
        let is_short = |member| free(member).is_ok_and(|it| it < 1 << 30);
        if self.plan.has_shop && (0..self.members.len()).any(is_short) {
            lock(&self.oracle).sales.iter_mut().for_each(|it| it.had_short_disk = true);
        }
    }

    /// `None` if the newest snapshot of each member has its files.
    pub(super) fn describe_table_lag(&self) -> Option<String> {
        let members = 0..self.plan.listed_member_count();
        members.filter(|it| self.plan.has_shop && !self.checker.is_corrupt(*it)).find_map(
            |member| {
                let lack = describe_lack(&self.ports_of(member), self.plan.services)?;
                Some(format!("I-59: member {member}: {lack}"))
            },
        )
    }

    /// The members that have this file intact, now and after a power cut. A deleted file stays
    /// durable until its directory is synced.
    fn keepers(&self, path: &Path) -> impl Iterator<Item = usize> {
        (0..self.members.len()).filter(move |&it| {
            is_intact(path, read_file(&self.ports_of(it), path))
                && is_intact(path, self.world.durable_bytes(self.members[it].host, path))
        })
    }

    /// Whether this member is the only one with a file that the snapshot of another one names.
    pub(super) fn has_last_table_file(&self, member: usize) -> bool {
        let others = (0..self.members.len()).filter(|&it| self.plan.has_shop && it != member);
        let mut named = others.flat_map(|it| named_files(&self.ports_of(it), self.plan.services));
        named.any(|path| self.keepers(&path).eq([member]))
    }

    /// Changes or deletes some files of a member, of which two others have intact copies.
    pub(super) fn damage_tables(&mut self, member: usize, rng: &mut Rng) {
        let (ports, host) = (self.ports_of(member), self.members[member].host);
        for path in named_files(&ports, self.plan.services) {
            let is_hit = self.keepers(&path).count() > 2 && rng.chance(0.4);
            let Some(bytes) = read_file(&ports, &path).filter(|it| is_hit && !it.is_empty()) else {
                continue;
            };
            self.log(format_args!("member {member}: damage of {path:?}"));
            if rng.chance(0.3) {
                let _ = ports.files.remove(&path);
                self.members[member].tables.deleted.insert(path);
            } else {
                let at = rng.below(bytes.len() as u64) as usize;
                self.world.damage_file(host, &path, at, &[!bytes[at]]);
            }
        }
    }
}

impl Fixture {
    /// The files of tables that the newest snapshot of a member names.
    #[must_use]
    pub fn table_files(&self, member: usize) -> BTreeSet<PathBuf> {
        named_files(&self.simulation.ports_of(member), self.simulation.plan.services)
    }

    /// Whether each member has those files intact.
    #[must_use]
    pub fn has_all_table_files(&self) -> bool {
        self.simulation.describe_table_lag().is_none()
    }
}
