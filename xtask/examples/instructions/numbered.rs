//! The path of a request that is executed exactly once, without its transport: the client numbers
//! it and puts it into a batch, the service admits and answers it, and the client takes the answer.

use cluster_client::numbered::{Answer, Numbered};
use coracle::service::{Admission, Deduplication};
use runtime::Nanos;
use wire::numbered::batch::Batch;

use crate::{Failure, run};

const ROUNDS: usize = 100;
/// Number of messages in each round.
const WINDOW: usize = 1_000;

/// Makes requests of 100 B. Returns the number of answers.
pub(crate) fn requests() -> Result<usize, Failure> {
    let (mut client, mut service) =
        (Numbered::new(7, WINDOW, Nanos::from_secs(1)), Deduplication::default());
    cluster_client::numbered::allow_batches(&mut client, true);
    let (mut request, mut answers, mut lengths) = (Vec::new(), Vec::new(), Vec::new());
    let mut answered = 0;
    for _ in 0..ROUNDS {
        run(true, || {
            while client.submit(&[7; 100]).is_ok() {}
            let mut execute = |message: &[u8]| {
                let answer = match service.admit(message) {
                    Admission::Execute { header, payload } => service.answer(header, payload),
                    Admission::Reply(reply) => reply,
                    Admission::Ignore => return,
                };
                answers.extend_from_slice(answer);
                lengths.push(answer.len());
            };
            client.poll_send(Nanos(0), |message| {
                let Some(batch) = Batch::decode(message) else {
                    execute(message);
                    return true;
                };
                for (header, payload) in batch {
                    request.clear();
                    request.extend_from_slice(&header.encode());
                    request.extend_from_slice(payload);
                    execute(&request);
                }
                true
            });
            let mut rest = &answers[..];
            for length in lengths.drain(..) {
                let answer;
                (answer, rest) = rest.split_at(length);
                answered +=
                    usize::from(matches!(client.on_message(answer), Answer::Executed { .. }));
            }
            answers.clear();
        });
    }
    Ok(answered)
}
