//! Copies of tables and single rows, while commands change the tables.

use std::collections::BTreeMap;

use cluster_client::TableCopy;
use cluster_service::{Query, QueryError};
use runtime::random::Rng;
use runtime::{Nanos, Now};
use serde_json::{Value, json};
use wire::cluster::rules::FORMAT;
use wire::cluster::tables::{NOT_ALLOWED, ROW, TOO_MANY_COPIES};

use crate::member::{Member, program};
use crate::typed::{Context, DiskTable, Options, QueryContext, Service, State, Table};

#[derive(Default, State)]
struct Texts {
    in_memory: Table<u16, String>,
    on_disk: DiskTable<String, String>,
    count: u64,
    /// Lets one checkpoint serve several commands.
    ballast: Vec<u64>,
}

/// Sets a row to a text of this length in both tables, removes it with 0, and may undo that.
type Change = (u16, usize, bool);
const CLEAR: Change = (0, usize::MAX, false);

impl Service for Texts {
    type Command = Change;
    type Query = ();
    type Answer = ();

    fn execute(&mut self, context: &mut Context<'_, Self>, (key, length, undoes): Change) {
        self.count += 1;
        self.ballast.resize(50, 0);
        match length {
            usize::MAX => self.in_memory.clear(),
            0 => drop((self.in_memory.remove(&key), self.on_disk.remove(&key.to_string()))),
            _ => {
                self.in_memory.insert(key, text(length));
                self.on_disk.insert(key.to_string(), text(length));
            }
        }
        if undoes {
            context.undo();
        }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) {}

    fn may_copy(&self, principal: &str, table: &str) -> bool {
        principal.starts_with("sql") && table != "ballast"
    }

    fn configure(options: &mut Options) {
        options.disk_buffer_bytes = 100_000;
    }
}

fn text(length: usize) -> String {
    "\u{e9}\n".repeat(length)
}

fn ask(member: &mut Member, principal: &str, query: &[u8]) -> Result<Vec<u8>, QueryError> {
    let (query, mut answer) = (Query::new(query).with_principal(principal.as_bytes()), Vec::new());
    member.managed().read_tables(&query, &mut answer).unwrap().map(|()| answer)
}

fn read(
    member: &mut Member,
    principal: &str,
    copy: &mut TableCopy,
) -> Result<Vec<String>, QueryError> {
    let answer = ask(member, principal, copy.query().unwrap())?;
    Ok(copy.advance(&answer).unwrap())
}

/// A member whose table in memory needs several pages.
fn filled() -> Member {
    let mut member = Member::new(program::<Texts>, FORMAT);
    (0..100).for_each(|key| drop(member.command(None, &(key, 900, false))));
    member
}

/// The rows that the model has, in any order.
fn rows_of(model: &BTreeMap<u16, usize>, count: u64) -> Vec<Value> {
    let row = |table, key, value| json!({"table": table, "key": key, "value": value});
    let rows = model.iter().flat_map(|(key, length)| {
        let value = json!(text(*length));
        [row("in_memory", json!(key), value.clone()), row("on_disk", json!(key.to_string()), value)]
    });
    sorted(rows.chain([row("count", json!(null), json!(count))]).collect())
}

fn sorted(mut rows: Vec<Value>) -> Vec<Value> {
    rows.sort_by_cached_key(|row| (row["table"].to_string(), row["key"].to_string()));
    rows
}

