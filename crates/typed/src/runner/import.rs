//! Begins with the state of a service that is not typed (docs/internals/typed.md).

use std::panic::{AssertUnwindSafe, catch_unwind};

use cluster_service::Cluster;
use cluster_service::managed::panic_text;

use super::Runner;
use crate::context::principal_of;

const MANUAL: &str = "docs/operating/move-from-aeron.md";

/// The state is in the runner's service, but no rules are in force until the log names a format.
pub(super) struct Imported {
    /// The index of the version.
    version: usize,
    record_count: u64,
}

impl Runner {
    /// The oldest version that can import does so, because the log may go on under its rules.
    fn begin_import(&mut self) -> Option<&mut Imported> {
        if self.imported.is_none() {
            let version = self.versions.iter().position(|it| it.declared.imports)?;
            self.service = (self.versions[version].new)();
            self.imported = Some(Imported { version, record_count: 0 });
        }
        self.imported.as_mut()
    }

    /// A typed snapshot has at least a head, so one without any record is of another service.
    pub(super) fn import_empty_snapshot(&mut self, cluster: &Cluster<'_>) {
        if self.restored.is_none() && cluster.position().0 > 0 {
            self.begin_import();
        }
    }

    pub(super) fn import(&mut self, record: &[u8]) -> Result<(), String> {
        let imported = self.begin_import().ok_or_else(|| {
            format!(
                "the snapshot is not of a typed service, or is of a later Coracle: to take the \
                 place of another service, set Service::IMPORT ({MANUAL})"
            )
        })?;
        imported.record_count += 1;
        let (number, length) = (imported.record_count, record.len());
        let result = self.while_spilling(None, |this| {
            catch_unwind(AssertUnwindSafe(|| this.service.import_record(record)))
        });
        result.unwrap_or_else(|panic| Err(panic_text(&*panic))).map_err(|cause| {
            format!(
                "cannot import record {number} of the snapshot, which has {length} bytes: \
                 {cause}; nothing has changed, so start the earlier service or a corrected program"
            )
        })
    }

    /// Follows a format in the log, which the leader appends before any other event.
    pub(super) fn confirm_import(&mut self, cluster: &mut Cluster<'_>) -> Result<(), String> {
        let Some(Imported { version, .. }) = self.imported.take() else { return Ok(()) };
        if !self.head.has_defaults() {
            return Err(format!("an import needs this Coracle on all members ({MANUAL})"));
        }
        let (rules, declared) = (self.versions[version].number, self.versions[version].declared);
        self.log_choices(0, declared.choices());
        self.adopt(rules);
        self.check_receivers()?;
        // So the leader asks for a snapshot, and no later start has to import again.
        self.release.gap_position = cluster.position().0;
        if self.watches() {
            for &session in cluster.sessions() {
                self.head.connections.enter_plain(session, || principal_of(cluster, session));
            }
        }
        self.set_alarm(cluster);
        self.seal_what_is_due();
        Ok(())
    }

    /// Precedes an event that may change the state. In a program that imports, an event before the
    /// format was for the earlier service. These rules might give another result, so it fails.
    #[inline]
    pub(super) fn refuses_earlier_event(&mut self, cluster: &mut Cluster<'_>) -> bool {
        let is_earlier = self.head.rules == 0
            && !self.head.is_activated()
            && self.versions.iter().any(|it| it.declared.imports);
        if is_earlier {
            // A member that has missed the move gets a later snapshot from the others.
            self.lacks_earlier_rules = true;
            cluster.fail(format!(
                "the log has events of the earlier service that no imported snapshot covers: start \
                 that service again, run `coracle shutdown`, and then start this program on all \
                 members, with no service in Java beside it ({MANUAL})"
            ));
        }
        is_earlier
    }
}
