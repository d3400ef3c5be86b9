//! Passes the votes of services to the core and to the other members, and appends the core's
//! markers and fingerprints (docs/internals/fingerprints.md).

mod awaited;
mod wait;

use consensus::fingerprints::Doubt;
use consensus::{ElectionState, FormatOptions, Input, PeerMessage};
use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::fingerprint::StateVote;
use wire::cluster::rules::FORMAT as NEWEST_FORMAT;
use wire::message::Message as _;
use wire::position::Position;

pub use awaited::awaited_text;
pub use wait::Wait;

use crate::features::operators::control::{Failure, Refusal, Request};
use crate::features::{Feature, Member, Route, Rows};

wire::counters! {
    pub const COUNTERS;
    /// The format in force: the earlier one until the newest is activated. Exists if a service
    /// needs a format.
    FORMAT = 953, "Cluster format" => "member_format";
    /// Why output waits for long: 1 the state of this member is not confirmed yet; on the leader
    /// also 2 too few services vote, 3 they disagree, 4 none is a witness. Otherwise 0.
    WAIT = 954, "Cluster fingerprint wait" => "member_fingerprint_wait";
    /// 1 while the output of this member waits for fingerprints, as it does while builds differ.
    HOLDS = 955, "Cluster output held" => "member_output_held";
    /// What the newest format waits for: 1 time, 2 a hold, 3 a member, 4 an older backup or
    /// standby, plus 256 times the id of the member concerned. 0 once it is in force.
    AWAITED = 957, "Cluster activation wait";
    /// Seconds for which all members still have to know the newest format.
    AWAITED_SECONDS = 958, "Cluster activation delay";
}

/// The format of a log that names none.
const FORMAT_BEFORE_ACTIVATION: i32 = 3;
const SEND_INTERVAL: Nanos = Nanos::from_millis(200);
/// A fingerprint takes milliseconds. After this time, the leader says why it has none.
const DOUBT_DELAY: Nanos = Nanos::from_secs(3);

#[derive(Default)]
pub(crate) struct Fingerprints {
    /// Whether a service of this member has a state hash.
    is_used: bool,
    next_send: Nanos,
    /// The commit position when this member first was in service. It is ready once its services may
    /// show their state there.
    first_commit: Option<Position>,
    is_confirmed: bool,
    /// The lasting doubt that is in the error log.
    reported: Option<Doubt>,
    is_confirming: bool,
}

impl Feature for Fingerprints {
    const MESSAGES: &[Route] = &[Route::of::<StateVote>("member_id")];
    const COUNTERS: Rows = COUNTERS;

    /// The next leader needs the votes for its first marker.
    fn on_core_message(&mut self, message: &PeerMessage, now: Now) {
        if matches!(message, PeerMessage::RequestVote(_)) {
            self.next_send = now.mono;
        }
    }

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
        if let Ok(vote) = StateVote::decode(bytes) {
            member.core.handle(now, Input::StateVote(vote));
        }
    }

    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        if self.is_used {
            self.show(member, now);
            self.execute_requests(member, now);
        }
        Ok(Work::NONE)
    }

    #[inline]
    fn before_tick(&mut self, member: &mut Member, _: bool, now: Now) -> Work {
        if !member.services.failures.is_empty() {
            for failed in member.services.failures.drain(..) {
                member.core.handle(now, Input::Failed(failed));
            }
        }
        while let Some(vote) = member.services.votes.pop() {
            self.on_own_vote(member, vote, now);
        }
        Work::NONE
    }

    #[inline]
    fn after_actions(&mut self, member: &mut Member, now: Now) -> Work {
        if self.is_used { self.send(member, now) } else { Work::NONE }
    }
}

impl Fingerprints {
    pub(super) fn new(Member { core, config, .. }: &mut Member, now: Now) -> Self {
        let snapshots = &config.snapshots;
        let keep =
            if config.follows_logged_keep() { snapshots.default_keep } else { snapshots.keep };
        let options = FormatOptions {
            delay: config.member.activation_delay.0,
            is_held: config.member.holds_format,
            keep_snapshots: keep,
        };
        core.handle(now, Input::FormatOptions(options));
        Self::default()
    }

