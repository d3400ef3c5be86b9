//! Version 2 of a ledger, which replaces version 1 while the cluster keeps serving
//! (docs/bytes/versions.md). It also sends reports that must arrive
//! (docs/bytes/reports.md).
//!
//! | | version 1 | version 2 |
//! |---|---|---|
//! | an account has | a balance | a balance and a count of deposits |
//! | `deposit ACCOUNT AMOUNT` | adds the amount | also counts it, and reports it to the account |
//! | `upgrade` | is an unknown command | switches to the rules of version 2 |
//!
//! The program follows the rules of version 1 until the log contains `upgrade`. So it can replay
//! old logs, and run beside members with the old program.

use std::collections::BTreeMap;
use std::process::ExitCode;

use coracle::ServiceProgram;
use coracle::service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, DeduplicationLimits,
    Outbox, SnapshotWriter, StateHasher, Step, encode_words, split_words,
};

/// The tags of a snapshot's records. A tag never changes its meaning: a new layout gets a new tag.
const ACCOUNT_V1: u8 = b'a';
const ANSWER: u8 = b'd';
const UPGRADED: u8 = b'2';
const ACCOUNT_V2: u8 = b'A';
const REPORT: u8 = b'r';

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Account {
    balance: i64,
    /// Deposits since the upgrade.
    deposits: i64,
}

struct Ledger {
    is_upgraded: bool,
    accounts: BTreeMap<i64, Account>,
    answers: Deduplication,
    reports: Outbox,
}

impl Default for Ledger {
    fn default() -> Self {
        let answers = Deduplication::marked_only(DeduplicationLimits::default());
        Self { is_upgraded: false, accounts: BTreeMap::new(), answers, reports: Outbox::default() }
    }
}

impl Ledger {
    fn execute(&mut self, cluster: &mut Cluster<'_>, command: &str) -> Option<String> {
        match command.split(' ').collect::<Vec<_>>()[..] {
            ["upgrade"] => {
                self.is_upgraded = true;
                Some("upgraded".to_string())
            }
            ["deposit", id, amount] => {
                self.deposit(cluster, id.parse().ok()?, amount.parse().ok()?)
            }
            _ => None,
        }
    }

    fn deposit(&mut self, cluster: &mut Cluster<'_>, id: i64, amount: u32) -> Option<String> {
        let mut account = self.accounts.get(&id).copied().unwrap_or_default();
        account.balance = account.balance.checked_add(amount.into())?;
        if self.is_upgraded {
            account.deposits += 1;
            let report = format!("deposit {}: {amount}", account.deposits);
            // A deposit that cannot be reported is refused.
            if let Err(error) = self.reports.send(cluster, id, report.as_bytes()) {
                return Some(format!("refused: {error}"));
            }
        }
        self.accounts.insert(id, account);
        Some(format!("balance {}", account.balance))
    }

    fn restore(&mut self, message: &[u8]) -> Option<()> {
        match message.split_first()? {
            // The migration: an old record gets a default for the new field.
            (&ACCOUNT_V1, record) => {
                let ([id, balance], _) = split_words(record)?;
                self.accounts.insert(id, Account { balance, deposits: 0 });
            }
            (&ACCOUNT_V2, record) => {
                let ([id, balance, deposits], _) = split_words(record)?;
                self.accounts.insert(id, Account { balance, deposits });
            }
            (&UPGRADED, _) => self.is_upgraded = true,
            (&ANSWER, record) => self.answers.restore(record).ok()?,
            (&REPORT, record) => self.reports.restore(record).ok()?,
            _ => return None,
        }
        Some(())
    }
}

