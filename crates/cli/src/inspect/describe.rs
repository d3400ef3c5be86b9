//! `coracle describe`: prints the state of a member, an archive or a driver, from its files and
//! counters.

mod backup;
mod feed;
mod remote;
mod sizes;
mod snapshot_join;

use std::fmt::{self, Write as _};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use cluster::present_members;
use cluster::recording_log::FILE_NAME;
use connection::directory::DriverDirectory;
use consensus::MemberId;
pub(crate) use host::monitor::errors_in_mark_file as errors_in;
use host::monitor::{Condition, ConsensusStatus, MarkFile, Observer, Place, Status};
use memory::error_log::ErrorRecord;
use os::files::OsFiles;
use os::read_only;
use runtime::files::Files as _;
use runtime::utc::utc;
use runtime::{Nanos, Now};
use wire::bytes::Reader;
use wire::cluster::recording_log::{ENTRY_ALIGNMENT, Entry, EntryKind};

use crate::Failure;
use crate::control::remote::RemoteFlags;
use crate::inspect::log_end;
use crate::inspect::member::{Member, MemberSelector};
use crate::inspect::place::check_member;
use crate::repair::recordings::ReadOnlyFiles;
use crate::terminal::output;

/// How often `--wait` checks whether the member, archive or driver is ready.
const WAIT_INTERVAL: Nanos = Nanos::from_millis(50);

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    member: MemberSelector,
    #[command(flatten)]
    remote: RemoteFlags,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// Exit with 1 if PLACE is not ready. Without this flag, the exit code is 1 for a member that
    /// is stopped or in an election. With this flag, it is also 1 for a member that is stalled
    /// or lacks events, for a cluster that is suspended or commits nothing, for a standalone driver
    /// or archive that is not running, and for a backup that is stopped or whose copy is more than
    /// 10 s old.
    #[arg(long)]
    check: bool,
    /// Like --check, but first wait up to SECONDS for the check to pass.
    #[arg(long, value_name = "SECONDS")]
    wait: Option<u32>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let MemberSelector { path, cluster_id } = &arguments.member;
    if let Some(cluster) = arguments.remote.connect(path)? {
        return remote::run(arguments, cluster);
    }
    let mut observer = Observer::at_path(path, *cluster_id);
    let deadline = os::clock::now().mono + Nanos::from_secs(arguments.wait.unwrap_or(0).into());
    let mut status = observer.status(os::clock::now());
    while !status.is_ready && os::clock::now().mono < deadline {
        os::thread::sleep(WAIT_INTERVAL);
        status = observer.status(os::clock::now());
    }
    let text = match Place::find(path) {
        Ok(_) if arguments.json => serde_json::to_string(&status)? + "\n",
        Ok(place) if status.backup.is_some() => backup::description(&place, &status)?,
        Ok(Place { cluster_directory: None, archive_directory: Some(_), .. }) => {
            archive_description(&status)
        }
        Err(error) if arguments.json || error.kind() == ErrorKind::NotFound => {
            return Err(error.into());
        }
        // A member can be described even if its archive's directory cannot be read.
        _ => description(&arguments.member.find()?, os::clock::now())?,
    };
    let printed = output::print(format_args!("{text}"));
    // A failed check takes precedence over a failure to print, such as a pipe that `head` has
    // closed.
    match &status.problem {
        Some(problem) if arguments.check || arguments.wait.is_some() => {
            Err(format!("not ready: {}", output::printable(problem)).into())
        }
        _ => check_member(&status).and(printed),
    }
}

fn archive_description(status: &Status) -> String {
    let state = |is_running| if is_running { "running" } else { "not running" };
    let (driver, archive) = (&status.driver, status.archive.clone().unwrap_or_default());
    let mut text = format!(
        "archive    {}: {}\ndriver     {}: {}\n",
        archive.directory.unwrap_or_default(),
        state(archive.is_running),
        driver.directory,
        state(driver.is_running),
    );
    if archive.is_running {
        text += &format!(
            "active     {} recordings, {} replays\nso far     {} bytes written, {} errors\n",
            archive.recording_count,
            archive.replay_count,
            archive.written_bytes,
            archive.error_count
        );
    }
    text
}

