//! [`KeyKeeper`]: loads the driver's keys, follows changes of their file, and publishes the
//! counters and errors of the sockets.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use memory::counters::Counter;
use runtime::background::Background;
use runtime::files::Files;
use runtime::identity::Audience;
use runtime::network::{Socket, SocketOptions};
use runtime::secret::{Secret, essence};
use runtime::{Nanos, Now, Ports};
use security::{FILE_LENGTH_MAX, IssuedKey, KeyFile, Keyring, Policy};
use wire::counters::table::encryption as rows;
use wire::sealed::OVERHEAD;

use super::revocations::RevocationsFile;
use super::socket::SealedSocket;
use super::{Shared, State};
use crate::LaunchError;
use crate::channel::MTU_MAX;
use crate::conductor::proxy::{ClientProxy, CounterOwnership};
use crate::config::{Encryption, EncryptionConfig};
use crate::refusal::Refusal;

/// Who captures a handshake can test guesses of the secret.
const SECRET_BYTES_MIN: usize = 16;
/// An error that goes on is logged once in this time.
const REPEAT_INTERVAL: Nanos = Nanos::from_secs(10);
/// After this many different errors, new ones name no host. So strangers cannot fill the error log.
const TEXTS_MAX: usize = 128;

/// The result of reading a key file that has changed.
pub(super) type Reading = Result<(IssuedKey, Keyring), String>;

pub(crate) struct KeyKeeper {
    pub(crate) shared: Arc<Shared>,
    /// That of channels without `peer`.
    pub(crate) audience: Audience,
    file: Option<WatchedFile>,
    /// With their indexes in [`rows::COUNTERS`].
    counters: Vec<(usize, Counter)>,
    logged_at: BTreeMap<String, Nanos>,
}

struct WatchedFile {
    key: IssuedKey,
    background: Box<dyn Background>,
    /// The task that reads the file has the second reference.
    reader: Arc<Mutex<Reader>>,
    /// Why the file is not in force, and for how many ticks. It may be half copied for a moment.
    failure: Option<(String, u32)>,
}

struct Reader {
    files: Arc<dyn Files>,
    path: PathBuf,
    secrets: Vec<Vec<u8>>,
    /// The content at the last reading, if that was valid.
    content: Option<Vec<u8>>,
    revocations: Option<RevocationsFile>,
    /// Why these were not stored, until the conductor has logged it.
    store_failure: Option<String>,
}

impl Reader {
    /// `None` if the file is unchanged. `present` is the key that a new one replaces.
    fn read(
        &mut self,
        present: Option<&IssuedKey>,
        now_s: i64,
    ) -> io::Result<Option<(IssuedKey, Keyring)>> {
        let known = self.content.take();
        let content = self.files.read_start(&self.path, FILE_LENGTH_MAX)?;
        if known.as_ref() == Some(&content) {
            self.content = known;
            return Ok(None);
        }
        let file = KeyFile::parse(&content).map_err(invalid)?;
        let (key, identity) = (file.key(), &file.key().identity);
        if let Some(present) = present.map(|it| &it.identity).filter(|it| *it != identity) {
            return Err(invalid(format!("it has the key of {identity}, expected {present}")));
        } else if key.expiry_s <= now_s {
            let expiry = key.expiry_text();
            return Err(invalid(format!("the key of {identity} expired at {expiry}: renew it")));
        }
        self.content = Some(content);
        Ok(Some((key.clone(), Keyring::new(Some(&file), &self.secrets))))
    }

    fn store_revocations(&mut self, keys: &Keyring) {
        let Some(file) = &mut self.revocations else { return };
        self.store_failure = file.store(&*self.files, &keys.revoked).err().map(|error| {
            format!("encryption: cannot remember revocations: {}: {error}", file.path.display())
        });
    }
}

fn invalid(cause: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.to_string())
}

fn read_secrets(config: &EncryptionConfig, files: &dyn Files) -> Result<Vec<Vec<u8>>, LaunchError> {
    let is_required = config.mode() == Encryption::Require;
    let read = |mut secret: Secret| {
        let path = secret.file().unwrap_or_else(|| Path::new("secret")).to_path_buf();
        let result = secret.read(&|path, length| files.read_start(path, length));
        let result = result.and_then(|()| match essence(secret.bytes()) {
            bytes if is_required && bytes.len() < SECRET_BYTES_MIN => Err(invalid(format!(
                "encryption=require needs a secret of at least {SECRET_BYTES_MIN} random bytes: \
                 make one with `openssl rand -hex 32`, or set encryption=accept"
            ))),
            bytes => Ok(bytes.to_vec()),
        });
        result.map_err(|error| LaunchError::Io { path, error })
    };
    // A peer with only the secret has no role, and so would have every right.
    let are_used = !is_required || config.key_file.is_none();
    let secrets = [&config.secret, &config.second_secret].into_iter();
    secrets.filter(|it| are_used && it.is_set()).cloned().map(read).collect()
}

