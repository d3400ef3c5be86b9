//! The kinds of faults and events, and the groups in which they are scheduled.

use super::named::named;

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
        /// An operator suspends the cluster, mostly while its leader is cut off, and resumes it.
        Suspend: "suspend",
        /// A host of clients gets another address. This needs the setting `connections`.
        NewAddress: "new-address",
        /// For a moment, each client sends hundreds of messages a second.
        Burst: "burst",
        /// A reader sends a query that takes up to 2 s.
        SlowQuery: "slow-query",
        /// The shop panics at one command on one node, which has the same build as the others.
        LonePanic: "lone-panic",
        /// All nodes get a build of the shop that no longer panics, one by one or at once.
        RepairedBuild: "repaired-build",
        /// A member starts from an older copy of its directories, while the cluster depends on what
        /// that copy lacks.
        OlderCopy: "older-copy",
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
        Self::Suspend,
        Self::NewAddress,
        Self::Burst,
        Self::SlowQuery,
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
        Self::OlderCopy,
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
        Self::LonePanic,
        Self::RepairedBuild,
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
