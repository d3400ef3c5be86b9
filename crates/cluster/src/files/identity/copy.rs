//! The identity of the log in the directory of a backup or a standby.

use std::io;
use std::path::Path;

use consensus::{IdentityState, LogIdentity, SourceIdentity};
use runtime::Ports;

use super::{IdentityFile, SourceRefusal, Stored};
use crate::files::slot_file::SlotWriter;

/// Compares the identities of the members with that of the copy, and stores it without blocking.
pub(crate) struct CopyIdentity {
    identity: Option<LogIdentity>,
    writer: SlotWriter,
    /// Whether the writer has got `identity`.
    is_written: bool,
    is_durable: bool,
}

impl CopyIdentity {
    /// Blocks.
    pub(crate) fn open(ports: &Ports, directory: &Path) -> io::Result<Self> {
        let file = IdentityFile::new(&ports.files, directory);
        file.0.settle()?;
        let identity = file.read()?.and_then(|stored| stored.state.known());
        let writer = SlotWriter::new(file.0, ports);
        Ok(Self { identity, writer, is_written: true, is_durable: true })
    }

    /// Checks that the copy may continue from a member, and takes the member's identity if the copy
    /// has none. `has_log` is false while the copy is empty.
    pub(crate) fn admit(
        &mut self,
        source: SourceIdentity,
        has_log: bool,
    ) -> Result<(), SourceRefusal> {
        let reported = match source {
            SourceIdentity::Known(identity) => Some(identity),
            _ => None,
        };
        match (self.identity.filter(|_| has_log), reported) {
            (Some(copied), _) if source.may_continue(Some(copied)) => {}
            (Some(copied), Some(cluster)) => {
                return Err(SourceRefusal::OtherLog { copied, cluster });
            }
            (Some(copied), None) => return Err(SourceRefusal::Pending { copied }),
            (None, _) if self.identity == reported => {}
            (None, _) => {
                (self.identity, self.is_written, self.is_durable) = (reported, false, false)
            }
        }
        Ok(())
    }

    pub(crate) const fn is_durable(&self) -> bool {
        self.is_durable
    }

    /// Continues to store the identity. After an error the backup must end.
    pub(crate) fn poll(&mut self) -> io::Result<()> {
        if !std::mem::replace(&mut self.is_written, true) {
            self.writer.store(Stored::from(IdentityState::Copy(self.identity)).encode()?);
        }
        self.is_durable = self.writer.poll()?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use runtime::Nanos;

    use super::*;
    use crate::testing;

    #[test]
    fn a_copy_keeps_the_first_identity_of_its_source() {
        let ((mut world, ports), directory) = (testing::ports(), Path::new("/cluster"));
        ports.files.create_directory(directory).unwrap();
        let mut admit = |has_log, source| {
            let mut copy = CopyIdentity::open(&ports, directory).unwrap();
            let result = copy.admit(source, has_log);
            while !copy.is_durable() {
                world.run_for(Nanos::from_millis(10));
                copy.poll().unwrap();
            }
            result.map(|()| super::super::read(&ports.files, directory).unwrap())
        };
        let [first, other] = [0xaa, 0xbb].map(LogIdentity::new);
        admit(true, SourceIdentity::Pending).unwrap();
        admit(true, SourceIdentity::Known(first)).unwrap();
        let text = admit(true, SourceIdentity::Known(other)).unwrap_err().to_string();
        assert!(text.contains("00aa") && text.contains("00bb"), "{text}");
        assert!(admit(true, SourceIdentity::Pending).is_err());
        assert_eq!(admit(true, SourceIdentity::Unreported).unwrap(), Some(first));
        let of_empty_copy = admit(false, SourceIdentity::Known(other));
        assert_eq!(of_empty_copy.unwrap(), Some(other));
    }
}
