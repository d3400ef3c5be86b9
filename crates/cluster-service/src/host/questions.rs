//! The calls of a service that cannot change its state, so that it continues after their panics.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::Host;
use crate::interface::managed::Managed;
use crate::interface::query::{Query, QueryError};
use crate::interface::service::ClusteredService;
use crate::panics::panic_text;

impl Host {
    /// Lets the service answer a query. If the service panics, the outer error is the text of the
    /// panic.
    pub(crate) fn query(
        &mut self,
        query: &Query<'_>,
        answer: &mut Vec<u8>,
    ) -> Result<Result<(), QueryError>, String> {
        let call = || {
            let rows = self.managed().and_then(|it| it.read_tables(query, answer));
            rows.unwrap_or_else(|| self.service.query(query, answer))
        };
        catch_unwind(AssertUnwindSafe(call)).map_err(|panic| panic_text(&*panic))
    }

    /// False if the service panics.
    pub(crate) fn agrees(&self, ask: impl FnOnce(&dyn ClusteredService) -> bool) -> bool {
        catch_unwind(AssertUnwindSafe(|| ask(&*self.service))).unwrap_or(false)
    }

    /// The same for a typed service; false for any other.
    pub(crate) fn typed_agrees(&mut self, ask: impl FnOnce(&dyn Managed) -> bool) -> bool {
        let ask = || self.managed().is_some_and(|it| ask(it));
        catch_unwind(AssertUnwindSafe(ask)).unwrap_or(false)
    }
}
