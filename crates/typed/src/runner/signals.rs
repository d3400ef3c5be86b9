//! Executes the entries of the log about versions, skips, limits, room and the secret.

use cluster_service::Cluster;
use cluster_service::disk::Store;
use cluster_service::library::{propose, withdraw};
use wire::cluster::rules::{Choices, Signal};

use super::Runner;

impl Runner {
    /// The leader's proposal reaches the log, so each later program knows how that began.
    pub(super) fn on_new_term(&mut self, cluster: &mut Cluster<'_>) {
        self.restart_timeouts(cluster);
        if self.head.rules == 0 && self.imported.is_none() {
            propose(cluster, self.own_beginning());
        }
    }

    fn own_beginning(&self) -> Signal {
        let newest = self.newest_version();
        Signal::BeginWith(newest.number, newest.declared.choices())
    }

    pub(super) fn on_signal(&mut self, cluster: &mut Cluster<'_>, signal: Signal) {
        let result = match (signal, self.head.rules) {
            (Signal::Format(format), _) => {
                let result = self.on_format(format).and_then(|()| self.confirm_import(cluster));
                return result.unwrap_or_else(|cause| cluster.fail(cause));
            }
            // An earlier attempt has left it, before the cluster went back to the other service.
            _ if self.imported.is_some() => return,
            (Signal::Constant(limit, value), _) => return self.on_constant(limit, value),
            (Signal::SetLimit(limit, value), _) => return self.on_set_limit(limit, value),
            (Signal::Secret(part), _) if self.head.has_random() => {
                return self.add_to_secret(part);
            }
            (Signal::DiskCeiling(value), _) => return self.set_ceiling(true, value),
            (Signal::MemoryCeiling(value), _) => return self.set_ceiling(false, value),
            (Signal::Compact, _) => return self.rearrange_maps(Store::compact),
            (Signal::Begin(rules), 0) => self.on_begin(cluster, rules, Choices::default()),
            (Signal::BeginWith(rules, choices), 0) => self.on_begin(cluster, rules, choices),
            (_, 0) => return,
            (Signal::Rehearse(rules), _) => {
                return self.rehearse(cluster.position().0, rules);
            }
            (Signal::Switch(rules), it) if rules > it => {
                self.on_switch(cluster, rules, Choices::default())
            }
            (Signal::SwitchWith(rules, choices), it) if rules > it => {
                self.on_switch(cluster, rules, choices)
            }
            (Signal::Skipped(position), _) => self.confirm(position),
            _ => return,
        };
        result.unwrap_or_else(|cause| cluster.fail(cause));
        self.set_alarm(cluster);
        self.seal_what_is_due();
    }

    fn on_begin(
        &mut self,
        cluster: &mut Cluster<'_>,
        rules: u32,
        choices: Choices,
    ) -> Result<(), String> {
        withdraw(cluster, self.own_beginning());
        // A program without formats ignores every signal before this one, and has to end.
        if self.head.is_activated() {
            propose(cluster, Signal::Format(self.head.format));
        }
        self.log_choices(0, choices);
        self.begin(rules)?;
        self.check_receivers().map(|()| self.service.rebuild())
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
