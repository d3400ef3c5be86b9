//! Finds resources that a driver should have released.

use std::collections::BTreeMap;
use std::path::Path;

use cluster::retention::config::SnapshotConfig;
use runtime::Ports;
use wire::counters::{CounterTypeId, SystemCounter};

use super::node::{CoreView, DRIVER_DIRECTORY};
use super::simulation::SimulationRun;
use crate::{counters, lock};

/// The driver of a member may gain this many log buffers, and this many counters of each type.
/// More growth counts as a leak. A change of role can cause some growth: a follower that caught up
/// receives the log from another source.
const GROWTH_MAX: usize = 2;
/// Extra growth that is allowed if members take or remove snapshots automatically. Such a member
/// opens a second session with its archive, which adds two subscriber position counters. A follower
/// adds a third one when it takes a snapshot without the other members.
const RETENTION_GROWTH: usize = 3;
/// Extra growth that is allowed if clients send queries. After the first query, consensus module
/// and service keep a stream in each direction. The shop has such streams of its own.
const QUERY_GROWTH: usize = 2;
/// From the first change of members on, there is one counter of this type for each member.
const MEMBER_PART: i32 = 923;

/// Counters and log buffers that a driver has at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DriverResources {
    /// Labels of all counters.
    counters: Vec<String>,
    /// Paths of the log buffers, relative to the driver's directory.
    logs: Vec<String>,
    /// Labels of the counters, by counter type.
    labels_by_type: BTreeMap<i32, Vec<String>>,
    /// How many datagrams the driver has counted as invalid.
    pub(super) invalid: u64,
}

impl DriverResources {
    /// Reads the counters and log buffers from the files of a host's driver. Returns no resources
    /// if the files are missing.
    pub(super) fn read(ports: &Ports) -> Self {
        let mut resources = Self::default();
        if let Ok(counters) = counters::open(ports, DRIVER_DIRECTORY) {
            // A driver has at most two bells, from the first log that needs each.
            let others = counters.records().filter(|it| it.type_id != CounterTypeId::BELL);
            resources.counters = others.map(|record| record.label).collect();
            for record in counters.records() {
                resources.labels_by_type.entry(record.type_id.0).or_default().push(record.label);
            }
            let invalid = SystemCounter::InvalidPackets as i32;
            let record = counters.records().find(|record| record.id.0 == invalid);
            resources.invalid = record.map_or(0, |record| record.value.max(0).cast_unsigned());
        }
        for directory in ["publications", "images"] {
            let path = Path::new(DRIVER_DIRECTORY).join(directory);
            let entries = ports.files.list(&path).unwrap_or_default();
            resources.logs.extend(entries.into_iter().map(|it| format!("{directory}/{}", it.name)));
        }
        resources
    }

    /// Adopts the log buffers of `other` if `other` has more of them. Does the same for the
    /// counters of each type.
    pub(super) fn keep_maximum(&mut self, other: &Self) {
        for (&kind, labels) in &other.labels_by_type {
            let longest = self.labels_by_type.entry(kind).or_default();
            if labels.len() > longest.len() {
                longest.clone_from(labels);
            }
        }
        if other.logs.len() > self.logs.len() {
            self.logs.clone_from(&other.logs);
        }
    }

    /// Describes a leak in the driver of a member. From `self` to `later`, neither the number of
    /// log buffers nor the number of counters of any type may grow by more than [`GROWTH_MAX`]
    /// plus `allowance`. Returns `None` if there is no leak.
    ///
    /// `self` is the baseline, which is measured once all members have completed their first
    /// election. For each kind of resource, the baseline has the highest count among the members.
    pub(super) fn find_member_leak(&self, later: &Self, allowance: usize) -> Option<String> {
        for (kind, labels) in &later.labels_by_type {
            let initial = self.labels_by_type.get(kind).map_or(&[][..], Vec::as_slice);
            if labels.len() > initial.len() + GROWTH_MAX + allowance {
                return Some(format!("counters of type {kind}: {labels:?}, initially {initial:?}"));
            }
        }
        let (initial_count, later_count) = (self.logs.len(), later.logs.len());
        (later_count > initial_count + GROWTH_MAX + allowance).then(|| {
            format!("{later_count} log buffers, initially {initial_count}: {:?}", later.logs)
        })
    }

    /// Describes a leak in the driver of a client host: the driver has more counters or log buffers
    /// in `later` than in `self`. Returns `None` if there is no leak.
    pub(super) fn find_client_leak(&self, later: &Self) -> Option<String> {
        if later.counters.len() > self.counters.len() {
            let added = later.counters.iter().filter(|it| !self.counters.contains(it));
            return Some(format!("counters {:?}", added.collect::<Vec<_>>()));
        }
        (later.logs.len() > self.logs.len()).then(|| format!("log buffers {:?}", later.logs))
    }
}

impl SimulationRun {
    /// Sets `member_baseline` when all members have completed an election for the first time.
    pub(super) fn record_member_baseline(&mut self) {
        let is_active = |view: &CoreView| view.is_election_closed();
        if self.member_baseline.is_some() || !self.checker.views().iter().all(is_active) {
            return;
        }
        let mut maxima = DriverResources::default();
        for member in 0..self.members.len() {
            maxima.keep_maximum(&self.member_resources(member));
        }
        if self.plan.resizes {
            maxima.labels_by_type.insert(MEMBER_PART, vec![String::new(); self.members.len()]);
        }
        self.member_baseline = Some(maxima);
    }

    fn member_resources(&self, member: usize) -> DriverResources {
        DriverResources::read(&self.world.ports(self.members[member].observer))
    }

    /// Describes the first member whose driver has gained too many resources compared with
    /// `member_baseline`. Returns `None` if there is no such member.
    pub(super) fn find_member_leak(&self) -> Option<String> {
        let baseline = self.member_baseline.as_ref()?;
        // A typed service takes snapshots by default, once the time of the log has passed an hour.
        // A service that reports rules counts as typed.
        let is_typed = self.plan.has_shop || !lock(&self.oracle).programs.is_empty();
        let has_retention = self.plan.snapshots != SnapshotConfig::default() || is_typed;
        let allowance = if has_retention { RETENTION_GROWTH } else { 0 }
            + if self.plan.has_queries || self.plan.has_feed { QUERY_GROWTH } else { 0 }
            + if self.plan.has_shop { QUERY_GROWTH } else { 0 };
        (0..self.members.len()).find_map(|member| {
            let leak = baseline.find_member_leak(&self.member_resources(member), allowance)?;
            Some(format!("member {member}: {leak}"))
        })
    }

    /// Describes the first host of clients whose driver holds more resources than before there were
    /// clients. Returns `None` if there is no such host.
    pub(super) fn find_client_leak(&self) -> Option<String> {
        (0..self.client_hosts.len()).find_map(|index| {
            let leak = self.client_baselines[index]
                .find_client_leak(&self.client_host_resources(index))?;
            Some(format!("client host {index} keeps {leak}"))
        })
    }

    pub(super) fn client_host_resources(&self, index: usize) -> DriverResources {
        DriverResources::read(&self.world.ports(self.client_observers[index]))
    }
}
