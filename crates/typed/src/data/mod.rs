//! [`Data`]: the types that are the same on all members, and how their values are hashed, stored
//! and read.

pub(crate) mod digits;
pub(crate) mod hash;
pub(crate) mod json;
pub(crate) mod loss;
pub(crate) mod pack;
pub(crate) mod parts;
pub(crate) mod place;
pub(crate) mod reader;
pub(crate) mod record;
pub(crate) mod schema;

use std::any::TypeId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::{net, num};

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::hash::{LEVELS_MAX, Variants, try_hash_of};
use self::parts::{Found, Step};
use self::place::Place;
use self::reader::{Fault, Input, Key, Read, Tagging, Variant};
use self::record::copy_by_encoding;
use self::schema::{Schema, Types};

/// A serde type that has nothing in it whose order depends on chance. Derive it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` may differ between the members of a cluster",
    label = "not `Data`",
    note = "for a HashMap, HashSet or BinaryHeap, use Table, BTreeMap or BTreeSet",
    note = "for a type of your own, add #[derive(Serialize, Deserialize, Data)]",
    note = "for a type of another crate, put it into one of your own with #[data(trusted)]"
)]
// The hidden functions have long names and no `self`, so that they hide no method of a program.
pub trait Data: Serialize + DeserializeOwned + Send + 'static {
    /// `None` unless this is a `Result`.
    #[doc(hidden)]
    const IS_ERR: Option<fn(&Self) -> bool> = None;

    #[doc(hidden)]
    fn check_fields() {}

    /// Whether the encoding is known to have no names, beside which a tag could stand.
    #[doc(hidden)]
    const IS_BARE: bool = false;

    /// The part of a decoded value that a step in its request has led to. With `is_content`, the
    /// step is one within the content of a variant.
    #[doc(hidden)]
    fn part_of_value<'a>(_: &'a Self, _: Step<'_>, _is_content: bool) -> Found<'a> {
        Found::Any
    }

    /// Reads what serde alone may not be able to.
    #[doc(hidden)]
    fn read_stored_value(input: Input<'_>) -> Read<Self> {
        input.parse()
    }

    #[doc(hidden)]
    fn json_schema_of_type(_: &mut Types) -> Schema {
        schema::leaf(TypeId::of::<Self>())
    }

    /// What undoes a change. `None` if the value cannot be copied exactly.
    #[doc(hidden)]
    fn copy_of_value(this: &Self) -> Option<Self> {
        copy_by_encoding(this)
    }

    /// Compares also what the encoding leaves out.
    #[doc(hidden)]
    fn is_same_value(one: &Self, other: &Self) -> bool {
        try_hash_of(one) == try_hash_of(other)
    }

    #[doc(hidden)]
    fn are_same_values(ones: &[Self], others: &[Self]) -> bool {
        are_same_items(ones, others)
    }

    /// Whether the type has an untagged variant in it, or more than `levels` of containers. The
    /// limit ends the search in a recursive type.
    #[doc(hidden)]
    #[inline]
    fn may_have_untagged_variants(_levels: u8) -> bool {
        false
    }

    #[doc(hidden)]
    #[inline]
    fn add_untagged_variants(_: &Self, _: &mut Variants) {}

    /// See [`Place`]. `false` is always right, and only slower.
    #[doc(hidden)]
    #[inline]
    fn is_plain_in_event(_: &Self, _: Place) -> bool {
        false
    }
}

