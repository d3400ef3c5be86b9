//! A handler that fails leaves what one leaves that was never called.

use std::collections::BTreeSet;
use std::mem;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use cluster_service::testing::TestCluster;
use cluster_service::{ClusteredService as _, Query};
use runtime::random::Rng;
use wire::cluster::rules::{DEFAULTS_FORMAT, FAILED_TIMERS, FAILURES_FORMAT, Signal};
use wire::numbered::reports::Acknowledgement;
use wire::numbered::{MARKED_HEADER_LENGTH, Marked, OpenEpoch, RequestHeader};

use super::data;
use crate::codec::Codec;
use crate::context::{Context, Events, OnTimer, QueryContext, Reports};
use crate::runner::Typed;
use crate::service::Service;
use crate::state::table::Table;
use crate::state::timers::Timers;
use crate::testing::TestService;

/// The kinds of changes, and three more that end a command.
const CHANGES: u8 = 20;
const PANIC: u8 = CHANGES;
const UNDO: u8 = CHANGES + 1;
const ERR: u8 = CHANGES + 2;
const SET_TIMER: u8 = 11;

data! {
    #[derive(Default)]
    struct Row {
        numbers: Vec<i64>,
        /// No encoding keeps `Some(None)`.
        lossy: Option<Option<u8>>,
        #[data(trusted)]
        foreign: std::num::Wrapping<u8>,
    }
}

#[derive(Debug, Default, PartialEq, derive::State)]
struct Store {
    rows: Table<u16, Row>,
    others: Table<u16, Row>,
    timers: Timers<u16>,
    plain: Vec<i64>,
    #[state(rebuild = Self::keys)]
    keys: BTreeSet<u16>,
}

impl Store {
    fn keys(&self) -> BTreeSet<u16> {
        self.rows.keys().copied().collect()
    }

    fn change(&mut self, context: &mut Context<'_, Self>, (kind, key): (u8, u16)) {
        let (time, recipient) = (context.time(), i64::from(key % 3));
        match kind {
            0 => drop(self.rows.insert(key, Row { lossy: Some(None), ..Row::default() })),
            1 => drop(self.rows.update(&key, |it| it.foreign += 1)),
            2..=4 => self.rows.update_or_default(key, |it| it.numbers.push(time)),
            5 => drop(self.rows.remove(&key)),
            6 => {
                self.others.extend(self.rows.pop_first().or_else(|| self.others.clone().pop_last()))
            }
            7 => self.rows.retain(|it, row| *it > key || row.numbers.pop().is_some()),
            8 => self.others.clear(),
            9 => mem::swap(&mut self.rows, &mut self.others),
            10 => self.rows = mem::take(&mut self.rows).into_iter().skip(1).collect(),
            SET_TIMER => self.timers.set(key, time + 5),
            12 => drop(self.timers.cancel(&key)),
            13 => self.timers = self.timers.clone(),
            14 => self.plain.resize(usize::from(key) * 40, time),
            15 => context.emit(&key).unwrap(),
            16 | 17 => self.plain.push(context.report(recipient, &key).unwrap().cast_signed()),
            18 => context.discard_reports(recipient),
            19 => context.remove_recipient(recipient + 1),
            PANIC => std::panic::resume_unwind(Box::new("half-way")),
            UNDO => context.undo(),
            _ => {}
        }
        self.keys = self.keys();
    }
}

impl Service for Store {
    type Command = Vec<(u8, u16)>;
    type Query = ();
    type Answer = Result<(), ()>;

    fn execute(&mut self, context: &mut Context<'_, Self>, changes: Self::Command) -> Self::Answer {
        changes.iter().for_each(|it| self.change(context, *it));
        if changes.contains(&(ERR, 0)) { Err(()) } else { Ok(()) }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Self::Answer {
        Ok(())
    }

    fn may_receive(&self, _: &str, _: i64) -> bool {
        true
    }
}

/// Timer 7 panics unless there is a row 0.
impl OnTimer<u16> for Store {
    fn on_timer(&mut self, context: &mut Context<'_, Self>, key: u16) {
        self.change(context, (15, key));
        if key == 7 && !self.rows.contains_key(&0) {
            self.change(context, (PANIC, 0));
        }
    }
}

impl Events for Store {
    type Event = u16;
}

impl Reports for Store {
    type Report = u16;
}

struct Member {
    cluster: TestCluster<Typed<Store>>,
    number: i64,
}

impl Member {
    fn new(format: u32) -> Self {
        let mut cluster = TestCluster::new(Typed::default());
        for signal in [Signal::Format(format), Signal::Begin(1)] {
            cluster.timers.insert(signal.id(), 0);
            cluster.fire_timers();
        }
        cluster.open(1);
        cluster.message(1, &OpenEpoch { client: 1, current: 0 }.encode());
        let reader =
            Acknowledgement { recipient: 0, received: 0, processed: 0, wants_resend: true };
        cluster.message(1, &reader.encode());
        Self { cluster, number: 0 }
    }

