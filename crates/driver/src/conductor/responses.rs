//! Response channels: a publication that carries the responses to the requests of one image.

use runtime::Now;
use wire::log::message_length_max;
use wire::position::{SessionId, TERM_LENGTH_MIN};

use super::Conductor;
use super::publications::PublicationRecord;
use super::subscriptions::Origin;
use crate::channel::{PROTOTYPE, PublicationParameters};
use crate::messages::{ImageChange, ReceiverCommand};
use crate::refusal::Refusal;

/// Term length of a network publication with `response-correlation-id=prototype`. A prototype only
/// keeps the endpoint of the responses open. It sends no messages, so it has the shortest terms
/// that the MTU allows, even if the channel gives a term length.
///
/// Returns `None` if the usual term length applies. That is the case for other publications, and
/// for a prototype whose channel gives a start position.
pub(super) fn prototype_term_length(parameters: &PublicationParameters, mtu: i32) -> Option<i32> {
    let is_prototype =
        parameters.is_response && parameters.response_correlation_id == Some(PROTOTYPE);
    // The offset in a start position may lie beyond the end of a shorter term.
    if !is_prototype || parameters.start.is_some() {
        return None;
    }
    let mut lengths = (0..15).map(|doublings| TERM_LENGTH_MIN << doublings);
    lengths.find(|length| message_length_max(*length) >= mtu)
}

impl Conductor {
    /// Checks the id given in `response-correlation-id`. For a response publication it must be the
    /// id of an image whose publisher requested responses. For a publication that requests
    /// responses it must be the id of a subscription.
    pub(super) fn check_response_correlation(
        &self,
        parameters: &PublicationParameters,
        is_ipc: bool,
    ) -> Result<(), Refusal> {
        // With `response-correlation-id=prototype` there is no id to check yet.
        let Some(id) = parameters.response_correlation_id.filter(|id| *id != PROTOTYPE) else {
            return Ok(());
        };
        // Over IPC, the image of the requests has the same id as the publication of the requests.
        // In this case, as in Aeron, the response channel does not need `control-mode=response`.
        if is_ipc && self.publications.get(&id).is_some_and(PublicationRecord::is_ipc) {
            return Ok(());
        }
        if !parameters.is_response {
            return match self.subscriptions.contains_key(&id) {
                true => Ok(()),
                false => Err(Refusal::generic(format!(
                    "response-correlation-id={id}: unable to find response subscription"
                ))),
            };
        }
        match self.images.get(&id) {
            None => Err(Refusal::generic(format!("image.correlationId={id} not found"))),
            Some(image) if !image.requests_response => Err(Refusal::generic(format!(
                "image.correlationId={id} did not request a response channel"
            ))),
            Some(_) => Ok(()),
        }
    }

    /// Called for a new IPC publication. If the publication carries responses, the requester's
    /// response subscription gets its images from this publication.
    pub(super) fn link_ipc_response(&mut self, publication: i64) {
        let ipc_publication = |id: i64| self.publications.get(&id).filter(|record| record.is_ipc());
        let correlation_id =
            |record: &PublicationRecord| record.settings.parameters.response_correlation_id;
        let Some(response) = ipc_publication(publication) else { return };
        let session = response.shape.session;
        // The `response-correlation-id` of the response publication is the id of the request
        // publication. That of the request publication is the id of the response subscription.
        let request = correlation_id(response).and_then(ipc_publication);
        let subscription = request.and_then(correlation_id);
        let record = subscription.and_then(|id| self.subscriptions.get_mut(&id));
        if let Some(record) = record.filter(|record| matches!(record.origin, Origin::Ipc)) {
            record.session = Some(session);
        }
    }

    /// Makes the receiver send the session id of the response publication to the publisher of an
    /// image. `None` stops this.
    pub(super) fn announce_response_session(&mut self, image: i64, session: Option<SessionId>) {
        let Some(record) = self.images.get(&image) else { return };
        let change = ImageChange::SetResponseSession { session };
        let endpoint = record.endpoint;
        self.to_receiver.push(ReceiverCommand::Image { endpoint, correlation_id: image, change });
    }

    /// Called when the session id of the responses has arrived at the requester's publication. From
    /// then on, the requester's response subscription gets the images with this session id.
    pub(super) fn on_response_setup(&mut self, registration_id: i64, session: SessionId, now: Now) {
        let Some(record) = self.publications.get(&registration_id) else { return };
        let Some(id) = record.settings.parameters.response_correlation_id else { return };
        let Some(subscription) = self.subscriptions.get_mut(&id) else { return };
        let Origin::Network(endpoint) = subscription.origin else { return };
        if !subscription.is_response {
            return;
        }
        let stream = subscription.stream;
        if subscription.session.is_none() {
            subscription.session = Some(session);
            self.add_interest(endpoint, stream, Some(session));
            self.join_images(id, now.mono);
        }
        self.to_receiver.push(ReceiverCommand::ElicitSetup { endpoint, stream, session });
    }

    /// Called when a response publication becomes connected. The requester then knows the session
    /// id, so the receiver of this driver stops sending it.
    pub(super) fn on_response_connected(&mut self, registration_id: i64) {
        let Some(record) = self.publications.get(&registration_id) else { return };
        if let Some(image) = record.settings.parameters.response_correlation_id {
            self.announce_response_session(image, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::channel::Channel;

    #[test]
    fn the_terms_of_a_prototype_are_as_short_as_its_mtu_allows() {
        let length = |tail: &str, mtu: i32| {
            let text = format!("aeron:udp?control=a:1|control-mode=response|{tail}");
            prototype_term_length(&Channel::parse(&text).unwrap().publication().unwrap(), mtu)
        };
        let prototype = "term-length=1024k|response-correlation-id=prototype";
        assert_eq!(length(prototype, 1408), Some(64 << 10));
        assert_eq!(length(prototype, 65_504), Some(512 << 10));
        assert_eq!(length("response-correlation-id=7", 1408), None);
        let start = format!("{prototype}|init-term-id=0|term-id=0|term-offset=131072");
        assert_eq!(length(&start, 1408), None);
    }
}
