//! Creates what a publication needs besides its log.

use memory::counters::Counter;
use memory::log::LogBuffer;
use runtime::Now;
use wire::counters::{
    CounterId, CounterTypeId, PUBLISHER_POSITION_CONCURRENT, PUBLISHER_POSITION_EXCLUSIVE,
    StreamKey,
};

use super::PublicationPlan;
use crate::conductor::Conductor;
use crate::conductor::elastic::ElasticLog;
use crate::conductor::logs::{LogFile, Storage};
use crate::conductor::proxy::CounterOwnership;
use crate::conductor::publications::Media;
use crate::refusal::Refusal;

/// The publisher limit and the publisher position, the sender's part, and the pages.
type Parts = ((Counter, Counter), Media, Option<Box<ElasticLog>>);

impl Conductor {
    /// Allocates the publisher's counters and creates the sender's part of a network publication.
    /// Adds the ids of all new counters to `counter_ids`; if this function fails, the caller frees
    /// them.
    pub(super) fn make_publication(
        &mut self,
        plan: &PublicationPlan,
        (log, file): (&LogBuffer, &LogFile),
        counter_ids: &mut Vec<CounterId>,
        now: Now,
    ) -> Result<Parts, Refusal> {
        self.register_client(plan.client_id)?;
        let start = plan.start_position();
        let is_elastic = plan.storage == Storage::Elastic;
        let elastic = is_elastic.then(|| self.make_elastic((log, file), start, now.mono));
        let elastic = elastic.transpose()?;
        let key = StreamKey {
            registration_id: plan.correlation_id,
            session_id: plan.shape.session,
            stream_id: plan.shape.stream,
            channel: &plan.settings.channel,
        };
        let ownership = CounterOwnership {
            registration_id: plan.correlation_id,
            owner: plan.client_id,
            reference: 0,
        };
        let name = if plan.settings.is_exclusive {
            PUBLISHER_POSITION_EXCLUSIVE
        } else {
            PUBLISHER_POSITION_CONCURRENT
        };
        let position = self.proxy.allocate_stream(
            CounterTypeId::PUBLISHER_POSITION,
            name,
            &key,
            ownership,
            start,
        )?;
        counter_ids.push(position.id());
        let limit = self.proxy.allocate_stream(
            CounterTypeId::PUBLISHER_LIMIT,
            "pub-lmt",
            &key,
            ownership,
            start,
        )?;
        counter_ids.push(limit.id());
        let media = match (&plan.udp, plan.endpoint) {
            (Some(udp), Some(endpoint)) => {
                let pages = elastic.as_ref().map(|elastic| elastic.pages.clone());
                self.make_network_part(plan, (udp, endpoint), (log, pages), &key, counter_ids)?
            }
            _ => Media::Ipc,
        };
        Ok(((limit, position), media, elastic))
    }
}
