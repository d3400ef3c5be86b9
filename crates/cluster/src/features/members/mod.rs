//! Keeps the list of members that the log wants (docs/operating/membership.md).
//!
//! ```text
//! new machine -- notice --> each member    names its endpoints, until it is added
//! leader -- entry of the log --> followers  the list; the core then holds the election
//! each member -- notice --> each member     the same list, for those that lack the entry
//! ```
//!
//! The list says with whom a member exchanges messages, and whom a leader wants as voters. Only an
//! election changes a quorum. So members that disagree about the list can lose availability, but no
//! committed message.

mod change;
mod notices;
pub(crate) mod overview;

use std::io;

use consensus::{Input, KnownMemberships, MemberId};
use runtime::event_log::codes::cluster as codes;
use runtime::point::is_bug_injected;
use runtime::{Halt, Nanos, Now, Ports, Work};
use wire::cluster::member_list::{MemberListEntry, MemberListNotice};
use wire::message::Message as _;

use crate::features::{Feature, Member, Route, Rows};
use crate::files::directory::Directory;
use crate::files::identity::IdentityStore;
use crate::files::member_list::{FILE_NAME, MemberList, MemberListFile, Row};
use crate::member::failed;
use crate::options::config::{Config, Settings};
use crate::options::members::ClusterMember;
use change::Changes;
use notices::Notices;
use overview::Part;

/// Interval of passes while a write or a request is under way.
const POLL_INTERVAL: Nanos = Nanos::from_millis(1);

wire::counters! {
    pub(crate) const COUNTERS;
    /// For each member: 1 for a voter, 2 while it joins, 3 while it leaves, and 4 if it is this
    /// member and the cluster does not list it.
    PART = 923, "Cluster member part";
}

pub(crate) struct MemberLists {
    /// `None` as long as the members are the configured ones.
    list: Option<MemberList>,
    configured: Vec<ClusterMember>,
    file: MemberListFile,
    is_writing: bool,
    /// Whether the core has yet to learn of `list`.
    is_news: bool,
    /// Whether the core has ever got a list.
    is_managed: bool,
    has_begun_second_cluster: bool,
    notices: Notices,
    changes: Changes,
}

#[derive(Debug, thiserror::Error)]
enum Event {
    #[error(
        "this member is configured without other members, but its cluster has grown: add them to \
         `hosts` or `members`, or it will not find them after the loss of its disk"
    )]
    ConfiguredAlone,
    #[error(
        "this node has begun a cluster of its own, but a running cluster has a member with its id \
         and address: empty its directory, and start it with all members in `hosts` or `members` \
         (docs/operating/membership.md)"
    )]
    SecondCluster,
}

fn file_error(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{FILE_NAME}: {error}"))
}

fn ids_text(ids: &[MemberId]) -> String {
    ids.iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join(", ")
}

impl MemberLists {
    /// Reads the file, and changes `settings` to its members. Blocks.
    pub(crate) fn open(
        config: &Config,
        settings: &mut Settings,
        (directory, identity): (&Directory, &IdentityStore),
        ports: &Ports,
    ) -> io::Result<Self> {
        let configured = settings.members.clone();
        let opened = MemberListFile::open(ports, &config.member.directory, &configured);
        let (mut file, mut list) = opened.map_err(|error| file_error(&error))?;
        // After `keep-log`, and on a new disk, the configuration names the members again.
        let known = directory.recovery(0, None).0.known;
        let is_void = |list: &mut MemberList| {
            identity.state().established().is_some_and(|it| it.id != list.log_id)
                || known == Some(KnownMemberships::default())
        };
        if list.take_if(is_void).is_some() {
            file.remove()?;
        }
        let list = list.filter(|_| !is_bug_injected("old-list-after-restart"));
        if let Some(list) = &list {
            // The stages of the start assume these voters.
            settings.consensus.members = list.wanted();
            settings.members = list.members_for(&settings.own);
        }
        let (notices, changes, is_news) = (Notices::default(), Changes::default(), list.is_some());
        let (is_writing, is_managed, has_begun_second_cluster) = Default::default();
        Ok(Self {
            list,
            configured,
            file,
            is_writing,
            is_news,
            is_managed,
            has_begun_second_cluster,
            notices,
            changes,
        })
    }

    /// Passes the stored list to the core, before its first election.
    pub(super) fn start(member: &mut Member, mut lists: Self, now: Now) -> Self {
        if let Some(list) = &lists.list {
            member.peers.allow_other_members();
            let is_outdated = lists.configured.len() == 1 && list.wanted().len() > 1;
            member.errors.report_all(is_outdated.then_some(Event::ConfiguredAlone));
        }
        lists.show_parts(member);
        lists.inform_core(member, now);
        lists
    }

    /// Takes a list from the log or from another member, unless it is outdated or of another log.
    fn adopt(&mut self, member: &mut Member, mut list: MemberList, now: Now) {
        let is_newer =
            |last: &MemberList| last.log_id == list.log_id && last.version() < list.version();
        let established = member.facts.identity.established();
        if !self.list.as_ref().is_none_or(is_newer)
            || established.is_some_and(|it| it.id != list.log_id)
        {
            return;
        }
        list.keep_endpoints(self.list.as_ref(), &self.configured);
        member.events.log(codes::STATE_CHANGE, || {
            let state = if list.is_in_force { "in force" } else { "wanted" };
            format!("members {} are {state}", ids_text(&list.wanted()))
        });
        self.file.store(&list, &self.configured);
        member.facts.new_members = Some(list.members_for(&member.settings.own));
        self.list = Some(list);
        self.on_change(member, now);
    }

