//! Uploads the copy of a backup: once, or again and again on a thread of its own. The backup's
//! agent never waits for the store.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use cluster::cluster_backup::Keep;
use cluster::directory::LOCK_FILE_NAME;
use host::monitor::{Observer, Place, UploadStatus};
use os::clock;
use os::files::OsFiles;
use runtime::files::lock_with_retries;
use s3::{Error, Image, Point, Pruned, Retention, SourceFile, Uploader};

use super::padding;
use crate::Failure;
use crate::copy::Directories;
use crate::copy::image::{self, Part, Reader};
use crate::repair::recordings::ReadOnlyFiles;
use crate::run::backup::store_flags::UploadFlags;
use crate::terminal::output::{self, printable};

/// How often a thread looks for a signal, or for the first complete copy.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a backup that is asked to end waits for its last upload.
const LAST_UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The backup is ready while its last upload is younger than this, plus three intervals.
const AGE_MAX: Duration = Duration::from_secs(30);
/// The retention runs so often in each grace period.
const PRUNINGS_PER_GRACE: u32 = 6;

pub(crate) struct Uploads {
    reader: Reader,
    uploader: Uploader,
    cluster: PathBuf,
    interval: Duration,
    pruning_interval: Duration,
    status: UploadStatus,
    /// Whether the last upload has succeeded.
    is_working: bool,
}

/// Dropping it ends the thread after one more upload.
pub(crate) struct Running {
    stop: Sender<()>,
    /// Disconnected when the thread has ended.
    done: Receiver<()>,
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

impl Uploads {
    /// Checks address and credentials, but sends no request.
    pub(crate) fn new(
        address: &str,
        flags: &UploadFlags,
        keep: Option<Keep>,
        copy: &Directories,
        patience: Duration,
    ) -> Result<Self, Failure> {
        let client = Arc::new(super::connect(address, &flags.store, patience)?);
        let mut retention = Retention::default();
        retention.grace = flags.grace;
        if let Keep::For(period) = keep.unwrap_or(Keep::DEFAULT) {
            let choice = if keep.is_some() { s3::Keep::For } else { s3::Keep::RecordedOr };
            retention.keep = choice(Duration::from_nanos(period.0.unsigned_abs()));
        }
        let mut status = UploadStatus::default();
        status.address = address.to_string();
        status.age_max_ms = millis(AGE_MAX + 3 * flags.upload_interval);
        Ok(Self {
            reader: Reader::new(Arc::new(ReadOnlyFiles), copy.clone()),
            uploader: Uploader::new(client, retention, copy.cluster.join("backup-upload.id")),
            cluster: copy.cluster.clone(),
            interval: flags.upload_interval,
            pruning_interval: flags.grace / PRUNINGS_PER_GRACE,
            status,
            is_working: false,
        })
    }

    /// Uploads the copy of a backup that has ended, and applies the retention.
    pub(crate) fn once(mut self, stop: &AtomicBool) -> Result<(), Failure> {
        let lock = lock_with_retries(&OsFiles, &self.cluster.join(LOCK_FILE_NAME))?;
        let _lock = lock.ok_or_else(|| format!("{} is in use", self.cluster.display()))?;
        let (sender, result) = mpsc::channel();
        thread::Builder::new().name("upload".to_string()).spawn(move || {
            let mut attempt = || self.upload(true).and_then(|()| self.prune());
            let result = attempt().or_else(|error| match error.downcast_ref() {
                Some(Error::Changed(_)) => attempt(),
                _ => Err(error),
            });
            sender.send(result.map_err(|error| format!("{}: {error}", self.status.address)))
        })?;
        // Acquire: pairs with the store of the signal handler.
        while !stop.load(Ordering::Acquire) {
            match result.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                ended => return Ok(ended.map_err(|_| "the upload has panicked")??),
            }
        }
        Err("interrupted: the upload may be incomplete, and the same command continues it".into())
    }

    /// `place` is that of the backup, which has been launched.
    pub(crate) fn start(mut self, place: Place) -> Result<Running, Failure> {
        self.status.start_time_ms = clock::now().epoch_millis();
        self.status.write(&self.cluster)?;
        let ((stop, stopping), (ending, done)) = (mpsc::channel(), mpsc::channel());
        thread::Builder::new().name("upload".to_string()).spawn(move || {
            self.run(Observer::new(place), &stopping);
            drop(ending);
        })?;
        Ok(Running { stop, done })
    }

