//! A cluster under test, its network and its clients. One loop steps the clients and watches the
//! nodes.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use os::clock;
use runtime::Nanos;

use crate::load::Load;
use crate::network::Network;
use crate::nodes::{Nodes, Service, Setup, Status};
use crate::operator::count_events;

/// Interval at which the members' state is read, and the sleep after a pass in which nothing was
/// sent or received: under full load, and under the light load of [`Service::DelayedEcho`].
const INTERVALS: (Nanos, Nanos) = (Nanos::from_millis(20), Nanos::from_micros(200));
const LIGHT_INTERVALS: (Nanos, Nanos) = (Nanos::from_millis(100), Nanos::from_millis(10));
/// Number of lines of each node's output in the report of a failure.
const OUTPUT_LINES: usize = 8;
/// Longest time that the cluster may take to recover once there are no faults.
pub(crate) const RECOVERY_MAX: Nanos = Nanos::from_secs(60);

/// How long [`World::wait_for_exit`] waits at most.
const EXIT_TIME_MAX: Nanos = Nanos::from_secs(5);

/// A cluster under test. The order of the fields matters when it is dropped: clients and nodes end
/// before their directories are removed.
pub(crate) struct World {
    pub(crate) load: Load,
    pub(crate) nodes: Nodes,
    pub(crate) network: Rc<Network>,
    _directories: RunDirectories,
    /// Set when a signal asks this program to end.
    stop: Arc<AtomicBool>,
    /// The last known state of each member: see [`Nodes::status`].
    members: Vec<Option<Status>>,
    status_interval: Nanos,
    idle_sleep: Nanos,
    next_status_read: Nanos,
    leader: Option<usize>,
    /// When `leader` last changed.
    pub(crate) leader_since: Nanos,
    /// How many times the leader changed.
    pub(crate) failovers: u64,
    /// The longest time that [`World::wait_for_answer`] took.
    pub(crate) longest_recovery: Nanos,
}

/// The directories of a run, on disk and in shared memory. Dropping this removes them, except for
/// the one on disk if `keep` is set.
struct RunDirectories {
    disk: PathBuf,
    memory: PathBuf,
    keep: bool,
}

impl RunDirectories {
    fn create(service: Service, keep: bool) -> Result<Self, String> {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        // Relaxed: only this thread uses the count.
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("coracle-chaos-{}-{number}-{}", std::process::id(), service.name());
        let directories = Self {
            disk: std::env::temp_dir().join(format!("{name}-disk")),
            memory: PathBuf::from("/dev/shm").join(name),
            keep,
        };
        for directory in [&directories.disk, &directories.memory] {
            std::fs::create_dir_all(directory).map_err(|error| error.to_string())?;
        }
        Ok(directories)
    }
}

impl Drop for RunDirectories {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.memory);
        if self.keep {
            println!("kept the directory {}", self.disk.display());
        } else {
            let _ = std::fs::remove_dir_all(&self.disk);
        }
    }
}

impl World {
    /// Starts nodes and clients, and waits until all members are active (see `are_all_active`) and
    /// a client has got an answer.
    ///
    /// # Errors
    /// The nodes or clients cannot be started, or get no correct answer in time.
    pub(crate) fn start(network: Rc<Network>, setup: &Setup) -> Result<Self, String> {
        let stop = os::signal::termination().map_err(|error| error.to_string())?;
        let ports = os::ports(None).map_err(|error| error.to_string())?;
        let directories = RunDirectories::create(setup.service, setup.keep)?;
        let mut nodes = Nodes::new(setup, &directories.disk, &directories.memory)?;
        nodes.start_stopped_nodes()?;
        let directory = directories.memory.join("client");
        let load = Load::start(&directory, &ports, &setup.endpoints(), setup.service)?;
        let (status_interval, idle_sleep) =
            if setup.service == Service::DelayedEcho { LIGHT_INTERVALS } else { INTERVALS };
        let mut world = Self {
            load,
            nodes,
            network,
            _directories: directories,
            stop,
            members: vec![None; setup.member_count],
            status_interval,
            idle_sleep,
            next_status_read: clock::now().mono,
            leader: None,
            leader_since: clock::now().mono,
            failovers: 0,
            longest_recovery: Nanos(0),
        };
        let started = world.wait_until_active().and_then(|()| world.wait_for_answer());
        started.map_err(|cause| format!("{cause}{}", world.describe_members()))?;
        // Resets these two figures, so that the report does not include the start of the cluster.
        (world.failovers, world.load.longest_answer_gap) = (0, Nanos(0));
        Ok(world)
    }