    /// Whether this node runs alone in the place of a member of `list`. That happens if the first
    /// member of a cluster loses its disk, and its options are still those of that time.
    fn is_second_cluster(&self, member: &Member, list: &MemberList) -> bool {
        let (own, identity) = (&member.settings.own, member.facts.identity.established());
        let is_own = |row: &Row| row.is_wanted && row.member.consensus == own.consensus;
        self.list.is_none()
            && self.configured.len() == 1
            && identity.is_some_and(|it| it.id != list.log_id && it.fork.is_none())
            && list.row(own.id).is_some_and(is_own)
    }

    /// Returns to the configured members, because the log has turned out to be another one.
    fn discard(&mut self, member: &mut Member, now: Now) -> io::Result<()> {
        self.list = None;
        member.facts.new_members = Some(self.configured.clone());
        self.on_change(member, now);
        self.file.remove()
    }

    fn on_change(&mut self, member: &mut Member, now: Now) {
        (self.is_writing, self.is_news, member.facts.is_writing_members) = (true, true, true);
        self.notices.send_soon();
        member.peers.allow_other_members();
        self.show_parts(member);
        self.inform_core(member, now);
    }

    /// A leader first waits for its write. Otherwise its election would wait for the writes of all
    /// members, while the clients wait too.
    fn inform_core(&mut self, member: &mut Member, now: Now) {
        if !self.is_news || self.is_writing && member.core.status().is_leading {
            return;
        }
        let configured = || self.configured.iter().map(|member| member.id).collect();
        let members = &self.list.as_ref().map_or_else(configured, MemberList::wanted);
        let is_in_force = self.list.as_ref().is_some_and(|list| list.is_in_force);
        member.core.handle(now, Input::WantedMembers { members, is_in_force });
        (self.is_news, self.is_managed) = (false, true);
    }

    fn show_parts(&self, Member { counters, settings, .. }: &mut Member) {
        let listed = self.list.as_ref().map(|list| list.members_for(&settings.own));
        let members = listed.as_ref().unwrap_or(&self.configured);
        counters.retain(PART, |id| members.iter().any(|it| it.id.0 == id));
        for &ClusterMember { id, .. } in members {
            let part = self.list.as_ref().map_or(Part::Voter, |list| Part::of(list, id));
            counters.set_detailed(PART, Some(id.0), || format!(" memberId={}", id.0), part as i64);
        }
    }

    /// Takes the list that the module has last read from the log. A member that lacks the identity
    /// of the log waits for a notice, because the entry may be one from before a restore.
    fn read_entry(&mut self, member: &mut Member, now: Now) {
        let Some(bytes) = member.log.take_member_list() else { return };
        let list = MemberListEntry::decode(&bytes).ok().and_then(|entry| {
            MemberList::parse((entry.log_id, entry.log_position), false, entry.list)
        });
        if let Some(list) = list.filter(|_| member.facts.identity.established().is_some()) {
            self.adopt(member, list, now);
        }
    }
}

impl Feature for MemberLists {
    const MESSAGES: &[Route] =
        &[Route::of::<MemberListNotice<'_>>("member_id").also_from_strangers()];
    const COUNTERS: Rows = COUNTERS;

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
        if let Some(list) = self.notices.receive(member, self.list.as_ref(), bytes, now.mono) {
            self.has_begun_second_cluster |= self.is_second_cluster(member, &list);
            self.adopt(member, list, now);
        }
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        if self.has_begun_second_cluster {
            member.errors.report(Event::SecondCluster);
            return Err(failed(Event::SecondCluster));
        }
        let not_stored = |error| failed(file_error(&error));
        let logs = self.list.as_ref().zip(member.facts.identity.established());
        if logs.is_some_and(|(list, identity)| list.log_id != identity.id) {
            self.discard(member, now).map_err(not_stored)?;
        }
        self.read_entry(member, now);
        if let Some(list) = self.changes.take_committed(member) {
            self.adopt(member, list, now);
        }
        let pending = self.list.as_ref().filter(|list| !list.is_in_force && !self.is_news);
        if let Some(list) = pending.filter(|_| member.core.status().are_wanted_members_in_force()) {
            self.adopt(member, list.in_force(), now);
        }
        self.is_writing = !self.file.poll().map_err(not_stored)?;
        member.facts.is_writing_members = self.is_writing;
        self.inform_core(member, now);
        let list = self.list.as_ref();
        self.notices.send(member, list, now.mono);
        let done =
            if self.is_news { 0 } else { self.changes.step(member, list, &self.notices, now) };
        let is_busy = self.is_writing || self.changes.is_busy();
        Ok(Work::done(done).due(if is_busy { now.mono + POLL_INTERVAL } else { Nanos::MAX }))
    }

    /// Precedes the core's actions, because a new leader's publication depends on its voters.
    #[inline]
    fn after_tick(&mut self, member: &mut Member, _: bool, _: Now) -> Result<Work, Halt> {
        if self.is_managed && member.settings.consensus.members != member.core.status().voters {
            member.settings.consensus.members = member.core.status().voters.to_vec();
            member.log.set_voters(&member.settings.consensus.members);
        }
        Ok(Work::NONE)
    }
}
