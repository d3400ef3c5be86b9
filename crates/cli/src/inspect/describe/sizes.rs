//! The lines of `coracle describe` about the size of the state.

use host::monitor::Status;

use crate::inspect::stat::group_digits;
use crate::terminal::output::printable;
use crate::terminal::table::bytes;

pub(super) fn describe(status: &Status) -> String {
    let mut lines = Vec::from_iter(status.memory.iter().map(|it| format!("memory     {it}")));
    for table in &status.tables {
        let (rows, bytes) =
            (group_digits(table.row_count.cast_signed()), bytes(table.bytes as f64));
        lines.push(format!("table      {}: {rows} rows, {bytes}", table.name));
    }
    if let length @ 1.. = status.table_file_bytes {
        lines.push(format!("on disk    {} in the files of tables and keys", bytes(length as f64)));
    }
    if let count @ 1.. = status.lacking_table_file_count {
        let length = bytes(status.lacking_table_bytes as f64);
        lines.push(format!(
            "on disk    {count} files of snapshots are missing or damaged, with {length}"
        ));
    }
    lines.extend(status.fullness().map(|it| format!("full       {it}")));
    if let percent @ 1.. = status.quota_fill_percent {
        lines.push(format!("quota      the tables use {percent} %"));
    }
    if let percent @ 1.. = status.key_fill_percent {
        lines.push(format!(
            "callers    the fullest uses {percent} % of its room for idempotency keys"
        ));
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}
