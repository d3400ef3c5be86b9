//! [`Recorder`]: decides when a leader appends markers and fingerprints, and what they say.

use alloc::collections::VecDeque;

use wire::cluster::fingerprint::{Failed, Fingerprint, Marker, StateVote};
use wire::cluster::rules::{
    DEFAULTS_FORMAT, FAILURES_FORMAT, FINGERPRINTS_FORMAT, FORMAT, RUNNING_TIME_FORMAT,
};
use wire::position::Position;
use wire::time::Nanos;

use super::FingerprintRule;
use super::activation::{Awaited, Wait};
use super::votes::{Doubt, Votes};
use crate::id::MemberId;
use crate::interface::config::FormatOptions;

/// The time between markers under load, while no output waits for them.
const INTERVAL: Nanos = Nanos::from_secs(1);
/// A burst of events has ended after this time without another.
const QUIET: Nanos = Nanos::from_millis(20);
/// Markers after bursts are at least this far apart, and [`SPACING_FACTOR`] times as far as the
/// last fingerprint took. So a service whose hash is slow spends little of its time on it.
const SPACING_MIN: Nanos = Nanos::from_millis(50);
const SPACING_FACTOR: i64 = 20;
/// For how long a snapshot waits for a fingerprint, and a marker without one holds up the next.
const PATIENCE: Nanos = Nanos::from_secs(5);

/// An entry that is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Entry {
    /// The timer event that activates fingerprints, or later failures, for a typed service.
    Format,
    /// Lets the services hash their states.
    Marker(Marker),
    /// Records the hash of one service.
    Fingerprint(Fingerprint),
    /// Names handlers that have failed on the quorum of the fingerprint that follows.
    Failed(Failed),
}

/// What the leader is about to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    /// Append events.
    Serve,
    /// Hand over. No output may be left waiting.
    HandOver,
    /// Request a snapshot, which services take only of a confirmed state.
    Snapshot,
    /// The same, and then end the cluster.
    Shutdown,
}

/// The last marker of this term.
#[derive(Clone, Copy, Debug, Hash)]
struct Round {
    position: Position,
    began: Nanos,
    precedes_shutdown: bool,
    /// The services below this id have their fingerprints.
    next_service_id: i32,
    /// Whether each of those has ended the waiting of output.
    has_released: bool,
    /// While the log ends here, no event has followed the marker.
    quiet_end: Position,
}

/// What a member knows only for the term that it leads.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Term {
    is_active: bool,
    /// The format of the next marker, and that which the services have from the log.
    format: u32,
    logged_format: u32,
    /// Whether the log had no command when the term began.
    is_new: bool,
    is_format_due: bool,
    /// For the markers: see [`Marker::keep_snapshots`].
    keep_snapshots: i32,
    wait: Wait,
    /// Whether output waits for fingerprints.
    is_holding: bool,
    round: Option<Round>,
    spacing: Nanos,
    /// The end of the log, and since when it has been there.
    end: (Position, Nanos),
    /// Since when a snapshot has been waiting.
    waits_since: Option<Nanos>,
}

/// The part of a member that turns votes into entries of the log.
#[derive(Clone, Debug, Hash)]
pub struct Recorder {
    votes: Votes,
    term: Term,
    /// What has failed in this member's service before its last marker, and is not appended yet.
    failures: VecDeque<Failed>,
    /// The output of that service waits for a marker after this position.
    failed_at: Position,
    options: FormatOptions,
    /// When an older backup or standby has last asked this member.
    older_copy_at: Option<Nanos>,
}

impl Recorder {
    /// For a member that has no votes yet.
    #[must_use]
    pub fn new(own_id: MemberId, member_count: usize, service_count: usize) -> Self {
        let votes = Votes::new(own_id, member_count, service_count);
        let (term, failures, failed_at, options, older_copy_at) = Default::default();
        Self { votes, term, failures, failed_at, options, older_copy_at }
    }

