//! Notes that only their owner and the support may read: docs/recipes/access.md.

use coracle::typed::{Context, Data, QueryContext, Service, State, Table};
use serde::{Deserialize, Serialize};

const SUPPORT: &str = "support";

#[derive(Default, State)]
pub struct Notes {
    by_owner: Table<String, String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
pub enum Answer {
    Note(Option<String>),
    Forbidden,
}

impl Service for Notes {
    /// The caller's new note.
    type Command = String;
    /// The owner whose note the caller wants to read.
    type Query = String;
    type Answer = Answer;

    fn execute(&mut self, context: &mut Context<'_, Self>, text: String) -> Answer {
        match context.principal() {
            "" | "anonymous" => Answer::Forbidden,
            owner => Answer::Note(self.by_owner.insert(owner.to_owned(), text)),
        }
    }

    fn query(&self, context: &QueryContext<'_>, owner: String) -> Answer {
        if ![owner.as_str(), SUPPORT].contains(&context.principal()) {
            return Answer::Forbidden;
        }
        Answer::Note(self.by_owner.get(&owner).cloned())
    }

    fn may_read_feed(&self, principal: &str) -> bool {
        principal == SUPPORT
    }
}
