//! Tells the service which session the client has, so that it is not forgotten while that is open.

use wire::numbered::attachment::Attachment;

use super::{Numbered, Stage};

impl Numbered {
    /// Sets the session that [`Numbered::poll_send`] names to the service after each
    /// [`Numbered::on_new_leader`]. Pass
    /// [`ClusterClient::attachable_session_id`](crate::ClusterClient::attachable_session_id).
    pub(crate) const fn attach_to(&mut self, session_id: Option<i64>) {
        self.session_id = session_id;
    }

    /// The message that makes the service forget this client, for the end of a process whose name
    /// nobody will use again. `None` if the client is not attached to a session.
    #[must_use]
    pub fn farewell(&self) -> Option<impl AsRef<[u8]> + use<>> {
        self.attachment().map(|attachment| Attachment { session: None, ..attachment }.encode())
    }

    /// The attachment, if it still has to be sent to the current leader.
    pub(super) fn due_attachment(&self) -> Option<Attachment> {
        self.attachment().filter(|_| !self.is_attached)
    }

    fn attachment(&self) -> Option<Attachment> {
        let Stage::Open(opened) = &self.stage else { return None };
        Some(Attachment {
            client: self.client,
            epoch: opened.epoch,
            session: Some(self.session_id?),
        })
    }
}