pub(crate) fn description(member: &Member, now: Now) -> Result<String, Failure> {
    let mut text = String::new();
    if let Some(mark) = &member.mark {
        text += &process_state(mark, member.cluster_id, now);
    }
    if let Some(directory) = &member.cluster_directory {
        text += &format!("cluster    {}\n", directory.display());
    }
    text += &format!("driver     {}", member.aeron_directory.display());
    let status = member.status(now);
    match (status.consensus(), DriverDirectory::open(&member.aeron_directory)) {
        (Some(consensus), _) => {
            text += &(counters(consensus) + &format(consensus) + &clock(consensus));
            text.extend(consensus.damage().map(|damage| format!("damage     {damage}\n")));
            text.extend(consensus.join.as_ref().map(snapshot_join::describe));
            text += &(leadership(consensus) + &health(&status) + &encryption(&status));
        }
        _ if status.driver.is_running => text += ": running, without a consensus module\n",
        // A node removes the directory of its driver when it ends.
        (_, Err(error)) if member.aeron_directory.try_exists().unwrap_or(true) => {
            text += &format!(": {error}\n");
        }
        _ => text += ": not running\n",
    }
    if let Some((settings, directory)) =
        member.settings.as_ref().zip(member.cluster_directory.as_ref())
    {
        text += "members\n";
        let (files, own) = (Arc::new(ReadOnlyFiles) as _, MemberId(settings.member_id));
        for peer in present_members(&files, directory, own, &settings.members()?)? {
            let line = format!(
                "  {}: ingress {}, consensus {}, log {}, catchup {}, archive {}\n",
                peer.id.0, peer.ingress, peer.consensus, peer.log, peer.catchup, peer.archive
            );
            text += &line;
        }
    }
    if let Some(directory) = &member.cluster_directory {
        // The end of the log is printed only for a member that does not run. While a member runs,
        // its log grows, and its counters show the commit position.
        if member.is_stopped(now) {
            text += &log_end::describe(member);
        }
        text += &identity(directory);
        text += &recording_log(directory)?;
        text += &errors(member)?;
    }
    Ok(text)
}

fn format(consensus: &ConsensusStatus) -> String {
    let Some(format) = consensus.format else { return String::new() };
    let remark = match consensus.holds_output {
        true => ", and answers wait for fingerprints: builds differ, or a handler has failed",
        false => "",
    };
    let (wait, seconds) = (consensus.activation_wait, consensus.activation_delay_s);
    let awaited = cluster::fingerprints::awaited_text(wait, seconds);
    let awaited = awaited.map(|it| format!("activation {it}\n")).unwrap_or_default();
    format!("format     {format}{remark}\n{awaited}")
}

fn clock(consensus: &ConsensusStatus) -> String {
    let fault = cluster::clocks::ClockFault::from_code(consensus.clock_fault);
    let seconds = consensus.clock_error_ms.unsigned_abs().saturating_add(500) / 1000;
    let direction = if consensus.clock_error_ms < 0 { "behind" } else { "ahead" };
    fault.map(|it| format!("clock      {seconds} s {direction}: {it}\n")).unwrap_or_default()
}

fn encryption(status: &Status) -> String {
    let Some(it) = &status.driver.encryption else { return String::new() };
    let mode = match it.is_required {
        true => "required".to_string(),
        false => format!("accepted, {} unprotected datagrams", it.unprotected_datagram_count),
    };
    match it.key.as_ref().zip(it.key_validity_s) {
        None => format!("encryption {mode}, with a secret\n"),
        Some((key, ..=0)) => format!("encryption {mode}, key {key} has expired\n"),
        Some((key, seconds)) => {
            format!("encryption {mode}, key {key} for {} more days\n", seconds / 86_400)
        }
    }
}

fn identity(directory: &Path) -> String {
    let files: Arc<dyn runtime::files::Files> = Arc::new(ReadOnlyFiles);
    match cluster::identity::read(&files, directory) {
        Ok(Some(identity)) => format!("identity   {identity}\n"),
        Ok(None) => "identity   none yet\n".to_string(),
        Err(error) => format!("identity   unknown: {error}\n"),
    }
}

/// Lists the errors that the consensus module and the services have recorded in their mark files.
fn errors(member: &Member) -> Result<String, Failure> {
    let mut text = String::new();
    visit_errors(member, &mut |name, error| {
        let (last, count) = (utc(error.last_seen_ms), error.count);
        text += &format!("{name}: {count} times, last {last}: {}\n", error.text);
    })?;
    Ok(text)
}

/// Texts of the errors that the consensus module and the services have recorded since `since_ms`
/// (in milliseconds since 1970).
pub(crate) fn errors_since(member: &Member, since_ms: i64) -> Result<Vec<String>, Failure> {
    let mut texts = Vec::new();
    visit_errors(member, &mut |_, error| {
        if error.last_seen_ms >= since_ms {
            texts.push(error.text.clone());
        }
    })?;
    Ok(texts)
}

