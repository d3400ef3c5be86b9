//! Lets a service begin in a cluster that has purged its log (docs/services/several.md).
//!
//! All members have to begin it at the same position. That is the snapshot of a shutdown, if the
//! marker before it lacks the service and the marker after it has the service.

use wire::cluster::fingerprint::Marker;

use super::Host;

impl Host {
    /// Follows the container's part of the snapshot of service 0, which has the sessions.
    pub(crate) fn begin_as_added(&mut self) -> Result<(), String> {
        let (id, record) = (self.event.service_id, self.loaded.take());
        let cause = match record.filter(|it| it.service_count > 0) {
            _ if self.managed().is_some() => "only a service on bytes can be added",
            None => "a service can be added only from format 9 on",
            Some(it) if it.service_count > id => "this member has lost the part of that service",
            Some(it) if !it.is_of_shutdown => {
                "a service can be added only after `coracle shutdown`"
            }
            Some(record) => {
                self.gate.restore(&record);
                return Ok(());
            }
        };
        Err(format!("it has no part of service {id}, and {cause} (docs/services/several.md)"))
    }

    /// Checks the first marker after that snapshot.
    pub(super) fn confirm_addition(&mut self, marker: &Marker) -> Result<(), String> {
        let (id, position) = (self.event.service_id, self.event.position.0);
        if std::mem::take(&mut self.is_added) && marker.service_count <= id {
            return Err(format!(
                "the log goes on without service {id} at position {position}: start the earlier \
                 program, and add the service after `coracle shutdown` (docs/services/several.md)"
            ));
        }
        Ok(())
    }
}
