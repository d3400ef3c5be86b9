//! [`State`], and what it needs of its fields.

pub(crate) mod connections;
pub(crate) mod disk;
pub(crate) mod indexed;
pub(crate) mod json_rows;
pub(crate) mod lookahead;
mod packing;
pub(crate) mod table;
pub(crate) mod timers;

use std::any::Any;

use cluster_service::managed::TableSize;

use crate::codec;
use crate::context::Context;
use crate::data::loss::Unfit;
use crate::data::record::{self, Cursor, append};
use crate::data::schema::{Schema, Types};
use crate::data::{Data, hash, pack};
use json_rows::JsonRows;

/// The state of a service. Derive it for a struct whose fields are [`Table`](crate::Table)s,
/// [`DiskTable`](crate::DiskTable)s, [`Timers`](crate::Timers) or [`Data`].
/// A new cluster begins with its default.
pub trait State: Default + Send + 'static {
    #[doc(hidden)]
    const FIELDS: &'static [Field<Self>];

    /// The fields with `rebuild`.
    #[doc(hidden)]
    const REBUILT: &'static [Field<Self>];

    #[doc(hidden)]
    fn visit_fields(&self, visitor: &mut impl Visit<Self>);

    #[doc(hidden)]
    fn rebuild_fields(&mut self);

    /// Whether the derive sees that the type implements [`Reports`](crate::Reports).
    #[doc(hidden)]
    fn implements_reports() -> bool;

    /// Whether a client of this version reads a kept report, and loses only the paths `dropped`.
    #[doc(hidden)]
    fn check_kept_report(report: &[u8], dropped: &[&str]) -> Result<(), Unfit>;

    /// An event as JSON, if the derive sees that the type has a codec for events which reads it.
    #[doc(hidden)]
    fn text_of_own_event(payload: &[u8]) -> Option<String>;

    /// `None` unless the derive sees that the type implements [`Events`](crate::Events).
    #[doc(hidden)]
    fn json_schema_of_events(_: &mut Types) -> Option<Schema> {
        None
    }

    /// The same for [`Reports`](crate::Reports).
    #[doc(hidden)]
    fn json_schema_of_reports(_: &mut Types) -> Option<Schema> {
        None
    }
}

/// A field of a state. Only the derive macro makes one.
#[allow(missing_docs)]
pub struct Field<S> {
    pub name: &'static str,
    pub get: fn(&S) -> &dyn Part<S>,
    pub get_mut: fn(&mut S) -> &mut dyn Part<S>,
}

/// Gets each stored field with its index. Unlike a loop over [`Field`]s, this compiles to nothing
/// for the fields that it has no use for, so it suits what follows each command.
#[allow(missing_docs)]
pub trait Visit<S> {
    fn visit(&mut self, index: usize, field: &impl Part<S>);
}

/// What the checkpoint of a table counts as, so that many tables get one only now and then.
pub(crate) const TABLE_CHECKPOINT_BYTES: usize = 16;

