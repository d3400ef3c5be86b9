//! The rules of a typed service, and what it has skipped (docs/internals/typed.md). Aeron and
//! earlier versions of Coracle ignore these messages.

use crate::cluster::operator::Command;
use crate::message::messages;

/// A report has the newest skipped positions, up to this number.
pub const SKIPPED_MAX: usize = 100;
/// The newest format of what members store and compute (docs/operating/upgrade.md).
pub const FORMAT: u32 = 9;
/// The first format with fingerprints.
pub const FINGERPRINTS_FORMAT: u32 = 4;
/// The first format in which idempotency keys age by running time.
pub const RUNNING_TIME_FORMAT: u32 = 5;
/// The first format in which a handler that panics fails alone.
pub const FAILURES_FORMAT: u32 = 6;
/// The first format with idempotency keys on disk, and with quotas.
pub const DISK_FORMAT: u32 = 7;
/// The first format with random values.
pub const RANDOM_FORMAT: u32 = 8;
/// The first format whose log says which defaults a cluster and a version of its service follow.
pub const DEFAULTS_FORMAT: u32 = 9;
/// That of the sample data of format 9. Builds before that have written other revisions, whose logs
/// and snapshots are refused.
const DEFAULTS_REVISION: i32 = 7;
/// How many [`Signal::Secret`]s make a new secret.
pub const SECRET_PARTS: usize = 3;
/// The query for the timers of a typed service that have failed, and the command that sets them
/// again. The answer is a text for people.
pub const FAILED_TIMERS: &[u8] = b"\x04timers";
/// No rules have this bit. So a program without formats takes [`Signal::Format`] for a switch to
/// rules that it lacks, and ends.
const FORMAT_BIT: u32 = 1 << 31;
/// A longer reason for a refused switch is cut to this many bytes.
pub const REFUSAL_LENGTH_MAX: usize = 1000;
/// See [`ReleaseReport::preparation`].
pub const PREPARED: i32 = 1001;
/// Fewer [`UpkeepReport::spare_bytes`] are not worth a snapshot.
pub const SPARE_MIN: i64 = 4 << 20;
/// The highest byte of the id of a signal, less its kind.
const SIGNAL: u8 = 0xC8;
/// Fills the byte above a part of a secret, so that few ids of other timers look like one.
const SECRET_TAG: i64 = 0x5E << 48;
const SECRET_MASK: u64 = (1 << 48) - 1;
/// The same above a ceiling of the disk, and of the memory.
const CEILING_TAGS: [i64; 2] = [0x6D << 48, 0x6E << 48];
const COMPACT_VALUE: i64 = 0x63_6F6D_7061_6374;

/// The revision of a format that this build writes and reads; 0 if the format has none.
#[must_use]
pub const fn revision_of(format: i32) -> i32 {
    if format == DEFAULTS_FORMAT.cast_signed() { DEFAULTS_REVISION } else { 0 }
}

messages! {
    /// From a service to its consensus module, from there to the other members, and from those to
    /// their services.
    pub enum RulesMessage<'a>: schema 111 version 17 {
        /// `rules` are in force at `log_position`, and the program has all up to `newest_rules`.
        /// `skipped` has positions as i64, each negated until the log confirms it.
        RulesReport = 1700 {
            log_position: i64,
            rules: i32,
            newest_rules: i32,
            member_id: i32,
            cluster_id: i32,
        } [skipped]
    }
}

