//! Tells a client that the answer to its numbered message is too long to be sent.
//!
//! The limit depends on the client's channel, which only the leader knows. So the answer stays in
//! the service's state as it is, and is replaced each time that it is sent.

use wire::counters::table::service::TOO_LONG_ANSWERS;
use wire::numbered::{AnswerHeader, AnswerStatus, MARKED_HEADER_LENGTH, Marked};

use super::Cluster;
use super::library::add_to_counter;
use crate::interface::service::ClusterSessionId;

impl Cluster<'_> {
    /// Called if a message of `length` bytes exceeds the limit `longest`. Does nothing unless it is
    /// the answer to a numbered message.
    #[cold]
    pub(super) fn replace_long_answer(
        &mut self,
        session: ClusterSessionId,
        parts: &[&[u8]],
        (length, longest): (usize, usize),
    ) {
        let answer = parts.first().and_then(|part| Marked::<AnswerHeader>::decode(part));
        let Some((mut marked, _)) = answer else { return };
        if marked.header.status != AnswerStatus::Executed {
            return;
        }
        marked.header.status = AnswerStatus::TooLong;
        let lengths = [length, longest].map(|it| it.saturating_sub(MARKED_HEADER_LENGTH) as u64);
        let lengths = lengths.map(u64::to_le_bytes);
        // If this fails too, the client repeats its message.
        let _ = self.egress.send(session, &[&marked.encode(), lengths.as_flattened()]);
        add_to_counter(self, TOO_LONG_ANSWERS, 1);
    }
}

#[cfg(test)]
mod tests {
    use cluster_client::numbered::{Answer, Numbered};
    use runtime::Nanos;

    use super::*;
    use crate::interface::cluster::SendError;
    use crate::state::deduplication::{Admission, Deduplication};
    use crate::tools::test_handle::TestHandle;

    const SESSION: ClusterSessionId = ClusterSessionId(1);

    /// Sends the messages that are due to an echo service. Returns the numbers that get an answer.
    fn round_trip(
        client: &mut Numbered,
        (service, handle): &mut (Deduplication, TestHandle),
        seconds: i64,
    ) -> Vec<i64> {
        client.poll_send(Nanos::from_secs(seconds), |message| {
            let answer = match service.admit(message) {
                Admission::Execute { header, payload } => service.answer(header, payload),
                Admission::Reply(answer) => answer,
                Admission::Ignore => return true,
            };
            let _ = handle.cluster_at(0).send(SESSION, answer);
            true
        });
        let number_of = |(_, message): (_, Vec<u8>)| match client.on_message(&message) {
            Answer::Executed { number, .. } => Some(number),
            _ => None,
        };
        handle.clients.sent.drain(..).filter_map(number_of).collect()
    }

    #[test]
    fn a_long_answer_is_reported_once_and_then_frees_the_window() {
        let mut service = (Deduplication::default(), TestHandle::with_sessions(&[1]));
        service.1.clients.longest = Some(140);
        let mut client = Numbered::new(7, 3, Nanos::from_secs(1));
        for length in [101, 100, 500] {
            client.submit(&vec![0; length]).unwrap();
        }
        assert_eq!(round_trip(&mut client, &mut service, 0), [0; 0]);
        assert_eq!(round_trip(&mut client, &mut service, 0), [2]);
        // Until the caller has learned of them, both messages count as unanswered.
        assert_eq!(round_trip(&mut client, &mut service, 1), [0; 0]);
        assert!(client.submit(b"").is_err());
        let taken = std::iter::from_fn(|| client.take_too_long_answer());
        let taken: Vec<_> = taken.map(|it| (it.number, it.length, it.max)).collect();
        assert_eq!(taken, [(1, 101, 100), (3, 500, 100)]);
        assert_eq!((client.waiting(), client.submit(b"")), (0, Ok(4)));
        assert_eq!(round_trip(&mut client, &mut service, 1), [4]);
        let counters: Vec<_> = service.1.gauges.iter().collect();
        assert_eq!(counters, [(944, "Service too long answer count", 4)]);
    }

    #[test]
    fn nothing_is_sent_in_place_of_another_message() {
        let mut handle = TestHandle::with_sessions(&[1]);
        handle.clients.longest = Some(140);
        let too_long = SendError::TooLong { length: 141, longest: 140 };
        assert_eq!(handle.cluster_at(0).send(SESSION, &[0; 141]), Err(too_long));
        assert_eq!((handle.clients.sent.len(), handle.gauges.iter().len()), (0, 0));
    }
}
