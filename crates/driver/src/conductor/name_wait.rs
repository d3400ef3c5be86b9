//! Commands that need the address of a host name.
//!
//! Such a command starts a lookup, and later commands wait with it for at most [`PATIENCE`]. If the
//! lookup takes longer or fails, the command uses the last address of the name. If there is none
//! yet, the command is deferred until the lookup ends, and later commands are executed before it.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use runtime::{Nanos, Now};
use wire::control::{Command, Request};

use super::Conductor;
use super::commands::{Progress, WaitReason};

/// For this time from the beginning of a lookup, commands wait for its result. That is enough for
/// a name server in good health, and short compared with the timeouts of a cluster's election.
const PATIENCE: Nanos = Nanos::from_millis(50);
/// A deferred command is refused if its lookup has run for this time. A resolver asks its second
/// name server after 5 s, and clients wait 10 s for the driver.
const LOOKUP_TIMEOUT: Nanos = Nanos::from_secs(8);
/// Largest number of deferred commands. Further ones are handled as if their lookup had failed.
const DEFERRED_MAX: usize = 1_024;

/// The lookup for which a command waits.
#[derive(Clone)]
pub(crate) struct AwaitedName {
    /// The name in the channel.
    name: String,
    /// The name that is looked up. It differs from `name` if that is redirected.
    host: String,
    deadline: Nanos,
}

/// A command that waits outside the ring.
struct DeferredCommand {
    type_id: i32,
    body: Vec<u8>,
    client_id: i64,
    correlation_id: i64,
    resolved_hosts: BTreeMap<String, Option<IpAddr>>,
    /// `None` once the command can run again.
    awaited: Option<AwaitedName>,
}

/// The deferred commands, oldest first.
#[derive(Default)]
pub(crate) struct DeferredCommands(VecDeque<DeferredCommand>);

impl DeferredCommands {
    pub(super) fn remove_client(&mut self, client_id: i64) {
        self.0.retain(|command| command.client_id != client_id);
    }

    /// If `request` refers to a resource that a deferred command is to add, returns the lookup for
    /// which the request has to wait too.
    pub(super) fn prerequisite(&self, request: &Request<'_>) -> Option<AwaitedName> {
        let (Request::RemovePublication { registration_id, .. }
        | Request::RemoveSubscription { registration_id }
        | Request::AddDestination { registration_id, .. }
        | Request::RemoveDestination { registration_id, .. }
        | Request::AddReceiveDestination { registration_id, .. }
        | Request::RemoveReceiveDestination { registration_id, .. }) = request
        else {
            return None;
        };
        let earlier = self.0.iter().find(|command| command.correlation_id == registration_id.0)?;
        earlier.awaited.clone().filter(|_| self.0.len() < DEFERRED_MAX)
    }
}

impl Conductor {
    /// Called when the current command needs a name that has no address in `resolved_hosts`.
    /// Returns how the command goes on; `None` if it has to do without an address. `may_defer` is
    /// false for a command that is better executed without an address than late.
    pub(super) fn look_up_for_command(&mut self, name: &str, may_defer: bool) -> Option<Progress> {
        if self.resolved_hosts.contains_key(name) {
            return None;
        }
        let host = self.host_names.host_of(name)?;
        let start = self.host_names.look_up(&host);
        let last_address = self.host_names.last_address(&host);
        let may_defer =
            may_defer && last_address.is_none() && self.deferred_commands.0.len() < DEFERRED_MAX;
        let awaited = |deadline| AwaitedName { name: name.to_string(), host, deadline };
        let is_endless = runtime::point::is_bug_injected("lookup-holds-up-commands");
        let patience = if is_endless { Nanos::from_secs(3_600) } else { PATIENCE };
        Some(match (start, self.host_names.now.mono) {
            (Some(start), now) if now < start + patience => {
                Progress::Waiting(WaitReason::Name(awaited(start + patience)))
            }
            (Some(start), now) if now < start + LOOKUP_TIMEOUT && may_defer => {
                Progress::Deferred(awaited(start + LOOKUP_TIMEOUT))
            }
            _ => {
                self.resolved_hosts.insert(name.to_string(), last_address);
                Progress::Repeat
            }
        })
    }

    /// Sets the current command aside. `body` is the encoded `command`.
    pub(super) fn defer(&mut self, command: &Command<'_>, body: &[u8], awaited: AwaitedName) {
        self.deferred_commands.0.push_back(DeferredCommand {
            type_id: self.current_command.type_id,
            body: body.to_vec(),
            client_id: command.client_id.0,
            correlation_id: command.correlation_id.0,
            resolved_hosts: std::mem::take(&mut self.resolved_hosts),
            awaited: Some(awaited),
        });
    }

    /// Makes the oldest deferred command that can run again the current one. Returns false if there
    /// is none.
    pub(super) fn resume_deferred_command(&mut self) -> bool {
        let commands = &mut self.deferred_commands.0;
        let index = commands.iter().position(|command| command.awaited.is_none());
        let Some(command) = index.and_then(|index| commands.remove(index)) else { return false };
        (self.current_command.type_id, self.current_command.body) = (command.type_id, command.body);
        self.resolved_hosts = command.resolved_hosts;
        true
    }

    /// Continues the commands that waited for the lookup of `host`. They also run again after a
    /// failed lookup, and most of them are then refused unless the host has an earlier address.
    pub(super) fn on_command_lookup(&mut self, host: &str, now: Now) {
        let address = self.host_names.last_address(host);
        for command in &mut self.deferred_commands.0 {
            if let Some(awaited) = command.awaited.take_if(|awaited| awaited.host == host) {
                command.resolved_hosts.insert(awaited.name, address);
            }
        }
        if let Some(awaited) = self.take_awaited_name(|awaited| awaited.host == host) {
            self.resolved_hosts.insert(awaited.name, address);
            self.run_command(now);
        }
    }

    /// Continues the commands that have waited long enough for their lookups. Returns how many.
    pub(super) fn check_lookup_deadlines(&mut self, now: Now) -> usize {
        let is_due = |awaited: &AwaitedName| awaited.deadline <= now.mono;
        let deferred = self.deferred_commands.0.iter_mut();
        let count = deferred.filter_map(|it| it.awaited.take_if(|it| is_due(it))).count();
        if self.take_awaited_name(is_due).is_none() {
            return count;
        }
        self.run_command(now);
        count + 1
    }

    /// When the current command stops waiting for its lookup. The deadlines of deferred commands
    /// are so long that the conductor's timer serves them.
    pub(super) fn lookup_deadline(&self) -> Option<Nanos> {
        match &self.current_command.wait_reason {
            Some(WaitReason::Name(awaited)) => Some(awaited.deadline),
            _ => None,
        }
    }

    fn take_awaited_name(&mut self, select: impl Fn(&AwaitedName) -> bool) -> Option<AwaitedName> {
        let is_selected =
            |it: &mut WaitReason| matches!(it, WaitReason::Name(awaited) if select(awaited));
        match self.current_command.wait_reason.take_if(is_selected)? {
            WaitReason::Name(awaited) => Some(awaited),
            WaitReason::Socket | WaitReason::Publication(..) => None,
        }
    }
}
