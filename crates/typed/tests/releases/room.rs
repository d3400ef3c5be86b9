//! The ceilings of disk and memory, and switches that need room or fail on a row.

use serde::{Deserialize, Serialize};
use wire::cluster::rules::{Limit, PREPARED, Signal};

use crate::member::{Member, program};
use crate::typed::{
    Context, Data, DiskTable, Index, OnTimer, Options, Previous, QueryContext, Refusal, Service,
    State, Table, Timers,
};

#[derive(Serialize, Deserialize, Data)]
enum Command {
    Store(u32, u32),
    Note(u32),
    Remove(u32),
    /// Sets a timer that removes the note, or adds it if it is missing.
    Toggle(u32),
    Count,
}

/// Unique from the second version on, which cannot bear the value 13.
struct ByValue<const RULES: u32>;

impl<const RULES: u32> Index for ByValue<RULES> {
    type Row = u32;
    type Key = u32;
    const IS_UNIQUE: bool = RULES > 1;

    fn keys(value: &u32) -> impl IntoIterator<Item = u32> {
        if RULES > 1 && *value == 13 {
            std::panic::resume_unwind(Box::new("unlucky"));
        }
        [*value]
    }
}

#[derive(Default, State)]
struct Depot<const RULES: u32> {
    rows: DiskTable<u32, u32, ByValue<RULES>>,
    notes: Table<u32, String>,
    timers: Timers<u32>,
}

impl<const RULES: u32> Service for Depot<RULES> {
    type Command = Command;
    type Query = ();
    type Answer = [usize; 2];
    const RULES: u32 = RULES;

    fn execute(&mut self, _: &mut Context<'_, Self>, command: Command) -> [usize; 2] {
        match command {
            Command::Store(key, value) => drop(self.rows.insert(key, value)),
            Command::Note(key) => drop(self.notes.insert(key, "x".repeat(100))),
            Command::Remove(key) => drop(self.rows.remove(&key)),
            Command::Toggle(key) => self.timers.set(key, 0),
            Command::Count => {}
        }
        [self.rows.len(), self.notes.len()]
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> [usize; 2] {
        [self.rows.len(), self.notes.len()]
    }

    fn configure(options: &mut Options) {
        options.disk_buffer_bytes = 2_000;
    }

    fn previous() -> Option<Previous<Self>> {
        let copy = |old: Depot<2>| Self { rows: old.rows.iter().collect(), ..Self::default() };
        match RULES {
            2 => Some(Previous::new::<Depot<1>>()),
            3 => Some(Previous::with(copy)),
            _ => None,
        }
    }
}

impl<const RULES: u32> OnTimer<u32> for Depot<RULES> {
    fn on_timer(&mut self, _: &mut Context<'_, Self>, key: u32) {
        if self.notes.remove(&key).is_none() {
            self.notes.insert(key, "x".repeat(100));
        }
    }
}

fn filled() -> Member {
    let mut member = Member::new(program::<Depot<3>>, 9);
    (0..100).for_each(|it| assert!(admits(&mut member, None, Command::Store(it, 100 + it))));
    (0..3).for_each(|it| assert!(admits(&mut member, None, Command::Note(it))));
    member
}

fn admits(member: &mut Member, key: Option<&[u8]>, command: Command) -> bool {
    let refusal = Refusal::of_answer(&member.command(key, &command));
    refusal.inspect(|it| assert_eq!(*it, Refusal::QuotaExceeded)).is_none()
}

#[test]
fn a_full_disk_refuses_rows_and_keys_but_no_removal_and_growth_resumes() {
    let mut member = filled();
    member.signal(Signal::DiskCeiling(1_000));
    let count =
        (200..300).take_while(|it| admits(&mut member, None, Command::Store(*it, *it))).count();
    assert!((5..15).contains(&count), "{count}");
    member.signal(Signal::DiskCeiling(0));
    let snapshot = member.snapshot(false);
    let member = &mut member.start(program::<Depot<1>>, Some(&snapshot), &[]).unwrap();
    assert!(!admits(member, None, Command::Store(1, 1)) && !admits(member, None, Command::Note(9)));
    assert!(admits(member, None, Command::Count) && !admits(member, Some(b"a"), Command::Count));
    assert!(admits(member, Some(b"b"), Command::Remove(1)));
    member.signal(Signal::DiskCeiling(Limit::VALUE_MAX));
    assert!(admits(member, Some(b"a"), Command::Store(1, 1)));
}

#[test]
fn without_room_timers_are_set_and_remove_and_one_that_adds_waits() {
    let mut member = filled();
    member.signal(Signal::SetLimit(Limit::MemoryQuota, 10));
    member.signal(Signal::MemoryCeiling(0));
    assert!([9, 1].into_iter().all(|it| admits(&mut member, None, Command::Toggle(it))));
    member.fire_alarm(1);
    assert_eq!(member.view(), "[100,2]");
    member.signal(Signal::MemoryCeiling(1_000));
    member.fire_alarm(2_000);
    assert_eq!(member.view(), "[100,3]");
}

#[test]
fn a_switch_that_would_not_fit_is_refused() {
    let mut member = filled();
    for (rules, ceilings) in [
        (2, &[(Signal::DiskCeiling as fn(_) -> _, "disk")][..]),
        (3, &[(Signal::DiskCeiling, "disk"), (Signal::MemoryCeiling, "memory")]),
    ] {
        for (ceiling, resource) in ceilings {
            member.signal(ceiling(500));
            let cause = member.switch(rules).unwrap_err();
            assert!(cause.contains(&format!("needs more {resource}")), "{cause}");
            member.signal(ceiling(Limit::VALUE_MAX));
        }
        member.switch(rules).unwrap();
    }
}

#[test]
fn a_conflict_or_a_panic_ends_only_the_build_also_after_the_last_rehearsal() {
    for (value, cause) in [(150, "row 50"), (13, "unlucky")] {
        let mut member = filled();
        admits(&mut member, None, Command::Store(7, value));
        let refusal = member.switch(2).unwrap_err();
        assert!(refusal.contains(cause), "{refusal}");
        admits(&mut member, None, Command::Remove(7));
        member.signal(Signal::Rehearse(2));
        while member.prepare() {}
        assert_eq!(member.release_state().preparation, PREPARED);
        admits(&mut member, None, Command::Store(7, value));
        member.signal(Signal::Switch(2));
        assert_eq!((member.managed().rules(), &*member.view()), (1, "[100,3]"));
        member.start(program::<Depot<2>>, None, &[]).unwrap();
    }
}
