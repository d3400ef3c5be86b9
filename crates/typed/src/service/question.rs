//! [`WithAnswer`]: gives the queries of a service an answer type of their own.

use std::marker::PhantomData;

use super::Service;
use crate::data::Data;

/// As [`Service::Query`]: the queries are of the type `Q`, and their answers of the type `A`.
pub struct WithAnswer<Q, A>(PhantomData<fn() -> (Q, A)>);

/// What [`Service::Query`] can be: any [`Data`], whose answers are of the type `A`, or
/// [`WithAnswer`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the type of queries",
    note = "for a type of your own, add #[derive(Serialize, Deserialize, Data)]"
)]
pub trait Question<A> {
    /// What the client sends.
    type Query: Data;
    /// What it gets.
    type Answer: Data;
}

/// The queries of the service `S`.
pub type QueryOf<S> = <<S as Service>::Query as Question<<S as Service>::Answer>>::Query;
/// The answers to them.
pub type QueryAnswerOf<S> = <<S as Service>::Query as Question<<S as Service>::Answer>>::Answer;

impl<Q: Data, A: Data> Question<A> for Q {
    type Query = Q;
    type Answer = A;
}

impl<Q: Data, A: Data, OfCommands> Question<OfCommands> for WithAnswer<Q, A> {
    type Query = Q;
    type Answer = A;
}
