//! Decides which datagrams of an endpoint are wanted, and tracks the state of each session.
//!
//! ```text
//!              data             setup            image created
//!   (unknown) -----> Pending ----------> Creating ----------> Active
//!       ^  ^            | 200 ms            | refused            | image liveness timeout
//!       |  +------------+-------------------+                    v
//!       +------------------------------------------- rejoin -- CoolDown
//! ```
//! A setup of an unknown session leads to `Creating` directly. The conductor ends a cool-down,
//! unless `rejoin=false` forbids a second image of the session. An `Active` session becomes unknown
//! when its image is released, or when the image times out after the end of the stream.
//!
//! A session is ignored if all subscriptions to its stream name other sessions. An ignored session
//! has no state, so that a sender that keeps changing its session id uses up no memory.

use std::collections::{BTreeMap, BTreeSet};

use runtime::Nanos;

/// After this time a pending session is removed. When more of its data arrives, another setup is
/// requested. The time is short, because a lost request delays the stream by this time.
pub(crate) const PENDING_TIMEOUT: Nanos = Nanos::from_millis(200);

/// State of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionState {
    /// A setup was requested.
    Pending { since: Nanos },
    /// The conductor is creating an image.
    Creating,
    /// There is an image.
    Active,
    /// The image timed out although its stream had not ended.
    CoolDown { has_returned: bool },
}

/// What to do with a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DispatchAction {
    /// Pass it to the image.
    PassToImage,
    /// Request a setup from the sender.
    ElicitSetup,
    /// Ask the conductor to create an image.
    CreateImage,
    /// Tell the conductor that the sender has returned, so that it can end the cool-down.
    ReportReturn,
    Ignore,
}

/// Only the first datagram in a cool-down is reported.
const fn on_return(has_returned: &mut bool) -> DispatchAction {
    match std::mem::replace(has_returned, true) {
        false => DispatchAction::ReportReturn,
        true => DispatchAction::Ignore,
    }
}

/// Which sessions of a stream the subscriptions want.
#[derive(Clone, Debug, Default)]
struct Interest {
    wants_all: bool,
    sessions: BTreeSet<i32>,
}

impl Interest {
    fn wants(&self, session: i32) -> bool {
        self.wants_all || self.sessions.contains(&session)
    }
}

/// Streams and sessions of one endpoint.
#[derive(Debug, Default)]
pub(crate) struct Dispatcher {
    /// By stream id.
    streams: BTreeMap<i32, Interest>,
    /// By stream id and session id.
    sessions: BTreeMap<(i32, i32), SessionState>,
    /// Largest number of images per stream.
    session_limit: usize,
    /// False if no session is pending, so that passes need not look at each session.
    has_pending: bool,
}

impl Dispatcher {
    pub(crate) fn new(session_limit: i32) -> Self {
        let session_limit = usize::try_from(session_limit).unwrap_or(0);
        Self { session_limit, ..Self::default() }
    }

    pub(crate) fn has_interest(&self) -> bool {
        !self.streams.is_empty()
    }

    /// Accepts a session of a stream; `None` for all its sessions.
    pub(crate) fn add_interest(&mut self, stream: i32, session: Option<i32>) {
        let interest = self.streams.entry(stream).or_default();
        match session {
            None => interest.wants_all = true,
            Some(session) => {
                interest.sessions.insert(session);
            }
        }
    }

    pub(crate) fn remove_interest(&mut self, stream: i32, session: Option<i32>) {
        let Some(interest) = self.streams.get_mut(&stream) else { return };
        match session {
            None => interest.wants_all = false,
            Some(session) => {
                interest.sessions.remove(&session);
            }
        }
        if !interest.wants_all && interest.sessions.is_empty() {
            self.streams.remove(&stream);
        }
        // Forgets the sessions of this stream that no subscription wants any more. Those with an
        // image keep their state until the image is released.
        let interest = self.streams.get(&stream);
        self.sessions.retain(|&(known_stream, session), state| {
            known_stream != stream
                || matches!(state, SessionState::Active | SessionState::Creating)
                || interest.is_some_and(|interest| interest.wants(session))
        });
    }

