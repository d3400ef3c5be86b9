//! Tables and keys on disk beside maps in memory, on the simulated disk.

use std::collections::BTreeMap;
use std::ops::Bound;

use cluster_service::ClusteredService as _;
use cluster_service::snapshot::PendingSnapshot;
use runtime::random::Rng;
use serde::{Deserialize, Serialize};
use wire::cluster::rules::{Limit, PREPARED, Signal};

use crate::member::{Member, program};
use crate::typed::{
    Context, Data, DiskTable, Index, IndexedTable, Options, Previous, QueryContext, Refusal,
    Service, State, Table,
};

type Row = (i8, Option<String>);
type Rows = BTreeMap<i16, Row>;

struct ByGroup<const FACTOR: i8>;
struct ByName;

impl<const FACTOR: i8> Index for ByGroup<FACTOR> {
    type Row = Row;
    type Key = i8;

    fn keys(row: &Row) -> impl IntoIterator<Item = i8> {
        [row.0, row.0 * FACTOR]
    }
}

impl Index for ByName {
    type Row = Row;
    type Key = String;
    const IS_UNIQUE: bool = true;

    fn keys(row: &Row) -> impl IntoIterator<Item = String> {
        row.1.clone()
    }
}

#[derive(Clone, Serialize, Deserialize, Data)]
enum Change {
    Insert(i16, Row),
    Update(i16, i8),
    Remove(i16),
    Clear,
    Swap,
    Copy,
    Undo,
    Panic,
    /// Compares random ranges and pages with those of a table in memory.
    Compare(u64),
}

#[derive(Default, State)]
struct OnDisk<const RULES: u32 = 1, const FACTOR: i8 = -1> {
    rows: DiskTable<i16, Row, (ByGroup<FACTOR>, ByName)>,
    spare: DiskTable<i16, Row, (ByGroup<FACTOR>, ByName)>,
    /// Lets one checkpoint serve several commands.
    ballast: Vec<u64>,
}

#[derive(Default, State)]
struct InMemory<const RULES: u32 = 1> {
    rows: Table<i16, Row>,
}

impl<const RULES: u32, const FACTOR: i8> Service for OnDisk<RULES, FACTOR> {
    type Command = Vec<Change>;
    type Query = ();
    type Answer = Rows;
    const RULES: u32 = RULES;

    fn execute(&mut self, context: &mut Context<'_, Self>, changes: Vec<Change>) -> Rows {
        self.ballast.resize(self.rows.len() % 100, 0);
        for change in changes {
            match change {
                Change::Insert(key, row) => drop(self.rows.try_insert(key, row)),
                Change::Update(key, group) => drop(self.rows.update(&key, |it| it.0 = group)),
                Change::Remove(key) => drop(self.rows.remove(&key)),
                Change::Clear => self.rows.clear(),
                Change::Swap => std::mem::swap(&mut self.rows, &mut self.spare),
                Change::Copy => self.spare = self.rows.clone(),
                Change::Undo => context.undo(),
                Change::Panic => std::panic::resume_unwind(Box::new("as asked")),
                Change::Compare(seed) => self.compare(&mut Rng::new(seed, "ranges")),
            }
        }
        Rows::new()
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Rows {
        self.rows.iter().collect()
    }

    fn configure(options: &mut Options) {
        options.disk_buffer_bytes = 1_800;
    }

    fn previous() -> Option<Previous<Self>> {
        let by_function =
            |old: OnDisk<3, 2>| Self { rows: old.rows.iter().collect(), ..Self::default() };
        match RULES {
            2 => Some(Previous::new::<InMemory>()),
            3 => Some(Previous::new::<OnDisk<2>>()),
            4 => Some(Previous::with(by_function)),
            _ => None,
        }
    }
}

impl<const RULES: u32> Service for InMemory<RULES> {
    type Command = Vec<Change>;
    type Query = ();
    type Answer = Rows;
    const RULES: u32 = RULES;
    const DROPPED: &[&str] = &["ballast"];

