//! [`Member`]: runs a program over a log, and compares hashes as a container does.

use std::path::Path;
use std::rc::Rc;

use cluster_service::disk::Store;
use cluster_service::managed::{Managed, ReleaseState};
use cluster_service::snapshot::PendingSnapshot;
use cluster_service::testing::TestCluster;
use cluster_service::{ClusteredService as _, Query, Step};
use runtime::tables::Folders;
use runtime::{Nanos, Now, Ports};
use serde::Serialize;
use sim::world::World;
use wire::cluster::rules::{Alarm, PREPARED, Signal};
use wire::numbered::batch::{self, Batch};
use wire::numbered::reports::{Acknowledgement, ReportHeader};
use wire::numbered::{AnswerHeader, Marked, OpenEpoch, RequestHeader};
use wire::position::Position;
use wire::time::EpochNanos;

use crate::shop::first::Shop;
use crate::typed::{Codec, Service, Typed, encode_request};

const SHELF: &str = "/tables";
const SESSION: i64 = 1;

/// Starts a service of any type.
pub(crate) type Program = fn() -> Typed<Shop>;

pub(crate) fn program<S: Service>() -> Typed<Shop> {
    coracle_typed::running::<_, S>()
}

#[derive(Clone)]
enum Entry {
    Open,
    Message(Vec<u8>),
    Signal(Signal),
    SnapshotRequest,
    Fingerprint(u64),
}

#[derive(Clone)]
pub(crate) struct Snapshot {
    pub(crate) records: Vec<Vec<u8>>,
    pub(crate) position: i64,
    pub(crate) is_of_shutdown: bool,
    hash: u64,
    /// How many entries precede it.
    entries: usize,
}

pub(crate) struct Member {
    cluster: TestCluster<Typed<Shop>>,
    log: Vec<Entry>,
    commands: i64,
    pub(crate) store: Store,
    disk: Rc<(World, Ports)>,
}

fn with_store(program: Program, ports: &Ports) -> (Typed<Shop>, Store) {
    let (mut service, folders) = (program(), Folders { shelf: SHELF.into(), scratch: "/".into() });
    let managed = service.as_managed().unwrap();
    let store = Store::new(&ports.files, folders, managed.disk_memory().unwrap()).unwrap();
    let store = store.in_background();
    managed.set_store(store.clone());
    (service, store)
}

impl Member {
    pub(crate) fn new(program: Program, format: u32) -> Self {
        let mut world = World::new(0);
        let host = world.add_host("member", &[[10, 0, 0, 1].into()]);
        let process = world.spawn_observer(host);
        let ports = world.ports(process);
        ports.files.create_directory(Path::new(SHELF)).unwrap();
        let (service, store) = with_store(program, &ports);
        let (cluster, disk) = (TestCluster::new(service), Rc::new((world, ports)));
        let mut this = Self { cluster, log: Vec::new(), commands: 0, store, disk };
        this.signal(Signal::Format(format));
        this.signal(Signal::Begin(1));
        this.append(Entry::Open);
        this.append(Entry::Message(OpenEpoch { client: 1, current: 0 }.encode().to_vec()));
        this
    }

    /// Starts a program on the data of this member. `skips` are the lines of its skip file.
    pub(crate) fn start(
        &self,
        program: Program,
        snapshot: Option<&Snapshot>,
        skips: &[i64],
    ) -> Result<Self, String> {
        let (mut service, store) = with_store(program, &self.disk.1);
        let managed = service.as_managed().unwrap();
        skips.iter().for_each(|it| managed.skip(*it));
        if let Some(snapshot) = snapshot.filter(|it| it.is_of_shutdown) {
            managed.on_shutdown_snapshot(snapshot.position);
        }
        let (records, position) = snapshot.map_or((&[][..], 0), |it| (&it.records, it.position));
        // A restored test cluster has no session, and opening one takes a position.
        let opening = 64 * i64::from(snapshot.is_some());
        let cluster = TestCluster::restore(service, records, Position(position - opening));
        let mut new = Self {
            cluster,
            log: self.log.clone(),
            commands: self.commands,
            store,
            disk: Rc::clone(&self.disk),
        };
        if let Some(snapshot) = snapshot {
            new.execute(&Entry::Open)?;
            if !new.managed().is_converted() {
                new.execute(&Entry::Fingerprint(snapshot.hash))?;
            }
        }
        let tail = &self.log[snapshot.map_or(0, |it| it.entries)..];
        tail.iter().try_for_each(|entry| new.execute(entry)).map(|()| new)
    }

    /// Returns the answer.
    pub(crate) fn command(&mut self, key: Option<&[u8]>, command: &impl Serialize) -> Vec<u8> {
        self.request(&encode_request(Codec::Json, key, command).unwrap())
    }

    pub(crate) fn request(&mut self, request: &[u8]) -> Vec<u8> {
        let (acknowledged, number) = (self.commands, self.commands + 1);
        let header = Marked { epoch: 1, header: RequestHeader { client: 1, number, acknowledged } };
        self.commands = number;
        self.append(Entry::Message([&header.encode()[..], request].concat()));
        let (_, answer) = self.cluster.sent.pop().unwrap();
        Marked::<AnswerHeader>::decode(&answer).unwrap().1.to_vec()
    }