    /// Whether a subscription wants this session.
    fn wants(&self, stream: i32, session: i32) -> bool {
        self.streams.get(&stream).is_some_and(|interest| interest.wants(session))
    }

    /// Handles data of a session. `is_end_of_stream` is whether the datagram only signals the end
    /// of the stream, for which no image is needed.
    pub(crate) fn on_data(
        &mut self,
        stream: i32,
        session: i32,
        is_end_of_stream: bool,
        now: Nanos,
    ) -> DispatchAction {
        match self.sessions.get_mut(&(stream, session)) {
            Some(SessionState::Active) => return DispatchAction::PassToImage,
            Some(SessionState::CoolDown { has_returned }) => return on_return(has_returned),
            Some(_) => return DispatchAction::Ignore,
            None => {}
        }
        if is_end_of_stream || !self.wants(stream, session) {
            return DispatchAction::Ignore;
        }
        self.sessions.insert((stream, session), SessionState::Pending { since: now });
        self.has_pending = true;
        DispatchAction::ElicitSetup
    }

    /// Handles a setup of a session.
    ///
    /// # Errors
    /// The stream has reached its session limit. The error holds the number of sessions.
    pub(crate) fn on_setup(&mut self, stream: i32, session: i32) -> Result<DispatchAction, usize> {
        match self.sessions.get_mut(&(stream, session)) {
            Some(SessionState::Active) => return Ok(DispatchAction::PassToImage),
            Some(SessionState::Creating) => return Ok(DispatchAction::Ignore),
            Some(SessionState::CoolDown { has_returned }) => return Ok(on_return(has_returned)),
            Some(SessionState::Pending { .. }) | None => {}
        }
        if !self.wants(stream, session) {
            return Ok(DispatchAction::Ignore);
        }
        let range = (stream, i32::MIN)..=(stream, i32::MAX);
        let has_image =
            |state: &SessionState| matches!(state, SessionState::Active | SessionState::Creating);
        let count = self.sessions.range(range).filter(|(_, state)| has_image(state)).count();
        if count >= self.session_limit {
            return Err(count);
        }
        self.sessions.insert((stream, session), SessionState::Creating);
        Ok(DispatchAction::CreateImage)
    }

    pub(crate) fn set_active(&mut self, stream: i32, session: i32) {
        self.sessions.insert((stream, session), SessionState::Active);
    }

    /// The receiver dropped the image of a session whose stream has not ended. Its data is ignored
    /// until the conductor ends the cool-down.
    pub(crate) fn set_cool_down(&mut self, stream: i32, session: i32) {
        self.sessions.insert((stream, session), SessionState::CoolDown { has_returned: false });
    }

    /// No image was created for the last setup.
    pub(crate) fn refuse(&mut self, stream: i32, session: i32) {
        self.remove_if(stream, session, |state| *state == SessionState::Creating);
    }

    /// From now on, data of this session causes a request for a setup again.
    pub(crate) fn end_cool_down(&mut self, stream: i32, session: i32) {
        self.remove_if(stream, session, |state| matches!(state, SessionState::CoolDown { .. }));
    }

    /// The image is gone, and a new one may be created at once.
    pub(crate) fn remove(&mut self, stream: i32, session: i32) {
        self.sessions.remove(&(stream, session));
    }

    fn remove_if(&mut self, stream: i32, session: i32, is_meant: fn(&SessionState) -> bool) {
        if self.sessions.get(&(stream, session)).is_some_and(is_meant) {
            self.sessions.remove(&(stream, session));
        }
    }

    /// Removes sessions whose setup did not arrive in time.
    pub(crate) fn on_timer(&mut self, now: Nanos) {
        if !std::mem::take(&mut self.has_pending) {
            return;
        }
        self.sessions.retain(|_, session| match session {
            SessionState::Pending { since } => {
                self.has_pending = true;
                now - *since < PENDING_TIMEOUT
            }
            _ => true,
        });
    }

