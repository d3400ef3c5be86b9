//! Joins the log that the consensus module names, and reads it up to the commit position.
//!
//! ```text
//! command --> subscription --> image with the session id in the command --> reading --> end
//! ```

use client::{Action, Handle, Image, ImageAssembler, Pending, Subscription};
use runtime::files::Files;
use runtime::{Nanos, Now};
use wire::cluster::ingress::payload_length_max;
use wire::cluster::log::ClusterActionRequest;
use wire::message::Message as _;
use wire::position::{Position, SessionId, StreamId};
use wire::uri::ChannelUri;

use crate::host::{EventOutcome, Host};
use crate::link::{LogToJoin, ModuleLink};

/// Maximum number of fragments read in one pass.
const FRAGMENT_LIMIT: usize = 512;
/// A pass ends after about this time, because the other parts of the node may share its thread.
const PASS_TIME: Nanos = Nanos::from_millis(1);
/// Quick events are not worth a look at the clock each.
const EVENTS_PER_LOOK: u32 = 16;
/// Time until a refused subscription is requested again.
const RETRY_INTERVAL: Nanos = Nanos::from_millis(20);
/// A module names only a stream that exists, and the driver reports its image together with the
/// subscription. So a stream without an image after this time has ended. The next election waits
/// until the container says so.
const IMAGE_TIMEOUT: Nanos = Nanos::from_secs(1);

/// By this alias of a subscription, the module finds out how far a service has read.
pub(super) fn alias(service_id: i32) -> String {
    format!("log-sc-{service_id}")
}

/// The incomplete message at the end of the previous log. The next log may begin with the rest of
/// that message, because a commit position, or the end of a failed leader's log, may lie within a
/// message.
#[derive(Debug, Default)]
pub(crate) struct IncompleteMessage {
    /// Contains the first fragments of the message. It is empty if the log ended between messages.
    assembler: ImageAssembler,
    /// Position at which the previous log ended.
    position: Position,
}

impl IncompleteMessage {
    /// Like [`LogReader::poll`], for an image that continues the previous log.
    pub(super) fn read_on(
        &mut self,
        (image, limit): (&mut Image, Position),
        host: &mut Host,
        link: &mut ModuleLink,
        (handle, files): (&Handle, &dyn Files),
    ) -> Result<Progress, String> {
        if self.position != image.position() {
            self.assembler = ImageAssembler::new();
        }
        set_term_length(image, host, link, handle);
        let progress =
            read_events((image, &mut self.assembler), limit, host, link, (handle, files))?;
        self.position = image.position();
        host.on_read_to(self.position);
        Ok(progress)
    }
}

/// A log that is being joined.
pub(crate) struct Joining {
    pub(crate) join: LogToJoin,
    channel: String,
    started: Nanos,
    /// `Nanos::MAX` until the subscription is open.
    image_deadline: Nanos,
    state: SubscriptionState,
}

enum SubscriptionState {
    Pending(Pending<Subscription>),
    Open(Subscription),
    RetryAt { at: Nanos, cause: String },
}

/// Result of [`Joining::poll`].
pub(crate) enum JoinProgress {
    Waiting {
        done: usize,
        due: Nanos,
    },
    Reading(Box<LogReader>),
    /// The log was not joined in time, perhaps because it had already ended. Contains a text for
    /// the error log.
    TimedOut(String),
}

impl Joining {
    pub(crate) fn new(
        join: LogToJoin,
        service_id: i32,
        handle: &Handle,
        now: Now,
    ) -> Result<Self, String> {
        let uri = ChannelUri::parse(&join.channel)
            .map_err(|error| format!("log channel {}: {error}", join.channel))?;
        let channel = uri.with("alias", alias(service_id)).to_string();
        let pending = handle.add_subscription(&channel, StreamId(join.stream_id));
        let state = SubscriptionState::Pending(pending);
        Ok(Self { join, channel, started: now.mono, image_deadline: Nanos::MAX, state })
    }

    /// One pass. Returns `self` only with [`JoinProgress::Waiting`]: otherwise joining is over.
    ///
    /// # Errors
    /// The image does not begin at the position up to which the service has applied the log. Events
    /// would be missing or repeated.
    pub(crate) fn poll(
        mut self,
        handle: &Handle,
        timeout: Nanos,
        now: Now,
    ) -> Result<(Option<Self>, JoinProgress), String> {
        let mut done = 0;
        match &mut self.state {
            SubscriptionState::Pending(pending) => match pending.poll() {
                Ok(None) => {}
                Ok(Some(subscription)) => {
                    self.state = SubscriptionState::Open(subscription);
                    self.image_deadline = now.mono + IMAGE_TIMEOUT;
                    done = 1;
                }
                Err(error) => {
                    let (at, cause) = (now.mono + RETRY_INTERVAL, error.to_string());
                    self.state = SubscriptionState::RetryAt { at, cause };
                }
            },
            SubscriptionState::RetryAt { at, .. } if *at <= now.mono => {
                let stream_id = StreamId(self.join.stream_id);
                self.state =
                    SubscriptionState::Pending(handle.add_subscription(&self.channel, stream_id));
                done = 1;
            }
            SubscriptionState::RetryAt { .. } | SubscriptionState::Open(_) => {}
        }
        if let SubscriptionState::Open(subscription) = &mut self.state
            && let Some(image) = subscription.image_by_session(SessionId(self.join.session_id))
            && let id = image.correlation_id()
            && let Some(image) = subscription.take_image(id)
        {
            let (actual, expected) = (image.join_position(), self.join.position);
            if actual != expected {
                return Err(format!(
                    "joined the log at {}, but the service is at {}",
                    actual.0, expected.0
                ));
            }
            return Ok(self.start_reading(image));
        }
        let deadline = self.image_deadline.min(self.started + timeout);
        if now.mono >= deadline {
            let timed_out = JoinProgress::TimedOut(self.describe_timeout());
            return Ok((None, timed_out));
        }
        let due = match &self.state {
            SubscriptionState::RetryAt { at, .. } => deadline.min(*at),
            SubscriptionState::Pending(_) | SubscriptionState::Open(_) => deadline,
        };
        Ok((Some(self), JoinProgress::Waiting { done, due }))
    }

