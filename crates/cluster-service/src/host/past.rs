//! Passes markers and fingerprints to the [`Gate`](crate::fingerprints::Gate), and acts on what it
//! decides.

use std::io;

use runtime::files::Files;
use runtime::point::is_bug_injected;
use wire::cluster::fingerprint::{
    Fingerprint, FingerprintMessage, Marker, Receipt, SnapshotFingerprint, StateVote,
};
use wire::cluster::rules::{FORMAT, RUNNING_TIME_FORMAT, revision_of};
use wire::cluster::state_hash::StateHash;
use wire::position::Position;

use super::Host;
use crate::config::Config;
use crate::fingerprints::build::build_of;
use crate::fingerprints::receipt::Receipts;
use crate::fingerprints::{Difference, Gate, State};
use crate::interface::cluster::Event;

impl Host {
    /// Finds out the build, and what earlier processes have left. Returns the receipt of an orderly
    /// end of the same build, which no longer holds.
    pub(crate) fn open_gate(
        &mut self,
        files: &dyn Files,
        config: &Config,
    ) -> io::Result<Option<Receipt>> {
        let build = build_of(&mut *self.service, files);
        // Only a typed service has a hash for running receipts.
        self.receipts = Receipts::open(files, config, self.managed().is_some())?;
        self.last_build = self.receipts.as_ref().and_then(Receipts::latest).map(|it| it.build);
        self.gate = Gate::new(build, self.receipts.as_ref().and_then(Receipts::latest));
        self.receipts.as_ref().map_or(Ok(None), |it| it.take_final(build))
    }

    /// Calls the service.
    pub(super) fn state(&mut self) -> State {
        let mut hash = None;
        self.call("state_hash", |service, _| hash = service.state_hash());
        State {
            // Members that have emitted other events differ too.
            hash: hash.map(|it| it.cast_signed() ^ i64::from(self.tail.open.last.checksum)),
            rules: self.managed().map_or(0, |it| it.rules().cast_signed()),
            event_count: self.tail.newest(),
        }
    }

    /// Queues the hash for the comparison that names the members which differ.
    pub(super) fn report_hash(&mut self, state: State) {
        let Event { position, member_id, service_id, .. } = self.event;
        let Some(hash) = state.hash else { return };
        let log_position = position.0;
        let message = StateHash { log_position, hash, service_id, member_id, cluster_id: -1 };
        self.requests.report_state_hash(&message);
    }

    /// Queues the vote for the consensus module.
    pub(crate) fn report_vote(&mut self) {
        let Event { position, service_id, .. } = self.event;
        let (vote, format) = (self.gate.vote(position), self.managed().map(|it| it.format()));
        let (is_typed, format) = (format.is_some(), format.unwrap_or(0).cast_signed());
        // Keys and the wide window need a format too. Without a hash, each fingerprint is 0.
        let has_hash =
            vote.has_hash || self.wants_wide_window || self.agrees(|it| it.accepts_callers());
        let format = vote.format.max(format);
        let has_imported = self.managed().is_some_and(|it| it.has_imported());
        let vote = StateVote { service_id, is_typed, format, has_hash, has_imported, ..vote };
        self.requests.push(&vote, position);
    }

    /// The record of the gate in a snapshot that is being loaded.
    pub(crate) fn on_snapshot_fingerprint(
        &mut self,
        record: SnapshotFingerprint,
    ) -> Result<(), String> {
        check_format(record.format, record.revision)?;
        self.loaded = Some(record);
        if self.is_added {
            return Ok(());
        }
        self.gate.restore(&record);
        let position = self.event.position.0;
        if let Some(service) = self.managed().filter(|_| record.is_of_shutdown) {
            service.on_shutdown_snapshot(position);
        }
        Ok(())
    }