    fn on_own_vote(&mut self, member: &mut Member, vote: StateVote, now: Now) {
        let (cluster_id, member_id) = (member.settings.cluster_id, member.settings.own.id.0);
        let status = member.core.status();
        let subject = |it: &StateVote| (it.service_id, it.marker_position);
        let is_known = status.fingerprints.own_votes().any(|it| subject(it) == subject(&vote));
        // The many votes of a replay must not displace the messages of an election.
        if !is_known && status.election_state == ElectionState::Closed {
            self.next_send = now.mono;
        }
        // The votes of a service that has lost its hash in a release are still needed.
        self.is_used |= vote.has_hash || vote.format > 0;
        let vote = StateVote { member_id, cluster_id, ..vote };
        member.core.handle(now, Input::StateVote(vote));
    }

    fn send(&mut self, Member { core, peers, .. }: &mut Member, now: Now) -> Work {
        if now.mono >= self.next_send {
            self.next_send = now.mono + SEND_INTERVAL;
            for vote in core.status().fingerprints.votes_to_send(now.mono) {
                peers.send_to_all(|buffer| vote.encode(buffer));
            }
        }
        Work::NONE.due(self.next_send)
    }

    fn show(&mut self, Member { core, counters, errors, .. }: &mut Member, now: Now) {
        let (status, recorder) = (core.status(), core.status().fingerprints);
        let released = recorder.own_votes().map(|it| it.released_position).min().unwrap_or(0);
        if status.election_state == ElectionState::Closed {
            let first_commit = self.first_commit.get_or_insert(status.commit_position);
            self.is_confirmed |= released >= first_commit.0;
        }
        let doubt = (status.is_leading && recorder.is_holding())
            .then(|| recorder.doubt(now.mono))
            .flatten()
            .filter(|(.., since)| now.mono - *since >= DOUBT_DELAY);
        let wait = match doubt {
            Some((Doubt::NoWitness, ..)) => Wait::NoWitness,
            Some((Doubt::Disagreement, ..)) => Wait::Disagreement,
            Some(_) => Wait::TooFewVotes,
            None if self.is_confirmed => Wait::None,
            None => Wait::Unconfirmed,
        };
        let doubt = doubt.map(|it| it.0);
        if std::mem::replace(&mut self.reported, doubt) != doubt && doubt.is_some() {
            errors.report(wait);
        }
        counters.set(FORMAT, format_of(recorder.own_votes()).into());
        let awaited = status.awaited_for_format(now.mono);
        counters.set(AWAITED, awaited.map_or(0, |it| awaited::code_of(it.0)));
        counters.set(AWAITED_SECONDS, awaited.map_or(0, |it| it.1.as_millis() / 1_000));
        counters.set(WAIT, wait as i64);
        counters.set(HOLDS, (released < i64::MAX).into());
    }

    fn execute_requests(&mut self, member: &mut Member, now: Now) {
        for request in member.requests.under_way() {
            let result = match request {
                Request::Activate => activate(member, now),
                Request::Confirm => self.confirm(member, now),
                _ => continue,
            };
            if result != Ok(false) {
                self.is_confirming &= request != Request::Confirm;
                member.requests.finish(request, &result.map(|_| 0).map_err(Failure::Declined));
            }
        }
    }

    /// Returns whether it is done.
    fn confirm(&mut self, Member { core, .. }: &mut Member, now: Now) -> Result<bool, Refusal> {
        let (status, recorder) = (core.status(), core.status().fingerprints);
        if !status.is_leading {
            return Err(Refusal::NotLeader);
        } else if matches!(recorder.doubt(now.mono), Some((Doubt::NoWitness, ..))) {
            self.is_confirming = true;
            core.handle(now, Input::WitnessWaived);
            return Ok(false);
        } else if !self.is_confirming {
            return Err(Refusal::NothingToConfirm);
        }
        Ok(recorder.own_votes().all(|it| it.is_witness))
    }
}

/// Returns whether the services have executed the entry.
fn activate(Member { core, .. }: &mut Member, now: Now) -> Result<bool, Refusal> {
    core.activate(now)?;
    Ok(format_of(core.status().fingerprints.own_votes()) >= NEWEST_FORMAT.cast_signed())
}

fn format_of<'a>(votes: impl Iterator<Item = &'a StateVote>) -> i32 {
    votes.map(|it| it.format).min().unwrap_or(0).max(FORMAT_BEFORE_ACTIVATION)
}
