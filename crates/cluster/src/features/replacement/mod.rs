//! Decides when a machine replaces another one as a member, and which endpoints each member has.
//! docs/operating/membership.md, "Replace a machine", explains this for operators.
//!
//! ```text
//! new machine -- request --> each member      repeated until the new machine has decided
//! new machine <-- consent, or objection --    a member objects while the old machine answers
//! each member -- announcement --> each member repeated for ever, for members that were down
//! ```
//!
//! Only addresses are decided here. The crate `consensus` decides when the new machine counts in
//! elections and commits: it treats the machine like a member with a new disk. So members that
//! disagree about an address can lose availability, but no committed message.

mod exchange;
mod request;

use std::collections::BTreeMap;

use consensus::MemberId;
use runtime::Nanos;

use crate::files::machines::{Machine, Machines, MachinesFile};
use crate::options::members::ClusterMember;
use crate::transport::peers::notice::{Notice, NoticeKind};
pub(crate) use exchange::ReplacementExchange;
use request::{Progress, Request};

/// Interval of requests and announcements.
const SEND_INTERVAL: Nanos = Nanos::from_millis(250);
/// A machine counts as gone once the publication to it has not been connected for this time. This
/// timeout gives the driver time to connect a new publication. It can be short, because the driver
/// reports a lost connection only after `aeron.publication.connection.timeout`.
const DISCONNECTED_TIMEOUT: Nanos = Nanos::from_secs(1);

/// Whether the members have consented that the machine with this cluster directory is the member
/// `id`. No member may run in the directory. Blocks.
///
/// # Errors
/// An I/O error.
pub fn has_replaced(
    ports: &runtime::Ports,
    directory: &std::path::Path,
    id: MemberId,
) -> std::io::Result<bool> {
    Ok(MachinesFile::open(ports, directory)?.1.get(id).is_some())
}

/// What the consensus module has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Send a notice to all other members.
    Broadcast(NoticeKind),
    /// Send a notice to a machine that need not be in the list of members.
    Answer { member: MemberId, endpoint: String, kind: NoticeKind },
    /// Use the endpoints of [`Replacements::members`] from now on, and store the machines.
    Apply,
    /// Write to the error log.
    Report(String),
    /// End the member with this error.
    Fail(String),
}

/// The endpoints of all members, and this machine's request to become a member, if it has one.
pub(crate) struct Replacements {
    own: ClusterMember,
    /// The configured members, with the endpoints of `machines`.
    members: Vec<ClusterMember>,
    machines: Machines,
    /// `None` once the members have consented.
    request: Option<Request>,
    /// For each other member, the last time at which the publication to it was connected, or its
    /// endpoints were set.
    alive_at: BTreeMap<MemberId, Nanos>,
    next_send: Nanos,
    actions: Vec<Action>,
}

impl Replacements {
    /// Combines the configured members with the stored machines. `request_id` is a random number if
    /// this machine is to replace another one. No request is made if `machines` shows that this
    /// machine has already replaced one.
    pub(crate) fn new(
        own: &ClusterMember,
        configured: &[ClusterMember],
        mut machines: Machines,
        request_id: Option<i64>,
    ) -> Self {
        let (mut members, stored) = (configured.to_vec(), machines.clone());
        let reports = machines.reconcile(own.id, &mut members);
        let mut actions: Vec<Action> = reports.into_iter().map(Action::Report).collect();
        if machines != stored {
            actions.push(Action::Apply);
        }
        let request = request_id.filter(|_| machines.get(own.id).is_none()).map(Request::new);
        let (own, alive_at) = (own.clone(), BTreeMap::new());
        Self { own, members, machines, request, alive_at, next_send: Nanos(0), actions }
    }

    /// Takes the members of a new list in place of the configured ones.
    pub(crate) fn set_members(&mut self, mut members: Vec<ClusterMember>) {
        // The start has reported the replaced machines.
        drop(self.machines.reconcile(self.own.id, &mut members));
        self.alive_at.retain(|id, _| members.iter().any(|member| member.id == *id));
        self.members = members;
        self.actions.push(Action::Apply);
    }

    /// All members with their present endpoints, ordered by id.
    pub(crate) fn members(&self) -> &[ClusterMember] {
        &self.members
    }

    pub(crate) const fn machines(&self) -> &Machines {
        &self.machines
    }

    /// Whether this machine still waits for the consent of the members.
    pub(crate) const fn is_requesting(&self) -> bool {
        self.request.is_some()
    }

    /// A notice of this member.
    pub(crate) fn notice(&self, kind: NoticeKind) -> Notice {
        Notice { sender: self.own.clone(), kind, machines: self.machines.iter().cloned().collect() }
    }