    /// The log since the snapshot shows a careless release only in the rows that it touches.
    pub(super) fn announce_new_build(&mut self) {
        if ![self.loaded.map(|it| it.build), self.last_build].contains(&Some(self.gate.build())) {
            self.managed().into_iter().for_each(|it| it.on_new_build());
        }
    }

    /// Called after `on_start`. The service fails if it has not come to the state of its snapshot.
    pub(super) fn check_start(&mut self) {
        let (state, position) = (self.state(), self.event.position);
        self.gate.on_start(self.has_snapshot.then_some(position), state);
        self.follow_gate();
        if self.gate.build() != 0
            && let Some(cause) = self.managed().and_then(|it| it.objection_to_release())
        {
            self.failure.get_or_insert(cause);
        }
        let Some(record) = self.loaded.filter(|_| self.compares(state)) else { return };
        let is_other_build = record.build != self.gate.build();
        let may_differ = self.managed().map_or(is_other_build, |it| it.is_converted());
        let hashes = (record.hash, state.hash.unwrap_or(0));
        if hashes.0 != hashes.1 && !(record.is_of_shutdown && may_differ) {
            let cause =
                self.describe(&Difference { since: position, position, hashes, rules: None });
            self.failure.get_or_insert(cause);
        }
    }

    /// A tool that has no build may run a service without its hash.
    const fn compares(&self, state: State) -> bool {
        state.hash.is_some() || self.gate.build() != 0
    }

    /// Precedes an event while the gate [needs it](crate::fingerprints::Gate::needs_attention).
    #[cold]
    pub(super) fn before_event(&mut self, is_new_term: bool) {
        self.check_receipt(self.gate.receipt_position());
        if !is_new_term {
            self.gate.before_entry();
        }
        if self.gate.is_open() {
            self.follow_gate();
        } else if !is_bug_injected("answers-while-builds-differ") {
            self.sessions.held.hold();
        }
    }

    /// The hash for running receipts, which is cheap enough for each command.
    #[inline]
    fn running_hash(&mut self) -> Option<i64> {
        let hash = self.managed()?.running_hash()?;
        Some(hash.cast_signed() ^ i64::from(self.tail.open.last.checksum))
    }

    pub(super) fn check_receipt(&mut self, position: Position) {
        if let Some(&receipt) = self.gate.receipt().filter(|it| it.log_position <= position.0) {
            let hash = if receipt.is_running { self.running_hash() } else { self.state().hash };
            self.gate.check_receipt(position, hash);
        }
    }

    /// Follows each command and timer while `has_receipts_work` is set.
    #[inline(never)]
    pub(super) fn after_command(&mut self, position: Position) {
        if self.has_failed() {
            return;
        }
        self.check_receipt(position);
        if self.writes_receipts
            && let Some(hash) = self.running_hash()
            && let Some(receipts) = &mut self.receipts
        {
            let (log_position, build) = (position.0, self.gate.build());
            receipts.write_running(Receipt { log_position, hash, build, is_running: true });
        }
    }

    /// What to leave at an orderly end.
    pub(super) fn final_receipt(&mut self) -> Option<Receipt> {
        let hash =
            (self.gate.needs_receipts() && self.has_joined_live).then(|| self.state().hash)??;
        let (log_position, build) = (self.gate.receipt_position().0, self.gate.build());
        Some(Receipt { log_position, hash, build, is_running: false })
    }

    /// Handles an entry that Aeron does not know.
    pub(super) fn on_own_entry(&mut self, message: &[u8]) -> Result<(), String> {
        let invalid = |error| format!("invalid log message: {error}");
        match FingerprintMessage::decode(message).map_err(invalid)? {
            Some(FingerprintMessage::Marker(marker)) => self.on_marker(&marker)?,
            Some(FingerprintMessage::Fingerprint(it)) => self.on_fingerprint(&it)?,
            Some(FingerprintMessage::Failed(it)) => return self.on_failed_entry(it),
            _ => {
                self.on_time_entry(message);
                return Ok(());
            }
        }
        self.follow_gate();
        if !self.has_failed() {
            self.report_vote();
        }
        Ok(())
    }