    fn execute(&mut self, context: &mut Context<'_, Self>, changes: Vec<Change>) -> Rows {
        for change in changes {
            match change {
                Change::Insert(key, row) => drop(self.rows.insert(key, row)),
                Change::Update(key, group) => drop(self.rows.update(&key, |it| it.0 = group)),
                Change::Remove(key) => drop(self.rows.remove(&key)),
                Change::Clear => self.rows.clear(),
                _ => context.undo(),
            }
        }
        Rows::new()
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Rows {
        (*self.rows).clone()
    }
}

macro_rules! compare_pages {
    ($tables:expr, $index:expr, $range:expr, $cursor:expr) => {{
        let (disk, memory, range, at) =
            ($tables.0.by($index), $tables.1.by($index), $range, $cursor);
        assert_eq!(disk.get(&at.0), memory.get(&at.0).map(owned));
        assert!(disk.range(range.clone()).rev().eq(memory.range(range.clone()).rev().map(owned)));
        for at in [None, Some(&at)] {
            let found = [disk.page(range.clone(), at, 3), disk.page_back(range.clone(), at, 3)];
            let pages = [memory.page(range.clone(), at, 3), memory.page_back(range.clone(), at, 3)];
            let pages = pages.map(|it| (it.rows.into_iter().map(owned).collect(), it.next));
            assert_eq!(found.map(|it| (it.rows, it.next)), pages);
        }
    }};
}

impl<const RULES: u32, const FACTOR: i8> OnDisk<RULES, FACTOR> {
    fn compare(&self, rng: &mut Rng) {
        let memory: IndexedTable<_, _, (ByGroup<FACTOR>, ByName)> = self.rows.iter().collect();
        let (tables, keys, at) = ((&self.rows, &memory), range(rng, key), key(rng));
        assert_eq!((self.rows.len(), self.rows.get(&at)), (memory.len(), memory.get(&at).cloned()));
        compare_pages!(tables, ByGroup::<FACTOR>, range(rng, group), (group(rng), key(rng)));
        compare_pages!(tables, ByName, range(rng, name), (name(rng), key(rng)));
        let is_in = |it: &(i16, Row)| std::ops::RangeBounds::contains(&keys, &it.0);
        let (mut found, mut expected) =
            (self.rows.range(keys), memory.iter().map(owned).filter(is_in));
        let page = self.rows.page(keys, Some(&at), 4).rows;
        assert!(page.into_iter().eq(expected.clone().filter(|it| it.0 > at).take(4)));
        for _ in 0..=memory.len() {
            match rng.chance(0.5) {
                true => assert_eq!(found.next(), expected.next()),
                false => assert_eq!(found.next_back(), expected.next_back()),
            }
        }
    }
}

fn owned((key, row): (&i16, &Row)) -> (i16, Row) {
    (*key, row.clone())
}

fn key(rng: &mut Rng) -> i16 {
    5 * rng.below(120) as i16 - 300
}

fn group(rng: &mut Rng) -> i8 {
    rng.below(9) as i8 - 4
}

fn name(rng: &mut Rng) -> String {
    rng.below(150).to_string()
}

fn range<T>(rng: &mut Rng, draw: fn(&mut Rng) -> T) -> (Bound<T>, Bound<T>) {
    let bound = |_| match rng.below(3) {
        0 => Bound::Included(draw(rng)),
        1 => Bound::Excluded(draw(rng)),
        _ => Bound::Unbounded,
    };
    [0, 1].map(bound).into()
}

/// Draws a change, and makes it in the model.
fn draw(rng: &mut Rng, [rows, spare]: &mut [Rows; 2]) -> Change {
    let (key, row) = (key(rng), (group(rng), rng.chance(0.5).then(|| name(rng))));
    let change = match rng.below(300) {
        0 => Change::Clear,
        1..4 => Change::Swap,
        4..7 => Change::Copy,
        7..70 => Change::Remove(key),
        70..120 => Change::Update(key, row.0),
        _ => Change::Insert(key, row.clone()),
    };
    match change {
        Change::Clear => rows.clear(),
        Change::Swap => std::mem::swap(rows, spare),
        Change::Copy => spare.clone_from(rows),
        Change::Remove(_) => drop(rows.remove(&key)),
        Change::Update(..) => rows.get_mut(&key).into_iter().for_each(|it| it.0 = row.0),
        _ if row.1.is_some() && rows.iter().any(|it| *it.0 != key && it.1.1 == row.1) => {}
        _ => drop(rows.insert(key, row)),
    }
    change
}

fn rows_of(member: &Member) -> Rows {
    serde_json::from_str(&member.view()).unwrap()
}

fn send(member: &mut Member, key: Option<&str>, changes: &[Change]) -> Option<Refusal> {
    Refusal::of_answer(&member.command(key.map(str::as_bytes), &changes))
}

/// `TABLE_SEEDS=FIRST..END` chooses other seeds.
fn seeds() -> std::ops::Range<u64> {
    let seeds = std::env::var("TABLE_SEEDS").unwrap_or_else(|_| "0..8".into());
    let (first, end) = seeds.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn a_table_on_disk_agrees_with_a_map_through_undone_commands_snapshots_and_restarts() {
    for seed in seeds() {
        let (rng, mut model) = (&mut Rng::new(seed, "disk"), [Rows::new(), Rows::new()]);
        let (mut member, mut snapshot) = (Member::new(program::<OnDisk>, 7), None);
        for step in 0..200 {
            let mut next = model.clone();
            let mut changes: Vec<_> = (0..rng.below(8)).map(|_| draw(rng, &mut next)).collect();
            changes.extend(rng.chance(0.3).then(|| Change::Compare(rng.below(1 << 40))));
            let ending = rng.below(10);
            match ending {
                0 => changes.push(Change::Panic),
                1 => changes.push(Change::Undo),
                _ => model = next,
            }
            let refusal = send(&mut member, Some(&step.to_string()), &changes);
            assert_eq!(refusal, (ending == 0).then_some(Refusal::Failed), "seed {seed}");
            let used = rng.below(step + 1).to_string();
            assert_eq!(
                send(&mut member, Some(&used), &[Change::Remove(1)]),
                Some(Refusal::KeyReused)
            );
            match rng.below(40) {
                0 | 1 => snapshot = Some(member.snapshot(false)),
                2 => {
                    let mut new = member.start(program::<OnDisk>, snapshot.as_ref(), &[]).unwrap();
                    assert!(
                        new.snapshot(false).records == member.snapshot(false).records,
                        "{seed}"
                    );
                    member = new;
                }
                3 => drop(member.signal(Signal::Compact)),
                4..12 => drop(member.flush_next()),
                _ => {}
            }
            assert_eq!(rows_of(&member), model[0], "seed {seed}, step {step}");
        }
        assert!(member.has_files());
    }
}

fn fill(member: &mut Member, count: i16) -> Rows {
    let row = |key: i16| Change::Insert(key, ((key % 5) as i8, Some(format!("{key:40}"))));
    assert_eq!(send(member, None, &(0..count).map(row).collect::<Vec<_>>()), None);
    rows_of(member)
}

#[test]
fn switches_move_a_table_to_disk_change_its_index_and_pass_it_to_a_function() {
    for format in [7, 9] {
        let mut member = Member::new(program::<OnDisk<4, 3>>, format);
        let rows = fill(&mut member, 300);
        for rules in 2..=4 {
            member.switch(rules).unwrap();
            assert!(member.has_files() && rows_of(&member) == rows);
            assert_eq!(send(&mut member, None, &[1, 2, 3].map(Change::Compare)), None);
        }
    }
}

/// Each start compares the hash after each entry, so the earlier program checks that the build
/// changes no state, and a member that has prepared nothing checks its result.
#[test]
fn an_index_under_construction_follows_all_changes_and_is_no_part_of_the_state() {
    for seed in seeds() {
        let (rng, mut model) = (&mut Rng::new(seed, "build"), [Rows::new(), Rows::new()]);
        let mut member = Member::new(program::<OnDisk<3, 2>>, 9);
        member.switch(2).unwrap();
        let mut snapshot = None;
        for step in 0..160 {
            let mut next = model.clone();
            let mut changes: Vec<_> = (0..rng.below(8)).map(|_| draw(rng, &mut next)).collect();
            match rng.below(10) {
                0 => changes.push(Change::Panic),
                1 => changes.push(Change::Undo),
                _ => model = next,
            }
            send(&mut member, None, &changes);
            match rng.below(60) {
                _ if step == 40 => drop(member.signal(Signal::Rehearse(3))),
                0 => snapshot = Some(member.snapshot(false)),
                1 => {
                    member = member.start(program::<OnDisk<3, 2>>, snapshot.as_ref(), &[]).unwrap()
                }
                2 => drop([2, 3].map(|it| member.signal(Signal::Rehearse(it)))),
                3..40 => drop(member.prepare()),
                _ => {}
            }
        }
        member.start(program::<OnDisk<2>>, snapshot.as_ref(), &[]).unwrap();
        if seed % 2 == 0 {
            member.switch(3).unwrap();
        } else {
            member.signal(Signal::Switch(3));
        }
        assert_eq!(send(&mut member, None, &[1, 2, 3].map(Change::Compare)), None, "seed {seed}");
        assert_eq!((member.managed().rules(), rows_of(&member)), (3, model[0].clone()));
        member.start(program::<OnDisk<3, 2>>, snapshot.as_ref(), &[]).unwrap();
    }
}

#[test]
fn a_build_overtakes_the_writers_in_short_slices_although_no_flush_ends() {
    for (length, rows_of_command) in [(1, 1), (1_000, 1), (40, 50)] {
        let row = |key: i16| Change::Insert(key, (0, Some(format!("{key:length$}"))));
        let mut member = Member::new(program::<OnDisk<3, 2>>, 9);
        member.switch(2).unwrap();
        assert_eq!(send(&mut member, None, &(0..300).map(row).collect::<Vec<_>>()), None);
        member.signal(Signal::Rehearse(3));
        let later: Vec<_> = (300..700).map(row).collect();
        let progress = later.chunks(rows_of_command).map(|changes| {
            assert_eq!(send(&mut member, None, changes), None);
            member.do_background_work(runtime::Now::default());
            member.release_state().preparation
        });
        let progress: Vec<_> = progress.collect();
        assert!(progress[0] < 400 && progress.ends_with(&[PREPARED]), "{length}: {progress:?}");
    }
}

#[test]
fn an_index_with_a_part_of_the_entries_of_an_old_one_is_built_in_one_pass() {
    let mut member = Member::new(program::<OnDisk<3, 1>>, 9);
    member.switch(2).unwrap();
    fill(&mut member, 300);
    member.signal(Signal::Rehearse(3));
    let step = || member.prepare().then(|| member.release_state().preparation);
    let progress: Vec<_> = std::iter::from_fn(step).collect();
    assert!(progress.len() > 10 && progress.is_sorted(), "{progress:?}");
}

#[test]
fn the_builds_of_all_tables_share_their_room_and_the_brake_knows_it_until_the_switch() {
    let mut member = Member::new(program::<OnDisk<3, 2>>, 9);
    member.switch(2).unwrap();
    fill(&mut member, 300);
    assert_eq!(send(&mut member, None, &[Change::Copy]), None);
    member.signal(Signal::Rehearse(3));
    let most = std::iter::from_fn(|| member.prepare().then(|| member.store.prepared_bytes())).max();
    assert!(most.is_some_and(|it| it > 0 && it <= member.store.buffer_bytes / 2), "{most:?}");
    member.switch(3).unwrap();
    assert_eq!(member.store.prepared_bytes(), 0);
}

#[test]
fn a_new_build_checks_every_entry_of_an_index() {
    let mut member = Member::new(program::<OnDisk>, 9);
    let rows = (0..200).map(|key| Change::Insert(key, ((key == 100).into(), None)));
    send(&mut member, None, &rows.collect::<Vec<_>>());
    let snapshot = member.snapshot(false);
    let careless = || {
        let mut service = program::<OnDisk<1, 2>>();
        service.as_managed().unwrap().on_new_build();
        service
    };
    let cause = member.start(careless, Some(&snapshot), &[]).err().unwrap();
    assert!(cause.contains("other indexes"), "{cause}");
}

#[test]
fn another_index_or_kind_of_table_needs_higher_rules_and_is_then_converted() {
    let mut member = Member::new(program::<OnDisk>, 7);
    let (rows, snapshot) = (fill(&mut member, 300), member.snapshot(true));
    for careless in [program::<OnDisk<1, 2>>, program::<InMemory>] {
        assert!(
            member.start(careless, Some(&snapshot), &[]).err().unwrap().contains("higher RULES")
        );
    }
    for later in [program::<OnDisk<5>>, program::<OnDisk<5, 2>>, program::<InMemory<5>>] {
        let mut new = member.start(later, Some(&snapshot), &[]).unwrap();
        assert_eq!(send(&mut new, None, &[1, 2, 3].map(Change::Compare)), None);
        assert_eq!(rows_of(&new), rows);
    }
}

#[test]
fn a_key_that_is_too_long_fails_its_command_alone() {
    let mut member = Member::new(program::<OnDisk>, 7);
    let changes = [1, 5_000].map(|it| Change::Insert(it, (0, Some("x".repeat(it as usize)))));
    assert_eq!(send(&mut member, None, &changes), Some(Refusal::Failed));
    assert_eq!((send(&mut member, None, &changes[..1]), rows_of(&member).len()), (None, 1));
}

#[test]
#[should_panic(expected = "it would be read back as another value")]
fn a_row_that_would_not_come_back_is_not_stored() {
    DiskTable::<u8, Option<Option<u8>>>::default().insert(1, Some(None));
}

#[test]
fn a_quota_refuses_growth_and_leaves_the_key_unused() {
    let programs = [program::<InMemory>, program::<OnDisk>];
    for (program, limit) in programs.into_iter().zip([Limit::MemoryQuota, Limit::DiskQuota]) {
        let mut member = Member::new(program, 7);
        let (rows, growth) = (fill(&mut member, 100), [Change::Insert(-1, (0, None))]);
        member.signal(Signal::SetLimit(limit, 2_000));
        assert_eq!(send(&mut member, Some("k"), &growth), Some(Refusal::QuotaExceeded));
        assert_eq!(rows_of(&member), rows);
        assert_eq!(send(&mut member, None, &[Change::Remove(7)]), None);
        let snapshot = member.snapshot(false);
        member = member.start(program, Some(&snapshot), &[]).unwrap();
        assert_eq!(send(&mut member, Some("k"), &growth), Some(Refusal::QuotaExceeded));
        assert_eq!(send(&mut member, None, &[Change::Clear]), None);
        assert_eq!((send(&mut member, Some("k"), &growth), rows_of(&member).len()), (None, 1));
    }
}

#[test]
fn keys_stay_through_the_move_to_disk_and_their_room_levels_off() {
    const HOUR: i64 = 3_600_000;
    let key_time =
        |it: &mut Member| it.release_state().limits[Limit::KeyTime as usize].value as i64;
    assert_eq!(key_time(&mut Member::new(program::<OnDisk>, 7)), 24 * HOUR);
    let mut member = Member::new(program::<OnDisk>, 3);
    let is_known = |it: &mut Member, key: &str| send(it, Some(key), &[Change::Clear]).is_some();
    send(&mut member, Some("old"), &[]);
    member.signal(Signal::Format(7));
    assert!(is_known(&mut member, "old") && key_time(&mut member) == HOUR);
    for minute in 1..400 {
        member.set_time(minute * 60_000);
        send(&mut member, Some(&minute.to_string()), &[]);
        let known =
            [60, 61].map(|age| minute > age && is_known(&mut member, &(minute - age).to_string()));
        assert_eq!(known, [minute > 60, false], "{minute}");
        let mut count = 0;
        member.managed().for_each_disk_map(&mut |map| count += map.size().0);
        assert!(count <= 2 * 82, "{count} keys in minute {minute}");
    }
    assert!(member.has_files() && !is_known(&mut member, "old"));
}

#[test]
fn a_snapshot_between_commands_has_the_state_of_its_beginning() {
    for seed in 0..10 {
        let (mut member, rng) =
            (Member::new(program::<InMemory>, 7), &mut Rng::new(seed, "frozen"));
        fill(&mut member, 3_000);
        let (mut snapshot, mut pending) = (member.snapshot(false), PendingSnapshot::default());
        assert!(member.managed().freeze());
        let mut steps = 0;
        while member.continue_snapshot(&mut pending) {
            let change = |_| match (rng.below(400), rng.below(3_200) as i16 - 100) {
                (0, _) => Change::Undo,
                (1..150, key) => Change::Remove(key),
                (150..250, key) => Change::Update(key, 9),
                (_, key) => Change::Insert(key, (7, None)),
            };
            send(&mut member, Some(&steps.to_string()), &(0..200).map(change).collect::<Vec<_>>());
            steps += 1;
        }
        snapshot.records = pending.messages().map(<[u8]>::to_vec).collect();
        let new = member.start(program::<InMemory>, Some(&snapshot), &[]).unwrap();
        assert!(steps > 10 && rows_of(&new) == rows_of(&member));
    }
}

#[test]
#[should_panic(expected = "rows: it was replaced as a whole meanwhile")]
fn such_a_snapshot_fails_if_a_large_table_is_cleared() {
    let (mut member, mut pending) =
        (Member::new(program::<InMemory>, 7), PendingSnapshot::default());
    fill(&mut member, 3_000);
    assert!(member.managed().freeze());
    send(&mut member, None, &[Change::Clear]);
    member.continue_snapshot(&mut pending);
}
