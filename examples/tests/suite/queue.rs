//! Tests of the queue.

use std::time::Duration;

use coracle::testkit::Simulation;
use coracle::typed::TestService;
use coracle_examples::queue::{ATTEMPTS_MAX, Answer, Command, Queue};

#[test]
fn jobs_return_when_their_leases_end_until_they_are_dead() {
    let mut queue = TestService::<Queue>::default();
    (0..200).for_each(|_| drop(queue.execute(&Command::Push("mail".into()))));
    for attempt in 1..=ATTEMPTS_MAX {
        while queue.execute(&Command::Take { for_ms: 100 }) != Answer::Empty {}
        queue.advance(Duration::from_millis(99));
        queue.restart();
        assert_eq!(queue.execute(&Command::Finish { id: attempt.into(), attempt }), Answer::Done);
        queue.advance(Duration::from_millis(1));
        assert_eq!(queue.execute(&Command::Finish { id: 200, attempt }), Answer::LeaseLost);
    }
    assert_eq!(queue.query(&()), Answer::Lengths { ready: 0, leased: 0, dead: 197 });
}

#[test]
fn no_job_is_lost_under_faults() {
    let summary = Simulation::of::<Queue>()
        .commands(|random| match random.below(4) {
            0 => Command::Push("mail".into()),
            1 => Command::Finish { id: random.below(20), attempt: 1 },
            _ => Command::Take { for_ms: random.below(200) as u32 },
        })
        .queries(|_| ())
        .always(|it| {
            let kept = it.ready.len() + it.leased.len() + it.dead.len();
            assert_eq!(it.pushed, it.finished + kept as u64);
            assert!(it.leased.keys().eq(it.leases.deadlines().keys()));
        })
        .seeds(3)
        .run();
    assert!(summary.timers > 25 && summary.queries > 25);
}
