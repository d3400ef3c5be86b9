//! Starts and observes cluster members of Coracle and Aeron, each in a process of its own. A member
//! can also consist of two processes, one with parts of Coracle and one with parts of Aeron.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster::config::Config;
use connection::directory::DriverDirectory;
use memory::counters::CounterRecord;
use wire::counters::state::ALLOCATED;

use crate::coracle_side::Deadline;
use crate::peer::Peer;
use crate::transport::{coracle_program, port, ports};
use crate::{TestContext, echo, member};

/// Type ids of the counters that show the state of a member.
pub(crate) mod counter {
    /// State of the consensus module.
    pub(crate) const STATE: i32 = 200;
    /// Role: follower, candidate or leader.
    pub(crate) const ROLE: i32 = 201;
    /// Commit position.
    pub(crate) const COMMIT: i32 = 203;
    /// Number of errors of the consensus module.
    pub(crate) const ERRORS: i32 = 212;
    /// Number of snapshots taken.
    pub(crate) const SNAPSHOTS: i32 = 205;
    /// State of the election.
    pub(crate) const ELECTION: i32 = 207;
    /// Number of sessions that timed out.
    pub(crate) const TIMED_OUT_CLIENTS: i32 = 213;
}

/// Value of [`counter::ROLE`] for a leader.
const LEADER: i64 = 2;
/// Value of [`counter::STATE`] while the consensus module is in service.
const ACTIVE: i64 = 1;
/// Value of [`counter::ELECTION`] while there is no election.
const NO_ELECTION: i64 = 17;

/// All parts of a node.
pub(crate) const ALL_PARTS: &str = "driver,archive,module,container";
/// All parts of a node except the service container.
pub(crate) const WITHOUT_CONTAINER: &str = "driver,archive,module";
/// A whole node of Coracle whose service runs in another process: `coracle node --service none`.
pub(crate) const NODE: &str = "node";
/// Only the service container.
pub(crate) const CONTAINER: &str = "container";
/// A backup with its own driver and archive.
pub(crate) const BACKUP: &str = "driver,archive,backup";

/// The product that a member, client or driver belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// Coracle.
    Coracle,
    /// Aeron.
    Aeron,
}

/// Addresses, directories and options of a cluster's members. They are the same for both sides.
pub(crate) struct Plan {
    work: PathBuf,
    /// Value of `aeron.cluster.members`.
    members: String,
    /// Ingress endpoint of each member.
    ingress: Vec<String>,
    /// Control channel of each member's archive.
    control: Vec<String>,
    further_options: Vec<(&'static str, String)>,
}

impl Plan {
    /// A cluster of this many members in a test's directory.
    pub(crate) fn new(work: &Path, count: usize) -> Self {
        let mut plan = Self {
            work: work.to_path_buf(),
            members: String::new(),
            ingress: Vec::new(),
            control: Vec::new(),
            further_options: Vec::new(),
        };
        let mut members = Vec::new();
        for id in 0..count {
            let [ingress, consensus, log, archive] =
                std::array::from_fn(|_| format!("127.0.0.1:{}", port()));
            members.push(format!("{id},{ingress},{consensus},{log},127.0.0.1:0,{archive}"));
            plan.ingress.push(ingress);
            plan.control.push(format!("aeron:udp?endpoint={archive}"));
        }
        plan.members = members.join("|");
        plan
    }

    /// The same plan with one more option of the consensus module.
    pub(crate) fn with(mut self, property: &'static str, value: &str) -> Self {
        self.further_options.push((property, value.to_string()));
        self
    }

    /// Ingress endpoints of these members, as `0=host:port,1=host:port`.
    pub(crate) fn endpoints(&self, ids: impl IntoIterator<Item = usize>) -> String {
        let endpoint_of =
            |id: usize| self.ingress.get(id).map(|endpoint| format!("{id}={endpoint}"));
        ids.into_iter().filter_map(endpoint_of).collect::<Vec<_>>().join(",")
    }

    pub(crate) fn count(&self) -> usize {
        self.ingress.len()
    }

    /// The directory that contains the archive and the cluster directory of a member.
    pub(crate) fn home(&self, id: usize) -> PathBuf {
        self.work.join(format!("node{id}"))
    }

