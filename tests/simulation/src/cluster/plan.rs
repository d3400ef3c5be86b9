//! Settings of a run, such as the size of the cluster and the kinds of faults. They are derived
//! from the seed. Hostile runs, failpoints and ids such as I-26 are explained in
//! docs/internals/invariants.md.

use std::collections::BTreeMap;
use std::net::IpAddr;

use archive::config::SyncLevel;
use cluster::retention::config::SnapshotConfig;
use node::Threads;
use runtime::point::Point;
use runtime::random::Rng;

use super::backup::BackupKind;
use super::earlier_members::EarlierMembers;
use super::encryption::Wire;
pub(super) use super::fault_kind::FaultKind;
use super::node::TERM_LENGTH;
use super::pace::Pace;

/// The first port of member 0.
pub(super) const BASE_PORT: u16 = 20_000;

/// The fixed ports of a member, as offsets from its first port: see `node::Members::Hosts`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Port {
    Archive = 1,
    Ingress = 2,
    Consensus = 3,
    Log = 4,
}

impl Port {
    pub(super) fn of(self, member: usize) -> u16 {
        BASE_PORT + 100 * u16::try_from(member).unwrap_or_default() + self as u16
    }
}

/// Receiver windows in bytes: Aeron's default, and one that is shorter than the longest messages.
pub(super) const RECEIVER_WINDOWS: [i32; 2] = [128 << 10, 4 << 10];

/// Settings of one run.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::struct_excessive_bools)] // Independent settings.
#[allow(unreachable_pub)] // A field of a public type.
pub struct Plan {
    /// Number of members.
    pub(super) members: usize,
    /// Number of members in the list with which consensus modules start. The list has the members
    /// with the lowest ids. `None`: it has all members.
    pub(super) listed_member_count: Option<usize>,
    /// Whether an operator changes the members while the cluster runs: see [`super::resizes`].
    pub(super) resizes: bool,
    /// Whether the list of members has host names instead of addresses.
    pub(super) has_names: bool,
    /// By member: the number of its host, if its first machine was replaced.
    pub(super) machines: BTreeMap<usize, usize>,
    /// Whether members, archives and clients share a secret.
    pub(super) has_secret: bool,
    /// `None` for clear text.
    pub(super) wire: Option<Wire>,
    /// Whether the first client also sends queries.
    pub(super) has_queries: bool,
    /// Whether the main service emits events, and the first client consumes them.
    pub(super) has_feed: bool,
    pub(super) has_idempotency_keys: bool,
    /// Whether the main service has room for only a few of them.
    pub(super) keeps_few_keys: bool,
    /// Whether the main service sends reports through an `Outbox`.
    pub(super) has_reports: bool,
    /// Whether the services accept batches of numbered messages.
    pub(super) has_batches: bool,
    /// Whether the main service has a state hash, which the members compare.
    pub(super) has_state_hashes: bool,
    /// Whether that service has no hash before its first answer. The cluster then has no
    /// fingerprints until an operator activates them, like one that an earlier Coracle has begun.
    pub(super) has_old_format: bool,
    pub(super) earlier: EarlierMembers,
    /// Whether the nodes also run a typed service, after all others: see [`super::shop`].
    pub(super) has_shop: bool,
    pub(super) backup: Option<BackupKind>,
    /// Whether a backup keeps only a period, as by default, if the members keep their whole log.
    pub(super) has_backup_period: bool,
    /// Whether the clients run the agent of `ClusterConnection` in place of `ExactlyOnce`.
    pub(super) has_connections: bool,
    /// Whether the hosts of clients are behind NAT.
    pub(super) has_nat: bool,
    /// Number of hosts with clients.
    pub(super) client_hosts: usize,
    /// Number of clients on each of these hosts.
    pub(super) clients: usize,
    /// How often a client submits messages on average, per second.
    pub(super) rate: u64,
    /// Sync level of archives.
    pub(super) sync: SyncLevel,
    /// Whether recorded frames have checksums.
    pub(super) checksums: bool,
    /// Whether a power cut can tear a block of 4 KiB. If true, each sector of 512 bytes is kept or
    /// lost separately.
    pub(super) tears_blocks: bool,
    /// Whether members are sometimes killed right after they voted.
    pub(super) kills_voters: bool,
    /// Mean time between two snapshots in milliseconds; 0: no snapshots.
    pub(super) snapshot_interval_ms: u64,
    /// The options of members for automatic snapshots and for purges.
    pub(super) snapshots: SnapshotConfig,
    /// The enabled failpoints, each with its chance of firing in thousandths.
    pub(super) failpoints: Vec<(Point, u64)>,
    /// Whether a member joins from a snapshot if the leader has purged a part of the log that the
    /// member needs.
    pub(super) joins: bool,
    /// Number of services of a member, without the shop: 1 or 2.
    pub(super) services: usize,
    /// The members that do not use the usual log channel, each with its channel.
    pub(super) log_channel_overrides: Vec<(usize, String)>,
    /// Term length of the log in bytes. A segment file holds two terms.
    pub(super) log_term_length: i32,
    /// Term length of all other streams in bytes.
    pub(super) term_length: i32,
    /// Which parts of a member share a thread; `None` if that is drawn at each start.
    pub(super) threads: Option<Threads>,
    /// Whether the main service runs in a process of its own, which a scenario has to start.
    pub(super) has_service_process: bool,
    /// Further options of the members, as property and value.
    pub(super) properties: Vec<(String, String)>,
    /// Receiver window in bytes.
    pub(super) receiver_window: i32,
    /// Whether datagrams arrive with flipped bits that no checksum finds. Such a hostile run only
    /// checks that no process panics, that second processes are refused (I-26) and that no file
    /// grows without limit (I-27).
    pub(super) is_hostile: bool,
    pub(super) pace: Pace,
}

