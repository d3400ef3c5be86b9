//! Bugs that a run can inject without a new build, to show that the test finds them.

use super::named::named;

named! {
    /// A bug that is injected into a simulation test.
    #[derive(Default)]
    InjectedBug {
        /// No bug.
        #[default]
        None: "none",
        /// Members forget their votes at a restart.
        VoteNotSaved: "vote-not-saved",
        /// Leaders commit messages that their own archive has not recorded.
        CommitBeyondRecorded: "commit-beyond-recorded",
        /// Members purge their log up to a snapshot before a quorum has that snapshot.
        PurgeWithoutQuorum: "purge-without-quorum",
        /// Members that copy a snapshot put the source member's recording ids into their recording
        /// log, instead of the ids of their own copy.
        CopyWithForeignIds: "copy-with-foreign-ids",
        /// Leaders hand over their leadership before their whole log is committed.
        HandOverUndrained: "hand-over-undrained",
        /// A member that joins from a snapshot does not record the leadership terms before the
        /// snapshot's term.
        JoinWithoutOlderTerms: "join-without-older-terms",
        /// Leaders grant read positions without confirming that they still lead.
        ReadUnconfirmed: "read-unconfirmed",
        /// A leader stays however late its work is.
        NeverGivesWay: "never-gives-way",
        /// A member leads although its state differs from that of a majority.
        LeadsWithOtherState: "leads-with-other-state",
        /// A stalled member becomes candidate like any other.
        StalledMemberStands: "stalled-member-stands",
        /// One vote against defeats a quorum in every ballot.
        VetoWithoutLimit: "veto-without-limit",
        /// Each stalled leader gives way, although the others are as slow.
        GivesWayToEquals: "gives-way-to-equals",
        /// A follower waits for a lost leader as long as its failed joins have made it wait.
        WaitsForLostLeader: "waits-for-lost-leader",
        /// A leader stays although it hears no quorum.
        LeadsWithoutQuorum: "leads-without-quorum",
        /// All commands of a driver wait for a name lookup that does not return.
        LookupHoldsUpCommands: "lookup-holds-up-commands",
        /// A replay that does not advance holds up the purge for ever.
        StalledReplayStays: "stalled-replay-stays",
        /// A member with an empty log copies the leader's log from wherever that begins.
        CopiesOverAGap: "copies-over-a-gap",
        /// A member installs a snapshot of a leadership term that it has not stored.
        InstallsBeforeTheTerm: "installs-before-the-term",
        /// A member uses a copied snapshot that lies outside its committed log.
        CopyOutsideTheLog: "copy-outside-the-log",
        /// A member purges what the snapshots of others cover, but not its own.
        PurgesBeyondOwnSnapshot: "purges-beyond-own-snapshot",
        /// Members do not compare the identities of their logs.
        OtherLogAccepted: "other-log-accepted",
        /// A member with an empty directory counts as the one that it was before.
        NewDiskUnnoticed: "new-disk-unnoticed",
        /// Members do not write the files of the feed, and lack their events after a restart.
        FeedGap: "feed-gap",
        /// A member emits the last event of its snapshot again.
        FeedDuplicate: "feed-duplicate",
        /// A service emits events for entries that are not committed.
        FeedUncommitted: "feed-uncommitted",
        /// A service looks for an idempotency key only among the last few.
        KeyForgotten: "key-forgotten",
        /// A connection keeps its sockets when its host gets a new address.
        ClientKeepsAddress: "client-keeps-address",
        /// The leader's own hash becomes a fingerprint, without a quorum that agrees.
        FingerprintOfLeader: "fingerprint-of-leader",
        /// Answers leave at once although the members run different builds.
        AnswersWhileBuildsDiffer: "answers-while-builds-differ",
        /// Members with another build confirm commands that were answered at once.
        TailUnwitnessed: "tail-unwitnessed",
        /// A snapshot of a typed service counts although it was not read back.
        SnapshotNotReadBack: "snapshot-not-read-back",
        /// A switch takes place although its migration was not tried on a copy.
        MigrationNotRehearsed: "migration-not-rehearsed",
        /// A member cuts its log at a damaged frame.
        HoleTruncates: "hole-truncates",
        /// A member votes as if its log ended at its first damaged frame.
        HoleVotesShort: "hole-votes-short",
        /// A member repairs its log with frames of another leadership term.
        PieceOfOtherTerm: "piece-of-other-term",
        /// After a power cut, the archive takes a damaged frame for a torn write.
        DamageTakenForTorn: "damage-taken-for-torn",
        /// A member is ready before it has the files of the feed.
        ReadyWithoutFeed: "ready-without-feed",
        /// A member serves files of the feed that do not lead to its own events.
        ForeignFeedServed: "foreign-feed-served",
        /// A member deletes a file of the feed in which one event is damaged.
        DamagedFeedFileDeleted: "damaged-feed-file-deleted",
        /// A snapshot names a file of a table that is not synced.
        TableFileNotSynced: "table-file-not-synced",
        /// A copied snapshot counts before the member has the files of its tables.
        CopyWithoutTables: "copy-without-tables",
        /// A backup does not copy the feed.
        BackupWithoutFeed: "backup-without-feed",
        /// The leader gives the log the time of its own clock.
        LeaderClockUnbounded: "leader-clock-unbounded",
        /// Idempotency keys age while the cluster is down.
        KeysAgeInOutage: "keys-age-in-outage",
        /// Events age by a jump of the log's time.
        FeedAgesByJump: "feed-ages-by-jump",
        /// A table keeps what a failed handler has changed.
        ChangeNotUndone: "change-not-undone",
        /// A replay executes the handlers that the log calls failed.
        ReplayIgnoresFailures: "replay-ignores-failures",
        /// A leader answers that a command has failed before a quorum agrees.
        FailureAnsweredAtOnce: "failure-answered-at-once",
        /// A client takes a member that runs its query for a lost one.
        SlowQueryRepeated: "slow-query-repeated",
        /// A member starts with its configured members, although the log has changed them.
        OldListAfterRestart: "old-list-after-restart",
        /// A candidate needs only a majority of the members that it proposes.
        BallotWithoutOldMajority: "ballot-without-old-majority",
    }
}
