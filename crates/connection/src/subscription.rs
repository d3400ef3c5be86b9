//! [`FeedSubscription`]: the events of some topics, which the cluster pushes.
//!
//! The caller's thread or task runs the subscriber. So a caller that takes no events renews
//! nothing, and the member stops pushing.

use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use cluster_client::{FeedEvent, FeedPlace, Subscriber};
use runtime::config::Setting as _;
use runtime::multicast::Group;
use wire::cluster::topics::{TOPIC_RULE, TopicFilter, is_topic};

use super::options::invalid;
use super::query::QueryResult;
use super::{ClusterConnection, ConnectionError, PendingQuery, block_on, query_timeout_error};

/// What to [subscribe](ClusterConnection::subscribe) to.
#[derive(Clone, Debug)]
#[must_use]
pub struct SubscribeOptions {
    topics: Vec<String>,
    after: FeedPlace,
    multicast: Option<String>,
}

impl SubscribeOptions {
    /// The events of these topics. It is an error to name none.
    pub fn topics(topics: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut topics: Vec<_> = topics.into_iter().map(|it| it.as_ref().to_string()).collect();
        // An empty list would be that of `all`.
        topics.resize(topics.len().max(1), String::new());
        Self { topics, ..Self::all() }
    }

    /// All events that this client may read, with and without a topic.
    pub const fn all() -> Self {
        Self { topics: Vec::new(), after: FeedPlace::NEWEST, multicast: None }
    }

    /// The cursor after which the events begin; by default the newest.
    pub fn after(self, after: FeedPlace) -> Self {
        Self { after, ..self }
    }

    /// Takes the events from the multicast group of the members, such as `239.1.1.1:40456` or
    /// `239.1.1.1:40456@eth1` (docs/services/multicast.md). All topics have to be public.
    pub fn multicast(self, group: impl Into<String>) -> Self {
        Self { multicast: Some(group.into()), ..self }
    }

    fn check(&self) -> Result<(TopicFilter, Option<Group>), ConnectionError> {
        let topics = TopicFilter::new(&self.topics).ok_or_else(|| {
            let name = self.topics.iter().find(|it| !is_topic(it.as_bytes()));
            invalid("topic", format_args!("{:?}", name.map_or("", String::as_str)), TOPIC_RULE)
        })?;
        let parse = |text: &String| match Group::parse(text) {
            Ok(_) if self.topics.is_empty() => Err(invalid("multicast", text, "needs topics")),
            group => group.map_err(|rule| invalid("multicast", text, &rule)),
        };
        Ok((topics, self.multicast.as_ref().map(parse).transpose()?))
    }
}

/// Returns each event of its topics once and in order, whichever members fail. Dropping it ends the
/// subscription.
pub struct FeedSubscription {
    connection: ClusterConnection,
    id: u64,
    subscriber: Subscriber,
    query: Option<PendingQuery>,
    /// The result of that query, until the pages before it are taken.
    answer: Option<QueryResult>,
}

impl ClusterConnection {
    /// Subscribes to events of the service (docs/services/topics.md). By default they are all that
    /// follow this call.
    ///
    /// # Errors
    /// An option is invalid, or as [`ClusterConnection::query`].
    pub fn subscribe(
        &self,
        options: SubscribeOptions,
    ) -> Result<FeedSubscription, ConnectionError> {
        let result = block_on(pin!(self.subscribe_async(options)), self.timeout);
        result.unwrap_or_else(|| Err(query_timeout_error(self, self.timeout)))
    }

    /// Like [`ClusterConnection::subscribe`].
    ///
    /// # Errors
    /// The same, but this method never times out.
    pub async fn subscribe_async(
        &self,
        options: SubscribeOptions,
    ) -> Result<FeedSubscription, ConnectionError> {
        let (topics, group) = options.check()?;
        // Finds the newest place, and whether the client may have these topics.
        let mut first = Subscriber::new(0, topics.clone(), FeedPlace::NEWEST, group.is_some());
        let query = first.query().unwrap_or_default();
        first.on_answer(&self.query_async(&query).await?)?;
        let place = if options.after == FeedPlace::NEWEST { first.place() } else { options.after };
        let (is_multicast, id) = (group.is_some(), self.mailbox.queries.open_inbox(group));
        let subscriber = Subscriber::new(id.cast_signed(), topics, place, is_multicast);
        Ok(FeedSubscription { connection: self.clone(), id, subscriber, query: None, answer: None })
    }
}

impl FeedSubscription {
    /// Returns the next events as soon as there are any, or none after `timeout`.
    ///
    /// # Errors
    /// [`ConnectionError::Feed`]; the service refuses this client; the multicast group cannot be
    /// joined; or the connection has ended. The place has not changed.
    pub fn next(&mut self, timeout: Duration) -> Result<Vec<FeedEvent>, ConnectionError> {
        block_on(pin!(self.next_async()), timeout).unwrap_or_else(|| Ok(Vec::new()))
    }

    /// Like [`FeedSubscription::next`]. If the future is dropped, nothing is lost.
    ///
    /// # Errors
    /// The same.
    pub async fn next_async(&mut self) -> Result<Vec<FeedEvent>, ConnectionError> {
        poll_fn(|context| self.poll(context)).await
    }

    /// The cursor after all events so far. It also moves past those of other topics, so store it
    /// now and then even if no events come.
    #[must_use]
    pub const fn place(&self) -> FeedPlace {
        self.subscriber.place()
    }

    /// How many events a subscription by multicast has missed, and has read from the feed instead.
    #[must_use]
    pub const fn filled_count(&self) -> u64 {
        self.subscriber.filled_count()
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<Vec<FeedEvent>, ConnectionError>> {
        loop {
            if let Some(Poll::Ready(answer)) =
                self.query.as_mut().map(|it| Pin::new(it).poll(context))
            {
                (self.query, self.answer) = (None, Some(answer));
            }
            let table = &self.connection.mailbox.queries;
            let events = if let Some(events) = self.subscriber.next_ahead() {
                events
            } else if let Some(pushed) = table.take_pushed(self.id, context.waker()) {
                self.subscriber.on_pushed(&pushed?)
            } else if let Some(answer) = self.answer.take() {
                let answer = answer.inspect_err(|_| self.subscriber.on_failure())?;
                self.subscriber.on_answer(&answer)?
            } else if let Some(query) =
                self.query.is_none().then(|| self.subscriber.query()).flatten()
            {
                let query = self.connection.start_query(&query);
                self.query = Some(query.inspect_err(|_| self.subscriber.on_failure())?);
                continue;
            } else {
                return Poll::Pending;
            };
            if !events.is_empty() {
                return Poll::Ready(Ok(events));
            }
        }
    }
}

impl Drop for FeedSubscription {
    fn drop(&mut self) {
        self.connection.mailbox.queries.close_inbox(self.id);
    }
}

impl fmt::Debug for FeedSubscription {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "FeedSubscription(after {})", self.place())
    }
}