    /// When the next pending session has to be removed.
    pub(crate) fn next_deadline(&self) -> Nanos {
        if !self.has_pending {
            return Nanos::MAX;
        }
        let pending = self.sessions.values().filter_map(|session| match session {
            SessionState::Pending { since } => Some(*since + PENDING_TIMEOUT),
            _ => None,
        });
        pending.min().unwrap_or(Nanos::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Nanos = Nanos(0);

    fn dispatcher() -> Dispatcher {
        let mut dispatcher = Dispatcher::new(i32::MAX);
        dispatcher.add_interest(10, None);
        dispatcher
    }

    #[test]
    fn data_of_an_unknown_session_elicits_one_setup_until_the_request_times_out() {
        let mut dispatcher = dispatcher();
        assert_eq!(dispatcher.on_data(10, 1, false, NOW), DispatchAction::ElicitSetup);
        assert_eq!(dispatcher.on_data(10, 1, false, NOW), DispatchAction::Ignore);
        dispatcher.on_timer(dispatcher.next_deadline());
        assert_eq!(dispatcher.on_data(10, 1, false, NOW), DispatchAction::ElicitSetup);
        // There is no subscription to stream 11, and the end of a stream needs no image.
        assert_eq!(dispatcher.on_data(11, 1, false, NOW), DispatchAction::Ignore);
        assert_eq!(dispatcher.on_data(10, 2, true, NOW), DispatchAction::Ignore);
    }

    #[test]
    fn repeated_setup_frames_create_only_one_image() {
        let mut dispatcher = dispatcher();
        assert_eq!(dispatcher.on_setup(10, 1), Ok(DispatchAction::CreateImage));
        assert_eq!(dispatcher.on_setup(10, 1), Ok(DispatchAction::Ignore));
        dispatcher.set_active(10, 1);
        assert_eq!(dispatcher.on_setup(10, 1), Ok(DispatchAction::PassToImage));
        assert_eq!(dispatcher.on_data(10, 1, false, NOW), DispatchAction::PassToImage);
        assert_eq!(dispatcher.on_setup(11, 1), Ok(DispatchAction::Ignore));
    }

    #[test]
    fn a_session_is_ignored_until_its_cool_down_ends() {
        let mut dispatcher = dispatcher();
        dispatcher.set_cool_down(10, 1);
        assert_eq!(dispatcher.on_setup(10, 1), Ok(DispatchAction::ReportReturn));
        assert_eq!(dispatcher.on_data(10, 1, false, NOW), DispatchAction::Ignore);
        assert_eq!(dispatcher.on_setup(10, 1), Ok(DispatchAction::Ignore));
        dispatcher.end_cool_down(10, 1);
        assert_eq!(dispatcher.on_setup(10, 1), Ok(DispatchAction::CreateImage));
        dispatcher.refuse(10, 1);
        assert_eq!(dispatcher.on_setup(10, 1), Ok(DispatchAction::CreateImage));
    }

    #[test]
    fn other_sessions_are_ignored_until_a_subscription_wants_all() {
        let mut dispatcher = Dispatcher::new(i32::MAX);
        dispatcher.add_interest(10, Some(1));
        assert_eq!(dispatcher.on_setup(10, 2), Ok(DispatchAction::Ignore));
        assert_eq!(dispatcher.on_setup(10, 1), Ok(DispatchAction::CreateImage));
        dispatcher.add_interest(10, None);
        assert_eq!(dispatcher.on_setup(10, 2), Ok(DispatchAction::CreateImage));
        dispatcher.remove_interest(10, None);
        dispatcher.remove_interest(10, Some(1));
        assert!(!dispatcher.has_interest());
    }

    #[test]
    fn sessions_that_no_subscription_wants_take_no_memory() {
        let mut dispatcher = Dispatcher::new(i32::MAX);
        dispatcher.add_interest(10, Some(1));
        for session in 2..100 {
            assert_eq!(dispatcher.on_data(10, session, false, NOW), DispatchAction::Ignore);
            assert_eq!(dispatcher.on_setup(10, session), Ok(DispatchAction::Ignore));
        }
        assert!(dispatcher.sessions.is_empty());
    }

    #[test]
    fn a_stream_takes_no_more_sessions_than_its_limit() {
        let mut dispatcher = Dispatcher::new(1);
        dispatcher.add_interest(10, None);
        assert_eq!(dispatcher.on_setup(10, 1), Ok(DispatchAction::CreateImage));
        assert_eq!(dispatcher.on_setup(10, 2), Err(1));
    }
}
