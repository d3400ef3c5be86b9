//! Converts between the claims of members and their form on the wire.

use consensus::{IdentityState, Incarnation, LeadershipTermId, LogClaim, MemberId};
use wire::cluster::identity::{
    IdentityReport, IdentityStage, KNOWS_ATTACHMENTS, KNOWS_MEMBER_LISTS, KNOWS_SETTLED,
    KnownDirectory,
};

/// A report with only the state.
pub(crate) fn with_state(state: IdentityState) -> IdentityReport<'static> {
    match state {
        IdentityState::Copy(identity) => IdentityReport::new(IdentityStage::Copy, identity),
        IdentityState::Proposed(identity, term) => IdentityReport {
            proposal_term_id: term.0,
            ..IdentityReport::new(IdentityStage::Proposed, Some(identity))
        },
        IdentityState::Established(identity) => {
            IdentityReport::new(IdentityStage::Established, Some(identity))
        }
        _ => IdentityReport::new(IdentityStage::None, None),
    }
}

pub(crate) fn state_of(report: &IdentityReport<'_>) -> IdentityState {
    match (report.stage, report.identity()) {
        (IdentityStage::Copy, identity) => IdentityState::Copy(identity),
        (IdentityStage::Proposed, Some(identity)) => {
            IdentityState::Proposed(identity, LeadershipTermId(report.proposal_term_id))
        }
        (IdentityStage::Established, Some(identity)) => IdentityState::Established(identity),
        _ => IdentityState::None,
    }
}

/// Passes the report of a member's claim to `encode`. `service_flags` describe its services.
pub(crate) fn with_report<T>(
    claim: &LogClaim,
    (cluster_id, member): (i32, MemberId),
    service_flags: i32,
    encode: impl FnOnce(&IdentityReport<'_>) -> T,
) -> T {
    let directories: Vec<_> =
        claim.directories.iter().map(|it| KnownDirectory { incarnation: it.0 }).collect();
    encode(&IdentityReport {
        leadership_term_id: claim.term.map_or(-1, |term| term.0),
        member_id: member.0,
        cluster_id,
        flags: KNOWS_ATTACHMENTS
            | KNOWS_MEMBER_LISTS
            | service_flags
            | if claim.knows_settled { KNOWS_SETTLED } else { 0 },
        directories: directories.as_slice().into(),
        ..with_state(claim.state)
    })
}

/// Replaces `claim` by the content of a report.
pub(crate) fn read_claim(report: &IdentityReport<'_>, claim: &mut LogClaim) {
    claim.state = state_of(report);
    claim.term = Some(LeadershipTermId(report.leadership_term_id)).filter(|term| term.0 >= 0);
    claim.knows_settled = report.flags & KNOWS_SETTLED != 0;
    claim.directories.clear();
    claim.directories.extend(report.directories.iter().map(|it| Incarnation(it.incarnation)));
}