impl KeyKeeper {
    /// `None` if the driver does not encrypt.
    pub(crate) fn load(
        config: &EncryptionConfig,
        ports: &Ports,
        now: Now,
    ) -> Result<Option<Self>, LaunchError> {
        if config.mode() == Encryption::Off {
            return Ok(None);
        }
        let (secrets, now_s) = (read_secrets(config, &*ports.files)?, now.epoch_millis() / 1000);
        let (file, keys) = match config.key_file.clone() {
            None => (None, Keyring::new(None, &secrets)),
            Some(path) => {
                let files = Arc::clone(&ports.files);
                let (content, revocations, store_failure) = Default::default();
                let mut reader = Reader {
                    files,
                    path: path.clone(),
                    secrets,
                    content,
                    revocations,
                    store_failure,
                };
                let read =
                    reader.read(None, now_s).map_err(|error| LaunchError::Io { path, error });
                let (key, mut keys) = read?.expect("the first content is new");
                if let Some(path) = config.revocations_file.clone() {
                    let file =
                        RevocationsFile::load(&*ports.files, path.clone(), &mut keys.revoked);
                    reader.revocations =
                        Some(file.map_err(|error| LaunchError::Io { path, error })?);
                }
                let (background, reader) = (ports.background(), Arc::new(Mutex::new(reader)));
                (Some(WatchedFile { key, background, reader, failure: None }), keys)
            }
        };
        let accepts_clear = config.mode() == Encryption::Accept;
        let policy = Policy { accepts_clear, exempt: config.exempt_hosts.0.clone() };
        let (tick, has_news, values, refusals, learned) = Default::default();
        let (keys, expiries_s) = (Arc::new(keys), [i64::MAX; 4]);
        let state = Mutex::new(State { keys, now_s, expiries_s, refusals, learned, reading: None });
        let shared = Shared { policy, clock: now.mono.0.into(), tick, has_news, values, state };
        shared.value(rows::MODE).store(config.mode() as i64, Relaxed);
        let audience = config.peers.clone().with(file.as_ref().map(|it| &it.key.identity));
        let (counters, logged_at) = Default::default();
        Ok(Some(Self { shared: Arc::new(shared), audience, file, counters, logged_at }))
    }

    /// The key of a driver with these options, after the checks of its start.
    pub(crate) fn into_key(self) -> Option<IssuedKey> {
        self.file.map(|file| file.key)
    }

    /// Call this before clients connect: they learn from a counter that the driver has a key.
    pub(crate) fn add_counters(&mut self, proxy: &mut ClientProxy) -> Result<(), Refusal> {
        let of_keys = [
            rows::KEY_VALIDITY,
            rows::PEER_VALIDITY,
            rows::RELOADS,
            rows::FILE_INVALID,
            rows::REVOKED_KEYS,
        ];
        for (index, row) in rows::COUNTERS.iter().enumerate() {
            let label = match &self.file {
                None if of_keys.contains(row) => continue,
                Some(it) if *row == rows::KEY_VALIDITY => {
                    format!("{}: {}", row.label, it.key.identity)
                }
                _ => row.label.to_string(),
            };
            let ownership = CounterOwnership { registration_id: 0, owner: 0, reference: 0 };
            self.counters.push((index, proxy.allocate(row.type_id, &[], &label, ownership, 0)?));
        }
        self.publish();
        Ok(())
    }

    /// Makes a new socket encrypt.
    pub(crate) fn seal(
        &self,
        socket: Box<dyn Socket>,
        options: &SocketOptions,
    ) -> Result<Box<dyn Socket>, Refusal> {
        let group = options.connect.map(|it| it.ip()).filter(|it| it.is_multicast());
        match group.or(options.group) {
            None => Ok(Box::new(SealedSocket::new(socket, options.connect, &self.shared))),
            Some(_) if self.shared.policy.accepts_clear => Ok(socket),
            Some(group) => Err(Refusal::channel(format!(
                "{group}: multicast is not encrypted, because each receiver could forge the \
                 stream; with encryption=require, use control-mode=dynamic or manual"
            ))),
        }
    }

    /// The audience of a channel with this value of `peer`.
    pub(crate) fn audience_of(
        &self,
        peer: Option<&Result<Audience, String>>,
    ) -> Result<Audience, Refusal> {
        peer.cloned().unwrap_or_else(|| Ok(self.audience.clone())).map_err(Refusal::channel)
    }