    pub(crate) const fn set_options(&mut self, options: FormatOptions) {
        self.options = options;
    }

    /// A backup or standby that lacks the newest format has asked this member.
    pub(crate) const fn on_older_copy(&mut self, now: Nanos) {
        self.older_copy_at = Some(now);
    }

    /// From now on, only the votes of these members count.
    pub(crate) fn set_members(&mut self, members: &[MemberId]) {
        self.votes.set_members(members);
    }

    /// Switches a rule off, for tests.
    pub const fn switch_off(&mut self, rule: FingerprintRule) {
        self.votes.switched_off = Some(rule);
    }

    /// The caller has checked that the vote is of a member.
    pub fn on_vote(&mut self, vote: StateVote, now: Nanos) {
        self.votes.add(vote, now);
    }

    /// A service of this member names its failures, before its vote at that marker.
    pub fn on_own_failure(&mut self, failed: Failed) {
        if failed.marker_position == 0 {
            self.failed_at = Position(failed.position);
            return;
        }
        if self.failures.back().is_some_and(|it| it.marker_position != failed.marker_position) {
            self.failures.clear();
        }
        self.failures.push_back(failed);
    }

    /// The format that [`Entry::Format`] names. Format 5 changes nothing for a typed service.
    pub(crate) const fn signalled_format(&self) -> u32 {
        if self.term.format < FAILURES_FORMAT { FINGERPRINTS_FORMAT } else { self.term.format }
    }

    /// The last votes of this member's services.
    pub fn own_votes(&self) -> impl Iterator<Item = &StateVote> + Clone {
        self.votes.all_own()
    }

    /// The same, with what the other members have to know about this one.
    pub fn votes_to_send(&self, now: Nanos) -> impl Iterator<Item = StateVote> + Clone {
        let age_s = |at: Nanos| ((now - at).as_millis() / 1_000).try_into().unwrap_or(i32::MAX);
        let (holds_format, older_copy_age_s) =
            (self.options.is_held, self.older_copy_at.map_or(-1, age_s));
        self.own_votes().map(move |it| StateVote { holds_format, older_copy_age_s, ..*it })
    }

    /// How many snapshots the executed log tells members to keep; 0 for no purges.
    #[must_use]
    pub fn logged_keep_snapshots(&self) -> u32 {
        self.own_votes().map(|it| it.keep_snapshots).fold(0, i32::max).cast_unsigned()
    }

    fn logged_wait_s(&self) -> i32 {
        self.own_votes().map(|it| it.waited_s).min().unwrap_or(0).max(0)
    }

    /// This member has begun a term. Its services have voted after the last entry before it.
    pub fn begin_term(&mut self, now: Nanos) {
        let own = || self.votes.all_own();
        let format = own().map(|it| it.format).fold(0, i32::max).cast_unsigned();
        self.term = Term {
            is_active: format > 0,
            format,
            logged_format: format,
            is_new: own().all(|it| it.is_new) && own().next().is_some(),
            is_holding: own().any(|it| it.released_position < i64::MAX),
            keep_snapshots: self.logged_keep_snapshots().cast_signed(),
            wait: Wait::resume(self.logged_wait_s(), now),
            ..Term::default()
        };
        self.votes.is_witness_waived = false;
        // Only Coracle runs typed services, so the other members need not be heard first.
        let is_typed = self.own_votes().any(|it| it.is_typed);
        let is_new = self.term.is_new && self.own_votes().any(|it| it.has_hash);
        let own_id = self.own_votes().next().map(|it| MemberId(it.member_id));
        let is_heard = own_id.is_some_and(|it| self.is_heard(it, now));
        if is_heard && is_new && is_typed {
            self.activate_common_format(now);
        } else if is_heard && self.has_imported() {
            self.activate_format(self.votes.common_format(now));
            self.term.is_format_due = true;
        }
    }

