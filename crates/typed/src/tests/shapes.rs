//! Random values in which the shapes of serde are nested in each other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr, SocketAddrV6};
use std::ops::Range;
use std::time::Duration;

use runtime::random::Rng;

use super::data;

type Child = Box<Tree>;

data! {
    pub(super) enum Tree {
        Empty,
        Numbers(u8, i64, f32, f64),
        Wide(u128, i128),
        Text(String, char),
        Addresses(IpAddr, SocketAddr),
        Span(Duration),
        Id(#[data(trusted)] uuid::Uuid),
        Time(#[data(trusted)] time::OffsetDateTime),
        Price(#[data(trusted)] Option<rust_decimal::Decimal>),
        Lists(Vec<Self>, VecDeque<u8>, BTreeSet<IpAddr>),
        Map(BTreeMap<String, Self>),
        Others(Result<Child, [Reverse<u128>; 2]>, Range<i8>, (Option<Child>,)),
        Wrapped(Transparent),
        Internal(Internal),
        Adjacent(Adjacent),
        Untagged(Untagged),
        Mixed(Mixed),
        Flat(Flat),
        Sparse(Sparse),
        Odd(Odd),
    }

    #[serde(transparent)]
    pub(super) struct Transparent {
        inner: Child,
    }

    #[serde(rename_all = "camelCase")]
    pub(super) struct Part {
        part_value: Child,
    }

    #[serde(tag = "kind", rename_all = "kebab-case", rename_all_fields = "SCREAMING-KEBAB-CASE")]
    pub(super) enum Internal {
        NoFields,
        SomeFields { first_one: Child, r#type: IpAddr },
        #[serde(rename = "part")]
        Struct(Part),
        Map(BTreeMap<String, u128>),
        Enum(Choice),
    }

    #[serde(tag = "t", content = "c", rename_all = "UPPERCASE")]
    pub(super) enum Adjacent {
        Unit,
        Newtype(Option<Child>),
        Tuple(Child, u128),
        #[serde(rename_all = "PascalCase")]
        Named { the_child: Child },
    }

    #[serde(untagged)]
    pub(super) enum Untagged {
        Payment { amount: u128 },
        Refund { amount: u128, of: Option<Child> },
        Pair(IpAddr, Child),
        Number(u64),
        Nothing,
    }

    #[serde(rename_all = "snake_case")]
    pub(super) enum Mixed {
        WellKnown(u128),
        #[serde(untagged)]
        Other(Part),
    }

    pub(super) enum Choice {
        Off,
        One(u128),
        Two { from: IpAddr, port: u16 },
    }

    pub(super) struct Flat {
        before: u128,
        #[serde(flatten)]
        part: Option<Part>,
        #[serde(flatten)]
        choice: Choice,
        #[serde(flatten)]
        adjacent: Adjacent,
        #[serde(flatten)]
        rest: BTreeMap<String, Tree>,
        after: IpAddr,
    }

    #[serde(tag = "type")]
    pub(super) struct Sparse {
        #[serde(skip_serializing_if = "Vec::is_empty")]
        list: Vec<Tree>,
        #[serde(skip_serializing_if = "Option::is_none", rename(serialize = "written"))]
        option: Option<u128>,
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    }

    /// Some values of each variant do not survive.
    pub(super) enum Odd {
        Options(Option<Option<bool>>),
        Unit(Option<()>),
        Discount(Discount),
        Small {
            #[serde(default, skip_serializing_if = "is_small")]
            count: u8,
        },
        Rounded(#[serde(serialize_with = "rounded")] f64),
        Scoped(SocketAddr),
        Shadowed(Shadowed),
    }

    #[derive(Eq, PartialOrd, Ord)]
    #[serde(untagged)]
    pub(super) enum Discount {
        Cents(u8),
        Percent(u8),
    }

    pub(super) struct Shadowed {
        #[serde(default, skip_serializing_if = "is_small")]
        count: u8,
        #[serde(flatten)]
        rest: BTreeMap<String, u8>,
    }
}

const fn is_small(count: &u8) -> bool {
    *count < 2
}

fn rounded<S: serde::Serializer>(number: &f64, target: S) -> Result<S::Ok, S::Error> {
    target.serialize_f64(number.round())
}

pub(super) struct Dice {
    pub(super) rng: Rng,
    pub(super) has_odd_values: bool,
}

impl Dice {
    pub(super) fn tree(&mut self, levels: u32) -> Tree {
        if levels == 0 {
            return self.leaf();
        }
        let (child, count) = (Box::new(self.tree(levels - 1)), self.rng.below(3));
        match self.rng.below(11) {
            0 => {
                let list = (0..count).map(|_| self.tree(levels - 1)).collect();
                Tree::Lists(list, (0..count as u8).collect(), [self.address()].into())
            }
            1 => Tree::Map([(self.text(), *child)].into()),
            2 if count == 0 => Tree::Others(Ok(child), -1..1, (None,)),
            2 => Tree::Others(Err([Reverse(self.wide()); 2]), 0..0, (Some(child),)),
            3 => Tree::Wrapped(Transparent { inner: child }),
            4 => Tree::Internal(self.internal(child)),
            5 => Tree::Adjacent(self.adjacent(child)),
            6 => Tree::Untagged(self.untagged(child)),
            7 if count == 0 => Tree::Mixed(Mixed::WellKnown(self.wide())),
            7 => Tree::Mixed(Mixed::Other(Part { part_value: child })),
            8 => Tree::Flat(self.flat(child)),
            9 => Tree::Sparse(Sparse {
                list: vec![*child; count as usize],
                option: self.rng.chance(0.5).then(|| self.wide()),
                bytes: self.text().into(),
            }),
            _ => *child,
        }
    }

    fn leaf(&mut self) -> Tree {
        let number = self.rng.next_i64() >> self.rng.below(64);
        match self.rng.below(if self.has_odd_values { 16 } else { 9 }) {
            0 => Tree::Empty,
            1 => Tree::Numbers(number as u8, number, number as f32 / 7.0, self.rng.next_f64()),
            2 => Tree::Wide(self.wide(), self.wide().cast_signed()),
            3 => Tree::Text(self.text(), '\u{e9}'),
            4 => Tree::Addresses(self.address(), (self.address(), number as u16).into()),
            5 => Tree::Span(Duration::from_nanos(number.unsigned_abs())),
            6 => Tree::Id(uuid::Uuid::from_u128(self.wide())),
            7 => {
                Tree::Time(time::OffsetDateTime::from_unix_timestamp_nanos(number.into()).unwrap())
            }
            8 => Tree::Price(Some(rust_decimal::Decimal::new(number, self.rng.below(9) as u32))),
            _ => Tree::Odd(self.odd()),
        }
    }

    fn odd(&mut self) -> Odd {
        let pick = self.rng.below(3) as u8;
        match self.rng.below(7) {
            0 => Odd::Options([None, Some(None), Some(Some(true))][usize::from(pick)]),
            1 => Odd::Unit((pick > 0).then_some(())),
            2 => Odd::Discount(if pick > 0 { Discount::Cents(50) } else { Discount::Percent(50) }),
            3 => Odd::Small { count: pick },
            4 => Odd::Rounded(f64::from(pick) / 2.0),
            5 => Odd::Scoped(SocketAddrV6::new(1.into(), 80, 0, pick.into()).into()),
            _ => Odd::Shadowed(Shadowed { count: pick, rest: [("count".into(), 9)].into() }),
        }
    }

    fn internal(&mut self, child: Child) -> Internal {
        match self.rng.below(5) {
            0 => Internal::NoFields,
            1 => Internal::SomeFields { first_one: child, r#type: self.address() },
            2 => Internal::Struct(Part { part_value: child }),
            3 => Internal::Map([(self.text(), self.wide()), ("kind".into(), 1)].into()),
            _ => Internal::Enum(self.choice()),
        }
    }

    fn adjacent(&mut self, child: Child) -> Adjacent {
        match self.rng.below(4) {
            0 => Adjacent::Unit,
            1 => Adjacent::Newtype(self.rng.chance(0.5).then_some(child)),
            2 => Adjacent::Tuple(child, self.wide()),
            _ => Adjacent::Named { the_child: child },
        }
    }

    fn untagged(&mut self, child: Child) -> Untagged {
        match self.rng.below(5) {
            0 => Untagged::Payment { amount: self.wide() },
            1 => {
                Untagged::Refund { amount: self.wide(), of: self.rng.chance(0.5).then_some(child) }
            }
            2 => Untagged::Pair(self.address(), child),
            3 => Untagged::Number(self.rng.next_u64()),
            _ => Untagged::Nothing,
        }
    }

    fn choice(&mut self) -> Choice {
        match self.rng.below(3) {
            0 => Choice::Off,
            1 => Choice::One(self.wide()),
            _ => Choice::Two { from: self.address(), port: 80 },
        }
    }

    fn flat(&mut self, child: Child) -> Flat {
        let key = ["before", "after", "other"][self.rng.below(3) as usize];
        let leaf = Box::new(self.leaf());
        Flat {
            before: self.wide(),
            part: self.rng.chance(0.5).then_some(Part { part_value: child }),
            choice: self.choice(),
            adjacent: self.adjacent(leaf),
            rest: self.rng.chance(0.7).then(|| (key.into(), self.leaf())).into_iter().collect(),
            after: self.address(),
        }
    }

    fn wide(&mut self) -> u128 {
        let number = u128::from(self.rng.next_u64()) << 64 | u128::from(self.rng.next_u64());
        number >> (self.rng.below(4) * 40)
    }

    fn address(&mut self) -> IpAddr {
        match self.rng.chance(0.5) {
            true => (self.wide() as u32).to_be_bytes().into(),
            false => self.wide().to_be_bytes().into(),
        }
    }

    fn text(&mut self) -> String {
        "a\"\u{e5}".repeat(self.rng.below(12) as usize)
    }
}
