//! The changes of `coracle keep-log`. One write decides: that of the new identity, with the stage
//! `Keeping`. After a crash, a second run or the member's next start makes the other changes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use consensus::{ForkCause, IdentityState, Incarnation, KnownMemberships, LogIdentity, MemberId};
use runtime::files::Files;
use wire::position::Position;

use super::{IdentityFile, Stored};
use crate::files::loss::LossFile;
use crate::files::membership::{MembershipFile, MembershipRecord};

/// Lets `member` continue alone with its log, which ends at `end`, as a fork of the old log. Use
/// this if the disks of a majority are lost. The member must not be running. Blocks.
///
/// Returns the identity of the log. Changes nothing if the member forms a quorum alone and has lost
/// no part of its log, so that a second call does not fork again. `random` becomes the new id.
///
/// # Errors
/// An I/O error, or the directory has no valid `membership.dat`. Either nothing was changed, or a
/// second call or the next start of the member completes the change.
pub fn keep_log(
    files: &Arc<dyn Files>,
    directory: &Path,
    member: MemberId,
    end: Position,
    random: u64,
) -> io::Result<Option<LogIdentity>> {
    super::complete_keep_log(files, directory)?;
    let known = MembershipFile::new(files, directory).read()?.ok_or(io::ErrorKind::NotFound)?.known;
    let mut seats = known.settled.iter().chain(&known.proposed).flat_map(|it| &it.seats);
    let is_alone = known.settled.is_some() && seats.all(|seat| seat.member == member);
    let has_loss = files.entry(LossFile::new(files, directory).path())?.is_some();
    let file = IdentityFile::new(files, directory);
    let parent = file.read()?.and_then(|stored| stored.state.known());
    if is_alone && !has_loss {
        return Ok(parent);
    }
    let fork = LogIdentity::new(random).forked(parent.map(|it| it.id), end, ForkCause::KeepLog);
    file.store(Stored { state: IdentityState::Established(fork), keeping: Some(member.0) })?;
    complete(files, directory, &file, (member, fork))?;
    Ok(Some(fork))
}

/// Makes the changes that follow the new identity. Each of them can be repeated.
pub(super) fn complete(
    files: &Arc<dyn Files>,
    directory: &Path,
    file: &IdentityFile,
    (member, identity): (MemberId, LogIdentity),
) -> io::Result<()> {
    // With a new incarnation, the fork shares no directory with the old memberships. So old
    // directories are recognised even if they have no identity.
    let incarnation = Incarnation((identity.id.0 >> 1).cast_signed().max(Incarnation::FIRST.0 + 1));
    let record =
        MembershipRecord { incarnation, known: KnownMemberships::alone(member, incarnation) };
    MembershipFile::new(files, directory).create(&record)?;
    // Otherwise the member would wait for a leader that has the lost part of the log.
    let loss = LossFile::new(files, directory);
    if files.entry(loss.path())?.is_some() {
        files.remove(loss.path())?;
    }
    files.sync_directory(directory)?;
    file.store(IdentityState::Established(identity).into())
}

#[cfg(test)]
mod tests {
    use consensus::{LeadershipTermId, Loss, Membership};

    use super::*;
    use crate::files::identity::{complete_keep_log, read};
    use crate::testing;

    const MEMBER: MemberId = MemberId(1);
    const END: Position = Position(640);

    /// The directory of one of three members of log 7, which has lost a part of its log.
    fn directory() -> (Arc<dyn Files>, std::path::PathBuf) {
        let (files, directory) = testing::directory();
        let settled = Some(Membership::first(&[0, 1, 2].map(MemberId)));
        let known = KnownMemberships { settled, proposed: Vec::new() };
        let record = MembershipRecord { incarnation: Incarnation::FIRST, known };
        MembershipFile::new(&files, &directory).create(&record).unwrap();
        let loss = Loss { cut: None, term: LeadershipTermId(2), acknowledged: Position(960) };
        LossFile::new(&files, &directory).store(&loss).unwrap();
        let state = IdentityState::Established(LogIdentity::new(7));
        IdentityFile::new(&files, &directory).store(state.into()).unwrap();
        (files, directory)
    }

    fn fork() -> LogIdentity {
        LogIdentity::new(80).forked(Some(LogIdentity::new(7).id), END, ForkCause::KeepLog)
    }

    fn assert_kept(files: &Arc<dyn Files>, directory: &Path) {
        assert_eq!(read(files, directory).unwrap(), Some(fork()));
        let record = MembershipFile::new(files, directory).read().unwrap().unwrap();
        assert_eq!(record.known, KnownMemberships::alone(MEMBER, Incarnation(40)));
        assert_eq!(LossFile::new(files, directory).read(LeadershipTermId(0)).unwrap(), None);
        assert_eq!(IdentityFile::new(files, directory).read().unwrap().unwrap().keeping, None);
    }

    #[test]
    fn a_second_run_does_not_fork_again() {
        let (files, directory) = directory();
        for random in [80, 90] {
            assert_eq!(keep_log(&files, &directory, MEMBER, END, random).unwrap(), Some(fork()));
            assert_kept(&files, &directory);
        }
    }

    #[test]
    fn a_run_that_has_ended_after_its_first_write_is_completed() {
        for is_repeated in [false, true] {
            let (files, directory) = directory();
            let file = IdentityFile::new(&files, &directory);
            file.read().unwrap();
            let stored = Stored { state: IdentityState::Established(fork()), keeping: Some(1) };
            file.0.store(&stored.encode().unwrap()).unwrap();
            if is_repeated {
                keep_log(&files, &directory, MEMBER, END, 90).unwrap();
            } else {
                complete_keep_log(&files, &directory).unwrap();
            }
            assert_kept(&files, &directory);
        }
    }
}