    fn on_marker(&mut self, marker: &Marker) -> Result<(), String> {
        check_format(marker.format, marker.revision)?;
        self.confirm_addition(marker)?;
        if marker.format >= RUNNING_TIME_FORMAT.cast_signed() {
            self.timeline.begin_announcements(self.event.millis());
        }
        self.check_receipt(self.gate.receipt_position());
        let state = self.state();
        self.marked = state;
        self.gate.on_marker(marker, self.event.position, state).map_err(|it| self.describe(&it))?;
        self.sessions.held.on_marker();
        self.report_hash(state);
        self.report_failures();
        Ok(())
    }

    fn on_fingerprint(&mut self, fingerprint: &Fingerprint) -> Result<(), String> {
        if fingerprint.service_id != self.event.service_id || !self.compares(self.marked) {
            return Ok(());
        }
        let result = self.gate.on_fingerprint(fingerprint);
        self.has_passed_pause = result.is_err_and(|it| it.rules.is_some());
        if result.map_err(|it| self.describe(&it))? {
            self.sessions.held.release_marked();
        }
        Ok(())
    }

    /// Lets the output leave that the gate has released.
    pub(crate) fn follow_gate(&mut self) {
        self.needs_attention = self.gate.needs_attention();
        self.tail.released = self.gate.released_event_count();
        if self.gate.releases(self.gate.last_event()) {
            self.sessions.held.release_all();
        }
        let is_continuing =
            |it: &Receipts| self.has_joined_live || it.is_continuing(self.gate.build());
        self.writes_receipts =
            self.gate.needs_receipts() && self.receipts.as_ref().is_some_and(is_continuing);
        self.has_receipts_work = self.writes_receipts || self.gate.receipt().is_some();
        if self.writes_receipts {
            self.after_command(self.gate.receipt_position());
        }
        self.sessions.send_released();
    }

    #[cold]
    fn describe(&mut self, difference: &Difference) -> String {
        let Difference { since: Position(since), position: Position(at), .. } = *difference;
        let (id, (expected, own)) = (self.event.service_id, difference.hashes);
        let hashes = format!("the hash {expected:016x}, not {own:016x}");
        let finding = match difference.rules {
            Some((rules, own)) => format!("rules {rules} were in force there, not {own}"),
            None if since == at => format!("its snapshot has {hashes}"),
            None => format!("the events after {since} have led to {hashes}"),
        };
        let skips = self.managed().and_then(|it| it.skipped().iter().find(|skip| !skip.1));
        let finding = match skips {
            Some((position, _)) => format!(
                "{finding}. If the others have executed what this member was told to skip, run \
                 `coracle skip PLACE {position} --undo`"
            ),
            None => finding,
        };
        let finding = match self.gate.first_failure().and(self.failures.last_cause.as_ref()) {
            Some(cause) => format!("{finding}. On this member, {cause}"),
            None => finding,
        };
        let change = match self.managed() {
            Some(_) => "A change of rules or types needs higher RULES",
            None => "A change of rules or of the state hash needs a switch or a pause",
        };
        format!(
            "the state of service {id} at log position {at} is not what the cluster has \
             acknowledged: {finding}. If this program is a new release, start the earlier one, \
             which finds everything as it was. {change} (docs/services/service-versions.md). \
             Otherwise the service is not deterministic (docs/services/state-hash.md)"
        )
    }
}

fn check_format(format: i32, revision: i32) -> Result<(), String> {
    let own = revision_of(format);
    if format > FORMAT.cast_signed() {
        Err(format!("format {format} is in force: start a later version of Coracle"))
    } else if revision == own {
        Ok(())
    } else {
        Err(format!(
            "this data has revision {revision} of format {format}, and this build reads only \
             revision {own}: the format was not final between two releases. Start the build that \
             has written the data, or begin a new cluster"
        ))
    }
}
