//! The defaults of format 9 begin with a new cluster or with the next version, and the log decides.

use cluster_service::ClusteredService as _;
use serde::{Deserialize, Serialize};
use wire::cluster::rules::{DEFAULTS_FORMAT, Signal};
use wire::numbered::envelope::Envelope;

use crate::member::{Member, program};
use crate::typed::{
    Context, Data, Previous, QueryContext, Reports, Service, State, TestService, Typed,
};

const SILENT: u8 = 0;
const UNDOES: u8 = 1;
const KEEPS: u8 = 2;
const OLD_FORMAT: u32 = DEFAULTS_FORMAT - 1;

/// Counts the attempts, and refuses each. `SWITCHES` gives it the first version too.
#[derive(Default, State)]
struct Lock<const RULES: u32, const CHOICE: u8, const SWITCHES: bool = false> {
    attempts: u64,
}

#[derive(Serialize, Deserialize, Data)]
struct Attempt {}

impl<const RULES: u32, const CHOICE: u8, const SWITCHES: bool> Service
    for Lock<RULES, CHOICE, SWITCHES>
{
    type Command = Attempt;
    type Query = Option<Attempt>;
    type Answer = Result<u64, ()>;
    const RULES: u32 = RULES;
    const ERR_KEEPS_CHANGES: Option<bool> = [None, Some(false), Some(true)][CHOICE as usize];
    const ADMITS_USERS: bool = CHOICE == KEEPS;

    fn execute(&mut self, _: &mut Context<'_, Self>, _: Attempt) -> Self::Answer {
        self.attempts += 1;
        Err(())
    }

    fn query(&self, _: &QueryContext<'_>, _: Self::Query) -> Self::Answer {
        Ok(self.attempts)
    }

    fn previous() -> Option<Previous<Self>> {
        SWITCHES.then(Previous::new::<Lock<1, SILENT>>)
    }
}

