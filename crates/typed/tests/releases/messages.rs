//! Requests that serde alone cannot read, answers with NaN, and reports that a release finds kept.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::json;
use wire::cluster::rules::Signal;

use crate::member::{Member, program};
use crate::typed::{
    Codec, Context, Data, Options, Previous, QueryContext, Reports, Service, State, TestService,
};

macro_rules! data {
    ($($item:item)*) => {$(
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
        $item
    )*};
}

data! {
    struct Wide { id: u128 }
    #[derive(Eq, PartialOrd, Ord)] #[serde(deny_unknown_fields)] struct Closed { id: u8 }
    #[serde(untagged)] enum Either { Wide(Wide), Nothing {} }
    #[serde(tag = "t", content = "c")] enum Adjacent { Debt(i128) }
    struct Flat { #[serde(flatten)] wide: Option<Wide> }
    #[serde(tag = "op")]
    enum Call {
        Wide(Wide),
        Set { items: BTreeSet<Closed> },
        Maps { numbers: BTreeMap<u32, BTreeMap<bool, f64>>, from: IpAddr },
        Nested { either: Either, adjacent: Vec<Adjacent> },
        Required { id: u128, #[serde(deserialize_with = "Option::deserialize")] limit: Option<u8> },
    }
    enum Command { Call(Call), Flat(Flat), Pairs(BTreeMap<(u8, u8), u8>), Divide(f64) }
    enum Answer { Echo(Command), Count(usize), Quotient(Option<f64>) }
}

#[derive(Default, State)]
struct Echo {}

impl Service for Echo {
    type Command = Command;
    type Query = ();
    type Answer = Answer;

    fn execute(&mut self, _: &mut Context<'_, Self>, command: Command) -> Answer {
        match command {
            Command::Pairs(pairs) => Answer::Count(pairs.len()),
            Command::Divide(by) => Answer::Quotient(Some(1.0 / by).filter(|it| *it > 0.0)),
            other => Answer::Echo(other),
        }
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Answer {
        Answer::Quotient(Some(f64::NAN))
    }
}

fn answer(format: u32, command: &impl Serialize) -> String {
    String::from_utf8(Member::new(program::<Echo>, format).command(None, command)).unwrap()
}

#[test]
fn what_serde_buffers_is_executed_from_format_9_on() {
    let wide = Wide { id: u128::MAX };
    let numbers = [(7, [(true, 0.9452706955539223)].into())].into();
    let (either, adjacent) = (Either::Wide(wide.clone()), vec![Adjacent::Debt(i128::MIN)]);
    let maps = Call::Maps { numbers, from: [10, 0, 0, 1].into() };
    let calls = [Call::Wide(wide.clone()), maps, Call::Nested { either, adjacent }];
    for command in
        calls.map(Command::Call).into_iter().chain([Command::Flat(Flat { wide: Some(wide) })])
    {
        let echo = Answer::Echo(command.clone());
        assert_eq!(answer(9, &command), serde_json::to_string(&echo).unwrap());
        assert_eq!(TestService::<Echo>::default().execute(&command), echo);
        let earlier = if matches!(command, Command::Flat(_)) {
            r#"{"Echo":{"Flat":{}}}"#
        } else {
            "error: invalid"
        };
        assert_eq!(answer(8, &command), earlier);
    }
}

#[test]
fn a_key_with_parts_is_json_within_a_text() {
    let command = json!({"Pairs": {"[1,2]": 3}});
    assert_eq!([8, 9].map(|it| answer(it, &command)), ["error: invalid", r#"{"Count":1}"#]);
}

#[test]
fn such_a_request_is_still_checked() {
    for (call, refusal) in [
        (json!({"op": "Wide", "id": -1}), "error: invalid"),
        (json!({"op": "Wide", "id": 1.5}), "error: invalid"),
        (json!({"op": "Set", "items": [{"id": 1, "limt": 2}]}), "error: invalid"),
        (json!({"op": "Wide"}), "error: invalid"),
        (json!({"op": "Required", "id": 1}), "error: invalid"),
        (json!({"op": "Maps", "numbers": {"x": {}}, "from": "::1"}), "error: invalid"),
        (json!({"op": "Wide", "id": 1, "limt": 2}), "error: unknown field Call.limt"),
    ] {
        assert_eq!(answer(9, &json!({"Call": call})), refusal, "{call}");
    }
    let call = json!({"Call": {"op": "Required", "id": 1, "limit": 2}});
    assert!(answer(9, &call).contains(r#""limit":2"#));
}

#[test]
fn an_answer_in_json_with_nan_or_infinity_is_an_error_from_format_9_on() {
    let null = r#"{"Quotient":null}"#;
    assert_eq!([8, 9].map(|it| answer(it, &Command::Divide(0.0))), [null, "error: unencodable"]);
    assert_eq!(
        [8, 9].map(|it| Member::new(program::<Echo>, it).view()),
        [null, "error: unencodable"]
    );
    assert_eq!(answer(9, &Command::Divide(-1.0)), null);
}

data! {
    struct Fill { price: u64, note: String }
    struct WithFee { price: u64, note: String, fee: u64 }
    struct WithDefault { price: u64, note: String, #[serde(default)] fee: u64 }
    struct WithoutNote { price: u64 }
}

/// Declares rules whose command reports a fill, in the codec of their parameter.
macro_rules! rules {
    ($name:ident $rules:literal $report:ty, $dropped:expr) => {
        #[derive(Default, State)]
        struct $name<const CODEC: usize = 0> {}

        impl<const CODEC: usize> Reports for $name<CODEC> {
            type Report = $report;
        }

        impl<const CODEC: usize> Service for $name<CODEC> {
            type Command = $report;
            type Query = ();
            type Answer = ();
            const RULES: u32 = $rules;
            const DROPPED: &[&str] = &$dropped;

            fn execute(&mut self, context: &mut Context<'_, Self>, fill: $report) {
                context.report(7, &fill).unwrap();
            }

            fn query(&self, _: &QueryContext<'_>, (): ()) {}

            fn previous() -> Option<Previous<Self>> {
                ($rules > 1).then(|| Previous::new::<First<CODEC>>().dropping($dropped))
            }

            fn configure(options: &mut Options) {
                options.report_codec = [Codec::Binary, Codec::Json, Codec::Compact][CODEC];
            }

            fn may_receive(&self, _: &str, _: i64) -> bool {
                true
            }
        }
    };
}

rules!(First 1 Fill, []);
rules!(Unreadable 2 WithFee, []);
rules!(Readable 2 WithDefault, []);
rules!(Losing 2 WithoutNote, []);
rules!(Dropping 2 WithoutNote, ["Report.note"]);
rules!(GivingUp 2 WithFee, ["Report"]);

fn fill() -> Fill {
    Fill { price: 5, note: "late".into() }
}

fn switch<const CODEC: usize, New: Service>(format: u32) -> Result<(), String> {
    let mut member = Member::new(program::<First<CODEC>>, format);
    member.command(None, &fill());
    member.start(program::<New>, None, &[]).unwrap().switch(2)
}

#[test]
fn a_switch_is_refused_if_the_new_type_cannot_read_a_kept_report() {
    fn check<const CODEC: usize>() {
        for format in [8, 9] {
            let refusal = switch::<CODEC, Unreadable<CODEC>>(format).unwrap_err();
            assert!(refusal.contains("the kept report 1 of recipient 7: "), "{refusal}");
            assert!(switch::<CODEC, Losing<CODEC>>(format).is_err());
            assert_eq!(switch::<CODEC, Readable<CODEC>>(format), Ok(()));
            assert_eq!(switch::<CODEC, GivingUp<CODEC>>(format), Ok(()));
        }
    }
    [check::<0>, check::<1>, check::<2>].into_iter().for_each(|check| check());
    assert!(switch::<0, Losing>(9).unwrap_err().contains(r#"dropping(["Report.note"])"#));
    assert_eq!([switch::<0, Dropping>(9), switch::<1, Dropping<1>>(9)], [Ok(()), Ok(())]);
}

#[test]
fn a_report_after_the_rehearsal_stops_the_switch_from_format_9_on() {
    for (format, rules) in [(8, 2), (9, 1)] {
        let mut member = Member::new(program::<Unreadable>, format);
        member.signal(Signal::Rehearse(2));
        member.command(None, &fill());
        member.signal(Signal::Switch(2));
        assert_eq!(member.managed().rules(), rules);
    }
}

/// The next version for a release with a pause, which has no previous one.
#[derive(Default, State)]
struct Alone {}

impl Reports for Alone {
    type Report = WithFee;
}

impl Service for Alone {
    type Command = ();
    type Query = ();
    type Answer = ();
    const RULES: u32 = 2;

    fn execute(&mut self, _: &mut Context<'_, Self>, (): ()) {}

    fn query(&self, _: &QueryContext<'_>, (): ()) {}

    fn may_receive(&self, _: &str, _: i64) -> bool {
        true
    }
}

#[test]
fn a_release_with_a_pause_is_refused_if_the_new_type_cannot_read_a_kept_report() {
    for format in [8, 9] {
        let mut member = Member::new(program::<First>, format);
        member.command(None, &fill());
        let snapshot = member.snapshot(true);
        let refusal = match member.start(program::<Alone>, Some(&snapshot), &[]) {
            Ok(mut replayed) if format == 8 => replayed.managed().objection_to_release(),
            other => other.err(),
        };
        assert!(refusal.unwrap().contains("report 1 of recipient 7: missing field `fee`"));
    }
}