    /// Whether a service of this member waits for the [`Entry::Format`] with which its imported
    /// state begins. No other event may precede that.
    pub(crate) fn has_imported(&self) -> bool {
        self.own_votes().any(|it| it.has_imported)
    }

    /// Whether all services of a member are heard, and know the newest format.
    #[must_use]
    pub(crate) fn knows_format(&self, member: MemberId, now: Nanos) -> bool {
        self.votes.knows_format(member, FORMAT, now)
    }

    /// Whether all services of a member are heard, and know fingerprints.
    pub(crate) fn is_heard(&self, member: MemberId, now: Nanos) -> bool {
        self.votes.knows_format(member, FINGERPRINTS_FORMAT, now)
    }

    /// Whether the newest format is in force, or is about to be.
    pub(crate) const fn has_newest_format(&self) -> bool {
        self.term.format >= FORMAT
    }

    /// Whether services take the running time from this leader's announcements.
    pub(crate) const fn has_running_time(&self) -> bool {
        self.term.logged_format >= RUNNING_TIME_FORMAT
    }

    /// Whether this is a new cluster that waits to hear all its members before it activates. A
    /// service on bytes may come to need a format only within the term.
    pub(crate) fn awaits_members(&self) -> bool {
        self.term.is_new && !self.term.is_active && self.own_votes().any(|it| it.has_hash)
    }

    /// Puts the newest format in force, with the next entries.
    pub fn activate(&mut self) {
        self.activate_format(FORMAT);
    }

    /// As the leader: counts the time in which `members` know the newest format, and activates it
    /// once that is long enough.
    #[inline]
    pub(crate) fn advance_wait(&mut self, members: impl Iterator<Item = MemberId>, now: Nanos) {
        if self.has_newest_format() || !self.term.wait.is_check_due(now) {
            return;
        }
        let survey = self.votes.survey(self.votes_to_send(now), members, now);
        let is_over = self.term.wait.advance(&survey, self.options.delay, now);
        if is_over && self.own_votes().any(|it| it.has_hash) {
            self.activate();
        }
    }

    /// What the newest format waits for, and the rest of the delay; `None` if it is in force.
    pub(crate) fn awaited(
        &self,
        members: impl Iterator<Item = MemberId>,
        leads: bool,
        now: Nanos,
    ) -> Option<(Awaited, Nanos)> {
        self.own_votes().find(|it| it.format < FORMAT.cast_signed())?;
        let logged = Nanos::from_secs(self.logged_wait_s().into());
        let (delay, waited) =
            (self.options.delay, if leads { self.term.wait.waited } else { logged });
        let survey = self.votes.survey(self.votes_to_send(now), members, now);
        Some((survey.awaited(delay), (delay - waited).max(Nanos(0))))
    }

    /// For a new cluster: puts the newest format in force that ends no member which is heard. This
    /// is the only time at which a log begins to ask for purges.
    pub(crate) fn activate_common_format(&mut self, now: Nanos) {
        self.activate_format(self.votes.common_format(now).max(FINGERPRINTS_FORMAT));
        if self.term.format >= DEFAULTS_FORMAT && self.own_votes().any(|it| it.is_typed) {
            self.term.keep_snapshots = self.options.keep_snapshots.try_into().unwrap_or(i32::MAX);
        }
    }

    fn activate_format(&mut self, format: u32) {
        let signalled = self.term.is_active.then(|| self.signalled_format());
        self.term.format = self.term.format.max(format);
        self.term.wait.next_s = 0;
        let is_typed = self.own_votes().any(|it| it.is_typed);
        self.term.is_format_due |= is_typed && signalled != Some(self.signalled_format());
        if !self.term.is_active {
            self.term = Term { is_active: true, is_holding: true, ..self.term };
        }
    }

    /// Lets a quorum confirm the last marker, although no witness is among it.
    pub(crate) const fn waive_witness(&mut self) {
        self.votes.is_witness_waived = true;
    }

