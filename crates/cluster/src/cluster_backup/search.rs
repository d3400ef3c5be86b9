//! Finds the member from which a backup copies.
//!
//! The backup prefers the leader, because only the leader's log is known to have all committed
//! entries. Members drop queries during an election. So the search asks all members, and repeats
//! its queries until the new leader replies.

use client::{FragmentAssembler, Handle, Subscription};
use runtime::{Nanos, Now};
use wire::position::StreamId;

use super::Config;
use super::attempts::Attempts;
use crate::snapshots::remote::{BackupError, Query, Source};
use crate::transport::peers::request::with_standby;

/// How often the queries are repeated.
const REPEAT_INTERVAL: Nanos = Nanos::from_millis(250);
/// How long the search waits for the leader once another member has replied.
const LEADER_TIMEOUT: Nanos = Nanos::from_millis(500);
/// Maximum number of fragments that one pass reads.
const FRAGMENT_LIMIT: usize = 10;
/// Maximum number of endpoints that replies can add to one search.
const NAMED_LEADERS_MAX: usize = 8;

/// Queries to the members, and their replies so far.
pub(super) struct Search {
    asked: Vec<AskedMember>,
    /// Endpoints that are asked only if the first one does not reply at once.
    unasked: Vec<String>,
    named_leader_count: usize,
    next_repeat: Nanos,
    /// From this time on, a member other than the leader is accepted.
    leader_deadline: Nanos,
    deadline: Nanos,
}

struct AskedMember {
    endpoint: String,
    /// The error once the member has refused the query, or cannot be asked.
    query: Result<Query, BackupError>,
    reply: Option<Source>,
}

/// What a search needs to send queries, and to choose among the replies.
pub(super) struct SearchContext<'a> {
    pub(super) config: &'a Config,
    pub(super) credentials: &'a [u8],
    pub(super) handle: &'a Handle,
    pub(super) attempts: &'a Attempts,
    /// The member from which the backup copies now.
    pub(super) current: Option<&'a Source>,
    /// The newest rules of a standby's typed service, which a switch has to respect.
    pub(super) rules: Option<i32>,
}

impl Search {
    /// Begins to ask these consensus endpoints. With `first`, the others are asked only if that one
    /// does not reply at once.
    pub(super) fn begin(
        first: Option<String>,
        endpoints: Vec<String>,
        context: &SearchContext<'_>,
        now: Now,
    ) -> Self {
        let mut search = Self {
            asked: Vec::new(),
            unasked: endpoints,
            named_leader_count: 0,
            next_repeat: now.mono + REPEAT_INTERVAL,
            leader_deadline: Nanos::MAX,
            deadline: now.mono + context.config.response_timeout,
        };
        match first {
            Some(endpoint) => search.ask(endpoint, context),
            None => search.ask_the_rest(context),
        }
        search
    }

    /// Returns the member to copy from, with the endpoint at which it has replied.
    pub(super) fn poll(
        &mut self,
        (replies, assembler): (&mut Subscription, &mut FragmentAssembler),
        context: &SearchContext<'_>,
        now: Now,
    ) -> Result<Option<(String, Source)>, BackupError> {
        let mut leaders = Vec::new();
        replies.poll(FRAGMENT_LIMIT, |fragment| {
            assembler.on_fragment(fragment, |message| {
                for member in &mut self.asked {
                    let reply = member.on_message(message.payload(), context.credentials);
                    leaders.extend(reply.and_then(Source::other_leader_endpoint));
                }
            });
        });
        for endpoint in leaders {
            if !self.has_asked(&endpoint) && self.named_leader_count < NAMED_LEADERS_MAX {
                self.named_leader_count += 1;
                self.ask(endpoint, context);
            }
        }
        let is_repeat_due = now.mono >= self.next_repeat;
        self.asked.iter_mut().for_each(|member| member.send(is_repeat_due));
        if is_repeat_due {
            self.next_repeat = now.mono + REPEAT_INTERVAL;
            self.ask_the_rest(context);
        }
        self.conclude(context, now)
    }

