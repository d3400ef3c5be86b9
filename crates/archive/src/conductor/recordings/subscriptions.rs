//! Handles the requests of clients to start, extend and stop recordings, and manages the
//! subscriptions from which the archive records.

use client::{Image, ImageEvent, Subscription};
use wire::archive::SourceLocation;
use wire::archive::response::ArchiveErrorCode;
use wire::position::StreamId;
use wire::time::Now;

use super::{RecordingSubscription, SubscriptionState};
use crate::conductor::Conductor;
use crate::conductor::channel;
use crate::conductor::requests::{Answer, Requester};
use crate::control::refusal::Refusal;
use crate::recorder::pace::RateLimiter;

impl Conductor {
    /// Subscribes to a stream, to record each of its images. The response is sent once the driver
    /// has added the subscription: see [`Conductor::step_subscription`].
    pub(crate) fn start_recording(
        &mut self,
        requester: Requester,
        stream_id: i32,
        location: SourceLocation,
        is_auto_stop: bool,
        channel: &[u8],
    ) -> Answer {
        self.check_capacity()?;
        self.subscribe(requester, stream_id, location, is_auto_stop, channel, None)?;
        Ok(None)
    }

    /// Like [`Conductor::start_recording`], but appends the stream to an existing recording.
    pub(crate) fn extend_recording(
        &mut self,
        requester: Requester,
        (recording_id, stream_id, location): (i64, i32, SourceLocation),
        is_auto_stop: bool,
        channel: &[u8],
    ) -> Answer {
        self.check_capacity()?;
        let recording = self.recording(recording_id)?;
        if recording.stream_id != stream_id {
            let text = format!(
                "cannot extend recording {recording_id} with another stream: its stream id is {}",
                recording.stream_id
            );
            return Err(Refusal::new(ArchiveErrorCode::UnknownRecording, text));
        }
        Self::check_end_is_known(recording)?;
        self.check_inactive(recording_id)?;
        self.check_no_truncation(recording_id)?;
        self.subscribe(requester, stream_id, location, is_auto_stop, channel, Some(recording_id))?;
        Ok(None)
    }

    /// Subscribes to the stream from which a replication records its copy. The subscription ends
    /// with its image. Returns the id of the subscription.
    pub(crate) fn subscribe_extension(
        &mut self,
        requester: Requester,
        (recording_id, stream_id, location): (i64, i32, SourceLocation),
        channel: &[u8],
    ) -> Result<i64, Refusal> {
        self.check_capacity()?;
        self.subscribe(requester, stream_id, location, true, channel, Some(recording_id))
    }

    /// A recording subscription, once the driver has created it.
    pub(crate) fn recording_subscription(&self, id: i64) -> Option<&Subscription> {
        match &self.subscriptions.get(&id)?.state {
            SubscriptionState::Adding(_) => None,
            SubscriptionState::Active(subscription) => Some(subscription),
        }
    }

    /// Whether a recording subscription exists. Already true while the driver is adding it. False
    /// once the driver has refused the subscription, or the archive has closed it.
    pub(crate) fn is_subscribed(&self, subscription_id: i64) -> bool {
        self.subscriptions.contains_key(&subscription_id)
    }

    /// Checks that the limit on active recordings and the free disk space allow another recording.
    fn check_capacity(&self) -> Result<(), Refusal> {
        let limits = &self.config.limits;
        // A subscription without an active recording also counts towards the limit, because an
        // image may still arrive and start a recording.
        let is_used = |it: &RecordingSubscription| {
            self.active_recordings.values().any(|recording| recording.subscription_id == it.id)
        };
        let unused = self.subscriptions.values().filter(|it| !is_used(it)).count();
        let max = usize::try_from(limits.max_concurrent_recordings).unwrap_or(0);
        if self.active_recordings.len() + unused >= max {
            let text = format!(
                "at least {max} recordings are active or awaited, as many as \
                 aeron.archive.max.concurrent.recordings allows"
            );
            return Err(Refusal::new(ArchiveErrorCode::MaxRecordings, text));
        }
        let threshold = self.config.storage.low_storage_space_threshold;
        let usable = i64::try_from(self.usable_space()?).unwrap_or(i64::MAX);
        if usable <= threshold {
            let text = format!(
                "low disk space: {usable} bytes free in {}, recordings need more than {threshold} \
                 (see aeron.archive.low.storage.space.threshold): no recording is started",
                self.store.directory.display()
            );
            return Err(Refusal::new(ArchiveErrorCode::StorageSpace, text));
        }
        Ok(())
    }

