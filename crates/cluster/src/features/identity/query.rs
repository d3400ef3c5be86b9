//! Asks running members for the identity of their log, as a backup does.

use client::{FragmentAssembler, Handle, Subscription};
use consensus::{LogIdentity, SourceIdentity};
use runtime::{Nanos, Now};
use wire::position::StreamId;
use wire::uri::ChannelUri;

use crate::snapshots::remote::Query;

/// Maximum number of fragments that one pass reads.
const FRAGMENT_LIMIT: usize = 10;

/// Queries to several members, of which one answer is enough.
pub struct IdentityQuery {
    /// Each query reads all replies from a subscription of its own, and ignores those of others.
    queries: Vec<(Query, Subscription, FragmentAssembler)>,
    secret: Vec<u8>,
    deadline: Nanos,
}

impl IdentityQuery {
    /// Asks no member yet.
    #[must_use]
    pub fn new(secret: &[u8]) -> Self {
        Self { queries: Vec::new(), secret: secret.to_vec(), deadline: Nanos(0) }
    }

    /// Asks the member with this consensus endpoint, if `replies` has bound its port.
    pub fn ask(
        &mut self,
        endpoint: &str,
        (replies, stream_id): (Subscription, StreamId),
        handle: &Handle,
        deadline: Nanos,
    ) {
        let query = replies.resolved_channel().and_then(|channel| {
            let channel = (&ChannelUri::parse(&channel).ok()?, stream_id);
            Query::with_reply_channel(channel, endpoint, &self.secret, handle).ok()
        });
        self.deadline = deadline;
        self.queries.extend(query.map(|query| (query, replies, FragmentAssembler::new())));
    }

    /// `None` while an answer may still come. Then the identity, unless no member has named one.
    pub fn poll(&mut self, now: Now) -> Option<Option<LogIdentity>> {
        let mut known = None;
        self.queries.retain_mut(|(query, replies, assembler)| {
            let mut reply = Ok(None);
            replies.poll(FRAGMENT_LIMIT, |fragment| {
                assembler.on_fragment(fragment, |message| {
                    if matches!(reply, Ok(None)) {
                        reply = query.on_message(message.payload(), &self.secret);
                    }
                });
            });
            if let Ok(Some(source)) = &reply
                && let SourceIdentity::Known(identity) = source.identity
            {
                known = Some(identity);
            }
            matches!(reply, Ok(None)) && now.mono < self.deadline && query.send().is_ok()
        });
        (known.is_some() || self.queries.is_empty()).then_some(known)
    }
}
