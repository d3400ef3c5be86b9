//! [`Cluster::record`]: records what a service does during one call.

use wire::cluster::ingress::SessionMessageHeader;
use wire::cluster::rules::Signal;
use wire::cluster::service::ToModule;
use wire::position::StreamId;

use super::{Cluster, Egress, Event, SendError};
use crate::interface::message_claim::MessageClaim;
use crate::interface::requests::Requests;
use crate::interface::service::{ClusterSessionId, TimerId};
use crate::interface::tail::Tail;
use crate::interface::trace::Output;

/// Result of [`Cluster::record`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recording {
    /// The messages to clients come first, then the requests to the cluster, then the failure, if
    /// there is one. The list includes messages that could not be sent, if their session is open.
    pub outputs: Vec<Output>,
    /// The last error that the service got for a message to an open session.
    pub send_error: Option<SendError>,
}

impl Cluster<'_> {
    /// The context of the event that the service is handling.
    #[must_use]
    pub fn event(&self) -> Event {
        *self.event
    }

    /// Runs `call` with a second handle, which forwards all messages and requests to `self`.
    /// Returns a copy of these messages and requests. Every message is copied, so this method is
    /// meant for tools that wrap a service.
    pub fn record(&mut self, call: impl FnOnce(&mut Cluster<'_>)) -> Recording {
        let mut requests = Requests::default();
        requests.set_longest_message(self.requests.longest_message());
        let mut egress =
            RecordingEgress { inner: self.egress, sent: Vec::new(), forwarded: 0, error: None };
        let (mut failure, mut tail) = (None, Tail::default());
        call(&mut Cluster {
            requests: &mut requests,
            egress: &mut egress,
            gauges: self.gauges,
            failure: &mut failure,
            tail: Some(&mut tail),
            ..*self
        });
        egress.forward_claimed();
        let RecordingEgress { sent, error: send_error, .. } = egress;
        let mut outputs: Vec<_> =
            sent.into_iter().map(|(session, bytes)| Output::Send(session, bytes)).collect();
        requests.drain(|request, _| {
            outputs.extend(self.repeat_request(request).filter(|it| !is_beginning(it)));
            true
        });
        for event in tail.events() {
            outputs.extend(self.emit(event).map(|()| Output::Emit(event.to_vec())));
        }
        if let Some(error) = requests.take_refused() {
            self.requests.record_refusal(error);
        }
        if let Some(cause) = failure {
            self.fail(cause.clone());
            outputs.push(Output::Fail(cause));
        }
        Recording { outputs, send_error }
    }

    /// Decodes a request that the service made through the second handle, and repeats the request
    /// on `self`. Returns the decoded request.
    fn repeat_request(&mut self, request: &[u8]) -> Option<Output> {
        Some(match ToModule::decode(request).ok()?? {
            ToModule::ScheduleTimer(request) => {
                let timer = TimerId(request.correlation_id);
                self.schedule_timer(timer, request.deadline);
                match Signal::of(timer.0).filter(|_| request.deadline == 0) {
                    Some(signal) => Output::Propose(signal),
                    None => Output::ScheduleTimer(timer, request.deadline),
                }
            }
            ToModule::CancelTimer(request) => {
                let timer = TimerId(request.correlation_id);
                self.cancel_timer(timer);
                Output::CancelTimer(timer)
            }
            ToModule::CloseSession(request) => {
                let session = ClusterSessionId(request.cluster_session_id);
                self.close_session(session);
                Output::CloseSession(session)
            }
            ToModule::SessionMessageHeader(_) => {
                let payload = SessionMessageHeader::payload(request);
                self.offer(payload).ok()?;
                Output::Offer(payload.to_vec())
            }
            _ => return None,
        })
    }
}

/// Each program proposes its own rules for a new log, so that is no difference between two.
fn is_beginning(output: &Output) -> bool {
    let signal = match output {
        Output::Propose(signal) => Some(*signal),
        Output::CancelTimer(timer) => Signal::of(timer.0),
        _ => None,
    };
    matches!(signal, Some(Signal::Begin(_) | Signal::BeginWith(..)))
}

/// Passes messages on to `inner`, and keeps a copy of each.
struct RecordingEgress<'a> {
    inner: &'a mut dyn Egress,
    sent: Vec<(ClusterSessionId, Vec<u8>)>,
    /// How many messages of `sent` were passed on. A claimed message is complete only after the
    /// service has committed it, so it is passed on before the next message, or at the end.
    forwarded: usize,
    error: Option<SendError>,
}

impl RecordingEgress<'_> {
    fn forward_claimed(&mut self) {
        for (session, message) in &self.sent[self.forwarded..] {
            self.error = self.inner.send(*session, &[message]).err().or(self.error);
        }
        self.forwarded = self.sent.len();
    }
}

impl Egress for RecordingEgress<'_> {
    fn send(&mut self, session: ClusterSessionId, parts: &[&[u8]]) -> Result<(), SendError> {
        self.forward_claimed();
        let result = self.inner.send(session, parts);
        if !matches!(result, Err(SendError::UnknownSession(_))) {
            self.sent.push((session, parts.concat()));
            self.forwarded += 1;
            self.error = result.err().or(self.error);
        }
        result
    }

    fn try_claim(
        &mut self,
        session: ClusterSessionId,
        length: usize,
    ) -> Result<MessageClaim<'_>, SendError> {
        self.forward_claimed();
        // Claims space in `inner` only to find out which error the service would get. That claim is
        // dropped, which sends nothing.
        let Some(error) = self.inner.try_claim(session, length).err() else {
            return Ok(MessageClaim::in_list(&mut self.sent, session, length));
        };
        if !matches!(error, SendError::UnknownSession(_)) {
            self.error = Some(error);
        }
        Err(error)
    }

    fn sessions(&self) -> &[ClusterSessionId] {
        self.inner.sessions()
    }

    fn principal(&self, session: ClusterSessionId) -> Option<&[u8]> {
        self.inner.principal(session)
    }

    fn response_channel(&self, session: ClusterSessionId) -> Option<(&str, StreamId)> {
        self.inner.response_channel(session)
    }

    fn on_failed_handler(&mut self, position: i64, cause: Option<String>) {
        self.inner.on_failed_handler(position, cause);
    }
}
