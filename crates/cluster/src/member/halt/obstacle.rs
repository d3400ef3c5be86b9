//! Says why no leader can be elected, and what an operator can do.
//!
//! `coracle keep-log` and `coracle.cluster.is.new` can lose messages. So a text names `keep-log`
//! only if the missing members are heard and have lost their directories. Silence proves no loss:
//! for silent members the text refers to the manual, which lists what to rule out first.

use consensus::{MemberId, Obstacle};

/// Why a member takes no part in this member's election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Absence {
    /// Nothing arrives from the member.
    Silent,
    /// The driver of the member receives this member's messages, but the member sends none.
    Mute,
    /// Messages of the member arrive, but those of this member do not reach it.
    NotReached,
    /// Messages pass in both directions, but the member reports no log.
    NotCanvassing,
    /// The driver has not created the publication to the member.
    Unresolved,
    /// The messages of the member have no valid proof of the secret.
    OtherSecret,
    /// The member has another cluster id, or another list of members.
    OtherOptions,
    /// The member has the log of another cluster, or of another branch of this one.
    OtherHistory,
    /// The member is not in this member's configuration.
    Unlisted,
    /// The member takes part, but not with the directory that the membership names.
    NewDirectory,
}

impl Absence {
    /// Completes a sentence that begins with the member.
    const fn text(self) -> &'static str {
        match self {
            Self::Silent => {
                "may be down or cut off: start it, or check its address, the network and the \
                 firewall"
            }
            Self::Mute => {
                "runs, but nothing arrives from it: check that its list of members has this member \
                 with this address, that secret and cluster id are the same, and the firewall"
            }
            Self::NotReached => {
                "runs, but this member's messages do not reach it: check its address in this \
                 member's list, the network and the firewall"
            }
            Self::NotCanvassing => {
                "runs, but takes no part in this election: `coracle describe` on its host says why"
            }
            Self::Unresolved => {
                "cannot be addressed, usually because its host name does not resolve: check the \
                 name and the name server"
            }
            Self::OtherSecret => {
                "runs, but is refused, because it has another secret or cluster id: give all \
                 members the same secret_file and cluster_id"
            }
            Self::OtherOptions => {
                "runs with another list of members or cluster id: give all members the same"
            }
            Self::OtherHistory => {
                "runs with a log of another history: start the member whose directory is wrong \
                 with its own directory or with an empty one (docs/operating/log-identity.md)"
            }
            Self::Unlisted => {
                "is not in this member's list of members: correct the list, or continue the change \
                 of members (docs/operating/membership.md)"
            }
            Self::NewDirectory => {
                "runs with a new directory: if the old one exists, as on a volume that is not \
                 mounted, start the member with that one"
            }
        }
    }
}

/// What a member knows beside the [`Obstacle`].
pub(crate) struct Evidence<'a> {
    /// A member that sends heartbeats as the leader, or that another member follows.
    pub(crate) leader: Option<MemberId>,
    /// Whether this member has recorded a log.
    pub(crate) has_log: bool,
    pub(crate) absence: &'a dyn Fn(MemberId) -> Absence,
}

/// Describes why no leader can be elected, and what an operator can do.
pub(crate) fn explain(obstacle: &Obstacle, evidence: &Evidence<'_>) -> String {
    if let Some(leader) = evidence.leader {
        return explain_leader(leader, (evidence.absence)(leader));
    }
    let (missing, title, section) = match obstacle {
        Obstacle::NewCluster { unheard } => {
            let reason = if evidence.has_log {
                "this member does not know which members share its log"
            } else {
                "this member has no log, and they may have one"
            };
            let title = format!("{} before a leader is elected: {reason}", list(unheard));
            (unheard, title, "docs/operating/repair.md, \"The cluster is new\"")
        }
        Obstacle::Majority { members, missing } => {
            let title = format!(
                "{} of {}: they may have acknowledged messages that no other member has",
                list(missing),
                list(members)
            );
            (missing, title, "docs/operating/repair.md, \"A majority is missing\"")
        }
    };
    let mut absent: Vec<_> = missing.iter().map(|&id| ((evidence.absence)(id), id)).collect();
    absent.sort_unstable();
    let mut text = format!("waiting for members {title}");
    for group in absent.chunk_by(|one, other| one.0 == other.0) {
        let ids: Vec<MemberId> = group.iter().map(|&(_, id)| id).collect();
        let subject = if ids.len() == 1 { "Member" } else { "Each of members" };
        text += &format!(". {subject} {} {}", list(&ids), group[0].0.text());
    }
    let are_all = |causes: &[Absence]| absent.iter().all(|(cause, _)| causes.contains(cause));
    if are_all(&[Absence::NewDirectory]) {
        text += ". If the old directories are lost for good, run `coracle keep-log` on the member \
                 with the longest log";
    } else if are_all(&[Absence::NewDirectory, Absence::Silent]) {
        text += &format!(". If that is not possible, see {section}");
    }
    text
}

fn explain_leader(MemberId(leader): MemberId, absence: Absence) -> String {
    let cause = match absence {
        Absence::Unlisted => {
            "is not in this member's list of members. If it is to be removed, transfer the \
             leadership to a member that stays: run `coracle cluster transfer-leadership --to ID` \
             on its host. Otherwise correct this member's list"
        }
        Absence::Silent => {
            "is not heard here: check the network and the firewall between the two members, and \
             that each has the other's address"
        }
        Absence::NotCanvassing | Absence::NewDirectory => {
            "has not admitted this member: check that this member's messages reach it. A new \
             directory is admitted by an election, so also start the members that are down"
        }
        other => other.text(),
    };
    format!("this member cannot follow the cluster's leader: member {leader} {cause}")
}

fn list(members: &[MemberId]) -> String {
    members.iter().map(|member| member.0.to_string()).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::Absence::*;
    use super::*;

    const ALL: [Absence; 10] = [
        Silent,
        Mute,
        NotReached,
        NotCanvassing,
        Unresolved,
        OtherSecret,
        OtherOptions,
        OtherHistory,
        Unlisted,
        NewDirectory,
    ];

    /// The text of member 0, for which members 1 and 2 are absent for these reasons.
    fn text(leader: Option<i32>, causes: [Absence; 2]) -> String {
        let members = (0..3).map(MemberId).collect();
        let obstacle = Obstacle::Majority { members, missing: vec![MemberId(1), MemberId(2)] };
        let absence = &|id: MemberId| causes[usize::from(id.0 == 2)];
        explain(&obstacle, &Evidence { leader: leader.map(MemberId), has_log: true, absence })
    }

    #[test]
    fn keep_log_is_advised_only_if_all_missing_members_have_lost_their_directories() {
        for causes in ALL.into_iter().flat_map(|one| ALL.map(|other| [one, other])) {
            let (without_leader, with_leader) = (text(None, causes), text(Some(2), causes));
            assert_eq!(without_leader.contains("keep-log"), causes == [NewDirectory; 2]);
            assert!(causes.iter().all(|cause| without_leader.contains(cause.text())));
            assert!(!with_leader.contains("keep-log") && !with_leader.contains("repair.md"));
        }
    }

    #[test]
    fn a_member_says_that_it_has_no_log_only_if_that_is_true() {
        let obstacle = Obstacle::NewCluster { unheard: vec![MemberId(1)] };
        for has_log in [false, true] {
            let text = explain(&obstacle, &Evidence { leader: None, has_log, absence: &|_| Mute });
            assert_eq!(text.contains("has no log"), !has_log);
            assert!(!text.contains("is.new") && !text.contains("is new"), "{text}");
        }
    }
}