messages! {
    /// From a service to its consensus module, and from there to the other members.
    #[non_exhaustive]
    pub enum ReleaseMessage<'a>: schema 111 version 17 {
        /// Follows each [`RulesReport`] of a service that rehearses migrations. `limits` has a
        /// [`LimitState`] for each [`Limit`], as three i64. `refusal` is empty unless the last
        /// attempt of a migration has failed.
        ReleaseReport = 1701 {
            log_position: i64,
            /// The position of the last attempt, which was a rehearsal or a switch; 0 for none.
            attempt_position: i64,
            /// The log alone does not lead beyond this position, so a later snapshot is needed; 0
            /// for none.
            gap_position: i64,
            /// The rules of the last attempt.
            attempt_rules: i32,
            format: i32,
            member_id: i32,
            cluster_id: i32,
            /// The lowest `newest_rules` of the standbys that ask this member; 0 for none.
            standby_rules: i32 = 0,
            /// The bits of the [`Choices`] that the program makes for `attempt_rules`.
            attempt_choices: i32 = 0,
            /// Unless this is 0, the last rehearsal has no result, because it has only begun to
            /// prepare tables on disk. It then rises from 1 to [`PREPARED`].
            preparation: i32 = 0,
        } [limits, refusal]
        /// From format 8 on it follows each [`ReleaseReport`], and only to the consensus module.
        SecretReport = 1702 { is_wanted: bool }
        /// From format 9 on, from a container to its consensus module after each measurement
        /// (docs/internals/room.md). A ceiling that is not set has [`Limit::VALUE_MAX`].
        UpkeepReport = 1703 {
            /// What the ceiling of the disk limits.
            written: i64,
            /// What the ceiling of the memory limits.
            memory_bytes: i64,
            disk_ceiling: i64,
            memory_ceiling: i64,
            /// The ceiling that the memory of this process allows.
            wanted_memory_ceiling: i64,
            /// The free bytes on the disk of the tables.
            free_bytes: i64,
            /// How many of them flushes, compactions and snapshots may need.
            reserved_bytes: i64,
            /// The length of the present files.
            file_bytes: i64,
            /// What later snapshots free: files that only older ones keep, and their removed rows.
            spare_bytes: i64,
            /// How long the service has executed events since the last request for a snapshot.
            busy_ms: i64,
            /// Whether a [`Signal::Compact`] would free space.
            is_compaction_due: bool,
            /// Whether hardly any rows are written.
            is_quiet: bool,
            /// Whether the memory is so short that buffers and caches must not grow either.
            is_memory_exhausted: bool,
        }
        /// From a consensus module to the others: the ceilings that this member has room for.
        RoomReport = 1704 {
            disk_ceiling: i64,
            memory_ceiling: i64,
            /// How many more bytes of log it has room for.
            log_bytes: i64,
            member_id: i32,
            cluster_id: i32,
            /// Whether snapshots would give it back room that it needs.
            wants_snapshot: bool,
            /// Whether it has room for a step of compaction.
            can_compact: bool,
        }
    }
}

impl ReleaseReport<'_> {
    /// Each limit with its values.
    pub fn limit_states(&self) -> impl Iterator<Item = (Limit, LimitState)> {
        let words = self.limits.as_chunks::<8>().0.as_chunks::<3>().0.iter();
        Limit::KNOWN.iter().copied().zip(words.map(|words| {
            let [value, constant, logged] = words.map(i64::from_le_bytes);
            LimitState::new(value as u64, constant as u64, logged.try_into().ok())
        }))
    }
}

/// What a version of a typed service chooses from format 9 on. The signal that begins the version
/// carries it, so that each later program follows the log and not its own constants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Choices {
    /// Whether a command that answers `Err` keeps its changes.
    pub err_keeps_changes: bool,
    /// Whether end users may call the service.
    pub admits_users: bool,
    /// Whether the service executes what other services offer.
    pub admits_services: bool,
    /// Whether it executes messages without a number.
    pub admits_plain: bool,
}

impl Choices {
    /// 0 for the defaults.
    #[must_use]
    pub const fn bits(self) -> i32 {
        self.err_keeps_changes as i32
            | (self.admits_users as i32) << 1
            | (self.admits_services as i32) << 2
            | (self.admits_plain as i32) << 3
    }

    /// The reverse of [`Choices::bits`].
    #[must_use]
    pub const fn of_bits(bits: i32) -> Self {
        let (admits_users, admits_services) = (bits & 2 != 0, bits & 4 != 0);
        let (err_keeps_changes, admits_plain) = (bits & 1 != 0, bits & 8 != 0);
        Self { err_keeps_changes, admits_users, admits_services, admits_plain }
    }
}

/// A limit of a typed service. It decides results, so only the log changes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Limit {
    /// Memory for the answers to idempotency keys.
    KeyBytes,
    /// For how many milliseconds these answers are kept.
    KeyTime,
    /// How many recipients of reports there may be.
    ReportRecipients,
    /// How many bytes of reports are kept for one recipient.
    ReportKeptBytes,
    /// How many bytes of reports one recipient gets before it has to acknowledge them.
    ReportWindowBytes,
    /// How many bytes the tables in memory may have together.
    MemoryQuota,
    /// How many bytes the tables on disk may have together.
    DiskQuota,
}

