//! The typed service of the runs, and what a client expects of it.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use coracle::typed::{Context, Events, QueryContext, Service, State, Table};
use runtime::random::Rng;

/// A row has so many bytes of its command.
const ROW_LENGTH: usize = 100;

/// Keeps a row and emits an event for each command.
#[derive(Default, State)]
pub(super) struct Journal {
    rows: Table<u64, String>,
}

impl Service for Journal {
    type Command = String;
    type Query = ();
    /// The number of rows, and for a query their [`digest`].
    type Answer = (u64, u64);

    fn execute(&mut self, context: &mut Context<'_, Self>, command: String) -> (u64, u64) {
        let count = self.rows.len() as u64 + 1;
        self.rows.insert(count, row(&command).to_string());
        context.emit(&event(&command)).expect("the commands of a run are short");
        (count, 0)
    }

    fn query(&self, _: &QueryContext<'_>, (): ()) -> (u64, u64) {
        (self.rows.len() as u64, digest(self.rows.values()))
    }
}

impl Events for Journal {
    type Event = String;
}

/// About 1 KB of digits.
pub(super) fn command(seed: u64, number: u64) -> String {
    let mut rng = Rng::new(seed, &number.to_string());
    (0..60 + rng.below(10)).map(|_| format!("{:016x}", rng.next_u64())).collect()
}

/// Twice as long as its command, so that a run has several files of events.
pub(super) fn event(command: &str) -> String {
    command.repeat(2)
}

fn row(command: &str) -> &str {
    command.get(..ROW_LENGTH).unwrap_or(command)
}

/// The same for commands and for their rows.
pub(super) fn digest<'a>(commands: impl IntoIterator<Item = &'a String>) -> u64 {
    let mut hasher = DefaultHasher::new();
    commands.into_iter().for_each(|it| row(it).hash(&mut hasher));
    hasher.finish()
}
