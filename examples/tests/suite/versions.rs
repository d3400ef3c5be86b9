//! Migrations of typed state, and the mistakes in it that the test kit must find.

use coracle::testkit::{FailureKind, Simulation};
use coracle::typed::{Context, Data, Previous, QueryContext, Service, State, Table, TestService};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize, Data)]
struct Row {
    count: u64,
}

#[derive(Default, Serialize, Deserialize, Data)]
struct WiderRow {
    #[serde(default)]
    note: String,
    count: u64,
}

/// Counts its commands by value. `$also` follows each, and `$answer` answers queries.
macro_rules! counter {
    ($name:ident { $($fields:tt)* } |$it:ident| $also:expr, $answer:expr $(, after $old:ty)?) => {
        #[derive(Default, State)]
        struct $name { $($fields)* }

        impl Service for $name {
            type Command = u64;
            type Query = ();
            type Answer = u64;

            fn execute(&mut self, _: &mut Context<'_, Self>, key: u64) -> u64 {
                let $it = self;
                $it.rows.update_or_default(key, |row| row.count += 1);
                let () = $also;
                $it.rows[&key].count
            }

            fn query(&self, _: &QueryContext<'_>, (): ()) -> u64 {
                let $it = self;
                $answer
            }

            $(const RULES: u32 = <$old>::RULES + 1;
            fn previous() -> Option<Previous<Self>> {
                Some(Previous::new::<$old>())
            })?
        }
    };
}

type Rows = Table<u64, Row>;

const fn forgotten<S>(_: &S) -> u64 {
    0
}

counter!(First { rows: Rows, sum: u64 } | it | it.sum += 1, it.sum);
counter!(Edited { rows: Rows, sum: u64 } | it | it.sum += 2, it.sum);
counter!(Second { added: u64, #[state(name = "sum")] total: u64, rows: Table<u64, WiderRow> }
    |it| it.total += 10, it.total, after First);
counter!(Third { added: u64, sum: u64, rows: Rows } |it| it.sum += 100, it.sum, after Second);
counter!(Lossy { rows: Rows, total: u64 } |it| it.total += 1, it.total, after First);
counter!(Mistyped { rows: Rows, sum: bool } |it| it.sum = true, it.sum.into(), after First);
counter!(
    Stale {
        rows: Rows,
        #[state(rebuild = forgotten)]
        sum: u64
    } | it
        | it.sum += 1,
    it.sum
);
counter!(Nested { rows: Rows, flag: Option<()> } |it| it.flag = Some(()), it.rows.len() as u64);

#[test]
fn fields_are_added_renamed_and_widened_over_several_versions() {
    let mut first = TestService::<First>::default();
    (0..3_000).for_each(|key| assert_eq!(first.execute(&key), 1));
    let mut third = first.upgrade::<Third>();
    assert_eq!((third.execute(&2_999), third.query(&())), (2, 3_100));
}

#[test]
#[should_panic = "the log needs rules 2, and this program has only rules 1"]
fn an_older_program_refuses_the_snapshot() {
    let _ = TestService::<Second>::default().upgrade::<First>();
}

#[test]
#[should_panic = "the field sum would be lost"]
fn a_program_that_would_drop_a_field_does_not_start() {
    TestService::<Lossy>::default();
}

#[test]
fn the_test_kit_finds_edited_rules_a_failing_migration_and_state_that_is_not_restored() {
    macro_rules! failure {
        ($service:ty $(, $old:ty)?) => {{
            let test = Simulation::of::<$service>().commands(|it| it.below(3)).queries(|_| ());
            test$(.upgrade_from::<$old>())?.repeat(1, "1-999").err().map(|it| it.kind())
        }};
    }
    assert_eq!(failure!(Second, First), None);
    assert_eq!(failure!(Second, Edited), Some(FailureKind::Nondeterministic));
    assert_eq!(failure!(Mistyped, First), Some(FailureKind::ServiceFailed));
    assert_eq!(failure!(Stale), Some(FailureKind::Snapshot));
}

#[test]
#[should_panic = "does not survive its encoding"]
fn a_value_that_a_snapshot_would_change_is_found() {
    let mut service = TestService::<Nested>::default();
    service.execute(&1);
    service.restart();
}
