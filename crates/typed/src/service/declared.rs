//! [`Declared`]: the constants with which a version chooses its behaviour.

use std::any::Any;
use std::panic::catch_unwind;

use wire::cluster::rules::Choices;

use super::rules::Rules;
use super::{Service, ask_may_receive};
use crate::data::Data as _;
use crate::state::connections::Disconnects;

/// What the program says about a version.
#[derive(Clone, Copy)]
pub(crate) struct Declared {
    pub(crate) err_keeps_changes: Option<bool>,
    pub(crate) admits_users: bool,
    admits_services: bool,
    admits_plain: bool,
    pub(crate) imports: bool,
    pub(crate) text_of_own_event: fn(&[u8]) -> Option<String>,
    has_disconnects: fn() -> bool,
    pub(crate) answers_result: bool,
    lacks_may_receive: fn() -> bool,
}

impl Declared {
    pub(crate) fn of<S: Service>() -> Self {
        Self {
            err_keeps_changes: S::ERR_KEEPS_CHANGES,
            admits_users: S::ADMITS_USERS,
            admits_services: S::ADMITS_SERVICES,
            admits_plain: S::PLAIN_MESSAGES.is_some(),
            imports: S::IMPORT.is_some(),
            text_of_own_event: |bytes| catch_unwind(|| S::text_of_own_event(bytes)).ok()?,
            has_disconnects: has_disconnects::<S>,
            answers_result: S::Answer::IS_ERR.is_some(),
            lacks_may_receive: lacks_may_receive::<S>,
        }
    }

    pub(crate) fn choices(self) -> Choices {
        let err_keeps_changes = self.err_keeps_changes.unwrap_or(false);
        let Self { admits_users, admits_services, admits_plain, .. } = self;
        Choices { err_keeps_changes, admits_users, admits_services, admits_plain }
    }

    /// Whether the version would behave otherwise before format 9.
    pub(crate) fn needs_defaults(self) -> bool {
        let has_choices = self.err_keeps_changes.is_some() || self.choices() != Choices::default();
        has_choices || self.answers_result || (self.has_disconnects)()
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

/// Whether a service asks to be told of disconnects.
#[must_use]
pub fn has_disconnects<S: Service>() -> bool {
    disconnects_of(&S::default()).is_some()
}

/// The name of the field with which a service asks to be told of disconnects.
pub(crate) fn disconnects_of(service: &dyn Rules) -> Option<&'static str> {
    let mut fields = service.fields().into_iter();
    fields.find(|(_, it)| (*it as &dyn Any).is::<Disconnects>()).map(|(name, _)| name)
}

fn lacks_may_receive<S: Service>() -> bool {
    // The default of the method does not panic.
    let is_default = || ask_may_receive(&S::default(), "", 0).is_none();
    S::implements_reports() && catch_unwind(is_default).unwrap_or(false)
}
