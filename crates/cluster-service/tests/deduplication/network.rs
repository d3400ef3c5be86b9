//! Simulates client processes, a service, and a network between them that loses, repeats and
//! reorders messages. The simulation uses no clocks, drivers or logs, so that many thousand
//! restarts take only a second.

use std::collections::BTreeMap;

use cluster_client::numbered::{Answer, Numbered};
use coracle_cluster_service::{Admission, Deduplication, DeduplicationLimits};
use runtime::Nanos;
use runtime::random::Rng;

/// When a client sends an unanswered message again. Each step of the world takes 1 ns.
const RESEND_AFTER: Nanos = Nanos(10);
/// How many messages of a client may wait for answers.
const WINDOW: usize = 4;

/// A client process, and the answers that it has received.
struct Process {
    /// Index in `World::processes`.
    id: usize,
    /// The client's permanent name, which later processes may have too.
    name: i64,
    numbered: Numbered,
    /// How many messages were submitted.
    submitted: i64,
    /// Numbers of the messages that were answered.
    answered: Vec<i64>,
    /// Set when the service refuses this process: the message number that the service expects, and
    /// whether another process has superseded this one.
    refused: Option<(i64, bool)>,
    is_alive: bool,
    /// Answers in flight to the current session.
    egress: Vec<Vec<u8>>,
}

pub(crate) struct World {
    rng: Rng,
    now: Nanos,
    limits: DeduplicationLimits,
    service: Deduplication,
    /// How often each payload was executed.
    executed: BTreeMap<Vec<u8>, u32>,
    processes: Vec<Process>,
    /// Messages in flight to the service, with the process that sent them.
    ingress: Vec<(usize, Vec<u8>)>,
}

/// The payload of a message, which no other message has.
fn payload(process: usize, number: i64) -> Vec<u8> {
    format!("process {process} message {number}").into_bytes()
}

impl World {
    /// Creates a world whose service remembers `clients` clients.
    pub(crate) fn new(seed: u64, clients: usize) -> Self {
        let limits = DeduplicationLimits { window: WINDOW, clients };
        Self {
            rng: Rng::new(seed, "exactly once"),
            now: Nanos(0),
            limits,
            service: Deduplication::with_unmarked(limits),
            executed: BTreeMap::new(),
            processes: Vec::new(),
            ingress: Vec::new(),
        }
    }

