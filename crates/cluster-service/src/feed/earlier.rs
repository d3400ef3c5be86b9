//! [`EarlierSource`]: copies files from a member of an earlier version, which answers no
//! `FileRequest`. It serves whole files to queries, and only under a leader.

use client::Handle;
use cluster_client::{FixedCredentials, QueryClient, QueryFailure, QueryOptions};
use runtime::snapshot_files::{Chunk, FILE_LENGTH_MAX, Wanted};
use runtime::{Nanos, Now, Work};
use wire::cluster::feed::{FeedPage, FeedRead, MAGIC, Mark, PageStatus, Start, encoded};
use wire::cluster::files::{FilePiece, PieceStatus, Span};
use wire::message::Message as _;

use super::fetcher::Sources;
use crate::container::config::Config;

const ANSWER_TIMEOUT: Nanos = Nanos::from_secs(2);

pub(super) struct EarlierSource {
    pub(super) id: i32,
    client: QueryClient,
    /// The correlation id of the request, the end of its file, and what has arrived of that.
    file: Option<(i64, Mark, Option<Chunk>)>,
    /// The open query, and the request for which it was sent.
    query: Option<(i64, i64)>,
    pub(super) last_used: Nanos,
}

impl EarlierSource {
    pub(super) fn connect(
        (id, sources): (i32, &Sources),
        (config, handle): (&Config, &Handle),
        now: Now,
    ) -> Option<Self> {
        let endpoint = &sources.endpoints.iter().find(|it| it.0 == id)?.1;
        let channels = cluster_client::Config {
            ingress_channel: "aeron:udp?elastic=true".to_string(),
            ingress_stream_id: sources.ingress_stream_id,
            ingress_endpoints: format!("{id}={endpoint}"),
            egress_channel: format!("{}|term-length=1m|elastic=true", sources.own_channel),
            ..cluster_client::Config::default()
        };
        let mut options = QueryOptions::new(handle.random_id());
        (options.timeout, options.service_id) = (ANSWER_TIMEOUT, config.service_id);
        let credentials = Box::new(FixedCredentials(config.archive_secret.bytes().to_vec()));
        let client = QueryClient::connect(&channels, options, credentials, handle.clone(), now);
        Some(Self { id, client: client.ok()?, file: None, query: None, last_used: now.mono })
    }

    pub(super) fn ask(&mut self, wanted: &Wanted, now: Nanos) {
        self.last_used = now;
        if !self.is_asked(wanted.correlation_id) {
            let end = Span::parse_ending(wanted.name.as_bytes());
            self.file = end.map(|end| (wanted.correlation_id, end, None));
        }
    }

    pub(super) fn is_asked(&self, correlation_id: i64) -> bool {
        self.file.as_ref().is_some_and(|it| it.0 == correlation_id)
    }

    /// `None` if the client has ended.
    pub(super) fn poll(
        &mut self,
        now: Now,
        errors: &mut Vec<String>,
        on_piece: impl FnOnce(&FilePiece<'_>),
    ) -> Option<Work> {
        if let Some((id, Mark { number, checksum, .. }, ref chunk)) = self.file
            && self.query.is_none_or(|it| it.1 != id)
        {
            let offset = chunk.as_ref().map_or(0, |it| it.bytes.len()).try_into().ok()?;
            let read = FeedRead { magic: MAGIC, number, checksum, start: Start::File, offset };
            self.query = Some((self.client.submit(&encoded(&read), now).ok()?, id));
        }
        let mut answer = None;
        let work = self.client.poll(now, |id, result| {
            if self.query.take_if(|it| it.0 == id).is_some() {
                answer = Some(result.map(|it| it.payload.to_vec()));
            }
        });
        match answer {
            None => {}
            Some(Ok(answer)) => {
                self.last_used = now.mono;
                self.on_answer(&answer, on_piece);
            }
            Some(Err(QueryFailure::Timeout { .. })) => self.file = None,
            Some(Err(error)) => {
                errors.push(format!("cannot copy events from member {}: {error}", self.id));
                self.file = None;
            }
        }
        work.ok()
    }

    fn on_answer(&mut self, answer: &[u8], on_piece: impl FnOnce(&FilePiece<'_>)) {
        let Some((correlation_id, last, chunk)) = self.file.take() else { return };
        let Ok(FeedPage { number, time, checksum, status, bytes, .. }) = FeedPage::decode(answer)
        else {
            return;
        };
        let mut chunk = chunk.unwrap_or_else(|| Chunk::after(Mark { number, checksum, time }));
        let (offset, name) = (chunk.bytes.len() as i64, Span { last, ..chunk.span() }.name());
        chunk.extend(bytes);
        let status = match status {
            PageStatus::Missing => PieceStatus::Missing,
            PageStatus::Events if !bytes.is_empty() => PieceStatus::Stored,
            _ => PieceStatus::Unavailable,
        };
        // A page does not tell the length of its file.
        let length = if chunk.last == last { chunk.bytes.len() } else { FILE_LENGTH_MAX };
        let has_more = status == PieceStatus::Stored && chunk.bytes.len() < length;
        let (length, name) = (length as i64, name.as_bytes());
        on_piece(&FilePiece { correlation_id, length, offset, status, name, bytes });
        self.file = has_more.then_some((correlation_id, last, Some(chunk)));
    }
}
