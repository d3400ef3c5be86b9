//! Who is at the other end of an encrypted stream, and who may be (docs/operating/security.md).

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use wire::uri::{ChannelUri, key};

use crate::config::{InvalidValue, Setting};

/// Maximum length of the name of a key.
pub const NAME_LENGTH_MAX: usize = 64;
/// Stands between the address and the identity in the source identity of an image.
const SOURCE_SEPARATOR: &str = " key=";

/// What the holder of a key may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Role {
    /// Votes, replicates, and uses the archives of the other members.
    Member,
    /// Sends messages and queries in its own sessions.
    Client,
    /// Reads the log and the snapshots.
    Backup,
    /// Controls the cluster and its archives.
    Operator,
    /// A client that names the callers on whose behalf it asks.
    Gateway,
}

impl Role {
    /// In the order of their codes in certificates.
    pub const ALL: &[Self] =
        &[Self::Member, Self::Client, Self::Backup, Self::Operator, Self::Gateway];

    /// The word for this role in commands, files and channels.
    #[must_use]
    pub const fn word(self) -> &'static str {
        ["member", "client", "backup", "operator", "gateway"][self as usize]
    }
}

impl FromStr for Role {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let role = Self::ALL.iter().find(|role| role.word().eq_ignore_ascii_case(text));
        let rule = "expected member, client, gateway, backup or operator";
        role.copied().ok_or_else(|| InvalidValue(rule.to_string()))
    }
}

/// The role and the name of a key, written as `client:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    role: Role,
    text: Arc<str>,
}

impl Identity {
    /// The key of member 2 is called `member-2`, and no other key has such a name.
    ///
    /// # Errors
    /// The rule that the name breaks.
    pub fn new(role: Role, name: &str) -> Result<Self, InvalidValue> {
        let is_valid = name.len() <= NAME_LENGTH_MAX
            && name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_.@".contains(it));
        if !is_valid {
            return Err(InvalidValue(format!(
                "name {name:?}: expected 1 to {NAME_LENGTH_MAX} ASCII letters, digits or -_.@, \
                 beginning with a letter or digit"
            )));
        }
        if member_id_in(name).is_some() != (role == Role::Member) {
            let rule = "members, and only they, have names like member-0";
            return Err(InvalidValue(format!("name {name}: {rule}")));
        }
        Ok(Self { role, text: format!("{}:{name}", role.word()).into() })
    }

    /// What the holder may do.
    #[must_use]
    pub const fn role(&self) -> Role {
        self.role
    }

    /// What services see: the name, or `gateway:NAME`, which no other key can have. A key that is
    /// called `trusted` keeps its role in front too, or it would pass for a holder of the secret.
    #[must_use]
    pub fn principal(&self) -> &str {
        let is_reserved = self.name().as_bytes() == crate::secret::TRUSTED_PRINCIPAL;
        if self.role == Role::Gateway || is_reserved { &self.text } else { self.name() }
    }

    /// The name without the role.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.text[self.role.word().len() + 1..]
    }

    /// `None` unless this is the key of a member.
    #[must_use]
    pub fn member_id(&self) -> Option<i32> {
        member_id_in(self.name())
    }

    /// The identity in the source identity of an image, if its sender has a key.
    #[must_use]
    pub fn of_source(source_identity: &str) -> Option<Self> {
        source_identity.split_once(SOURCE_SEPARATOR)?.1.parse().ok()
    }
}

fn member_id_in(name: &str) -> Option<i32> {
    name.strip_prefix("member-")?.parse().ok().filter(|id| *id >= 0)
}

