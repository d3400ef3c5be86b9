//! Tests of the derive macro together with the code that it calls.

mod connections;
mod declarations;
mod edits;
mod events;
mod hash_tables;
mod imports;
mod indexes;
mod plain;
mod schemas;
mod shapes;
mod snapshots;
mod transactions;
mod unknown_fields;

use crate::state::Stored;

/// The records of a snapshot that pauses after each, or the first error of their checks.
fn checked_records(field: &dyn Stored) -> Result<Vec<Vec<u8>>, String> {
    let mut records: Vec<Vec<u8>> = Vec::new();
    while let Some(record) = field.records_after(records.last().map_or(&[], |it| it)).next() {
        field.check(&record)?;
        records.push(record);
    }
    Ok(records)
}

fn converted<New: Stored + Default>(
    old: &dyn Stored,
    drop: &[&str],
) -> Result<New, crate::data::loss::Unfit> {
    let mut new = New::default();
    for (index, record) in old.records_after(&[]).enumerate() {
        new.convert(&record, index == 0, drop)?;
    }
    Ok(new)
}

fn table<V: crate::data::Data>(value: V) -> crate::state::table::Table<u64, V> {
    [(7, value)].into_iter().collect()
}

/// Declares types with the derives of a row.
macro_rules! data {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize, derive::Data)]
        $item
    )*};
}
use data;