/// Calls `visit` with the name of each mark file of the member and each error in it.
pub(crate) fn visit_errors(
    member: &Member,
    visit: &mut dyn FnMut(&str, &ErrorRecord),
) -> Result<(), Failure> {
    for path in member.mark_files()? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        errors_in(&path)?.iter().for_each(|error| visit(&name, error));
    }
    Ok(())
}

fn process_state(mark: &MarkFile, cluster_id: i32, now: Now) -> String {
    let MarkFile { member_id, process_id, activity_ms, start_ms, .. } = mark;
    let activity = activity(*activity_ms, now);
    let start = utc(*start_ms);
    let member = format!("member {member_id} of cluster {cluster_id}");
    // A starting member first writes -1 as its process id. It writes the real id once the new mark
    // file is complete.
    if *process_id == -1 {
        return format!("{member}: the last start failed or is not complete\n");
    }
    format!("{member}: process {process_id}, started {start}, {activity}\n")
}

fn activity(activity_ms: i64, now: Now) -> String {
    match activity_ms {
        // The member writes -1 when it ends, also after a failure, but not if it is killed.
        -1 => "ended".to_string(),
        _ => format!("last heartbeat {} ms ago", now.epoch_millis() - activity_ms),
    }
}

fn counters(consensus: &ConsensusStatus) -> String {
    format!(
        ": running\n\
         role       {}, module {}, election {}, toggle {}\n\
         term       {}, commit position {}\n\
         so far     {} elections, {} snapshots, {} errors, {} clients timed out\n",
        consensus.role,
        consensus.module_state,
        consensus.election_state,
        consensus.control_toggle,
        consensus.leadership_term_id,
        consensus.commit_position,
        consensus.election_count,
        consensus.snapshot_count,
        consensus
            .services
            .iter()
            .map(|it| it.error_count)
            .fold(consensus.error_count, i64::saturating_add),
        consensus.timed_out_client_count,
    )
}

/// Names the leader. If this member leads, also lists what the followers have reported. The text
/// avoids the words "leader" and "follower", because scripts search the output for them to find the
/// role.
fn leadership(consensus: &ConsensusStatus) -> String {
    let mut text = match consensus.leader_member_id {
        Some(id) if consensus.is_leader => format!("led by     member {id} (this member)\n"),
        Some(id) => format!("led by     member {id}\n"),
        None if consensus.is_leader => "led by     this member\n".to_string(),
        None => "led by     no known member\n".to_string(),
    };
    for follower in &consensus.followers {
        let (id, position) = (follower.member_id, follower.log_position);
        text += &format!("           member {id} has last reported log position {position}\n");
    }
    text
}

/// The state of the cluster and of each member, and the stalls. Empty for a member of Aeron.
fn health(status: &Status) -> String {
    let Some(progress) = status.consensus().and_then(|it| it.progress.as_ref()) else {
        return String::new();
    };
    let lack = if progress.is_unlisted { "this node is no member" } else { "not reported" };
    let summary = status.summary.as_ref().map_or(lack, |summary| &summary.text);
    let mut text = format!("health     {summary}\n");
    for peer in &progress.members {
        let host = peer.host.as_ref().map(|host| format!(" at {}", output::printable(host)));
        let is_stalled = status.stalls.iter().any(|it| it.member_id == Some(peer.member_id));
        let condition = if is_stalled { Condition::Stalled } else { peer.condition }.name();
        text += &format!(
            "           member {}{}: {condition}\n",
            peer.member_id,
            host.unwrap_or_default()
        );
    }
    for stall in status.stalls.iter().filter(|stall| !summary.contains(&stall.text)) {
        text += &format!("stall      {}\n", stall.text);
    }
    text + &feed::describe(status) + &sizes::describe(status)
}

/// Lists all entries of `recording.log`, also invalid ones. Does not create or repair the file.
fn recording_log(directory: &Path) -> Result<String, Failure> {
    let path = directory.join(FILE_NAME);
    if OsFiles.entry(&path)?.is_none() {
        return Ok(format!("there is no {FILE_NAME}\n"));
    }
    let bytes = read_only::read(&path, u64::MAX)?;
    Ok(entries(&bytes))
}

