//! Random values through undone commands, restarts and formats.

use std::collections::BTreeSet;

use wire::cluster::rules::{DISK_FORMAT, RANDOM_FORMAT, Signal};

use crate::member::{Member, program};
use crate::typed::{Context, QueryContext, Refusal, Service, State, TestService, decode};

#[derive(Default, State)]
struct Lottery {
    drawn: Vec<u64>,
}

impl Service for Lottery {
    /// Whether to undo the draw.
    type Command = bool;
    type Query = ();
    type Answer = Vec<u64>;

    fn execute(&mut self, context: &mut Context<'_, Self>, undoes: bool) -> Vec<u64> {
        let values = vec![context.random(), context.random_below(u64::MAX)];
        self.drawn.extend(&values);
        if undoes {
            context.undo();
        }
        values
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Vec<u64> {
        self.drawn.clone()
    }
}

fn with_secret(format: u32, first_part: u64) -> Member {
    let mut member = Member::new(program::<Lottery>, format);
    (first_part..first_part + 3).for_each(|part| _ = member.signal(Signal::Secret(part)));
    member
}

#[test]
fn the_state_keeps_the_answered_values_through_undos_new_secrets_and_restarts() {
    let (mut member, mut answered, mut snapshot) =
        (with_secret(RANDOM_FORMAT, 0), Vec::new(), None);
    for step in 0..200 {
        let values: Vec<u64> = decode(&member.command(None, &(step % 7 == 6))).unwrap();
        answered.extend(values.into_iter().filter(|_| step % 7 != 6));
        match step {
            100 => snapshot = Some(member.snapshot(false)),
            _ if step % 31 == 0 => _ = member.signal(Signal::Secret(step)),
            _ => {}
        }
    }
    assert_eq!(BTreeSet::from_iter(&answered).len(), answered.len());
    for snapshot in [None, snapshot.as_ref()] {
        let restarted = member.start(program::<Lottery>, snapshot, &[]).unwrap();
        assert_eq!(decode(restarted.view().as_bytes()).as_ref(), Ok(&answered));
    }
}

#[test]
fn values_depend_on_the_secret_which_is_renewed_only_after_its_use() {
    let [mut one, mut other] = [0, 1].map(|part| with_secret(RANDOM_FORMAT, part));
    assert!(!one.managed().wants_secret());
    assert_ne!(one.command(None, &false), other.command(None, &false));
    assert!(one.managed().wants_secret());
    one.signal(Signal::Secret(9));
    assert!(!one.managed().wants_secret());
}

#[test]
fn an_earlier_format_ignores_the_secret_and_a_draw_fails_alone() {
    let (mut member, without) =
        (with_secret(DISK_FORMAT, 0), Member::new(program::<Lottery>, DISK_FORMAT));
    assert_eq!(member.hash(), without.hash());
    assert_eq!(Refusal::of_answer(&member.command(None, &false)), Some(Refusal::Failed));
}

#[test]
fn a_unit_test_draws_the_same_values_in_each_run() {
    let [mut one, mut other] = [(); 2].map(|()| TestService::<Lottery>::default());
    assert_eq!(one.execute(&false), other.execute(&false));
    one.restart();
    assert_ne!(one.execute(&false), one.execute(&false));
}
