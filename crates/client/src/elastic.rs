//! Publishing on an elastic log, whose publishers reserve its pages: see [`memory::log::elastic`].

use std::borrow::Cow;

use memory::log::LogBuffer;
use runtime::elastic::ElasticPages;
use wire::control::ClientId;
use wire::frame::DATA_HEADER_LENGTH;
use wire::position::Position;
use wire::uri::{ChannelUri, key};

use crate::error::OfferError;

/// A frame is at most this much longer than its payload: by its header and its alignment.
const FRAME_OVERHEAD: usize = 2 * DATA_HEADER_LENGTH;

/// The channel to send to the driver. If it asks for an elastic log, it also says that this client
/// reserves the pages. The id keeps another library from promising that with a copy of the channel.
pub(crate) fn channel_for_driver(channel: &str, client_id: ClientId) -> Cow<'_, str> {
    match ChannelUri::parse(channel) {
        Ok(uri) if uri.has(key::ELASTIC) => {
            uri.with(key::RESERVED_BY, client_id.0).to_string().into()
        }
        _ => channel.into(),
    }
}

/// The most that a message of `length` bytes adds to a log; 0 if the log refuses it.
#[inline]
pub(crate) fn message_extent(log: &LogBuffer, length: usize) -> usize {
    let payload_max = log.payload_length_max().unsigned_abs().max(1) as usize;
    if length <= payload_max {
        return length + FRAME_OVERHEAD;
    }
    let is_accepted = length <= log.message_length_max().unsigned_abs() as usize;
    if is_accepted { length + length.div_ceil(payload_max) * FRAME_OVERHEAD } else { 0 }
}

/// Like [`message_extent`] for a message in parts.
#[inline]
pub(crate) fn parts_extent(log: &LogBuffer, parts: &[&[u8]]) -> usize {
    message_extent(log, parts.iter().fold(0, |sum, part| sum.saturating_add(part.len())))
}

/// Like [`message_extent`] for a batch whose messages each get a prefix of `prefix` bytes.
pub(crate) fn batch_extent<M: AsRef<[u8]>>(log: &LogBuffer, prefix: usize, batch: &[M]) -> usize {
    let batch_max = log.message_length_max().unsigned_abs() as usize;
    let mut extents = batch.iter().map(|it| message_extent(log, prefix + it.as_ref().len()));
    let first = extents.next().unwrap_or(0);
    let sum = extents.try_fold(first, |sum, it| Some(sum + it).filter(|sum| *sum < batch_max));
    if first == 0 { 0 } else { sum.unwrap_or(batch_max).max(first) }
}

/// The pages for one append. It must be kept until the append has claimed its space.
pub(crate) struct Room<'a> {
    pages: &'a ElasticPages,
    extent: i64,
}

impl<'a> Room<'a> {
    /// Reserves pages for an append of at most `extent` bytes.
    pub(crate) fn reserve(
        pages: &'a ElasticPages,
        log: &LogBuffer,
        limit: Position,
        extent: usize,
    ) -> Result<Self, OfferError> {
        let extent = i64::try_from(extent).unwrap_or(i64::MAX).min(log.term_length().into());
        let appending = pages.begin_append(extent);
        let room = Self { pages, extent };
        let position = log.producer_position();
        // Readers load the length of the frame after the last one.
        let end = position.0.saturating_add(appending + DATA_HEADER_LENGTH as i64);
        // At the limit the append stores nothing, and knows the better error.
        if position >= limit || pages.make_room(position.0..end) {
            Ok(room)
        } else {
            Err(OfferError::BackPressured)
        }
    }
}

impl Drop for Room<'_> {
    #[inline]
    fn drop(&mut self) {
        self.pages.state.end_append(self.extent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_elastic_channel_names_the_client_that_reserves() {
        let sent = |channel| channel_for_driver(channel, ClientId(7));
        assert_eq!(sent("aeron:ipc?alias=a"), "aeron:ipc?alias=a");
        assert_eq!(sent("aeron:ipc?elastic=true"), "aeron:ipc?elastic=true|reserved-by=7");
        let copied = "aeron:ipc?elastic=true|reserved-by=3";
        assert_eq!(sent(copied), "aeron:ipc?elastic=true|reserved-by=7");
    }
}
