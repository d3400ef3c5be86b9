//! Creates the receiver's part of an image: counters, congestion control and loss detection.

use std::sync::Arc;

use memory::counters::Counter;
use runtime::{Nanos, Now};
use wire::counters::{CounterId, CounterTypeId, StreamKey};
use wire::frame::flags;
use wire::log::{LogDescription, LogKind, LogSwitches, LogTimeouts};

use super::Conductor;
use super::elastic::ElasticLog;
use super::image_plan::ImagePlan;
use super::logs::{LogFile, Storage};
use super::proxy::CounterOwnership;
use super::subscriptions::SubscriptionRecord;
use crate::config::{GroupChoice, TermConfig};
use crate::receiver::congestion::Congestion;
use crate::receiver::connections::Connections;
use crate::receiver::feedback_delay::{FeedbackDelay, OptimalDelay};
use crate::receiver::image::{ImageCounters, ImageSettings, ReceiverImage};
use crate::receiver::link::{Link, WINDOW_MAX};
use crate::receiver::loss::LossDetector;
use crate::receiver::report::LossReporter;
use crate::refusal::Refusal;
use crate::shared::{ImageShared, QUIET_TIMEOUT_MIN};

/// Lower limit for the delay of the first NAK, if that delay comes from the driver's options.
/// `nak-delay` in a channel may be shorter, even 0. The delay of repeated NAKs is a multiple of the
/// first delay or of this limit, whichever is larger, so it is never 0.
const NAK_DELAY_MIN: Nanos = Nanos(1000);

type ImageParts = (ReceiverImage, Arc<ImageShared>, Option<Box<ElasticLog>>);

impl Conductor {
    /// Creates the receiver's image, and the state that it shares with the conductor. The first
    /// subscription determines the settings of the image. Adds the ids of new counters to
    /// `counter_ids`; if this function fails, the caller frees them.
    pub(super) fn make_image(
        &mut self,
        plan: &ImagePlan,
        subscription_ids: &[i64],
        file: &LogFile,
        counter_ids: &mut Vec<CounterId>,
        now: Now,
    ) -> Result<ImageParts, Refusal> {
        let first_subscription = subscription_ids.first().copied().unwrap_or(-1);
        let subscription = self
            .subscriptions
            .get(&first_subscription)
            .ok_or_else(|| Refusal::unknown_subscription(first_subscription))?;
        let shape = plan.shape();
        let parameters = &subscription.parameters;
        let window_max = parameters
            .window
            .unwrap_or(self.config.terms.receiver_window)
            .min(shape.term_length / 2);
        let congestion = Congestion::new(
            parameters.congestion.unwrap_or(self.config.loss.congestion),
            window_max,
            shape.mtu,
            &self.config.loss,
            now.mono,
        );
        let is_reliable = parameters.reliable.unwrap_or(self.config.subscriptions.reliable);
        let is_cubic = matches!(congestion, Congestion::Cubic(_));
        let delay = self.feedback_delay(subscription, plan, is_reliable);
        let description = self.describe_image(subscription, plan, window_max, is_reliable);
        let link = self.follows_link(subscription, plan) && is_reliable && !is_cubic;
        let link =
            link.then(|| Link::new(window_max, WINDOW_MAX.min(shape.term_length / 2), now.mono));
        let channel = subscription.channel.clone();
        let log = self.make_image_log(plan, file, &description)?;
        let is_elastic = plan.storage == Storage::Elastic;
        let elastic =
            is_elastic.then(|| self.make_elastic((&log, file), plan.join_position(), now.mono));
        let elastic = elastic.transpose()?;
        let counters =
            self.image_counters(plan, first_subscription, &channel, is_cubic, counter_ids)?;
        let shared = Arc::new(ImageShared::new(
            plan.correlation_id,
            shape,
            log,
            counters.rebuild.reader(),
            congestion.window(),
        ));
        let (receiver_id, group_tag) = self.receiver_identity(plan.endpoint);
        let settings = ImageSettings {
            is_reliable,
            receiver_id,
            group_tag,
            status_timeout: self.config.timeouts.status_message,
            liveness_timeout: self.config.timeouts.image_liveness,
            may_be_quiet: plan.setup.flags & flags::QUIET != 0
                && self.config.timeouts.image_liveness >= QUIET_TIMEOUT_MIN,
        };
        let connections = Connections::new(plan.transport, plan.source, plan.control, now.mono);
        let mut image = ReceiverImage::new(
            Arc::clone(&shared),
            counters,
            settings,
            (connections, congestion),
            (
                LossDetector::new(delay),
                LossReporter::new(
                    (shape.session, shape.stream),
                    &channel,
                    &plan.source.to_string(),
                ),
            ),
            (plan.join_position(), now.mono),
            self.proxy.system.clone(),
        );
        image.sender.clone_from(&plan.sender);
        let pages = elastic.as_ref().map(|elastic| elastic.pages.clone());
        Ok((image.with_pages(pages).with_link(link), shared, elastic))
    }

