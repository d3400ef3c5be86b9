//! Takes a state from one version to later ones. The first of `versions` is that of the state.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster_service::Outbox;

use super::conversion::{Builds, Conversion};
use super::snapshot::hash_fields;
use crate::service::rules::Rules;
use crate::service::versions::Version;
use crate::state::Stored;
use crate::state::disk::build::text_of_panic;

/// Makes the next state, without the fields that keep their types and are moved afterwards.
type Prepare = fn(&dyn Rules, [&Version; 2], Option<&mut Builds>) -> Result<State, String>;
type State = Box<dyn Rules>;

/// Migrates the state, and returns what is left of the earlier ones. Or leaves it as it is, and
/// returns the reason. `builds` are those for the second version; `None` before format 9.
pub(super) fn commit(
    state: &mut State,
    versions: &[Version],
    builds: Option<&mut Builds>,
) -> Result<Vec<State>, String> {
    attempt(state, (versions, builds), prepare, true).map(|it| it.1)
}

/// The bytes of the tables in memory of which a migration makes a copy.
pub(super) fn copied_bytes(state: &dyn Rules, next: &Version) -> u64 {
    let mut new = (next.new)();
    let copied = state.fields().into_iter().filter(|(name, field)| {
        let is_converted =
            |it: &mut dyn Stored| !is_same_type(*field, it) && it.as_disk_table().is_none();
        let is_copied =
            next.migration.function.is_some() || new.field_mut(name).is_some_and(is_converted);
        is_copied && field.as_disk_table().is_none()
    });
    copied.filter_map(|it| it.1.table_size()).map(|it| it.bytes() as u64).sum()
}

/// Finds out whether a switch would succeed and lose nothing. The state stays as it is.
pub(super) fn rehearse(
    state: &mut Box<dyn Rules>,
    (versions, builds): (&[Version], Option<&mut Builds>),
    is_activated: bool,
) -> Result<(), String> {
    let (hash, _) = attempt(state, (versions, builds), prepare, false)?;
    let unchecked = |state| attempt(state, (versions, None), prepare_as_format_3, false);
    if is_activated || unchecked(state).is_ok_and(|it| it.0 == hash) {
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
        .unwrap_or_else(|panic| Err(text_of_panic(&*panic)))?;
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

/// Returns the hash of the new state, and the earlier ones. Fields that keep their types are moved
/// and not copied, so undoing a step is moving them back.
fn attempt(
    state: &mut Box<dyn Rules>,
    (versions, mut builds): (&[Version], Option<&mut Builds>),
    prepare: Prepare,
    keeps_result: bool,
) -> Result<(u64, Vec<State>), String> {
    let mut earlier: Vec<Box<dyn Rules>> = Vec::new();
    let result = catch_unwind(AssertUnwindSafe(|| {
        let mut later = builds.is_some().then(Builds::new);
        for (from, to) in versions.iter().zip(&versions[1..]) {
            let new = prepare(&**state, [from, to], builds.take().or(later.as_mut()))?;
            let mut old = std::mem::replace(state, new);
            if to.migration.function.is_none() {
                exchange(&mut *old, &mut **state);
            }
            earlier.push(old);
            state.rebuild();
        }
        Ok(hash_fields(&state.fields(), true))
    }));
    let result = result.unwrap_or_else(|panic| Err(text_of_panic(&*panic)));
    if result.is_err() || !keeps_result {
        for (mut old, to) in earlier.drain(..).zip(&versions[1..]).rev() {
            if to.migration.function.is_none() {
                exchange(&mut *old, &mut **state);
            }
            *state = old;
        }
    }
    result.map(|hash| (hash, earlier))
}

fn prepare(
    old: &dyn Rules,
    [from, to]: [&Version; 2],
    mut builds: Option<&mut Builds>,
) -> Result<State, String> {
    let function = to.migration.function.as_ref();
    let mut new = if function.is_some() { (from.new)() } else { (to.new)() };
    let mut conversion = Conversion::new(&to.migration.dropped, None);
    for (name, source) in old.fields() {
        let Some(target) = new.field_mut(name) else { continue };
        let (is_same, is_on_disk) =
            (is_same_type(source, target), target.as_disk_table().is_some());
        let result = match (source.as_disk_table(), builds.as_deref_mut()) {
            _ if is_same && function.is_none() => Ok(()),
            (Some(old), Some(builds)) if is_on_disk && !is_same => {
                conversion.build(name, old.maps(), target, builds)
            }
            _ => conversion.copy(name, source, target),
        };
        result.map_err(|cause| {
            format!("cannot migrate {cause}; convert it by a function, with Previous::with")
        })?;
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
    [from, to]: [&Version; 2],
    _: Option<&mut Builds>,
) -> Result<State, String> {
    if to.migration.function.is_some() {
        return prepare(old, [from, to], None);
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
