//! Decides whether a cluster directory counts as a new disk (docs/internals/small-files.md).
//!
//! A member may keep its incarnation only if it still has all its votes, and everything that it has
//! acknowledged. The safety of memberships rests on that: see [`crate::membership`].

use alloc::vec::Vec;

/// What a starting member finds in its directory, before it has created any file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectoryFacts {
    /// Whether `recording.log` has a term; `None` if the file is missing.
    pub has_terms: Option<bool>,
    /// The record of the member's votes; `None` if it is missing. True if it has a vote.
    pub has_voted: Option<bool>,
    /// `membership.dat`; `None` if it is missing. False if it is corrupt.
    pub is_membership_valid: Option<bool>,
    /// Whether a member has run in the directory, according to its mark file.
    pub was_member: bool,
}

/// Why a directory gets a new incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewDiskCause {
    /// The directory has neither terms nor votes, and had no incarnation.
    Empty,
    /// The member may have acknowledged messages that it no longer finds.
    LogMissing,
    /// With its previous directory, the member may have voted, and may have acknowledged messages
    /// that the backup lacks.
    BackupCopy,
    /// The memberships for which the member has voted are lost.
    MembershipCorrupt,
}

/// One change of a directory at the start. Each must be durable before the next one begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DirectoryAction {
    /// Store that the directory is a [copy](crate::IdentityState::Copy).
    MarkAsCopy,
    /// Store a random incarnation, and no memberships.
    RenewIncarnation(NewDiskCause),
    /// Store [`Incarnation::FIRST`](crate::Incarnation::FIRST), and the configured members as the
    /// membership. Aeron, or a version without `membership.dat`, has written the directory.
    AssumeFirstIncarnation,
    /// Create `recording.log` and `node-state.dat` if they are missing. This comes last: after a
    /// crash, the next start must still see that they were missing.
    CreateMissingFiles,
}

impl DirectoryFacts {
    /// The changes, in their order. `None` if the member must not start, because it has taken part
    /// in elections and has lost the record of its votes.
    #[must_use]
    pub fn actions(self) -> Option<Vec<DirectoryAction>> {
        use DirectoryAction::{AssumeFirstIncarnation, MarkAsCopy, RenewIncarnation};
        use NewDiskCause::{BackupCopy, Empty, LogMissing, MembershipCorrupt};
        let changes: &[_] = match (self.has_terms, self.has_voted, self.is_membership_valid) {
            (None, _, Some(true)) => &[RenewIncarnation(LogMissing)],
            (None, ..) => &[RenewIncarnation(Empty)],
            (Some(true), None, _) if self.was_member => return None,
            (Some(true), None, _) => &[MarkAsCopy, RenewIncarnation(BackupCopy)],
            (.., Some(true)) => &[],
            (.., Some(false)) => &[RenewIncarnation(MembershipCorrupt)],
            (Some(true), _, None) | (_, Some(true), None) => &[AssumeFirstIncarnation],
            (.., None) => &[RenewIncarnation(Empty)],
        };
        Some([changes, &[DirectoryAction::CreateMissingFiles]].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::DirectoryAction::*;
    use super::NewDiskCause::*;
    use super::*;

    const STATES: [Option<bool>; 3] = [None, Some(false), Some(true)];
    const SOUND: DirectoryFacts = DirectoryFacts {
        has_terms: Some(true),
        has_voted: Some(true),
        is_membership_valid: Some(true),
        was_member: true,
    };

    fn all_facts() -> impl Iterator<Item = DirectoryFacts> {
        (0..54).map(|it| DirectoryFacts {
            has_terms: STATES[it % 3],
            has_voted: STATES[it / 3 % 3],
            is_membership_valid: STATES[it / 9 % 3],
            was_member: it >= 27,
        })
    }

    fn first(facts: DirectoryFacts) -> Option<DirectoryAction> {
        facts.actions().map(|actions| actions[0])
    }

    #[test]
    fn each_missing_file_has_its_consequence() {
        assert_eq!(first(SOUND), Some(CreateMissingFiles));
        assert_eq!(first(DirectoryFacts::default()), Some(RenewIncarnation(Empty)));
        let renewal = |cause| Some(RenewIncarnation(cause));
        assert_eq!(first(DirectoryFacts { has_terms: None, ..SOUND }), renewal(LogMissing));
        assert_eq!(first(DirectoryFacts { has_voted: None, ..SOUND }), None);
        let with = |is_membership_valid| first(DirectoryFacts { is_membership_valid, ..SOUND });
        assert_eq!(with(None), Some(AssumeFirstIncarnation));
        assert_eq!(with(Some(false)), renewal(MembershipCorrupt));
    }

    #[test]
    fn a_copy_is_a_new_disk_even_with_the_membership_file_of_the_member() {
        let copy = DirectoryFacts { has_voted: None, was_member: false, ..SOUND };
        let expected = [MarkAsCopy, RenewIncarnation(BackupCopy), CreateMissingFiles];
        assert_eq!(copy.actions().unwrap(), expected);
    }

    #[test]
    fn no_missing_file_is_created_before_the_incarnation_is_renewed() {
        for facts in all_facts() {
            let Some(actions) = facts.actions() else { continue };
            let creation = actions.iter().position(|&it| it == CreateMissingFiles);
            assert_eq!(creation, Some(actions.len() - 1), "{facts:?}");
            let may_have_forgotten = facts.has_terms.is_none()
                || facts.has_terms == Some(true) && facts.has_voted.is_none()
                || facts.is_membership_valid == Some(false);
            let is_renewed = actions.iter().any(|it| matches!(it, RenewIncarnation(_)));
            assert!(is_renewed || !may_have_forgotten, "{facts:?}");
        }
    }
}
