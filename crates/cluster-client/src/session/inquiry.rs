//! Asks the members who leads, if the leader of a session is silent or disconnected.
//!
//! The transport notices a blocked port only after 5 to 15 s, and a session that is disconnected
//! would wait for a new leader even if the old one has stayed. An inquiry tells these cases from a
//! service that is slow or has nothing to answer. Followers count the redirects with which they
//! answer, so a leader that clients cannot reach learns that it has to give way.

use std::fmt::Display;

use client::{CorrelationId, ExclusivePublication, Handle};
use memory::counters::CounterReader;
use runtime::{Nanos, Now, Work};
use wire::position::TERM_LENGTH_MIN;
use wire::uri::{ChannelUri, key};

use super::delivery::{Delivery, sender_limit};
use super::patience::{PATIENCE_MIN, Patience};
use super::{Session, State};
use crate::config::Config;
use crate::connect::{Connect, Context, Progress, Refusal};
use crate::credentials::FixedCredentials;
use crate::endpoints::{AnnouncedEndpoints, MemberEndpoint};
use crate::ingress::Route;

/// Answers use the egress stream id plus this offset, so that they do not depend on the session's
/// image, which may be lost.
const RESPONSE_STREAM_OFFSET: i32 = 2_000;

/// The inquiries of one session.
pub(super) struct Inquiry {
    config: Config,
    announced: AnnouncedEndpoints,
    patience: Patience,
    delivery: Delivery,
    /// The publication that `delivery` is about, and the limit of its sender.
    watched: Option<(CorrelationId, Option<CounterReader>)>,
    /// The open inquiry. It ends once nothing is overdue.
    asking: Option<Box<Connect>>,
    /// After a failure, such as a timeout, the client asks anew at this time.
    retry_at: Nanos,
    is_overdue: bool,
    /// Makes the session greet a new leader. One whose address the client did not know could
    /// otherwise not announce itself through NAT.
    pub(super) greeted: Option<Route>,
}

impl Session {
    /// Whether a leader is connected, and the client has no reason to ask who leads.
    pub(crate) fn is_sound(&self) -> bool {
        self.is_connected() && self.inquiry.as_ref().is_none_or(|it| !it.is_overdue)
    }

    /// Asks the members who leads if an expected message or acknowledgement does not arrive.
    #[inline]
    pub(super) fn inquire(&mut self, handle: &Handle, expects_message: bool, now: Now) -> Work {
        let Some(inquiry) = &mut self.inquiry else { return Work::NONE };
        if expects_message {
            inquiry.patience.expect_sign(now.mono);
        }
        let has_offered = std::mem::take(&mut self.has_offered);
        match &self.state {
            State::Connected(publication) => inquiry.watch(publication, has_offered, handle, now),
            State::AwaitConnection { .. } => inquiry.await_connection(now),
            _ => inquiry.delivery = Delivery::NEW,
        }
        let leader = (self.leader_member_id, self.leadership_term_id);
        // A leader that accepts no connection has had its turn.
        let first = (!matches!(self.state, State::AwaitConnection { .. })).then_some(leader);
        let (work, refusal) = inquiry.poll(handle, first, now);
        let Some(refusal) = refusal else { return work };
        let (since, answered_at) = (now.mono, Some(now.mono));
        let member = MemberEndpoint { member_id: leader.0, endpoint: refusal.endpoint };
        if refusal.leadership_term_id > leader.1 && !member.endpoint.is_empty() {
            inquiry.greeted = Some(self.ingress.route(handle, Some(&member)));
        }
        match &mut self.state {
            State::AwaitLeader { answered_at: at, .. } => *at = answered_at,
            state if refusal.leadership_term_id > leader.1 => {
                *state = State::AwaitLeader { since, answered_at };
            }
            // The announced endpoint may have a name that this host cannot resolve now.
            State::AwaitConnection { route, .. } if refusal.leadership_term_id == leader.1 => {
                route.redirect(&self.ingress, handle, &member);
            }
            _ => {}
        }
        work
    }
}

