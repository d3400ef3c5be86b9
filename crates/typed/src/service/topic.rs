//! [`Topic`]: emits events to which consumers subscribe by a name (docs/services/topics.md).

use std::fmt::Display;

use cluster_service::EventTooLong;
use cluster_service::library::invalid_topic;
use wire::cluster::topics::{TOPIC_RULE, TopicEvent};

use super::Service;
use crate::context::{Context, Events};

/// See [`Context::topic`].
#[must_use = "call emit or emit_to"]
pub struct Topic<'c, 'a, S, N> {
    context: &'c mut Context<'a, S>,
    name: N,
}

impl<'a, S: Service + Events> Context<'a, S> {
    /// Names the topic of an event, as in `context.topic(format_args!("book/{id}")).emit(&event)`.
    /// A name has 1 to 255 bytes, without commas, spaces and control characters.
    pub const fn topic<N: Display>(&mut self, name: N) -> Topic<'_, 'a, S, N> {
        Topic { context: self, name }
    }
}

impl<S: Service + Events, N: Display> Topic<'_, '_, S, N> {
    /// Like [`Context::emit`].
    ///
    /// # Errors
    /// The same; the name is invalid; or the topic is [public](Service::is_public_topic), and
    /// 65,536 other public ones have had events.
    pub fn emit(self, event: &S::Event) -> Result<(), EventTooLong> {
        let scope = &mut self.context.scope;
        let start = scope.effects.truncate();
        let name = begin(self.name, &mut scope.effects.bytes)?;
        if S::is_public_topic(name) {
            if !scope.topics.has_room_for(name) {
                return Err(invalid_topic("a service has at most 65,536 public topics"));
            }
            // An event gets its real number once its handler has taken effect.
            TopicEvent::set_number(&mut scope.effects.bytes[start..], 1);
        }
        self.context.add_event(start, event)
    }

    /// Like [`Context::emit_to`].
    ///
    /// # Errors
    /// The same; or the name is invalid, or that of a [public](Service::is_public_topic) topic.
    pub fn emit_to(
        self,
        readers: impl IntoIterator<Item = impl AsRef<str>>,
        event: &S::Event,
    ) -> Result<(), EventTooLong> {
        let start = self.context.begin_private(readers)?;
        if S::is_public_topic(begin(self.name, &mut self.context.scope.effects.bytes)?) {
            return Err(invalid_topic("a public topic has no private events"));
        }
        self.context.add_event(start, event)
    }
}

fn begin(name: impl Display, bytes: &mut Vec<u8>) -> Result<&str, EventTooLong> {
    TopicEvent::begin(name, bytes).ok_or_else(|| invalid_topic(TOPIC_RULE))
}
