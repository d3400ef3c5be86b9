//! Pauses a session while the leader hands over its leadership, so that no message is lost.

use wire::cluster::transfer::{NoticeKind, TransferAck, TransferNotice};
use wire::message::Message;

use super::{Session, State};

impl Session {
    /// Pauses or resumes the session, and acknowledges the notice if the leader waits for that.
    pub(super) fn on_transfer_notice(&mut self, notice: &TransferNotice) {
        let state = std::mem::replace(&mut self.state, State::Disconnected);
        self.state = match (notice.kind, state) {
            (NoticeKind::Pause, State::Connected(publication)) => State::Paused(publication),
            (NoticeKind::Resume, State::Paused(publication)) => State::Connected(publication),
            (_, unchanged) => unchanged,
        };
        let needs_ack = matches!(notice.kind, NoticeKind::Announce | NoticeKind::Pause);
        self.is_pause_requested = notice.kind == NoticeKind::Pause;
        self.unsent_ack = needs_ack.then_some(notice.notice_id);
        self.acknowledge_notice();
    }

    /// Sends the acknowledgement of the last notice, unless it was sent already. Returns the number
    /// of messages sent.
    pub(super) fn acknowledge_notice(&mut self) -> usize {
        let (Some(notice_id), State::Connected(publication) | State::Paused(publication)) =
            (self.unsent_ack, &mut self.state)
        else {
            return 0;
        };
        let (leadership_term_id, cluster_session_id) = (self.leadership_term_id, self.id);
        let mut bytes = [0; 32];
        let result =
            TransferAck { leadership_term_id, cluster_session_id, notice_id }.encode(&mut bytes);
        assert!(result.is_ok(), "cannot encode an acknowledgement: {result:?}");
        usize::from(self.unsent_ack.take_if(|_| publication.offer(&bytes).is_ok()).is_some())
    }
}
