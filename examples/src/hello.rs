//! The service of the README. The programs `hello` and `hello_client` run and call it.

#![allow(missing_docs)] // The README explains it.

use coracle::typed::{Context, QueryContext, Service, State, Table};

#[derive(Default, State)]
pub struct Visits(Table<String, u64>);

#[rustfmt::skip]
impl Service for Visits {
    type Command = String;
    type Query = String;
    type Answer = u64;

    fn execute(&mut self, _: &mut Context<'_, Self>, name: String) -> u64 {
        self.0.update_or_default(name, |visits| { *visits += 1; *visits })
    }

    fn query(&self, _: &QueryContext<'_>, name: String) -> u64 {
        self.0.get(&name).copied().unwrap_or(0)
    }
}
