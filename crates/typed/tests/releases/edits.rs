//! Each way to release each edit leads to the same state or to a refusal, never to another state.

use std::collections::BTreeSet;
use std::panic::catch_unwind;

use runtime::random::Rng;

use crate::member::{Member, Program, Snapshot, program};
use crate::shop::*;

const SEEDS: u64 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Way {
    SameRulesFromLog,
    SameRulesFromSnapshot,
    SameRulesAfterShutdown,
    HigherRulesWithoutShutdown,
    SwitchInFormat3,
    Switch,
    Pause,
}

use Way::*;

const WAYS: [Way; 7] = [
    SameRulesFromLog,
    SameRulesFromSnapshot,
    SameRulesAfterShutdown,
    HigherRulesWithoutShutdown,
    SwitchInFormat3,
    Switch,
    Pause,
];

struct Edit {
    name: &'static str,
    /// Whether the types can hold each earlier state.
    fits: bool,
    careless: Program,
    with_previous: Program,
    alone: Program,
}

macro_rules! edits {
    ($($name:ident $fits:literal),*) => {
        [$(Edit {
            name: stringify!($name),
            fits: $fits,
            careless: program::<$name::Shop>,
            with_previous: program::<$name::Shop<2, true>>,
            alone: program::<$name::Shop<2>>,
        }),*]
    };
}

const EDITS: [Edit; 9] = edits!(
    first true, stricter true, field_added true, variants_reordered true, narrow_key true,
    field_renamed false, state_field_renamed false, variant_renamed false, text_key false
);

fn buy(member: &mut Member, rng: &mut Rng) {
    let rate = [0.0, 0.05, 0.5][rng.below(3) as usize];
    for _ in 0..[0, 1, 5, 150][rng.below(4) as usize] {
        let seats = if rng.chance(rate) { 6 } else { 2 };
        let who = format!("buyer {}", rng.below(100));
        member.command(None, &(who, seats, rng.chance(rate), rng.chance(rate)));
    }
}

/// The member that serves with the new program, or the refusal.
fn release(old: &mut Member, earlier: &Snapshot, edit: &Edit, way: Way) -> Result<Member, String> {
    let shutdown = old.snapshot(true);
    match way {
        SameRulesFromLog => old.start(edit.careless, None, &[]),
        SameRulesFromSnapshot => old.start(edit.careless, Some(earlier), &[]),
        SameRulesAfterShutdown => old.start(edit.careless, Some(&shutdown), &[]),
        HigherRulesWithoutShutdown => old.start(edit.alone, Some(earlier), &[]),
        Pause => old.start(edit.alone, Some(&shutdown), &[]),
        Switch | SwitchInFormat3 => {
            catch_unwind(edit.with_previous).map_err(|_| "the program does not start")?;
            let mut new = old.start(edit.with_previous, Some(earlier), &[]).unwrap();
            let result = new.switch(2);
            let program = if result.is_ok() { edit.with_previous } else { program::<first::Shop> };
            assert_eq!(new.start(program, None, &[]).unwrap().view(), old.view());
            assert!(result.is_ok() || (new.hash(), new.view()) == (old.hash(), old.view()));
            result.map(|()| new)
        }
    }
}

#[test]
fn an_edit_leads_to_the_same_state_or_to_a_refusal() {
    let mut outcomes = BTreeSet::new();
    for (seed, way) in (0..SEEDS).flat_map(|seed| WAYS.map(|way| (seed, way))) {
        println!("seed {seed}, {way:?}");
        let mut rng = Rng::new(seed, "edits");
        let format = if way == SwitchInFormat3 { 3 } else { 4 };
        let mut old = Member::new(program::<first::Shop>, format);
        buy(&mut old, &mut rng);
        let earlier = old.snapshot(false);
        buy(&mut old, &mut rng);
        let edit = &EDITS[seed as usize % EDITS.len()];
        let result = release(&mut old, &earlier, edit, way);
        outcomes.insert((edit.name, way, result.is_ok()));
        let Ok(mut new) = result else { continue };
        assert_eq!(new.view(), old.view(), "{}", edit.name);
        let shutdown = new.snapshot(true);
        let back = new.start(program::<first::Shop>, Some(&shutdown), &[]);
        assert!(back.is_ok() || !matches!(way, Pause | Switch) || edit.name == "field_added");
        back.into_iter().for_each(|it| assert_eq!(it.view(), old.view(), "{}", edit.name));
    }
    for Edit { name, fits, .. } in EDITS {
        let is_refused = |way| outcomes.contains(&(name, way, false));
        assert_eq!([SwitchInFormat3, Switch, Pause].map(is_refused), [!fits; 3], "{name}");
        assert!(!outcomes.contains(&(name, HigherRulesWithoutShutdown, true)), "{name}");
    }
    assert!(outcomes.contains(&("stricter", SameRulesFromLog, false)));
    assert!(outcomes.contains(&("field_renamed", SameRulesFromLog, false)));
    assert!(outcomes.contains(&("field_renamed", SameRulesFromSnapshot, false)));
    assert!(
        !outcomes.iter().any(|it| it.0 == "first" && it.1 < HigherRulesWithoutShutdown && !it.2)
    );
}
