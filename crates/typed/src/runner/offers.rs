//! Executes what the other services of a cluster offer.

use cluster_service::Cluster;

use super::Runner;
use super::transaction::{Handler, Sender};

/// The id of the sending service follows it.
pub(super) const PRINCIPAL_PREFIX: &str = "service:";

impl Runner {
    /// No one waits for the answer, so an offer without effect is an error of the member.
    pub(super) fn on_offer(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        let cause = if self.admits_services() {
            self.answer.clear();
            let result = self.transact(cluster, 0, Handler::Command(Sender::default(), message));
            self.head.add_answer(if result.is_ok() { &self.answer } else { &[] });
            self.set_alarm(cluster);
            self.make_room();
            let Err(refusal) = result else { return };
            refusal.to_string()
        } else {
            "set Service::ADMITS_SERVICES, and raise RULES (docs/services/several.md)".to_string()
        };
        self.warning = Some(format!("an offer of {} was not executed: {cause}", self.offerer));
    }

    /// Whether a gateway has named a caller that the service would take for another service.
    #[inline]
    pub(super) fn is_false_service<'a>(&self, principal: impl FnOnce() -> &'a [u8]) -> bool {
        self.admits_services() && principal().starts_with(PRINCIPAL_PREFIX.as_bytes())
    }
}
