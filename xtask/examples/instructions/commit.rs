//! The path of a message through the consensus core of a leader: from its admission to the log to
//! its commit, with one message at a time.

use consensus::{
    Admit, ClientInput, ClusterSessionId, CorrelationId, Ingress, Input, Outcome, Verdict,
};
use wire::position::Position;
use wire::time::{EpochNanos, Nanos, Now};

use crate::bench::{Bench, ONE, append, at};
use crate::{Failure, run};

const MESSAGES: i64 = 20_000;
/// Time between two messages.
const PASS: Nanos = Nanos::from_micros(20);
/// Length of a message of 100 bytes in the log, with its headers.
const ENTRY_LENGTH: i64 = 192;

/// Commits messages in a cluster of three, in which one follower answers. Returns their number.
pub(crate) fn commit() -> Result<usize, Failure> {
    let mut bench = Bench::of_three(&[], 0, -1);
    let term = bench.lead();
    let session = open_session(&mut bench)?;
    let (start, mut end) = (at(bench.ms), Position(bench.published));
    let core = &mut bench.core;
    for number in 1..=MESSAGES {
        let elapsed = Nanos(number * PASS.0);
        let epoch = EpochNanos(start.epoch.0 + elapsed.0);
        let now = Now { mono: start.mono + elapsed, epoch };
        end = Position(end.0 + ENTRY_LENGTH);
        let admitted = run(true, || {
            let admitted = core.admit(session, term, now);
            core.appended(session, end, now);
            core.handle(now, Input::Recorded(end));
            core.handle(now, Input::Peer(append(ONE, term, end.0)));
            core.handle(now, Input::Tick);
            core.drain_peers(|_| Outcome::Done);
            core.drain_clients(|_, _| Outcome::Done);
            admitted
        });
        if !matches!(admitted, Admit::Append(_)) || core.status().commit_position != end {
            return Err(format!("message {number} is not committed: {admitted:?}").into());
        }
    }
    Ok(usize::try_from(MESSAGES)?)
}

/// Opens a session with the leader.
fn open_session(bench: &mut Bench) -> Result<ClusterSessionId, Failure> {
    let connect = Ingress::Connect {
        correlation_id: CorrelationId(1),
        response_stream_id: 102,
        // 0.3.0
        version: 768,
        response_channel: "aeron:udp?endpoint=client:1",
        credentials: b"",
    };
    let now = at(bench.ms);
    bench.peers();
    bench.core.handle(now, Input::Ingress(connect));
    let mut session = None;
    bench.core.drain_clients(|id, _| {
        session = Some(id);
        Outcome::Done
    });
    let session = session.ok_or("the leader has not accepted the client")?;
    bench.core.handle(now, Input::Client(ClientInput::Connected(session)));
    bench.core.handle(now, Input::Authenticated(session, Verdict::Accepted { principal: b"" }));
    // Appends the event that opens the session.
    bench.log();
    bench.record_all();
    Ok(session)
}
