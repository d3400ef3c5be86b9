//! [`MediaDriver`]: finds a running media driver for a connection, or runs an embedded one.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use driver::config::{Encryption, EncryptionConfig};
use runtime::config::Setting as _;
use runtime::config::default_directory;
use runtime::files::Files as _;
use runtime::identity::Identity;
use runtime::invoker::Invoker;
use runtime::{Now, Ports, Work};

use super::options::invalid;
use super::{ConnectOptions, ConnectionError, DriverChoice};
use crate::directory::{DriverDirectory, encryption_errors};

/// The directory of each embedded driver has this prefix, and then a random number.
const DIRECTORY_PREFIX: &str = "coracle-embedded-";
/// If `/dev/shm` has fewer free bytes than this, an embedded driver puts its files into the
/// temporary directory. Its logs are elastic, so this is enough for several longest messages.
const SHARED_MEMORY_BYTES_MIN: u64 = 48 << 20;
/// A driver counts as dead if its heartbeat is older than this, as in Aeron.
const HEARTBEAT_AGE_MAX_MS: i64 = 10_000;
/// A directory that is older than this and has no `cnc.dat` counts as abandoned: no driver needs
/// this long to create that file.
const START_DURATION_MAX: Duration = Duration::from_secs(60);

pub(crate) struct MediaDriver {
    choice: DriverChoice,
    encryption: EncryptionConfig,
    /// The directory of the driver that was last found.
    directory: Option<PathBuf>,
    /// Once started, it is used until the connection ends.
    embedded: Option<EmbeddedDriver>,
}

impl MediaDriver {
    /// `is_local` is whether all members are on loopback.
    pub(crate) fn new(options: &ConnectOptions, is_local: bool) -> Result<Self, ConnectionError> {
        let is_external = matches!(options.driver, DriverChoice::External(_));
        let variable =
            std::env::var_os("CORACLE_KEY_FILE").filter(|it| !it.is_empty() && !is_external);
        let mut encryption = EncryptionConfig::default();
        encryption.key_file = options.key_file.clone().or_else(|| variable.map(Into::into));
        (encryption.secret, encryption.mode) = (options.secret.clone(), options.encryption);
        // Otherwise anyone who poses as a member without the secret would be sent the secret.
        if encryption.secret.is_set() && !is_local && !is_external {
            encryption.mode.get_or_insert(Encryption::Require);
        }
        let (mode, has_key) = (encryption.mode(), encryption.key_file.is_some());
        if mode != Encryption::Off && !has_key && !encryption.secret.is_set() {
            return Err(invalid(
                "encryption",
                mode.show(),
                "needs key_file, secret or secret_file",
            ));
        }
        // Another driver has another key, or none.
        let needs_own = mode == Encryption::Require || has_key && mode != Encryption::Off;
        let choice = match options.driver.clone() {
            DriverChoice::Automatic if mode != Encryption::Off => DriverChoice::Embedded,
            DriverChoice::External(_) if needs_own => {
                let rule =
                    "that driver does the encrypting: set key_file and encryption only there";
                return Err(invalid("driver", "external", rule));
            }
            choice => choice,
        };
        Ok(Self { choice, encryption, directory: None, embedded: None })
    }

    /// Reads and checks the key of the embedded driver.
    pub(crate) fn key(&self, ports: &Ports, now: Now) -> Result<Option<Identity>, ConnectionError> {
        let key = driver::launch::check_keys(&self.encryption, ports, now);
        let key = key.map_err(|error| ConnectionError::InvalidArgument(error.to_string()))?;
        Ok(key.map(|key| key.identity))
    }

    /// Why the driver and its peers have lately refused each other.
    pub(crate) fn refusals(&self) -> Option<String> {
        encryption_errors(self.directory.as_ref()?)
    }

    /// The directory of the driver for the next session. Starts the embedded driver if necessary.
    /// The inner error is temporary: the external driver is not running. The outer error is
    /// permanent.
    pub(crate) fn find(
        &mut self,
        ports: &Ports,
        now: Now,
    ) -> Result<Result<PathBuf, String>, ConnectionError> {
        Ok(self.choose(ports, now)?.inspect(|found| self.directory = Some(found.clone())))
    }

    fn choose(
        &mut self,
        ports: &Ports,
        now: Now,
    ) -> Result<Result<PathBuf, String>, ConnectionError> {
        if let Some(embedded) = &self.embedded {
            return Ok(Ok(embedded.directory.clone()));
        }
        let parent = match &self.choice {
            DriverChoice::External(path) if is_running(path, now) => return Ok(Ok(path.clone())),
            DriverChoice::External(path) => {
                return Ok(Err(format!("no media driver runs in {}", path.display())));
            }
            DriverChoice::Automatic => {
                let standard_directory =
                    std::env::var_os("AERON_DIR").map_or_else(default_directory, Into::into);
                if is_running(&standard_directory, now) {
                    return Ok(Ok(standard_directory));
                }
                default_parent(ports)
            }
            DriverChoice::Embedded => default_parent(ports),
            DriverChoice::EmbeddedIn(parent) => parent.clone(),
        };
        let embedded = EmbeddedDriver::launch(&parent, self.encryption.clone(), ports, now)
            .map_err(|cause| {
                ConnectionError::Failed(format!("the embedded media driver cannot start: {cause}"))
            })?;
        Ok(Ok(self.embedded.insert(embedded).directory.clone()))
    }