/// Whether an `Err` keeps its change, an unknown field is accepted, and a user is admitted.
fn behaviour(member: &mut Member) -> [bool; 3] {
    let before = member.view();
    assert_eq!(member.request(b"{}"), br#"{"Err":null}"#);
    let keeps = member.view() != before;
    let of_user = Envelope { caller: b"user:ann", key: &[], payload: b"{}" }.encode().unwrap();
    let accepts_field = member.request(br#"{"limit":1}"#) != b"error: unknown field limit";
    [keeps, accepts_field, member.request(&of_user) != b"error: forbidden"]
}

fn upgraded() -> Member {
    let mut member = Member::new(program::<Lock<1, SILENT>>, OLD_FORMAT);
    assert_eq!(behaviour(&mut member), [true; 3]);
    member.signal(Signal::Format(DEFAULTS_FORMAT));
    assert_eq!(behaviour(&mut member), [true; 3]);
    member
}

#[test]
fn a_new_cluster_undoes_err_and_refuses_unknown_fields_and_users() {
    let mut member = Member::new(program::<Lock<1, SILENT>>, DEFAULTS_FORMAT);
    assert_eq!(behaviour(&mut member), [false; 3]);
}

#[test]
fn a_switch_is_refused_until_the_program_says_whether_err_keeps_changes() {
    let mut silent = upgraded().start(program::<Lock<2, SILENT, true>>, None, &[]).unwrap();
    assert!(silent.switch(2).unwrap_err().contains("ERR_KEEPS_CHANGES"));
    assert_eq!(behaviour(&mut silent), [true; 3]);
    let mut undoing = silent.start(program::<Lock<2, UNDOES, true>>, None, &[]).unwrap();
    undoing.switch(2).unwrap();
    assert_eq!(behaviour(&mut undoing), [false; 3]);
}

#[test]
fn a_build_with_other_choices_follows_the_log_and_the_snapshot_and_says_so() {
    let mut member = upgraded().start(program::<Lock<2, KEEPS, true>>, None, &[]).unwrap();
    member.switch(2).unwrap();
    assert_eq!(behaviour(&mut member), [true, false, true]);
    assert_eq!(member.managed().take_warning(), None);
    for snapshot in [None, Some(&member.snapshot(false))] {
        let mut other = member.start(program::<Lock<2, UNDOES, true>>, snapshot, &[]).unwrap();
        assert_eq!(behaviour(&mut other), [true, false, true]);
        assert!(other.managed().take_warning().unwrap().contains("raise RULES"));
    }
}

#[test]
fn a_pause_needs_the_choice_too_and_going_back_restores_the_earlier_behaviour() {
    let mut old = upgraded();
    let snapshot = old.snapshot(true);
    let refusal = old.start(program::<Lock<2, SILENT>>, Some(&snapshot), &[]).err().unwrap();
    assert!(refusal.contains("ERR_KEEPS_CHANGES"), "{refusal}");
    let mut new = old.start(program::<Lock<2, UNDOES>>, Some(&snapshot), &[]).unwrap();
    assert_eq!(behaviour(&mut new), [false; 3]);
    let snapshot = new.snapshot(true);
    let mut next = new.start(program::<Lock<3, SILENT>>, Some(&snapshot), &[]).unwrap();
    let mut back = new.start(program::<Lock<1, SILENT>>, Some(&snapshot), &[]).unwrap();
    assert_eq!([behaviour(&mut next), behaviour(&mut back)], [[false; 3], [true; 3]]);
}

#[test]
fn before_the_activation_a_release_is_refused_and_one_in_an_old_log_replays() {
    let mut old = Member::new(program::<Lock<1, SILENT>>, OLD_FORMAT);
    let snapshot = old.snapshot(true);
    let mut paused = old.start(program::<Lock<2, UNDOES>>, Some(&snapshot), &[]).unwrap();
    assert!(paused.managed().objection_to_release().unwrap().contains("coracle activate"));
    assert_eq!(behaviour(&mut paused), [true; 3]);
    let mut member = old.start(program::<Lock<2, UNDOES, true>>, None, &[]).unwrap();
    assert!(member.switch(2).unwrap_err().contains("coracle activate"));
    member.signal(Signal::Switch(2));
    member.signal(Signal::Format(DEFAULTS_FORMAT));
    assert_eq!((member.managed().rules(), behaviour(&mut member)), (2, [true; 3]));
}

#[test]
#[should_panic = "ERR_KEEPS_CHANGES"]
fn after_a_version_that_keeps_changes_the_next_one_has_to_choose() {
    let _ = TestService::<Lock<1, KEEPS>>::default().release_with_pause::<Lock<2, SILENT>>();
}

#[test]
#[should_panic = "ADMITS_USERS"]
fn a_query_of_a_user_is_refused() {
    let _ = TestService::<Lock<1, SILENT>>::default().set_principal("user:ann").query(&None);
}

#[test]
fn only_a_service_that_admits_users_shows_them_its_feed() {
    let (closed, open) = (Typed::<Lock<1, SILENT>>::default(), Typed::<Lock<1, KEEPS>>::default());
    assert!(!closed.may_read_feed(b"user:ann") && closed.may_read_feed(b"ann"));
    assert!(open.may_read_feed(b"user:ann"));
}

/// Does not say who may receive its reports.
#[derive(Default, State)]
struct Mail<const RULES: u32> {}

impl<const RULES: u32> Service for Mail<RULES> {
    type Command = ();
    type Query = ();
    type Answer = ();
    const RULES: u32 = RULES;

    fn execute(&mut self, context: &mut Context<'_, Self>, (): ()) {
        context.report(7, &()).unwrap();
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) {}

    fn previous() -> Option<Previous<Self>> {
        (RULES == 2).then(Previous::new::<Mail<1>>)
    }
}

impl<const RULES: u32> Reports for Mail<RULES> {
    type Report = ();
}

#[test]
#[should_panic = "implement Service::may_receive"]
fn a_new_cluster_with_reports_needs_may_receive() {
    let _ = TestService::<Mail<1>>::default();
}

#[test]
fn an_existing_cluster_needs_may_receive_only_for_its_next_version() {
    let mut member = Member::new(program::<Mail<2>>, OLD_FORMAT);
    member.signal(Signal::Format(DEFAULTS_FORMAT));
    member.command(None, &());
    assert!(member.gets_report(7));
    assert!(member.switch(2).unwrap_err().contains("may_receive"));
}