impl Plan {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let members = if rng.chance(0.7) { 3 } else { 5 };
        let sync = [SyncLevel::None, SyncLevel::Data, SyncLevel::All][draw_index(rng, 3)];
        let checksums = rng.chance(0.5);
        let has_failpoints = rng.chance(0.5);
        let mut failpoints = Vec::new();
        for point in Point::ALL {
            let chance = 1 + rng.below(60);
            if has_failpoints && rng.chance(0.5) {
                failpoints.push((point, chance));
            }
        }
        Self {
            members,
            listed_member_count: None,
            resizes: false,
            has_names: false,
            machines: BTreeMap::new(),
            has_secret: false,
            wire: None,
            has_queries: false,
            has_feed: false,
            has_idempotency_keys: false,
            keeps_few_keys: false,
            has_reports: false,
            has_batches: false,
            has_connections: false,
            has_nat: false,
            has_state_hashes: false,
            has_old_format: false,
            earlier: EarlierMembers::default(),
            has_shop: false,
            backup: None,
            has_backup_period: false,
            client_hosts: 1 + draw_index(rng, 2),
            clients: 1 + draw_index(rng, 2),
            rate: 8 + rng.below(24),
            sync,
            checksums,
            // Only checksums detect a torn block.
            tears_blocks: checksums && rng.chance(0.7),
            kills_voters: rng.chance(0.6),
            snapshot_interval_ms: 2_000 + rng.below(12_000),
            snapshots: SnapshotConfig::default(),
            failpoints,
            joins: false,
            services: 1,
            log_channel_overrides: Vec::new(),
            log_term_length: TERM_LENGTH,
            term_length: TERM_LENGTH,
            threads: None,
            has_service_process: false,
            properties: Vec::new(),
            receiver_window: RECEIVER_WINDOWS[0],
            is_hostile: rng.chance(0.08),
            pace: Pace::Fine,
        }
    }

    /// Draws the features that the cluster uses. Each is independent of the others.
    pub(super) fn draw_features(&mut self, rng: &mut Rng) {
        if rng.chance(0.4) {
            // The profile `safe` as it is.
            (self.sync, self.checksums) = (SyncLevel::Data, true);
        }
        (self.has_names, self.has_secret) = (rng.chance(0.3), rng.chance(0.5));
        (self.has_queries, self.has_reports) = (rng.chance(0.4), rng.chance(0.4));
        self.has_state_hashes = rng.chance(0.7);
        self.backup = BackupKind::ALL.get(draw_index(rng, 6)).copied();
        self.has_nat = rng.chance(0.3);
        self.has_batches = rng.chance(0.5);
        self.wire = match rng.below(10) {
            0..2 => Some(Wire::Keys),
            4 => Some(Wire::Secret),
            // Damage could make random bytes pass for clear text, and the run would not repeat.
            5 if !self.is_hostile => Some(Wire::Mixed),
            _ => None,
        };
        self.has_feed = rng.chance(0.4);
        self.has_idempotency_keys = rng.chance(0.3);
        self.keeps_few_keys = self.has_idempotency_keys && rng.chance(0.5);
        let is_backup = self.backup == Some(BackupKind::Backup);
        // A backup without syncs refuses a period.
        self.has_backup_period = is_backup && rng.chance(0.6) && self.sync != SyncLevel::None;
    }

    /// Draws the pace, and in a few runs a crowd of clients that each send little.
    pub(super) fn draw_pace_and_crowd(&mut self, rng: &mut Rng) {
        self.pace = if rng.chance(0.1) { Pace::Fine } else { Pace::Coarse };
        if self.pace == Pace::Coarse && rng.chance(0.04) {
            (self.client_hosts, self.clients, self.rate) = (2, 8 + draw_index(rng, 8), 2);
        }
    }

    /// Whether the main service has a feed, and no option changes where or how long it is kept.
    pub(super) fn keeps_all_events(&self) -> bool {
        self.has_feed && !self.properties.iter().any(|it| it.0.starts_with("coracle.feed."))
    }

    /// The secret; empty if there is none.
    pub(super) const fn secret(&self) -> &'static [u8] {
        if self.has_secret { b"open sesame" } else { b"" }
    }

    /// Whether members use the options `coracle.archive.wal` and `coracle.cluster.wal`, which add
    /// write-ahead logs and checksums of frame headers. The safe profile of a node combines these
    /// options with syncs and with checksums of payloads (the field `checksums`), and so does this
    /// test. `coracle.archive.wal` requires syncs.
    pub(super) fn has_wal(&self) -> bool {
        self.checksums && self.sync != SyncLevel::None
    }

    /// Draws the kinds of faults of a run, each with a chance of one half.
    /// [`FaultKind::CorruptDatagrams`] is one of them in every hostile run and in no other. User
    /// events, lasting faults and [`FaultKind::HealLinks`] are scheduled separately.
    pub(super) fn draw_fault_kinds(&self, rng: &mut Rng) -> Vec<FaultKind> {
        let candidates = FaultKind::ALL.iter().copied().filter(|it| !it.can_be_requested());
        let drawn = candidates.filter(|_| rng.chance(0.5));
        // Kinds are removed only after the draws, because fewer draws would change the run of a
        // seed.
        let mut kinds: Vec<_> = drawn.filter(|it| *it != FaultKind::HealLinks).collect();
        kinds.retain(|kind| match kind {
            // Without syncs an archive loses data that it has acknowledged.
            FaultKind::PowerCut => self.sync != SyncLevel::None,
            // Corruption is only found with checksums and a write-ahead log.
            FaultKind::CorruptFile | FaultKind::CorruptRead | FaultKind::MisdirectedWrite => {
                self.has_wal()
            }
            FaultKind::CorruptDatagrams => false,
            _ => true,
        });
        if self.is_hostile {
            kinds.push(FaultKind::CorruptDatagrams);
        }
        kinds
    }

    /// The address of a host. The hosts of members have the first numbers, then come those of
    /// clients, that of the backup, and new machines.
    pub(super) fn address(host: usize) -> IpAddr {
        IpAddr::from([10, 0, 0, u8::try_from(host + 1).unwrap_or(u8::MAX)])
    }

    /// The host of a member in the list of members: its name or its address.
    pub(super) fn host_name(&self, member: usize) -> String {
        let host = self.machine(member);
        if self.has_names { format!("host{host}") } else { Self::address(host).to_string() }
    }

    /// The number of a member's host.
    pub(super) fn machine(&self, member: usize) -> usize {
        self.machines.get(&member).copied().unwrap_or(member)
    }

    /// An endpoint of a member, with its address.
    pub(super) fn endpoint(&self, member: usize, port: Port) -> String {
        format!("{}:{}", Self::address(self.machine(member)), port.of(member))
    }

    /// The ingress endpoints in the configuration of clients. They name all members, even those
    /// that are not in the list of members.
    pub(super) fn ingress_text(&self) -> String {
        let member = |it: usize| format!("{it}={}", self.endpoint(it, Port::Ingress));
        (0..self.members).map(member).collect::<Vec<_>>().join(",")
    }

    /// The log channel in the configuration of a member.
    pub(super) fn log_channel(&self, member: usize) -> String {
        let log_override = self.log_channel_overrides.iter().find(|(it, _)| *it == member);
        let usual = || format!("aeron:udp?term-length={}", self.log_term_length);
        log_override.map_or_else(usual, |(_, channel)| channel.clone())
    }

    /// Number of members in the list with which consensus modules start.
    pub(super) fn listed_member_count(&self) -> usize {
        self.listed_member_count.map_or(self.members, |listed| listed.clamp(1, self.members))
    }

    /// The smallest number of members that is more than half of all.
    pub(super) const fn quorum(&self) -> usize {
        self.members / 2 + 1
    }
}

/// A number below `bound`.
pub(super) fn draw_index(rng: &mut Rng, bound: usize) -> usize {
    usize::try_from(rng.below(bound as u64)).unwrap_or_default()
}
