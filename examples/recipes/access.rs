//! Notes that only their owner and the support may read: docs/recipes/access.md.

use coracle::typed::{Context, Data, Events, QueryContext, Service, State, Table};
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

#[derive(Debug, PartialEq, Serialize, Deserialize, Data)]
pub struct Changed {
    pub owner: String,
}

impl Events for Notes {
    type Event = Changed;
}

impl Service for Notes {
    /// The caller's new note.
    type Command = String;
    /// The owner whose note the caller wants to read.
    type Query = String;
    type Answer = Answer;
    const ADMITS_USERS: bool = true;

    fn execute(&mut self, context: &mut Context<'_, Self>, text: String) -> Answer {
        let owner = context.principal().to_owned();
        if ["", "anonymous"].contains(&owner.as_str()) {
            return Answer::Forbidden;
        }
        let event = Changed { owner: owner.clone() };
        context.emit_to([&owner], &event).expect("a principal is short");
        Answer::Note(self.by_owner.insert(owner, text))
    }

    fn query(&self, context: &QueryContext<'_>, owner: String) -> Answer {
        if ![owner.as_str(), SUPPORT].contains(&context.principal()) {
            return Answer::Forbidden;
        }
        Answer::Note(self.by_owner.get(&owner).cloned())
    }

    fn may_read_all_events(&self, principal: &str) -> bool {
        principal == SUPPORT
    }
}

#[cfg(test)]
mod tests {
    use coracle::testkit::Simulation;
    use coracle::typed::TestService;

    use super::*;

    #[test]
    fn a_note_and_its_events_are_hidden_from_other_users() {
        let mut notes = TestService::<Notes>::default();
        notes.set_principal("user:ann").execute(&"mine".into());
        assert_eq!(notes.set_principal("user:bob").query(&"user:ann".into()), Answer::Forbidden);
        assert_eq!(notes.events_for("user:bob"), []);
        assert_eq!(notes.events_for("support"), [Changed { owner: "user:ann".into() }]);
    }

    #[test]
    fn each_user_replaces_only_their_own_note_while_members_fail() {
        Simulation::of::<Notes>()
            .commands_as(|random| {
                (format!("user:{}", random.below(3)), random.below(9).to_string())
            })
            .queries_as(|random| ("user:0", format!("user:{}", random.below(3))))
            .query_answers(|user, owner, answer| {
                assert_eq!(answer == Answer::Forbidden, user != owner);
            })
            .events_for("user:0", |_, events| {
                assert!(!events.is_empty() && events.iter().all(|it| it.owner == "user:0"));
            })
            .answers_as(std::collections::BTreeMap::new(), |model, user, text| {
                Answer::Note(model.insert(user.to_owned(), text))
            })
            .seeds(2)
            .run();
    }
}
