//! Changes the rules in force: by a switch in the log, or by converting the snapshot of a shutdown
//! (docs/internals/typed.md).

use std::ops::RangeInclusive;

use cluster_service::Cluster;
use cluster_service::library::propose;
use cluster_service::managed::{Managed as _, skipped_value};
use runtime::point::is_bug_injected;
use wire::cluster::rules::{Choices, DEFAULTS_FORMAT, Signal};

use super::conversion::{Builds, Conversion};
use super::snapshot::find_tables;
use super::transaction::Run;
use super::{Runner, migration};
use crate::service::rules::Rules;
use crate::service::versions::Version;
use crate::state::disk::build::no_room;

const MANUAL: &str = "docs/services/service-versions.md";

/// The conversion of the snapshot of a shutdown.
pub(super) struct Pause {
    position: i64,
    /// The rules of the snapshot.
    rules: u32,
    pub(super) conversion: Conversion,
    /// Set if the new version needs a format that is not in force.
    pub(super) objection: Option<String>,
}

impl Runner {
    pub(super) fn begin(&mut self, rules: u32) -> Result<(), String> {
        let index = self.index_of(rules)?;
        self.service = (self.versions[index].new)();
        self.adopt(rules);
        Ok(())
    }

    /// Called after the head of a snapshot. Without fingerprints nothing would notice a log that
    /// goes on under the rules of the snapshot, so format 3 has no conversion.
    pub(super) fn begin_restore(&mut self) -> Result<(), String> {
        let rules = self.head.rules;
        let nearest = self.versions.iter().min_by_key(|it| it.number.abs_diff(rules));
        let (Some(position), Some(version), true) = (
            self.shutdown_position,
            nearest.filter(|it| it.number != rules),
            self.head.is_activated(),
        ) else {
            return self.begin(rules);
        };
        let conversion = match rules < version.number {
            true => Conversion::new(version.dropped_in_pause, None),
            // What an operator has given up is known only at the start, after the snapshot.
            false => Conversion::new(&[], Some((version.new)())),
        };
        let (number, declared) = (version.number, version.declared);
        let objection = self.choose_in_pause(number, declared);
        let remedy = |it| format!("{it}; until then, start the program with rules {rules} again");
        let objection = objection.map_err(remedy)?.map(remedy);
        self.pause = Some(Pause { position, rules, conversion, objection });
        self.release.gap_position = position;
        self.begin(number)
    }

    /// Refuses the start if a conversion has lost values that neither program nor operator named.
    pub(super) fn check_pause(&mut self) -> Result<(), String> {
        self.check_losses()?;
        let version = self.versions.iter().find(|it| it.number == self.head.rules);
        let Some((pause, version)) = self.pause.as_mut().zip(version) else { return Ok(()) };
        let result = pause.conversion.read_reports(&self.outbox, version.check_report);
        let result = result.and_then(|()| self.check_losses());
        // Before format 9 an old log may go on after a conversion that has lost reports.
        match self.pause.as_mut().filter(|_| self.head.format < DEFAULTS_FORMAT) {
            Some(pause) => pause.objection = pause.objection.take().or_else(|| result.err()),
            None => result?,
        }
        Ok(())
    }

    fn check_losses(&self) -> Result<(), String> {
        let Some(Pause { position, rules, conversion, .. }) = &self.pause else { return Ok(()) };
        let is_going_back = *rules > self.head.rules;
        let is_named =
            |it: &str| is_going_back && self.to_skip.contains(&skipped_value(*position, it));
        let Some((cause, paths)) = conversion.losses(is_named) else { return Ok(()) };
        let remedy = match is_going_back {
            true => format!(
                "on each member with `coracle skip PLACE {position} --values {}`",
                paths.join(",")
            ),
            false => format!("with `const DROPPED: &[&str] = &{paths:?};` in the service"),
        };
        Err(format!(
            "rules {} would lose stored values of rules {rules}: {cause}; start the program with \
             rules {rules} again, or give them up {remedy}",
            self.head.rules
        ))
    }

    /// The message for a record that no conversion can read.
    pub(super) fn unconvertible(&self, cause: &str) -> String {
        let (old, new) = (self.pause.as_ref().map_or(0, |it| it.rules), self.head.rules);
        format!(
            "cannot convert the state from rules {old} to rules {new}: {cause}; start the program \
             with rules {old} again; a new field of a row needs #[serde(default)], and other \
             changes need Previous::with ({MANUAL})"
        )
    }