/// Types without parts. The condition says when a value is plain.
macro_rules! leaves {
    ($($is_bare:literal: $($type:ty),* => |$place:pat_param| $is_plain:expr
       $(, $read:ident)?;)*) => {$(
        leaves!(@each [$($type),*] $is_bare, $place, $is_plain, ($($read)?));
    )*};
    (@each [$($type:ty),*] $is_bare:literal, $place:pat, $is_plain:expr, $read:tt) => {$(
        #[diagnostic::do_not_recommend]
        impl Data for $type {
            const IS_BARE: bool = $is_bare;

            leaves!(@read $read);

            #[inline]
            fn copy_of_value(this: &Self) -> Option<Self> {
                Some(Clone::clone(this))
            }

            #[inline]
            fn is_same_value(one: &Self, other: &Self) -> bool {
                PartialEq::eq(one, other)
            }

            // For numbers, this compares memory.
            #[inline]
            fn are_same_values(ones: &[Self], others: &[Self]) -> bool {
                ones == others
            }

            #[inline]
            fn is_plain_in_event(_: &Self, $place: Place) -> bool {
                $is_plain
            }
        }
    )*};
    (@read (unit)) => {
        fn part_of_value<'a>((): &'a Self, step: Step<'_>, _: bool) -> Found<'a> {
            step.in_unit()
        }
    };
    (@read ($($read:ident)?)) => {$(
        fn read_stored_value(input: Input<'_>) -> Read<Self> {
            input.$read()
        }
    )?};
}

leaves! {
    true: bool, char, String, Box<str> => |_| true;
    false: std::time::Duration => |_| true;
    true: u8, u16, u32, u64, usize, i8, i16, i32, i64, isize => |_| true;
    true: num::NonZeroU8, num::NonZeroU16, num::NonZeroU32, num::NonZeroU64 => |_| true;
    true: num::NonZeroUsize => |_| true;
    false: () => |place| !place.is_optional && !place.is_buffered, unit;
    true: u128 => |place| !place.is_buffered, unsigned;
    true: i128, serde_bytes::ByteBuf => |place| !place.is_buffered;
    true: net::Ipv4Addr, net::Ipv6Addr => |place| !place.is_buffered;
    false: net::IpAddr => |place| !place.is_buffered;
    // The encoding leaves out the scope and the flow of an address in IPv6.
    false: net::SocketAddr => |_| false;
}

#[diagnostic::do_not_recommend]
impl Data for f32 {
    const IS_BARE: bool = true;

    #[inline]
    fn copy_of_value(this: &Self) -> Option<Self> {
        Some(*this)
    }

    // serde's buffer has only `f64`, and rounding twice may give another number.
    #[inline]
    fn is_plain_in_event(this: &Self, place: Place) -> bool {
        this.is_finite() && !place.is_buffered
    }
}

#[diagnostic::do_not_recommend]
impl Data for f64 {
    const IS_BARE: bool = true;

    #[inline]
    fn copy_of_value(this: &Self) -> Option<Self> {
        Some(*this)
    }

    #[inline]
    fn is_plain_in_event(this: &Self, _: Place) -> bool {
        this.is_finite()
    }
}

/// The function of a container with these types in it.
macro_rules! may_have_untagged_variants {
    ($($item:ident)*) => {
        #[inline]
        fn may_have_untagged_variants(levels: u8) -> bool {
            levels == 0 $(|| $item::may_have_untagged_variants(levels - 1))*
        }
    };
}

/// Containers of any number of `T`.
macro_rules! lists {
    ($([$($generics:tt)*] $type:ty $(where [$($bounds:tt)*])?, $length:expr, $copy:ident,
       $are_same:path, $keeps_order:literal, |$input:ident| $read:expr;)*) => {$(
        impl<$($generics)*> Data for $type $(where $($bounds)*)? {
            const IS_BARE: bool = true;

            may_have_untagged_variants!(T);

            fn json_schema_of_type(types: &mut Types) -> Schema {
                schema::list(T::json_schema_of_type(types), $length)
            }

            #[inline]
            fn copy_of_value(this: &Self) -> Option<Self> {
                $copy(this.iter())
            }

            fn read_stored_value($input: Input<'_>) -> Read<Self> {
                $read
            }

            fn is_same_value(one: &Self, other: &Self) -> bool {
                $are_same(one, other)
            }

            fn part_of_value<'a>(this: &'a Self, step: Step<'_>, _: bool) -> Found<'a> {
                let (Step::Index(index), true) = (step, $keeps_order) else { return Found::Any };
                this.iter().nth(index).map_or(Found::Any, |it| Found::Value(it))
            }

            #[inline]
            fn add_untagged_variants(this: &Self, variants: &mut Variants) {
                if T::may_have_untagged_variants(LEVELS_MAX) {
                    this.iter().for_each(|it| T::add_untagged_variants(it, variants));
                }
            }

            fn is_plain_in_event(this: &Self, place: Place) -> bool {
                place.nested().is_some_and(|at| this.iter().all(|it| T::is_plain_in_event(it, at)))
            }
        }
    )*};
}

