//! The flags for backups in S3. A build without the feature `s3` has them too, to explain itself.

#![cfg_attr(not(feature = "s3"), allow(dead_code))]

use std::path::{Path, PathBuf};
use std::time::Duration;

use runtime::config::parse_duration;

/// How to reach the store.
#[derive(clap::Args, Clone)]
#[command(next_help_heading = "S3")]
pub(super) struct StoreFlags {
    /// URL of a server other than AWS [default: AWS_ENDPOINT_URL_S3, or AWS_ENDPOINT_URL].
    #[arg(long, value_name = "URL")]
    pub(super) s3_endpoint: Option<String>,
    /// Region of the bucket [default: AWS_REGION, that of the profile, or us-east-1].
    #[arg(long, value_name = "REGION")]
    pub(super) s3_region: Option<String>,
    /// Whether requests have the bucket in the host name (virtual) or in the path [default: as
    /// the profile says, or as the store is known to need].
    #[arg(long, value_name = "STYLE", value_parser = ["virtual", "path"])]
    pub(super) s3_addressing: Option<String>,
    /// If no credentials are given, ask the metadata service of EC2, ECS or EKS for them.
    #[arg(long)]
    pub(super) s3_metadata_service: bool,
}

#[derive(clap::Args)]
#[command(next_help_heading = "S3")]
pub(super) struct UploadFlags {
    /// Keep the copy in s3://BUCKET/PREFIX too. See docs/operating/s3.md.
    #[arg(long, value_name = "ADDRESS")]
    pub(super) to: Option<String>,
    /// Pause between two uploads.
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "to")]
    #[arg(default_value = "10s")]
    pub(super) upload_interval: Duration,
    /// How long an object stays after the last backup that needs it. A restore has this long.
    #[arg(long, value_name = "DURATION", value_parser = grace, requires = "to")]
    #[arg(default_value = "1h")]
    pub(super) grace: Duration,
    #[command(flatten)]
    pub(super) store: StoreFlags,
}

#[derive(clap::Args)]
#[command(next_help_heading = "S3")]
pub(super) struct DownloadFlags {
    /// Id of the log, if the store has backups of several: see `coracle backup list`.
    #[arg(long, value_name = "ID")]
    pub(super) log: Option<String>,
    /// Download into a folder of this directory [default: for a restore the member's directory,
    /// otherwise TMPDIR].
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) scratch: Option<PathBuf>,
    #[command(flatten)]
    pub(super) store: StoreFlags,
}

impl StoreFlags {
    pub(super) const fn is_given(&self) -> bool {
        self.s3_endpoint.is_some()
            || self.s3_region.is_some()
            || self.s3_addressing.is_some()
            || self.s3_metadata_service
    }
}

impl DownloadFlags {
    /// The address, if `copy` is one. Otherwise none of these flags may be given.
    pub(super) fn address<'a>(&self, copy: &'a Path) -> Result<Option<&'a str>, String> {
        let address = as_address(copy);
        if address.is_none()
            && (self.log.is_some() || self.scratch.is_some() || self.store.is_given())
        {
            return Err(format!("{}: the flags for S3 need an address s3://...", copy.display()));
        }
        Ok(address)
    }
}

pub(super) fn as_address(copy: &Path) -> Option<&str> {
    copy.to_str().filter(|text| text.starts_with("s3://"))
}

fn duration(text: &str) -> Result<Duration, String> {
    let nanos = parse_duration(text).and_then(|it| u64::try_from(it.0).ok());
    let expected = || "expected a duration above 0 such as 30d, with ms, s, m, h or d".to_string();
    nanos.filter(|&it| it > 0).map(Duration::from_nanos).ok_or_else(expected)
}

fn grace(text: &str) -> Result<Duration, String> {
    let is_enough = |it: &Duration| *it >= Duration::from_secs(10);
    Some(duration(text)?).filter(is_enough).ok_or_else(|| "expected at least 10s".to_string())
}
