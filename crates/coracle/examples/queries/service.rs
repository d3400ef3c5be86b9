//! The service, a counter, and the processes that run it.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use coracle::Node;
use coracle::node::{Members, Settings};
use coracle::service::{
    Admission, Cluster, ClusterSessionId, ClusteredService, Deduplication, DeduplicationLimits,
    Query, QueryError, Role, SnapshotWriter, Step,
};

use crate::Outcome;

pub(crate) const MEMBERS: usize = 3;
/// The message that adds 1. Any other message, and any query, only reads.
pub(crate) const INCREMENT: &[u8] = b"+";

struct Counter {
    value: u64,
    deduplication: Deduplication,
    /// Not part of the replicated state: it only shows which members answer queries.
    is_leader: bool,
}

impl Default for Counter {
    fn default() -> Self {
        let deduplication = Deduplication::marked_only(DeduplicationLimits::default());
        Self { value: 0, deduplication, is_leader: false }
    }
}

impl ClusteredService for Counter {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, _: &[u8]) {
        cluster.fail("this program takes no snapshots");
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let Some(session) = session else { return };
        let answer = match self.deduplication.admit_in(cluster, message) {
            Admission::Execute { header, payload } => {
                self.value += u64::from(payload == INCREMENT);
                self.deduplication.answer(header, &self.value.to_le_bytes())
            }
            Admission::Reply(answer) => answer,
            Admission::Ignore => return,
        };
        let _ = cluster.send(session, answer);
    }

    /// The answer is the value, and one more byte on a follower.
    fn query(&self, _: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        answer.extend(self.value.to_le_bytes());
        answer.extend((!self.is_leader).then_some(b'f'));
        Ok(())
    }

    fn on_role_change(&mut self, _: &mut Cluster<'_>, role: Role) {
        self.is_leader = role == Role::Leader;
    }

    fn take_snapshot(&mut self, _: &mut Cluster<'_>, _: &mut SnapshotWriter<'_>) -> Step {
        Step::Done
    }
}

/// The main function of a member's process. It ends when the parent closes standard input.
pub(crate) fn run_member(directory: &Path, base_port: u16, id: i32) -> Outcome {
    let members = Members::Hosts { hosts: vec!["127.0.0.1".into(); MEMBERS], base_port };
    let mut settings = Settings::new(directory.join(format!("node{id}")), id, members);
    settings.term_length = Some(1 << 20);
    settings.aeron_directory = Some(driver_directory(base_port, id as usize));
    let node = Node::launch(settings.config()?, vec![Box::<Counter>::default()])?;
    io::read_to_string(io::stdin())?;
    Ok(node.close()?)
}

fn driver_directory(base_port: u16, id: usize) -> PathBuf {
    format!("/dev/shm/coracle-queries-{base_port}-{id}").into()
}

/// The processes of all members. Dropping it kills them, and removes their files.
pub(crate) struct Nodes {
    directory: PathBuf,
    base_port: u16,
    children: Vec<Child>,
}

impl Nodes {
    /// `directory` must not exist yet.
    pub(crate) fn start(directory: &Path, base_port: u16) -> Outcome<Self> {
        std::fs::create_dir(directory).map_err(|it| format!("{}: {it}", directory.display()))?;
        let mut nodes = Self { directory: directory.into(), base_port, children: Vec::new() };
        for id in 0..MEMBERS {
            nodes.children.push(nodes.spawn(id)?);
        }
        Ok(nodes)
    }

    fn spawn(&self, id: usize) -> io::Result<Child> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("member").arg(&self.directory).arg(self.base_port.to_string());
        command.arg(id.to_string()).stdin(Stdio::piped()).spawn()
    }

    pub(crate) fn kill(&mut self, id: usize) -> io::Result<()> {
        self.children[id].kill()?;
        self.children[id].wait().map(drop)
    }

    pub(crate) fn restart(&mut self, id: usize) -> io::Result<()> {
        self.children[id] = self.spawn(id)?;
        Ok(())
    }

    /// `signal` is a name such as `STOP`.
    pub(crate) fn signal(&self, id: usize, signal: &str) -> Outcome {
        let script = format!("kill -{signal} {}", self.children[id].id());
        let is_sent = Command::new("sh").args(["-c", &script]).status()?.success();
        if is_sent { Ok(()) } else { Err(format!("{script} failed").into()) }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for id in 0..self.children.len() {
            let _ = self.kill(id);
            let _ = std::fs::remove_dir_all(driver_directory(self.base_port, id));
        }
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}
