//! Frees the log's ports of a subscription that an earlier module has left in the archive.
//!
//! A follower's archive shares the module's sockets. If the module ends after it has requested a
//! recording that never begins, the archive keeps waiting for it, and keeps the sockets open.

use archive_client::{RecordingSubscription, Request};
use wire::counters::table::archive::RECORDING_POSITION;
use wire::uri::{ChannelUri, key};

use super::environment::Environment;
use super::recording::session_of_key;

/// Part of the channel with which a follower records the log.
const FOLLOWER_ALIAS: &str = "alias=log-cm";
/// More than the clusters that share an archive.
const LISTED_MAX: usize = 100;

/// Failures are ignored: the next attempt to follow a leader fails too, and searches again.
#[derive(Default)]
pub(super) struct Leftovers {
    search: Option<Request<Vec<RecordingSubscription>>>,
    stops: Vec<Request<bool>>,
}

impl Leftovers {
    /// Called when the driver has refused a socket for the leader's log.
    pub(super) fn search(&mut self, environment: &mut Environment) {
        let (stream, archive) = (Some(environment.log_stream()), &mut environment.archive);
        self.search.get_or_insert_with(|| {
            archive.list_recording_subscriptions(0, LISTED_MAX, stream, FOLLOWER_ALIAS)
        });
    }

    pub(super) fn poll(&mut self, environment: &mut Environment) {
        self.stops.retain(|request| environment.archive.take(*request).is_none());
        let Some(listed) = self.search.and_then(|it| environment.archive.take(it)) else { return };
        self.search = None;
        for subscription in listed.unwrap_or_default() {
            if is_left_over(&subscription, environment) {
                self.stops.push(environment.archive.stop_recording_subscription(subscription.id));
            }
        }
    }
}

/// Whether a subscription is older than this module, and records nothing. One that records may be
/// that of another cluster.
fn is_left_over(subscription: &RecordingSubscription, environment: &Environment) -> bool {
    let channel = ChannelUri::parse(&subscription.channel).ok();
    let session = channel.and_then(|it| it.value(key::SESSION_ID)?.parse().ok());
    let records = environment.handle.counters().records();
    let mut recordings = records.filter(|it| it.type_id == RECORDING_POSITION.type_id);
    subscription.id < environment.handle.client_id().0
        && session.is_some()
        && !recordings.any(|it| session_of_key(&it.key) == session)
}
