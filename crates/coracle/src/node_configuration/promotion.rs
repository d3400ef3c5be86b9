//! Prepares the directory of a standby or a backup for the start of a member (docs/backup.md). Both
//! copy a cluster's log without being members. A promotion begins a new cluster from that copy. A
//! replacement uses the copy to take the place of one lost member.
//!
//! Nothing is changed until the checks have passed, so a refused promotion leaves the standby
//! running. The directory is converted for use by a member later, when the member starts.

use std::io;
use std::path::Path;

use client::{AddError, Publication};
use cluster::cluster_backup::{STOP_FILE_NAME, read_members};
use cluster::directory::LOCK_FILE_NAME;
use cluster::members::{self, ClusterMember};
use cluster::recording_log::{self, RecordingLog};
use node::Config;
use os::files::OsFiles;
use runtime::Nanos;
use runtime::config::Setting;
use runtime::files::Files;
use wire::cluster::node_state::FILE_NAME as NODE_STATE_FILE;
use wire::counters::CounterTypeId;
use wire::position::StreamId;

use crate::directory::DriverDirectory;
use crate::{Client, Driver, Wait as _};

/// A member counts as lost if it does not answer within this time.
const ANSWER_TIMEOUT: Nanos = Nanos::from_secs(3);
/// How long a running standby may take to end.
const STOP_TIMEOUT: Nanos = Nanos::from_secs(60);
/// Time to wait after a standby has unlocked its directories. At that point the standby still has
/// to close its sockets and remove files.
const CLOSE_GRACE_PERIOD: Nanos = Nanos::from_millis(500);
const POLL_INTERVAL: Nanos = Nanos::from_millis(20);
/// Type of a backup's counter for the end of its copy of the log.
const COPIED_POSITION: CounterTypeId = CounterTypeId(209);

/// Value of the option `coracle.standby.promote`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Promotion {
    Off,
    /// Begin a new cluster, unless a member of the old one answers.
    Checked,
    Forced,
}

impl Setting for Promotion {
    fn parse(text: &str) -> Result<Self, String> {
        let all = [Self::Off, Self::Checked, Self::Forced];
        let found = all.into_iter().find(|value| value.show() == text);
        found.ok_or_else(|| "expected false, true or force".to_string())
    }

    fn show(&self) -> String {
        match self {
            Self::Off => "false",
            Self::Checked => "true",
            Self::Forced => "force",
        }
        .to_string()
    }
}

/// Checks that the node may start as a member. Before a promotion, checks that the old cluster does
/// not answer. Before a replacement, checks that the replaced member does not answer. In both cases
/// this function then ends the standby, and it blocks for a few seconds. Before an ordinary start,
/// checks that the node would not begin a second cluster from a copy by mistake.
///
/// # Errors
/// An I/O error, or the reason why the promotion is refused.
pub(crate) fn prepare(
    config: &Config,
    promotion: Promotion,
    report: impl Fn(&str),
) -> io::Result<()> {
    let member = &config.cluster.member;
    let directory = member.directory.as_path();
    // A file in the directory lists the members of the cluster whose log the standby copies. The
    // consensus module removes this file once the node is a member. So the file still exists after
    // a replacement that was refused or interrupted.
    let mut old_members = read_members(&OsFiles, directory)?;
    if promotion == Promotion::Off && !member.replace {
        let is_only_member = members::parse(&member.members).is_ok_and(|all| all.len() == 1);
        if is_only_member && old_members.len() > 1 {
            let directory = directory.display();
            return Err(io::Error::other(format!(
                "{directory} is the copy of another cluster: give --promote to begin a new \
                 cluster with it, or run it as a standby (coracle standby, or --standby)"
            )));
        }
        return Ok(());
    }
    if old_members.is_empty() && OsFiles.entry(&directory.join(NODE_STATE_FILE))?.is_some() {
        return Ok(()); // The directory was promoted before.
    }
    let settings = config.cluster.check().map_err(io::Error::other)?;
    if promotion == Promotion::Off {
        if old_members.is_empty() {
            return Ok(());
        }
        old_members.retain(|it| it.id == settings.own.id && it.consensus != settings.own.consensus);
        if let Some(running) = find_reachable_member(&old_members, config)? {
            let text =
                format!("{running} still answers: check the member id, or stop that machine first");
            return Err(io::Error::other(text));
        }
        return stop_standby(config);
    }
    check_copy(config, settings.members.len())?;
    if promotion == Promotion::Checked {
        let advice = "If both clusters run, their logs diverge. To promote anyway, add --force";
        if old_members.is_empty() {
            let text =
                format!("the members of the old cluster are unknown, and may still run. {advice}");
            return Err(io::Error::other(text));
        }
        old_members.retain(|it| it.consensus != settings.own.consensus);
        if let Some(running) = find_reachable_member(&old_members, config)? {
            let text = format!("the old cluster still answers: {running}. {advice}");
            return Err(io::Error::other(text));
        }
    }
    let end = copied_position(config);
    stop_standby(config)?;
    report(&format!(
        "promoting {} to the only member of a new cluster. Messages that the old cluster committed \
         after {} are lost, even if clients got answers. Do not start the old members with their \
         directories again",
        directory.display(),
        end.map_or_else(|| "the end of the copy".to_string(), |end| format!("position {end}"))
    ));
    Ok(())
}

