//! [`Copier`]: fills a gap from its end, file by file, as a client of the other members. Each file
//! must end with the checksum with which the next one begins.

use client::Handle;
use cluster_client::{FixedCredentials, QueryClient, QueryFailure, QueryOptions};
use runtime::{Nanos, Now, Work};
use wire::cluster::feed::{
    FeedPage, FeedRead, FeedSources, MAGIC, Mark, PageStatus, Start, encoded,
};
use wire::message::Message as _;

use super::disk::FILE_LENGTH_MAX;
use super::tail::Chunk;

const ANSWER_TIMEOUT: Nanos = Nanos::from_secs(2);

pub(super) enum Progress {
    Copying(Work),
    Copied(Chunk),
    /// All members were asked. `is_lost`: each has said that it lacks the file.
    Failed {
        is_lost: bool,
    },
}

pub(super) struct Copier {
    /// The end of the file that is wanted.
    pub(super) end: Mark,
    /// Has the endpoint of the member that is asked.
    config: cluster_client::Config,
    unasked: Vec<String>,
    client: Option<QueryClient>,
    chunk: Option<Chunk>,
    is_lost: bool,
    service_id: i32,
}

impl Copier {
    pub(super) fn new(end: Mark, service_id: i32, sources: &FeedSources<'_>) -> Self {
        let [own, others] = [sources.own_endpoint, sources.endpoints].map(String::from_utf8_lossy);
        let host = own.rsplit_once(':').map_or("", |(host, _)| host);
        let config = cluster_client::Config {
            ingress_channel: "aeron:udp?elastic=true".to_string(),
            ingress_stream_id: sources.stream_id,
            egress_channel: format!("aeron:udp?endpoint={host}:0|term-length=1m|elastic=true"),
            ..cluster_client::Config::default()
        };
        let unasked = others.split_terminator(',').map(String::from).collect();
        Self { end, config, unasked, client: None, chunk: None, is_lost: true, service_id }
    }

    pub(super) fn poll(
        &mut self,
        (handle, secret): (&Handle, &[u8]),
        now: Now,
        errors: &mut Vec<String>,
    ) -> Progress {
        let Some(client) = &mut self.client else {
            let Some(endpoint) = self.unasked.pop() else {
                return Progress::Failed { is_lost: self.is_lost };
            };
            self.config.ingress_endpoints = endpoint;
            let mut options = QueryOptions::new(handle.random_id());
            (options.timeout, options.service_id) = (ANSWER_TIMEOUT, self.service_id);
            let credentials = Box::new(FixedCredentials(secret.to_vec()));
            let client =
                QueryClient::connect(&self.config, options, credentials, handle.clone(), now);
            self.is_lost &= client.is_ok();
            (self.client, self.chunk) = (client.ok(), None);
            return Progress::Copying(Work::done(1));
        };
        let (Mark { number, checksum, .. }, mut answer) = (self.end, None);
        if client.waiting() == 0 {
            let offset = self.chunk.as_ref().map_or(0, |it| it.bytes.len()).try_into().unwrap_or(0);
            let read = FeedRead { magic: MAGIC, number, checksum, start: Start::File, offset };
            answer = client.submit(&encoded(&read), now).err().map(Err);
        }
        let work =
            client.poll(now, |_, result| answer = Some(result.map(|it| it.payload.to_vec())));
        match (work, answer) {
            (Ok(work), None) => return Progress::Copying(work),
            (_, Some(Ok(answer))) => return self.on_answer(&answer),
            (_, None | Some(Err(QueryFailure::Timeout { .. }))) => {}
            (_, Some(Err(error))) => {
                let member = &self.config.ingress_endpoints;
                errors.push(format!("cannot copy events from member {member}: {error}"));
            }
        }
        (self.client, self.is_lost) = (None, false);
        Progress::Copying(Work::done(1))
    }

    fn on_answer(&mut self, answer: &[u8]) -> Progress {
        match FeedPage::decode(answer) {
            Ok(FeedPage { status: PageStatus::Missing, .. }) => self.client = None,
            Ok(FeedPage { status: PageStatus::Events, bytes: [], .. }) | Err(_) => {
                (self.client, self.is_lost) = (None, false);
            }
            Ok(FeedPage { number, time, checksum, bytes, .. }) => {
                let before = Mark { number, checksum, time };
                let mut chunk = self.chunk.take().unwrap_or_else(|| Chunk::after(before));
                chunk.extend(bytes);
                if chunk.last == self.end && chunk.is_whole() {
                    // The members that were asked before may have the next file.
                    (self.end, self.is_lost) = (chunk.before, false);
                    return Progress::Copied(chunk);
                }
                self.chunk = (chunk.bytes.len() < FILE_LENGTH_MAX).then_some(chunk);
            }
        }
        Progress::Copying(Work::done(1))
    }
}