    fn request(&mut self, bytes: &[u8]) -> String {
        self.number += 1;
        let header =
            RequestHeader { client: 1, number: self.number, acknowledged: self.number - 1 };
        self.cluster.message(1, &[&Marked { epoch: 1, header }.encode(), bytes].concat());
        String::from_utf8_lossy(&self.cluster.sent.pop().unwrap().1[MARKED_HEADER_LENGTH..]).into()
    }

    fn execute(&mut self, changes: &[(u8, u16)]) -> String {
        self.request(&crate::codec::encode_request(Codec::Json, None, &changes).unwrap())
    }

    fn advance(&mut self, millis: i64) {
        self.cluster.time += millis;
        self.cluster.fire_timers();
    }

    fn view(&self) -> impl std::fmt::Debug + PartialEq {
        let TestCluster { service, sent, events, .. } = &self.cluster;
        (service.state(), crate::outbox_of(service).state_hash(), sent, events)
    }

    fn failed_timers(&self, principal: &[u8]) -> String {
        let (query, mut answer) = (Query::new(FAILED_TIMERS).with_principal(principal), Vec::new());
        self.cluster.service.query(&query, &mut answer).unwrap();
        String::from_utf8(answer).unwrap()
    }
}

#[test]
fn a_command_that_panics_or_undoes_itself_leaves_no_trace() {
    leaves_no_trace(FAILURES_FORMAT, &[PANIC, UNDO]);
}

#[test]
fn a_command_that_answers_err_leaves_no_trace() {
    leaves_no_trace(DEFAULTS_FORMAT, &[ERR, ERR, PANIC]);
}

fn leaves_no_trace(format: u32, endings: &[u8]) {
    for seed in 0..50 {
        let mut rng = Rng::new(seed, "changes");
        let [mut tried, mut spared] = [format; 2].map(Member::new);
        for _ in 0..200 {
            let count = rng.below(5);
            let draw = |_| (rng.below(CHANGES.into()) as u8, rng.below(8) as u16);
            let mut changes: Vec<_> = (0..count).map(draw).collect();
            let ending = endings.get(rng.below(8) as usize).copied();
            changes.extend(ending.map(|it| (it, 0)));
            let expected = match ending {
                Some(PANIC) => "error: failed",
                Some(ERR) => r#"{"Err":null}"#,
                _ => r#"{"Ok":null}"#,
            };
            assert_eq!(tried.execute(&changes), expected, "seed {seed}");
            spared.execute(if ending.is_some() { &[] } else { &changes });
            [&mut tried, &mut spared].into_iter().for_each(|it| it.advance(1));
            assert_eq!(tried.view(), spared.view(), "seed {seed}: {changes:?}");
        }
    }
}

static REBUILDS: AtomicUsize = AtomicUsize::new(0);

/// Its plain field is too large to copy for each command, and so is its index.
#[derive(Default, derive::State)]
struct Large {
    rows: Table<u16, u8>,
    flags: Vec<u8>,
    #[state(rebuild = Self::keys)]
    keys: BTreeSet<u16>,
    #[state(rebuild = Self::count)]
    count: usize,
}

impl Large {
    fn keys(&self) -> BTreeSet<u16> {
        REBUILDS.fetch_add(1, Relaxed);
        self.rows.keys().copied().collect()
    }

    fn count(&self) -> usize {
        self.rows.len()
    }
}

impl Service for Large {
    /// What to change, and whether to answer `Err`.
    type Command = (char, bool);
    type Query = ();
    type Answer = Result<(), ()>;

