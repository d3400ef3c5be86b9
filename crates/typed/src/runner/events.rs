//! Executes the events of the log: commands, timers and signals.

use cluster_service::{Admission, Cluster, ClusterSessionId, TimerId};
use wire::cluster::rules::{Choices, Signal};
use wire::counters::table::service::REFUSALS;
use wire::numbered::MARKED_HEADER_LENGTH;
use wire::numbered::reports::Acknowledgement;

use super::Runner;
use super::transaction::Handler;
use crate::codec::Refusal::{self, Forbidden, Invalid, QuotaExceeded, UnknownField};
use crate::context::{principal_of, time_of};

impl Runner {
    pub(super) fn on_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        message: &[u8],
    ) {
        // A client repeats what gets no answer.
        let has_rules = self.head.rules > 0;
        if let Some(Acknowledgement { recipient, .. }) = Acknowledgement::decode(message) {
            if has_rules {
                let admits = self.guard(cluster, (0, None), |this, cluster| {
                    let result = this.service.admits(principal_of(cluster, session), recipient);
                    result.unwrap_or_else(|| this.head.choices.is_none())
                });
                self.outbox.on_message_if(cluster, session, message, |_, _| admits == Ok(true));
            }
            return;
        }
        let answer = match self.answers.admit_from(cluster, session, message) {
            Admission::Execute { header, payload } if has_rules => {
                self.answer.clear();
                let result = self.execute(cluster, session, payload);
                // Later rules may accept the command, and a quota may get room. A skipped one keeps
                // its key, because its repetition would end the members again. So does a failed
                // one, because its caller relies on that it has had no effect.
                if let Err(Invalid | UnknownField | Forbidden | QuotaExceeded) = result {
                    self.answers.forget_key();
                }
                cluster.add_to_counter(REFUSALS, usize::from(result.is_err()));
                self.set_alarm(cluster);
                if let Err(refusal) = result {
                    refusal.write(&mut self.answer, 0);
                }
                self.answers.answer(header, &self.answer)
            }
            Admission::Reply(answer) => answer,
            _ => return,
        };
        self.head.add_answer(answer.get(MARKED_HEADER_LENGTH..).unwrap_or_default());
        let _ = cluster.send(session, answer);
        self.make_room();
    }

    fn execute(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: ClusterSessionId,
        command: &[u8],
    ) -> Result<(), Refusal> {
        let principal = || self.answers.caller().or_else(|| cluster.principal(session));
        if !self.admits(|| principal().unwrap_or_default()) {
            return Err(Forbidden);
        } else if self.is_about_timers(command, || principal().unwrap_or_default()) {
            self.retry_failed_timers(time_of(cluster));
            return Ok(());
        }
        self.transact(cluster, 0, Handler::Command(session, command))
    }

    /// Notes the position that would skip the user's code which runs now.
    #[inline]
    pub(super) fn set_running(&mut self, position: Option<i64>) {
        self.running = position;
        self.handler_mark.set(position.unwrap_or(0));
    }

    /// Runs code of the user, whose position is `offset` before that of the event.
    #[inline]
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
        self.set_running(Some(position));
        let result = run(self, cluster);
        self.set_running(None);
        Some(result)
    }

    /// The leader's proposal reaches the log, so each later program knows how that began.
    pub(super) fn on_new_term(&self, cluster: &mut Cluster<'_>) {
        if self.head.rules == 0 {
            cluster.schedule_timer(self.own_beginning(), 0);
        }
    }

    fn own_beginning(&self) -> TimerId {
        let newest = self.newest_version();
        TimerId(Signal::BeginWith(newest.number, newest.declared.choices()).id())
    }

    fn on_begin(
        &mut self,
        cluster: &mut Cluster<'_>,
        rules: u32,
        choices: Choices,
    ) -> Result<(), String> {
        cluster.cancel_timer(self.own_beginning());
        // A program without formats ignores every signal before this one, and has to end.
        if self.head.is_activated() {
            cluster.schedule_timer(TimerId(Signal::Format(self.head.format).id()), 0);
        }
        self.log_choices(0, choices);
        self.begin(rules)?;
        self.check_receivers().map(|()| self.service.rebuild())
    }

    pub(super) fn on_timer(&mut self, cluster: &mut Cluster<'_>, timer: TimerId) {
        let result = match (Signal::of(timer.0), self.head.rules) {
            (Some(Signal::Format(format)), _) => {
                return self.on_format(format).unwrap_or_else(|cause| cluster.fail(cause));
            }
            (Some(Signal::Constant(limit, value)), _) => return self.on_constant(limit, value),
            (Some(Signal::SetLimit(limit, value)), _) => return self.on_set_limit(limit, value),
            (Some(Signal::Secret(part)), _) if self.head.has_random() => {
                return self.add_to_secret(part);
            }
            (Some(Signal::Begin(rules)), 0) => self.on_begin(cluster, rules, Choices::default()),
            (Some(Signal::BeginWith(rules, choices)), 0) => self.on_begin(cluster, rules, choices),
            (_, 0) => return,
            (Some(Signal::Rehearse(rules)), _) => {
                return self.rehearse(cluster.position().0, rules);
            }
            (Some(Signal::Switch(rules)), it) if rules > it => {
                self.on_switch(cluster, rules, Choices::default())
            }
            (Some(Signal::SwitchWith(rules, choices)), it) if rules > it => {
                self.on_switch(cluster, rules, choices)
            }
            (Some(Signal::Skipped(position)), _) => self.confirm(position),
            (Some(Signal::Alarm), _) => {
                self.on_alarm(cluster);
                Ok(())
            }
            (Some(Signal::MoreTimers(_)), _) => {
                self.fire_due(cluster);
                Ok(())
            }
            _ => return,
        };
        result.unwrap_or_else(|cause| cluster.fail(cause));
        self.set_alarm(cluster);
        self.make_room();
    }

    fn add_to_secret(&mut self, part: u64) {
        // A handler that is repeated has to draw the same values.
        self.run.end();
        self.head.secret.add(part);
        self.effects.has_drawn = false;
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