fn entries(bytes: &[u8]) -> String {
    let mut text = format!("{FILE_NAME}\n");
    let mut slots: Vec<_> = slots(bytes).collect();
    // New snapshots take the places of removed ones, so the file is not in the order of the log.
    slots.sort_by_key(|slot| match slot {
        Slot::Entry(it) if it.kind == EntryKind::Term => (it.leadership_term_id, -1, 0),
        Slot::Entry(it) => (it.leadership_term_id, it.log_position, -it.service_id.max(-1)),
        Slot::Removed | Slot::Torn | Slot::Corrupt(_) => (i64::MAX, 0, 0),
    });
    for slot in slots {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  {slot}");
    }
    text
}

/// What `recording.log` holds at the offset of one entry.
#[derive(Debug)]
pub(crate) enum Slot<'a> {
    Entry(Entry<'a>),
    Removed,
    /// A torn write has left zeros. Nothing follows.
    Torn,
    /// The entry cannot be read. Nothing follows.
    Corrupt(String),
}

/// All slots of a `recording.log`, in file order.
pub(crate) fn slots(bytes: &[u8]) -> impl Iterator<Item = Slot<'_>> {
    let mut reader = Reader::new(bytes);
    let mut is_finished = false;
    std::iter::from_fn(move || {
        if is_finished || reader.rest().is_empty() {
            return None;
        }
        let head = &reader.rest()[..reader.rest().len().min(ENTRY_ALIGNMENT)];
        // A complete entry is not all zeros, because it has a time stamp.
        if head.iter().all(|&byte| byte == 0) {
            is_finished = true;
            return Some(Slot::Torn);
        }
        Some(match Entry::read(&mut reader) {
            Ok(Some(entry)) => Slot::Entry(entry),
            Ok(None) => Slot::Removed,
            Err(error) => {
                is_finished = true;
                Slot::Corrupt(error.to_string())
            }
        })
    })
}

impl fmt::Display for Slot<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Entry(entry) => f.write_str(&entry_text(entry)),
            Self::Removed => f.write_str("removed"),
            Self::Torn => f.write_str("torn from here on"),
            Self::Corrupt(error) => write!(f, "corrupt from here on: {error}"),
        }
    }
}

fn entry_text(entry: &Entry<'_>) -> String {
    let Entry { recording_id, leadership_term_id: term, log_position: position, .. } = entry;
    let content = match entry.kind {
        EntryKind::Term => {
            let end = if *position == -1 { "open".into() } else { format!("to {position}") };
            format!("term {term} from {}, {end}", entry.term_base_log_position)
        }
        EntryKind::Snapshot => {
            let owner = snapshot_owner(entry.service_id);
            format!("snapshot of {owner} at {position} in term {term}")
        }
        EntryKind::StandbySnapshot { archive_endpoint } => {
            let endpoint = output::printable(&String::from_utf8_lossy(archive_endpoint));
            let owner = snapshot_owner(entry.service_id);
            format!("snapshot of {owner} at {position} in term {term}, in the archive {endpoint}")
        }
        EntryKind::Unknown(kind) => format!("entry of unknown type {kind}"),
    };
    let invalid = if entry.is_valid { "" } else { ", invalid" };
    format!("{content}, recording {recording_id}, time {}{invalid}", entry.timestamp)
}

/// Names the writer of a snapshot: a service, or the consensus module (service id -1).
fn snapshot_owner(service_id: i32) -> String {
    if service_id == -1 { "the module".to_string() } else { format!("service {service_id}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: EntryKind<'_>) -> Entry<'_> {
        Entry {
            recording_id: 4,
            leadership_term_id: 2,
            term_base_log_position: 64,
            log_position: -1,
            timestamp: 9,
            service_id: -1,
            kind,
            is_valid: true,
        }
    }

    #[test]
    fn a_member_that_closed_its_mark_file_is_shown_as_ended() {
        assert_eq!(activity(-1, os::clock::now()), "ended");
    }

    #[test]
    fn entries_are_printed_as_they_are_in_the_file() {
        let snapshot = Entry { log_position: 640, is_valid: false, ..entry(EntryKind::Snapshot) };
        let texts = [entry(EntryKind::Term), snapshot].map(|entry| entry_text(&entry));
        assert_eq!(
            texts,
            [
                "term 2 from 64, open, recording 4, time 9",
                "snapshot of the module at 640 in term 2, recording 4, time 9, invalid",
            ]
        );
        assert_eq!(entries(&[0; 128]), "recording.log\n  torn from here on\n");
        assert!(entries(&[1; 20]).contains("corrupt from here on"));
    }
}