    fn conclude(
        &mut self,
        context: &SearchContext<'_>,
        now: Now,
    ) -> Result<Option<(String, Source)>, BackupError> {
        if self.asked.iter().any(|member| member.reply.is_some()) {
            self.leader_deadline = self.leader_deadline.min(now.mono + LEADER_TIMEOUT);
        }
        let have_all_answered =
            self.unasked.is_empty() && !self.asked.iter().any(AskedMember::is_silent);
        let accepts_any = have_all_answered || now.mono >= self.leader_deadline.min(self.deadline);
        let replies = self.asked.iter().filter_map(|it| Some((&it.endpoint, it.reply.as_ref()?)));
        let best = replies
            .filter(|(_, source)| context.current.is_none_or(|it| source.may_follow(it)))
            .max_by_key(|(_, source)| context.attempts.rank(source))
            .filter(|(_, source)| accepts_any || context.attempts.is_first_choice(source));
        if let Some((endpoint, source)) = best {
            return Ok(Some((endpoint.clone(), source.clone())));
        }
        let have_all_failed = have_all_answered && self.asked.iter().all(|it| it.query.is_err());
        if !have_all_failed && now.mono < self.deadline {
            return Ok(None);
        }
        Err(self.take_error())
    }

    /// The most telling cause of the failure: a refusal, then silence, then any other error.
    fn take_error(&mut self) -> BackupError {
        let silent = self.asked.iter().filter(|it| it.is_silent()).map(|it| it.endpoint.as_str());
        let silent = silent.collect::<Vec<_>>().join(", ");
        let errors = self.asked.drain(..).filter_map(|member| member.query.err());
        match errors.min_by_key(|error| !matches!(error, BackupError::Refused { .. })) {
            Some(refusal @ BackupError::Refused { .. }) => refusal,
            _ if !silent.is_empty() => BackupError::NoReply(silent),
            other => other.unwrap_or(BackupError::NoLeader),
        }
    }

    fn has_asked(&self, endpoint: &str) -> bool {
        self.asked.iter().any(|member| member.endpoint == endpoint)
    }

    fn ask_the_rest(&mut self, context: &SearchContext<'_>) {
        for endpoint in std::mem::take(&mut self.unasked) {
            self.ask(endpoint, context);
        }
    }

    fn ask(&mut self, endpoint: String, context: &SearchContext<'_>) {
        self.unasked.retain(|it| *it != endpoint);
        if !self.has_asked(&endpoint) {
            let query = begin_query(&endpoint, context);
            self.asked.push(AskedMember { endpoint, query, reply: None });
        }
    }
}

impl AskedMember {
    const fn is_silent(&self) -> bool {
        self.reply.is_none() && self.query.is_ok()
    }

    /// Returns the reply if `message` is one to the query of this member.
    fn on_message(&mut self, message: &[u8], credentials: &[u8]) -> Option<&Source> {
        match self.query.as_mut().ok()?.on_message(message, credentials) {
            Ok(source) => Some(self.reply.insert(source?)),
            Err(error) => {
                self.query = Err(error);
                None
            }
        }
    }

    /// Sends what is due. A member that has replied is asked again too: it may become the leader.
    fn send(&mut self, is_repeat_due: bool) {
        let Ok(query) = &mut self.query else { return };
        if is_repeat_due {
            query.repeat();
        }
        if let Err(error) = query.send() {
            self.query = Err(error);
        }
    }
}

fn begin_query(
    endpoint: &str,
    SearchContext { config, credentials, handle, rules, .. }: &SearchContext<'_>,
) -> Result<Query, BackupError> {
    let channel = match *rules {
        Some(rules) => with_standby(config.consensus_uri()?, rules, config.interval),
        None => config.consensus_uri()?,
    };
    let replies = (&channel, StreamId(config.consensus_stream_id));
    Query::with_reply_channel(replies, endpoint, credentials, handle)
}
