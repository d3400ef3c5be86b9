//! [`State`]: the state of a service after an event, in a form that can be compared.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use cluster_service::ClusteredService;
use cluster_service::trace::Payload;

/// A report shows at most this many lines of each state.
const LINES_MAX: usize = 6;
/// A value whose `Debug` text has at most this many bytes is shown whole.
const WHOLE_LENGTH_MAX: usize = 80;

/// A result of the function that the user gave to [`Simulation::state`](crate::Simulation::state).
pub(crate) trait StateValue: Any + Debug + Send + Sync {
    fn equals(&self, other: &dyn Any) -> bool;
}

impl<T: PartialEq + Debug + Send + Sync + 'static> StateValue for T {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

/// The messages of a snapshot, in the order in which the service wrote them.
pub(crate) type Records = Vec<Vec<u8>>;

#[derive(Clone)]
pub(crate) enum State {
    Value(Arc<dyn StateValue>),
    Snapshot(Arc<Records>),
}

impl State {
    /// Snapshots are equal if they have the same records in any order.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Value(one), Self::Value(other)) => one.equals(&**other as &dyn Any),
            (Self::Snapshot(one), Self::Snapshot(other)) => has_same_records(one, other),
            _ => false,
        }
    }

    /// Lines for a failure report that show the parts of this state that `other` does not have.
    pub(crate) fn lines_not_in(&self, other: &Self, service: &dyn ClusteredService) -> Vec<String> {
        let mut lines = match (self, other) {
            (Self::Value(value), Self::Value(other)) => value_lines(&**value, &**other),
            (Self::Snapshot(records), Self::Snapshot(other)) => {
                // A record of a table has a line for each row.
                let rows = |records: &Records, removed| -> Vec<String> {
                    let records = multiset_difference(records, removed).into_iter();
                    let texts = records.map(|record| Payload::SnapshotRecord(record).text(service));
                    texts.flat_map(|text| Vec::from_iter(text.lines().map(String::from))).collect()
                };
                let (mut own, theirs) = (rows(records, other), rows(other, records));
                if own != theirs {
                    own.retain(|row| !theirs.contains(row));
                }
                own.iter().map(|text| format!("has the snapshot record {text}")).collect()
            }
            _ => Vec::new(),
        };
        if lines.len() > LINES_MAX {
            let more = lines.split_off(LINES_MAX).len();
            lines.push(format!("and {more} more"));
        }
        if lines.is_empty() {
            lines.push("has no corresponding state".to_string());
        }
        lines
    }
}

pub(crate) fn has_same_records(one: &Records, other: &Records) -> bool {
    one == other || (one.len() == other.len() && multiset_difference(one, other).is_empty())
}

/// Whether each byte value occurs equally often in both snapshots. That is the case if a service
/// writes the same entries of a map in another order, even within one record.
pub(crate) fn has_same_byte_counts(one: &Records, other: &Records) -> bool {
    let counts = |records: &Records| {
        let mut counts = [0_usize; 256];
        records.iter().flatten().for_each(|&byte| counts[usize::from(byte)] += 1);
        counts
    };
    counts(one) == counts(other)
}

fn value_lines(value: &dyn StateValue, other: &dyn StateValue) -> Vec<String> {
    let whole = format!("{value:?}");
    if whole.len().max(format!("{other:?}").len()) <= WHOLE_LENGTH_MAX {
        return vec![format!("has the state {whole}")];
    }
    let texts = [format!("{value:#?}"), format!("{other:#?}")];
    let [lines, other_lines] = texts.each_ref().map(|it| it.lines().collect::<Vec<_>>());
    let mut differing = multiset_difference(&lines, &other_lines);
    if differing.is_empty() && lines.len() == other_lines.len() {
        // Only the order differs.
        let pairs = lines.iter().zip(&other_lines);
        differing = pairs.filter(|(one, other)| one != other).map(|(one, _)| one).collect();
    }
    let text = |line: &&str| format!("has {} in its state", line.trim().trim_end_matches(','));
    differing.into_iter().map(text).collect()
}

/// Returns `items` minus `removed`, sorted. Each item of `removed` cancels at most one equal item.
fn multiset_difference<'a, T: Ord>(items: &'a [T], removed: &[T]) -> Vec<&'a T> {
    let (mut items, mut removed) = (Vec::from_iter(items), Vec::from_iter(removed));
    items.sort_unstable();
    removed.sort_unstable();
    let mut removed = removed.into_iter().peekable();
    items.retain(|item| {
        while removed.next_if(|other| other < item).is_some() {}
        removed.next_if(|other| other == item).is_none()
    });
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_removed_item_removes_one_occurrence() {
        assert_eq!(multiset_difference(&[3, 1, 2, 2, 5], &[2, 0, 3, 4]), [&1, &2, &5]);
    }

    #[test]
    fn only_the_differing_lines_of_a_long_value_are_shown() {
        let (one, mut other) = (vec![1_000_u32; 40], vec![1_000_u32; 40]);
        other[7] = 5;
        assert_eq!(value_lines(&other, &one), ["has 5 in its state"]);
    }
}