    pub(crate) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Call this regularly, and before [`Self::on_notice`]. `is_connected` returns whether the
    /// publication to a member has a subscriber.
    pub(crate) fn on_tick(&mut self, now: Nanos, is_connected: impl Fn(MemberId) -> bool) {
        for member in self.members.iter().filter(|member| member.id != self.own.id) {
            let alive_at = self.alive_at.entry(member.id).or_insert(now);
            if is_connected(member.id) {
                *alive_at = now;
            }
        }
        if now < self.next_send {
            return;
        }
        self.next_send = now + SEND_INTERVAL;
        let Some(request) = &mut self.request else {
            if !self.machines.is_empty() {
                self.actions.push(Action::Broadcast(NoticeKind::Announcement));
            }
            return;
        };
        match request.progress(self.own.id, &self.members, now) {
            Progress::Waiting(report) => {
                self.actions.extend(report.map(Action::Report));
                self.actions.push(Action::Broadcast(NoticeKind::Request(request.id())));
            }
            Progress::Refused(text) => self.actions.push(Action::Fail(text)),
            Progress::Granted { generation } => {
                self.request = None;
                self.machines.insert(Machine { generation, member: self.own.clone() }, None);
                self.actions.extend([Action::Apply, Action::Broadcast(NoticeKind::Announcement)]);
            }
        }
    }

    /// Handles a notice of another machine.
    pub(crate) fn on_notice(&mut self, notice: &Notice, now: Nanos) {
        let from = notice.sender.id;
        if from == self.own.id || self.member(from).is_none() {
            return;
        }
        for machine in &notice.machines {
            self.on_announced_machine(machine, now);
        }
        match (notice.kind, &mut self.request) {
            (NoticeKind::Request(id), None) => self.answer(&notice.sender, id, now),
            (NoticeKind::Consent(id) | NoticeKind::Objection(id), Some(request))
                if id == request.id() =>
            {
                request.on_answer(notice, self.own.id, now);
            }
            _ => {}
        }
    }

    /// Called if the machine at `endpoint` uses the id `member`, which belongs to another machine.
    /// If the machine at `endpoint` was replaced, it gets an announcement, and then ends itself.
    pub(crate) fn on_refused(&mut self, member: MemberId, endpoint: String) {
        if self.machines.get(member).is_some() {
            self.actions.push(Action::Answer { member, endpoint, kind: NoticeKind::Announcement });
        }
    }

    fn member(&self, id: MemberId) -> Option<&ClusterMember> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Whether `member` would take the place of a machine that may still run. An old machine with
    /// the same consensus endpoint cannot be running, because the new one has bound that port.
    fn displaces_running_machine(&self, member: &ClusterMember, now: Nanos) -> bool {
        let is_alive =
            self.alive_at.get(&member.id).is_none_or(|&at| now < at + DISCONNECTED_TIMEOUT);
        is_alive && self.member(member.id).is_some_and(|it| it.consensus != member.consensus)
    }

    fn answer(&mut self, sender: &ClusterMember, id: i64, now: Nanos) {
        let kind = match self.displaces_running_machine(sender, now) {
            true => NoticeKind::Objection(id),
            false => NoticeKind::Consent(id),
        };
        let (member, endpoint) = (sender.id, sender.consensus.clone());
        self.actions.push(Action::Answer { member, endpoint, kind });
    }

    /// Accepts an announced machine, unless the old machine of that member still runs. If the old
    /// machine was really replaced, the members that know of the replacement make it end. This
    /// member then accepts a later announcement.
    fn on_announced_machine(&mut self, machine: &Machine, now: Nanos) {
        let id = machine.member.id;
        if !self.machines.is_outdated_by(machine) {
            return;
        }
        if id == self.own.id {
            return self.on_machine_with_own_id(machine);
        }
        if self.displaces_running_machine(&machine.member, now) {
            return;
        }
        let Some(member) = self.members.iter_mut().find(|member| member.id == id) else { return };
        let former = std::mem::replace(member, machine.member.clone());
        if former != machine.member {
            self.actions.push(Action::Report(format!(
                "member {} has a new machine: its endpoints are {}, and no longer {former}",
                id.0, machine.member
            )));
        }
        self.machines.insert(machine.clone(), Some(former));
        self.alive_at.insert(id, now);
        self.actions.push(Action::Apply);
    }

    fn on_machine_with_own_id(&mut self, machine: &Machine) {
        if self.is_requesting() {
            return;
        }
        if machine.member.consensus == self.own.consensus {
            // This machine replaced another one earlier, and later lost the files in its cluster
            // directory.
            self.machines.insert(machine.clone(), None);
            return self.actions.push(Action::Apply);
        }
        self.actions.push(Action::Fail(format!(
            "this machine ({}) is no longer member {}: the machine at {} has replaced it. Do not \
             start it again (docs/operating/membership.md, \"Replace a machine\")",
            self.own.consensus, self.own.id.0, machine.member.consensus
        )));
    }
}

#[cfg(test)]
mod tests;
