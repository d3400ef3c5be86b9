//! Compares indexed tables with searches in a plain map.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds as _};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use runtime::random::Rng;
use rust_decimal::Decimal;

use super::{converted, data};
use crate::state::Stored as _;
use crate::state::indexed::{Index, IndexedTable};
use crate::state::table::Table;

/// With this tag, the function of the index panics.
const BAD_TAG: u64 = 40;

data! {
    #[derive(Default)]
    struct User { name: Option<String>, tags: Vec<u64> }
}

struct ByName;
struct ByTag;
type Users = IndexedTable<u64, User, (ByTag, ByName)>;
type Model = BTreeMap<u64, User>;

impl Index for ByName {
    type Row = User;
    type Key = String;
    const IS_UNIQUE: bool = true;

    fn keys(user: &User) -> impl IntoIterator<Item = String> {
        user.name.clone()
    }
}

impl Index for ByTag {
    type Row = User;
    type Key = u64;

    fn keys(user: &User) -> impl IntoIterator<Item = u64> {
        user.tags.iter().map(|&it| if it == BAD_TAG { resume_unwind(Box::new(())) } else { it })
    }
}

fn named(name: &str) -> User {
    User { name: Some(name.into()), tags: vec![1] }
}

fn change(users: &mut Users, model: &mut Model, rng: &mut Rng) {
    let name = (rng.below(3) > 0).then(|| rng.below(300).to_string());
    let user = User { name, tags: (0..rng.below(4)).map(|_| rng.below(BAD_TAG + 1)).collect() };
    let id = rng.below(60);
    let set = |it: &mut User| it.clone_from(&user);
    match rng.below(100) {
        0 => _ = (users.clear(), model.clear()),
        1 => *users = std::mem::take(users).into_iter().collect(),
        2..5 => _ = (users.pop_first(), users.pop_last(), model.pop_first(), model.pop_last()),
        5..8 => {
            let keeps = |_: &u64, it: &mut User| it.tags.pop().is_none_or(|tag| tag > 5);
            _ = (users.retain(keeps), model.retain(keeps));
        }
        8..20 => _ = (users.remove(&id), model.remove(&id)),
        20..45 => _ = (users.update(&id, set), model.get_mut(&id).map(set)),
        45..60 => _ = (users.update_or_default(id, set), set(model.entry(id).or_default())),
        _ => {
            let _compared_later = users.try_insert(id, user.clone());
            if user.name.is_none() || model.iter().all(|it| *it.0 == id || it.1.name != user.name) {
                model.insert(id, user);
            }
        }
    }
}

fn compare(users: &Users, model: &Model, rng: &mut Rng) {
    assert_eq!(**users, model.clone().into_iter().collect::<Table<_, _>>());
    let names = model.iter().filter_map(|row| Some((row.1.name.as_ref()?, row)));
    names.clone().for_each(|(name, row)| assert_eq!(users.by(ByName).get(name), Some(row)));
    assert_eq!(users.by(ByName).range(..).count(), names.count());

    let mut bound = || {
        let tag = rng.below(BAD_TAG);
        [Bound::Included(tag), Bound::Excluded(tag), Bound::Unbounded][rng.below(3) as usize]
    };
    let (range, limit, by_tag) = ((bound(), bound()), rng.below(6) as usize, users.by(ByTag));
    let with_tag = |tag| model.iter().filter(move |it| it.1.tags.contains(&tag));
    let mut rows: Vec<_> =
        (0..BAD_TAG).filter(|it| range.contains(it)).flat_map(with_tag).collect();
    assert_eq!(by_tag.range(range).collect::<Vec<_>>(), rows);
    for is_back in [false, true] {
        let page = |cursor: Option<&_>| match is_back {
            true => by_tag.page_back(range, cursor, limit),
            false => by_tag.page(range, cursor, limit),
        };
        let pages = std::iter::successors(Some(page(None)), |it| Some(page(Some(&it.next?))));
        assert_eq!(pages.flat_map(|it| it.rows).collect::<Vec<_>>(), rows);
        let forged = page(Some(&(rng.below(BAD_TAG), rng.below(60))));
        assert!(forged.rows.iter().all(|it| rows.contains(it)));
        rows.reverse();
    }
}

#[test]
fn indexes_follow_changes_panics_undone_commands_and_restarts() {
    let mut panics = 0;
    for seed in 0..20 {
        let mut rng = Rng::new(seed, "indexes");
        let (mut users, mut model, mut saved) = (Users::default(), Model::new(), None);
        for _ in 0..200 {
            users.checkpoint(&mut saved);
            let mut next = model.clone();
            let command =
                || (0..rng.below(6)).for_each(|_| change(&mut users, &mut next, &mut rng));
            let has_panicked = catch_unwind(AssertUnwindSafe(command)).is_err();
            panics += usize::from(has_panicked);
            if has_panicked || rng.below(5) == 0 {
                users.release_foreign(&saved);
                assert!(users.roll_back(&mut saved), "seed {seed}");
            } else {
                model = next;
            }
            if rng.below(30) == 0 {
                users = converted(&users, &[]).unwrap();
            }
            compare(&users, &model, &mut rng);
        }
    }
    assert!((100..1000).contains(&panics), "{panics}");
}

#[test]
fn a_conflict_names_the_other_row() {
    let mut users = Users::from_iter([(1, named("ann"))]);
    assert_eq!(users.try_insert(2, named("ann")).unwrap_err().row, 1);
    assert_eq!(users.try_insert(1, named("ann")), Ok(Some(named("ann"))));
}

#[test]
fn a_cursor_outlives_its_row() {
    let mut users: Users = (0..4).map(|id| (id, named(&id.to_string()))).collect();
    let cursor = users.by(ByTag).page(1..=1, None, 2).next;
    users.retain(|id, _| *id > 1);
    let page = users.by(ByTag).page(1..=1, cursor.as_ref(), 2);
    assert_eq!((page.rows.iter().map(|it| *it.0).collect(), page.next), (vec![2, 3], None));
}

#[test]
fn a_table_gets_an_index_without_another_hash_unless_its_rows_conflict() {
    let mut table = Table::from_iter([(1_u64, named("ann")), (2, named("bob"))]);
    let users: Users = converted(&table, &[]).unwrap();
    assert!(users.records_after(&[]).eq(table.records_after(&[])));
    assert_eq!(users.state_hash(), table.state_hash());
    table.insert(3, named("ann"));
    let text = converted::<Users>(&table, &[""]).unwrap_err().text;
    assert!(["row 3", "ByName", "row 1"].iter().all(|it| text.contains(it)), "{text}");
}

#[test]
fn a_cursor_is_the_same_after_a_restart_even_if_equal_keys_differ() {
    data! {
        #[derive(Eq, PartialOrd, Ord)]
        struct Price(#[data(trusted)] Decimal);
    }
    struct ByPrice;
    impl Index for ByPrice {
        type Row = Price;
        type Key = Price;

        fn keys(price: &Price) -> impl IntoIterator<Item = Price> {
            [price.clone()]
        }
    }
    let rows = [(1, "1.0"), (2, "2"), (1, "1.00")].map(|it| (it.0, Price(it.1.parse().unwrap())));
    let prices = IndexedTable::<u8, Price, ByPrice>::from_iter(rows);
    assert_eq!(prices.by(ByPrice).page(.., None, 1).next.unwrap().0.0.to_string(), "1.00");
}