    /// Whether the log has markers.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        self.term.is_active
    }

    /// Whether output waits for fingerprints.
    #[must_use]
    pub const fn is_holding(&self) -> bool {
        self.term.is_active && self.term.is_holding
    }

    /// Whether the first marker of the term is missing. No command may precede it, because it says
    /// whether the answers of this leader's build wait.
    #[inline]
    #[must_use]
    pub const fn lacks_first_marker(&self) -> bool {
        self.term.is_active && self.term.round.is_none()
    }

    /// Whether the leader may do what it intends, with a log that ends at `end`.
    #[must_use]
    pub(crate) fn allows(&self, intent: Intent, end: Position, now: Nanos) -> bool {
        let Some(round) = self.term.round else { return !self.term.is_active };
        let is_confirmed = round.quiet_end == end && self.is_complete(&round);
        let is_hopeless = || {
            self.term.waits_since.is_some_and(|since| now - since >= PATIENCE)
                || self.doubt(now).is_some() && self.votes.have_all_voted(round.position, now)
        };
        match intent {
            Intent::Serve => true,
            Intent::HandOver => is_confirmed || !self.term.is_holding,
            Intent::Snapshot => is_confirmed || is_hopeless(),
            Intent::Shutdown => is_confirmed && round.precedes_shutdown || is_hopeless(),
        }
    }

    /// Why the last marker has no fingerprint, and since when; `None` if it has one or can get it.
    #[must_use]
    pub fn doubt(&self, now: Nanos) -> Option<(Doubt, Position, Nanos)> {
        let round = self.term.round.filter(|it| !self.is_complete(it))?;
        let doubt = self.votes.decide(round.next_service_id, round.position, now).err()?;
        Some((doubt, round.position, round.began))
    }

    /// The entry to append now. Report it with [`Self::on_appended`] once it is in the log.
    pub fn next_entry(&mut self, intent: Intent, end: Position, now: Nanos) -> Option<Entry> {
        let term = &mut self.term;
        if !term.is_active {
            return None;
        } else if term.is_format_due {
            return Some(Entry::Format);
        }
        if term.end.0 != end {
            term.end = (end, now);
        }
        let is_waiting = matches!(intent, Intent::Snapshot | Intent::Shutdown);
        term.waits_since = is_waiting.then(|| term.waits_since.unwrap_or(now));
        let do_builds_differ = self.votes.do_builds_differ(now);
        if let Some(entry) = self.verdict(do_builds_differ, now) {
            return Some(entry);
        }
        let has_defaults = self.term.format >= DEFAULTS_FORMAT;
        (self.marker_due(intent, do_builds_differ) <= now).then_some(Entry::Marker(Marker {
            holds: self.term.is_holding || do_builds_differ,
            precedes_shutdown: intent == Intent::Shutdown,
            keep_snapshots: self.term.keep_snapshots,
            waited_s: self.term.wait.next_s,
            service_count: if has_defaults { self.votes.service_count } else { 0 },
            ..Marker::of_format(self.term.format.cast_signed())
        }))
    }

    /// When [`Self::next_entry`] has an entry, unless an event or a vote comes first.
    #[must_use]
    pub fn due(&self, intent: Intent, now: Nanos) -> Nanos {
        match self.term.is_active {
            true => self.marker_due(intent, self.votes.do_builds_differ(now)).max(now),
            false => Nanos::MAX,
        }
    }

    /// The entry of [`Self::next_entry`] is in the log, and ends at `position`.
    pub fn on_appended(&mut self, entry: &Entry, position: Position, now: Nanos) {
        let term = &mut self.term;
        match (entry, &mut term.round) {
            (Entry::Format, _) => term.is_format_due = false,
            (Entry::Marker(marker), round) => {
                (term.is_holding, term.logged_format) = (marker.holds, term.format);
                term.wait.logged_s = marker.waited_s;
                *round = Some(Round {
                    position,
                    began: now,
                    precedes_shutdown: marker.precedes_shutdown,
                    next_service_id: 0,
                    has_released: true,
                    quiet_end: position,
                });
            }
            (Entry::Fingerprint(fingerprint), Some(round)) => {
                if round.quiet_end == term.end.0 {
                    round.quiet_end = position;
                }
                round.next_service_id += 1;
                round.has_released &= fingerprint.build != 0;
                if round.next_service_id == self.votes.service_count {
                    term.is_holding &= !round.has_released;
                    let took = (now - round.began).0.saturating_mul(SPACING_FACTOR);
                    term.spacing = Nanos(took).clamp(SPACING_MIN, INTERVAL);
                    self.votes.is_witness_waived = false;
                }
            }
            (Entry::Failed(_), Some(round)) => {
                if round.quiet_end == term.end.0 {
                    round.quiet_end = position;
                }
                self.failures.pop_front();
            }
            (Entry::Fingerprint(_) | Entry::Failed(_), None) => {}
        }
        term.end.0 = position;
    }

    /// An entry from `begin` to `end` requests a snapshot, a suspension or its end. It changes no
    /// state. A marker after it would let an idle log grow, so that the next snapshot became due.
    pub(crate) fn on_action(&mut self, begin: Position, end: Position) {
        if let Some(round) = self.term.round.as_mut().filter(|it| it.quiet_end == begin) {
            round.quiet_end = end;
        }
    }

    const fn is_complete(&self, round: &Round) -> bool {
        round.next_service_id == self.votes.service_count
    }

    /// The next entry that records what a quorum had at the last marker.
    fn verdict(&self, do_builds_differ: bool, now: Nanos) -> Option<Entry> {
        let round = self.term.round.filter(|it| !self.is_complete(it))?;
        let service_id = round.next_service_id;
        let StateVote { hash, rules, .. } =
            self.votes.decide(service_id, round.position, now).ok()?;
        let marker_position = round.position.0;
        if rules & StateVote::HAS_FAILURES != 0 && !self.votes.lacks(FingerprintRule::Failures) {
            // Only the own service names the failures. If that is outvoted, this leader gives way.
            let own = self.votes.own(service_id);
            own.filter(|it| (it.marker_position, it.hash) == (marker_position, hash))?;
            if let Some(failed) = self.failures.front() {
                return Some(Entry::Failed(*failed));
            }
        }
        let build = if do_builds_differ { 0 } else { self.votes.own(service_id)?.build };
        let rules = rules & !StateVote::HAS_FAILURES;
        Some(Entry::Fingerprint(Fingerprint { marker_position, hash, build, service_id, rules }))
    }

    fn marker_due(&self, intent: Intent, do_builds_differ: bool) -> Nanos {
        const AT_ONCE: Nanos = Nanos(i64::MIN);
        let Term { is_holding, spacing, end: (end, quiet_since), wait, .. } = self.term;
        let Some(round) = self.term.round else { return AT_ONCE };
        let has_events = round.quiet_end != end;
        match intent {
            _ if do_builds_differ && !is_holding => AT_ONCE,
            _ if self.term.logged_format < self.term.format => AT_ONCE,
            Intent::Shutdown if !round.precedes_shutdown => AT_ONCE,
            // A newer marker would only make services that lag miss this one too.
            _ if !self.is_complete(&round) && has_events => round.began + PATIENCE,
            _ if !self.is_complete(&round) => Nanos::MAX,
            _ if is_holding && (has_events || !do_builds_differ) => AT_ONCE,
            _ if self.failed_at > round.position => AT_ONCE,
            Intent::Serve if wait.next_s != wait.logged_s => AT_ONCE,
            _ if !has_events => Nanos::MAX,
            Intent::Snapshot | Intent::Shutdown => AT_ONCE,
            Intent::HandOver => Nanos::MAX,
            Intent::Serve => {
                (round.began + INTERVAL).min((quiet_since + QUIET).max(round.began + spacing))
            }
        }
    }
}

#[cfg(test)]
mod tests;
