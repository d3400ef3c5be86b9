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
use super::encryption::Wire;
use super::named::named;
use super::node::TERM_LENGTH;

named! {
    /// A kind of fault, or of an ordinary event such as the restart of a client. The string after
    /// each variant is its name in scenario files.
    FaultKind {
        /// Not a fault: ends the cuts, clogs, flaps and size limits of links.
        HealLinks: "mend",
        /// Loss, bursts of loss, duplicates, reordering and delay are drawn anew for all links.
        LossAndDelay: "links",
        /// On all links, copies of some datagrams arrive up to a minute later.
        LateDatagrams: "late",
        /// On all links, some datagrams lose their ends.
        TruncateDatagrams: "truncate",
        /// A link drops long datagrams.
        LimitMtu: "mtu",
        /// On all links, some datagrams arrive with flipped bits that no checksum finds. This fault
        /// occurs only with encryption, and in hostile runs, which skip most checks.
        CorruptDatagrams: "corrupt",
        /// A link is cut in one direction.
        Cut: "cut",
        /// Some members are separated from all other hosts.
        Partition: "partition",
        /// The members form a chain: each reaches only its neighbours.
        Chain: "chain",
        /// The members form a ring: each reaches only its two neighbours.
        Ring: "ring",
        /// The members form two halves that have one member in common.
        Bridge: "bridge",
        /// A link holds back all datagrams for a while.
        Clog: "clog",
        /// The links of a member are clogged one by one and open in another order.
        ClogInTurn: "swizzle",
        /// A link alternates between down and up.
        Flap: "flap",
        /// A member is killed.
        Kill: "kill",
        /// A member stops in an orderly way.
        Stop: "stop",
        /// All members are killed or lose power at once.
        Outage: "outage",
        /// The power of a member is cut.
        PowerCut: "power-cut",
        /// A member's process is paused.
        Pause: "pause",
        /// A member's host freezes together with its clocks.
        Freeze: "freeze",
        /// One agent of a member is paused: driver, archive, consensus module or service. If the
        /// agents share one thread, all of them are paused.
        PauseAgent: "starve",
        /// A member's disk is full.
        FullDisk: "full-disk",
        /// Syncs fail.
        FailedSync: "failed-sync",
        /// Writes fail.
        FailedWrite: "failed-write",
        /// Reads fail.
        FailedRead: "failed-read",
        /// Only half of the data of a write is written.
        ShortWrite: "short-write",
        /// Each read, write, sync and background job of a disk takes long.
        SlowDisk: "slow-disk",
        /// No read, write, sync or background job of a disk completes for a while.
        StalledDisk: "stalled-disk",
        /// Syncs do nothing, and then the power is cut.
        IgnoredSyncs: "lying-disk",
        /// A bit is flipped in a file.
        CorruptFile: "rot",
        /// A read returns a flipped bit.
        CorruptRead: "rot-read",
        /// A write goes to the wrong place.
        MisdirectedWrite: "misdirect",
        /// A member loses all its files.
        Wipe: "wipe",
        /// The first fault of this kind on a member only copies the member's files. Each later one
        /// brings this old copy back.
        RestoreBackup: "restore",
        /// A second process is started on the directories of a running member.
        SecondProcess: "twice",
        /// A wall clock is shifted.
        ShiftClock: "clock",
        /// The clocks of a member run fast or slow.
        ClockDrift: "drift",
        /// A client is killed, and another one starts.
        KillClient: "kill-client",
        /// A member gets an empty disk, even if another member is down or lacks committed entries.
        /// Often the leader is killed too.
        ReplaceDisk: "replace-disk",
        /// For a while, messages have random lengths up to the maximum message length. This applies
        /// to messages of clients and services, answers to clients, and snapshot records.
        MessageLengths: "message-lengths",
        /// For a while, clients and services also send messages above the limit.
        OversizedMessages: "too-long-message",
        /// A client process is killed with messages in flight and restarts under its name.
        RestartClient: "restart-client",
        /// A client process is paused for longer than the session timeout.
        PauseClient: "pause-client",
        /// A snapshot fails on some members: the disk is full, a write fails, or the service fails
        /// or panics. A good snapshot follows, then a restart from it.
        FailSnapshot: "fail-snapshot",
        /// One member or all members restart with other options: sync level, checksums, term length
        /// of the log.
        ChangeOptions: "change-options",
        /// The list of members changes while they restart in any order: the cluster grows, or a
        /// member leaves. After the end of faults, all members are in the list.
        ChangeMembers: "change-members",
        /// Other files fill the shared memory of a member's host for a while.
        FullMemory: "full-memory",
        /// The files of a running member in shared memory are removed. systemd does this when the
        /// user of the process logs out.
        RemoveMemory: "remove-memory",
        /// An operator asks the leader three times to transfer its leadership.
        TransferLeadership: "transfer-leadership",
        /// Three times, a member shuts down as after SIGTERM. A leader first transfers its
        /// leadership.
        Sigterm: "sigterm",
        /// The machine of a member is switched off for good, and a new one replaces it.
        ReplaceMachine: "replace-machine",
        /// The backup or standby is killed or loses power, and starts again.
        RestartBackup: "restart-backup",
        /// The followers notice at once that they cannot reach the leader. The leader's clock is
        /// slow, so it goes on leading, and clients still reach it.
        DeposeLeader: "depose-leader",
        /// A member runs for a while on the directory of another cluster.
        ForeignDirectory: "foreign-directory",
        /// The backup of a lost cluster runs for a while beside this one.
        ForgottenBackup: "forgotten-backup",
        /// An operator restores the cluster or runs `keep-log`, and forgets old directories.
        Fork: "fork",
        /// What the leader sends to one follower takes longer and longer, up to 0.9 s, and the
        /// members take a snapshot.
        DistantFollower: "distant-follower",
        /// No sync of a member returns.
        HungSync: "hung-sync",
        /// No read, write or sync of a member returns.
        HungDisk: "hung-disk",
        /// Each sync of a member takes 0.1 to 3 s.
        SlowSync: "slow-sync",
        /// Each read, write and sync of a member takes 10 or 100 ms.
        SlowIo: "slow-io",
        /// The links between a member and the other members drop long datagrams.
        DropLong: "drop-long",
        /// The links between a member and the other members drop the datagrams for one port.
        DropPort: "drop-port",
        /// Some or all links of a member to other members fail in one direction.
        OneWay: "one-way",
        /// A member reaches only some of the other members.
        PartialPartition: "partial",
        /// The old leader has the longest log and reaches only one follower, whose log is longer
        /// than those of the remaining members.
        OneNeighbour: "one-neighbour",
        /// Followers fail to join the log for a long time, and then the leader is cut off.
        LateFollowers: "late-followers",
        /// Messages of clients do not reach a member: none, or no long ones.
        DropIngress: "drop-ingress",
        /// The service of a member does not return from an event.
        HungService: "hung-service",
        /// The service of a member takes 0.1 to 2 s for each event.
        SlowService: "slow-service",
        /// No name lookup of a member returns. The other members may share its name server.
        SilentNameServer: "silent-dns",
        /// The shared memory of a member's host has no space.
        NoMemory: "no-memory",
        /// The state of a member differs from that of the others.
        OtherState: "other-state",
        /// The services of all members take 20 s for the same event.
        LongStep: "long-step",
        /// The syncs of all members are equally slow.
        AllSyncsSlow: "all-syncs-slow",
        /// A member gets a core for only 3 ms of every 100 or 300 ms.
        Starved: "starved",
        /// A key is revoked and replaced, or the authority changes.
        ChangeKeys: "change-keys",
        /// An operator asks for rules that all programs have, or not all.
        SwitchRules: "switch-rules",
        /// All nodes get a new build of the shop with the same rules, one by one or at once.
        NewBuild: "new-build",
        /// One member, often the next leader, or the standby gets a program of the shop that has
        /// another rule or a renamed field, but no higher `RULES`.
        CarelessMember: "careless-member",
        /// Most members get such a program.
        CarelessMajority: "careless-majority",
        /// All nodes get such a program, one by one.
        CarelessRollout: "careless-rollout",
        /// All nodes get such a program at once: after a stop, a kill or a power cut.
        CarelessRestart: "careless-restart",
        /// All nodes get a program with higher rules, and an operator asks for the switch. The
        /// migration is sound, drops values, or fails.
        Migration: "migration",
        /// For a while, the shop has a row that no snapshot can restore.
        FragileRow: "fragile-row",
        /// An operator activates the newest format.
        Activate: "activate",
        /// Log, snapshots and feed are damaged on all members while they run.
        DamageAll: "rot-all",
        /// The same after all members have stopped or were killed.
        DamageAllStopped: "rot-all-stopped",
        /// The same together with a power cut of all members.
        DamageAllPowerCut: "rot-all-power-cut",
        /// The wall clock of one member is wrong by hours or months for a few seconds.
        StepClock: "clock-step",
        /// All members are down for hours or months.
        LongOutage: "long-outage",
        /// Each member gets an empty disk as soon as all others are ready.
        DisksInTurn: "disks-in-turn",
        /// Members start with files of another cluster's feed in place of their own.
        ForeignFeed: "foreign-feed",
    }
}

