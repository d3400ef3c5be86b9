//! Takes the place of the module `s3` in a build without that feature, and refuses each address.

use std::convert::Infallible;
use std::time::Duration;

use cluster::cluster_backup::Keep;

use super::store_flags::{DownloadFlags, StoreFlags, UploadFlags};
use crate::Failure;
use crate::copy::{Contents, CopyError, Directories, Limit, Restored};

fn refuse<T>(address: &str) -> Result<T, Failure> {
    Err(format!(
        "{address}: this build of coracle lacks the cargo feature s3: build it with `--features s3`"
    )
    .into())
}

pub(super) struct Uploads(Infallible);

impl Uploads {
    pub(super) fn new(
        address: &str,
        _: &UploadFlags,
        _: Option<Keep>,
        _: &Directories,
        _: Duration,
    ) -> Result<Self, Failure> {
        refuse(address)
    }

    pub(super) fn once(self, _: &std::sync::atomic::AtomicBool) -> Result<(), Failure> {
        match self.0 {}
    }

    pub(super) fn start(self, _: host::monitor::Place) -> Result<Self, Failure> {
        match self.0 {}
    }
}

pub(super) fn list(address: &str, _: &StoreFlags, _: bool) -> Result<(), Failure> {
    refuse(address)
}

pub(super) fn verify(
    address: &str,
    _: &DownloadFlags,
) -> Result<Result<Contents, CopyError>, Failure> {
    refuse(address)
}

pub(super) fn restore(
    address: &str,
    _: &DownloadFlags,
    _: &Directories,
    _: Limit,
) -> Result<Restored, Failure> {
    refuse(address)
}
