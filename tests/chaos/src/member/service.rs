//! An echo service that can be slow or hang.

use coracle::service::{
    Cluster, ClusterSessionId, ClusteredService, Nanos, Query, QueryError, SnapshotWriter, Step,
};
use node::EchoService;

use super::Delay;

/// The end of a message that the service of each member executes slowly. The eight bytes before it
/// are the duration in nanoseconds.
const LONG_STEP_SUFFIX: &[u8] = b" ns in one long step";

/// A message for which the service of each member takes `duration`.
pub(crate) fn long_step_message(duration: Nanos) -> Vec<u8> {
    [&duration.0.to_le_bytes(), LONG_STEP_SUFFIX].concat()
}

fn long_step_of(message: &[u8]) -> Option<Nanos> {
    let duration = message.strip_suffix(LONG_STEP_SUFFIX)?.last_chunk()?;
    Some(Nanos(i64::from_le_bytes(*duration)))
}

pub(super) struct DelayedEcho {
    echo: EchoService,
    delay: Delay,
}

impl DelayedEcho {
    pub(super) fn new(delay: Delay) -> Self {
        Self { echo: EchoService::default(), delay }
    }
}

impl ClusteredService for DelayedEcho {
    fn on_snapshot(&mut self, cluster: &mut Cluster<'_>, message: &[u8]) {
        self.echo.on_snapshot(cluster, message);
    }

    fn on_start(&mut self, cluster: &mut Cluster<'_>) {
        self.echo.on_start(cluster);
    }

    fn on_session_message(
        &mut self,
        cluster: &mut Cluster<'_>,
        session: Option<ClusterSessionId>,
        message: &[u8],
    ) {
        let count_before = self.echo.messages();
        self.echo.on_session_message(cluster, session, message);
        // A client repeats a message while it waits for the answer. A service does not execute the
        // repetitions, so they take no time. Only the count shows that a message is new, so the
        // delay follows the answer, and holds up the next message.
        if self.echo.messages() > count_before {
            long_step_of(message).into_iter().for_each(os::thread::sleep);
            self.delay.wait();
        }
    }

    fn query(&self, query: &Query<'_>, answer: &mut Vec<u8>) -> Result<(), QueryError> {
        self.echo.query(query, answer)
    }

    fn take_snapshot(
        &mut self,
        cluster: &mut Cluster<'_>,
        writer: &mut SnapshotWriter<'_>,
    ) -> Step {
        self.echo.take_snapshot(cluster, writer)
    }

    fn state_hash(&self) -> Option<u64> {
        Some(self.echo.messages().cast_unsigned())
    }

    fn new_instance(&self) -> Option<Box<dyn ClusteredService>> {
        Some(Box::new(Self::new(self.delay.clone())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_step_is_recognised_behind_the_header_of_a_message() {
        let duration = Nanos::from_secs(20);
        let message = [&b"header"[..], &long_step_message(duration)].concat();
        assert_eq!(long_step_of(&message), Some(duration));
        assert_eq!(long_step_of(b"an ordinary message of some length"), None);
        assert_eq!(long_step_of(LONG_STEP_SUFFIX), None);
    }
}