lists! {
    [T: Data] Box<[T]>, None, copy_list, T::are_same_values, true, |input| input.list::<T, _>();
    [T: Data] Vec<T>, None, copy_list, T::are_same_values, true, |input| input.list::<T, _>();
    [T: Data] VecDeque<T>, None, copy_list, are_same_items, true, |input| input.list::<T, _>();
    [T: Data + Ord] BTreeSet<T>, None, copy_list, are_same_items, false,
    |input| input.list::<T, _>();
    [T: Data, const N: usize] [T; N] where [Self: Serialize + DeserializeOwned], Some(N),
    copy_array, T::are_same_values, true, |input| {
        let items = input.list::<T, Vec<T>>()?;
        items.try_into().map_err(|_| Fault::new(format!("expected {N} items")))
    };
}

fn are_same_items<'a, T: Data, L>(ones: L, others: L) -> bool
where
    L: IntoIterator<Item = &'a T, IntoIter: ExactSizeIterator>,
{
    let (ones, others) = (ones.into_iter(), others.into_iter());
    ones.len() == others.len() && ones.zip(others).all(|(one, other)| T::is_same_value(one, other))
}

fn copy_list<'a, T: Data, L: FromIterator<T>>(
    items: impl ExactSizeIterator<Item = &'a T>,
) -> Option<L> {
    let mut copies = Vec::with_capacity(items.len());
    for item in items {
        copies.push(T::copy_of_value(item)?);
    }
    Some(copies.into_iter().collect())
}

#[inline]
fn copy_array<'a, T: Data, const N: usize>(
    mut items: impl Iterator<Item = &'a T>,
) -> Option<[T; N]> {
    let copies: [_; N] = std::array::from_fn(|_| items.next().and_then(T::copy_of_value));
    copies.iter().all(Option::is_some).then(|| copies.map(|it| it.expect("each is copied")))
}

/// Containers with fixed fields.
macro_rules! products {
    ($([$($item:ident)*] $type:ty, [$($member:tt $of:ident)*], $of_tuple:expr, $schema:expr,
       |$input:ident| $read:expr;)*) => {$(
        impl<$($item: Data),*> Data for $type {
            may_have_untagged_variants!($($item)*);

            fn json_schema_of_type(types: &mut Types) -> Schema {
                $schema([$($of::json_schema_of_type(types)),*])
            }

            #[inline]
            fn copy_of_value(this: &Self) -> Option<Self> {
                Some(($($of::copy_of_value(&this.$member)?,)*)).map($of_tuple)
            }

            fn read_stored_value($input: Input<'_>) -> Read<Self> {
                $read
            }

            fn is_same_value(one: &Self, other: &Self) -> bool {
                $($of::is_same_value(&one.$member, &other.$member))&&*
            }

            fn part_of_value<'a>(this: &'a Self, step: Step<'_>, _: bool) -> Found<'a> {
                let mut parts = [$(Found::Value(&this.$member)),*].into_iter();
                let Step::Index(index) = step else { return Found::Any };
                parts.nth(index).unwrap_or(Found::Any)
            }

            #[inline]
            fn add_untagged_variants(this: &Self, variants: &mut Variants) {
                $($of::add_untagged_variants(&this.$member, variants);)*
            }

            #[inline]
            fn is_plain_in_event(this: &Self, place: Place) -> bool {
                place.nested().is_some_and(|at| $($of::is_plain_in_event(&this.$member, at))&&*)
            }
        }
    )*};
}

