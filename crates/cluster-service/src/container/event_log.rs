//! Logs what a container does: its start, its snapshots and its end, and the role of its member.

use runtime::Now;
use runtime::event_log::codes::cluster as codes;
use runtime::event_log::{EventLog, constant_name};
use wire::cluster::Role;

/// What a container does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    AwaitingModule,
    LoadingSnapshot,
    Active,
    TakingSnapshot,
    Ending,
}

/// The event log of one container.
pub(crate) struct ServiceEvents {
    log: EventLog,
    service_id: i32,
    /// The values that were logged last. `None` while the log is off.
    logged: Option<(Activity, Role)>,
}

impl ServiceEvents {
    pub(crate) fn new(log: EventLog, service_id: i32) -> Self {
        Self { log, service_id, logged: None }
    }

    /// Called at the end of a duty cycle of the container: logs the values that have changed.
    pub(crate) fn on_pass(&mut self, activity: Activity, role: Role, now: Now) {
        if !self.log.is_on() {
            self.logged = None;
            return;
        }
        let before = self.logged.replace((activity, role));
        if before == self.logged {
            return;
        }
        self.log.begin_pass(now);
        let describe = |name: String| format!("service {}: {name}", self.service_id);
        if before.map(|it| it.0) != Some(activity) {
            self.log.log(codes::STATE_CHANGE, || describe(constant_name(activity)));
        }
        if before.map(|it| it.1) != Some(role) {
            self.log.log(codes::ROLE_CHANGE, || describe(constant_name(role)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use runtime::event_log::EventOptions;

    use super::*;

    #[test]
    fn each_change_is_logged_once() {
        let (lines, received) = mpsc::channel();
        let write = Box::new(move |line: String| lines.send(line).unwrap());
        let log = EventLog::new(EventOptions::default().on_demand(), write);
        log.switch(true);
        let mut events = ServiceEvents::new(log, 1);
        for activity in [Activity::Active, Activity::Active, Activity::TakingSnapshot] {
            events.on_pass(activity, Role::Leader, Now::default());
        }
        drop(events);
        let lines: Vec<String> = received.iter().collect();
        let time = "1970-01-01T00:00:00.000Z cluster";
        let expected = [
            format!("{time} STATE_CHANGE: service 1: ACTIVE"),
            format!("{time} ROLE_CHANGE: service 1: LEADER"),
            format!("{time} STATE_CHANGE: service 1: TAKING_SNAPSHOT"),
        ];
        assert_eq!(lines, expected);
    }
}
