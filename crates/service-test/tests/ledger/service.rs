//! A ledger as a user might write it, with one [`Variant`] at a time: a typical bug, or something
//! unusual that is correct.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc;
use std::time::{SystemTime, UNIX_EPOCH};

use cluster_service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, Role, SnapshotWriter,
    Step, TimerId,
};
use coracle_service_test::{Request, Rng};
use runtime::{Now, Work};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Variant {
    #[default]
    Correct,
    // These are correct too.
    HashMapInSnapshot,
    MemberIdInSnapshot,
    OnlyLeaderSends,
    ClaimsAnswers,
    TimersAndServiceMessages,
    ClosesSessions,
    ClosesSlowSessions,
    // These are bugs.
    HashOrder,
    WallClock,
    RandomNumbers,
    Threads,
    ReceiptsNotInSnapshot,
    DeduplicationNotInSnapshot,
    SnapshotEmptiesState,
    EndlessSnapshot,
    AnswersTwice,
    NeverAnswers,
    ExecutesRepetitions,
    CountsOnLeader,
    UndoesIfSendFails,
    InterestInBackground,
    TimerInOnStart,
    Overdraws,
    Panics,
}

pub(crate) type Accounts = BTreeMap<String, i64>;

#[derive(Default)]
pub(crate) struct Ledger {
    variant: Variant,
    pub(crate) accounts: Accounts,
    /// Number of the last receipt, which is part of each answer.
    receipts: i64,
    deduplication: Deduplication,
}

pub(crate) fn next_message(random: &mut Rng) -> String {
    let account = ["ann", "bob", "cyd"][random.below(3) as usize];
    match random.below(5) {
        0 => "list".to_string(),
        1 | 2 => format!("withdraw {account} {}", 1 + random.below(50)),
        _ => format!("deposit {account} {}", 1 + random.below(50)),
    }
}

/// The model: a correct ledger without a cluster.
pub(crate) fn execute(model: &mut (Accounts, i64), request: &Request<'_>) -> String {
    let mut ledger = Ledger { accounts: model.0.clone(), receipts: model.1, ..Ledger::default() };
    let answer = ledger.execute(request.text());
    *model = (ledger.accounts, ledger.receipts);
    answer
}

impl Ledger {
    pub(crate) fn new(variant: Variant) -> Self {
        Self { variant, ..Self::default() }
    }

    fn execute(&mut self, request: &str) -> String {
        let [action, account, amount] = request.split(' ').collect::<Vec<_>>()[..] else {
            return format!("accounts: {}", self.names().join(" "));
        };
        let amount: i64 = amount.parse().unwrap();
        if self.variant == Variant::Panics && action == "withdraw" {
            self.accounts.get(account).expect("the account exists");
        }
        let balance = self.accounts.entry(account.to_string()).or_default();
        if action == "withdraw" && amount > *balance && self.variant != Variant::Overdraws {
            return "refused".to_string();
        }
        *balance += if action == "withdraw" { -amount } else { amount };
        self.receipts = match self.variant {
            Variant::WallClock => {
                SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed()
            }
            Variant::RandomNumbers => (RandomState::new().hash_one(0) % 1_000_000).cast_signed(),
            _ => self.receipts + 1,
        };
        format!("balance {balance}, receipt {}", self.receipts)
    }

    fn names(&self) -> Vec<&str> {
        let names = self.accounts.keys().map(String::as_str);
        match self.variant {
            Variant::HashOrder => names.zip(0..).collect::<HashMap<_, _>>().into_keys().collect(),
            Variant::Threads => {
                let (sender, receiver) = mpsc::channel();
                std::thread::scope(|scope| {
                    for (name, sender) in names.zip(std::iter::repeat(sender)) {
                        scope.spawn(move || {
                            // Stands for work that takes more or less time.
                            let micros = RandomState::new().hash_one(0) % 500;
                            std::thread::sleep(std::time::Duration::from_micros(micros));
                            sender.send(name).unwrap();
                        });
                    }
                });
                receiver.try_iter().collect()
            }
            _ => names.collect(),
        }
    }

