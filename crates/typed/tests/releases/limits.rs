//! Limits in the log, and what else format 4 changes.

use std::collections::BTreeMap;

use wire::cluster::rules::{DEFAULTS_FORMAT, Limit, Signal};

use crate::member::{Member, program};
use crate::shop::first::Shop;
use crate::typed::{Context, Options, QueryContext, Refusal, Service, State, Table, TestService};

/// Counts its commands, and answers `ANSWER`.
#[derive(Default, State)]
struct Counter<const KEY_BYTES: usize, const ANSWER: u8 = 0> {
    count: u64,
}

impl<const KEY_BYTES: usize, const ANSWER: u8> Service for Counter<KEY_BYTES, ANSWER> {
    type Command = bool;
    type Query = ();
    type Answer = u64;

    fn configure(options: &mut Options) {
        options.key_bytes = KEY_BYTES;
    }

    fn execute(&mut self, _: &mut Context<'_, Self>, is_special: bool) -> u64 {
        self.count += 1;
        if is_special { ANSWER.into() } else { 0 }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> u64 {
        self.count
    }
}

#[derive(Default, State)]
struct Nested {
    flags: Table<u64, BTreeMap<u8, Option<Option<u8>>>>,
}

impl Service for Nested {
    type Command = u64;
    type Query = ();
    type Answer = u64;

    fn execute(&mut self, _: &mut Context<'_, Self>, key: u64) -> u64 {
        self.flags.insert(key, [(0, (key == 2_500).then_some(None))].into());
        key
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> u64 {
        0
    }
}

/// Sends 20 commands with new keys, and returns how many are executed.
fn send_keys(member: &mut Member, round: u8) -> usize {
    let answers = (0..20).map(|key| member.command(Some(&[round, key]), &false));
    answers.filter(|it| Refusal::of_answer(it).is_none()).count()
}

fn key_bytes(member: &mut Member) -> u64 {
    member.release_state().limits[Limit::KeyBytes as usize].value
}

#[test]
fn another_constant_changes_the_future_and_not_the_past() {
    let mut old = Member::new(program::<Counter<2_000>>, 4);
    old.signal(Signal::Constant(Limit::KeyBytes, 2_000));
    let snapshot = old.snapshot(false);
    assert!((1..20).contains(&send_keys(&mut old, 0)));
    for snapshot in [None, Some(&snapshot)] {
        let mut new = old.start(program::<Counter<90_000>>, snapshot, &[]).unwrap();
        assert_eq!((new.view(), send_keys(&mut new, 1)), (old.view(), 0));
        let state = new.release_state().limits[0];
        assert_eq!((state.constant, state.logged_constant), (90_000, Some(2_000)));
        new.signal(Signal::Constant(Limit::KeyBytes, state.constant));
        assert_eq!(send_keys(&mut new, 2), 20);
    }
}

#[test]
fn the_value_of_an_operator_outlasts_other_constants_until_it_is_taken_back() {
    for (format, set) in [(8, 50_000), (DEFAULTS_FORMAT, 50_000), (DEFAULTS_FORMAT, 2_000)] {
        let mut member = Member::new(program::<Counter<2_000>>, format);
        member.signal(Signal::Constant(Limit::KeyBytes, 2_000));
        member.signal(Signal::SetLimit(Limit::KeyBytes, set));
        member.signal(Signal::Format(DEFAULTS_FORMAT));
        let snapshot = member.snapshot(false);
        let mut member = member.start(program::<Counter<3_000>>, Some(&snapshot), &[]).unwrap();
        for constant in [50_000, 3_000] {
            member.signal(Signal::Constant(Limit::KeyBytes, constant));
            assert_eq!(key_bytes(&mut member), set);
        }
        member.signal(Signal::SetLimit(Limit::KeyBytes, Limit::DEFAULT));
        assert_eq!(key_bytes(&mut member), 3_000);
        member.signal(Signal::Constant(Limit::KeyBytes, 4_000));
        assert_eq!(key_bytes(&mut member), 4_000);
    }
}

#[test]
fn before_format_9_the_value_of_an_operator_stays_until_the_constant_changes() {
    let mut member = Member::new(program::<Counter<2_000>>, 4);
    member.signal(Signal::Constant(Limit::KeyBytes, 2_000));
    member.signal(Signal::SetLimit(Limit::KeyBytes, 50_000));
    member.signal(Signal::Constant(Limit::KeyBytes, 2_000));
    assert_eq!((key_bytes(&mut member), send_keys(&mut member, 0)), (50_000, 20));
    member.signal(Signal::Constant(Limit::KeyBytes, 3_000));
    assert_eq!((key_bytes(&mut member), send_keys(&mut member, 1)), (3_000, 0));
}

#[test]
fn format_3_ignores_limits_in_the_log() {
    let mut member = Member::new(program::<Counter<2_000>>, 3);
    let hash = member.hash();
    member.signal(Signal::SetLimit(Limit::KeyBytes, 50_000));
    assert_eq!((key_bytes(&mut member), member.hash()), (2_000, hash));
}

#[test]
fn from_format_4_on_the_hash_remembers_answers_that_are_acknowledged() {
    let are_equal = |format| {
        let [one, other] = [program::<Counter<0, 1>>, program::<Counter<0, 2>>].map(|program| {
            let mut member = Member::new(program, format);
            [true, false, false].iter().for_each(|it| drop(member.command(None, it)));
            member.hash()
        });
        one == other
    };
    assert_eq!([3, 4].map(are_equal), [true, false]);
}

#[test]
fn the_running_hash_has_answers_and_tables_and_survives_a_snapshot() {
    let after = |who: &str, seats: u32| {
        let mut member = Member::new(program::<Shop>, 4);
        member.command(None, &(who, seats, false, false));
        let (snapshot, hash) = (member.snapshot(false), member.managed().running_hash());
        let mut restored = member.start(program::<Shop>, Some(&snapshot), &[]).unwrap();
        assert_eq!(restored.managed().running_hash(), hash);
        hash
    };
    assert_ne!(after("ann", 1), after("bob", 1));
    assert_ne!(after("ann", 1), after("ann", 9));
    assert_eq!(after("ann", 1), after("ann", 2), "hashing a plain field would take too long");
}

#[test]
#[should_panic = "the snapshot has failed: the field flags does not survive its encoding: row 2500"]
fn a_snapshot_fails_at_a_row_that_a_restore_would_change() {
    let mut service = TestService::<Nested>::default();
    (0..3_000).for_each(|key| assert_eq!(service.execute(&key), key));
    service.restart();
}
