//! `emit` and `report` return an error for what would stop their readers.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::IpAddr;

use cluster_service::testing::TestCluster;
use cluster_service::{
    Cluster, ClusterSessionId, ClusteredService, EventTooLong, Outbox, OutboxError, SnapshotWriter,
    Step,
};
use runtime::random::Rng;

use super::data;
use super::shapes::{Dice, Discount};
use crate::codec::{Codec, decode, encode_request};
use crate::context::options::Options;
use crate::context::{Context, Effects, Events, Reports, Scope};
use crate::data::Data;

const CODECS: [Codec; 3] = [Codec::Json, Codec::Binary, Codec::Compact];

struct Sender<T>(PhantomData<T>);

impl<T: Data> Events for Sender<T> {
    type Event = T;
}

impl<T: Data> Reports for Sender<T> {
    type Report = T;
}

type Results = (Result<(), EventTooLong>, Result<u64, OutboxError>);

/// Emits and reports a value as JSON.
struct Probe<T> {
    value: T,
    is_exact: bool,
    results: Option<Results>,
}

impl<T: Data> ClusteredService for Probe<T> {
    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        _: &[u8],
    ) {
        let (mut outbox, mut effects) = (Outbox::default(), Effects::default());
        let options = Options { report_codec: Codec::Json, ..Options::default() };
        let secret = crate::context::secret::Secret::default();
        let topics = Default::default();
        let mut context = Context::<Sender<T>>::new(Scope {
            draws: secret.draws(0),
            cluster: cluster_service::library::reborrow(cluster),
            session,
            outbox: &mut outbox,
            connection: None,
            topics: &topics,
            caller: None,
            options: &options,
            effects: &mut effects,
            repeated_time: None,
            is_exact: self.is_exact,
            is_strict: false,
        });
        let results = (context.emit(&self.value), context.report(1, &self.value));
        assert_eq!(effects.event_ends.len(), usize::from(results.0.is_ok()));
        self.results = Some(results);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }

    fn on_snapshot(&mut self, _: &mut Cluster<'_>, _: &[u8]) {}
}

fn send(value: impl Data, is_exact: bool) -> Results {
    let mut cluster = TestCluster::new(Probe { value, is_exact, results: None });
    cluster.open(1);
    cluster.message(1, b"send");
    cluster.service.results.unwrap()
}

data! {
    #[serde(tag = "kind")]
    enum Tagged<T> { With { value: T }, Number(u64), Nothing }

    struct Transfer {
        id: u128,
        amount: f64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    }

    struct Id<T>(T);

    enum Chain { End, Link(Box<Self>) }

    struct Labels { #[serde(skip_serializing_if = "Vec::is_empty")] all: Vec<u8> }
}

fn chain(length: usize) -> Chain {
    (0..length).fold(Chain::End, |it, _| Chain::Link(Box::new(it)))
}

#[test]
fn what_cannot_be_encoded_is_an_error_in_each_format() {
    for is_exact in [false, true] {
        let prices = send(BTreeMap::from([((1_u8, 2_u8), 100_u8)]), is_exact);
        for (event, report) in [prices, send(Tagged::<u8>::Number(1), is_exact)] {
            assert_eq!(event.unwrap_err().to_string(), "the codec cannot encode the event");
            assert_eq!(report, Err(OutboxError::Unencodable));
        }
    }
}

#[test]
fn what_consumers_cannot_read_is_refused_from_format_4_on() {
    fn check(event: impl Data + Clone) {
        assert_eq!(send(event.clone(), false).0, Ok(()));
        assert!(!send(event, true).0.unwrap_err().is_too_long());
    }
    check(f64::NAN);
    check(vec![Some(f32::INFINITY)]);
    check(Some(Id(None::<u8>)));
    check(Tagged::With { value: u128::MAX });
    check(Tagged::With { value: BTreeMap::from([(1_u64, 1_u8)]) });
    check(Labels { all: Vec::new() });
    check(Discount::Percent(50));
    check(chain(200));
}

#[test]
fn a_long_event_keeps_the_texts_of_its_error() {
    let error = send("x".repeat(200_000), true).0.unwrap_err();

    assert!(error.is_too_long());
    assert_eq!(error.to_string(), "an event of 200002 bytes exceeds the limit of 102400");
    assert_eq!(format!("{error:?}"), "EventTooLong { length: 200002 }");
}

#[test]
fn ordinary_events_need_no_decoding() {
    fn is_plain<T: Data>(event: &T) -> bool {
        T::is_plain_in_event(event, Codec::Json.place())
    }
    assert!(is_plain(&Transfer { id: u128::MAX, amount: 0.1, note: None }));
    assert!(is_plain(&Tagged::With { value: vec![Id(1_u8)] }));
    assert!(is_plain(&chain(5)));
}

/// Returns how many codecs accept the event.
fn assert_refused_only_if_changed<T: Data + PartialEq + std::fmt::Debug>(event: &T) -> usize {
    let is_accepted = |codec: &Codec| {
        let Ok(bytes) = encode_request(*codec, None, event) else { return false };
        let is_same = decode::<T>(&bytes).as_ref() == Ok(event);
        assert_eq!(codec.is_readable(event, &bytes), is_same, "{codec:?}: {event:?}");
        is_same
    };
    CODECS.into_iter().filter(is_accepted).count()
}

#[test]
fn an_event_is_refused_exactly_if_it_would_be_read_as_another() {
    let mut accepted = 0;
    for seed in 0..3_000 {
        let mut dice = Dice { rng: Rng::new(seed, "events"), has_odd_values: false };
        accepted += assert_refused_only_if_changed(&dice.tree(seed as u32 % 4));
    }
    assert!((3_000..9_000).contains(&accepted), "{accepted}");
}

#[test]
fn the_proof_holds_for_each_type_inside_an_option_and_a_tagged_enum() {
    macro_rules! check {
        ($($value:expr),*) => {$(
            assert_refused_only_if_changed(&Some($value));
            assert_refused_only_if_changed(&Tagged::With { value: $value });
        )*};
    }
    let transfer = Transfer { id: 1, amount: 0.9452706955539223, note: None };
    check!((), 7.038531e-26_f32, IpAddr::from([1; 4]), transfer.clone(), Tagged::<u8>::Nothing);
    check!((Ok::<_, u8>('a'), 1..2_i64, std::time::Duration::MAX, chain(3), [Some(0.1_f64)]));
    (28..140).for_each(|length| _ = assert_refused_only_if_changed(&chain(length)));
}