impl Limit {
    /// In the order of their numbers.
    pub const KNOWN: &[Self] = &[
        Self::KeyBytes,
        Self::KeyTime,
        Self::ReportRecipients,
        Self::ReportKeptBytes,
        Self::ReportWindowBytes,
        Self::MemoryQuota,
        Self::DiskQuota,
    ];
    /// Those of the formats before 7.
    pub const ALL: [Self; 5] = [
        Self::KeyBytes,
        Self::KeyTime,
        Self::ReportRecipients,
        Self::ReportKeptBytes,
        Self::ReportWindowBytes,
    ];
    /// The highest value that a signal can carry. For bytes it means that there is no limit.
    pub const VALUE_MAX: u64 = (1 << 48) - 1;
    /// No limit allows this value. An operator sets it to go back to the program's constant.
    pub const DEFAULT: u64 = 0;

    /// The name for operators and in snapshots.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::KeyBytes => "key_bytes",
            Self::KeyTime => "key_time",
            Self::ReportRecipients => "reports.recipients",
            Self::ReportKeptBytes => "reports.kept_bytes",
            Self::ReportWindowBytes => "reports.window_bytes",
            Self::MemoryQuota => "memory_quota",
            Self::DiskQuota => "disk_quota",
        }
    }

    /// The number of this limit above 48 bits of a value.
    #[must_use]
    pub const fn pack(self, value: u64) -> i64 {
        (self as i64 + 1) << 48 | (value & Self::VALUE_MAX) as i64
    }

    /// The reverse of [`Limit::pack`].
    #[must_use]
    pub fn unpack(word: i64) -> Option<(Self, u64)> {
        let limit = Self::KNOWN.get(usize::try_from((word >> 48) - 1).ok()?)?;
        Some((*limit, word as u64 & Self::VALUE_MAX))
    }
}

impl Command {
    /// The highest byte of the code of a command for limits.
    const LIMITS: i32 = 0x4C;

    /// The command, and the value for `member_id`, that set a [packed](Limit::pack) limit and show
    /// all limits. With 0 they only show them.
    #[must_use]
    pub const fn of_limits(packed: i64) -> (Self, i32) {
        (Self::Unknown(Self::LIMITS << 24 | (packed >> 32) as i32), packed as i32)
    }

    /// The reverse of [`Command::of_limits`]; `None` for other commands.
    #[must_use]
    pub fn packed_limit(self, member_id: i32) -> Option<i64> {
        let high = i64::from(self.code() & 0xFF_FFFF);
        (self.code() >> 24 == Self::LIMITS).then(|| high << 32 | i64::from(member_id as u32))
    }
}

/// The values of a [`Limit`] on one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LimitState {
    /// The value in force.
    pub value: u64,
    /// The constant of this program for the rules in force.
    pub constant: u64,
    /// The constant that the log has named last.
    pub logged_constant: Option<u64>,
}

impl LimitState {
    /// The arguments are the fields.
    #[must_use]
    pub const fn new(value: u64, constant: u64, logged_constant: Option<u64>) -> Self {
        Self { value, constant, logged_constant }
    }

    /// Its part of [`ReleaseReport::limits`].
    pub fn to_bytes(self) -> impl Iterator<Item = u8> {
        let words = [self.value, self.constant, self.logged_constant.unwrap_or(u64::MAX)];
        words.into_iter().flat_map(u64::to_le_bytes)
    }
}

impl RulesReport<'_> {
    /// The skipped positions, and whether the log confirms each.
    pub fn skips(&self) -> impl ExactSizeIterator<Item = (i64, bool)> {
        let words = self.skipped.as_chunks().0.iter().map(|word| i64::from_le_bytes(*word));
        words.map(|word| (word.wrapping_abs(), word > 0))
    }
}

/// The timers of the cluster that stand for all those of a typed service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// Timers of the service may be due.
    First,
    /// More are due than one alarm fires. The number only tells such alarms apart.
    More(u32),
    /// Connections may have been silent for too long.
    Connections,
}

