//! The shop as a team would write it: types and rules. Its versions differ in the type of an
//! address, and in the commands for which they charge a fee.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use cluster_service::StateHasher;
use derive::{Data, State};
use serde::{Deserialize, Serialize};
use typed::{
    Context, Events, HashTable, Index, IndexedTable, OnTimer, Options, Previous, QueryContext,
    Service, Timers,
};

use super::journal::{self, Journal};
use super::program::Program;

/// Customers order the seats from 1 to this one. Seat 0 is always taken, so no table is empty.
pub(super) const SEATS: u8 = 24;

/// The message with which the migration to [`Failing`] panics.
pub(super) const MIGRATION_PANIC: &str = "a panic in a migration";

thread_local! {
    /// The program that runs at present. This stands for an edit of the source text: a typed
    /// service is made by `Default`, and one executable has all programs of a run.
    pub(super) static PROGRAM: RefCell<Program> = RefCell::default();
}

/// Not `panic!`, whose messages would fill the output of a run over many seeds.
fn panic_if(is_due: impl FnOnce(&Program) -> bool) {
    if PROGRAM.with_borrow(is_due) {
        std::panic::resume_unwind(Box::new("a panic in a handler"));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub(super) struct Command {
    /// No two commands of a run have the same.
    pub(super) id: u64,
    pub(super) seat: u8,
    pub(super) action: Action,
    pub(super) ending: Ending,
}

/// What a command does after all its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub(super) enum Ending {
    Answer,
    Undo,
    /// Answers `Err`.
    Refuse,
    /// Panics, unless the program is repaired.
    Panic,
    /// Sets a timer that does so.
    Remind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub(super) enum Action {
    /// Holds a free seat for some milliseconds. The row is made from `details`.
    Order {
        hold_ms: u16,
        details: u32,
    },
    /// Replaces the row of a seat by one that no snapshot can restore, until the hold ends.
    OrderFragile {
        hold_ms: u16,
    },
    /// Ends the hold, so that the order stays.
    Pay,
    Cancel,
}

/// The state after a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Data)]
pub(super) struct Mark {
    pub(super) step: u64,
    /// Of all values, and of all earlier steps.
    pub(super) digest: u64,
    /// The number of orders that wait for their timers.
    pub(super) holds: usize,
}

/// The event of a step, and the answer to its command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub(super) struct Receipt {
    /// The id of the command; `None` for a timer.
    pub(super) command: Option<u64>,
    pub(super) has_fee: bool,
    pub(super) before: Mark,
    pub(super) after: Mark,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub(super) enum Answer {
    Executed(Receipt),
    State(Mark),
    Undone,
}

/// The error of a command that ends with [`Ending::Refuse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Data)]
pub(super) struct Refused;

pub(super) type Outcome = Result<Answer, Refused>;

#[derive(Serialize, Deserialize, Data)]
#[serde(tag = "by")]
enum Payment {
    Card { from: IpAddr },
    Invoice { days: u8 },
}

/// A `Remark` is read back as a `Gift`.
#[derive(Serialize, Deserialize, Data)]
#[serde(untagged)]
enum Note {
    Guests(u32),
    Gift(String),
    Remark(String),
}

#[derive(Serialize, Deserialize, Data)]
struct Order<A> {
    payment: Payment,
    note: Note,
    address: A,
    held_until: Option<i64>,
}

impl<A: Address> Order<A> {
    fn new(details: u32) -> Self {
        let [kind, days, ..] = details.to_le_bytes();
        let payment = match kind % 3 {
            0 => Payment::Invoice { days },
            1 => Payment::Card { from: Ipv4Addr::from(details).into() },
            _ => Payment::Card { from: Ipv4Addr::from(details).to_ipv6_mapped().into() },
        };
        let note = if days < 128 { Note::Guests(details) } else { Note::Gift(details.to_string()) };
        Self { payment, note, address: A::new(1 + details % 99_999), held_until: None }
    }

    fn add_to(&self, hasher: StateHasher) -> StateHasher {
        let hasher = match self.payment {
            Payment::Card { from: IpAddr::V4(from) } => hasher.word(1).bytes(&from.octets()),
            Payment::Card { from: IpAddr::V6(from) } => hasher.word(2).bytes(&from.octets()),
            Payment::Invoice { days } => hasher.word(3).word(days.into()),
        };
        let hasher = match &self.note {
            Note::Guests(count) => hasher.word(1).word((*count).into()),
            Note::Gift(text) => hasher.word(2).bytes(text.as_bytes()),
            Note::Remark(text) => hasher.word(3).bytes(text.as_bytes()),
        };
        hasher.word(self.address.zip().into()).words(self.held_until)
    }
}

/// The part of a row that releases change.
pub(super) trait Address: typed::Data {
    const RULES: u32;

    fn new(zip: u32) -> Self;

    fn zip(&self) -> u32;

    fn previous() -> Option<Previous<Shop<Self>>> {
        None
    }
}

#[derive(Serialize, Deserialize, Data)]
pub(super) struct First {
    zip: u32,
}

/// Renames the field without higher rules.
#[derive(Serialize, Deserialize, Data)]
pub(super) struct Renamed {
    #[serde(default)]
    postcode: u32,
}

/// Adds a field, with a sound migration.
#[derive(Serialize, Deserialize, Data)]
pub(super) struct Extended {
    zip: u32,
    #[serde(default)]
    floor: Option<u8>,
}

/// Its migration drops the stored field.
#[derive(Serialize, Deserialize, Data)]
pub(super) struct Dropping {
    #[serde(default)]
    postcode: u32,
}

/// Its migration panics.
#[derive(Serialize, Deserialize, Data)]
pub(super) struct Failing {
    zip: u32,
}

impl Address for First {
    const RULES: u32 = 1;

    fn new(zip: u32) -> Self {
        Self { zip }
    }

    fn zip(&self) -> u32 {
        self.zip
    }
}

impl Address for Renamed {
    const RULES: u32 = 1;

    fn new(postcode: u32) -> Self {
        Self { postcode }
    }

    fn zip(&self) -> u32 {
        self.postcode
    }
}

impl Address for Extended {
    const RULES: u32 = 2;

    fn new(zip: u32) -> Self {
        Self { zip, floor: Some(zip.to_le_bytes()[0]) }
    }

    fn zip(&self) -> u32 {
        self.zip
    }

    fn previous() -> Option<Previous<Shop<Self>>> {
        Some(Previous::new::<Shop<First>>())
    }
}

impl Address for Dropping {
    const RULES: u32 = 2;

    fn new(postcode: u32) -> Self {
        Self { postcode }
    }

    fn zip(&self) -> u32 {
        self.postcode
    }

    fn previous() -> Option<Previous<Shop<Self>>> {
        Some(Previous::new::<Shop<First>>())
    }
}

impl Address for Failing {
    const RULES: u32 = 2;

    fn new(zip: u32) -> Self {
        Self { zip }
    }

    fn zip(&self) -> u32 {
        self.zip
    }

    fn previous() -> Option<Previous<Shop<Self>>> {
        // Not `panic!`, whose messages would fill the output of a run over many seeds.
        let fail = |_: Shop<First>| std::panic::resume_unwind(Box::new(MIGRATION_PANIC));
        Some(Previous::with(fail))
    }
}

/// Has only the orders that are held.
struct ByDeadline<A>(PhantomData<A>);

impl<A: Address> Index for ByDeadline<A> {
    type Row = Order<A>;
    type Key = i64;

    fn keys(order: &Order<A>) -> impl IntoIterator<Item = i64> {
        order.held_until
    }
}

#[derive(State)]
pub(super) struct Shop<A: Address> {
    orders: IndexedTable<u8, Order<A>, ByDeadline<A>>,
    journal: Journal<A>,
    holds: Timers<u8>,
    reminders: Timers<u64>,
    /// Grows and shrinks, so that a checkpoint serves one handler or several.
    recent: Vec<u64>,
    /// The step at which each of a few values was last drawn.
    drawn: HashTable<u8, u64>,
    fees: u64,
    steps: u64,
    /// The digest before the last step, mixed with that step.
    history: u64,
}

impl<A: Address> Default for Shop<A> {
    fn default() -> Self {
        let orders = IndexedTable::from_iter([(0, Order::new(1))]);
        let (journal, holds, reminders, recent, drawn) = Default::default();
        Self { orders, journal, holds, reminders, recent, drawn, fees: 0, steps: 0, history: 0 }
    }
}

impl<A: Address> Shop<A> {
    fn mark(&self) -> Mark {
        let hasher = StateHasher::new().hash(self.history).hash(self.fees);
        let hasher = self.recent.iter().fold(hasher, |hasher, it| hasher.hash(*it));
        let hasher = self.drawn.values().fold(hasher, |hasher, it| hasher.hash(*it));
        let hasher = (self.orders.iter())
            .fold(hasher, |hasher, (&seat, order)| order.add_to(hasher.word(seat.into())));
        let holds = self.orders.by(ByDeadline::<A>(PhantomData)).range(..).count();
        Mark { step: self.steps, digest: hasher.finish(), holds }
    }

    fn step(
        &mut self,
        context: &mut Context<'_, Self>,
        before: Mark,
        command: Option<u64>,
    ) -> Receipt {
        let has_fee = command.is_some_and(|id| PROGRAM.with_borrow(|it| it.charged.contains(&id)));
        self.fees += u64::from(has_fee);
        self.steps += 1;
        self.history = StateHasher::new().hash(before.digest).hash(command.unwrap_or(0)).finish();
        // Members that drew other values would differ, also after an undo or a restart.
        self.history ^= typed::try_random_bytes(context).map_or(0, u64::from_le_bytes);
        self.history = journal::enter(&mut self.journal, self.steps, self.history);
        self.recent.resize(self.steps as usize % 80, self.history);
        self.drawn.insert(self.history as u8 % 16, self.steps);
        self.drawn.remove(&(self.steps as u8 % 16));
        let receipt = Receipt { command, has_fee, before, after: self.mark() };
        context.emit(&receipt).expect("a receipt is short, and has only integers");
        receipt
    }

    fn hold(&mut self, seat: u8, order: Order<A>, deadline: i64) {
        self.orders.insert(seat, Order { held_until: Some(deadline), ..order });
        self.holds.set(seat, deadline);
    }
}

impl<A: Address> Service for Shop<A> {
    type Command = Command;
    type Query = ();
    type Answer = Outcome;

    const RULES: u32 = A::RULES;

    fn execute(&mut self, context: &mut Context<'_, Self>, command: Command) -> Outcome {
        let Command { id, seat, action, ending } = command;
        let (before, time) = (self.mark(), context.time());
        let is_fragile =
            self.orders.get(&seat).is_some_and(|it| matches!(it.note, Note::Remark(_)));
        match action {
            Action::OrderFragile { hold_ms } => {
                let order = Order { note: Note::Remark("aisle".to_string()), ..Order::new(2) };
                self.hold(seat, order, time + i64::from(hold_ms));
            }
            _ if is_fragile => {}
            Action::Order { .. } if self.orders.contains_key(&seat) => {}
            Action::Order { hold_ms, details } => {
                self.hold(seat, Order::new(details), time + i64::from(hold_ms));
            }
            Action::Pay => {
                self.holds.cancel(&seat);
                self.orders.update(&seat, |order| order.held_until = None);
            }
            Action::Cancel => {
                self.holds.cancel(&seat);
                self.orders.remove(&seat);
            }
        }
        let receipt = self.step(context, before, Some(id));
        panic_if(|it| it.panics_at == Some(id) || ending == Ending::Panic && !it.is_repaired);
        if ending == Ending::Undo {
            context.undo();
            return Ok(Answer::Undone);
        } else if ending == Ending::Refuse {
            return Err(Refused);
        } else if ending == Ending::Remind {
            self.reminders.set(id, time + i64::from(seat));
        }
        Ok(Answer::Executed(receipt))
    }

    fn look_ahead<'a>(&'a self, ahead: &mut typed::Lookahead<'a>, command: &Command) {
        self.drawn.prefetch(ahead, &command.seat);
        panic_if(|_| (command.id ^ self.steps).is_multiple_of(7));
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> Outcome {
        Ok(Answer::State(self.mark()))
    }

    fn previous() -> Option<Previous<Self>> {
        A::previous()
    }

    /// No key expires, even if clocks are set forward by hours.
    fn configure(options: &mut Options) {
        options.key_time = Duration::from_secs(365 * 24 * 3_600);
        options.disk_buffer_bytes = PROGRAM.with_borrow(|it| journal::buffer_bytes(it.build));
    }
}

impl<A: Address> OnTimer<u8> for Shop<A> {
    fn on_timer(&mut self, context: &mut Context<'_, Self>, seat: u8) {
        let before = self.mark();
        self.orders.remove(&seat);
        self.step(context, before, None);
    }
}

/// Changes much, and leaves nothing of it.
impl<A: Address> OnTimer<u64> for Shop<A> {
    fn on_timer(&mut self, context: &mut Context<'_, Self>, _: u64) {
        let before = self.mark();
        self.orders.retain(|seat, _| seat % 2 == 0);
        self.holds = Timers::default();
        self.journal.clear();
        self.step(context, before, None);
        panic_if(|it| !it.is_repaired);
        context.undo();
    }
}

impl<A: Address> Events for Shop<A> {
    type Event = Receipt;
}
