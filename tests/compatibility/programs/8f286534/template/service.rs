//! A ledger as a replicated service. Replace its requests and its state with your own.
//!
//! Every member executes the same requests in the same order. So the state must depend on nothing
//! else: no clock except `Cluster::time`, no random numbers, and no loops over a `HashMap`.

use std::collections::BTreeMap;
use std::error::Error;

use coracle::service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, Payload, SnapshotWriter,
    Step,
};

/// The first byte of each snapshot record is its kind.
const ACCOUNT: u8 = b'a';
const DEDUPLICATION: u8 = b'd';

/// Accounts with their balances.
#[derive(Default)]
pub struct Ledger {
    /// The balance of each account, by name.
    pub accounts: BTreeMap<String, u64>,
    /// Recognises requests that a client sends again, for example after a change of the leader.
    deduplication: Deduplication,
}

impl Ledger {
    /// Executes a request, and returns the new balance. An invalid request must not panic: it is in
    /// the log, so it would end every member.
    fn execute(&mut self, request: &str) -> Result<u64, &'static str> {
        let (action, account, amount) = match request.split(' ').collect::<Vec<_>>()[..] {
            ["balance", account] => return Ok(self.balance(account)),
            [action @ ("deposit" | "withdraw"), account, amount] => (action, account, amount),
            _ => return Err("expected deposit NAME AMOUNT, withdraw NAME AMOUNT or balance NAME"),
        };
        let amount = amount.parse().map_err(|_| "the amount is not a whole number")?;
        let balance = match action {
            "deposit" => self.balance(account).checked_add(amount).ok_or("too much money")?,
            _ => self.balance(account).checked_sub(amount).ok_or("not enough money")?,
        };
        self.accounts.insert(account.to_string(), balance);
        Ok(balance)
    }

    fn balance(&self, account: &str) -> u64 {
        self.accounts.get(account).copied().unwrap_or(0)
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), Box<dyn Error>> {
        match record {
            [ACCOUNT, rest @ ..] => {
                let (balance, name) = rest.split_first_chunk().ok_or("an account is too short")?;
                self.accounts.insert(str::from_utf8(name)?.into(), u64::from_le_bytes(*balance));
            }
            [DEDUPLICATION, rest @ ..] => self.deduplication.restore(rest)?,
            _ => return Err("a record has an unknown kind".into()),
        }
        Ok(())
    }
}

impl ClusteredService for Ledger {
    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        // A message without a session comes from a service.
        let Some(session) = session else { return };
        let answer = match self.deduplication.admit(message) {
            Admission::Execute { header, payload } => {
                let request = str::from_utf8(payload).map_err(|_| "the request is not UTF-8");
                let answer = match request.and_then(|request| self.execute(request)) {
                    Ok(balance) => format!("balance {balance}"),
                    Err(reason) => format!("refused: {reason}"),
                };
                self.deduplication.answer(header, answer.as_bytes())
            }
            Admission::Reply(answer) => answer,
            Admission::Ignore => return,
        };
        // If this fails, the client sends its request again, and gets the stored answer.
        let _ = cluster.send(session, answer);
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        for (name, balance) in &self.accounts {
            writer.write(&[&[ACCOUNT][..], &balance.to_le_bytes(), name.as_bytes()].concat());
        }
        for record in self.deduplication.records() {
            writer.write(&[&[DEDUPLICATION][..], &record].concat());
        }
        Step::Done
    }

    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, record: &[u8]) {
        if let Err(error) = self.restore(record) {
            cluster.fail(format!("cannot restore the ledger: {error}"));
        }
    }

    /// Makes snapshot records readable in the reports of tests and of `coracle replay`.
    fn describe(&self, payload: Payload<'_>) -> Option<String> {
        match payload {
            Payload::SnapshotRecord([ACCOUNT, rest @ ..]) => {
                let (balance, name) = rest.split_first_chunk()?;
                let balance = u64::from_le_bytes(*balance);
                Some(format!("account {}: {balance}", String::from_utf8_lossy(name)))
            }
            Payload::SnapshotRecord(_) => Some("a record of Deduplication".to_string()),
            _ => None,
        }
    }
}