    /// Changes neither the state nor its hash, because other programs may ignore the event or come
    /// to another result. A rehearsal of the rules in force cancels a preparation.
    pub(super) fn rehearse(&mut self, position: i64, rules: u32) {
        let range = self.head.rules + 1..=self.newest_rules();
        if !range.contains(&rules) || self.to_skip.contains(&position) {
            self.release.attempt_rules *= u32::from(self.release.preparation == 0);
            return self.end_preparation();
        } else if self.is_replaying {
            return;
        }
        let mut is_pending = false;
        self.set_running(Some(position));
        let result = self.range_to(rules).and_then(|range| {
            let declared = self.versions[*range.end()].declared;
            self.release.attempt_choices = declared.choices();
            self.check_next_version(rules, declared)?;
            if is_bug_injected("migration-not-rehearsed") {
                return Ok(());
            }
            migration::check_reports(&self.outbox, &self.versions[range.clone()])?;
            let (room, next) = (self.head.room, range.start() + 1);
            let copied = migration::copied_bytes(&*self.service, &self.versions[next]);
            if room.memory_left(self.service.sizes()).is_some_and(|it| copied > it) {
                return Err(no_room("memory"));
            }
            is_pending = !self.prepare(position, next);
            match self.preparation.as_mut().and_then(|it| it.refusal.take()) {
                Some(refusal) => return Err(refusal),
                None if is_pending => return Ok(()),
                None => {}
            }
            let is_activated = self.head.is_activated();
            self.migrate(Some(room.disk_left().unwrap_or(u64::MAX)), |service, versions, builds| {
                migration::rehearse(service, (&versions[range], builds), is_activated)
            })
        });
        if result.is_err() {
            self.end_preparation();
        }
        self.note_attempt(position, rules, result);
        self.release.preparation = is_pending.into();
    }

    /// Passes on the builds that the format in force has.
    fn migrate<T>(
        &mut self,
        room: Option<u64>,
        run: impl FnOnce(&mut Box<dyn Rules>, &[Version], Option<&mut Builds>) -> T,
    ) -> T {
        self.while_spilling(room, |it| {
            let mut none = (it.head.format >= DEFAULTS_FORMAT).then(Builds::new);
            let prepared = it.preparation.as_mut().filter(|it| it.refusal.is_none());
            run(&mut it.service, &it.versions, prepared.map(|it| &mut it.builds).or(none.as_mut()))
        })
    }

    pub(super) fn on_switch(
        &mut self,
        cluster: &mut Cluster<'_>,
        rules: u32,
        choices: Choices,
    ) -> Result<(), String> {
        // The checkpoint would keep the tables of the earlier rules alive.
        self.run = Run::default();
        if !self.head.is_activated() || is_bug_injected("migration-not-rehearsed") {
            let result = self.unless_skipped(cluster, 0, |this, _| {
                let range = this.range_to(rules)?;
                this.migrate(None, |it, versions, _| {
                    migration::run_unchecked(it, &versions[range])
                });
                this.log_choices(rules, choices);
                this.adopt(rules);
                Ok(())
            });
            return result.unwrap_or(Ok(()));
        }
        let position = cluster.position().0;
        let result = if self.to_skip.contains(&position) {
            Err("the switch is skipped".to_string())
        } else {
            let range = self.range_to(rules)?;
            self.set_running(Some(position));
            self.advance_builds(0);
            let reports = match self.head.format >= DEFAULTS_FORMAT {
                true => migration::check_reports(&self.outbox, &self.versions[range.clone()]),
                false => Ok(()),
            };
            let earlier = reports.and_then(|()| {
                self.migrate(None, |it, versions, builds| {
                    migration::commit(it, &versions[range], builds)
                })
            });
            earlier.map(|it| self.disk.retire(it))
        };
        self.end_preparation();
        // No later start has to repeat the migration, or to pass a refused switch.
        self.release.gap_position = position;
        if result.is_ok() {
            self.log_choices(rules, choices);
            self.adopt(rules);
        } else {
            // The state has changed since the rehearsal. A corrected program would succeed here, so
            // the log has to record the refusal.
            self.head.refused.insert(position);
            propose(cluster, Signal::Skipped(position));
        }
        self.note_attempt(position, rules, result);
        Ok(())
    }

    fn note_attempt(&mut self, position: i64, rules: u32, result: Result<(), String>) {
        self.set_running(None);
        let state = &mut self.release;
        (state.attempt_position, state.attempt_rules) = (position, rules);
        (state.refusal, state.preparation) = (result.err(), 0);
    }

    pub(super) fn adopt(&mut self, rules: u32) {
        self.head.rules = rules;
        self.apply_limits();
        self.apply_choices();
        let version = self.versions.iter().find(|it| it.number == rules);
        self.tables = version.map_or_else(Vec::new, |it| find_tables((it.new)()));
    }

    /// The indexes of the versions from the rules in force to these.
    fn range_to(&mut self, rules: u32) -> Result<RangeInclusive<usize>, String> {
        Ok(self.index_of(self.head.rules)?..=self.index_of(rules)?)
    }

    fn index_of(&mut self, rules: u32) -> Result<usize, String> {
        if let Some(index) = self.versions.iter().position(|it| it.number == rules) {
            return Ok(index);
        }
        self.lacks_earlier_rules = rules < self.newest_rules();
        let own: Vec<_> = self.versions.iter().map(|it| it.number.to_string()).collect();
        let remedy = match self.lacks_earlier_rules {
            true => "name them in Service::previous",
            false => "start a newer program",
        };
        let activation = if self.head.is_activated() { "" } else { "`coracle activate` and " };
        Err(format!(
            "the log needs rules {rules}, and this program has only rules {}: {remedy}; or release \
             with a pause: run {activation}`coracle shutdown` while the members have rules \
             {rules}, and then start this program on all of them ({MANUAL})",
            own.join(" and ")
        ))
    }
}
