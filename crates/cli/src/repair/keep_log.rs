//! `coracle keep-log`: recovers a cluster from one member's log after a majority was lost for good.
//! docs/operating/repair.md, "Keep the log of one member", describes the procedure.

use std::path::Path;
use std::sync::Arc;

use cluster::directory::LOCK_FILE_NAME;
use cluster::identity;
use cluster::loss::LossFile;
use cluster::membership::MembershipFile;
use consensus::{KnownMemberships, LeadershipTermId, LogIdentity, Loss, MemberId};
use os::files::OsFiles;
use runtime::files::Files;
use wire::position::Position;

use crate::Failure;
use crate::copy::{self, Directories, NeededHole};
use crate::inspect::log_end;
use crate::inspect::member::MemberSelector;
use crate::terminal::output;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    member: MemberSelector,
    /// Make the change. Without this flag, only print what may be lost.
    #[arg(long)]
    accept_loss: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), Failure> {
    let member = arguments.member.find()?;
    let (Some(directory), Some(mark)) = (&member.cluster_directory, &member.mark) else {
        return Err("this is the directory of a driver: give the node's directory".into());
    };
    let files: Arc<dyn Files> = Arc::new(OsFiles);
    let Some(_lock) = files.lock(&directory.join(LOCK_FILE_NAME))? else {
        return Err(format!("member {} is running: stop it first", mark.member_id).into());
    };
    let stored = MembershipFile::new(&files, directory).read()?;
    let stored = stored.ok_or("membership.dat is missing or corrupt: start the member once")?;
    let has_loss = has_lost_log_tail(&files, directory)?;
    output::report(format_args!("{}", log_end::describe(&member).trim_end()));
    if has_loss {
        output::report(format_args!(
            "A part of this log was corrupt and is lost. Another member may have that part: keep\n\
             the log with the newest term, and for equal terms the one that ends last."
        ));
    }
    let archive =
        member.archive_directory.as_deref().ok_or("the archive's directory is unknown")?;
    let own = Directories::new(directory.clone(), archive.to_path_buf());
    let has_log = !matches!(log_end::read(directory, archive), Ok(None));
    let hole = if has_log { copy::needed_hole(&own)? } else { None };
    if let Some(hole) = &hole {
        output::report(format_args!("{}", describe_hole(hole)?));
    }
    match describe_possible_loss(directory, mark.member_id, &stored.known) {
        Some(text) => output::report(format_args!("{text}")),
        None if hole.is_some() => {}
        None => output::report(format_args!(
            "member {} ({}) forms a quorum alone: nothing will be lost",
            mark.member_id,
            directory.display()
        )),
    }
    if !arguments.accept_loss {
        return Err("nothing was changed: repeat the command with --accept-loss".into());
    }
    if let Some(hole) = &hole {
        cut_at(hole, &own, &files)?;
    }
    let kept = keep_only_this_member(&files, (directory, archive), MemberId(mark.member_id))?;
    if let Some(identity) = kept {
        output::report(format_args!("identity   {identity}"));
    }
    output::report(format_args!(
        "done: start this member with its directory. Start all others with empty directories."
    ));
    Ok(())
}

/// Describes what a cut at the hole loses. Fails if the member could not start after one.
fn describe_hole(hole: &NeededHole) -> Result<String, Failure> {
    let (from, to, end) = (hole.range.start, hole.range.end, hole.log_end);
    let advice = "Take that part from a backup first, which loses nothing: `coracle backup repair \
                  BACKUP DIRECTORY`. If another member has it, start both instead";
    if !hole.has_start || from == 0 {
        let cause = "no snapshot is intact, so a cut would leave nothing to start from";
        return Err(format!("the log has a hole from {from} to {to}, and {cause}. {advice}").into());
    }
    Ok(format!(
        "This log has a hole from {from} to {to}, which no snapshot covers. It will be cut there:\n\
         all messages from position {from} to {end} ({} bytes) will be lost, even if clients got \
         answers.\n{advice}.",
        end - from
    ))
}