    /// The directory of a member's driver.
    pub(crate) fn driver_directory(&self, id: usize) -> PathBuf {
        self.work.join(format!("aeron{id}"))
    }

    /// The configuration of Coracle's consensus module for this member.
    ///
    /// # Errors
    /// An option is invalid.
    pub(crate) fn config(&self, id: usize) -> Result<Config, String> {
        let mut config = Config::default();
        config.channels.replication_channel = "aeron:udp?endpoint=127.0.0.1:0".to_string();
        // The other options are for the process that runs the parts, not for the module.
        for (name, value) in self.options(id, "").iter().filter(|it| it.0.starts_with("aeron.")) {
            config.set(name, value).map_err(|error| error.to_string())?;
        }
        Ok(config)
    }

    fn options(&self, id: usize, parts: &str) -> Vec<(&'static str, String)> {
        let mut options = vec![
            ("parts", parts.to_string()),
            ("aeron", self.driver_directory(id).display().to_string()),
            ("home", self.home(id).display().to_string()),
            ("control", self.control.get(id).cloned().unwrap_or_default()),
            ("aeron.cluster.member.id", id.to_string()),
            ("aeron.cluster.members", self.members.clone()),
            ("aeron.cluster.ingress.channel", "aeron:udp".to_string()),
            ("aeron.cluster.log.channel", "aeron:udp?term-length=1m".to_string()),
            ("aeron.cluster.leader.heartbeat.timeout", "2s".to_string()),
            ("aeron.cluster.startup.canvass.timeout", "5s".to_string()),
        ];
        options.extend_from_slice(&self.further_options);
        options
    }

    /// Starts parts of a member: [`ALL_PARTS`], [`WITHOUT_CONTAINER`], [`NODE`] or [`CONTAINER`].
    /// With [`BACKUP`], starts a backup of another cluster in the directories of the member. All
    /// parts continue with the files of an earlier process, if there are any.
    ///
    /// # Errors
    /// The process does not start.
    pub(crate) fn start(
        &self,
        context: &TestContext,
        side: Side,
        id: usize,
        parts: &str,
    ) -> Result<Member, String> {
        let mut member = self.spawn(context, side, id, parts)?;
        member.expect_ready()?;
        Ok(member)
    }

    fn spawn(
        &self,
        context: &TestContext,
        side: Side,
        id: usize,
        parts: &str,
    ) -> Result<Member, String> {
        std::fs::create_dir_all(self.home(id)).map_err(|error| error.to_string())?;
        let mut options = self.options(id, parts);
        let process = match side {
            Side::Coracle => Process::Coracle(start_coracle(&options)?),
            Side::Aeron => {
                // The Java process ends itself after this number of seconds.
                options.push(("deadline", "400".to_string()));
                Process::Aeron(context.java.start("node", &options)?)
            }
        };
        Ok(Member { id, driver_directory: self.driver_directory(id), home: self.home(id), process })
    }

