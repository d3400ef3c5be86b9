//! Does the I/O for the rules by which leadership follows progress.

use consensus::{Input, Observation};
use runtime::{Halt, Nanos, Now, Work};
use wire::cluster::progress::{ProgressReport, StallCause};
use wire::message::Message as _;

use super::counters::{self, COUNTERS};
use super::driver::DriverFacts;
use super::ingress_gaps::IngressGaps;
use crate::features::{Feature, Member, Route, Rows};
use crate::options::members::ClusterMember;

/// Minimum interval of observations. It is much shorter than a stall, and keeps their cost low
/// while the module is busy.
const OBSERVATION_INTERVAL: Nanos = Nanos::from_millis(10);

#[derive(Default)]
pub(crate) struct ProgressWatch {
    driver: DriverFacts,
    ingress_gaps: IngressGaps,
    next_observation: Nanos,
    /// The stall and the number of times that this member gave way, as in the error log.
    logged: Option<(StallCause, u64)>,
    shown_members: Vec<ClusterMember>,
}

/// The texts have no figures, because the error log stores equal texts only once.
#[derive(Debug, thiserror::Error)]
enum Event {
    #[error("this member gives up its leadership: {}; {}", .0.description(), .0.advice())]
    GaveWay(StallCause),
    #[error("this member is stalled: {}; {}", .0.description(), .0.advice())]
    Stalled(StallCause),
}

impl Feature for ProgressWatch {
    const MESSAGES: &[Route] = &[Route::of::<ProgressReport>("member_id")];
    const COUNTERS: Rows = COUNTERS;

    fn on_message(&mut self, member: &mut Member, bytes: &[u8], now: Now) {
        let Ok(report) = ProgressReport::decode(bytes) else { return };
        member.core.handle(now, Input::Progress(report));
    }

    /// Tells the core how far services and driver are, and sends its reports.
    fn on_full_pass(&mut self, member: &mut Member, now: Now) -> Result<Work, Halt> {
        if now.mono < self.next_observation {
            return Ok(Work::NONE);
        }
        self.next_observation = now.mono + OBSERVATION_INTERVAL;
        let observation = self.observe(member, now);
        let Member { core, peers, settings, errors, .. } = member;
        core.handle(now, Input::Observation(&observation));
        let sent = core.drain_progress_reports(|to, report| {
            let report = ProgressReport { cluster_id: settings.cluster_id, ..report };
            peers.send_to(to, |buffer| report.encode(buffer));
        });
        let health = core.status().health();
        let logged = self.logged.replace((health.stall, health.give_way_count));
        let (stall, give_way_count) = logged.unwrap_or((StallCause::None, 0));
        if health.give_way_count > give_way_count {
            errors.report(Event::GaveWay(health.give_way_cause));
        } else if health.stall != stall && health.stall != StallCause::None {
            errors.report(Event::Stalled(health.stall));
        }
        counters::publish(member, &health, &mut self.shown_members);
        Ok(Work::done(sent))
    }
}

impl ProgressWatch {
    fn observe(&mut self, member: &mut Member, now: Now) -> Observation {
        let mut observation = Observation::default();
        observation.service_position = member.service_position(now);
        let files = &member.services.files;
        observation.is_incomplete = !files.incomplete.is_empty() || files.tables.has_failure;
        let Member { handle, core, log, facts, clients, .. } = member;
        observation.received_position =
            log.leader_image().and_then(|it| self.driver.received_position(handle, it));
        observation.is_out_of_memory = self.driver.is_out_of_memory(handle, now.mono);
        if core.status().is_leading {
            let images = clients.ingress.session_images();
            observation.ingress_gap = self.ingress_gaps.duration(handle, images, now.mono);
            observation.is_log_blocked =
                log.publisher().is_some_and(|it| it.publication().available_window() == 0);
        }
        (observation.state_differs, observation.is_joining) = (facts.is_outvoted, facts.is_joining);
        observation
    }
}
