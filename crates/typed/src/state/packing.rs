//! Keeps a restored tree as small as the one that was stored.
//!
//! Rising keys leave each node of a `BTreeMap` with 6 of 11 rows, and random ones with 7.5. So a
//! state that has fitted into memory might not load. Full nodes would be no better: the next random
//! keys split them all. This aims at 9.

use std::collections::BTreeMap;

const BLOCK_ROWS: usize = 1000;

/// Follows each insert of a restore. After each block, takes the last rows out, and puts 3 of 10
/// back only when the others have split the nodes.
pub(super) fn pack_end<K: Ord, V>(rows: &mut BTreeMap<K, V>) {
    if !rows.len().is_multiple_of(BLOCK_ROWS) {
        return;
    }
    let block: Vec<_> = std::iter::from_fn(|| rows.pop_last()).take(BLOCK_ROWS).collect();
    let mut later = Vec::new();
    for (place, (key, value)) in block.into_iter().rev().enumerate() {
        match place % 10 {
            1 | 4 | 7 => later.push((key, value)),
            _ => drop(rows.insert(key, value)),
        }
    }
    rows.extend(later);
}

#[cfg(test)]
mod tests {
    use runtime::random::Rng;

    use crate::state::Stored as _;
    use crate::state::table::Table;

    /// The values of a node are adjacent.
    fn jumps(table: &Table<u64, u64>) -> usize {
        let addresses: Vec<_> = table.values().map(|it| std::ptr::from_ref(it).addr()).collect();
        addresses.windows(2).filter(|it| it[1] != it[0] + 8).count()
    }

    #[test]
    fn a_restored_table_has_fewer_nodes_than_one_with_random_keys() {
        let mut rng = Rng::new(0, "packing");
        let table: Table<_, _> = (0..30_000).map(|it| (rng.below(1 << 60), it)).collect();
        let mut restored = Table::default();
        table.records_after(&[]).for_each(|record| restored.restore(&record, false).unwrap());
        assert_eq!(restored, table);
        assert!(jumps(&restored) * 10 < jumps(&table) * 9, "{:?}", [&restored, &table].map(jumps));
    }
}
