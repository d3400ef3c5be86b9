//! The conductor's records of the client's publications, subscriptions and counters.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;

use wire::control::{AvailableImage, CorrelationId};
use wire::counters::CounterId;
use wire::position::{SessionId, StreamId};

use crate::handle::Resource;
use crate::image::Image;
use crate::state::{ChangeFlag, ClosedFlag};

/// Resources in use, by registration id.
#[derive(Default)]
pub(crate) struct Resources {
    publications: BTreeMap<CorrelationId, PublicationRecord>,
    subscriptions: BTreeMap<CorrelationId, SubscriptionRecord>,
    /// There may be several records for one id. Static counters of different types may have the
    /// same registration id, and a client may add the same static counter several times.
    counters: BTreeMap<CorrelationId, Vec<CounterRecord>>,
}

pub(crate) struct PublicationRecord {
    pub(crate) closed: ClosedFlag,
    pub(crate) original_registration_id: CorrelationId,
    pub(crate) channel_status_id: CounterId,
}

pub(crate) struct SubscriptionRecord {
    pub(crate) closed: ClosedFlag,
    pub(crate) channel_status_id: CounterId,
    /// The `tether` parameter of the channel; `None` if the channel does not have it.
    pub(crate) tether: Option<bool>,
    /// Whether a destination with `tether=false` was requested. The client cannot tell to which
    /// destination an image belongs, so all later images of local publications count as untethered.
    pub(crate) has_untethered_destination: bool,
    /// Set after an image was added or closed.
    pub(crate) changes: ChangeFlag,
    /// Sends new images to the subscription.
    pub(crate) inbox: Sender<Image>,
    /// The open images, including those that `Subscription::take_image` has removed.
    pub(crate) images: BTreeMap<CorrelationId, ClosedFlag>,
    /// Images whose log could not be opened yet.
    pub(crate) delayed: BTreeMap<CorrelationId, AnnouncedImage>,
}

/// An image as the driver announced it.
pub(crate) struct AnnouncedImage {
    pub(crate) id: CorrelationId,
    pub(crate) session_id: SessionId,
    pub(crate) stream_id: StreamId,
    pub(crate) subscription: CorrelationId,
    pub(crate) position_id: CounterId,
    pub(crate) log_file: String,
    pub(crate) source_identity: String,
}

pub(crate) struct CounterRecord {
    pub(crate) is_static: bool,
    pub(crate) closed: ClosedFlag,
    pub(crate) counter_id: CounterId,
}

impl Resources {
    pub(crate) fn add_publication(&mut self, id: CorrelationId, record: PublicationRecord) {
        self.publications.insert(id, record);
    }

    pub(crate) fn add_subscription(&mut self, id: CorrelationId, record: SubscriptionRecord) {
        self.subscriptions.insert(id, record);
    }

    pub(crate) fn add_counter(&mut self, id: CorrelationId, record: CounterRecord) {
        let records = self.counters.entry(id).or_default();
        // The conductor is not notified when a static counter is dropped, so the records of closed
        // static counters are removed here.
        records.retain(|known| !(known.is_static && known.closed.is_set()));
        records.push(record);
    }

    pub(crate) fn subscription(&mut self, id: CorrelationId) -> Option<&mut SubscriptionRecord> {
        self.subscriptions.get_mut(&id)
    }

    /// Removes and returns the images whose log could not be opened yet.
    pub(crate) fn take_delayed_images(&mut self) -> Vec<AnnouncedImage> {
        let records = self.subscriptions.values_mut();
        records.flat_map(|record| std::mem::take(&mut record.delayed).into_values()).collect()
    }

    /// Whether a publication of this client uses the log with this registration id.
    pub(crate) fn has_log(&self, original: CorrelationId) -> bool {
        self.publications.values().any(|record| record.original_registration_id == original)
    }

    /// Whether a resource of this client uses the channel with this status counter.
    pub(crate) fn has_channel(&self, status_id: CounterId) -> bool {
        self.publications.values().any(|record| record.channel_status_id == status_id)
            || self.subscriptions.values().any(|record| record.channel_status_id == status_id)
    }

