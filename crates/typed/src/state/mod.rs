//! [`State`], and what it needs of its fields.

pub(crate) mod data;
pub(crate) mod hash;
pub(crate) mod table;
pub(crate) mod timers;

use std::any::Any;

use serde::Serialize;

use crate::{Context, Data, codec};

/// The state of a service. Derive it for a struct whose fields are [`Table`](crate::Table)s,
/// [`Timers`](crate::Timers) or [`Data`]. A new cluster begins with its default.
pub trait State: Default + Send + 'static {
    #[doc(hidden)]
    const FIELDS: &'static [Field<Self>];

    #[doc(hidden)]
    fn rebuild_fields(&mut self);
}

/// A stored field. Only the derive macro makes one.
#[allow(missing_docs)]
pub struct Field<S> {
    pub name: &'static str,
    pub get: fn(&S) -> &dyn Part<S>,
    pub get_mut: fn(&mut S) -> &mut dyn Part<S>,
}

pub(crate) type Records<'a> = Box<dyn Iterator<Item = Vec<u8>> + 'a>;
type Handler<S> = Box<dyn FnOnce(&mut S, &mut Context<'_, S>)>;

/// Something in a snapshot.
pub trait Stored: Any {
    /// The same after a restore.
    fn state_hash(&self) -> u64;

    /// The records after `last`, or at least one if that is empty. None is empty.
    fn records_after(&self, last: &[u8]) -> Records<'_>;

    /// The first record replaces the content.
    fn restore(&mut self, record: &[u8], is_first: bool) -> Result<(), String>;

    /// A line for each entry of a record.
    fn describe(&self, record: &[u8]) -> Option<Vec<String>>;

    /// Exchanges the contents if the types are the same.
    fn swap_with(&mut self, other: &mut dyn Any) -> bool;
}

/// A field of the state `S`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` may differ between the members of a cluster",
    note = "for a HashMap, HashSet or BinaryHeap, use Table, BTreeMap or BTreeSet",
    note = "for a type of your own, add #[derive(Serialize, Deserialize, Data)]"
)]
pub trait Part<S>: Stored {
    /// That of its first timer.
    fn next_deadline(&self) -> Option<i64> {
        None
    }

    /// Removes that timer.
    fn take_timer(&mut self) -> Option<Handler<S>> {
        None
    }
}

impl<S, T: Data> Part<S> for T {}

impl<T: Data> Stored for T {
    fn state_hash(&self) -> u64 {
        hash::hash_of(self)
    }

    fn records_after(&self, last: &[u8]) -> Records<'_> {
        let mut record = last.is_empty().then(Vec::new);
        record.iter_mut().for_each(|record| append(record, self));
        Box::new(record.into_iter())
    }

    fn restore(&mut self, record: &[u8], _: bool) -> Result<(), String> {
        rmp_serde::from_slice(record).map(|value| *self = value).map_err(|error| error.to_string())
    }

    fn describe(&self, record: &[u8]) -> Option<Vec<String>> {
        Some(vec![format!(" = {}", codec::text(&rmp_serde::from_slice::<T>(record).ok()?))])
    }

    fn swap_with(&mut self, other: &mut dyn Any) -> bool {
        swap(self, other)
    }
}

/// With the names of fields, so that a later version may add and reorder them.
fn append(record: &mut Vec<u8>, value: &impl Serialize) {
    rmp_serde::encode::write_named(record, value).expect("the state can be encoded");
}

fn swap<T: Any>(this: &mut T, other: &mut dyn Any) -> bool {
    other.downcast_mut().map(|other| std::mem::swap(this, other)).is_some()
}