impl Alarm {
    /// The id of its timer.
    #[must_use]
    pub const fn id(self) -> i64 {
        match self {
            Self::First => id_of(0, 0),
            Self::Connections => id_of(0, 1),
            Self::More(number) => id_of(7, number as i64),
        }
    }

    /// `None` for other timers.
    #[must_use]
    pub fn of(id: i64) -> Option<Self> {
        [Self::First, Self::Connections, Self::More(id as u32)].into_iter().find(|it| it.id() == id)
    }
}

const fn id_of(kind: i64, value: i64) -> i64 {
    (SIGNAL as i64 + kind) << 56 | value
}

/// An entry of the log about the versions, skips, limits, room or secret of a typed service. It has
/// the bytes of a timer event, which no client can forge, and every module and tool knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// The first rules of a log.
    Begin(u32),
    /// An operator switches to these rules.
    Switch(u32),
    /// With the default choices, this has the id of [`Signal::Begin`], and is read as that.
    BeginWith(u32, Choices),
    /// The same for [`Signal::Switch`].
    SwitchWith(u32, Choices),
    /// The leader has skipped the event at this position.
    Skipped(i64),
    /// This format is in force from here on.
    Format(u32),
    /// Each service tries the migration to these rules, and keeps its state.
    Rehearse(u32),
    /// The leader's program has this constant for a limit.
    Constant(Limit, u64),
    /// An operator sets a limit.
    SetLimit(Limit, u64),
    /// The leader adds 48 random bits to the secret from which a service draws random values.
    Secret(u64),
    /// The voters have room on their disks until this many bytes are written in all.
    DiskCeiling(u64),
    /// They have room for this many bytes of tables in memory.
    MemoryCeiling(u64),
    /// Each service does one step of the compactions that are due.
    Compact,
}

impl Signal {
    /// Its encoding, which takes the place of the id of a timer.
    #[must_use]
    pub const fn id(self) -> i64 {
        let (kind, value) = match self {
            Self::Begin(rules) => (1, rules as i64),
            Self::Switch(rules) => (2, rules as i64),
            Self::BeginWith(rules, it) => (1, (it.bits() as i64) << 32 | rules as i64),
            Self::SwitchWith(rules, it) => (2, (it.bits() as i64) << 32 | rules as i64),
            Self::Skipped(position) => (3, position),
            Self::Format(format) => (2, (FORMAT_BIT | format) as i64),
            Self::Rehearse(rules) => (4, rules as i64),
            Self::Constant(limit, value) => (5, limit.pack(value)),
            Self::SetLimit(limit, value) => (6, limit.pack(value)),
            Self::Secret(part) => (8, SECRET_TAG | (part & SECRET_MASK) as i64),
            Self::DiskCeiling(it) => (9, CEILING_TAGS[0] | (it & Limit::VALUE_MAX) as i64),
            Self::MemoryCeiling(it) => (9, CEILING_TAGS[1] | (it & Limit::VALUE_MAX) as i64),
            Self::Compact => (10, COMPACT_VALUE),
        };
        id_of(kind, value)
    }

    /// `None` for the id of a timer.
    #[must_use]
    pub fn of(id: i64) -> Option<Self> {
        let value = id & ((1 << 56) - 1);
        let rules = value as u32;
        let format = Self::Format(rules & !FORMAT_BIT);
        let all = [Self::Begin(rules), format, Self::Switch(rules), Self::Skipped(value)];
        let of_limits = Limit::unpack(value)
            .into_iter()
            .flat_map(|(limit, it)| [Self::Constant(limit, it), Self::SetLimit(limit, it)]);
        let secret = Self::Secret(value as u64 & SECRET_MASK);
        let ceiling = value as u64 & Limit::VALUE_MAX;
        let room = [Self::DiskCeiling(ceiling), Self::MemoryCeiling(ceiling), Self::Compact];
        let later = [Self::Rehearse(rules), secret].into_iter().chain(room);
        let choices = Choices::of_bits((value >> 32) as i32);
        let chosen = [Self::BeginWith(rules, choices), Self::SwitchWith(rules, choices)];
        all.into_iter().chain(later).chain(chosen).chain(of_limits).find(|it| it.id() == id)
    }