    /// Starts members 0, 1, ... with all parts. `sides` has the side of each member.
    ///
    /// # Errors
    /// A member does not start.
    pub(crate) fn start_all(
        &self,
        context: &TestContext,
        sides: &[Side],
    ) -> Result<Vec<Member>, String> {
        let numbered_sides = sides.iter().enumerate();
        let all = numbered_sides.map(|(id, &side)| self.spawn(context, side, id, ALL_PARTS));
        let mut all = all.collect::<Result<Vec<_>, _>>()?;
        all.iter_mut().try_for_each(Member::expect_ready)?;
        Ok(all)
    }
}

fn start_coracle(options: &[(&'static str, String)]) -> Result<Child, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new(program);
    command.arg(member::ARGUMENT);
    command.args(options.iter().map(|(name, value)| format!("{name}={value}")));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    os::process::bind_to_parent(&mut command);
    command.spawn().map_err(|error| error.to_string())
}

/// Starts the program `coracle backup` with directories in `work`, for the cluster whose members
/// have these consensus endpoints.
///
/// # Errors
/// The process does not start.
pub(crate) fn start_coracle_backup(work: &Path, endpoints: &str) -> Result<Member, String> {
    let (driver_directory, home) = (work.join("aeron"), work.join("copy"));
    let mut command = Command::new(coracle_program()?);
    command.args(["backup", "--members", endpoints, "--host", "127.0.0.1", "--interval", "1s"]);
    command.args(["--base-port", &ports(5).to_string()]);
    command.arg("--directory").arg(&home).arg("--aeron-directory").arg(&driver_directory);
    // Standard output is for the results of the tests.
    command.stdin(Stdio::null()).stdout(std::io::stderr());
    os::process::bind_to_parent(&mut command);
    let process = Process::Coracle(command.spawn().map_err(|error| error.to_string())?);
    Ok(Member { id: 0, driver_directory, home, process })
}

enum Process {
    Coracle(Child),
    Aeron(Peer),
}

/// Running parts of a member. Dropping this kills their process.
pub(crate) struct Member {
    pub(crate) id: usize,
    driver_directory: PathBuf,
    home: PathBuf,
    process: Process,
}

impl Member {
    pub(crate) fn driver_directory(&self) -> &Path {
        &self.driver_directory
    }

    pub(crate) fn home(&self) -> &Path {
        &self.home
    }

    /// The cluster directory of the node.
    pub(crate) fn cluster_directory(&self) -> PathBuf {
        self.home.join("cluster")
    }

    fn expect_ready(&mut self) -> Result<(), String> {
        let child = match &mut self.process {
            Process::Aeron(peer) => return peer.expect("READY").map(drop),
            Process::Coracle(child) => child,
        };
        let mut line = String::new();
        let output = child.stdout.take().ok_or("a member has no output")?;
        let read = BufReader::new(output).read_line(&mut line);
        let is_ready = read.is_ok() && line.trim() == "READY";
        is_ready.then_some(()).ok_or_else(|| format!("member {} did not start", self.id))
    }

    /// The value of the member's counter with this type id; `None` if there is no such counter. A
    /// killed part may have left an older counter, so this is the value of the newest one.
    pub(crate) fn counter(&self, type_id: i32) -> Option<i64> {
        let directory = DriverDirectory::open(&self.driver_directory).ok()?;
        let of_type =
            |record: &CounterRecord| record.type_id.0 == type_id && record.state == ALLOCATED;
        let all = directory.counters().records().filter(of_type);
        all.max_by_key(|record| record.registration_id).map(|record| record.value)
    }

    /// Number of open sessions; `None` if the directory of the member's driver cannot be read.
    pub(crate) fn sessions(&self) -> Option<usize> {
        /// Type id of the counter that the member has for each open session.
        const SESSION: i32 = 241;
        let directory = DriverDirectory::open(&self.driver_directory).ok()?;
        let of_session =
            |record: &CounterRecord| record.type_id.0 == SESSION && record.state == ALLOCATED;
        Some(directory.counters().records().filter(of_session).count())
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.counter(counter::ROLE) == Some(LEADER)
    }

    /// Whether the member is active and no election is in progress.
    pub(crate) fn is_in_service(&self) -> bool {
        self.counter(counter::ELECTION) == Some(NO_ELECTION)
            && self.counter(counter::STATE) == Some(ACTIVE)
    }

    /// Sends SIGKILL to the process, by dropping this.
    ///
    /// # Errors
    /// The member had ended before.
    pub(crate) fn kill(self) -> Result<(), String> {
        self.check()
    }

    pub(crate) fn pid(&self) -> u32 {
        match &self.process {
            Process::Coracle(child) => child.id(),
            Process::Aeron(peer) => peer.id(),
        }
    }

    /// Checks that the member is running.
    ///
    /// # Errors
    /// The member has ended.
    pub(crate) fn check(&self) -> Result<(), String> {
        let pid = self.pid();
        // A process that has ended, but was not waited for, is in state Z.
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        if stat.is_empty() || stat.contains(") Z ") {
            return Err(format!("member {} has ended", self.id));
        }
        Ok(())
    }

    /// Waits until the consensus module has ended because the cluster was shut down. Then closes
    /// the other parts.
    ///
    /// # Errors
    /// The module still runs after the deadline, or a part failed.
    pub(crate) fn wait_for_termination(mut self) -> Result<(), String> {
        if let Process::Aeron(peer) = &mut self.process {
            peer.expect("REMARK module: terminated")?;
            return self.finish();
        }
        let deadline = Deadline::new();
        while self.check().is_ok() {
            deadline.pause(&format!("the end of member {}", self.id))?;
        }
        self.finish()
    }

    /// Shuts the member down, and waits until it has ended.
    ///
    /// # Errors
    /// The member failed, before or during the shutdown.
    pub(crate) fn finish(mut self) -> Result<(), String> {
        let peer = match &mut self.process {
            Process::Aeron(peer) => peer,
            Process::Coracle(child) => {
                // `member.rs` shuts down at the end of its standard input, the program `coracle` at
                // SIGTERM.
                match child.stdin.take() {
                    Some(input) => drop(input),
                    None => os::process::terminate(child).map_err(|error| error.to_string())?,
                }
                let status = child.wait().map_err(|error| error.to_string())?;
                let id = self.id;
                return status
                    .success()
                    .then_some(())
                    .ok_or_else(|| format!("member {id}: {status}"));
            }
        };
        peer.finish_in_place().map(drop)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Process::Coracle(child) = &mut self.process {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Waits until `condition` holds. `awaited` describes the condition in the error.
///
/// # Errors
/// The deadline has passed, or a member ended.
pub(crate) fn wait_for<'a>(
    members: impl IntoIterator<Item = &'a Member> + Clone,
    awaited: &str,
    mut condition: impl FnMut() -> bool,
) -> Result<(), String> {
    let deadline = Deadline::new();
    while !condition() {
        members.clone().into_iter().try_for_each(Member::check)?;
        deadline.pause(awaited).map_err(|error| format!("{error}{}", describe(members.clone())))?;
        os::thread::sleep(runtime::Nanos::from_millis(10));
    }
    Ok(())
}

/// Describes the members' counters, for the report of a failure.
pub(crate) fn describe<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    let mut text = String::new();
    for member in members {
        text += &format!("\n  member {}:", member.id);
        for (name, type_id) in [
            ("state", counter::STATE),
            ("role", counter::ROLE),
            ("election", counter::ELECTION),
            ("commit", counter::COMMIT),
            ("snapshots", counter::SNAPSHOTS),
            ("executed", echo::EXECUTED),
            ("hash", echo::HASH),
            ("restored", echo::RESTORED),
        ] {
            text += &format!(" {name} {:?}", member.counter(type_id));
        }
    }
    text
}

/// Waits until there is a leader and all members are in service; returns the index of the leader.
///
/// # Errors
/// The deadline has passed, or a member ended.
pub(crate) fn wait_for_leader(members: &[Member]) -> Result<usize, String> {
    let mut leader = None;
    wait_for(members, "a leader, with all members in service", || {
        leader = members.iter().position(Member::is_leader);
        leader.is_some() && members.iter().all(Member::is_in_service)
    })?;
    leader.ok_or_else(|| "there is no leader".to_string())
}

/// Waits until all members have executed the same number of messages, with the same commit position
/// and the same hash. This number must be at least `executed_min`. Returns the number and the
/// commit position.
///
/// # Errors
/// The deadline has passed, or a member ended.
pub(crate) fn wait_for_equal_states(
    members: &[Member],
    executed_min: u64,
) -> Result<(i64, i64), String> {
    let executed_min = i64::try_from(executed_min).map_err(|error| error.to_string())?;
    // The hash covers all executed messages, also those before the loaded snapshot.
    let state_of = |member: &Member| {
        let hash = member.counter(echo::HASH)?;
        Some((member.counter(echo::EXECUTED)?, member.counter(counter::COMMIT)?, hash))
    };
    let mut common_state = None;
    wait_for(members, "equal states of all members", || {
        let mut all = members.iter().map(state_of);
        common_state = all.next().flatten().filter(|it| it.0 >= executed_min);
        common_state.is_some()
            && all.all(|it| it == common_state)
            && members.iter().all(Member::is_in_service)
    })?;
    let (executed, position, _) = common_state.ok_or("the states of the members differ")?;
    Ok((executed, position))
}