impl FromStr for Identity {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let (role, name) =
            text.split_once(':').ok_or_else(|| InvalidValue("expected ROLE:NAME".to_string()))?;
        Self::new(role.parse()?, name)
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

/// The source identity of an image.
#[must_use]
pub fn source_identity(address: impl fmt::Display, sender: Option<&Identity>) -> String {
    sender.map_or_else(|| address.to_string(), |it| format!("{address}{SOURCE_SEPARATOR}{it}"))
}

/// Restricts a channel that a requester has named to that requester. Otherwise it could have a
/// member write into the log, or into the streams of others. Returns false if a requester of this
/// role must not name such a channel.
#[must_use]
pub fn confine(channel: &mut ChannelUri, requester: Option<&Identity>) -> bool {
    channel.remove(key::PEER);
    let Some(requester) = requester else { return true };
    channel.set(key::PEER, requester);
    requester.role == Role::Member || channel.is_udp() && !channel.has(key::TAGS)
}

/// Whether [`confine`] has restricted this channel to `requester`.
#[must_use]
pub fn is_confined_to(channel: &str, requester: Option<&Identity>) -> bool {
    let parameters = channel.split_once('?').map_or("", |(_, parameters)| parameters);
    let peer = parameters.rsplit('|').find_map(|it| it.strip_prefix("peer="));
    peer == requester.map(|it| &*it.text)
}

/// Which keys may be at the other end of a stream: `any`, or roles and identities joined by commas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audience(Arc<(Vec<Role>, Vec<Identity>)>);

impl Audience {
    /// A peer without a key has no role. If the driver accepts it at all, it is excluded only from
    /// streams that are for certain identities alone.
    #[must_use]
    pub fn includes(&self, peer: Option<&Identity>) -> bool {
        let (roles, identities) = &*self.0;
        peer.map_or(!roles.is_empty(), |it| roles.contains(&it.role) || identities.contains(it))
    }

    /// This audience and one more identity.
    #[must_use]
    pub fn with(mut self, identity: Option<&Identity>) -> Self {
        Arc::make_mut(&mut self.0).1.extend(identity.cloned());
        self
    }
}

/// The members.
impl Default for Audience {
    fn default() -> Self {
        Self(Arc::new((vec![Role::Member], Vec::new())))
    }
}

impl Setting for Audience {
    fn parse(text: &str) -> Result<Self, String> {
        let (mut roles, mut identities) = (Vec::new(), Vec::new());
        for word in text.split(',').map(str::trim) {
            match word {
                "any" => roles.extend(Role::ALL),
                _ if word.contains(':') => identities.push(word.parse()?),
                _ => roles.push(word.parse().map_err(|rule| format!("{rule}, any or ROLE:NAME"))?),
            }
        }
        Ok(Self(Arc::new((roles, identities))))
    }

    fn show(&self) -> String {
        let (roles, identities) = &*self.0;
        let words = roles.iter().map(|it| it.word()).chain(identities.iter().map(|it| &*it.text));
        words.collect::<Vec<_>>().join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(text: &str) -> Identity {
        text.parse().unwrap()
    }

    #[test]
    fn names_cannot_change_a_channel_or_a_path_or_pose_as_a_member() {
        for name in ["", "a|b", "a,any", "a b", "../a", "-a", "member-1", &"a".repeat(65)] {
            assert!(Identity::new(Role::Client, name).is_err(), "{name}");
        }
        assert!(Identity::new(Role::Member, "alice").is_err());
        assert_eq!(key("member:member-12").member_id(), Some(12));
        assert_eq!(key("client:trusted").principal(), "client:trusted");
    }

    #[test]
    fn an_audience_of_identities_excludes_peers_without_keys() {
        let peers = [Some(key("client:a")), Some(key("client:b")), Some(key("backup:a")), None];
        let included =
            |text| peers.each_ref().map(|it| Audience::parse(text).unwrap().includes(it.as_ref()));
        assert_eq!(included("client:a"), [true, false, false, false]);
        assert_eq!(included("backup, client:b"), [false, true, true, true]);
        assert_eq!(included("any"), [true; 4]);
    }

    #[test]
    fn a_requester_cannot_choose_the_owner_of_its_channel() {
        let (alice, bob) = (key("client:alice"), key("client:bob"));
        for requester in [None, Some(&bob)] {
            let text = "aeron:udp?peer=client:alice|peer=client:alice|alias=?peer=client:alice";
            let mut channel = ChannelUri::parse(text).unwrap();
            assert!(confine(&mut channel, requester));
            assert!(is_confined_to(&channel.to_string(), requester));
            assert!(!is_confined_to(&channel.to_string(), Some(&alice)));
        }
        for text in ["aeron:ipc", "aeron:udp?tags=7"] {
            assert!(!confine(&mut ChannelUri::parse(text).unwrap(), Some(&bob)));
        }
    }
}