/// Checks that a cluster of one member can start from the directory.
fn check_copy(config: &Config, member_count: usize) -> io::Result<()> {
    if member_count > 1 || config.cluster.member.replace {
        return Err(io::Error::other(
            "--promote begins a new cluster: list only this machine as its member, and add others \
             later. To take the place of one lost member, give only --replace",
        ));
    }
    let directory = &config.cluster.member.directory;
    let files: std::sync::Arc<dyn Files> = std::sync::Arc::new(OsFiles);
    let has_copy = files.entry(&directory.join(recording_log::FILE_NAME))?.is_some()
        && RecordingLog::read(&files, directory)
            .map_err(io::Error::other)?
            .recording_id()
            .is_some();
    if has_copy {
        return Ok(());
    }
    let directory = directory.display();
    Err(io::Error::other(format!(
        "{directory} has no copy of a log to promote: check the directory"
    )))
}

/// The end position of the copied log, if the standby's driver still has the counter.
fn copied_position(config: &Config) -> Option<i64> {
    let driver = DriverDirectory::open(&config.driver.directory.path).ok()?;
    let record = driver.counters().records().find(|record| record.type_id == COPIED_POSITION)?;
    Some(record.value).filter(|&position| position > 0)
}

/// Describes the first of `members` on whose consensus endpoint a process listens. This check needs
/// neither a leader nor the cluster's secret. It launches a separate driver, because the standby
/// may still be using its own.
fn find_reachable_member(members: &[ClusterMember], config: &Config) -> io::Result<Option<String>> {
    let path = config.cluster.member.directory.join("probe-driver");
    let driver = Driver::launch(driver::Config::small(&path)).map_err(io::Error::other)?;
    let found = probe(members, StreamId(config.cluster.channels.consensus_stream_id), &path);
    drop(driver);
    // The driver may have removed its directory itself.
    let _ = OsFiles.remove_tree(&path);
    Ok(found?.map(|member| format!("member {} at {}", member.id.0, member.consensus)))
}

fn probe<'a>(
    members: &'a [ClusterMember],
    stream_id: StreamId,
    driver: &Path,
) -> io::Result<Option<&'a ClusterMember>> {
    let options = client::Config { directory: driver.to_path_buf(), ..client::Config::default() };
    let client = Client::connect(options).map_err(io::Error::other)?;
    let add = |member: &ClusterMember| -> Result<Publication, AddError> {
        let channel = format!("aeron:udp?endpoint={}|term-length=64k", member.consensus);
        client.add_publication(&channel, stream_id).wait()
    };
    // A member whose name does not resolve any more counts as lost.
    let publications: Vec<_> = members.iter().filter_map(|it| Some((it, add(it).ok()?))).collect();
    let find = || {
        publications
            .iter()
            .find(|(_, publication)| publication.is_connected())
            .map(|(member, _)| *member)
    };
    let deadline = os::clock::now().mono + ANSWER_TIMEOUT;
    while !publications.is_empty() && find().is_none() && os::clock::now().mono < deadline {
        os::thread::sleep(POLL_INTERVAL);
    }
    Ok(find())
}

/// Asks a running standby to end, and waits until it has done so.
fn stop_standby(config: &Config) -> io::Result<()> {
    let directory = &config.cluster.member.directory;
    if !is_locked(directory)? {
        return Ok(());
    }
    let request = directory.join(STOP_FILE_NAME);
    if OsFiles.entry(&request)?.is_none() {
        OsFiles.create(&request)?;
    }
    let deadline = os::clock::now().mono + STOP_TIMEOUT;
    for path in [directory, &config.archive.storage.directory, &config.driver.directory.path] {
        while is_locked(path)? && os::clock::now().mono < deadline {
            os::thread::sleep(POLL_INTERVAL);
        }
    }
    OsFiles.remove(&request)?;
    if is_locked(directory)? {
        let text = format!(
            "the standby in {} did not stop when asked: stop its process",
            directory.display()
        );
        return Err(io::Error::other(text));
    }
    os::thread::sleep(CLOSE_GRACE_PERIOD);
    Ok(())
}

fn is_locked(directory: &Path) -> io::Result<bool> {
    let path = directory.join(LOCK_FILE_NAME);
    match OsFiles.entry(&path)?.map(|_| OsFiles.lock(&path)) {
        Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
        lock => Ok(matches!(lock, Some(Ok(None)))),
    }
}