impl FaultKind {
    /// User events: ordinary events in the operation of a cluster. Each kind has its own schedule,
    /// so that a kind which is added to this list does not change the other events of a seed.
    pub const USER_EVENTS: &[Self] = &[
        Self::ReplaceDisk,
        Self::MessageLengths,
        Self::OversizedMessages,
        Self::RestartClient,
        Self::PauseClient,
        Self::FailSnapshot,
        Self::ChangeOptions,
        Self::ChangeMembers,
        Self::FullMemory,
        Self::RemoveMemory,
        Self::TransferLeadership,
        Self::Sigterm,
        Self::ReplaceMachine,
        Self::RestartBackup,
        Self::DeposeLeader,
        Self::ForeignDirectory,
        Self::ForgottenBackup,
        Self::Fork,
        Self::DistantFollower,
        Self::ChangeKeys,
        Self::SwitchRules,
        Self::Activate,
    ];

    /// User events that put the last copy of something at risk. They are scheduled like the others.
    pub const THREATS: &[Self] = &[
        Self::DamageAll,
        Self::DamageAllStopped,
        Self::DamageAllPowerCut,
        Self::StepClock,
        Self::LongOutage,
        Self::DisksInTurn,
        Self::ForeignFeed,
    ];

    /// User events that need the shop. The careless releases come first.
    pub const SHOP_EVENTS: &[Self] = &[
        Self::CarelessMember,
        Self::CarelessMajority,
        Self::CarelessRollout,
        Self::CarelessRestart,
        Self::NewBuild,
        Self::Migration,
        Self::FragileRow,
    ];