impl Inquiry {
    /// `session` has the options of the session.
    pub(super) fn new(session: &Config, announced: &AnnouncedEndpoints) -> Self {
        // Short terms take little memory, of which a sick member may have none to spare.
        let shorten = |channel| with_parameter(channel, key::TERM_LENGTH, TERM_LENGTH_MIN);
        // All clients ask at once, while the members need their time for the election.
        let ingress_channel = with_parameter(&session.ingress_channel, key::SETUP_BACKOFF, true);
        let config = Config {
            ingress_channel: shorten(&ingress_channel),
            egress_channel: shorten(&session.egress_channel),
            egress_stream_id: session.egress_stream_id.wrapping_add(RESPONSE_STREAM_OFFSET),
            ..session.clone()
        };
        Self {
            config,
            announced: announced.clone(),
            patience: Patience::FOR_MESSAGES,
            delivery: Delivery::NEW,
            watched: None,
            asking: None,
            retry_at: Nanos(i64::MIN),
            is_overdue: false,
            greeted: None,
        }
    }

    /// Called when the client has just lost its leader.
    pub(super) fn reset(&mut self) {
        (self.asking, self.patience) = (None, Patience::FOR_MESSAGES);
    }

    /// Called when the client has heard from a leader.
    #[inline]
    pub(super) fn on_message(&mut self, now: Now) {
        self.patience.on_sign(now.mono);
    }

    /// A new leader may send messages although no client reaches it. And the wait for its
    /// announcement has counted as one for a late message.
    fn await_connection(&mut self, now: Now) {
        if self.watched.take().is_some() {
            self.delivery = Delivery::NEW;
        }
        self.delivery.patience.expect_sign(now.mono);
    }

    #[inline]
    fn watch(
        &mut self,
        publication: &ExclusivePublication,
        has_offered: bool,
        handle: &Handle,
        now: Now,
    ) {
        let id = publication.registration_id();
        if self.watched.as_ref().is_none_or(|watched| watched.0 != id) {
            self.watched = Some((id, sender_limit(publication, handle)));
            self.delivery = Delivery::NEW;
        }
        if let Some((_, Some(limit))) = &self.watched {
            self.delivery.observe((publication.position().0, limit.get()), has_offered, now.mono);
        }
    }

    /// `leader` has the id and the term of the member to ask first. Also returns the answer
    /// of a leader, if one has arrived in this pass.
    #[inline]
    fn poll(
        &mut self,
        handle: &Handle,
        leader: Option<(i32, i64)>,
        now: Now,
    ) -> (Work, Option<Refusal>) {
        let due = self.patience.ends_at.min(self.delivery.patience.ends_at);
        self.is_overdue = now.mono >= due;
        let due = due.max(self.retry_at);
        if now.mono >= due {
            return self.ask(handle, leader, now);
        }
        (Work::done(usize::from(self.asking.take().is_some())).due(due), None)
    }

    #[cold]
    fn ask(
        &mut self,
        handle: &Handle,
        leader: Option<(i32, i64)>,
        now: Now,
    ) -> (Work, Option<Refusal>) {
        let connect = match self.asking.take() {
            Some(connect) => Ok(connect),
            None => Connect::inquiry(&self.config, handle, leader, now).map(Box::new),
        };
        let credentials = &mut FixedCredentials(Vec::new());
        let context =
            &mut Context { config: &self.config, handle, credentials, announced: &self.announced };
        match connect.and_then(|connect| connect.poll(context, now)) {
            Ok(Progress::Connecting(connect, work)) => {
                self.asking = Some(connect);
                (work, None)
            }
            Ok(Progress::Refused(refusal)) => {
                self.delivery.on_needless_inquiry(now.mono);
                self.patience.on_needless_inquiry();
                (Work::done(1), Some(refusal))
            }
            Ok(Progress::Open(_)) | Err(_) => {
                self.retry_at = now.mono + PATIENCE_MIN;
                (Work::done(1), None)
            }
        }
    }
}

fn with_parameter(channel: &str, key: &str, value: impl Display) -> String {
    ChannelUri::parse(channel).map_or_else(|_| channel.into(), |it| it.with(key, value).to_string())
}