    fn subscribe(
        &mut self,
        requester: Requester,
        stream_id: i32,
        location: SourceLocation,
        is_auto_stop: bool,
        text: &[u8],
        recording_to_extend: Option<i64>,
    ) -> Result<i64, Refusal> {
        let uri = channel::parse(text)?;
        let rate_limiter = RateLimiter::of_channel(&uri)?;
        let key = channel::subscription_key(&uri, stream_id);
        if self.subscriptions.values().any(|it| it.key.as_ref() == Some(&key)) {
            let text = format!("{key} is already being recorded");
            return Err(Refusal::new(ArchiveErrorCode::ActiveSubscription, text));
        }
        let stripped = channel::stripped_text(&uri);
        // A local UDP publication is recorded through a spy. If the client has requested a spy
        // channel, `stripped` already has the prefix `aeron-spy:`.
        let needs_prefix = location == SourceLocation::Local && uri.is_udp() && !uri.is_spy();
        let channel = if needs_prefix { format!("aeron-spy:{stripped}") } else { stripped.clone() };
        let pending = self.client.add_subscription(&channel, StreamId(stream_id));
        let id = pending.registration_id().0;
        let subscription = RecordingSubscription {
            id,
            key: Some(key),
            stream_id,
            channel,
            original_channel: String::from_utf8_lossy(text).into_owned(),
            stripped_channel: stripped,
            control_session_id: requester.session_id,
            correlation_id: requester.correlation_id,
            is_auto_stop,
            recording_to_extend,
            rate_limiter,
            state: SubscriptionState::Adding(pending),
        };
        self.subscriptions.insert(id, subscription);
        Ok(id)
    }

    pub(crate) fn stop_by_channel(&mut self, stream_id: i32, text: &[u8]) -> Answer {
        let key = channel::subscription_key(&channel::parse(text)?, stream_id);
        let mut subscriptions = self.subscriptions.values();
        let subscription_id =
            subscriptions.find(|it| it.key.as_ref() == Some(&key)).map(|it| it.id);
        let unknown = || {
            let text = format!("{key} is not being recorded");
            Refusal::new(ArchiveErrorCode::UnknownSubscription, text)
        };
        self.end_subscription(subscription_id.ok_or_else(unknown)?);
        Ok(Some(0))
    }

    pub(crate) fn stop_by_subscription(&mut self, id: i64) -> Answer {
        // `stop_by_identity` removes the key. The subscription then only waits for its other
        // recordings to end, and clients can no longer refer to it.
        if self.subscriptions.get(&id).is_none_or(|it| it.key.is_none()) {
            let text = format!("unknown recording subscription {id}");
            return Err(Refusal::new(ArchiveErrorCode::UnknownSubscription, text));
        }
        self.end_subscription(id);
        Ok(Some(0))
    }

    /// Stops one recording. The response is 1 if the recording was active, else 0.
    pub(crate) fn stop_by_identity(&mut self, recording_id: i64) -> Answer {
        self.recording(recording_id)?;
        let Some(active) = self.active_recordings.get(&recording_id) else { return Ok(Some(0)) };
        let subscription_id = active.subscription_id;
        self.abort_recording(recording_id);
        if let Some(subscription) = self.subscriptions.get_mut(&subscription_id) {
            subscription.key = None;
        }
        self.end_unused_subscription(subscription_id);
        Ok(Some(1))
    }

    /// Closes the subscription if two conditions hold: a client has stopped one of its recordings
    /// by recording id (`key` is `None`), and none of its recordings continues.
    pub(super) fn end_unused_subscription(&mut self, id: i64) {
        let is_used =
            self.active_recordings.values().any(|it| it.subscription_id == id && !it.is_aborted);
        if !is_used && self.subscriptions.get(&id).is_some_and(|it| it.key.is_none()) {
            self.end_subscription(id);
        }
    }

    /// Closes a subscription. Its recordings end after the last block written.
    pub(crate) fn end_subscription(&mut self, id: i64) {
        let matching = self.active_recordings.iter().filter(|(_, it)| it.subscription_id == id);
        let recordings: Vec<i64> = matching.map(|(recording_id, _)| *recording_id).collect();
        for recording_id in recordings {
            self.abort_recording(recording_id);
        }
        self.subscriptions.remove(&id);
    }

    /// Responds to the client once the driver has added the subscription. After that, begins to
    /// record each new image. Returns the amount of work done.
    pub(super) fn step_subscription(&mut self, id: i64, now: Now) -> usize {
        let Some(entry) = self.subscriptions.get_mut(&id) else { return 0 };
        let (session_id, correlation_id) = (entry.control_session_id, entry.correlation_id);
        match &mut entry.state {
            SubscriptionState::Adding(pending) => match pending.poll() {
                Ok(None) => 0,
                Ok(Some(subscription)) => {
                    entry.state = SubscriptionState::Active(subscription);
                    self.confirm(session_id, correlation_id, id, 0);
                    1
                }
                Err(error) => {
                    self.subscriptions.remove(&id);
                    self.refuse(session_id, correlation_id, &error.into());
                    1
                }
            },
            SubscriptionState::Active(subscription) => {
                let mut ids = Vec::new();
                subscription.poll_image_events(|event| {
                    if let ImageEvent::Available(image) = event {
                        ids.push(image.correlation_id());
                    }
                });
                let images: Vec<Image> =
                    ids.into_iter().filter_map(|image| subscription.take_image(image)).collect();
                let count = images.len();
                for image in images {
                    if let Err(refusal) = self.on_image(id, image, now) {
                        self.refuse(session_id, correlation_id, &refusal);
                    }
                }
                count
            }
        }
    }
}
