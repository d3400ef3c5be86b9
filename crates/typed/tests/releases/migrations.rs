//! What a switch and a release with a pause refuse, say and let a team name.

use cluster_service::managed::skipped_value;
use serde::{Deserialize, Serialize};
use wire::cluster::rules::Signal;

use crate::member::{Member, program};
use crate::shop::{field_added, field_renamed, first, text_key};
use crate::typed::{Context, Data, Previous, QueryContext, Service, State, Table, TestService};

#[derive(Serialize, Deserialize, Data)]
struct Name {
    who: String,
}

/// Declares rules whose query shows how many orders there are.
macro_rules! rules {
    ($name:ident $rules:literal { $($fields:tt)* } $previous:expr, $dropped:expr) => {
        #[derive(Default, State)]
        struct $name { orders: Table<u64, Name>, $($fields)* }

        impl Service for $name {
            type Command = ();
            type Query = ();
            type Answer = usize;
            const RULES: u32 = $rules;
            const DROPPED: &[&str] = $dropped;

            fn execute(&mut self, _: &mut Context<'_, Self>, (): ()) -> usize {
                0
            }

            fn query(&self, _: &QueryContext<'_>, (): ()) -> usize {
                self.orders.len()
            }

            fn previous() -> Option<Previous<Self>> {
                $previous
            }
        }
    };
}

const LOST: [&str; 3] = ["orders.code", "orders.payment", "seats"];

fn unlucky(state: &Unbuildable) -> u8 {
    assert!(state.orders.is_empty(), "no index");
    0
}