    /// Whether the members may differ in this request, which holds only for one term. Each program
    /// asks for its own first rules, and only the leader's consensus module for the others.
    #[must_use]
    pub const fn is_proposal(self) -> bool {
        matches!(
            self,
            Self::Begin(_)
                | Self::BeginWith(..)
                | Self::Switch(_)
                | Self::SwitchWith(..)
                | Self::Rehearse(_)
                | Self::Constant(..)
                | Self::SetLimit(..)
                | Self::Secret(_)
                | Self::DiskCeiling(_)
                | Self::MemoryCeiling(_)
                | Self::Compact
        )
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    #[test]
    fn limits_survive_a_report_and_truncated_ones_are_left_out() {
        let states = [LimitState::new(1, 2, None), LimitState::new(3, 4, Some(0))];
        let bytes: Vec<u8> = states.into_iter().flat_map(LimitState::to_bytes).collect();
        let report = |limits| ReleaseReport {
            log_position: 0,
            attempt_position: 0,
            gap_position: 0,
            attempt_rules: 0,
            attempt_choices: 0,
            preparation: 0,
            format: 4,
            member_id: 0,
            cluster_id: 0,
            standby_rules: 0,
            limits,
            refusal: &[],
        };
        assert!(report(&bytes).limit_states().eq(Limit::ALL.into_iter().zip(states)));
        assert_eq!(report(&bytes[..47]).limit_states().count(), 1);
    }

    #[test]
    fn a_limit_survives_the_request_of_an_operator() {
        for value in [0, 1 << 31, Limit::VALUE_MAX] {
            let (command, rest) = Command::of_limits(Limit::KeyTime.pack(value));
            let limit = command.packed_limit(rest).and_then(Limit::unpack);
            assert_eq!(limit, Some((Limit::KeyTime, value)));
        }
        assert_eq!(Command::Rules.packed_limit(2), None);
    }

    #[test]
    fn signals_have_the_documented_ids() {
        let of = |id: u64| Signal::of(id.cast_signed());
        let alarms = [0xC800_0000_0000_0000, 0xCF00_0000_0000_0003].map(u64::cast_signed);
        assert_eq!(alarms.map(Alarm::of), [Some(Alarm::First), Some(Alarm::More(3))]);
        assert_eq!(alarms.map(Signal::of), [None; 2]);
        assert_eq!(of(0xC900_0000_0000_0001), Some(Signal::Begin(1)));
        assert_eq!(of(0xCA00_0000_0000_0002), Some(Signal::Switch(2)));
        let [keeps, admits] = [1, 2].map(Choices::of_bits);
        assert!(keeps.err_keeps_changes && admits.admits_users);
        assert_eq!(of(0xC900_0002_0000_0001), Some(Signal::BeginWith(1, admits)));
        assert_eq!(of(0xCA00_0001_0000_0002), Some(Signal::SwitchWith(2, keeps)));
        assert_eq!(of(0xCA00_0000_8000_0004), Some(Signal::Format(4)));
        assert_eq!(of(0xCB00_0100_0000_0000), Some(Signal::Skipped(1 << 40)));
        assert_eq!(of(0xCC00_0000_0000_0002), Some(Signal::Rehearse(2)));
        assert_eq!(of(0xCD01_0000_0000_0400), Some(Signal::Constant(Limit::KeyBytes, 1024)));
        assert_eq!(of(0xCE02_0000_0000_0009), Some(Signal::SetLimit(Limit::KeyTime, 9)));
        assert_eq!(of(0xD05E_0000_0000_0009), Some(Signal::Secret(9)));
        assert_eq!(of(0xD16D_0000_0000_0009), Some(Signal::DiskCeiling(9)));
        assert_eq!(of(0xD16E_0000_0000_0009), Some(Signal::MemoryCeiling(9)));
        assert_eq!(of(0xD263_6F6D_7061_6374), Some(Signal::Compact));
        assert_eq!([0xCD00_0000_0000_0001, 0xCE08_0000_0000_0001, 0xD0 << 56].map(of), [None; 3]);
        assert_eq!([0, 1 << 63, u64::MAX, 0xC900_0100_0000_0001].map(of), [None; 4]);
    }
}
