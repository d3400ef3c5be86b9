//! `coracle keep-log`: recovers a cluster from one member's log after a majority was lost for good.
//! docs/repair.md, "Keep the log of one member", describes the procedure.

use std::path::Path;
use std::sync::Arc;

use coracle::cluster::directory::LOCK_FILE_NAME;
use coracle::cluster::loss::LossFile;
use coracle::cluster::membership::{MembershipFile, keep_log};
use coracle::consensus::{KnownMemberships, LeadershipTermId, MemberId};
use coracle::os::files::OsFiles;
use coracle::runtime::files::Files;

use crate::member::MemberSelector;
use crate::{Failure, log_end, output};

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
    output::report(format_args!(
        "{}",
        describe_possible_loss(directory, mark.member_id, &stored.known)
    ));
    if !arguments.accept_loss {
        return Err("nothing was changed: repeat the command with --accept-loss".into());
    }
    keep_only_this_member(&files, directory, MemberId(mark.member_id))?;
    output::report(format_args!(
        "done: start this member with its directory. Start all others with empty directories."
    ));
    Ok(())
}

/// Changes the stored membership so that it contains only this member. If the member has lost a
/// part of its log, also removes the record of that loss. Otherwise the member would wait for a
/// leader that has the lost part.
fn keep_only_this_member(
    files: &Arc<dyn Files>,
    directory: &Path,
    member: MemberId,
) -> Result<(), Failure> {
    let has_loss = has_lost_log_tail(files, directory)?;
    keep_log(files, directory, member)?;
    // The record of the loss is removed last, because it keeps the member from voting. If the
    // record were removed first and this command then failed, the member could vote in its old
    // membership. Its vote could help to elect a leader that lacks committed messages.
    if has_loss {
        files.remove(LossFile::new(files, directory).path())?;
        files.sync_directory(directory)?;
    }
    Ok(())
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
/// memberships that may be in force, as far as this member knows.
fn describe_possible_loss(directory: &Path, own_id: i32, known: &KnownMemberships) -> String {
    let members = known.settled.iter().chain(&known.proposed).flat_map(|it| &it.seats);
    let mut others: Vec<i32> = members.map(|it| it.member.0).filter(|&id| id != own_id).collect();
    others.sort_unstable();
    others.dedup();
    let others: Vec<String> = others.iter().map(ToString::to_string).collect();
    let directory = directory.display();
    if others.is_empty() {
        return format!("member {own_id} ({directory}) forms a quorum alone: nothing will be lost");
    }
    format!(
        "The cluster will continue with the log of member {own_id} ({directory}).\n\
         Messages that only members {} have will be lost, even if they were committed and\n\
         clients got answers. Do not start those members with their old directories again.",
        others.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use coracle::cluster::membership::MembershipRecord;
    use coracle::consensus::{Incarnation, Loss};
    use coracle::wire::position::Position;

    use super::*;

    #[test]
    fn the_record_of_a_loss_is_removed_once_the_log_is_truncated() {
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
        assert!(keep_only_this_member(&files, &directory, member).is_err());
        let stored = || MembershipFile::new(&files, &directory).read().unwrap().unwrap().known;
        assert_eq!(stored(), KnownMemberships::default());
        loss_file.store(&Loss { cut: None, term, acknowledged }).unwrap();
        keep_only_this_member(&files, &directory, member).unwrap();
        assert_eq!(stored(), KnownMemberships::alone(member, incarnation));
        assert_eq!(loss_file.read(term).unwrap(), None);
        std::fs::remove_dir_all(&directory).unwrap();
    }
}
