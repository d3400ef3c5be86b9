//! [`UploadStatus`]: the state of a backup's uploads, which it keeps beside its mark file.

use std::path::Path;
use std::{fs, io};

use runtime::Now;
use serde::{Deserialize, Serialize};

use super::marks::MarkFile;

const FILE_NAME: &str = "backup-upload.json";

/// The state of the uploads of `coracle backup --to`. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct UploadStatus {
    /// The bucket and the prefix.
    pub address: String,
    /// When the uploads began.
    pub start_time_ms: i64,
    /// End of the log in the last complete upload.
    pub position: Option<i64>,
    /// The store has all that the source of the backup had at this time.
    pub complete_time_ms: Option<i64>,
    /// Time since `complete_time_ms`, or else since `start_time_ms`.
    pub age_ms: i64,
    /// From this age on, the backup is not ready.
    pub age_max_ms: i64,
    /// Length of all that was stored since the start.
    pub sent_bytes: u64,
    /// Failures of uploads and of the retention.
    pub error_count: u64,
    /// The last of them, also if later attempts have succeeded.
    pub last_error: Option<String>,
}

impl UploadStatus {
    /// Replaces the file in the cluster directory of a backup. For the program `coracle`.
    pub fn write(&self, cluster: &Path) -> io::Result<()> {
        let new = cluster.join(format!("{FILE_NAME}.new"));
        fs::write(&new, serde_json::to_vec(self)?)?;
        fs::rename(new, cluster.join(FILE_NAME))
    }

    /// Ignores the file of an earlier run.
    pub(super) fn read(mark: &MarkFile, now: Now) -> Option<Self> {
        let bytes = fs::read(mark.path.with_file_name(FILE_NAME)).ok()?;
        let status: Self = serde_json::from_slice(&bytes).ok()?;
        let since_ms = status.complete_time_ms.unwrap_or(status.start_time_ms);
        let age_ms = now.epoch_millis().saturating_sub(since_ms).max(0);
        (status.start_time_ms >= mark.start_ms).then_some(Self { age_ms, ..status })
    }

    pub(super) fn why_not_ready(&self) -> Option<String> {
        let address = &self.address;
        let problem = match self.complete_time_ms {
            None => format!("the backup has not completed an upload to {address} since its start"),
            Some(_) if self.age_ms < self.age_max_ms => return None,
            Some(_) => format!("{address} was last complete {} s ago", self.age_ms / 1000),
        };
        let cause = self.last_error.as_ref().map(|text| format!("; its last error: {text}"));
        Some(problem + &cause.unwrap_or_default())
    }
}