    fn random_below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).unwrap()
    }

    /// Starts a process with a name that other processes may have, or may have had.
    fn start(&mut self, name: i64) {
        let id = self.processes.len();
        self.processes.push(Process {
            id,
            name,
            numbered: Numbered::new(name, WINDOW, RESEND_AFTER),
            submitted: 0,
            answered: Vec::new(),
            refused: None,
            is_alive: true,
            egress: Vec::new(),
        });
    }

    /// Applies a random event. New processes get one of `names` names.
    pub(crate) fn step(&mut self, names: usize) {
        self.now = self.now + Nanos(1);
        match self.random_below(100) {
            0 => {
                let name = self.random_below(names) as i64;
                self.start(name);
            }
            1 => {
                if let Some(process) = self.any_process() {
                    // The process is killed. Its messages may still arrive.
                    self.processes[process].is_alive = false;
                }
            }
            2 => {
                if let Some(process) = self.any_process() {
                    // The client opens a new session. Answers that were sent to the old one are
                    // lost.
                    self.processes[process].numbered.on_new_leader();
                    self.processes[process].egress.clear();
                }
            }
            3 => self.restore(),
            4..30 => {
                if let Some(process) = self.any_process() {
                    self.submit(process);
                }
            }
            30..60 => {
                if let Some(process) = self.any_process() {
                    self.send(process);
                }
            }
            60..85 => self.deliver(),
            _ => {
                if let Some(process) = self.any_process() {
                    self.receive_answers(process);
                }
            }
        }
    }

    /// Chooses a random process among those that are alive.
    fn any_process(&mut self) -> Option<usize> {
        let alive: Vec<_> =
            self.processes.iter().filter(|it| it.is_alive).map(|it| it.id).collect();
        if alive.is_empty() { None } else { Some(alive[self.random_below(alive.len())]) }
    }

    fn submit(&mut self, process: usize) {
        let sender = &mut self.processes[process];
        let number = sender.submitted + 1;
        if sender.refused.is_none() && sender.numbered.submit(&payload(process, number)).is_ok() {
            sender.submitted = number;
        }
    }

    fn send(&mut self, process: usize) {
        let Self { processes, ingress, now, .. } = self;
        let sender = &mut processes[process];
        if sender.refused.is_none() {
            sender.numbered.poll_send(*now, |message| {
                ingress.push((process, message.to_vec()));
                true
            });
        }
    }

    /// Delivers a random message to the service. One in eight deliveries is lost. One message in
    /// four also stays in flight, so that it can arrive again at any later time.
    fn deliver(&mut self) {
        if self.ingress.is_empty() {
            return;
        }
        let index = self.random_below(self.ingress.len());
        let (process, message) = match self.random_below(4) {
            0 => self.ingress[index].clone(),
            _ => self.ingress.swap_remove(index),
        };
        if self.random_below(8) > 0 {
            self.handle_message(process, &message);
        }
    }

    fn handle_message(&mut self, process: usize, message: &[u8]) {
        let answer = match self.service.admit(message) {
            Admission::Execute { header, payload } => {
                *self.executed.entry(payload.to_vec()).or_insert(0) += 1;
                let answer = [b"did ", payload].concat();
                self.service.answer(header, &answer).to_vec()
            }
            Admission::Reply(answer) => answer.to_vec(),
            Admission::Ignore => return,
        };
        self.processes[process].egress.push(answer);
    }

    /// A process reads all answers that have arrived.
    fn receive_answers(&mut self, process: usize) {
        let receiver = &mut self.processes[process];
        for message in std::mem::take(&mut receiver.egress) {
            match receiver.numbered.on_message(&message) {
                Answer::Executed { number, payload: answer } => {
                    assert_eq!(answer.strip_prefix(b"did "), Some(&payload(process, number)[..]));
                    assert!(!receiver.answered.contains(&number), "{number} was answered twice");
                    receiver.answered.push(number);
                }
                Answer::Forgotten { expected } => {
                    receiver.refused = Some((expected, receiver.numbered.is_superseded()));
                }
                Answer::Nothing => {}
                Answer::Foreign => panic!("invalid answer: {message:?}"),
            }
        }
    }

    /// Restarts the service from a snapshot, which it has written in several steps.
    fn restore(&mut self) {
        let mut restored = Deduplication::with_unmarked(self.limits);
        let mut last = Vec::new();
        loop {
            let step = 1 + self.random_below(5);
            let records: Vec<_> = self.service.records_after(&last).take(step).collect();
            let Some(record) = records.last() else { break };
            last.clone_from(record);
            records.iter().for_each(|record| restored.restore(record).unwrap());
        }
        assert_eq!(restored.state_hash(), self.service.state_hash());
        assert!(restored.records().eq(self.service.records()));
        self.service = restored;
    }

    /// Delivers all messages without losses, for long enough that all live processes get their
    /// answers.
    pub(crate) fn settle(&mut self) {
        // More rounds than the processes need to open epochs and to repeat their messages.
        for _ in 0..300 {
            self.now = self.now + Nanos(4);
            for process in 0..self.processes.len() {
                if self.processes[process].is_alive {
                    self.send(process);
                }
            }
            while !self.ingress.is_empty() {
                let index = self.random_below(self.ingress.len());
                let (process, message) = self.ingress.swap_remove(index);
                self.handle_message(process, &message);
            }
            (0..self.processes.len()).for_each(|process| self.receive_answers(process));
        }
    }

    fn was_executed(&self, process: usize, number: i64) -> bool {
        self.executed.contains_key(&payload(process, number))
    }

    /// Checks that no message was executed twice. Also checks that each process knows which of its
    /// messages were executed, unless the process was killed or the service has forgotten it.
    pub(crate) fn check(&self) {
        let twice = self.executed.iter().find(|(_, times)| **times > 1);
        assert_eq!(twice, None);
        for process in &self.processes {
            for number in 1..=process.submitted {
                let was_executed = self.was_executed(process.id, number);
                if process.answered.contains(&number) {
                    assert!(was_executed, "process {} has a false answer to {number}", process.id);
                }
                match process.refused {
                    // Superseded by a process with the same name.
                    Some((expected, true)) => {
                        assert_eq!(was_executed, number < expected, "{number}")
                    }
                    None if process.is_alive => {
                        assert!(
                            process.answered.contains(&number),
                            "{} lacks answer {number}",
                            process.id
                        );
                    }
                    Some((_, false)) | None => {}
                }
            }
        }
        self.check_earlier();
    }

    /// `Numbered::earlier` returns the epoch of an earlier process with the same name, and the
    /// number of its last executed message. Checks these values for all processes.
    fn check_earlier(&self) {
        for process in &self.processes {
            let Some(earlier) = process.numbered.earlier() else { continue };
            let is_earlier = |other: &&Process| {
                other.name == process.name && other.numbered.epoch() == Some(earlier.epoch)
            };
            let Some(earlier_process) = self.processes.iter().find(is_earlier) else { continue };
            for number in 1..=earlier_process.submitted {
                let was_executed = self.was_executed(earlier_process.id, number);
                assert_eq!(was_executed, number <= earlier.executed, "{number}");
            }
        }
    }

    /// Number of messages that were executed.
    pub(crate) fn executed(&self) -> usize {
        self.executed.len()
    }

    /// Number of processes that the service has refused.
    pub(crate) fn refused(&self) -> usize {
        self.processes.iter().filter(|it| it.refused.is_some()).count()
    }
}
