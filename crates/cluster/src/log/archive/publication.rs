//! The leader's publication of the log. It has a destination for each other member, unless the
//! channel of the log names one endpoint for all.

use archive_client::Recording;
use client::{ExclusivePublication, Pending};
use consensus::MemberId;
use runtime::{Nanos, Now};
use wire::position::{Position, SessionId, TermId};

use super::environment::Environment;
use super::{LogArchive, LogFault};
use crate::log::publisher::LogPublisher;
use crate::options::channels::{self, LogEnd, Tags};
use crate::options::members::ClusterMember;

/// A destination that could not be added is requested again after this time. The cause may be
/// temporary, such as a host name that does not resolve.
const RETRY_INTERVAL: Nanos = Nanos::from_secs(1);
/// MTU in bytes of a log whose channel sets none: the default of the driver.
const MTU_DEFAULT: i32 = 1408;

/// The log's publication, requested or open.
pub(super) struct LogPublication {
    tags: Tags,
    state: State,
    destinations: Vec<Destination>,
}

enum State {
    Adding(Pending<ExclusivePublication>),
    Ready(Box<LogPublisher>),
}

struct Destination {
    channel: String,
    state: DestinationState,
}

enum DestinationState {
    Adding(Pending<()>),
    Added,
    Refused { retry_at: Nanos },
}

impl LogPublication {
    /// Requests the publication. It continues `recording`, which ends at `position`. Without a
    /// recording it begins at `position`: 0, or the position of the snapshot that was loaded.
    pub(super) fn create(
        environment: &Environment,
        recording: Option<&Recording>,
        position: Position,
    ) -> Self {
        let Environment { handle, settings, channels, .. } = environment;
        let tags = next_tags(environment);
        let end = log_end(environment, recording, position);
        let is_only_member = settings.consensus.members.len() == 1;
        let binds_source = channels.log_control_enabled;
        let own = &settings.own;
        let channel =
            channels::log_publication(&settings.log, own, tags, end, is_only_member, binds_source);
        let stream_id = environment.log_stream();
        let pending = handle.add_exclusive_publication(&channel.to_string(), stream_id);
        Self { tags, state: State::Adding(pending), destinations: Vec::new() }
    }

    pub(super) const fn tags(&self) -> Tags {
        self.tags
    }

    pub(super) fn publisher(&mut self) -> Option<&mut LogPublisher> {
        match &mut self.state {
            State::Adding(_) => None,
            State::Ready(publisher) => Some(publisher),
        }
    }

    pub(super) fn session_id(&self) -> Option<SessionId> {
        match &self.state {
            State::Adding(_) => None,
            State::Ready(publisher) => Some(publisher.publication().session_id()),
        }
    }

    /// Returns the session id once, as soon as the publication is open. All other calls return
    /// `None`. Does not wait for destinations: a refused destination is requested again until the
    /// driver adds it.
    pub(super) fn poll(
        &mut self,
        environment: &Environment,
        now: Now,
    ) -> Result<Option<SessionId>, LogFault> {
        match &mut self.state {
            State::Adding(pending) => {
                let Some(publication) = pending.poll()? else { return Ok(None) };
                let session_id = publication.session_id();
                let add = |channel| Destination::add(&publication, channel);
                self.destinations =
                    destination_channels(environment).into_iter().map(add).collect();
                self.state = State::Ready(Box::new(LogPublisher::new(publication)));
                Ok(Some(session_id))
            }
            State::Ready(publisher) => {
                for destination in &mut self.destinations {
                    destination.poll(publisher.publication(), now);
                }
                Ok(None)
            }
        }
    }

    /// When to poll again to request a refused destination; `Nanos::MAX` if none was refused.
    pub(super) fn due(&self) -> Nanos {
        let retries = self.destinations.iter().map(|destination| match destination.state {
            DestinationState::Refused { retry_at } => retry_at,
            DestinationState::Adding(_) | DestinationState::Added => Nanos::MAX,
        });
        retries.min().unwrap_or(Nanos::MAX)
    }
}

impl LogArchive {
    /// Uses these endpoints from now on. A leader sends its log to them at once.
    pub(crate) fn set_members(&mut self, members: &[ClusterMember]) {
        self.environment.settings.members = members.to_vec();
        let Some(LogPublication { state: State::Ready(publisher), destinations, .. }) =
            &mut self.publication
        else {
            return;
        };
        let (publication, channels) =
            (publisher.publication(), destination_channels(&self.environment));
        for old in destinations.extract_if(.., |it| !channels.contains(&it.channel)) {
            // If the removal fails, the old destination stays until the next election.
            drop(publication.remove_destination(&old.channel));
        }
        for channel in channels {
            if destinations.iter().all(|it| it.channel != channel) {
                destinations.push(Destination::add(publication, channel));
            }
        }
    }

    /// The next publication is for a leader with these voters.
    pub(crate) fn set_voters(&mut self, voters: &[MemberId]) {
        self.environment.settings.consensus.members = voters.to_vec();
    }
}

impl Destination {
    fn add(publication: &ExclusivePublication, channel: String) -> Self {
        Self { state: DestinationState::Adding(publication.add_destination(&channel)), channel }
    }

    fn poll(&mut self, publication: &ExclusivePublication, now: Now) {
        match &mut self.state {
            DestinationState::Added => {}
            DestinationState::Adding(pending) => match pending.poll() {
                Ok(None) => {}
                Ok(Some(())) => self.state = DestinationState::Added,
                Err(_) => {
                    let retry_at = now.mono + RETRY_INTERVAL;
                    self.state = DestinationState::Refused { retry_at };
                }
            },
            DestinationState::Refused { retry_at } if now.mono < *retry_at => {}
            DestinationState::Refused { .. } => {
                let pending = publication.add_destination(&self.channel);
                self.state = DestinationState::Adding(pending);
            }
        }
    }
}

/// Creates tags that no other channel of this driver has.
pub(super) fn next_tags(environment: &Environment) -> Tags {
    let channel = environment.handle.next_correlation_id().0;
    Tags { channel, stream: environment.handle.next_correlation_id().0 }
}

/// Returns `position` with the parameters that the publication needs to continue there: those of
/// the recording, or the configured ones if there is no recording. Returns `None` for a new log,
/// which begins at position 0.
fn log_end(
    environment: &Environment,
    recording: Option<&Recording>,
    position: Position,
) -> Option<LogEnd> {
    if let Some(recording) = recording {
        let &Recording { initial_term_id, term_length, mtu_length, .. } = recording;
        return Some(LogEnd { initial_term_id, term_length, mtu_length, position });
    }
    if position.0 == 0 {
        return None;
    }
    let settings = &environment.settings;
    let mtu = settings.log.mtu().ok().flatten();
    let term_length = settings.consensus.log_term_length;
    let mtu_length = mtu.unwrap_or(MTU_DEFAULT);
    Some(LogEnd { initial_term_id: TermId(0), term_length, mtu_length, position })
}

/// The channel of the destination for each other member, in the order of their ids.
fn destination_channels(environment: &Environment) -> Vec<String> {
    let settings = &environment.settings;
    if !channels::is_log_multi_destination(&settings.log) {
        return Vec::new();
    }
    let others = settings.members.iter().filter(|member| member.id != settings.own.id);
    others.map(|member| channels::destination(&settings.log, &member.log).to_string()).collect()
}
