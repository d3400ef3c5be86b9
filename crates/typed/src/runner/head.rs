//! [`Head`]: the part of the state that belongs to the runner itself.

use std::collections::{BTreeMap, BTreeSet};

use cluster_service::StateHasher;
use serde::{Deserialize, Serialize};
use wire::cluster::rules::{DEFAULTS_FORMAT, DISK_FORMAT, FAILURES_FORMAT, FORMAT, RANDOM_FORMAT};

use super::choices::LoggedChoices;
use super::connections::Connections;
use super::limits::LoggedLimit;
use super::room::Room;
use super::timers::Rounds;
use crate::context::secret::Secret;
use crate::context::topic_counts::TopicCounts;
use crate::data::Data;

/// The first record of a snapshot. In format 3 the fields from `format` on are empty, and neither
/// record nor hash has them.
#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Head {
    /// 0 until the log names them.
    pub(super) rules: u32,
    /// The deadline of the cluster's one timer, which stands for all those of the service.
    pub(super) alarm: Option<i64>,
    /// The skipped positions, and whether the log confirms each.
    pub(super) skipped: BTreeMap<i64, bool>,
    /// 0 until the log names one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) format: u32,
    /// A hash of all answers in their order, because the deduplication forgets them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) answers: u64,
    /// By their names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) limits: BTreeMap<String, LoggedLimit>,
    /// The positions of refused switches, until the log confirms them as skipped.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) refused: BTreeSet<i64>,
    /// From format 6 on, while many timers are due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) rounds: Option<Rounds>,
    /// Whether format 7 came before the first client, so that keys are kept for a day by default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) began_with_disk: bool,
    /// From format 8 on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) secret: Secret,
    /// `None` while the rules in force are a version that began before format 9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) choices: Option<LoggedChoices>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) room: Room,
    /// Empty unless the service has `Disconnects`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) connections: Connections,
    #[serde(default, skip_serializing_if = "TopicCounts::is_empty")]
    pub(super) topics: TopicCounts,
    /// The private events of the versions that have choices.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) salt_count: u64,
}

impl Data for Head {}

impl Head {
    pub(super) fn read(record: &[u8]) -> Option<Self> {
        rmp_serde::from_slice(record).ok()
    }

    /// Whether format 4 is in force.
    pub(super) const fn is_activated(&self) -> bool {
        self.format >= 4
    }

    /// Whether format 6 is in force.
    pub(super) const fn has_failures(&self) -> bool {
        self.format >= FAILURES_FORMAT
    }

    /// Whether format 7 is in force.
    pub(super) const fn has_disk(&self) -> bool {
        self.format >= DISK_FORMAT
    }

    /// Whether format 8 is in force.
    pub(super) const fn has_random(&self) -> bool {
        self.format >= RANDOM_FORMAT
    }

    /// Whether format 9 is in force.
    pub(super) const fn has_defaults(&self) -> bool {
        self.format >= DEFAULTS_FORMAT
    }

    pub(super) fn set_format(&mut self, format: u32) -> Result<(), String> {
        if format > FORMAT {
            return Err(format!(
                "the cluster has activated format {format}, and this program knows only formats \
                 up to {FORMAT}: build it with a later Coracle"
            ));
        }
        if format >= 4 {
            self.format = self.format.max(format);
        }
        Ok(())
    }

    #[inline]
    pub(super) fn add_answer(&mut self, answer: &[u8]) {
        if self.is_activated() {
            self.answers = StateHasher::new().hash(self.answers).bytes(answer).finish();
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::hash::hash_of;
    use crate::state::Stored as _;

    #[test]
    fn in_format_3_record_and_hash_have_only_the_first_three_fields() {
        let mut head = Head { rules: 2, alarm: Some(7), ..Head::default() };
        head.skipped.insert(64, true);
        head.set_format(3).unwrap();
        head.add_answer(b"sold");
        let record = head.records_after(&[]).next().unwrap();
        assert_eq!(record, b"\x83\xa5rules\x02\xa5alarm\x07\xa7skipped\x81\x40\xc3");
        assert_eq!(hash_of(&head), hash_of(&(2, Some(7), &head.skipped)));
    }

    #[test]
    fn a_later_format_is_refused() {
        assert!(Head::default().set_format(FORMAT + 1).unwrap_err().contains("a later Coracle"));
    }
}