    fn run(&mut self, mut observer: Observer, stopping: &Receiver<()>) {
        let mut complete_time = || observer.status(clock::now()).backup?.complete_time_ms;
        let is_over = |pause| stopping.recv_timeout(pause) != Err(RecvTimeoutError::Timeout);
        // The first upload follows the first complete copy at once, also with a long interval.
        let (mut waited, mut pruning_due_ms) = (Duration::ZERO, i64::MIN);
        let mut was_complete = false;
        loop {
            let pause = if was_complete { self.interval } else { POLL_INTERVAL };
            if is_over(pause) {
                break;
            }
            // Read before the files, so that the upload has all that the copy had at this time.
            let complete_time_ms = complete_time();
            (was_complete, waited) = (was_complete || complete_time_ms.is_some(), waited + pause);
            if !was_complete && waited < self.interval {
                continue;
            }
            waited = Duration::ZERO;
            let result = self.upload(was_complete);
            if result.is_ok() {
                self.status.complete_time_ms = complete_time_ms.or(self.status.complete_time_ms);
            }
            self.publish(result);
            let now_ms = clock::now_mono().0 / 1_000_000;
            if self.is_working && now_ms >= pruning_due_ms {
                pruning_due_ms = now_ms + millis(self.pruning_interval);
                let result = self.prune();
                self.publish(result);
            }
        }
        if was_complete {
            self.is_working = false;
            let result = self.upload(true);
            self.publish(result);
        }
    }

    /// A copy that has not been complete yet is uploaded only if it continues the stored backups.
    /// That saves the rest of a copy whose cluster was lost while the store was down.
    fn upload(&mut self, was_complete: bool) -> Result<(), Failure> {
        let was_working = std::mem::take(&mut self.is_working);
        let history = match self.reader.history() {
            Err(_) if !was_complete => return Ok(()),
            result => result?,
        };
        let stored_end = self.uploader.stored_end(&history)?;
        if let count @ 1.. = self.uploader.take_archived_count() {
            output::report(format_args!(
                "warning: {} has archived {count} objects. The next backup does without them, but \
                 earlier points may not restore: exempt this address from the bucket's rule",
                self.status.address
            ));
        }
        if !was_complete && stored_end.is_none() {
            return Ok(());
        }
        let mut image = match self.reader.image_from(stored_end) {
            Ok(image) if was_complete || Some(image.end.position) > stored_end => image,
            Err(error) if was_complete => return Err(error.into()),
            _ => return Ok(()),
        };
        let (start, end, damage) = (image.start, image.end, image.damage.take());
        self.uploader.upload(&convert(image))?;
        self.status.position = Some(end.position);
        if let Some(last) = stored_end.filter(|&last| last < start.position) {
            output::report(format_args!(
                "warning: no backup has the points between position {last} and {start}: the copy \
                 no longer has that log"
            ));
        }
        if let Some(damage) = damage {
            return Err(format!("the copy is damaged after {end}: {damage}").into());
        }
        if !was_working {
            output::report(format_args!(
                "uploaded log {history} to {}, up to {end}",
                self.status.address
            ));
        }
        self.is_working = true;
        Ok(())
    }

    fn prune(&mut self) -> Result<(), Failure> {
        let Pruned { backup_count, object_count, is_refused, .. } = self.uploader.prune()?;
        let address = &self.status.address;
        if is_refused {
            output::report(format_args!(
                "warning: {address} refuses to delete old objects, which stay until it allows \
                 that: they are locked, or the credentials lack s3:DeleteObject"
            ));
        }
        if object_count > 0 {
            output::report(format_args!(
                "deleted {backup_count} manifests and {object_count} objects in {address}"
            ));
        }
        Ok(())
    }

    /// Counts and prints a failure, and writes the status for monitors.
    fn publish(&mut self, result: Result<(), Failure>) {
        if let Err(error) = result {
            let text = error.to_string();
            output::report(format_args!("upload to {}: {}", self.status.address, printable(&text)));
            self.status.error_count += 1;
            self.status.last_error = Some(text);
        }
        self.status.sent_bytes = self.uploader.sent_bytes();
        if let Err(error) = self.status.write(&self.cluster) {
            output::report(format_args!("cannot write the status of the uploads: {error}"));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        if self.done.recv_timeout(LAST_UPLOAD_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            output::report(format_args!(
                "the last upload is not complete: the next start continues it"
            ));
        }
    }
}

fn convert(from: image::Image) -> Image {
    let point = |it: host::backup::Point| Point::new(it.position, it.time.map_or(0, |time| time.0));
    let file = |part| match part {
        Part::Bytes { path, bytes } => SourceFile::of_bytes(path, bytes),
        Part::File { path, source, length, range, log_key } => match log_key {
            Some(key) => SourceFile::growing(path, source, length, range, &key),
            None => SourceFile::immutable(path, source, length, range).patched(padding::patches),
        },
    };
    let mut image = Image::default();
    (image.history, image.parent, image.description) =
        (from.history, from.parent, from.description);
    (image.start, image.end) = (point(from.start), point(from.end));
    image.files = from.parts.into_iter().map(file).collect();
    image
}