    fn send(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId, answer: &[u8]) {
        match self.variant {
            Variant::OnlyLeaderSends if cluster.role() != Role::Leader => {}
            Variant::ClaimsAnswers => {
                if let Ok(mut claim) = cluster.try_claim(session, answer.len()) {
                    claim.write(0, answer);
                    claim.commit();
                }
            }
            Variant::ClosesSlowSessions => {
                cluster.send(session, answer).unwrap_or_else(|_| cluster.close_session(session));
            }
            Variant::UndoesIfSendFails => {
                self.receipts -= i64::from(cluster.send(session, answer).is_err());
            }
            _ => drop(cluster.send(session, answer)),
        }
    }

    fn after_request(&mut self, cluster: &mut Cluster<'_>, session: ClusterSessionId) {
        match self.variant {
            Variant::TimersAndServiceMessages => {
                cluster.schedule_timer(TimerId(self.receipts % 4), cluster.time() + 5);
            }
            Variant::ClosesSessions if self.receipts % 10 == 9 => cluster.close_session(session),
            Variant::CountsOnLeader => self.receipts += i64::from(cluster.role() == Role::Leader),
            _ => {}
        }
    }
}

impl ClusteredService for Ledger {
    fn on_snapshot(&mut self, _: &mut Cluster<'_>, message: &[u8]) {
        let (kind, record) = message.split_first().unwrap();
        let text = String::from_utf8_lossy(record);
        match kind {
            b'#' => self.receipts = text.parse().unwrap(),
            b'$' => {
                let entries = text.split(' ').filter_map(|entry| entry.split_once('='));
                self.accounts.extend(entries.map(|(name, it)| (name.into(), it.parse().unwrap())));
            }
            b'd' => self.deduplication.restore(record).unwrap(),
            _ => {}
        }
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        assert!(cluster.aeron().is_some());
        if self.variant == Variant::TimerInOnStart {
            cluster.schedule_timer(TimerId(1), 1_000);
        }
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let Some(session) = session else { return };
        match self.deduplication.admit(message) {
            Admission::Execute { header, payload } => {
                let answer = self.execute(str::from_utf8(payload).unwrap());
                let answer = self.deduplication.answer(header, answer.as_bytes()).to_vec();
                self.send(cluster, session, &answer);
                if self.variant == Variant::AnswersTwice && answer.ends_with(b"refused") {
                    self.send(cluster, session, &answer);
                }
                self.after_request(cluster, session);
            }
            Admission::Reply(_) if self.variant == Variant::NeverAnswers => {}
            Admission::Reply(answer) => {
                let answer = answer.to_vec();
                if self.variant == Variant::ExecutesRepetitions {
                    self.execute(str::from_utf8(&message[40..]).unwrap());
                }
                self.send(cluster, session, &answer);
            }
            Admission::Ignore => {}
        }
    }

    fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        cluster.offer(b"audit").unwrap();
        cluster.cancel_timer(TimerId(timer.0 + 1));
        for session in cluster.sessions().to_vec() {
            if cluster.send(session, b"audited").is_err() {
                break;
            }
        }
    }

    fn do_background_work(&mut self, _: &mut Cluster<'_>, _: Now) -> Work {
        if self.variant == Variant::InterestInBackground {
            self.accounts.values_mut().for_each(|balance| *balance += 1);
        }
        Work::NONE
    }

    fn take_snapshot(
        &mut self,
        cluster: &mut Cluster<'_>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        if self.variant != Variant::ReceiptsNotInSnapshot {
            writer.write(format!("#{}", self.receipts).as_bytes());
        }
        let entry = |(name, balance): (&String, &i64)| format!("{name}={balance}");
        let entries: Vec<_> = match self.variant {
            Variant::HashMapInSnapshot => {
                HashMap::<_, _>::from_iter(&self.accounts).into_iter().map(entry).collect()
            }
            _ => self.accounts.iter().map(entry).collect(),
        };
        writer.write(format!("${}", entries.join(" ")).as_bytes());
        if self.variant != Variant::DeduplicationNotInSnapshot {
            self.deduplication.records().for_each(|it| writer.write(&[b"d", &it[..]].concat()));
        }
        match self.variant {
            Variant::MemberIdInSnapshot => {
                writer.write(format!("written by {}", cluster.member_id()).as_bytes());
            }
            Variant::SnapshotEmptiesState => self.accounts.clear(),
            Variant::EndlessSnapshot => return Step::More,
            _ => {}
        }
        Step::Done
    }
}
