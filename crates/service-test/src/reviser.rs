//! [`Reviser`]: lets a test complete a message from the state, just before a client sends it.

use crate::history::History;
use crate::offline::{Conditions, OfflineInstance};
use crate::panics;
use crate::problem::Problem;
use crate::setup::Revision;

/// Has an instance of its own, because the members come and go.
#[derive(Default)]
pub(crate) struct Reviser {
    instance: Option<OfflineInstance>,
    executed: usize,
}

impl Reviser {
    /// The message as the test wants it after all entries that are committed so far.
    pub(crate) fn revise(
        &mut self,
        revision: Option<&Revision>,
        message: &[u8],
        history: &History,
    ) -> Result<Vec<u8>, Problem> {
        let (Some(revision), Some(first)) = (revision, history.log.first()) else {
            return Ok(message.to_vec());
        };
        let offline = match &mut self.instance {
            Some(offline) => offline,
            none => none.insert(history.comparer.start(Conditions::LEADER, first)?),
        };
        for entry in &history.log[self.executed..] {
            offline.with_cluster(entry, |it, cluster| it.on_event(cluster, &entry.event))?;
        }
        self.executed = history.log.len();
        panics::catch(|| revision(&*offline.instance.service, message))
            .map_err(|panic| Problem::setup(format!("the revision of a message {panic}")))
    }
}
