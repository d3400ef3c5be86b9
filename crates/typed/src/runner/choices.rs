//! What a version of a service chooses, and which versions follow the defaults of format 9
//! (docs/internals/typed.md).

use serde::{Deserialize, Serialize};
use wire::cluster::rules::{Choices, DEFAULTS_FORMAT};

use super::Runner;
use crate::service::declared::{Declared, disconnects_of};
use crate::service::versions::Version;

/// What the log says about the version in force. The constants of a program never replace it.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LoggedChoices {
    err_keeps_changes: bool,
    admits_users: bool,
    admits_services: bool,
    admits_plain: bool,
    /// The first rules that had choices; 0 in a cluster that began with them.
    since: u32,
}

pub(crate) fn is_user(principal: &[u8]) -> bool {
    principal.starts_with(b"user:")
}

impl Runner {
    pub(super) fn newest_version(&self) -> &Version {
        self.versions.last().expect("a program has its own version")
    }

    /// Whether a caller may send commands and queries, and read the feed.
    #[inline]
    pub(super) fn admits<'a>(&self, principal: impl FnOnce() -> &'a [u8]) -> bool {
        let admits_users = match self.head.choices {
            Some(choices) => choices.admits_users,
            None => self.head.rules > 0 || self.newest_version().declared.admits_users,
        };
        admits_users || !is_user(principal())
    }

    #[inline]
    pub(super) fn admits_services(&self) -> bool {
        self.head.choices.is_some_and(|it| it.admits_services)
    }

    #[inline]
    pub(super) fn admits_plain(&self) -> bool {
        self.head.choices.is_some_and(|it| it.admits_plain)
    }

    /// Called where a version begins. Before format 9 it keeps the earlier behaviour.
    pub(super) fn log_choices(&mut self, since: u32, choices: Choices) {
        let Choices { err_keeps_changes, admits_users, admits_services, admits_plain } = choices;
        let since = self.head.choices.map_or(since, |it| it.since.min(since));
        self.head.choices = (self.head.format >= DEFAULTS_FORMAT).then_some(LoggedChoices {
            err_keeps_changes,
            admits_users,
            admits_services,
            admits_plain,
            since,
        });
    }

    /// Follows each change of the rules in force.
    pub(super) fn apply_choices(&mut self) {
        self.undoes_err = false;
        self.disconnects = disconnects_of(&*self.service);
        let Some((logged, declared)) = self.in_force() else { return };
        let LoggedChoices {
            err_keeps_changes, admits_users, admits_services, admits_plain, ..
        } = logged;
        self.undoes_err = declared.answers_result && !err_keeps_changes;
        let choices = Choices { err_keeps_changes, admits_users, admits_services, admits_plain };
        self.warning = (declared.choices() != choices).then(|| {
            format!(
                "rules {} began with ERR_KEEPS_CHANGES = Some({err_keeps_changes}), ADMITS_USERS = \
                 {admits_users}, ADMITS_SERVICES = {admits_services} and {} PLAIN_MESSAGES, which \
                 stay in force: raise RULES for the values of this program \
                 (docs/services/service-versions.md)",
                self.head.rules,
                if admits_plain { "with" } else { "without" },
            )
        });
    }

    /// What log and program say about the rules in force, if those have choices.
    fn in_force(&self) -> Option<(LoggedChoices, Declared)> {
        let version = self.versions.iter().find(|it| it.number == self.head.rules);
        self.head.choices.zip(version.map(|it| it.declared))
    }

    /// Refuses a program whose rules in force have to say who may receive reports, and do not.
    pub(super) fn check_receivers(&self) -> Result<(), String> {
        self.in_force().map_or(Ok(()), |(_, it)| it.check_receivers(self.head.rules))
    }

    /// Refuses a version that could behave otherwise than its author expects.
    pub(super) fn check_next_version(&self, rules: u32, next: Declared) -> Result<(), String> {
        let keeps_so_far = self.head.choices.is_none_or(|it| it.err_keeps_changes);
        let mut needs = Vec::new();
        if keeps_so_far && next.answers_result && next.err_keeps_changes.is_none() {
            needs.push(format!(
                "a command that answers Err has kept its changes so far, and rules {rules} do not \
                 say whether it still does: add `const ERR_KEEPS_CHANGES: Option<bool> = \
                 Some(false);` to the service to undo it, or Some(true) \
                 (docs/services/transactions.md)"
            ));
        }
        if self.head.format >= DEFAULTS_FORMAT {
            needs.extend(next.check_receivers(rules).err());
        } else if next.needs_defaults() {
            needs.push(format!(
                "rules {rules} need format {DEFAULTS_FORMAT}: run `coracle activate` while the \
                 members run rules {} with this Coracle",
                self.head.rules
            ));
        }
        if needs.is_empty() { Ok(()) } else { Err(needs.join("; ")) }
    }

    /// Begins a version by converting the snapshot of a shutdown. Before format 9 a refusal is only
    /// returned as an objection, because an old log may go on after that snapshot.
    pub(super) fn choose_in_pause(
        &mut self,
        rules: u32,
        version: Declared,
    ) -> Result<Option<String>, String> {
        if rules > self.head.rules {
            let result = self.check_next_version(rules, version);
            if self.head.format < DEFAULTS_FORMAT {
                return Ok(result.err());
            }
            result?;
        } else if version.err_keeps_changes.is_none()
            && self.head.choices.is_none_or(|it| rules < it.since)
        {
            // An earlier version comes back as it was.
            self.head.choices = None;
            return Ok(None);
        }
        self.log_choices(rules, version.choices());
        Ok(None)
    }
}