    /// Steps the clients for `duration`, and checks meanwhile that the nodes run.
    ///
    /// # Errors
    /// An answer is wrong, a client failed, a node ended unexpectedly, or a signal has stopped the
    /// run.
    pub(crate) fn run_for(&mut self, duration: Nanos) -> Result<(), String> {
        let end = clock::now().mono + duration;
        while clock::now().mono < end {
            self.step()?;
        }
        Ok(())
    }

    /// Whether a signal has asked this program to end.
    pub(crate) fn is_interrupted(&self) -> bool {
        // Acquire: pairs with the store of the signal handler.
        self.stop.load(Ordering::Acquire)
    }

    /// One pass of [`World::run_for`].
    ///
    /// # Errors
    /// As [`World::run_for`].
    pub(crate) fn step(&mut self) -> Result<(), String> {
        if self.is_interrupted() {
            return Err("the run was interrupted by a signal".to_string());
        }
        let now = clock::now();
        if !self.load.step(now)? {
            os::thread::sleep(self.idle_sleep);
        }
        if now.mono >= self.next_status_read {
            self.next_status_read = now.mono + self.status_interval;
            self.nodes.check()?;
            self.members = self.nodes.ids().map(|id| self.nodes.status(id)).collect();
            let leader = self.current_leader();
            if leader.is_some() && leader != self.leader {
                self.failovers += u64::from(self.leader.is_some());
                (self.leader, self.leader_since) = (leader, now.mono);
            }
        }
        Ok(())
    }

    /// The member that leads at the moment. An isolated member may still have the role of leader
    /// after another one was elected, so this is the member that leads in the newest term.
    pub(crate) fn current_leader(&self) -> Option<usize> {
        let leading = |id: &usize| self.members[*id].filter(Status::is_leading);
        let by_term = |id: &usize| leading(id).map(|status| status.term);
        self.nodes.ids().filter(|id| leading(id).is_some()).max_by_key(by_term)
    }

    /// The newest leadership term of any member.
    pub(crate) fn term(&self) -> i64 {
        self.members.iter().flatten().map(|it| it.term).max().unwrap_or(0)
    }

    /// The last known leader.
    pub(crate) const fn leader(&self) -> Option<usize> {
        self.leader
    }

    /// Whether all members are active: each has completed its election and runs its service, and
    /// one of them is the leader.
    pub(crate) fn are_all_active(&self) -> bool {
        self.members.iter().all(|member| member.is_some_and(|it| it.is_active()))
            && self.members.iter().flatten().any(Status::is_leading)
    }

    /// Steps the clients until the condition is true. Fails after [`RECOVERY_MAX`]; `awaited`
    /// describes the condition in the error message.
    fn wait_for(&mut self, awaited: &str, condition: impl Fn(&Self) -> bool) -> Result<(), String> {
        let end = clock::now().mono + RECOVERY_MAX;
        while !condition(self) {
            // Restarts nodes that have ended because of an earlier fault.
            self.nodes.start_stopped_nodes()?;
            self.step()?;
            if clock::now().mono > end {
                let seconds = RECOVERY_MAX.as_millis() / 1000;
                return Err(format!("timed out after {seconds} s while waiting for {awaited}"));
            }
        }
        Ok(())
    }

    /// Called after a member's files in shared memory were removed. Waits until the member has
    /// ended by itself. Returns at once if the member had already ended for another reason and was
    /// restarted with new files.
    ///
    /// # Errors
    /// The member does not end in time, or an error of [`World::run_for`].
    pub(crate) fn wait_for_exit(&mut self, id: usize) -> Result<(), String> {
        let end = clock::now().mono + EXIT_TIME_MAX;
        while self.nodes.runs_without_driver_directory(id) {
            self.step()?;
            if clock::now().mono > end {
                return Err(format!(
                    "member {id} still runs, although its files in shared memory were removed"
                ));
            }
        }
        Ok(())
    }

    /// Waits until a member has ended after SIGTERM, and starts it again.
    ///
    /// # Errors
    /// The member does not end in time, or an error of [`World::run_for`].
    pub(crate) fn wait_for_termination(&mut self, id: usize) -> Result<(), String> {
        // A member that another fault has frozen cannot end.
        self.nodes.freeze(id, false)?;
        self.wait_for("a member to end after SIGTERM", |world| !world.nodes.is_terminating(id))?;
        self.nodes.start_stopped_nodes()
    }

