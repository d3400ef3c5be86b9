//! The phase in which a container adds its streams and counters.

use client::{Client, Pending, Publication, Subscription};
use runtime::duty_cycle::{FullPassTimer, StallTracker};
use runtime::{Halt, Now, Work};
use wire::position::StreamId;

use super::resource::Resource;
use super::{Container, Phase, Running, Stage, failed};
use crate::container::snapshot_files::SnapshotFiles;
use crate::link::ModuleLink;
use crate::link::counters::{ContainerCounters, GaugeCounters, PendingCounters};

pub(super) struct Preparing {
    pub(super) client: Client,
    counters: PendingCounters,
    /// The counters, once the driver has created all of them.
    ready_counters: Option<ContainerCounters>,
    publication: Resource<Publication>,
    subscription: Resource<Subscription>,
}

impl Container {
    pub(super) fn prepare(&self, client: Client) -> Preparing {
        Preparing {
            counters: PendingCounters::new(&client, &self.config),
            ready_counters: None,
            publication: Resource::Pending(self.add_publication(&client)),
            subscription: Resource::Pending(self.add_subscription(&client)),
            client,
        }
    }

    fn add_publication(&self, client: &Client) -> Pending<Publication> {
        let stream_id = StreamId(self.config.consensus_module_stream_id);
        client.add_publication(&self.config.control_channel, stream_id)
    }

    fn add_subscription(&self, client: &Client) -> Pending<Subscription> {
        let stream_id = StreamId(self.config.service_stream_id);
        client.add_subscription(&self.config.control_channel, stream_id)
    }

    pub(super) fn step_preparing(
        &mut self,
        mut preparing: Box<Preparing>,
        now: Now,
    ) -> Result<Work, Halt> {
        let work = preparing.client.do_work(now).map_err(failed)?;
        if preparing.ready_counters.is_none() {
            preparing.ready_counters = preparing.counters.poll().map_err(failed)?;
        }
        // `&` instead of `&&`, so that each pass polls both.
        let Preparing { client, publication, subscription, .. } = &mut *preparing;
        let is_open = publication.poll(now, || self.add_publication(client))?
            & subscription.poll(now, || self.add_subscription(client))?;
        if !is_open || preparing.ready_counters.is_none() {
            self.phase = Phase::Preparing(preparing);
            return Ok(work);
        }
        let Preparing { client, ready_counters, publication, subscription, .. } = *preparing;
        let (Some(counters), Resource::Ready(publication), Resource::Ready(subscription)) =
            (ready_counters, publication, subscription)
        else {
            unreachable!("streams and counters are ready");
        };
        let handle = client.handle();
        self.host.set_aeron(handle.clone());
        self.client.set(client);
        if let Some(tables) = &self.tables {
            self.host.open_store(&self.ports.files, tables.folders.clone(), true);
        }
        self.phase = Phase::Running(Box::new(Running {
            handle,
            counters,
            gauges: GaugeCounters::default(),
            link: ModuleLink::new(publication, subscription, self.config.service_id),
            files: SnapshotFiles::new(&self.config, &self.ports, self.tables.take()),
            stalls: StallTracker::new(self.config.cycle_threshold),
            full_pass_timer: FullPassTimer::relaxed(),
            stage: Stage::Recovering { search_at: now.mono },
        }));
        Ok(work.and(Work::done(1)))
    }
}
