//! Entity tags: the second number in `tags=1,2` names a publication. Other channels can refer to
//! that publication's session id with `session-id=tag:2`.

use wire::position::SessionId;

use super::Conductor;
use super::publications::PublicationRecord;
use crate::channel::{CommonParameters, PublicationParameters, SessionChoice};
use crate::refusal::Refusal;

/// Stands for "no tag" in the metadata of a log and in Aeron's clients.
pub(super) const NO_TAG: i64 = -1;

impl Conductor {
    /// The session id given in a channel, as a number or by the tag of a publication.
    pub(super) fn session_choice(
        &self,
        common: &CommonParameters,
    ) -> Result<Option<SessionId>, Refusal> {
        match common.session {
            None => Ok(None),
            Some(SessionChoice::Id(id)) => Ok(Some(SessionId(id))),
            Some(SessionChoice::Tag(tag)) => {
                let record = self.tagged_publication(tag).ok_or_else(|| {
                    Refusal::channel(format!("session-id=tag:{tag}: no publication has this tag"))
                })?;
                Ok(Some(record.shape.session))
            }
        }
    }

    /// Checks that a new publication may have this entity tag. The tag of a closed publication is
    /// free again, even while that publication lingers.
    pub(super) fn check_entity_tag(&self, tag: Option<i64>) -> Result<(), Refusal> {
        let Some(tag) = tag else { return Ok(()) };
        if tag == NO_TAG {
            return Err(Refusal::channel("entity tag -1 is reserved: choose another number"));
        }
        match self.tagged_publication(tag).filter(|record| record.is_active()) {
            None => Ok(()),
            Some(record) => Err(Refusal::channel(format!(
                "entity tag {tag} is already in use by {}",
                record.settings.channel
            ))),
        }
    }

    /// Term length and MTU of a new publication. If its channel gives the session by the tag of
    /// another publication, both values must be those of the tagged publication. A receiver can
    /// then merge both streams into one image.
    pub(super) fn term_length_and_mtu(
        &self,
        common: &CommonParameters,
        given: &PublicationParameters,
        is_ipc: bool,
    ) -> Result<(i32, i32), Refusal> {
        if let Some(SessionChoice::Tag(tag)) = common.session
            && let Some(record) = self.tagged_publication(tag)
            && record.is_ipc() == is_ipc
        {
            let check_equal = |key: &str, given: Option<i32>, expected: i32| match given {
                Some(length) if length != expected => Err(Refusal::channel(format!(
                    "{key}={length} does not match session-id tag {tag}: expected {expected}, as \
                     in {}",
                    record.settings.channel
                ))),
                _ => Ok(expected),
            };
            let term_length =
                check_equal("term-length", given.term_length, record.shape.term_length)?;
            return Ok((term_length, check_equal("mtu", given.mtu, record.shape.mtu)?));
        }
        let config = &self.config.terms;
        let (term_length, mtu) = if is_ipc {
            (config.ipc_term_length, config.ipc_mtu)
        } else {
            (config.term_length, config.mtu)
        };
        Ok((given.term_length.unwrap_or(term_length), given.mtu.unwrap_or(mtu)))
    }

    /// The active publication with this tag, or else a closed one.
    fn tagged_publication(&self, tag: i64) -> Option<&PublicationRecord> {
        let has_tag = |record: &&PublicationRecord| record.settings.entity_tag == Some(tag);
        self.publications.values().filter(has_tag).max_by_key(|record| record.is_active())
    }
}