    /// Lasting faults: they begin when the cluster has recovered from all other faults, and the
    /// cluster has to answer while they last.
    pub const LASTING: &[Self] = &[
        Self::HungSync,
        Self::HungDisk,
        Self::SlowSync,
        Self::SlowIo,
        Self::DropLong,
        Self::DropPort,
        Self::OneWay,
        Self::PartialPartition,
        Self::OneNeighbour,
        Self::LateFollowers,
        Self::DropIngress,
        Self::HungService,
        Self::SlowService,
        Self::SilentNameServer,
        Self::NoMemory,
        Self::OtherState,
        Self::LongStep,
        Self::AllSyncsSlow,
        Self::Starved,
    ];

    /// Whether a seed can be made to have this kind: see [`Scenario::draw_with`].
    ///
    /// [`Scenario::draw_with`]: super::Scenario::draw_with
    #[must_use]
    pub fn can_be_requested(self) -> bool {
        let lists = [Self::USER_EVENTS, Self::THREATS, Self::SHOP_EVENTS, Self::LASTING];
        lists.iter().any(|it| it.contains(&self))
    }

    /// Number of steps of an event of this kind. Each step is a `FaultEvent` of its own. The last
    /// decimal digit of `FaultEvent::number` is the step, counted from 0.
    pub(super) const fn steps(self) -> u64 {
        match self {
            Self::ReplaceDisk | Self::DeposeLeader | Self::StepClock => 2,
            Self::FailSnapshot | Self::TransferLeadership | Self::Sigterm | Self::ChangeKeys => 3,
            Self::FragileRow => 3,
            Self::DistantFollower | Self::SwitchRules => 4,
            _ => 1,
        }
    }
}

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
    /// Whether the nodes also run a typed service, after all others: see [`super::shop`].
    pub(super) has_shop: bool,
    pub(super) backup: Option<BackupKind>,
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
    /// The injected bug [`JoinWithoutOlderTerms`](super::InjectedBug::JoinWithoutOlderTerms).
    pub(super) joins_without_older_terms: bool,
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
            has_nat: false,
            has_state_hashes: false,
            has_old_format: false,
            has_shop: false,
            backup: None,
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
            joins_without_older_terms: false,
            services: 1,
            log_channel_overrides: Vec::new(),
            log_term_length: TERM_LENGTH,
            term_length: TERM_LENGTH,
            threads: None,
            has_service_process: false,
            properties: Vec::new(),
            receiver_window: RECEIVER_WINDOWS[0],
            is_hostile: rng.chance(0.08),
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
            0..4 => Some(Wire::Keys),
            4 => Some(Wire::Secret),
            // Damage could make random bytes pass for clear text, and the run would not repeat.
            5 if !self.is_hostile => Some(Wire::Mixed),
            _ => None,
        };
        self.has_feed = rng.chance(0.4);
        self.has_idempotency_keys = rng.chance(0.3);
        self.keeps_few_keys = self.has_idempotency_keys && rng.chance(0.5);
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