    /// Waits until a client gets an answer. Call this only while there is no fault.
    ///
    /// # Errors
    /// There is no answer in time, or an error of [`World::run_for`].
    pub(crate) fn wait_for_answer(&mut self) -> Result<(), String> {
        let (start, before) = (clock::now().mono, self.load.acknowledged);
        self.wait_for("an answer", |world| world.load.acknowledged > before)?;
        self.longest_recovery = self.longest_recovery.max(clock::now().mono - start);
        Ok(())
    }

    /// Waits until every member has completed its election and runs its service, and one of them is
    /// the leader. Call this only while there is no fault.
    ///
    /// # Errors
    /// The members are not active in time, or an error of [`World::run_for`].
    pub(crate) fn wait_until_active(&mut self) -> Result<(), String> {
        self.wait_for("all members to be active", Self::are_all_active)
    }

    /// Sends no more new messages, waits until all messages are answered and every member has
    /// executed them, and compares the states of the members. Returns the report. `further_answers`
    /// counts the answers to clients other than those of [`Load`].
    ///
    /// # Errors
    /// The wait takes too long, the states differ, a command was executed twice, or an error of
    /// [`World::run_for`].
    pub(crate) fn drain_and_verify(&mut self, further_answers: u64) -> Result<String, String> {
        self.load.is_sending = false;
        self.wait_for("the answers to all messages", |world| world.load.unanswered() == 0)?;
        self.wait_until_active()?;
        let acknowledged = self.load.acknowledged + further_answers;
        let have_executed_all = |world: &Self| {
            let first_position = world.members[0].map(|it| it.position);
            let is_up_to_date = |member: &Option<Status>| {
                member.is_some_and(|it| u64::try_from(it.executed) == Ok(acknowledged))
                    && member.map(|it| it.position) == first_position
            };
            world.are_all_active() && world.members.iter().all(is_up_to_date)
        };
        self.wait_for("all members to execute all messages", have_executed_all)?;
        // Gives each service time to set all of its counters, which it sets one after the other.
        self.run_for(Nanos::from_millis(200))?;
        let statuses = self.members.iter().flatten().copied().collect::<Vec<_>>();
        let [first, ..] = statuses[..] else { return Err("no member has counters".to_string()) };
        let is_equal = |it: &Status| it.hash == first.hash && it.position == first.position;
        if statuses.len() != self.members.len() || !statuses.iter().all(is_equal) {
            return Err("the states of members differ".to_string());
        }
        if let Some(executed_twice) =
            statuses.iter().map(|it| it.executed_twice).find(|count| *count != 0)
        {
            return Err(format!("{executed_twice} commands were executed twice"));
        }
        Ok(format!(
            "  {}\n  members that ended because of a fault {}\n  \
             acknowledged {acknowledged}, none lost, none executed twice\n  \
             failovers {}, sessions lost {}, longest time without an answer {} ms, longest \
             recovery {} ms\n  \
             equal states at {}: hash {:016x}, term {}",
            count_events(&self.nodes.ids().map(|id| self.nodes.output(id)).collect::<String>()),
            self.nodes.fault_exits,
            self.failovers,
            self.load.sessions_lost(),
            self.load.longest_answer_gap.as_millis(),
            self.longest_recovery.as_millis(),
            first.position,
            first.hash.unwrap_or(0),
            first.term,
        ))
    }

    /// Describes the state of all members, for the report of a failure.
    pub(crate) fn describe_members(&mut self) -> String {
        let acknowledged = self.load.acknowledged;
        let mut text = format!(
            "\n  acknowledged {acknowledged}, {} unanswered, last answer {} ms ago",
            self.load.unanswered(),
            (clock::now().mono - self.load.last_answer).as_millis()
        );
        for id in self.nodes.ids() {
            text += &format!("\n  member {id}: {:?}", self.nodes.status(id));
            let output = self.nodes.output(id);
            let skipped = output.lines().count().saturating_sub(OUTPUT_LINES);
            text.extend(output.lines().skip(skipped).map(|line| format!("\n    {line}")));
        }
        text
    }

    /// Kills all nodes.
    ///
    /// # Errors
    /// A node cannot be killed.
    pub(crate) fn close(mut self) -> Result<(), String> {
        self.nodes.ids().try_for_each(|id| self.nodes.kill(id))
    }
}
