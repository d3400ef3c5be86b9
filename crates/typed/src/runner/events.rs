//! Executes the events of the log: commands, timers and signals.

use cluster_service::managed::Managed as _;
use cluster_service::{Admission, Cluster, ClusterSessionId, TimerId};
use wire::cluster::rules::Signal;
use wire::counters::table::service::REFUSALS;
use wire::numbered::MARKED_HEADER_LENGTH;

use super::Runner;
use super::rules::Rules;
use crate::Refusal;
use crate::context::{Scope, principal_of, ticks_per_milli, time_of};

/// A timer event has this many bytes in the log, so each of its timers has a position of its own.
const TIMERS_PER_EVENT: i64 = 64;

impl Runner {
    pub(super) fn on_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &[u8],
    ) {
        // A client repeats what gets no answer.
        let has_rules = self.head.rules > 0;
        let admits = |it: &Cluster<'_>, to| self.service.admits(principal_of(it, session), to);
        let is_for_reports = match has_rules {
            true => self.outbox.on_message_if(cluster, session, message, admits),
            false => wire::numbered::reports::Acknowledgement::decode(message).is_some(),
        };
        if is_for_reports {
            return;
        }
        let answer = match self.answers.admit_from(cluster, session, message) {
            Admission::Execute { header, payload } if has_rules => {
                self.answer.clear();
                let result = self.execute(cluster, session, payload);
                // Later rules may know the command. A skipped one keeps its key, because its
                // repetition would end the members again.
                if result == Err(Refusal::Invalid) {
                    self.answers.forget_key();
                }
                cluster.add_to_counter(REFUSALS, usize::from(result.is_err()));
                self.set_alarm(cluster);
                self.answers
                    .answer(header, result.map_or_else(|it| it.bytes(), |()| &self.answer[..]))
            }
            Admission::Reply(answer) => answer,
            _ => return,
        };
        self.head.add_answer(answer.get(MARKED_HEADER_LENGTH..).unwrap_or_default());
        let _ = cluster.send(session, answer);
    }

    fn execute(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        command: &[u8],
    ) -> Result<(), Refusal> {
        let result = self.unless_skipped(cluster, 0, |this, cluster| {
            let (service, scope, answer) = this.split(cluster, Some(session));
            service.on_command(scope, command, answer)
        });
        result.unwrap_or(Err(Refusal::Skipped))
    }

    fn split<'a>(
        &'a mut self,
        cluster: &'a mut Cluster<'_>,
        session: Option<ClusterSessionId>,
    ) -> (&'a mut dyn Rules, Scope<'a>, &'a mut Vec<u8>) {
        let is_exact = self.head.is_activated();
        let Self { service, outbox, report: buffer, answer, options, answers, .. } = self;
        let (cluster, caller) =
            (cluster.reborrow(), answers.caller().filter(|_| session.is_some()));
        let scope = Scope { cluster, session, caller, outbox, options, buffer, is_exact };
        (&mut **service, scope, answer)
    }

    /// Runs code of the user, whose position is `offset` before that of the event.
    pub(super) fn unless_skipped<T>(
        &mut self,
        cluster: &mut Cluster<'_>,
        offset: i64,
        run: impl FnOnce(&mut Self, &mut Cluster<'_>) -> T,
    ) -> Option<T> {
        let position = cluster.position().0 - offset;
        if self.to_skip.contains(&position) {
            self.head.skipped.insert(position, false);
            cluster.schedule_timer(TimerId(Signal::Skipped(position).id()), 0);
            return None;
        }
        self.running = Some(position);
        let result = run(self, cluster);
        self.running = None;
        Some(result)
    }

    /// The leader's proposal reaches the log, so each later program knows how that began.
    pub(super) fn on_new_term(&self, cluster: &mut Cluster<'_>) {
        if self.head.rules == 0 {
            cluster.schedule_timer(TimerId(Signal::Begin(self.newest_rules()).id()), 0);
        }
    }

    pub(super) fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        let result = match (Signal::of(timer.0), self.head.rules) {
            (Some(Signal::Format(format)), _) => {
                return self.head.set_format(format).unwrap_or_else(|cause| cluster.fail(cause));
            }
            (Some(Signal::Constant(limit, value)), _) => return self.on_constant(limit, value),
            (Some(Signal::SetLimit(limit, value)), _) => return self.on_set_limit(limit, value),
            (Some(Signal::Begin(rules)), 0) => {
                cluster.cancel_timer(TimerId(Signal::Begin(self.newest_rules()).id()));
                // A program without formats ignores every signal before this one, and has to end.
                if self.head.is_activated() {
                    cluster.schedule_timer(TimerId(Signal::Format(self.head.format).id()), 0);
                }
                self.begin(rules).map(|()| self.service.rebuild())
            }
            (_, 0) => return,
            (Some(Signal::Rehearse(rules)), _) => {
                return self.rehearse(cluster.position().0, rules);
            }
            (Some(Signal::Switch(rules)), it) if rules > it => self.on_switch(cluster, rules),
            (Some(Signal::Skipped(position)), _) => self.confirm(position),
            (Some(Signal::Alarm), _) => return self.on_alarm(cluster),
            _ => return,
        };
        result.unwrap_or_else(|cause| cluster.fail(cause));
        self.set_alarm(cluster);
    }

    fn on_alarm(&mut self, cluster: &mut Cluster<'_>) {
        let time = time_of(cluster);
        for offset in (0..TIMERS_PER_EVENT).rev() {
            let Some((_, field)) = self.service.next_timer().filter(|it| it.0 <= time) else {
                break;
            };
            let fired = self.unless_skipped(cluster, offset, |this, cluster| {
                let (service, scope, _) = this.split(cluster, None);
                service.fire(field, Some(scope));
            });
            fired.unwrap_or_else(|| self.service.fire(field, None));
        }
        self.head.alarm = None;
        self.set_alarm(cluster);
    }

    /// An alarm that is too early does no harm, so most changes of timers need no request.
    fn set_alarm(&mut self, cluster: &mut Cluster<'_>) {
        if let Some((deadline, _)) = self.service.next_timer()
            && self.head.alarm.is_none_or(|alarm| deadline < alarm)
        {
            self.head.alarm = Some(deadline);
            let deadline = deadline.max(0).saturating_mul(ticks_per_milli(cluster));
            cluster.schedule_timer(TimerId(Signal::Alarm.id()), deadline);
        }
    }

    fn confirm(&mut self, position: i64) -> Result<(), String> {
        if self.head.refused.remove(&position) {
            self.head.skipped.insert(position, true);
        }
        self.head.skipped.get_mut(&position).map(|is_confirmed| *is_confirmed = true).ok_or_else(
            || {
                format!(
                    "this program has executed what the cluster has skipped: run \
                 `coracle skip PLACE {position} --force`, and start it again"
                )
            },
        )
    }
}
