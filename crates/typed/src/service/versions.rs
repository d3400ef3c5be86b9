//! The versions of a service that one program has.
//!
//! Until a switch, a new program runs the old code on the old types. So what it decodes, answers,
//! hashes and writes cannot differ from the old program.

use std::any::Any;
use std::marker::PhantomData;

use crate::data::loss::Unfit;
use crate::service::Service;
use crate::service::declared::Declared;
use crate::service::rules::Rules;

/// The kept reports, in the place of a field's name in a path.
pub(crate) const REPORTS: &str = "Report";

/// See [`State::check_kept_report`](crate::State::check_kept_report).
pub(crate) type CheckReport = fn(&[u8], &[&str]) -> Result<(), Unfit>;
type Function = Box<dyn Fn(Box<dyn Any>) -> Box<dyn Rules> + Send>;

pub(crate) struct Version {
    pub(crate) number: u32,
    pub(crate) new: fn() -> Box<dyn Rules>,
    /// How the state of the version before becomes that of this one.
    pub(crate) migration: Migration,
    /// See [`Service::DROPPED`].
    pub(crate) dropped_in_pause: &'static [&'static str],
    pub(crate) declared: Declared,
    pub(crate) check_report: CheckReport,
}

#[derive(Default)]
pub(crate) struct Migration {
    /// Without one, fields are carried over by name.
    pub(crate) function: Option<Function>,
    pub(crate) dropped: Vec<&'static str>,
}

/// The versions of `S`, the oldest first.
pub(crate) fn versions_of<S: Service>() -> Vec<Version> {
    const { assert!(S::RULES >= 1 && S::RULES <= i32::MAX as u32, "RULES counts from 1") };
    let previous = S::previous().inspect(Previous::assert_no_field_is_lost);
    let (mut versions, migration) =
        previous.map(|it| (it.versions, it.migration)).unwrap_or_default();
    let new = || Box::new(S::default()) as Box<dyn Rules>;
    let (dropped_in_pause, declared) = (S::DROPPED, Declared::of::<S>());
    let (number, check_report) = (S::RULES, S::check_kept_report as CheckReport);
    versions.push(Version { number, new, migration, dropped_in_pause, declared, check_report });
    versions
}

/// The version before `S`, and how its state becomes that of `S`
/// (docs/services/service-versions.md). A switch is refused if that fails.
pub struct Previous<S> {
    versions: Vec<Version>,
    migration: Migration,
    /// The names of the stored fields of that version.
    fields: Vec<&'static str>,
    service: PhantomData<fn() -> S>,
}

impl<S: Service> Previous<S> {
    /// Carries the fields of `Old` over by name. New fields have their defaults. A field whose type
    /// has changed is encoded and decoded, so what its type adds needs `#[serde(default)]`. What
    /// `S` no longer has needs [`Previous::dropping`]: without it, a program that lacks a field of
    /// `Old` does not start, and a switch that would lose a value is refused.
    ///
    /// # Panics
    /// The `RULES` of `Old` are not one less than those of `S`.
    #[must_use]
    pub fn new<Old: Service>() -> Self {
        // Without gaps, its newest rules say all about a program that runs.
        assert!(Old::RULES + 1 == S::RULES, "RULES must be {}, after the previous", Old::RULES + 1);
        Self {
            versions: versions_of::<Old>(),
            migration: Migration::default(),
            fields: Old::FIELDS.iter().map(|it| it.name).collect(),
            service: PhantomData,
        }
    }

    /// Converts a copy of the state by a function, at the position of the switch. Fields with
    /// `rebuild` are rebuilt afterwards. The function also runs in each rehearsal.
    ///
    /// # Panics
    /// As [`Previous::new`].
    #[must_use]
    pub fn with<Old: Service>(migrate: impl Fn(Old) -> S + Send + 'static) -> Self {
        let mut this = Self::new::<Old>();
        this.migration.function = Some(Box::new(move |old| {
            Box::new(migrate(*old.downcast().expect("versions follow each other")))
        }));
        this
    }

    /// Names stored values that the migration may lose or change: `"orders.code"` for a field of
    /// each row, and `"orders"` for a whole field of the state, or any value in it. Paths that
    /// begin with `Report` name the same in the reports that are kept.
    #[must_use]
    pub fn dropping(mut self, paths: impl IntoIterator<Item = &'static str>) -> Self {
        self.migration.dropped.extend(paths);
        self
    }

    fn assert_no_field_is_lost(&self) {
        let Migration { function, dropped } = &self.migration;
        for path in dropped {
            let is_known =
                self.fields.iter().chain([&REPORTS]).any(|field| path_in(field, path).is_some());
            assert!(
                is_known,
                "Previous::dropping names {path}: the previous state has no such field"
            );
        }
        for name in self.fields.iter().filter(|_| function.is_none()) {
            assert!(
                dropped.contains(name) || S::FIELDS.iter().any(|it| it.name == *name),
                "the field {name} would be lost: name it in Previous::dropping, or use \
                 Previous::with"
            );
        }
    }
}

/// The part of `path` below `field`, which is empty for the field itself.
pub(crate) fn path_in<'a>(field: &str, path: &'a str) -> Option<&'a str> {
    path.strip_prefix(field)
        .and_then(|it| if it.is_empty() { Some(it) } else { it.strip_prefix('.') })
}
