//! Refuses messages that have no request number, for services that execute each request only once.

use wire::counters::table::service::UNNUMBERED_MESSAGES;
use wire::numbered::{Marked, NOT_NUMBERED, OpenEpoch, RequestHeader};

use super::{Admission, Deduplication};
use crate::interface::cluster::Cluster;
use crate::interface::cluster::library::add_to_counter;

impl Deduplication {
    /// Like [`Deduplication::admit`], for a service that accepts only numbered messages. Any other
    /// message gets an [`Admission::Reply`] with the text [`NOT_NUMBERED`], and increments the
    /// counter "Service unnumbered message count". The method changes the deduplication's state
    /// exactly as [`Deduplication::admit_in`] does.
    pub fn admit_numbered<'s, 'm>(
        &'s mut self,
        cluster: &mut Cluster<'_>,
        message: &'m [u8],
    ) -> Admission<'s, 'm> {
        self.forgotten = None;
        if let Some((request, payload)) = Marked::<RequestHeader>::decode(message) {
            return self.admit_marked(request, payload, cluster.format);
        }
        // The first version of the request header has no mark.
        let is_first_version =
            !self.is_marked_only && RequestHeader::decode_unmarked(message).is_some();
        if is_first_version || OpenEpoch::decode(message).is_some() {
            return self.admit_in(cluster, message);
        }
        add_to_counter(cluster, UNNUMBERED_MESSAGES, 1);
        Admission::Reply(NOT_NUMBERED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::deduplication::DeduplicationLimits;
    use crate::tools::test_handle::TestHandle;

    #[test]
    fn only_messages_without_numbers_are_refused_and_counted() {
        let (mut handle, refusal) = (TestHandle::default(), Admission::Reply(NOT_NUMBERED));
        let header = RequestHeader { client: 7, number: 1, acknowledged: 0 };
        let mut state = Deduplication::default();
        assert_eq!(state.admit_numbered(&mut handle.cluster_at(0), b"hello"), refusal);
        assert_eq!(state.records().count(), 0);
        let (open, marked) = (OpenEpoch { client: 7, current: 0 }, Marked { epoch: 1, header });
        for message in [&open.encode()[..], &marked.encode(), &header.encode()] {
            let expected = format!("{:?}", state.clone().admit(message));
            assert_eq!(
                format!("{:?}", state.admit_numbered(&mut handle.cluster_at(0), message)),
                expected
            );
        }
        let mut marked_only = Deduplication::marked_only(DeduplicationLimits::default());
        assert_eq!(
            marked_only.admit_numbered(&mut handle.cluster_at(0), &header.encode()),
            refusal
        );
        let counters: Vec<_> = handle.gauges.iter().collect();
        assert_eq!(counters, [(943, "Service unnumbered message count", 2)]);
    }
}