    /// Closes and removes a resource. Returns whether it existed. Leaves static counters open, even
    /// if they have this registration id, because the driver never frees them.
    pub(crate) fn remove(&mut self, id: CorrelationId, resource: Resource) -> bool {
        match resource {
            Resource::Publication => {
                self.publications.remove(&id).map(|record| record.closed.set()).is_some()
            }
            Resource::Subscription => {
                self.subscriptions.remove(&id).map(SubscriptionRecord::close).is_some()
            }
            Resource::Counter => self.close_counters_if(id, |record| !record.is_static),
        }
    }

    /// Closes a counter of this client that the driver has freed.
    pub(crate) fn close_freed_counter(&mut self, id: CorrelationId, counter_id: CounterId) {
        self.close_counters_if(id, |record| record.counter_id == counter_id);
    }

    /// Closes and removes those counters with this registration id for which `should_close` is
    /// true. Returns whether there were any.
    fn close_counters_if(
        &mut self,
        id: CorrelationId,
        should_close: impl Fn(&CounterRecord) -> bool,
    ) -> bool {
        let Some(records) = self.counters.get_mut(&id) else { return false };
        let count = records.len();
        close_counters(records.extract_if(.., |record| should_close(record)));
        let is_any_closed = records.len() < count;
        if records.is_empty() {
            self.counters.remove(&id);
        }
        is_any_closed
    }

    /// Closes and removes all resources.
    pub(crate) fn close_all(&mut self) {
        for record in std::mem::take(&mut self.publications).into_values() {
            record.closed.set();
        }
        std::mem::take(&mut self.subscriptions).into_values().for_each(SubscriptionRecord::close);
        std::mem::take(&mut self.counters).into_values().for_each(close_counters);
    }
}

fn close_counters(records: impl IntoIterator<Item = CounterRecord>) {
    for record in records {
        record.closed.set();
    }
}

impl From<&AvailableImage<'_>> for AnnouncedImage {
    fn from(image: &AvailableImage<'_>) -> Self {
        Self {
            id: image.image,
            session_id: image.session_id,
            stream_id: image.stream_id,
            subscription: image.subscription,
            position_id: image.subscriber_position_id,
            log_file: image.log_file.to_string(),
            source_identity: image.source_identity.to_string(),
        }
    }
}

impl SubscriptionRecord {
    fn close(self) {
        self.closed.set();
        for closed in self.images.into_values() {
            closed.set();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds a static counter with the registration id 7.
    fn add_static(resources: &mut Resources, counter_id: i32) -> ClosedFlag {
        add_record(resources, counter_id, true)
    }

    /// Adds a counter with the registration id 7.
    fn add_record(resources: &mut Resources, counter_id: i32, is_static: bool) -> ClosedFlag {
        let (closed, counter_id) = (ClosedFlag::default(), CounterId(counter_id));
        let record = CounterRecord { is_static, closed: closed.clone(), counter_id };
        resources.add_counter(CorrelationId(7), record);
        closed
    }

    #[test]
    fn all_handles_of_a_static_counter_are_closed_with_the_client() {
        let mut resources = Resources::default();
        let (first, second) = (add_static(&mut resources, 1), add_static(&mut resources, 1));
        resources.close_all();
        assert!(first.is_set() && second.is_set());
    }

    #[test]
    fn a_freed_counter_does_not_close_others_with_its_registration_id() {
        let mut resources = Resources::default();
        let freed = add_record(&mut resources, 1, false);
        let other = add_static(&mut resources, 2);
        resources.close_freed_counter(CorrelationId(7), CounterId(1));
        assert!(freed.is_set() && !other.is_set());
    }

    #[test]
    fn removing_a_counter_leaves_a_static_one_with_its_registration_id_open() {
        let mut resources = Resources::default();
        let static_counter = add_static(&mut resources, 1);
        let ordinary = add_record(&mut resources, 2, false);
        assert!(resources.remove(CorrelationId(7), Resource::Counter));
        assert!(ordinary.is_set() && !static_counter.is_set());
        assert!(!resources.remove(CorrelationId(7), Resource::Counter));
        resources.close_all();
        assert!(static_counter.is_set());
    }

    #[test]
    fn adding_a_counter_removes_only_records_of_closed_static_counters() {
        let mut resources = Resources::default();
        add_record(&mut resources, 2, false).set();
        for _ in 0..3 {
            add_static(&mut resources, 1).set();
        }
        assert_eq!(resources.counters[&CorrelationId(7)].len(), 2);
        // The record of the ordinary counter remains until the driver is asked to free the counter.
        assert!(resources.remove(CorrelationId(7), Resource::Counter));
    }
}