    pub(crate) fn check_mtu(mtu: i32) -> Result<(), Refusal> {
        match MTU_MAX - OVERHEAD as i32 {
            max if mtu <= max => Ok(()),
            max => Err(Refusal::channel(format!(
                "mtu={mtu}: expected at most {max}, or encryption=off"
            ))),
        }
    }

    /// Called in each full pass of the conductor.
    pub(crate) fn poll(&mut self, proxy: &mut ClientProxy, now: Nanos) {
        self.shared.advance(now);
        if !self.shared.has_news.load(Relaxed) {
            return;
        }
        let mut state = self.shared.state();
        self.shared.has_news.store(false, Relaxed);
        match (state.reading.take(), &mut self.file) {
            (Some(Ok((key, mut keys))), Some(file)) => {
                keys.revoked.merge(&state.keys.revoked);
                (file.key, file.failure, state.keys) = (key, None, Arc::new(keys));
                self.shared.value(rows::RELOADS).fetch_add(1, Relaxed);
                self.shared.tick.fetch_add(1, Relaxed);
            }
            (Some(Err(text)), Some(file)) => {
                file.failure =
                    Some((text, file.failure.take().map_or(0, |it| it.1.saturating_add(1))));
            }
            _ => {}
        }
        let learned = std::mem::take(&mut state.learned);
        if learned.count() > 0 {
            let known = &mut Arc::make_mut(&mut state.keys).revoked;
            let before = known.count();
            known.merge(&learned);
            self.shared.tick.fetch_add((known.count() > before).into(), Relaxed);
        }
        let refusals = std::mem::take(&mut state.refusals);
        drop(state);
        for refusal in refusals {
            let mut text = refusal.text();
            if self.logged_at.len() >= TEXTS_MAX && !self.logged_at.contains_key(&text) {
                text = security::Refusal { host: None, stream_id: 0, ..refusal }.text();
            }
            self.log(text, proxy, now);
        }
        self.publish();
    }

    /// Lets the sockets check their sessions, and reads the key file in the background.
    pub(crate) fn on_timer(&mut self, proxy: &mut ClientProxy, now: Now) {
        let now_s = now.epoch_millis() / 1000;
        let mut state = self.shared.state();
        state.expiries_s.rotate_right(1);
        (state.expiries_s[0], state.now_s) = (i64::MAX, now_s);
        let keys = Arc::clone(&state.keys);
        drop(state);
        self.shared.tick.fetch_add(1, Relaxed);
        self.publish();
        let Some(file) = &mut self.file else { return };
        let store_failure = file.reader.try_lock().ok().and_then(|mut it| it.store_failure.take());
        if Arc::strong_count(&file.reader) == 1 {
            let (reader, shared, key) =
                (file.reader.clone(), self.shared.clone(), file.key.clone());
            file.background.run(Box::new(move || {
                let Ok(mut reader) = reader.lock() else { return };
                reader.store_revocations(&keys);
                let Some(reading) = reader.read(Some(&key), now_s).transpose() else { return };
                let path = reader.path.display();
                let describe =
                    |cause| format!("encryption: the earlier keys stay: {path}: {cause}");
                shared.state().reading = Some(reading.map_err(describe));
                shared.has_news.store(true, Relaxed);
            }));
        }
        let read_failure = file.failure.clone().filter(|it| it.1 > 0).map(|it| it.0);
        for text in read_failure.into_iter().chain(store_failure) {
            self.log(text, proxy, now.mono);
        }
    }

    fn log(&mut self, text: String, proxy: &mut ClientProxy, now: Nanos) {
        if self.logged_at.get(&text).is_none_or(|at| now - *at >= REPEAT_INTERVAL) {
            proxy.error(&text);
            self.logged_at.insert(text, now);
        }
    }

    fn publish(&mut self) {
        if let Some(WatchedFile { key, failure, .. }) = &self.file {
            let state = self.shared.state();
            let first_s = state.expiries_s.into_iter().fold(key.expiry_s, i64::min);
            for (row, at_s) in [(rows::KEY_VALIDITY, key.expiry_s), (rows::PEER_VALIDITY, first_s)]
            {
                let left_ns = at_s.saturating_sub(state.now_s).saturating_mul(1_000_000_000);
                self.shared.value(row).store(left_ns, Relaxed);
            }
            self.shared.value(rows::REVOKED_KEYS).store(state.keys.revoked.count() as i64, Relaxed);
            self.shared.value(rows::FILE_INVALID).store(failure.is_some().into(), Relaxed);
        }
        for (index, counter) in &mut self.counters {
            counter.set_release(self.shared.values[*index].load(Relaxed));
        }
    }
}