    /// A window that the user has chosen stays. So does that of a multicast group, whose receivers
    /// would all ask for the same gaps, and that of terms too short for a larger one.
    fn follows_link(&self, subscription: &SubscriptionRecord, plan: &ImagePlan) -> bool {
        let (parameters, window) = (&subscription.parameters, self.config.terms.receiver_window);
        parameters.window.is_none()
            && parameters.congestion.is_none()
            && window == TermConfig::default().receiver_window
            && window < plan.shape().term_length / 2
            && !self.is_multicast_endpoint(plan.endpoint)
    }

    fn feedback_delay(
        &self,
        subscription: &SubscriptionRecord,
        plan: &ImagePlan,
        is_reliable: bool,
    ) -> FeedbackDelay {
        let config = &self.config.loss;
        if !is_reliable {
            // An unreliable image sends no NAKs, but fills each gap without delay.
            return FeedbackDelay::Constant { delay: Nanos(0), retry: Nanos(0) };
        }
        let choice = subscription.parameters.group.unwrap_or(self.config.subscriptions.group);
        let is_group = match choice {
            GroupChoice::Yes => true,
            GroupChoice::No => false,
            GroupChoice::Infer => plan.is_group() || self.is_multicast_endpoint(plan.endpoint),
        };
        if is_group {
            let rng = runtime::random::Rng::new(
                plan.correlation_id.cast_unsigned() ^ self.nak_delay_seed,
                "nak delay",
            );
            let (backoff, size) =
                (config.nak_multicast_max_backoff, config.nak_multicast_group_size);
            return FeedbackDelay::Optimal(OptimalDelay::new(backoff, size, rng));
        }
        // At least 1, so that later delays are not shorter than the first one.
        let ratio = config.nak_unicast_retry_ratio.max(1);
        let retry_delay = |delay: Nanos| Nanos(delay.max(NAK_DELAY_MIN).0.saturating_mul(ratio));
        match subscription.parameters.nak_delay {
            Some(delay) => FeedbackDelay::Constant { delay, retry: retry_delay(delay) },
            None => {
                let delay = config.nak_unicast_delay.max(NAK_DELAY_MIN);
                FeedbackDelay::Constant { delay, retry: retry_delay(delay) }
            }
        }
    }

    fn describe_image(
        &self,
        subscription: &SubscriptionRecord,
        plan: &ImagePlan,
        window: i32,
        is_reliable: bool,
    ) -> LogDescription {
        let shape = plan.shape();
        let untethered = self.untethered_timeouts(&subscription.untethered);
        let endpoint = self.receive_endpoints.get(&plan.endpoint);
        LogDescription {
            correlation_id: plan.correlation_id,
            initial_term_id: shape.initial_term_id,
            session_id: shape.session,
            stream_id: shape.stream,
            mtu_length: shape.mtu,
            term_length: shape.term_length,
            page_size: self.logs.page_size(),
            // The fields that are set to 0 here are used only in the logs of publications.
            publication_window_length: 0,
            receiver_window_length: window,
            max_resend: 0,
            entity_tag: 0,
            response_correlation_id: 0,
            sockets: endpoint.map(|record| self.socket_lengths(&record.udp)).unwrap_or_default(),
            timeouts: LogTimeouts {
                linger_ns: 0,
                untethered_window_limit_ns: untethered.window_limit.0,
                untethered_linger_ns: untethered.linger.0,
                untethered_resting_ns: untethered.resting.0,
            },
            switches: LogSwitches {
                group: plan.is_group(),
                is_response: subscription.is_response,
                rejoin: subscription.rejoins,
                reliable: is_reliable,
                sparse: subscription.is_sparse,
                signal_eos: false,
                spies_simulate_connection: false,
                // Stores the driver's default, because only subscribers whose channel has no
                // `tether` read this flag.
                tether: self.config.subscriptions.tether,
            },
            kind: LogKind::IMAGE,
        }
    }

    fn image_counters(
        &mut self,
        plan: &ImagePlan,
        subscription: i64,
        channel: &str,
        is_cubic: bool,
        counter_ids: &mut Vec<CounterId>,
    ) -> Result<ImageCounters, Refusal> {
        let owner = self.subscriptions.get(&subscription).map_or(-1, |record| record.client_id);
        let ownership =
            CounterOwnership { registration_id: plan.correlation_id, owner, reference: 0 };
        let key = StreamKey {
            registration_id: plan.correlation_id,
            session_id: plan.setup.session_id,
            stream_id: plan.setup.stream_id,
            channel,
        };
        let start = plan.join_position();
        let proxy = &mut self.proxy;
        let mut allocate = |type_id, name, value| -> Result<Counter, Refusal> {
            let counter = proxy.allocate_stream(type_id, name, &key, ownership, value)?;
            counter_ids.push(counter.id());
            Ok(counter)
        };
        Ok(ImageCounters {
            hwm: allocate(CounterTypeId::RECEIVER_HWM, "rcv-hwm", start)?,
            rebuild: allocate(CounterTypeId::RECEIVER_POSITION, "rcv-pos", start)?,
            naks: allocate(CounterTypeId::NAKS_SENT, "rcv-naks-sent", 0)?,
            cubic: if is_cubic {
                Some((
                    allocate(CounterTypeId::PER_IMAGE, "rcv-cc-cubic-rtt", 0)?,
                    allocate(CounterTypeId::PER_IMAGE, "rcv-cc-cubic-wnd", 0)?,
                ))
            } else {
                None
            },
        })
    }
}
