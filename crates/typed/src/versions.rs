//! The versions of a service that one program has.
//!
//! Until a switch, a new program runs the old code on the old types. So what it decodes, answers,
//! hashes and writes cannot differ from the old program.

use std::any::Any;
use std::marker::PhantomData;

use crate::Service;
use crate::runner::rules::Rules;

type Migration = Box<dyn Fn(Box<dyn Any>) -> Box<dyn Rules> + Send>;

pub(crate) struct Version {
    pub(crate) number: u32,
    pub(crate) new: fn() -> Box<dyn Rules>,
    /// Takes the state of the version before.
    pub(crate) migrate: Option<Migration>,
}

/// The versions of `S`, the oldest first.
pub(crate) fn versions_of<S: Service>() -> Vec<Version> {
    const { assert!(S::RULES >= 1 && S::RULES <= i32::MAX as u32, "RULES counts from 1") };
    let (versions, migrate) = S::previous().map(|it| (it.versions, it.migrate)).unzip();
    let mut versions = versions.unwrap_or_default();
    versions.push(Version { number: S::RULES, new: || Box::new(S::default()), migrate });
    versions
}

/// The version before `S`, and how its state becomes that of `S`
/// (docs/services/service-versions.md).
pub struct Previous<S> {
    versions: Vec<Version>,
    migrate: Migration,
    service: PhantomData<fn() -> S>,
}

impl<S: Service> Previous<S> {
    /// Carries the fields of `Old` over by name. New fields have their defaults. A field whose type
    /// has changed is encoded and decoded, so what its type adds needs `#[serde(default)]`.
    ///
    /// # Panics
    /// `S` lacks a field of `Old`; or as [`Previous::with`]. The program then does not start.
    #[must_use]
    pub fn new<Old: Service>() -> Self {
        let target = |name| {
            let field = S::FIELDS.iter().find(|it| it.name == name);
            field.unwrap_or_else(|| panic!("the field {name} would be lost: use Previous::with"))
        };
        let pairs: Vec<_> = Old::FIELDS.iter().map(|it| (it, target(it.name))).collect();
        Self::with(move |mut old: Old| {
            let mut new = S::default();
            for (field, target) in &pairs {
                let (from, to) = ((field.get_mut)(&mut old), (target.get_mut)(&mut new));
                if to.swap_with(from) {
                    continue;
                }
                for (index, record) in from.records_after(&[]).enumerate() {
                    let result = to.restore_unchecked(&record, index == 0);
                    result.unwrap_or_else(|it| panic!("cannot migrate {}: {it}", field.name));
                }
            }
            new
        })
    }

    /// Converts the state by a function, at the position of the switch. Fields with `rebuild` are
    /// rebuilt afterwards.
    ///
    /// # Panics
    /// The `RULES` of `Old` are not one less than those of `S`.
    #[must_use]
    pub fn with<Old: Service>(migrate: impl Fn(Old) -> S + Send + 'static) -> Self {
        // Without gaps, its newest rules say all about a program that runs.
        assert!(Old::RULES + 1 == S::RULES, "RULES must be {}, after the previous", Old::RULES + 1);
        let migrate: Migration = Box::new(move |old| {
            let mut new = migrate(*old.downcast().expect("versions follow each other"));
            new.rebuild_fields();
            Box::new(new)
        });
        Self { versions: versions_of::<Old>(), migrate, service: PhantomData }
    }
}