    fn start_reading(self, image: Image) -> (Option<Self>, JoinProgress) {
        let SubscriptionState::Open(subscription) = self.state else {
            unreachable!("the subscription is open");
        };
        let reader = LogReader {
            join: self.join,
            subscription,
            image,
            assembler: ImageAssembler::new(),
            initial_assembler: ImageAssembler::new(),
            image_position: None,
        };
        (None, JoinProgress::Reading(Box::new(reader)))
    }

    fn describe_timeout(&self) -> String {
        let state = match &self.state {
            SubscriptionState::Pending(_) => "no answer from the driver",
            SubscriptionState::Open(_) => "no image",
            SubscriptionState::RetryAt { cause, .. } => cause,
        };
        format!("log of session {} not joined: {state}", self.join.session_id)
    }
}

/// A log that is being read.
pub(crate) struct LogReader {
    pub(crate) join: LogToJoin,
    subscription: Subscription,
    image: Image,
    assembler: ImageAssembler,
    /// `assembler` as it was at the start of this log. Kept because the next log may start at the
    /// same position.
    initial_assembler: ImageAssembler,
    /// The position up to which the image was read; `None` before the first poll. It lies after the
    /// last event if padding or a part of a message follows that event.
    image_position: Option<Position>,
}

/// Result of [`LogReader::poll`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) fragments: usize,
    /// Whether to take a snapshot of the state after the last event.
    pub(crate) is_snapshot_due: bool,
    /// Set when the log has ended: the position up to which it was read.
    pub(crate) end: Option<Position>,
}

impl LogReader {
    /// Continues the incomplete message of the previous log, if this log begins at the position
    /// where the previous one ended.
    pub(crate) fn continue_message(&mut self, incomplete: IncompleteMessage) {
        if incomplete.position == self.join.position {
            self.assembler = incomplete.assembler.clone();
            self.initial_assembler = incomplete.assembler;
        }
    }

    /// Returns the incomplete message at `position`, the end of the log.
    ///
    /// The container may have read beyond `position` before [`LogReader::end_at`] set this end.
    /// `assembler` then cannot be used, because it contains fragments that the next log repeats. In
    /// that case the result depends on where this log began:
    /// - If it began at `position`, the result is the incomplete message of the previous log.
    /// - If it began elsewhere, the result is empty.
    pub(crate) fn into_incomplete(self, position: Position) -> IncompleteMessage {
        let assembler =
            if self.image_position.is_none_or(|image_position| image_position == position) {
                self.assembler
            } else if position == self.join.position {
                self.initial_assembler
            } else {
                ImageAssembler::new()
            };
        IncompleteMessage { assembler, position }
    }

    /// The position up to which this log was read. It may lie after the last event.
    pub(crate) fn position(&self) -> Position {
        self.image_position.unwrap_or(self.join.position)
    }

    /// Reads this log only up to `position`, because the next log begins there.
    pub(crate) fn end_at(&mut self, position: Position) {
        self.join.max_position = self.join.max_position.min(position);
    }

    /// Reads events up to `limit`. After each event, sends the service's requests to the consensus
    /// module. Reads the next event only once all these requests are sent.
    pub(crate) fn poll(
        &mut self,
        limit: Position,
        host: &mut Host,
        link: &mut ModuleLink,
        (handle, files): (&Handle, &dyn Files),
    ) -> Result<Progress, String> {
        let bound = limit.min(self.join.max_position);
        self.subscription.update();
        let (image, assembler) = (&mut self.image, &mut self.assembler);
        if image.is_closed() {
            let last_position = self.image_position.unwrap_or_else(|| host.read_position());
            let end = Some(last_position.min(self.join.max_position));
            return Ok(Progress { end, ..Progress::default() });
        }
        if self.image_position.is_none() {
            set_term_length(image, host, link, handle);
        }
        let mut progress = read_events((image, assembler), bound, host, link, (handle, files))?;
        let position = image.position();
        self.image_position = Some(position);
        let has_ended = position >= self.join.max_position || image.is_end_of_stream();
        // Only a pass that reads nothing reports the end. So the requests and the snapshot that
        // follow from the last event are handled first.
        if progress.fragments == 0 && has_ended {
            progress.end = Some(position.min(self.join.max_position));
        }
        Ok(progress)
    }
}

