//! Prepares the directory of a standby or a backup for the start of a member
//! (docs/operating/restore.md). Both copy a cluster's log without being members. A promotion begins
//! a new cluster from that copy. A replacement uses the copy to take the place of one lost member.
//!
//! Nothing is changed until the checks have passed, so a refused or interrupted command leaves the
//! standby running. The directory is converted for use by a member later, when the member starts.
//! Until the consensus module has removed the standby's list of members, the same command repeats
//! all steps.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::cluster_backup::{STOP_FILE_NAME, check_restore_is_complete, read_members};
use cluster::config::Settings;
use cluster::directory::LOCK_FILE_NAME;
use cluster::members::{self, ClusterMember};
use consensus::MemberId;
use node::Config;
use os::files::OsFiles;
use runtime::Nanos;
use runtime::config::Setting;
use runtime::files::{FileLock, Files, lock_with_retries};
use wire::cluster::node_state::FILE_NAME as NODE_STATE_FILE;

use super::probe::Probe;
use crate::backup::{self, Contents, Directories, RESTORED_FILE_NAME, Scope};

/// The file that a promotion or a replacement of a copy keeps locked.
const CHANGE_LOCK_FILE_NAME: &str = "promotion.lock";
/// How long a replacement waits until enough members run. One may be restarting just now.
const MEMBERS_TIMEOUT: Nanos = Nanos::from_secs(60);
/// Pause between two searches for members. A search ends at once if their names do not resolve.
const PROBE_INTERVAL: Nanos = Nanos::from_millis(250);
/// How long a running standby may take to end.
const STOP_TIMEOUT: Nanos = Nanos::from_secs(60);
/// Time to wait after a standby has unlocked its directories. At that point the standby still has
/// to close its sockets and remove files.
const CLOSE_GRACE_PERIOD: Nanos = Nanos::from_millis(500);
const POLL_INTERVAL: Nanos = Nanos::from_millis(20);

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

/// A promotion or a replacement that the node completes once it runs.
pub(crate) struct Change {
    directory: PathBuf,
    /// The member whose place the node takes; `None` for a promotion.
    replaced: Option<MemberId>,
    /// Keeps a second command out.
    _lock: Option<Box<dyn FileLock>>,
}

impl Change {
    /// Call this after the node has ended.
    pub(crate) fn check_is_done(&self) -> Result<(), String> {
        let Self { directory, replaced, .. } = self;
        let (name, is_done) = match *replaced {
            Some(id) => {
                let has_replaced = |ports| cluster::has_replaced(&ports, directory, id);
                ("replacement", os::ports(None).and_then(has_replaced))
            }
            None => {
                let is_member = || has_node_state(directory);
                let old_members = read_members(&OsFiles, directory);
                ("promotion", old_members.and_then(|old| Ok(old.is_empty() && is_member()?)))
            }
        };
        match is_done {
            Ok(true) => Ok(()),
            Ok(false) => {
                os::signal::note_unfinished();
                Err(format!("ended before the {name} was complete: repeat the command"))
            }
            Err(error) => Err(format!("{}: {error}", directory.display())),
        }
    }
}

/// Checks that the node may start as a member. Before a promotion or a replacement, checks that it
/// can succeed, and then ends the standby; this blocks for a few seconds. Before an ordinary start,
/// checks that the node would not begin a second cluster from a copy by mistake.
///
/// # Errors
/// An I/O error, the reason why the start is refused, or that `stop` was set.
pub(crate) fn prepare(
    config: &Config,
    promotion: Promotion,
    stop: &AtomicBool,
    report: impl Fn(&str),
) -> io::Result<Option<Change>> {
    let member = &config.cluster.member;
    let directory = member.directory.as_path();
    check_restore_is_complete(&OsFiles, directory)?;
    // A file in the directory lists the members of the cluster whose log the standby copies. The
    // consensus module removes this file once the node is a member. So the file still exists after
    // a replacement that was refused or interrupted.
    let old_members = read_members(&OsFiles, directory)?;
    let replaces = promotion == Promotion::Off;
    if replaces && !member.replace {
        return check_ordinary_start(config, &old_members).map(|()| None);
    }
    let settings = config.cluster.check().map_err(io::Error::other)?;
    let replaced = replaces.then_some(settings.own.id);
    let change = |lock| Change { directory: directory.to_path_buf(), replaced, _lock: lock };
    let is_member = has_node_state(directory)?;
    if old_members.is_empty() && (is_member || replaces && !is_locked(directory)?) {
        // There is neither a standby nor a copy, or the directory was promoted before.
        return Ok(replaces.then(|| change(None)));
    }
    // Checked before the lock is taken, which would create a file in a wrong directory.
    let contents = if replaces { None } else { Some(check_copy(config, &settings)?) };
    let lock = lock_with_retries(&OsFiles, &directory.join(CHANGE_LOCK_FILE_NAME))?;
    if lock.is_none() || is_member && is_locked(directory)? {
        let directory = directory.display();
        return refuse(format!("another --promote or --replace is running in {directory}"));
    }
    let checked = match promotion {
        Promotion::Off => Probe::run(config, |probe| {
            let running = await_members(probe, &settings, old_members, (stop, &report))?;
            check_same_log(probe, directory, (&settings.own, &running), stop)
        }),
        Promotion::Checked => check_old_cluster_is_lost(config, &settings, old_members, stop),
        Promotion::Forced => Ok(()),
    };
    if is_set(stop) {
        os::signal::note_unfinished();
        return refuse("interrupted: nothing was changed".to_string());
    }
    checked?;
    let was_running = stop_standby(config, stop)?;
    if let Some(contents) = contents {
        // The standby may have copied more until it ended.
        let contents = if was_running { check_copy(config, &settings)? } else { contents };
        complete_terms(&contents, directory)?;
        let end = contents.end;
        // Without the old cluster there is no better copy, so lacking events are no obstacle.
        let files: Arc<dyn Files> = Arc::new(OsFiles);
        match contents.with_feed(&files, &Directories::of_node(config)) {
            Ok(contents) => contents.feed.damage.iter().for_each(|text| report(text)),
            Err(error) => report(&format!("cannot check the feed: {error}")),
        }
        report(&format!(
            "promoting {} to the only member of a new cluster. Messages that the old cluster \
             committed after {end} are lost, even if clients got answers. Do not start the old \
             members with their directories again",
            directory.display(),
        ));
    }
    Ok(Some(change(lock)))
}