    fn execute(&mut self, _: &mut Context<'_, Self>, (what, fails): (char, bool)) -> Self::Answer {
        match what {
            'a' => {
                (self.rows, self.flags) = ((0..999).map(|it| (it, 0)).collect(), vec![0; 9_999]);
                (self.keys, self.count) = ((0..999).collect(), 999);
            }
            'f' => self.flags[5_000] ^= 1,
            'k' => drop(self.keys.pop_last()),
            'c' => self.count += 1,
            'r' => drop(self.rows.update(&7, |it| *it += 1)),
            _ => drop(self.rows.update(&7, |_| {})),
        }
        if fails { Err(()) } else { Ok(()) }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Self::Answer {
        Ok(())
    }
}

#[test]
fn an_err_rebuilds_a_large_field_only_after_a_change() {
    let mut large = TestService::<Large>::default();
    let mut rebuilds = |commands: &[(char, bool)]| {
        let before = REBUILDS.load(Relaxed);
        commands.iter().for_each(|it| _ = large.execute(it));
        REBUILDS.load(Relaxed) - before
    };
    // The second change of the flag restores the checkpoint's value, and is still a change.
    rebuilds(&[('a', false), ('f', false), ('f', true)]);
    assert_eq!(rebuilds(&[('-', true), ('r', false), ('-', true), ('c', true), ('-', true)]), 0);
    assert_eq!(rebuilds(&[('k', true), ('r', true), ('f', true)]), 3);
    let Large { rows, flags, keys, count } = large.state();
    assert_eq!((rows[&7], flags[5_000], keys.len(), *count), (1, 1, 999, 999));
}

#[test]
fn many_changes_of_a_long_row_are_undone() {
    let [mut tried, mut spared] = [FAILURES_FORMAT; 2].map(Member::new);
    [&mut tried, &mut spared].into_iter().for_each(|it| drop(it.execute(&[(2, 1)])));
    tried.execute(&[&[(2, 1); 3_000][..], &[(PANIC, 0)]].concat());
    assert_eq!(tried.view(), spared.view());
}

#[test]
fn a_failed_timer_is_listed_and_fires_again_on_request() {
    let mut member = Member::new(FAILURES_FORMAT);
    member.execute(&[6, 7, 8].map(|key| (SET_TIMER, key)));
    (0..3).for_each(|_| member.advance(1_000));
    assert_eq!(member.cluster.events, [b"6", b"8"]);
    assert_eq!(member.failed_timers(b"member-0"), "failed timers: 1\ntimers[7]");
    assert_eq!(member.failed_timers(b"alice"), "error: invalid");
    member.execute(&[(0, 0)]);
    assert_eq!(member.request(FAILED_TIMERS), "timers set again: 1, left for the next call: 0");
    member.advance(0);
    assert_eq!(member.cluster.events, [b"6", b"8", b"7"]);
    assert_eq!(member.failed_timers(b""), "failed timers: 0");
}

#[test]
fn many_due_timers_need_few_round_trips_once_the_format_is_active() {
    let round_trips = [FAILURES_FORMAT, 4].map(|format| {
        let mut member = Member::new(format);
        member.execute(&(100..6_500).map(|key| (SET_TIMER, key)).collect::<Vec<_>>());
        (1..1_000).find(|_| {
            member.advance(30);
            member.cluster.events.len() == 6_400
        })
    });
    assert_eq!(round_trips, [Some(8), Some(100)]);
}

#[test]
#[should_panic = "half-way"]
fn a_panic_ends_the_member_until_the_format_is_active() {
    Member::new(4).execute(&[(PANIC, 0)]);
}

#[test]
fn a_wrapper_that_passes_on_a_signal_as_a_timer_fails() {
    use cluster_service::{Cluster, ClusterSessionId, SnapshotWriter, Step, TimerId};

    struct Wrapper(Typed<Store>);
    impl cluster_service::ClusteredService for Wrapper {
        fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}
        fn on_session_message(
            &mut self,
            _: &mut Cluster<'_>,
            _: Option<ClusterSessionId>,
            _: &[u8],
        ) {
        }
        fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
            Step::Done
        }
        fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
            self.0.on_timer(cluster, timer);
        }
    }
    let mut cluster = TestCluster::new(Wrapper(Typed::default()));
    cluster.timers.insert(Signal::Begin(1).id(), 0);
    cluster.fire_timers();
    assert!(cluster.failure.unwrap().contains("another service wraps `Typed`"));
}