pub(crate) type Records<'a> = Box<dyn Iterator<Item = Vec<u8>> + 'a>;
/// What a field needs to return to a checkpoint. Its type is the field's own affair.
pub(crate) type Saved = Option<Box<dyn Any + Send>>;
/// What a plain value saves: its copy, and about how many bytes that has.
type Copied<T> = (Option<T>, usize);
type Handler<S> = Box<dyn FnOnce(&mut S, &mut Context<'_, S>)>;

/// Something in a snapshot.
pub trait Stored: Any {
    /// The same after a restore.
    fn state_hash(&self) -> u64;

    /// Tells apart the variants of untagged enums, which `state_hash` cannot. 0 without any.
    fn variants_hash(&self) -> u64;

    /// Tells apart equal values whose fields have other names. A program could not load the
    /// snapshots of one that has renamed a field.
    fn names_hash(&self) -> u64;

    /// Whether this is an empty table, list, map or text, or `None`.
    fn is_empty_value(&self) -> bool;

    /// `None` for a plain value, whose size would take time.
    fn table_size(&self) -> Option<TableSize> {
        None
    }

    /// The records after `last`, or at least one if that is empty. None is empty.
    fn records_after(&self, last: &[u8]) -> Records<'_>;

    /// Reads one of its own records back, and compares. The error names the row and the cause.
    fn check(&self, record: &[u8]) -> Result<(), String>;

    /// The first record replaces the content. Fails if a stored value would be lost or changed.
    fn restore(&mut self, record: &[u8], is_first: bool) -> Result<(), String> {
        self.convert(record, is_first, &[]).map_err(|it| it.text)
    }

    /// Like `restore`, but the values below the paths `dropped` may be lost or changed. A path has
    /// the stored names of fields, and of variants with an external tag, as in `address.zip`. It
    /// leaves out the keys of maps and the indexes of lists, and is empty for whole rows. A row
    /// that cannot be read, and keys that become equal, are always an error.
    fn convert(&mut self, record: &[u8], is_first: bool, dropped: &[&str]) -> Result<(), Unfit>;

    /// Restores by serde alone, and drops what the type lacks, as switches in format 3 do.
    fn restore_unchecked(&mut self, record: &[u8], is_first: bool) -> Result<(), String>;

    /// A line for each entry of a record.
    fn describe(&self, record: &[u8]) -> Option<Vec<String>>;

    /// Adds the rows of one of its own records. A plain value is one row, whose key is null.
    fn record_as_json(&self, record: &[u8], rows: &mut JsonRows<'_>) -> Result<(), String>;

    /// Adds the row with this key, if there is one.
    fn find_json(&self, key: &str, rows: &mut JsonRows<'_>) -> Result<(), String>;

    /// Exchanges the contents if the types are the same.
    fn swap_with(&mut self, other: &mut dyn Any) -> bool;

    /// Makes the present content the checkpoint. Returns about how many bytes that has copied.
    fn checkpoint(&mut self, saved: &mut Saved) -> usize;

    /// Whether this is a plain value that equals its copy at the checkpoint.
    fn is_as_saved(&self, _: &Saved) -> bool {
        false
    }

    /// For a plain value that is too large to copy for each handler: a hash in which each long
    /// list, map and text counts only with its length.
    fn outline(&self) -> Option<u64> {
        None
    }

    /// Precedes `roll_back` on all fields: gives up a table that a handler has moved here.
    fn release_foreign(&mut self, _: &Saved) {}

    /// Returns to the checkpoint, once. False if a value could not be copied.
    fn roll_back(&mut self, saved: &mut Saved) -> bool;

    /// `None` unless its rows are in a table in memory.
    fn as_table_mut(&mut self) -> Option<&mut dyn table::AnyTable> {
        None
    }

    /// `None` unless this is a table on disk.
    fn as_disk_table(&self) -> Option<&dyn disk::AnyDiskTable> {
        None
    }

    /// See `as_disk_table`.
    fn as_disk_table_mut(&mut self) -> Option<&mut dyn disk::AnyDiskTable> {
        None
    }

    /// `None` unless this is a set of timers.
    fn as_timers(&self) -> Option<&dyn timers::AnyTimers> {
        None
    }

    /// See `as_timers`.
    fn as_timers_mut(&mut self) -> Option<&mut dyn timers::AnyTimers> {
        None
    }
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

    fn variants_hash(&self) -> u64 {
        hash::Variants::of(self)
    }

    fn names_hash(&self) -> u64 {
        hash::Survey::of(self).names
    }

    fn is_empty_value(&self) -> bool {
        record::encoded(self).is_ok_and(|it| pack::is_blank(&it))
    }

    fn records_after(&self, last: &[u8]) -> Records<'_> {
        let mut record = last.is_empty().then(Vec::new);
        record.iter_mut().for_each(|record| append(record, self));
        Box::new(record.into_iter())
    }

    fn check(&self, record: &[u8]) -> Result<(), String> {
        Cursor::new(record).read_back(self).map(drop)
    }

    fn convert(&mut self, record: &[u8], is_first: bool, dropped: &[&str]) -> Result<(), Unfit> {
        if !is_first {
            return Err(Unfit::new("the rows of a table would be lost in a plain value"));
        }
        Cursor::new(record).read(dropped).map(|value| *self = value)
    }

    fn restore_unchecked(&mut self, record: &[u8], _: bool) -> Result<(), String> {
        rmp_serde::from_slice(record).map(|value| *self = value).map_err(|error| error.to_string())
    }

    fn describe(&self, record: &[u8]) -> Option<Vec<String>> {
        Some(vec![format!(" = {}", codec::text(&Cursor::new(record).read::<T>(&[""]).ok()?))])
    }

    fn record_as_json(&self, record: &[u8], rows: &mut JsonRows<'_>) -> Result<(), String> {
        rows.add(&(), &Cursor::new(record).read::<T>(&[]).map_err(|it| it.text)?)
    }

    fn find_json(&self, _: &str, _: &mut JsonRows<'_>) -> Result<(), String> {
        Err("this field is no table, so it has no keys".to_string())
    }

    fn swap_with(&mut self, other: &mut dyn Any) -> bool {
        swap(self, other)
    }

    #[inline]
    fn checkpoint(&mut self, saved: &mut Saved) -> usize {
        let Some((copy, length)) = saved.as_mut().and_then(|it| it.downcast_mut::<Copied<T>>())
        else {
            *saved = Some(Box::<Copied<T>>::default());
            return self.checkpoint(saved);
        };
        // A comparison allocates nothing.
        if !(std::mem::needs_drop::<T>()
            && copy.as_ref().is_some_and(|it| T::is_same_value(it, self)))
        {
            // Two copies of a large value would be one too many.
            *copy = None;
            (*copy, *length) = (T::copy_of_value(self), size_of::<T>() + hash::heap_length(self));
        }
        *length
    }

    fn is_as_saved(&self, saved: &Saved) -> bool {
        let copy = saved.as_ref().and_then(|it| it.downcast_ref::<Copied<T>>()?.0.as_ref());
        copy.is_some_and(|it| T::is_same_value(it, self))
    }

    fn outline(&self) -> Option<u64> {
        hash::outline_of(self)
    }

    fn roll_back(&mut self, saved: &mut Saved) -> bool {
        let copy = saved.as_mut().and_then(|it| it.downcast_mut::<Copied<T>>()?.0.take());
        copy.map(|copy| *self = copy).is_some()
    }
}

fn swap<T: Any>(this: &mut T, other: &mut dyn Any) -> bool {
    other.downcast_mut().map(|other| std::mem::swap(this, other)).is_some()
}