rules!(Named 2 {} Some(Previous::new::<first::Shop>().dropping(LOST)), &[]);
rules!(Unnamed 2 {} Some(Previous::new::<first::Shop>().dropping(["seats"])), &[]);
rules!(Misspelt 2 {} Some(Previous::new::<first::Shop>().dropping(["seat"])), &[]);
rules!(Panicking 2 {} Some(Previous::with(|_: first::Shop| panic!("no way"))), &[]);
rules!(Unbuildable 3 { #[state(rebuild = unlucky)] _index: u8 }
    Some(Previous::new::<Named>()), &[]);
rules!(Counting 3 {} Some(Previous::with(|old: Named| Self { orders: old.orders })), &[]);
rules!(NamedAlone 5 {} None, &LOST);
rules!(UnnamedAlone 2 {} None, &[]);

fn shop(format: u32) -> Member {
    let mut member = Member::new(program::<first::Shop>, format);
    member.command(None, &("ann", 2, false, false));
    member.command(None, &("bob", 2, true, true));
    member
}

#[test]
fn a_refused_switch_names_the_cause_and_changes_nothing() {
    let lost = r#"Previous::dropping(["orders.payment", "orders.code"])"#;
    for (new, rules, cause) in [
        (
            program::<field_renamed::Shop<2, true>> as fn() -> _,
            2,
            "orders: row 2: the stored value",
        ),
        (program::<text_key::Shop<2, true>>, 2, "cannot migrate orders: "),
        (program::<Unnamed>, 2, lost),
        (program::<Panicking>, 2, "has panicked: no way"),
        (program::<Unbuildable>, 3, "has panicked: no index"),
    ] {
        for old in [shop(3), shop(4)] {
            let mut member = old.start(new, None, &[]).unwrap();
            let refusal = member.switch(rules).unwrap_err();
            assert!(refusal.contains(cause), "{refusal}");
            assert_eq!((member.hash(), member.view()), (old.hash(), old.view()));
        }
    }
}

#[test]
fn a_corrected_program_replays_the_refusal_and_switches() {
    for format in [3, 4] {
        let mut member = shop(format).start(program::<Unnamed>, None, &[]).unwrap();
        member.switch(2).unwrap_err();
        let mut member = member.start(program::<Counting>, None, &[]).unwrap();
        assert_eq!(member.managed().rules(), 1);
        assert_eq!((member.switch(3), member.view()), (Ok(()), "2".into()));
    }
}

#[test]
fn a_switch_that_fails_after_its_rehearsal_is_logged_as_skipped() {
    let mut member = Member::new(program::<field_renamed::Shop<2, true>>, 4);
    member.signal(Signal::Rehearse(2));
    assert_eq!(member.release_state().refusal, None);
    member.command(None, &("bob", 2, true, true));
    let (view, position) = (member.view(), member.signal(Signal::Switch(2)));
    assert!(
        member.release_state().refusal.is_some() && member.has_timer(Signal::Skipped(position))
    );
    assert_eq!(member.release_state().gap_position, position);
    let between = member.snapshot(false);
    member.signal(Signal::Skipped(position));
    for other in [program::<first::Shop>, program::<Named>] {
        assert_eq!(member.start(other, None, &[position]).unwrap().view(), view);
        assert_eq!(member.start(other, Some(&between), &[]).unwrap().view(), view);
        assert!(member.start(other, None, &[]).is_err());
    }
}

#[test]
fn a_switch_in_a_log_of_format_3_still_drops_what_it_has_dropped() {
    let mut member = shop(3).start(program::<field_renamed::Shop<2, true>>, None, &[]).unwrap();
    member.signal(Signal::Switch(2));
    assert_eq!(member.managed().rules(), 2);
    assert!(member.view().contains("2 bob None"));
}

#[test]
#[should_panic = "Previous::dropping names seat: the previous state has no such field"]
fn a_program_that_names_an_unknown_field_does_not_start() {
    program::<Misspelt>();
}

#[test]
fn a_pause_loses_only_what_the_program_names() {
    let mut old = shop(4);
    let shutdown = old.snapshot(true);
    let refusal = old.start(program::<UnnamedAlone>, Some(&shutdown), &[]).err().unwrap();
    assert!(refusal.contains(r#"&["orders.payment", "orders.code", "seats"]"#), "{refusal}");
    let mut new = old.start(program::<NamedAlone>, Some(&shutdown), &[]).unwrap();
    assert_eq!((new.view(), new.managed().rules()), ("2".into(), 5));
    assert_eq!(new.release_state().gap_position, shutdown.position);
}

#[test]
fn an_operator_gives_up_values_of_one_snapshot_to_go_back() {
    let mut old = shop(4);
    let shutdown = old.snapshot(true);
    let mut new = old.start(program::<field_added::Shop<2>>, Some(&shutdown), &[]).unwrap();
    (0..500).for_each(|_| drop(new.command(None, &("eve", 3, true, false))));
    let shutdown = new.snapshot(true);
    let back = |position, path| {
        new.start(program::<first::Shop>, Some(&shutdown), &[skipped_value(position, path)])
    };
    let command = format!("`coracle skip PLACE {} --values orders.fee`", shutdown.position);
    assert!(back(shutdown.position - 64, "orders.fee").err().unwrap().ends_with(&command));
    assert!(back(shutdown.position, "orders.code").is_err());
    assert_eq!(back(shutdown.position, "orders.fee").unwrap().view(), new.view());
}

#[test]
fn a_pause_needs_format_4() {
    let mut old = shop(3);
    let shutdown = old.snapshot(true);
    let refusal = old.start(program::<first::Shop<2>>, Some(&shutdown), &[]).err().unwrap();
    assert!(refusal.contains("`coracle activate` and `coracle shutdown`"), "{refusal}");
}

#[test]
#[should_panic = "the switch is refused: stored values would be lost"]
fn a_unit_test_finds_a_lossy_migration() {
    let mut service = TestService::<first::Shop>::default();
    service.execute(&("bob".into(), 2, true, true));
    let service =
        service.release_with_pause::<first::Shop<7>>().release_with_pause::<first::Shop>();
    let _ = service.upgrade::<field_renamed::Shop<2, true>>();
}