fn set_term_length(image: &Image, host: &mut Host, link: &mut ModuleLink, handle: &Handle) {
    host.requests.set_longest_message(payload_length_max(image.term_length()));
    link.set_log_term_length(image.term_length(), handle);
}

fn read_events(
    (image, assembler): (&mut Image, &mut ImageAssembler),
    bound: Position,
    host: &mut Host,
    link: &mut ModuleLink,
    (handle, files): (&Handle, &dyn Files),
) -> Result<Progress, String> {
    let (mut progress, mut pass) = (Progress::default(), Pass::default());
    if host.ahead.takes() {
        progress.fragments = read_ahead((image, assembler), bound, host);
        return Ok(progress);
    }
    let mut failure = None;
    progress.fragments = image.bounded_controlled_poll(bound, FRAGMENT_LIMIT, |fragment| {
        assembler.on_fragment_controlled(fragment, |message| {
            match handle_event(host, link, message.payload(), message.position(), handle) {
                Ok(Flow::Continue) if pass.is_over(|| files.io_time()) => Action::Break,
                // The module reads the position after each event, to tell a slow service from
                // one that hangs.
                Ok(Flow::Continue) => Action::Commit,
                Ok(Flow::Pause) => Action::Break,
                Ok(Flow::Snapshot) => {
                    progress.is_snapshot_due = true;
                    Action::Break
                }
                Err(error) => {
                    failure = Some(error);
                    Action::Break
                }
            }
        })
    });
    failure.map_or(Ok(progress), Err)
}

#[inline(never)]
fn read_ahead(
    (image, assembler): (&mut Image, &mut ImageAssembler),
    bound: Position,
    host: &mut Host,
) -> usize {
    image.bounded_controlled_poll(bound, FRAGMENT_LIMIT, |fragment| {
        assembler.on_fragment_controlled(fragment, |message| {
            host.read_ahead(message.payload(), message.position());
            // The position after a request for a snapshot has to be that of the snapshot.
            let is_action = ClusterActionRequest::decode(message.payload()).is_ok();
            if is_action { Action::Break } else { Action::Continue }
        })
    })
}

/// Like [`LogReader::poll`], for the entries that were read ahead and are due.
pub(super) fn execute_due(
    host: &mut Host,
    link: &mut ModuleLink,
    (handle, files): (&Handle, &dyn Files),
) -> Result<Progress, String> {
    let (mut progress, mut pass) = (Progress::default(), Pass::default());
    while progress.fragments < FRAGMENT_LIMIT && host.ahead.has_due() {
        progress.fragments += 1;
        let flow = after_event(host.execute_next(handle)?, host, link)?;
        if !matches!(flow, Flow::Continue) || pass.is_over(|| files.io_time()) {
            progress.is_snapshot_due = matches!(flow, Flow::Snapshot);
            break;
        }
    }
    Ok(progress)
}

/// Times a pass from the end of its first event, so that one without events reads no clock.
#[derive(Default)]
struct Pass {
    events: u32,
    end: Option<Nanos>,
}

impl Pass {
    /// Called after each event.
    #[inline]
    fn is_over(&mut self, clock: impl FnOnce() -> Nanos) -> bool {
        self.events += 1;
        (self.events.is_power_of_two() || self.events.is_multiple_of(EVENTS_PER_LOOK)) && {
            let now = clock();
            now >= *self.end.get_or_insert(now + PASS_TIME)
        }
    }
}

/// How a pass continues after an event.
enum Flow {
    Continue,
    /// End the pass: the service has failed, a client's channel is not open yet, or messages to the
    /// module could not be sent.
    Pause,
    Snapshot,
}

#[inline(always)]
fn handle_event(
    host: &mut Host,
    link: &mut ModuleLink,
    message: &[u8],
    position: Position,
    handle: &Handle,
) -> Result<Flow, String> {
    after_event(host.on_log(message, position, Some(handle))?, host, link)
}

#[inline(always)]
fn after_event(
    outcome: EventOutcome,
    host: &mut Host,
    link: &mut ModuleLink,
) -> Result<Flow, String> {
    if host.has_failed() || host.sessions.is_waiting() {
        return Ok(Flow::Pause);
    }
    if outcome == EventOutcome::Snapshot {
        return Ok(Flow::Snapshot);
    }
    if host.requests.is_empty() {
        return Ok(Flow::Continue);
    }
    let (_, is_flushed) = link.flush(&mut host.requests)?;
    Ok(if is_flushed { Flow::Continue } else { Flow::Pause })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_has_few_slow_events_and_many_quick_ones() {
        let events = |micros: i64| {
            let mut pass = Pass::default();
            (1..).find(|count| pass.is_over(|| Nanos::from_micros(count * micros)))
        };
        assert_eq!([5_000, 500, 1].map(events), [2, 4, 1_008].map(Some));
    }
}
