//! Compares the tables of the reference pages with those in the code. With the variable
//! `WRITE_REFERENCE`, writes them into the pages.

#![allow(clippy::disallowed_methods)]

use wire::counters::table::{self, CounterRow};

use crate::NodeConfiguration;
use crate::options::keys::KEYS;

/// Precedes each generated table, which ends at the next empty line.
const MARK: &str = "<!-- Generated: see CONTRIBUTING.md. -->\n\n";

fn assert_tables(page: &str, tables: impl IntoIterator<Item = String>) {
    let docs = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference");
    let path = docs.join(page).with_extension("md");
    let text = std::fs::read_to_string(&path).unwrap();
    let mut parts = text.split(MARK);
    let mut expected = parts.next().unwrap().to_string();
    for table in tables {
        let part = parts.next().unwrap();
        expected.extend([MARK, &table, part.find("\n\n").map_or("\n", |end| &part[end..])]);
    }
    assert_eq!(parts.next(), None);
    if std::env::var_os("WRITE_REFERENCE").is_some() {
        return std::fs::write(&path, expected).unwrap();
    }
    let command = "WRITE_REFERENCE=1 cargo test --package coracle-host --lib reference";
    assert!(text == expected, "{} is out of date: {command}", path.display());
}

fn table_of<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let line = |row: [String; N]| format!("\n| {} |", row.map(|it| cell(&it)).join(" | "));
    format!("| {} |\n{}|", head.join(" | "), "|---".repeat(N))
        + &rows.into_iter().map(line).collect::<String>()
}

/// Escapes bars, and turns the paths of pages into links.
fn cell(text: &str) -> String {
    let link = |word: &str| {
        let (before, rest) = word.split_once("docs/")?;
        let (path, after) = rest.split_at(rest.find(".md")? + 3);
        Some(format!("{before}[{}](../{path}){after}", path.rsplit('/').next()?))
    };
    let words = text.split_whitespace().map(|word| link(word).unwrap_or_else(|| word.into()));
    words.collect::<Vec<_>>().join(" ").replace('|', r"\|")
}

pub(crate) fn code<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names = names.into_iter().filter(|name| !name.is_empty());
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn sections() -> [Vec<&'static CounterRow>; 6] {
    let features = cluster::FEATURE_COUNTERS.iter().flat_map(|(_, rows)| rows.to_vec()).collect();
    let [archive, member, service, backup, encryption] = [
        table::archive::COUNTERS,
        table::member::COUNTERS,
        table::service::COUNTERS,
        table::backup::COUNTERS,
        table::encryption::COUNTERS,
    ]
    .map(Vec::from);
    [archive, member, features, service, backup, encryption]
}

#[test]
fn the_page_of_keys_follows_the_table() {
    let rows = KEYS.iter().map(|key| {
        let flag = format!("`--{}`", key.flag_name().replace('_', "-"));
        [code([key.name]), flag, key.default.into(), key.meaning.into()]
    });
    assert_tables("configuration", [table_of(["key", "flag", "default", "meaning"], rows)]);
}

#[test]
fn the_page_of_properties_follows_their_declarations() {
    let rows = NodeConfiguration::options().into_iter().map(|row| {
        let default =
            if row.property == "aeron.dir" { "/dev/shm/aeron-USER" } else { &row.default };
        let keys = KEYS.iter().filter(|key| key.determines(row.property)).map(|key| key.name);
        [code([row.property]), code([default]), code(keys), row.documentation.into()]
    });
    assert_tables("properties", [table_of(["property", "default", "key", "meaning"], rows)]);
}

/// Each of `metrics` has a name, its labels and its meaning. A metric that shows a counter stands
/// in the row of that counter, and the last table has the others.
#[cfg(feature = "gateway")]
pub(crate) fn assert_counters_and_metrics(mut metrics: Vec<[String; 3]>) {
    let mut cells = |row: &CounterRow| {
        let metric = match row.metric {
            "" => String::new(),
            name => {
                let index = metrics.iter().position(|it| it[0] == format!("`coracle_{name}`"));
                let [name, ..] = metrics.remove(index.expect(name));
                name
            }
        };
        [row.type_id.0.to_string(), code([row.label]), metric, row.meaning.into()]
    };
    let counters = sections().map(|mut rows| {
        rows.sort_by_key(|row| row.type_id);
        table_of(["type", "label begins with", "metric", "value"], rows.into_iter().map(&mut cells))
    });
    let others = table_of(["metric", "further labels", "value"], metrics);
    assert_tables("counters", counters.into_iter().chain([others]));
}

#[test]
fn no_two_counters_share_a_type_or_a_metric() {
    let rows = sections().concat();
    for (index, row) in rows.iter().enumerate() {
        let is_same = |other: &&&CounterRow| {
            other.type_id == row.type_id || !row.metric.is_empty() && other.metric == row.metric
        };
        assert_eq!(rows[..index].iter().find(is_same), None, "{row:?}");
        // The driver's own counters have no rows.
        use wire::counters::CounterTypeId as Id;
        assert!(![Id::SPACE_SHORTAGE, Id::BELL].contains(&row.type_id), "{row:?}");
    }
}
