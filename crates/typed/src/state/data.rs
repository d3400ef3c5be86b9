//! [`Data`]: the types that are the same on all members.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::{net, num};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A serde type that has nothing in it whose order depends on chance. Derive it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` may differ between the members of a cluster",
    label = "not `Data`",
    note = "for a HashMap, HashSet or BinaryHeap, use Table, BTreeMap or BTreeSet",
    note = "for a type of your own, add #[derive(Serialize, Deserialize, Data)]",
    note = "for a type of another crate, put it into one of your own with #[data(trusted)]"
)]
pub trait Data: Serialize + DeserializeOwned + Send + 'static {
    #[doc(hidden)]
    fn check_fields() {}
}

macro_rules! data {
    ($($type:ty),*) => { $(#[diagnostic::do_not_recommend] impl Data for $type {})* };
}

macro_rules! containers {
    ($([$($item:ident)*] $type:ty),*) => {
        $(impl<$($item: Data),*> Data for $type {})*
    };
}

data!((), bool, char, String, Box<str>, f32, f64, std::time::Duration, serde_bytes::ByteBuf);
data!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);
data!(num::NonZeroU8, num::NonZeroU16, num::NonZeroU32, num::NonZeroU64, num::NonZeroUsize);
data!(net::IpAddr, net::Ipv4Addr, net::Ipv6Addr, net::SocketAddr);
containers!([T] Option<T>, [T] Box<T>, [T] Box<[T]>, [T] Vec<T>, [T] VecDeque<T>);
containers!([T E] Result<T, E>, [T] std::cmp::Reverse<T>, [T] std::ops::Range<T>);
containers!([A] (A,), [A B] (A, B), [A B C] (A, B, C), [A B C D] (A, B, C, D));
containers!([A B C D E] (A, B, C, D, E), [A B C D E F] (A, B, C, D, E, F));

impl<K: Data + Ord> Data for BTreeSet<K> {}
impl<K: Data + Ord, V: Data> Data for BTreeMap<K, V> {}
impl<T: Data, const N: usize> Data for [T; N] where Self: Serialize + DeserializeOwned {}
