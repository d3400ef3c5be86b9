//! [`Declared`]: the constants with which a version chooses its behaviour.

use std::panic::catch_unwind;

use wire::cluster::rules::Choices;

use super::{Service, ask_may_receive};
use crate::data::Data as _;

/// What the program says about a version.
#[derive(Clone, Copy)]
pub(crate) struct Declared {
    pub(crate) err_keeps_changes: Option<bool>,
    pub(crate) admits_users: bool,
    pub(crate) answers_result: bool,
    lacks_may_receive: fn() -> bool,
}

impl Declared {
    pub(crate) fn of<S: Service>() -> Self {
        Self {
            err_keeps_changes: S::ERR_KEEPS_CHANGES,
            admits_users: S::ADMITS_USERS,
            answers_result: S::Answer::IS_ERR.is_some(),
            lacks_may_receive: lacks_may_receive::<S>,
        }
    }

    pub(crate) fn choices(self) -> Choices {
        let err_keeps_changes = self.err_keeps_changes.unwrap_or(false);
        Choices { err_keeps_changes, admits_users: self.admits_users }
    }

    pub(crate) const fn sets_a_constant(self) -> bool {
        self.err_keeps_changes.is_some() || self.admits_users
    }

    pub(crate) fn check_receivers(self, rules: u32) -> Result<(), String> {
        if !(self.lacks_may_receive)() {
            return Ok(());
        }
        Err(format!(
            "rules {rules} send reports, and do not say who may receive them: implement \
             Service::may_receive (docs/services/reports.md)"
        ))
    }
}

fn lacks_may_receive<S: Service>() -> bool {
    // The default of the method does not panic.
    let is_default = || ask_may_receive(&S::default(), "", 0).is_none();
    S::implements_reports() && catch_unwind(is_default).unwrap_or(false)
}
