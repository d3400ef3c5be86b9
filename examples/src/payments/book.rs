//! The rules of the ledger. `decide` checks a command and changes nothing; `apply` cannot fail.

use coracle::typed::{Context, Data, OnTimer, State, Table, Timers};
use serde::{Deserialize, Serialize};

use super::api::{AccountId, Answer, Command, Entry, Event, HoldId, Payment, Read, Refusal, Split};
use super::transfers::{OnDisk, Transfer, Transfers};

/// The account from which money enters the ledger. Only its balance may be negative.
pub const WORLD: AccountId = 0;
const LONGEST_STATEMENT: u16 = 10_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, Data)]
pub struct Account {
    pub balance: i64,
    pub held: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Data)]
struct Hold {
    is_open: bool,
    payment: Payment,
}

#[derive(Default, State)]
pub struct Ledger<const RULES: u32 = 3, T: Transfers = OnDisk> {
    pub accounts: Table<AccountId, Account>,
    pub transfers: T,
    holds: Table<HoldId, Hold>,
    expiries: Timers<HoldId>,
}

impl<const RULES: u32, T: Transfers> OnTimer<HoldId> for Ledger<RULES, T> {
    fn on_timer(&mut self, context: &mut Context<'_, Self>, id: HoldId) {
        self.commit(context, Event::Expired { id });
    }
}

impl<const RULES: u32, T: Transfers> Ledger<RULES, T> {
    pub(super) fn run(
        &mut self,
        context: &mut Context<'_, Self>,
        command: Command<impl Into<Payment>, impl Into<Split>>,
    ) -> Result<Answer, Refusal> {
        match command {
            Command::Read { read } => self.read(&read),
            command => Ok(self.commit(context, self.decide(command, context.time())?)),
        }
    }

    fn commit(&mut self, context: &mut Context<'_, Self>, event: Event) -> Answer {
        context.emit(&event).expect("`decide` limits the length");
        self.apply(event);
        Answer::Done
    }

    fn decide(
        &self,
        command: Command<impl Into<Payment>, impl Into<Split>>,
        time: i64,
    ) -> Result<Event, Refusal> {
        match command {
            Command::Open { first, count } => {
                let end = first.checked_add(count.into()).ok_or(Refusal::Invalid)?;
                refuse_if(self.accounts.range(first..end).next().is_some(), Refusal::Exists)?;
                Ok(Event::Opened { first, count })
            }
            Command::Transfer { id, payment } => {
                refuse_if(self.transfers.has_any(id..=id), Refusal::Exists)?;
                let payment = self.check(payment.into())?;
                Ok(Event::Transferred { entries: vec![Entry { id, time, payment }] })
            }
            Command::Hold { id, payment, for_ms } => {
                refuse_if(self.holds.contains_key(&id), Refusal::Exists)?;
                let payment = self.check(payment.into())?;
                Ok(Event::Held { id, payment, expires_at: time + i64::from(for_ms) })
            }
            Command::Capture { id, transfer } => {
                refuse_if(self.transfers.has_any(transfer..=transfer), Refusal::Exists)?;
                let payment = self.open_hold(id)?.payment.clone();
                Ok(Event::Captured { id, entry: Entry { id: transfer, time, payment } })
            }
            Command::Release { id } => self.open_hold(id).map(|_| Event::Released { id }),
            Command::Split(split) => {
                let Split { id, from, to, amount } = split.into();
                refuse_if(to.is_empty(), Refusal::Invalid)?;
                refuse_if(to.len() > 100, Refusal::Invalid)?;
                let end = id.checked_add(to.len() as u64).ok_or(Refusal::Invalid)?;
                refuse_if(self.transfers.has_any(id..=end - 1), Refusal::Exists)?;
                let share = amount / to.len() as u32;
                let entries = (id..end).zip(to).map(|(id, to)| {
                    self.check(Payment::new(from, to, amount))?;
                    Ok(Entry { id, time, payment: Payment::new(from, to, share) })
                });
                Ok(Event::Transferred { entries: entries.collect::<Result<_, _>>()? })
            }
            _ => Err(Refusal::Invalid),
        }
    }

    pub fn apply(&mut self, event: Event) {
        match event {
            Event::Opened { first, count } => {
                for id in first..first + u64::from(count) {
                    self.accounts.insert(id, Account::default());
                }
            }
            Event::Transferred { entries } => entries.into_iter().for_each(|it| self.post(it)),
            Event::Held { id, payment, expires_at } => {
                self.accounts.update(&payment.from, |it| it.held += i64::from(payment.amount));
                self.holds.insert(id, Hold { is_open: true, payment });
                self.expiries.set(id, expires_at);
            }
            Event::Captured { id, entry } => {
                self.close_hold(id);
                self.post(entry);
            }
            Event::Released { id } | Event::Expired { id } => self.close_hold(id),
        }
    }

    pub fn read(&self, read: &Read) -> Result<Answer, Refusal> {
        Ok(match *read {
            Read::Balance { account } => {
                let &Account { balance, held } = self.account(account)?;
                Answer::Balance { balance, held }
            }
            Read::Statement { account, limit } => {
                self.account(account)?;
                let newest = self.transfers.statement(account);
                Answer::Statement {
                    entries: newest.take(limit.min(LONGEST_STATEMENT).into()).collect(),
                }
            }
            Read::Totals => Answer::Totals {
                accounts: self.accounts.len(),
                transfers: self.transfers.count(),
                open_holds: self.expiries.deadlines().len() as u64,
            },
        })
    }

    fn check(&self, payment: Payment) -> Result<Payment, Refusal> {
        refuse_if(payment.from == payment.to, Refusal::Invalid)?;
        refuse_if(payment.memo.as_ref().is_some_and(|memo| memo.len() > 16), Refusal::Invalid)?;
        self.account(payment.to)?;
        let from = self.account(payment.from)?;
        let is_short = from.balance - from.held < i64::from(payment.amount);
        refuse_if(payment.from != WORLD && is_short, Refusal::NotEnoughMoney).map(|()| payment)
    }

    fn post(&mut self, Entry { id, time, payment }: Entry) {
        let sequence = self.transfers.count();
        self.accounts.update(&payment.from, |it| it.balance -= i64::from(payment.amount));
        self.accounts.update(&payment.to, |it| it.balance += i64::from(payment.amount));
        self.transfers.add(id, Transfer { sequence, time, payment });
    }

    fn close_hold(&mut self, id: HoldId) {
        let Payment { from, amount, .. } = self.holds[&id].payment;
        self.accounts.update(&from, |it| it.held -= i64::from(amount));
        self.holds.update(&id, |hold| hold.is_open = false);
        self.expiries.cancel(&id);
    }

    fn account(&self, id: AccountId) -> Result<&Account, Refusal> {
        self.accounts.get(&id).ok_or(Refusal::NoSuchAccount)
    }

    fn open_hold(&self, id: HoldId) -> Result<&Hold, Refusal> {
        self.holds.get(&id).filter(|hold| hold.is_open).ok_or(Refusal::NoSuchHold)
    }
}

fn refuse_if(condition: bool, refusal: Refusal) -> Result<(), Refusal> {
    if condition { Err(refusal) } else { Ok(()) }
}
