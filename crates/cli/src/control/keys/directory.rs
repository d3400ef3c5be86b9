//! [`KeyDirectory`]: the files of an authority and of its keys.
//!
//! Each file is replaced as a whole, and the authority first. So after a crash no key exists that
//! could not be revoked, and `renew` or the same command completes the work.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use os::files::OsFiles;
use os::read_only;
use runtime::files::{FileLock, lock_with_retries};
use runtime::identity::Identity;
use security::{Authority, FILE_LENGTH_MAX, KeyFile};

use super::helm;
use crate::Failure;

/// It has no extension, so that `*.key` does not copy it.
const AUTHORITY: &str = "authority";

pub(super) struct KeyDirectory {
    path: PathBuf,
    pub(super) authority: Authority,
    _lock: Box<dyn FileLock>,
}

fn at<E: std::fmt::Display>(path: &Path) -> impl FnOnce(E) -> Failure {
    move |error| format!("{}: {error}", path.display()).into()
}

pub(super) fn read_key(path: &Path) -> Result<KeyFile, Failure> {
    KeyFile::parse(&read_only::read(path, FILE_LENGTH_MAX).map_err(at(path))?).map_err(at(path))
}

fn lock(path: &Path) -> Result<Box<dyn FileLock>, Failure> {
    let lock = lock_with_retries(&OsFiles, &path.join(".lock")).map_err(at(path))?;
    lock.ok_or("another `coracle keys` is running").map_err(at(path))
}

impl KeyDirectory {
    pub(super) fn create(path: &Path) -> Result<Self, Failure> {
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(at(path))?;
        File::open(path.join("..")).and_then(|parent| parent.sync_all()).map_err(at(path))?;
        let _lock = lock(path)?;
        let files = fs::read_dir(path).map_err(at(path))?.flatten().map(|it| it.path());
        let is_key =
            |it: &PathBuf| it.ends_with(AUTHORITY) || it.extension().is_some_and(|it| it == "key");
        if let Some(file) = files.filter(is_key).min() {
            return Err(at(&file)(
                "exists already: use `coracle keys renew`, or another --directory",
            ));
        }
        Ok(Self { path: path.into(), authority: Authority::generate(), _lock })
    }

    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        let file = path.join(AUTHORITY);
        if !file.try_exists().map_err(at(&file))? {
            return Err(at(&file)("not found: run `coracle keys init`, or give its --directory"));
        }
        let _lock = lock(path)?;
        let bytes = read_only::read(&file, FILE_LENGTH_MAX).map_err(at(&file))?;
        Ok(Self {
            path: path.into(),
            authority: Authority::parse(&bytes).map_err(at(&file))?,
            _lock,
        })
    }

    /// Each key has its expiry. Returns a line for each file.
    pub(super) fn issue(&mut self, keys: Vec<(Identity, i64)>) -> Result<String, Failure> {
        let files = keys.into_iter().map(|(it, expiry_s)| self.authority.issue(it, expiry_s));
        let files: Vec<_> = files.collect::<Result<_, _>>()?;
        self.store(&files)
    }

    /// Issues those of these keys that have no usable file, and writes the values for the chart.
    pub(super) fn issue_for_helm(
        &mut self,
        mut keys: Vec<(Identity, i64)>,
    ) -> Result<String, Failure> {
        keys.retain(|(it, _)| self.usable_file(it).is_none());
        let has_values = self.path.join(helm::FILE_NAME).exists();
        let issued = self.issue(keys)?;
        Ok(if has_values { issued } else { issued + &self.store_helm_values()? })
    }

    /// Brings the files of all keys up to date. Returns a line for each.
    pub(super) fn refresh(&self) -> Result<String, Failure> {
        let (mut files, mut missing) = (Vec::new(), String::new());
        for key in super::newest(self).iter().filter(|it| !it.is_revoked) {
            match self.usable_file(&key.identity) {
                Some(file) => files.push(file),
                None => {
                    let name = key.identity.name();
                    missing += &format!(
                        "{name} has no usable file here: run `coracle keys renew {name}`\n"
                    );
                }
            }
        }
        Ok(self.store(&files)? + &missing)
    }

    /// The key of this name with the present authorities and revocations.
    fn usable_file(&self, identity: &Identity) -> Option<KeyFile> {
        let file = read_key(&self.path_of(identity)).ok();
        file.filter(|it| it.key().identity == *identity).and_then(|it| self.authority.refresh(&it))
    }

    fn path_of(&self, identity: &Identity) -> PathBuf {
        self.path.join(format!("{}.key", identity.name()))
    }

    fn store(&self, files: &[KeyFile]) -> Result<String, Failure> {
        let path = self.path.join(AUTHORITY);
        self.replace(&path, &self.authority.to_text()).map_err(at(&path))?;
        let lines = files.iter().map(|file| {
            let (key, path) = (file.key(), self.path_of(&file.key().identity));
            self.replace(&path, &file.to_text()).map_err(at(&path))?;
            Ok(format!(
                "{}: {}, until {}\n",
                path.display(),
                key.identity.role().word(),
                key.expiry_text()
            ))
        });
        let lines = lines.collect::<Result<String, Failure>>()?;
        let has_values = self.path.join(helm::FILE_NAME).exists();
        Ok(if has_values { lines + &self.store_helm_values()? } else { lines })
    }

    /// Returns a line for the file.
    fn store_helm_values(&self) -> Result<String, Failure> {
        let keys = super::newest(self).into_iter().filter(|it| helm::is_for_pod(&it.identity));
        let files: Vec<_> = keys.filter_map(|it| self.usable_file(&it.identity)).collect();
        let path = self.path.join(helm::FILE_NAME);
        self.replace(&path, &helm::values(&files)).map_err(at(&path))?;
        let (path, count) = (path.display(), files.len());
        Ok(format!("{path}: {count} keys, for `helm upgrade --values {path}`\n"))
    }

    fn replace(&self, path: &Path, text: &str) -> io::Result<()> {
        let temporary = self.path.join(".new");
        let _ = fs::remove_file(&temporary);
        let mut file =
            OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        // A member that runs as another user may be reading this very file.
        if let Ok(old) = fs::metadata(path)
            && fchown(&file, Some(old.uid()), Some(old.gid())).is_ok()
        {
            file.set_permissions(old.permissions())?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)?;
        File::open(&self.path)?.sync_all()
    }
}