impl ClusteredService for Ledger {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        if self.restore(message).is_none() {
            cluster.fail("the snapshot is corrupt, or of a later version of the ledger");
        }
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let Some(session) = session else { return };
        if self.is_upgraded && self.reports.on_message(cluster, session, message) {
            return;
        }
        let _ = match self.answers.admit_numbered(cluster, message) {
            Admission::Execute { header, payload } => {
                let answer = self.execute(cluster, &String::from_utf8_lossy(payload));
                let answer = answer.as_deref().unwrap_or("invalid command");
                cluster.send(session, self.answers.answer(header, answer.as_bytes()))
            }
            Admission::Reply(answer) => cluster.send(session, answer),
            Admission::Ignore => Ok(()),
        };
    }

    /// Until the upgrade, the old program can read the snapshots, so that a member can be rolled
    /// back to version 1.
    fn take_snapshot(&mut self, _: &mut Cluster<'_>, writer: &mut SnapshotWriter<'_>) -> Step {
        if self.is_upgraded {
            writer.record(UPGRADED, &[]);
            writer.map(ACCOUNT_V2, &self.accounts, |&id, account| {
                encode_words(&[id, account.balance, account.deposits])
            });
            writer.section(REPORT, |last| self.reports.records_after(last));
        } else {
            writer.map(ACCOUNT_V1, &self.accounts, |&id, it| encode_words(&[id, it.balance]));
        }
        writer.section(ANSWER, |last| self.answers.records_after(last));
        writer.step()
    }

    /// Until the upgrade, this program computes the same hash as the old program.
    fn state_hash(&self) -> Option<u64> {
        let balances = self.accounts.iter().flat_map(|(&id, account)| [id, account.balance]);
        let mut hasher = StateHasher::new().words(balances).hash(self.answers.state_hash());
        if self.is_upgraded {
            let deposits = self.accounts.values().map(|account| account.deposits);
            hasher = hasher.words(deposits).hash(self.reports.state_hash());
        }
        Some(hasher.finish())
    }
}

fn main() -> ExitCode {
    ServiceProgram::new("ledger", "2.0.0").run(|| [Box::<Ledger>::default()])
}

#[cfg(test)]
mod tests {
    use coracle::cluster_service::testing::TestCluster;
    use coracle::prelude::Position;
    use coracle::wire::numbered::{Marked, OpenEpoch, RequestHeader};

    use super::*;

    /// A snapshot of version 1, in which account 7 has a balance of 100.
    const OLD_SNAPSHOT: &[u8] = b"a\x07\0\0\0\0\0\0\0\x64\0\0\0\0\0\0\0";

    fn after(commands: &[&str]) -> TestCluster<Ledger> {
        let mut cluster =
            TestCluster::restore(Ledger::default(), &[OLD_SNAPSHOT.into()], Position(0));
        cluster.open(1);
        for (number, command) in (1..).zip(commands) {
            if number == 1 {
                cluster.message(1, &OpenEpoch { client: 1, current: 0 }.encode());
            }
            let header = RequestHeader { client: 1, number, acknowledged: number - 1 };
            let header = Marked { epoch: 1, header };
            cluster.message(1, &[&header.encode()[..], command.as_bytes()].concat());
        }
        cluster
    }

    #[test]
    fn until_the_upgrade_the_rules_and_snapshots_are_those_of_version_1() {
        assert_eq!(after(&[]).snapshot(), [OLD_SNAPSHOT]);
        let mut cluster = after(&["deposit 7 5"]);
        assert_eq!(cluster.service.accounts[&7], Account { balance: 105, deposits: 0 });
        assert!(cluster.snapshot().iter().all(|record| [ACCOUNT_V1, ANSWER].contains(&record[0])));
    }

    #[test]
    fn after_the_upgrade_a_snapshot_has_the_new_state() {
        let mut cluster = after(&["deposit 7 5", "upgrade", "deposit 7 1"]);
        let restored = TestCluster::restore(Ledger::default(), &cluster.snapshot(), Position(0));
        assert_eq!(restored.service.accounts[&7], Account { balance: 106, deposits: 1 });
        assert_eq!(restored.service.reports.kept(7), 1);
        assert_eq!(restored.service.state_hash(), cluster.service.state_hash());
    }

    #[test]
    fn a_snapshot_of_a_later_version_is_refused() {
        let restored = TestCluster::restore(Ledger::default(), &[b"3".into()], Position(0));
        assert!(restored.failure.is_some_and(|cause| cause.contains("later version")));
    }
}