macro_rules! tuples {
    ($($count:literal [$($index:tt $item:ident)*];)*) => {
        products!($([$($item)*] ($($item,)*), [$($index $item)*], Self::from,
            |items| schema::tuple(Vec::from(items)), |input| {
            let mut fields = input.tuple($count)?;
            Ok(($(fields.plain(Key::Next(stringify!($index)))?,)*))
        };)*);
    };
}

tuples! {
    1 [0 A];
    2 [0 A 1 B];
    3 [0 A 1 B 2 C];
    4 [0 A 1 B 2 C 3 D];
    5 [0 A 1 B 2 C 3 D 4 E];
    6 [0 A 1 B 2 C 3 D 4 E 5 F];
}

products! {
    [T] Range<T>, [start T end T], |(start, end)| start..end,
    |[start, end]: [Schema; 2]| schema::object([("start", start), ("end", end)]), |input| {
        let mut fields = input.fields(None)?;
        Ok(fields.plain(Key::Named(&["start"]))?..fields.plain(Key::Named(&["end"]))?)
    };
}

/// Containers that are encoded as their one `T`.
macro_rules! wrappers {
    ($($type:ty, $new:expr, |$this:ident| $inner:expr;)*) => {$(
        impl<T: Data> Data for $type {
            may_have_untagged_variants!(T);

            fn json_schema_of_type(types: &mut Types) -> Schema {
                T::json_schema_of_type(types)
            }

            fn read_stored_value(input: Input<'_>) -> Read<Self> {
                T::read_stored_value(input).map($new)
            }

            #[inline]
            fn copy_of_value($this: &Self) -> Option<Self> {
                T::copy_of_value($inner).map($new)
            }

            fn is_same_value(one: &Self, other: &Self) -> bool {
                let [one, other]: [&T; 2] = [one, other].map(|$this| $inner);
                T::is_same_value(one, other)
            }

            fn part_of_value<'a>($this: &'a Self, step: Step<'_>, _: bool) -> Found<'a> {
                T::part_of_value($inner, step, false)
            }

            #[inline]
            fn add_untagged_variants($this: &Self, variants: &mut Variants) {
                T::add_untagged_variants($inner, variants);
            }

            #[inline]
            fn is_plain_in_event($this: &Self, place: Place) -> bool {
                T::is_plain_in_event($inner, place)
            }
        }
    )*};
}

wrappers! {
    Box<T>, Self::new, |this| this.as_ref();
    Reverse<T>, Self, |this| &this.0;
}

impl<T: Data> Data for Option<T> {
    may_have_untagged_variants!(T);

    fn json_schema_of_type(types: &mut Types) -> Schema {
        schema::option(T::json_schema_of_type(types))
    }

    fn read_stored_value(input: Input<'_>) -> Read<Self> {
        input.option()
    }

    // Only a flattened `None` meets names, and it has taken none.
    fn part_of_value<'a>(this: &'a Self, step: Step<'_>, _: bool) -> Found<'a> {
        this.as_ref().map_or_else(|| step.in_unit(), |it| T::part_of_value(it, step, false))
    }

    #[inline]
    fn copy_of_value(this: &Self) -> Option<Self> {
        this.as_ref().map_or(Some(None), |it| T::copy_of_value(it).map(Some))
    }

    fn is_same_value(one: &Self, other: &Self) -> bool {
        match (one, other) {
            (Some(one), Some(other)) => T::is_same_value(one, other),
            _ => one.is_none() && other.is_none(),
        }
    }

    #[inline]
    fn add_untagged_variants(this: &Self, variants: &mut Variants) {
        this.iter().for_each(|it| T::add_untagged_variants(it, variants));
    }

    #[inline]
    fn is_plain_in_event(this: &Self, place: Place) -> bool {
        !place.is_optional && this.iter().all(|it| T::is_plain_in_event(it, place.optional()))
    }
}