    /// Shows the service a batch whose first number is `distance` after the last request. Returns
    /// the position of the next request.
    pub(crate) fn look_ahead(&mut self, sender: &[u8], distance: i64, requests: &[Vec<u8>]) -> i64 {
        let header = RequestHeader { client: 1, number: self.commands + distance, acknowledged: 0 };
        let mut bytes = batch::encode_header(&Marked { epoch: 1, header }).to_vec();
        for request in requests {
            bytes.extend((request.len() as u16).to_le_bytes().iter().chain(request));
        }
        let position = self.cluster.position().0 + 64;
        self.managed().look_ahead(sender, position, &Batch::decode(&bytes).unwrap());
        position
    }

    /// Asks for the reports of a recipient, and returns whether one comes.
    pub(crate) fn gets_report(&mut self, recipient: i64) -> bool {
        let request = Acknowledgement { recipient, received: 0, processed: 0, wants_resend: true };
        self.cluster.sent.clear();
        self.append(Entry::Message(request.encode().to_vec()));
        self.cluster.sent.iter().any(|it| ReportHeader::decode(&it.1).is_some())
    }

    /// Returns the position of the signal.
    pub(crate) fn signal(&mut self, signal: Signal) -> i64 {
        self.append(Entry::Signal(signal));
        self.cluster.position().0
    }

    /// Lets the timers of the service fire that are due at this time. No start repeats that.
    pub(crate) fn fire_alarm(&mut self, time: i64) {
        (self.cluster.time, self.cluster.timers) = (time, [(Alarm::First.id(), 0)].into());
        self.cluster.fire_timers();
    }

    /// Does what a leader does for `coracle rules --switch`.
    pub(crate) fn switch(&mut self, rules: u32) -> Result<(), String> {
        self.signal(Signal::Rehearse(rules));
        if self.release_state().preparation > 0 {
            while self.prepare() {}
            self.signal(Signal::Rehearse(rules));
        }
        let rehearsal = self.release_state();
        rehearsal.refusal.map_or(Ok(()), Err)?;
        self.signal(Signal::SwitchWith(rules, rehearsal.attempt_choices));
        self.release_state().refusal.map_or(Ok(()), Err)?;
        assert_eq!(self.managed().rules(), rules);
        Ok(())
    }

    /// One slice of a preparation. Returns whether more are needed.
    pub(crate) fn prepare(&mut self) -> bool {
        self.do_background_work(Now { mono: Nanos(0), epoch: EpochNanos(0) });
        self.flush_next();
        (1..PREPARED).contains(&self.release_state().preparation)
    }

    pub(crate) fn snapshot(&mut self, is_of_shutdown: bool) -> Snapshot {
        self.append(Entry::SnapshotRequest);
        while self.flush_next() {}
        let (records, position) = (self.cluster.snapshot(), self.cluster.position().0);
        Snapshot { records, position, is_of_shutdown, hash: self.hash(), entries: self.log.len() }
    }

    /// Returns whether more is to be written.
    pub(crate) fn continue_snapshot(&mut self, pending: &mut PendingSnapshot) -> bool {
        self.cluster.snapshot_step(pending) == Step::More
    }

    /// Does the work of a container for one sealed buffer, if there is one.
    pub(crate) fn flush_next(&mut self) -> bool {
        let (Some(version), store) = (self.store.flush_next(), self.store.clone()) else {
            return false;
        };
        for (index, file) in version.manifest().files.iter().enumerate() {
            let path = Path::new(SHELF).join(file.name());
            if self.disk.1.files.entry(&path).unwrap().is_none() {
                version.link(index, &path).unwrap();
            }
        }
        self.managed().for_each_disk_map(&mut |map| map.settle(&store, None));
        true
    }

    pub(crate) fn has_files(&mut self) -> bool {
        let mut has_files = false;
        self.managed().for_each_disk_map(&mut |map| has_files |= map.has_files());
        has_files
    }

    pub(crate) fn do_background_work(&mut self, now: Now) {
        let _idle = self.cluster.do_background_work(now);
    }

    pub(crate) const fn set_time(&mut self, time: i64) {
        self.cluster.time = time;
    }

    /// The answer to the only query, as JSON.
    pub(crate) fn view(&self) -> String {
        let mut answer = Vec::new();
        self.cluster.service.query(&Query::new(b"null"), &mut answer).unwrap();
        String::from_utf8(answer).unwrap()
    }

    pub(crate) fn hash(&self) -> u64 {
        self.cluster.service.state_hash().unwrap()
    }

    pub(crate) fn has_timer(&self, signal: Signal) -> bool {
        self.cluster.timers.contains_key(&signal.id())
    }

    pub(crate) fn managed(&mut self) -> &mut dyn Managed {
        self.cluster.service.as_managed().unwrap()
    }

    pub(crate) fn release_state(&mut self) -> ReleaseState {
        self.managed().release_state().unwrap()
    }

    fn append(&mut self, entry: Entry) {
        self.execute(&entry).unwrap();
        self.log.extend([entry, Entry::Fingerprint(self.hash())]);
    }

    fn execute(&mut self, entry: &Entry) -> Result<(), String> {
        match entry {
            Entry::Open => self.cluster.open(SESSION),
            Entry::Message(bytes) => self.cluster.message(SESSION, bytes),
            Entry::Signal(signal) => {
                self.cluster.timers = [(signal.id(), 0)].into();
                self.cluster.fire_timers();
            }
            Entry::SnapshotRequest => self.managed().on_snapshot_request(),
            Entry::Fingerprint(hash) if *hash != self.hash() => return Err("another hash".into()),
            Entry::Fingerprint(_) => {}
        }
        self.cluster.failure.clone().map_or(Ok(()), Err)
    }
}
