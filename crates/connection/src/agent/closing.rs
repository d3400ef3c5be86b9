//! The last passes of a connection, which free what the cluster holds for it.

use runtime::{Halt, Nanos, Now, Work};

use super::{ConnectionAgent, Host, Phase, receive};
use crate::ConnectionError;

/// After the session is closed, an embedded driver sends what is left. It ends once it has had no
/// work for `LINGER_IDLE`, and after `LINGER_MAX` at the latest.
const LINGER_IDLE: Nanos = Nanos::from_millis(20);
const LINGER_MAX: Nanos = Nanos::from_secs(1);
const POLL_INTERVAL: Nanos = Nanos::from_millis(1);

pub(super) struct Closing {
    cause: ConnectionError,
    deadline: Nanos,
    step: Step,
}

enum Step {
    /// Makes the service forget this client. Waits for its reply, because nobody sends a lost
    /// datagram again once the driver has ended. Without it, the service forgets the client when
    /// others need its place.
    Farewell { is_sent: bool },
    /// Gives an embedded driver time to send the close request. Without that request, the session
    /// would count towards the cluster's session limit until its timeout.
    Linger { last_work: Nanos },
}

impl<H: Host> ConnectionAgent<H> {
    pub(super) fn begin_closing(&mut self, cause: ConnectionError, now: Nanos) -> Work {
        if let Phase::Linked(link) = &mut self.phase
            && let Some(sessions) = &mut link.sessions
            && let Some(receiver) = &self.exchange.report_receiver
            && let Some(message) = receiver.last_acknowledgement()
        {
            // If this acknowledgement is lost, the service sends its last reports again to the next
            // client that connects as the same recipient.
            let _ = sessions.cluster.offer(&message);
        }
        let step = Step::Farewell { is_sent: false };
        self.closing = Some(Closing { cause, deadline: now + LINGER_MAX, step });
        Work::done(1)
    }

    pub(super) fn go_on_closing(&mut self, mut closing: Closing, now: Now) -> Result<Work, Halt> {
        let Some(work) = self.step_closing(&mut closing, now) else {
            return Err(self.end(closing.cause));
        };
        self.closing = Some(closing);
        Ok(work.due(now.mono + POLL_INTERVAL))
    }

    /// Tells the callers last, so that no file is left if their program then exits.
    pub(super) fn end(&mut self, cause: ConnectionError) -> Halt {
        self.close_link(Nanos::MAX);
        self.host.close();
        self.mailbox.end(cause.clone());
        match cause {
            ConnectionError::Closed => Halt::Terminated,
            _ => Halt::Failed(cause.to_string()),
        }
    }

    /// `None` once there is nothing more to wait for.
    fn step_closing(&mut self, closing: &mut Closing, now: Now) -> Option<Work> {
        let work = self.host.run_embedded_driver(now).ok()?;
        match &mut closing.step {
            Step::Farewell { is_sent } => {
                if now.mono < closing.deadline
                    && let Some(more) = self.say_farewell(is_sent, now)
                {
                    return Some(work.and(more));
                }
                self.close_link(Nanos::MAX);
                closing.deadline = closing.deadline.max(now.mono + LINGER_IDLE);
                closing.step = Step::Linger { last_work: now.mono };
                let must_linger = self.connected.is_some() && self.host.has_embedded_driver();
                must_linger.then_some(Work::done(1))
            }
            Step::Linger { last_work } => {
                if work.done > 0 {
                    *last_work = now.mono;
                }
                (now.mono < closing.deadline.min(*last_work + LINGER_IDLE)).then_some(work)
            }
        }
    }

    /// `None` once the service has replied, or cannot.
    fn say_farewell(&mut self, is_sent: &mut bool, now: Now) -> Option<Work> {
        let Phase::Linked(link) = &mut self.phase else { return None };
        let (cluster, message) = (&mut link.sessions.as_mut()?.cluster, self.exchange.farewell()?);
        if !cluster.is_connected() || self.exchange.has_left() {
            return None;
        }
        let is_sent_now = !*is_sent && cluster.offer(message.as_ref()).is_ok();
        *is_sent |= is_sent_now;
        let work = link.client.do_work(now).ok()?.and(cluster.do_work(now).ok()?);
        let received = receive(cluster, &mut self.exchange, now).ok()?;
        Some(work.and(received).and(Work::done(is_sent_now.into())))
    }
}