/// Stores the loss first. After a crash the member then does not go on with the shorter log under
/// the old identity, and a second run gives it a new one.
fn cut_at(hole: &NeededHole, own: &Directories, files: &Arc<dyn Files>) -> Result<(), Failure> {
    identity::check_archive(files, &own.cluster, &own.archive)?;
    let (terms, _) = log_end::read(&own.cluster, &own.archive)?.unwrap_or_default();
    let term = LeadershipTermId(terms.iter().map(|(term, _)| *term).max().unwrap_or(0));
    let loss = Loss { cut: None, term, acknowledged: Position(hole.log_end) };
    LossFile::new(files, &own.cluster).store(&loss)?;
    hole.cut(own)?;
    output::report(format_args!("the log now ends at {}", hole.range.start));
    Ok(())
}

/// Checks that the member can continue with its log, and then makes it the only member of a fork of
/// that log. Returns the identity of the log.
fn keep_only_this_member(
    files: &Arc<dyn Files>,
    (directory, archive): (&Path, &Path),
    member: MemberId,
) -> Result<Option<LogIdentity>, Failure> {
    has_lost_log_tail(files, directory)?;
    let (_, end) = log_end::find(directory, archive)?.ok_or(
        "this member has no log, so the cluster would begin empty: run the command on a member \
         that has one. To begin a new cluster, start all members with empty directories",
    )?;
    identity::check_archive(files, directory, archive)?;
    let random = os::ports(None)?.seed;
    Ok(identity::keep_log(files, directory, member, Position(end), random)?)
}

/// Whether the member has lost a part of its log.
///
/// # Errors
/// An I/O error, or the log is not truncated at the lost part yet. Until the log is truncated, its
/// end cannot be compared with the ends of other members' logs.
fn has_lost_log_tail(files: &Arc<dyn Files>, directory: &Path) -> Result<bool, Failure> {
    // If the file is corrupt, `read` returns its argument as the leadership term of the loss. Any
    // value will do, because this function does not use the term.
    let loss = LossFile::new(files, directory).read(LeadershipTermId::NONE)?;
    // `cut` is the position at which the log still has to be truncated.
    if loss.is_some_and(|loss| loss.cut.is_some()) {
        let cause = "the log is corrupt and not truncated yet: start and stop the member once, \
                     then repeat the command";
        return Err(cause.into());
    }
    Ok(loss.is_some())
}

/// Describes what the cluster may lose. `own_id` is the member whose log is kept. `known` has the
/// memberships that may be in force, as far as this member knows. `None` if it is alone.
fn describe_possible_loss(
    directory: &Path,
    own_id: i32,
    known: &KnownMemberships,
) -> Option<String> {
    let members = known.settled.iter().chain(&known.proposed).flat_map(|it| &it.seats);
    let mut others: Vec<i32> = members.map(|it| it.member.0).filter(|&id| id != own_id).collect();
    others.sort_unstable();
    others.dedup();
    let others: Vec<String> = others.iter().map(ToString::to_string).collect();
    let directory = directory.display();
    if others.is_empty() {
        return None;
    }
    Some(format!(
        "The cluster will continue with the log of member {own_id} ({directory}).\n\
         Messages that only members {} have will be lost, even if they were committed and\n\
         clients got answers. Do not start those members with their old directories again.",
        others.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use cluster::membership::MembershipRecord;
    use consensus::{Incarnation, Loss};

    use super::*;

    #[test]
    fn nothing_is_changed_if_the_log_is_not_truncated_or_missing() {
        let name = format!("coracle-keep-log-{}", std::process::id());
        let directory = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let files: Arc<dyn Files> = Arc::new(OsFiles);
        let (member, incarnation) = (MemberId(1), Incarnation(5));
        let known = KnownMemberships::default();
        let record = MembershipRecord { incarnation, known };
        MembershipFile::new(&files, &directory).create(&record).unwrap();
        let loss_file = LossFile::new(&files, &directory);
        let (term, acknowledged) = (LeadershipTermId(2), Position(640));
        loss_file.store(&Loss { cut: Some(Position(64)), term, acknowledged }).unwrap();
        let refusal = || {
            keep_only_this_member(&files, (&directory, &directory), member).unwrap_err().to_string()
        };
        assert!(refusal().contains("not truncated yet"));
        loss_file.store(&Loss { cut: None, term, acknowledged }).unwrap();
        assert!(refusal().contains("has no log"));
        assert_eq!(MembershipFile::new(&files, &directory).read().unwrap(), Some(record));
        assert!(loss_file.read(term).unwrap().is_some());
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
