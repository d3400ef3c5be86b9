//! [`Indexes`]: one index or a tuple of them, of which the compiler finds each by its type.

use super::{Conflict, Entries, Index, Upkeep};
use crate::data::Data;

/// An [`Index`] of rows `V`, or a tuple of up to eight.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no index of `{V}`",
    note = "expected a type with `impl Index` and `type Row = {V}`, or a tuple of up to eight"
)]
pub trait Indexes<K, V>: 'static {
    #[doc(hidden)]
    type Entries: Upkeep<K, V>;
}

/// These indexes have `X` at a place that the compiler infers.
#[diagnostic::on_unimplemented(message = "the table has the indexes `{Self}`, and not `{X}`")]
pub trait Has<K, V, X: Index, const PLACE: usize>: Indexes<K, V> {
    /// The entries of `X`.
    fn select(all: &Self::Entries) -> &Entries<K, X>;
}

impl<K: Data + Ord + Clone, X: Index> Indexes<K, X::Row> for X {
    type Entries = Entries<K, X>;
}

impl<K: Data + Ord + Clone, X: Index> Has<K, X::Row, X, 0> for X {
    fn select(all: &Self::Entries) -> &Entries<K, X> {
        all
    }
}

macro_rules! tuple {
    ($($place:tt $name:ident)+) => {
        impl<K: Data + Ord + Clone, V, $($name: Index<Row = V>),+> Indexes<K, V> for ($($name,)+) {
            type Entries = ($(Entries<K, $name>,)+);
        }

        impl<K, V, $($name: Upkeep<K, V>),+> Upkeep<K, V> for ($($name,)+) {
            fn begin(&mut self, old: Option<&V>) {
                $(self.$place.begin(old);)+
            }

            fn prepare(&mut self, row: &K, new: &V) -> Result<(), Conflict<K>> {
                $(self.$place.prepare(row, new)?;)+
                Ok(())
            }

            fn apply(&mut self, row: &K) {
                $(self.$place.apply(row);)+
            }

            fn load(&mut self, row: &K, value: &V) -> Result<(), Conflict<K>> {
                $(self.$place.load(row, value)?;)+
                Ok(())
            }

            fn begin_journal(&mut self) {
                $(self.$place.begin_journal();)+
            }

            fn undo(&mut self) {
                $(self.$place.undo();)+
            }
        }

        places!([$($name)+] $($place $name)+);
    };
}

macro_rules! places {
    ($all:tt) => {};
    ([$($all:ident)+] $place:tt $name:ident $($rest:tt)*) => {
        impl<K, V, $($all: Index<Row = V>),+> Has<K, V, $name, $place> for ($($all,)+)
        where
            K: Data + Ord + Clone,
        {
            fn select(all: &Self::Entries) -> &Entries<K, $name> {
                &all.$place
            }
        }

        places!([$($all)+] $($rest)*);
    };
}

tuple!(0 A);
tuple!(0 A 1 B);
tuple!(0 A 1 B 2 C);
tuple!(0 A 1 B 2 C 3 D);
tuple!(0 A 1 B 2 C 3 D 4 E);
tuple!(0 A 1 B 2 C 3 D 4 E 5 F);
tuple!(0 A 1 B 2 C 3 D 4 E 5 F 6 G);
tuple!(0 A 1 B 2 C 3 D 4 E 5 F 6 G 7 H);