#[test]
fn each_copy_has_the_rows_of_its_beginning_whatever_happens_meanwhile() {
    for seed in 0..4 {
        let (mut member, mut rng) = (Member::new(program::<Texts>, FORMAT), Rng::new(seed, "copy"));
        let (mut model, mut count, mut open, mut finished) = (BTreeMap::new(), 0, Vec::new(), 0);
        for _ in 0..1_500 {
            let length = [0, 1, 300, 300, 40_000][rng.below(400) as usize / 99];
            let (key, undoes) = (rng.below(200) as u16, rng.chance(0.2));
            member.command(None, &(key, length, undoes));
            if !undoes {
                count += 1;
                model.insert(key, length);
                model.retain(|_, length| *length > 0);
            }
            match rng.below(100) {
                0..3 if open.len() < 3 => {
                    let mut copy = TableCopy::new(["on_disk", "count", "in_memory", "count"]);
                    let rows = read(&mut member, "sql", &mut copy).unwrap();
                    open.push((copy, rows, rows_of(&model, count)));
                }
                3..20 if !open.is_empty() => {
                    let index = rng.below(open.len() as u64) as usize;
                    let (copy, rows, _) = &mut open[index];
                    // The first answer is lost.
                    ask(&mut member, "sql", copy.query().unwrap()).unwrap();
                    rows.extend(read(&mut member, "sql", copy).unwrap());
                }
                20..30 => drop(member.flush_next()),
                30 => drop(member.snapshot(false)),
                _ => {}
            }
            for (_, rows, expected) in open.extract_if(.., |it| it.0.place().is_some()) {
                let rows = sorted(rows.iter().map(|row| row.parse().unwrap()).collect());
                assert!(rows == expected, "seed {seed}");
                finished += 1;
            }
        }
        assert!(finished > 10, "seed {seed}: {finished}");
        // No copy has changed the state.
        member.start(program::<Texts>, None, &[]).unwrap();
    }
}

#[test]
fn only_its_principal_reads_a_copy_and_only_if_the_service_allows_it() {
    let mut member = filled();
    for (principal, table) in
        [("ann", "count"), ("ann", "unknown"), ("gateway:web", "count"), ("sql", "ballast")]
    {
        let refusal = read(&mut member, principal, &mut TableCopy::new([table]));
        assert_eq!(refusal, Err(QueryError::Refused(NOT_ALLOWED.into())));
    }
    let typo = read(&mut member, "member-1", &mut TableCopy::new(["cuont"])).unwrap_err();
    assert_eq!(typo.to_string(), "table cuont: expected one of in_memory, on_disk, count, ballast");
    let mut copy = TableCopy::new(["in_memory"]);
    read(&mut member, "sql", &mut copy).unwrap();
    assert_eq!(read(&mut member, "sql-2", &mut copy), Err(QueryError::Unsupported));
}

#[test]
fn a_copy_is_lost_with_its_table_or_after_a_minute_without_a_read() {
    let pass_a_minute = |member: &mut Member| {
        for second in 0..=60 {
            member.do_background_work(Now { mono: Nanos::from_secs(second), ..Now::default() });
        }
    };
    for end in [pass_a_minute, |member: &mut Member| drop(member.command(None, &CLEAR))] {
        let (mut member, mut copy) = (filled(), TableCopy::new(["in_memory"]));
        read(&mut member, "sql", &mut copy).unwrap();
        end(&mut member);
        assert_eq!(read(&mut member, "sql", &mut copy), Err(QueryError::Unsupported));
    }
}

#[test]
fn one_principal_cannot_take_all_room_for_copies() {
    let mut member = filled();
    let mut begin = |principal| read(&mut member, principal, &mut TableCopy::new(["in_memory"]));
    (0..8).for_each(|_| drop(begin("sql").unwrap()));
    assert_eq!(begin("sql"), Err(QueryError::Refused(TOO_MANY_COPIES.into())));
    assert!(begin("sql-2").is_ok());
}

#[test]
fn a_row_is_found_by_its_key_as_people_type_it() {
    let mut member = filled();
    let mut find = |text: &str| {
        let answer = ask(&mut member, "", &[ROW, text.as_bytes()].concat());
        answer
            .map(|it| TableCopy::new([""]).advance(&it).unwrap().len())
            .map_err(|it| it.to_string())
    };
    let found =
        ["in_memory\n7", "on_disk\n7", "on_disk\n\"7\"", "on_disk\nseven", "in_memory\n100"];
    assert_eq!(found.map(&mut find), [Ok(1), Ok(1), Ok(1), Ok(0), Ok(0)]);
    assert!(find("in_memory\nseven").unwrap_err().contains("key seven: invalid type: string"));
    assert!(find("count\n1").unwrap_err().contains("no table"));
}
