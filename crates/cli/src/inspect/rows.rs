//! `coracle rows`: prints rows of a running typed service as lines of JSON.

use coracle::{ClusterConnection, TableCopy};
use wire::cluster::tables::ROW;

use crate::Failure;
use crate::terminal::connection_flags::ConnectionFlags;
use crate::terminal::output;

/// So many keys are asked for at once. Rows may be long, and a member keeps only 8 MiB of answers.
const QUERIES_MAX: usize = 16;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    cluster: ConnectionFlags,
    /// A field of the state. `coracle describe` lists the tables.
    table: String,
    /// Keys in JSON, such as 42 or '[7,"a"]'. A text needs no quotes. Without a key, prints all
    /// rows as they are at one moment.
    #[arg(allow_negative_numbers = true)]
    keys: Vec<String>,
}

pub(crate) fn run(Arguments { cluster, table, keys }: &Arguments) -> Result<(), Failure> {
    let options = cluster.options("rows")?.read_only(true);
    let connection = ClusterConnection::connect_with(&cluster.members, options)?;
    if keys.is_empty() {
        let mut copy = TableCopy::new([table]);
        while let Some(rows) = connection.read_copy(&mut copy)? {
            print(&rows)?;
        }
    }
    let mut missing = Vec::new();
    for keys in keys.chunks(QUERIES_MAX) {
        let ask =
            |key| connection.start_query(&[ROW, format!("{table}\n{key}").as_bytes()].concat());
        for (key, mut pending) in
            keys.iter().zip(keys.iter().map(ask).collect::<Result<Vec<_>, _>>()?)
        {
            // The answer has the form of a copy with one page.
            let rows = TableCopy::new([table]).advance(&pending.wait()?)?;
            missing.extend(rows.is_empty().then_some(key.as_str()));
            print(&rows)?;
        }
    }
    match missing.is_empty() {
        true => Ok(()),
        false => {
            Err(format!("{table} has no row {}", output::printable(&missing.join(", "))).into())
        }
    }
}

fn print(rows: &[String]) -> Result<(), Failure> {
    let lines: String = rows.iter().map(|row| output::printable_json(row) + "\n").collect();
    output::print(format_args!("{lines}"))
}