    pub(crate) const fn is_embedded(&self) -> bool {
        self.embedded.is_some()
    }

    pub(crate) fn close(&mut self) {
        self.embedded = None;
    }

    /// One pass of the embedded driver, if there is one.
    pub(crate) fn do_work(&mut self, now: Now) -> Result<Work, ConnectionError> {
        let Some(EmbeddedDriver { agents, .. }) = &mut self.embedded else { return Ok(Work::NONE) };
        let work = agents.step(now);
        match agents.halted() {
            None => Ok(work),
            Some(halt) => Err(ConnectionError::Failed(format!("the embedded media driver {halt}"))),
        }
    }
}

/// Dropping it removes its directory.
struct EmbeddedDriver {
    directory: PathBuf,
    agents: Invoker,
}

impl EmbeddedDriver {
    fn launch(
        parent: &Path,
        encryption: EncryptionConfig,
        ports: &Ports,
        now: Now,
    ) -> Result<Self, String> {
        remove_abandoned_directories(parent);
        let directory = parent.join(format!("{DIRECTORY_PREFIX}{:016x}", ports.seed));
        // Fails if the path exists, so another user cannot prepare the directory.
        let created = DirBuilder::new().mode(0o700).create(&directory);
        created.map_err(|error| format!("{}: {error}", directory.display()))?;
        let config = driver::Config { encryption, ..driver::Config::small(&directory) };
        match driver::launch(config, ports, now) {
            Ok(agents) => Ok(Self { directory, agents: Invoker::new(Box::new(agents.together())) }),
            Err(error) => {
                let _ = fs::remove_dir_all(&directory);
                Err(error.to_string())
            }
        }
    }
}

impl Drop for EmbeddedDriver {
    fn drop(&mut self) {
        self.agents.close(os::clock::now());
        // If this fails, the next embedded driver removes the directory.
        let _ = os::files::OsFiles.remove_tree(&self.directory);
    }
}

fn is_running(directory: &Path, now: Now) -> bool {
    let age_ms = DriverDirectory::open(directory).ok().and_then(|it| it.heartbeat_age_ms(now));
    age_ms.is_some_and(|age_ms| age_ms < HEARTBEAT_AGE_MAX_MS) && !is_unlocked(directory)
}

/// Whether the directory has the lock file of a Coracle driver, and no process holds the lock.
fn is_unlocked(directory: &Path) -> bool {
    os::read_only::is_unlocked(&directory.join(driver::LOCK_FILE_NAME))
}

fn default_parent(ports: &Ports) -> PathBuf {
    let shared_memory = Path::new("/dev/shm");
    match ports.files.usable_space(shared_memory) {
        Ok(free) if free >= SHARED_MEMORY_BYTES_MIN => shared_memory.to_path_buf(),
        _ => std::env::temp_dir(),
    }
}

/// Removes the directories of embedded drivers whose processes were killed. In such a directory, no
/// process holds the lock on the lock file. A check of process ids would not work, because
/// containers may share the parent directory.
fn remove_abandoned_directories(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_embedded = entry.file_name().to_string_lossy().starts_with(DIRECTORY_PREFIX)
            && entry.file_type().is_ok_and(|kind| kind.is_dir());
        if is_embedded && is_abandoned(&entry.path()) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

fn is_abandoned(directory: &Path) -> bool {
    // A driver takes its lock before it creates `cnc.dat`. If `cnc.dat` is missing, the driver may
    // still be starting, and may not have taken the lock yet.
    if directory.join(wire::cnc::FILE_NAME).exists() {
        return is_unlocked(directory);
    }
    let age = fs::metadata(directory).and_then(|it| it.modified()).map(|time| time.elapsed());
    matches!(age, Ok(Ok(age)) if age > START_DURATION_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_leaves_this_host_in_clear_text_only_if_an_option_allows_that() {
        let mode =
            |options, is_local| MediaDriver::new(options, is_local).unwrap().encryption.mode();
        let options = ConnectOptions::new().secret("sixteen bytes or more");
        let accepting = options.clone().encryption(Encryption::Accept);
        assert_eq!(mode(&options, false), Encryption::Require);
        assert_eq!([mode(&options, true), mode(&accepting, false)], [Encryption::Accept; 2]);
    }

    #[test]
    fn only_directories_of_dead_embedded_drivers_are_removed() {
        let parent = std::env::temp_dir().join(format!("coracle-leftovers-{}", std::process::id()));
        let create = |name: &str, files: &[&str]| {
            let directory = parent.join(name);
            fs::create_dir_all(&directory).unwrap();
            files.iter().for_each(|file| fs::write(directory.join(file), []).unwrap());
            directory
        };
        let files = [driver::LOCK_FILE_NAME, wire::cnc::FILE_NAME];
        let dead = create("coracle-embedded-dead", &files);
        let starting = create("coracle-embedded-starting", &files[..1]);
        let node_directory = create("coracle-orders", &files);
        let launch = || {
            EmbeddedDriver::launch(
                &parent,
                EncryptionConfig::default(),
                &os::ports(None).unwrap(),
                os::clock::now(),
            )
        };
        let (first, _second) = (launch().unwrap(), launch().unwrap());
        let running = first.directory.clone();
        assert!(!dead.exists() && starting.exists() && node_directory.exists() && running.exists());
        drop(first);
        assert!(!running.exists());
        fs::remove_dir_all(&parent).unwrap();
    }
}