impl<T: Data, E: Data> Data for Result<T, E> {
    const IS_ERR: Option<fn(&Self) -> bool> = Some(Self::is_err);

    may_have_untagged_variants!(T E);

    fn part_of_value<'a>(this: &'a Self, step: Step<'_>, _: bool) -> Found<'a> {
        match (this, step) {
            (Ok(it), Step::Name("Ok")) => Found::Value(it),
            (Err(it), Step::Name("Err")) => Found::Value(it),
            _ => step.in_unit(),
        }
    }

    fn json_schema_of_type(types: &mut Types) -> Schema {
        schema::result(T::json_schema_of_type(types), E::json_schema_of_type(types))
    }

    fn read_stored_value(input: Input<'_>) -> Read<Self> {
        let variants = [
            Variant { names: &["Ok"], read: |it| T::read_stored_value(it).map(Ok) },
            Variant { names: &["Err"], read: |it| E::read_stored_value(it).map(Err) },
        ];
        input.variant(Tagging::External, &variants)
    }

    #[inline]
    fn copy_of_value(this: &Self) -> Option<Self> {
        match this {
            Ok(it) => T::copy_of_value(it).map(Ok),
            Err(it) => E::copy_of_value(it).map(Err),
        }
    }

    fn is_same_value(one: &Self, other: &Self) -> bool {
        match (one, other) {
            (Ok(one), Ok(other)) => T::is_same_value(one, other),
            (Err(one), Err(other)) => E::is_same_value(one, other),
            _ => false,
        }
    }

    #[inline]
    fn add_untagged_variants(this: &Self, variants: &mut Variants) {
        match this {
            Ok(it) => T::add_untagged_variants(it, variants),
            Err(it) => E::add_untagged_variants(it, variants),
        }
    }

    fn is_plain_in_event(this: &Self, place: Place) -> bool {
        place.nested().is_some_and(|place| match this {
            Ok(it) => T::is_plain_in_event(it, place),
            Err(it) => E::is_plain_in_event(it, place),
        })
    }
}

impl<K: Data + Ord, V: Data> Data for BTreeMap<K, V> {
    may_have_untagged_variants!(K V);

    fn json_schema_of_type(types: &mut Types) -> Schema {
        schema::map(V::json_schema_of_type(types))
    }

    fn read_stored_value(input: Input<'_>) -> Read<Self> {
        input.map::<K, V, _>()
    }

    fn part_of_value<'a>(this: &'a Self, step: Step<'_>, _: bool) -> Found<'a> {
        step.key::<K>().and_then(|key| this.get(&key)).map_or(Found::Any, |it| Found::Value(it))
    }

    #[inline]
    fn copy_of_value(this: &Self) -> Option<Self> {
        this.iter().map(|(key, it)| K::copy_of_value(key).zip(V::copy_of_value(it))).collect()
    }

    fn is_same_value(one: &Self, other: &Self) -> bool {
        let is_same = |(one, other): ((&K, &V), (&K, &V))| {
            K::is_same_value(one.0, other.0) && V::is_same_value(one.1, other.1)
        };
        one.len() == other.len() && one.iter().zip(other).all(is_same)
    }

    #[inline]
    fn add_untagged_variants(this: &Self, variants: &mut Variants) {
        if K::may_have_untagged_variants(LEVELS_MAX) || V::may_have_untagged_variants(LEVELS_MAX) {
            for (key, value) in this {
                K::add_untagged_variants(key, variants);
                V::add_untagged_variants(value, variants);
            }
        }
    }

    fn is_plain_in_event(this: &Self, place: Place) -> bool {
        // In JSON each key is a string, of which serde's buffer makes no number.
        let key = TypeId::of::<K>();
        let numbers = [TypeId::of::<u32>(), TypeId::of::<u64>(), TypeId::of::<i64>()];
        (key == TypeId::of::<String>() || (numbers.contains(&key) && !place.is_buffered))
            && place.nested().is_some_and(|at| this.values().all(|it| V::is_plain_in_event(it, at)))
    }
}
