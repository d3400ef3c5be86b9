//! Finds a snapshot for a service whose program lacks the rules that this member's log needs.
//!
//! ```text
//! service -- SnapshotWanted --> module     the service has failed, and reads no log any more
//! service <-- SnapshotSought -- module     fetches a later snapshot, and votes meanwhile
//! service <-- TrySnapshot ----- module     the copy is complete
//! service -- SnapshotTried ---> module     if it has loaded, both start again and install it
//! service <- SnapshotNotFound - module     the service ends with its error
//! ```
//! Only the trial shows whether a snapshot fits the program. Nothing is deleted before it.

use consensus::{LeadershipTermId, NewLeadershipTerm, PeerMessage};
use runtime::{Nanos, Now};
use wire::cluster::snapshot_join::{
    SnapshotNotFound, SnapshotSought, SnapshotTried, SnapshotWanted, TrySnapshot,
};
use wire::message::Message;
use wire::position::Position;

use super::{Fetch, FetchResult, Guide, JoinContext, JoinError, LeaderSearch, Need};
use crate::features::repair::reports;

/// How long the member waits for another member that leads.
const LEADER_TIMEOUT: Nanos = Nanos::from_secs(10);
const FAILURES_MAX: usize = 5;
/// Messages to the service are repeated, because they may meet back pressure.
const SEND_INTERVAL: Nanos = Nanos::from_millis(100);

pub(super) struct LaterSnapshot {
    service_id: i32,
    /// Snapshots up to this position are of no use.
    after: Position,
    log_term: LeadershipTermId,
    state: State,
    failures: usize,
    /// Why the last snapshot that the service has tried does not fit.
    unfit: Option<String>,
    next_send: Nanos,
}

enum State {
    FindingLeader(LeaderSearch),
    Fetching(Box<Fetch>),
    /// Contains the reason.
    GivenUp(String),
}

impl LaterSnapshot {
    /// `log_term` is the last term of this member's log. With an `obstacle`, nobody is asked.
    pub(super) fn new(
        wanted: SnapshotWanted,
        log_term: LeadershipTermId,
        obstacle: Option<&str>,
        now: Now,
    ) -> Self {
        Self {
            service_id: wanted.service_id,
            after: Position(wanted.log_position),
            log_term,
            state: obstacle
                .map_or_else(|| find_leader(log_term, now), |it| State::GivenUp(it.into())),
            failures: 0,
            unfit: None,
            next_send: now.mono,
        }
    }

    pub(super) fn on_leader_message(&mut self, message: &NewLeadershipTerm, now: Now) {
        match &mut self.state {
            State::FindingLeader(it) => it.on_message(&PeerMessage::NewLeadershipTerm(*message)),
            State::Fetching(fetch) => fetch.on_leader_message(message, now),
            State::GivenUp(_) => {}
        }
    }

    pub(super) fn on_tried(&mut self, tried: &SnapshotTried<'_>) {
        if let State::Fetching(fetch) = &mut self.state
            && fetch
                .on_trial(tried.service_id)
                .is_some_and(|it| it.recording_id.0 == tried.recording_id)
        {
            let cause = String::from_utf8_lossy(tried.cause).into_owned();
            fetch.end_trial(if cause.is_empty() { Ok(()) } else { Err(cause) });
        }
    }

    /// Returns true once a snapshot that fits is ready to be installed. See [`Fetch::poll`].
    pub(super) fn poll(
        &mut self,
        context: &mut JoinContext<'_>,
        ids_in_use: impl FnOnce() -> Vec<i64>,
        now: Now,
    ) -> bool {
        // No member repairs a copy that is not installed, so the snapshot is fetched again.
        if let State::Fetching(fetch) = &mut self.state
            && let Some(copy) = fetch.on_trial(self.service_id)
            && reports(context.handle, None).any(|it| it.recording_id == copy.recording_id.0)
        {
            fetch.fail_trial(JoinError::Damaged(copy.recording_id.0));
        }
        self.state = match &mut self.state {
            State::FindingLeader(search) => match search.poll(context, now) {
                None => return false,
                Some(None) => State::GivenUp("no other member leads".to_string()),
                Some(Some(leader)) => {
                    let need = Need::After(self.after);
                    State::Fetching(Box::new(Fetch::new(
                        Guide::Leader(leader),
                        need,
                        self.failures,
                    )))
                }
            },
            State::Fetching(fetch) => match fetch.poll(context, ids_in_use, now) {
                None => return false,
                Some(FetchResult::Fetched) => return true,
                Some(FetchResult::Failed(error)) => self.after_failure(error, now),
                Some(FetchResult::Unnecessary) => find_leader(self.log_term, now),
            },
            State::GivenUp(_) => return false,
        };
        false
    }

    fn after_failure(&mut self, error: JoinError, now: Now) -> State {
        self.failures += 1;
        if let JoinError::Unfit { position, .. } = error {
            (self.after, self.unfit) = (position, Some(error.to_string()));
        }
        match error {
            JoinError::NoSnapshot { reasons, .. } => {
                State::GivenUp(self.unfit.take().unwrap_or(reasons))
            }
            error if self.failures >= FAILURES_MAX => State::GivenUp(error.to_string()),
            _ => find_leader(self.log_term, now),
        }
    }

    /// The message that tells the service how far the search is, if one is due.
    pub(super) fn next_message(&mut self, now: Now) -> Option<Vec<u8>> {
        if now.mono < self.next_send {
            return None;
        }
        self.next_send = now.mono + SEND_INTERVAL;
        let service_id = self.service_id;
        let trial = match &self.state {
            State::GivenUp(cause) => {
                return encode(&SnapshotNotFound { service_id, cause: cause.as_bytes() });
            }
            State::Fetching(fetch) => fetch.on_trial(service_id),
            State::FindingLeader(_) => None,
        };
        let Some(entry) = trial else { return encode(&SnapshotSought { service_id }) };
        let request = TrySnapshot {
            recording_id: entry.recording_id.0,
            leadership_term_id: entry.term.0,
            log_position: entry.position.0,
            timestamp: entry.timestamp,
            service_id,
        };
        encode(&request)
    }
}

fn encode<'a>(message: &impl Message<'a>) -> Option<Vec<u8>> {
    let mut bytes = vec![0; message.encoded_length()];
    message.encode(&mut bytes).is_ok().then_some(bytes)
}

fn find_leader(log_term: LeadershipTermId, now: Now) -> State {
    let waits_for_election = true;
    State::FindingLeader(LeaderSearch::new(log_term, now.mono + LEADER_TIMEOUT, waits_for_election))
}
