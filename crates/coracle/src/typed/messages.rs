//! What a [`Client`](super::Client) has to know of a service: only the types of its messages.

use typed::{Data, QueryAnswerOf, QueryOf, Service};

/// Names the messages of a service, so that a client does not have to link its rules. Each
/// [`Service`] has this trait already.
pub trait Messages {
    /// What changes the state.
    type Command: Data;
    /// The answer to that.
    type Answer: Data;
    /// What reads the state.
    type Query: Data;
    /// The answer to that.
    type QueryAnswer: Data;
}

impl<S: Service> Messages for S {
    type Command = S::Command;
    type Answer = S::Answer;
    type Query = QueryOf<S>;
    type QueryAnswer = QueryAnswerOf<S>;
}
