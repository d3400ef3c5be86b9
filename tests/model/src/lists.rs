//! The member lists that the log wants, one after another.
//!
//! The model allows more than the product does. Each member learns the next list at any time, even
//! before the last change is complete, and proposes it in any election. A new member need not have
//! caught up. So safety rests on the rules of memberships alone.

use std::str::FromStr;

use consensus::{KnownMemberships, MemberId, Membership};

use crate::world::MEMBERS_MAX;

/// The present list, and then the later ones. Each is a set of bits; unused ones are 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lists([u8; 4]);

fn ids(bits: u8) -> Vec<MemberId> {
    (0..8).filter(|id| bits >> id & 1 == 1).map(MemberId).collect()
}

impl Lists {
    /// The members of the present list; `None` if the members do not change.
    #[must_use]
    pub fn wanted(self) -> Option<Vec<MemberId>> {
        (self.0[0] != 0).then(|| ids(self.0[0]))
    }

    /// The lists from the next one on; `None` at the last one.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        let [_, second, third, fourth] = self.0;
        (second != 0).then_some(Self([second, third, fourth, 0]))
    }

    /// Each list as its ids.
    pub fn all(self) -> impl Iterator<Item = Vec<MemberId>> {
        self.0.into_iter().filter(|&bits| bits != 0).map(ids)
    }

    /// What a member has stored at its first start: nothing, unless it is in the first list.
    #[must_use]
    pub fn first_memberships(self, member: usize) -> Option<KnownMemberships> {
        let first = self.wanted()?;
        let settled = first.contains(&MemberId(member as i32)).then(|| Membership::first(&first));
        Some(KnownMemberships { settled, proposed: Vec::new() })
    }
}

impl FromStr for Lists {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let add = |bits: u8, id: char| Some(bits | 1 << id.to_digit(MEMBERS_MAX as u32)?);
        let list = |list: &str| list.chars().try_fold(0, add).filter(|&bits| bits != 0);
        let mut lists: Vec<u8> =
            text.split(',').map(list).collect::<Option<_>>().unwrap_or_default();
        if !(2..=4).contains(&lists.len()) {
            return Err("expected two to four lists of member ids, such as 012,01".into());
        }
        lists.resize(4, 0);
        Ok(Self(lists.try_into().unwrap_or_default()))
    }
}
