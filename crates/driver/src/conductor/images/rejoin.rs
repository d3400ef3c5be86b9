//! Lets a sender that returns just after its image has timed out get a new image at once.
//!
//! The timer passes would release the old image only after one to two seconds. A network that has
//! healed would stay useless for that long.

use runtime::Nanos;

use super::{ImageRecord, ImageState, Phase};
use crate::conductor::Conductor;
use crate::messages::{EndpointId, ImageChange, ReceiverCommand};

impl Conductor {
    /// Releases the image that has timed out, which ends the cool-down of its session. If its
    /// subscribers still have data to read, that is left to the timer passes.
    pub(in crate::conductor) fn on_sender_returned(
        &mut self,
        endpoint: EndpointId,
        key: (i32, i32),
        now: Nanos,
    ) {
        let has_timed_out = |image: &ImageRecord| {
            (image.endpoint, (image.stream().0, image.session().0)) == (endpoint, key)
                && image.phase == Phase::Active
                && image.shared.state().0 == ImageState::Gone
        };
        let found = self.images.iter().find(|(_, image)| has_timed_out(image));
        let replaceable = found.filter(|(_, image)| image.rejoins && image.is_consumed());
        let Some((&correlation_id, _)) = replaceable else { return };
        let change = ImageChange::Release;
        self.to_receiver.push(ReceiverCommand::Image { endpoint, correlation_id, change });
        self.linger_image(correlation_id, now);
    }
}
