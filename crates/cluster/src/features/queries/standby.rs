//! Lets consumers read the feed from a standby. It has no read positions, so its services answer
//! no other queries.

use client::{Handle, Resource, Subscription};
use runtime::{Now, Work};
use wire::cluster::query::FromQueryClient;
use wire::position::StreamId;
use wire::uri::key;

use super::{Event, Queries};
use crate::member::Errors;
use crate::options::channels;
use crate::options::config::{ChannelsConfig, Settings};
use crate::transport::authentication::Authenticator;
use crate::transport::ingress::AUDIENCE;
use crate::transport::room::Room;

const FRAGMENT_LIMIT: usize = 16;

/// What a standby needs to admit consumers.
pub(crate) struct Admission {
    pub(crate) settings: Settings,
    pub(crate) channels: ChannelsConfig,
    pub(crate) authenticator: Box<dyn Authenticator>,
    pub(crate) room: Room,
}

pub(crate) struct StandbyQueries {
    ingress: Resource<Subscription>,
    queries: Queries,
    authenticator: Box<dyn Authenticator>,
}

impl StandbyQueries {
    pub(crate) fn new(handle: &Handle, admission: Admission) -> Self {
        let Admission { settings, channels, authenticator, room } = admission;
        let channel = channels::ingress_subscription(&settings.ingress, &settings.own);
        let channel =
            client::open_to(handle, AUDIENCE, &channel.with(key::ELASTIC, true).to_string());
        let pending = handle.add_subscription(&channel, StreamId(channels.ingress_stream_id));
        let queries = Queries::with(handle, &settings, &channels, Some(room));
        Self { ingress: Resource::Requested(pending), queries, authenticator }
    }

    pub(crate) fn poll(&mut self, now: Now, errors: &mut Errors) -> Result<Work, Event> {
        let Some(ingress) = self.ingress.poll().map_err(Event::NoIngress)? else {
            return Ok(Work::NONE);
        };
        ingress.poll_image_events(|_| {});
        let (mut done, mut requests) = (0, Vec::new());
        for image in ingress.images_mut() {
            // No message of a consumer has several fragments.
            done += image.poll(FRAGMENT_LIMIT, |it| requests.push(it.payload().to_vec()));
            for request in requests.drain(..) {
                let key = image.sender();
                if let Ok(Some(message)) = FromQueryClient::decode(&request)
                    && !self.queries.is_of_another(&message, key)
                {
                    let result = self.queries.on_client_message(None, &message, key, now);
                    errors.report_all(result.err());
                }
            }
        }
        let Queries { sessions, services, .. } = &mut self.queries;
        let work = services.do_work((&|_| None, false), now, errors, |answer| {
            sessions.answer(answer);
        });
        Ok(work.and(Work::done(done)).and(sessions.do_work(&mut *self.authenticator, now, errors)))
    }
}
