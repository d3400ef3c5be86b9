//! Takes a state from one version to later ones. The first of `versions` is that of the state.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster_service::Outbox;

use super::conversion::Conversion;
use super::snapshot::hash_fields;
use crate::service::rules::Rules;
use crate::service::versions::Version;
use crate::state::Stored;

/// Makes the next state, without the fields that keep their types and are moved afterwards.
type Prepare = fn(&dyn Rules, &Version, &Version) -> Result<Box<dyn Rules>, String>;

/// Migrates the state, or leaves it as it is and returns the reason.
pub(super) fn commit(state: &mut Box<dyn Rules>, versions: &[Version]) -> Result<(), String> {
    attempt(state, versions, prepare, true).map(drop)
}

/// Finds out whether a switch would succeed and lose nothing. The state stays as it is.
pub(super) fn rehearse(
    state: &mut Box<dyn Rules>,
    versions: &[Version],
    is_activated: bool,
) -> Result<(), String> {
    let hash = attempt(state, versions, prepare, false)?;
    if is_activated || attempt(state, versions, prepare_as_format_3, false) == Ok(hash) {
        return Ok(());
    }
    Err("this migration needs format 4: run `coracle activate` first".to_string())
}

/// Finds out whether a client of the last version reads the kept reports, and loses nothing.
pub(super) fn check_reports(outbox: &Outbox, versions: &[Version]) -> Result<(), String> {
    let [_, .., last] = versions else { return Ok(()) };
    let dropped: Vec<_> =
        versions[1..].iter().flat_map(|it| it.migration.dropped.clone()).collect();
    let mut conversion = Conversion::new(&dropped, None);
    catch_unwind(AssertUnwindSafe(|| conversion.read_reports(outbox, last.check_report)))
        .unwrap_or_else(|panic| Err(panic_text(&*panic)))?;
    let Some((cause, paths)) = conversion.losses(|_| false) else { return Ok(()) };
    Err(format!(
        "clients of rules {} would lose reports: {cause}; let the type read them, as by \
         #[serde(default)] for a new field; or switch when their recipients have taken them; or \
         give them up with Previous::dropping({paths:?})",
        last.number
    ))
}

/// The switch of format 3, whose results old logs depend on. It checks nothing.
///
/// # Panics
/// The migration fails.
pub(super) fn run_unchecked(state: &mut Box<dyn Rules>, versions: &[Version]) {
    for version in &versions[1..] {
        let mut old = std::mem::replace(state, (version.new)());
        if let Some(function) = &version.migration.function {
            *state = function(old);
        } else {
            restore_unchecked(&*old, &mut **state).unwrap_or_else(|cause| panic!("{cause}"));
            exchange(&mut *old, &mut **state);
        }
        state.rebuild();
    }
}

/// Returns the hash of the new state. Fields that keep their types are moved and not copied, so
/// undoing a step is moving them back.
fn attempt(
    state: &mut Box<dyn Rules>,
    versions: &[Version],
    prepare: Prepare,
    keeps_result: bool,
) -> Result<u64, String> {
    let mut earlier: Vec<Box<dyn Rules>> = Vec::new();
    let result = catch_unwind(AssertUnwindSafe(|| {
        for (from, to) in versions.iter().zip(&versions[1..]) {
            let new = prepare(&**state, from, to)?;
            let mut old = std::mem::replace(state, new);
            if to.migration.function.is_none() {
                exchange(&mut *old, &mut **state);
            }
            earlier.push(old);
            state.rebuild();
        }
        Ok(hash_fields(&state.fields(), true))
    }));
    let result = result.unwrap_or_else(|panic| Err(panic_text(&*panic)));
    if result.is_err() || !keeps_result {
        for (mut old, to) in earlier.into_iter().zip(&versions[1..]).rev() {
            if to.migration.function.is_none() {
                exchange(&mut *old, &mut **state);
            }
            *state = old;
        }
    }
    result
}

fn prepare(old: &dyn Rules, from: &Version, to: &Version) -> Result<Box<dyn Rules>, String> {
    let function = to.migration.function.as_ref();
    let mut new = if function.is_some() { (from.new)() } else { (to.new)() };
    let mut conversion = Conversion::new(&to.migration.dropped, None);
    for (name, source) in old.fields() {
        let Some(target) = new.field_mut(name) else { continue };
        if function.is_some() || !is_same_type(source, target) {
            conversion.copy(name, source, target).map_err(|cause| {
                format!("cannot migrate {cause}; convert it by a function, with Previous::with")
            })?;
        }
    }
    if let Some((cause, paths)) = conversion.losses(|_| false) {
        return Err(format!(
            "stored values would be lost: {cause}; convert them by a function, with \
             Previous::with, or give them up with Previous::dropping({paths:?})"
        ));
    }
    let Some(function) = function else { return Ok(new) };
    new.rebuild();
    Ok(function(new))
}

fn prepare_as_format_3(
    old: &dyn Rules,
    from: &Version,
    to: &Version,
) -> Result<Box<dyn Rules>, String> {
    if to.migration.function.is_some() {
        return prepare(old, from, to);
    }
    let mut new = (to.new)();
    restore_unchecked(old, &mut *new).map(|()| new)
}

/// Converts the fields whose types differ.
fn restore_unchecked(old: &dyn Rules, new: &mut dyn Rules) -> Result<(), String> {
    for (name, source) in old.fields() {
        let Some(target) = new.field_mut(name).filter(|it| !is_same_type(source, *it)) else {
            continue;
        };
        for (index, record) in source.records_after(&[]).enumerate() {
            let result = target.restore_unchecked(&record, index == 0);
            result.map_err(|cause| format!("cannot migrate {name}: {cause}"))?;
        }
    }
    Ok(())
}

/// Swaps the fields that have the same name and type.
fn exchange(old: &mut dyn Rules, new: &mut dyn Rules) {
    let names: Vec<_> = old.fields().iter().map(|(name, _)| *name).collect();
    for name in names {
        if let Some((source, target)) = old.field_mut(name).zip(new.field_mut(name)) {
            target.swap_with(source);
        }
    }
}

pub(super) fn is_same_type(one: &dyn Stored, other: &dyn Stored) -> bool {
    (one as &dyn Any).type_id() == (other as &dyn Any).type_id()
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    format!("the migration has panicked: {}", cluster_service::managed::panic_text(panic))
}