fn refuse<T>(text: String) -> io::Result<T> {
    Err(io::Error::other(text))
}

fn is_set(stop: &AtomicBool) -> bool {
    // Acquire: pairs with the store of the thread or signal handler that sets `stop`.
    stop.load(Ordering::Acquire)
}

fn has_node_state(directory: &Path) -> io::Result<bool> {
    Ok(OsFiles.entry(&directory.join(NODE_STATE_FILE))?.is_some())
}

fn name_of(member: &ClusterMember) -> String {
    format!("member {} at {}", member.id.0, member.consensus)
}

fn check_ordinary_start(config: &Config, old_members: &[ClusterMember]) -> io::Result<()> {
    let member = &config.cluster.member;
    let is_only_member = members::parse(&member.members).is_ok_and(|all| all.len() == 1);
    // A restore brings a cluster back with its old list of members, and the user has asked for it.
    let is_restored = OsFiles.entry(&member.directory.join(RESTORED_FILE_NAME))?.is_some();
    if is_only_member && old_members.len() > usize::from(is_restored) {
        return refuse(format!(
            "{} is the copy of another cluster: give --promote to begin a new cluster with it, or \
             run it as a standby (coracle standby, or --standby)",
            member.directory.display()
        ));
    }
    Ok(())
}

/// Checks that a cluster of one member can start from the directory.
fn check_copy(config: &Config, settings: &Settings) -> io::Result<Contents> {
    if settings.members.len() > 1 || config.cluster.member.replace {
        return Err(io::Error::other(
            "--promote begins a new cluster: list only this machine as its member, and add others \
             later. To take the place of one lost member, give only --replace",
        ));
    }
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    let scope = Scope::Start { service_count: settings.consensus.service_count };
    let contents = backup::examine(&files, &Directories::of_node(config), scope)
        .or_else(|error| refuse(format!("cannot promote: {error}")))?;
    match &contents.log_damage {
        None => Ok(contents),
        Some(damage) => refuse(format!(
            "cannot promote: {damage}. `coracle backup restore --position {}` makes a directory \
             with the log before that",
            contents.end.position
        )),
    }
}

/// Records the terms that the standby has copied but not recorded.
fn complete_terms(contents: &Contents, directory: &Path) -> io::Result<()> {
    if !contents.lacks_terms() {
        return Ok(());
    }
    match lock_with_retries(&OsFiles, &directory.join(LOCK_FILE_NAME))? {
        Some(_lock) => contents.record_terms(directory)?.settle(),
        None => refuse(format!("the standby in {} was started again", directory.display())),
    }
}

fn check_old_cluster_is_lost(
    config: &Config,
    settings: &Settings,
    mut old_members: Vec<ClusterMember>,
    stop: &AtomicBool,
) -> io::Result<()> {
    let advice = "If both clusters run, their logs diverge. To promote anyway, add --force";
    if old_members.is_empty() {
        let text = "the members of the old cluster are unknown, and may still run";
        return refuse(format!("{text}. {advice}"));
    }
    old_members.retain(|it| it.consensus != settings.own.consensus);
    Probe::run(config, |probe| {
        let running = probe.find_reachable(&old_members, |found| !found.is_empty() || is_set(stop));
        running.first().map_or(Ok(()), |member| {
            refuse(format!("the old cluster still answers: {}. {advice}", name_of(member)))
        })
    })
}

