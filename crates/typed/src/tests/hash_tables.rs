//! A `HashTable` does what a `Table` does.

use runtime::random::Rng;

use super::{checked_records, converted};
use crate::state::table::{AnyTable, HashTable, Table};
use crate::state::{Saved, Stored as _};

/// Returns what the change has found.
macro_rules! change {
    ($table:ident, $kind:expr, $key:expr, $step:expr) => {{
        let (key, step): (String, u64) = ($key.clone(), $step);
        match $kind {
            0 => {
                $table.retain(|it, value| *it < key || std::mem::take(value) % 8 > 0);
                None
            }
            1 => {
                $table = $table.clone().into_iter().skip(1).collect();
                None
            }
            2..20 => $table.pop_first().zip($table.pop_last()).map(|(low, high)| low.1 + high.1),
            20..200 => $table.remove(key.as_str()),
            200..300 => $table.update(key.as_str(), |it| std::mem::replace(it, step)),
            300..400 => $table.get(key.as_str()).copied(),
            400..450 => $table.range(key..).next().map(|(_, value)| *value),
            450..700 => Some($table.update_or_default(key, |it| std::mem::replace(it, step))),
            _ => $table.insert(key, step),
        }
    }};
}

#[test]
fn results_order_hashes_and_records_are_equal_also_after_an_undo() {
    let (mut sorted, mut hashed) = (Table::<String, u64>::default(), HashTable::default());
    let (mut rng, mut saved) = (Rng::new(1, "hashed"), <[Saved; 2]>::default());
    for _ in 0..100 {
        let before = hashed.clone();
        sorted.checkpoint(&mut saved[0]);
        hashed.checkpoint(&mut saved[1]);
        for step in 0..300 {
            let (kind, key) = (rng.below(1_000), rng.below(3_000).to_string());
            assert_eq!(change!(hashed, kind, key, step), change!(sorted, kind, key, step));
        }
        if rng.chance(0.3) {
            assert!(sorted.roll_back(&mut saved[0]) && hashed.roll_back(&mut saved[1]));
            assert_eq!(hashed, before);
        }
        assert!(sorted.iter().eq(&hashed) && sorted.keys().rev().eq(hashed.keys().rev()));
        assert_eq!(hashed.state_hash(), sorted.state_hash());
        assert_eq!(hashed.table_size(), sorted.table_size());
    }
    assert_eq!(checked_records(&hashed).unwrap(), checked_records(&sorted).unwrap());
    assert_eq!(converted::<HashTable<String, u64>>(&sorted, &[]).unwrap(), hashed);
}

#[test]
fn a_snapshot_has_the_rows_of_its_moment_while_the_table_changes() {
    let mut table: HashTable<String, u64> = (0..3_000).map(|it| (it.to_string(), it)).collect();
    let (mut rng, mut saved, before) = (Rng::new(2, "frozen"), Saved::default(), table.clone());
    table.checkpoint(&mut saved);
    table.set_frozen(0, true);
    let (mut restored, mut is_last) = (HashTable::default(), false);
    while !is_last {
        for step in 0..300 {
            change!(table, 2 + rng.below(998), rng.below(4_000).to_string(), step);
        }
        let record;
        (record, is_last) = table.next_frozen(0, &saved).unwrap().unwrap();
        restored.restore(&record, false).unwrap();
    }
    assert!(restored == before && table != before);
}
