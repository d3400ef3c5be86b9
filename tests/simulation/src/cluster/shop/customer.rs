//! The client of the shop. It sends commands and queries, reads the feed, and shows all that it
//! receives to the oracle.

use std::collections::BTreeMap;

use client::Handle;
use cluster_client::{
    ClusterClient, Config, ExactlyOnce, ExactlyOnceError, ExactlyOnceEvent, ExactlyOnceOptions,
    FeedPlace, FixedCredentials, QueryClient, QueryOptions, SessionError,
};
use cluster_service::{Cluster, ClusterSessionId};
use runtime::random::Rng;
use runtime::{Nanos, Now, Work};

use crate::cluster::oracle::Oracle;

/// The stream on which the customer gets its answers. Both services get all messages, and tell by
/// this stream which of them are theirs.
const ANSWER_STREAM_ID: i32 = 132;
/// Maximum number of unanswered commands.
const WINDOW: usize = 8;
/// The longest pauses between two commands, two queries and two reads of the feed, in milliseconds.
const PAUSES_MAX_MS: [u64; 3] = [160, 300, 400];

/// Whether this is a session of the shop's customer.
pub(in crate::cluster) fn is_customer(cluster: &Cluster<'_>, session: ClusterSessionId) -> bool {
    cluster.response_channel(session).is_some_and(|(_, stream)| stream.0 == ANSWER_STREAM_ID)
}

/// The customer in one client process.
pub(in crate::cluster) struct Customer {
    commands: ExactlyOnce,
    reads: QueryClient,
    rng: Rng,
    /// The ids of the unanswered commands, by the numbers of their messages.
    open_commands: BTreeMap<i64, u64>,
    /// The id of the open query, and the lowest step that its answer may have.
    open_query: Option<(i64, u64)>,
    open_read: Option<(i64, FeedPlace)>,
    /// When the next command, query and read are due.
    due: [Nanos; 3],
}

impl Customer {
    pub(in crate::cluster) fn connect(
        (config, secret): (&Config, &[u8]),
        (service_id, handle): (i32, Handle),
        oracle: &mut Oracle,
        now: Now,
    ) -> Self {
        let mut rng = Rng::new(client::random_id(&handle).cast_unsigned(), "customer");
        let credentials = || Box::new(FixedCredentials(secret.to_vec()));
        let on_stream = |egress_stream_id| Config { egress_stream_id, ..config.clone() };
        let mut options = QueryOptions::new(rng.next_i64());
        (options.service_id, options.timeout) = (service_id, Nanos::MAX);
        let reads = on_stream(ANSWER_STREAM_ID + 1);
        let reads = QueryClient::connect(&reads, options, credentials(), handle.clone(), now);
        let cluster =
            ClusterClient::connect(on_stream(ANSWER_STREAM_ID), credentials(), handle, now);
        let options =
            ExactlyOnceOptions { window: WINDOW, ..ExactlyOnceOptions::new(rng.next_i64()) };
        oracle.sales().on_new_customer();
        Self {
            commands: ExactlyOnce::new(cluster, options),
            reads: reads.expect("the plan has valid endpoints"),
            rng,
            open_commands: BTreeMap::new(),
            open_query: None,
            open_read: None,
            due: [now.mono; 3],
        }
    }

    /// Returns `None` if the client has failed, for example because it lost its driver.
    pub(in crate::cluster) fn poll(&mut self, oracle: &mut Oracle, now: Now) -> Option<Work> {
        let submitted = self.submit(oracle, now)?;
        let answered = match self.poll_commands(oracle, now) {
            Ok(work) => work,
            Err(ExactlyOnceError::Session(SessionError::Client(_))) => return None,
            Err(error) => {
                oracle.fail(format!("the customer: {error}"));
                return None;
            }
        };
        oracle.sales().unanswered = self.open_commands.len();
        let Self { reads, open_query, open_read, .. } = self;
        let read = reads.poll(now, |id, result| {
            let answer = result.map(|answer| answer.payload).map_err(|error| error.to_string());
            if let Some((_, lowest)) = open_query.take_if(|open| open.0 == id) {
                oracle.on_shop_query_answered(lowest, answer);
            } else if let Some((_, place)) = open_read.take_if(|open| open.0 == id) {
                oracle.on_shop_feed_read(place, answer);
            }
        });
        Some(submitted.and(answered).and(read.ok()?))
    }

    fn poll_commands(&mut self, oracle: &mut Oracle, now: Now) -> Result<Work, ExactlyOnceError> {
        let work = self.commands.do_work(now)?;
        let count = self.commands.poll_events(10, now, |event| {
            if let ExactlyOnceEvent::Answer { number, payload } = event {
                oracle.on_shop_command_answered(self.open_commands.remove(&number), payload);
            }
        })?;
        Ok(work.and(Work::done(count)))
    }

    fn submit(&mut self, oracle: &mut Oracle, now: Now) -> Option<Work> {
        let [is_command_due, is_query_due, is_read_due] = [0, 1, 2].map(|index| {
            let is_due = now.mono >= self.due[index];
            if is_due {
                let pause_ms = 1 + self.rng.below(PAUSES_MAX_MS[index]);
                self.due[index] = now.mono + Nanos::from_millis(pause_ms.cast_signed());
            }
            is_due
        });
        let (is_active, sales) = (oracle.is_customer_active(), oracle.sales());
        if is_command_due && is_active && self.open_commands.len() < WINDOW {
            let (id, request) = sales.next_request(&mut self.rng);
            self.open_commands.insert(self.commands.submit(&request).ok()?, id);
        }
        if is_query_due && is_active && self.open_query.is_none() {
            self.open_query = Some((self.reads.submit(b"null", now).ok()?, sales.highest_seen));
        }
        if is_read_due && (is_active || sales.is_consumer_behind()) && self.open_read.is_none() {
            let earlier = FeedPlace::after(self.rng.below(sales.place.number() + 1));
            let place = if self.rng.chance(0.1) { earlier } else { sales.place };
            self.open_read = Some((self.reads.submit(&place.query(), now).ok()?, place));
        }
        Some(self.due.into_iter().fold(Work::NONE, Work::due))
    }
}