/// Checks that the old machine of the member is gone, and waits until enough members run to
/// consent. Returns them.
fn await_members(
    probe: &Probe<'_>,
    settings: &Settings,
    mut machines: Vec<ClusterMember>,
    (stop, report): (&AtomicBool, &impl Fn(&str)),
) -> io::Result<Vec<ClusterMember>> {
    let (own, count) = (&settings.own, settings.members.len());
    machines.retain(|it| it.id == own.id && it.consensus != own.consensus);
    machines.extend(settings.members.iter().filter(|it| it.id != own.id).cloned());
    let is_decided =
        |found: &[&ClusterMember]| is_set(stop) || found.iter().any(|it| it.id == own.id);
    let needed = (count / 2 + 1).min(count.saturating_sub(1));
    let (deadline, mut reported) = (os::clock::now().mono + MEMBERS_TIMEOUT, String::new());
    loop {
        let running = probe.find_reachable(&machines, is_decided);
        if let Some(old) = running.iter().find(|it| it.id == own.id) {
            let old = name_of(old);
            return refuse(format!(
                "{old} still answers: check the member id, or stop that machine first"
            ));
        }
        if running.len() >= needed {
            return Ok(running.into_iter().cloned().collect());
        }
        let silent = machines.iter().filter(|it| it.id != own.id && !running.contains(it));
        let obstacle = format!(
            "replace member {}: {needed} members must consent, and there is no answer from {}. \
             The copy is unchanged, and a standby keeps running",
            own.id.0,
            silent.map(name_of).collect::<Vec<_>>().join(", ")
        );
        if is_set(stop) || os::clock::now().mono >= deadline {
            return refuse(format!("cannot {obstacle}"));
        }
        if obstacle != reported {
            report(&format!("waiting to {obstacle}"));
            reported = obstacle;
        }
        os::thread::sleep(PROBE_INTERVAL);
    }
}

/// Checks that the copy in `directory` is one of the log of the running members.
fn check_same_log(
    probe: &Probe<'_>,
    directory: &Path,
    (own, running): (&ClusterMember, &[ClusterMember]),
    stop: &AtomicBool,
) -> io::Result<()> {
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    let Some(copied) = cluster::identity::read(&files, directory)? else { return Ok(()) };
    let cluster = probe.find_identity((own, running), || is_set(stop));
    cluster.filter(|it| it.id != copied.id).map_or(Ok(()), |cluster| {
        refuse(format!(
            "cannot replace member {}: the cluster has {cluster}, but the copy in {} has \
             {copied}. The copy is unchanged. Use an empty directory \
             (docs/operating/log-identity.md)",
            own.id.0,
            directory.display()
        ))
    })
}

/// Asks a running standby to end, and waits until it has done so. Returns whether one was running.
fn stop_standby(config: &Config, stop: &AtomicBool) -> io::Result<bool> {
    let directory = &config.cluster.member.directory;
    if !is_locked(directory)? {
        return Ok(false);
    }
    let request = directory.join(STOP_FILE_NAME);
    if OsFiles.entry(&request)?.is_none() {
        OsFiles.create(&request)?;
    }
    let deadline = os::clock::now().mono + STOP_TIMEOUT;
    for path in [directory, &config.archive.storage.directory, &config.driver.directory.path] {
        while is_locked(path)? && os::clock::now().mono < deadline && !is_set(stop) {
            os::thread::sleep(POLL_INTERVAL);
        }
    }
    // A standby that starts meanwhile removes the request itself.
    if OsFiles.entry(&request)?.is_some() {
        OsFiles.remove(&request)?;
    }
    os::thread::sleep(CLOSE_GRACE_PERIOD);
    let (is_running, directory) = (is_locked(directory)?, directory.display());
    let is_interrupted = is_set(stop);
    if is_interrupted {
        os::signal::note_unfinished();
    }
    match (is_interrupted, is_running) {
        (false, false) => Ok(true),
        (false, true) => {
            refuse(format!("the standby in {directory} did not stop when asked: stop its process"))
        }
        (true, true) => refuse("interrupted: nothing was changed".to_string()),
        (true, false) => refuse(format!(
            "interrupted after the standby has ended. {directory} is unchanged: repeat the \
             command, or start the standby again"
        )),
    }
}

fn is_locked(directory: &Path) -> io::Result<bool> {
    let path = directory.join(LOCK_FILE_NAME);
    match OsFiles.entry(&path)?.map(|_| OsFiles.lock(&path)) {
        Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
        lock => Ok(matches!(lock, Some(Ok(None)))),
    }
}
