//! The keys of a run, their changes, and the checks of the wire (I-43 to I-45 in
//! docs/internals/invariants.md).

use std::collections::BTreeMap;

use driver::config::{Encryption, EncryptionConfig};
use memory::buffer::AtomicBuffer;
use memory::error_log::read_errors;
use runtime::random::Rng;
use runtime::secret::Secret;
use rustc_hash::FxHashSet;
use security::{Authority, KeyFile};
use sim::{HostId, SentDatagram, World};
use wire::sealed::{Header, Kind};

use super::fixture::Fixture;
use super::named::named;
use super::node::{DRIVER_DIRECTORY, driver_config};
use super::oracle::Oracle;
use super::plan::{FaultKind, Plan, draw_index};
use super::simulation::SimulationRun;

/// The name of the key of the usual clients.
pub(super) const CLIENT: &str = "trader";
/// No shifted clock gets this far.
const EXPIRY_S: i64 = 1 << 40;

named! {
    /// How the drivers of a run protect their datagrams.
    Wire {
        /// All require keys.
        Keys: "keys",
        /// All require a secret.
        Secret: "secret",
        /// A rollout: at each start a driver gets no keys, or accepts clear text too.
        Mixed: "mixed",
    }
}

impl Plan {
    pub(super) fn requires_encryption(&self) -> bool {
        self.wire.is_some_and(|wire| wire != Wire::Mixed)
    }

    /// The options of a driver whose key has this name. `seed` is that of its process.
    pub(super) fn encryption(&self, name: &str, seed: u64) -> EncryptionConfig {
        let mut config = EncryptionConfig::default();
        config.mode = Some(Encryption::Off);
        let stage = Rng::new(seed, "rollout").below(3);
        let (has_key, has_secret) = match self.wire {
            Some(Wire::Keys) => (true, false),
            Some(Wire::Secret) => (false, true),
            // The others get their keys only when all members have theirs.
            Some(Wire::Mixed) if stage > 0 => (stage == 2 && name.starts_with("member"), true),
            _ => return config,
        };
        config.key_file = has_key.then(|| path_of(name).into());
        config.secret = Secret::new(if has_secret { "a secret of the wire" } else { "" });
        config.mode =
            Some(if self.requires_encryption() { Encryption::Require } else { Encryption::Accept });
        config
    }
}

fn path_of(name: &str) -> String {
    format!("/keys/{name}.key")
}

/// The authority of a run, and the files that it has issued.
pub(super) struct Keys {
    authority: Authority,
    /// By identity.
    files: BTreeMap<String, KeyFile>,
}

impl Keys {
    pub(super) fn new(plan: &Plan, world: &mut World) -> Self {
        let mut keys = Self { authority: Authority::generate(), files: BTreeMap::new() };
        let members = (0..plan.members).map(|id| format!("member:member-{id}"));
        let all = members.chain([format!("client:{CLIENT}"), "backup:backup".into()]);
        all.filter(|_| plan.wire.is_some()).for_each(|it| _ = keys.issue(&it, EXPIRY_S));
        keys.distribute(world);
        keys
    }

    fn issue(&mut self, identity: &str, expiry_s: i64) -> &KeyFile {
        let file = self.authority.issue(identity.parse().expect("it is valid"), expiry_s);
        self.files.insert(identity.to_string(), file.expect("no name has two roles"));
        &self.files[identity]
    }

    /// Each driver reads its file at another time.
    fn distribute(&self, world: &mut World) {
        for file in self.files.values().filter_map(|file| self.authority.refresh(file)) {
            world.mount(path_of(file.key().identity.name()), file.to_text());
        }
    }
}

impl SimulationRun {
    /// Revokes and replaces one key, or takes the next step of a change of the authority.
    pub(super) fn change_keys(&mut self, rng: &mut Rng) {
        let keys = &mut self.keys;
        let identities: Vec<_> = keys.files.keys().cloned().collect();
        if identities.is_empty() {
            return;
        } else if rng.chance(0.3) {
            let identity = &identities[draw_index(rng, identities.len())];
            keys.authority.revoke(keys.files[identity].key().identity.name()).expect("it exists");
            keys.issue(identity, EXPIRY_S);
        } else if keys.authority.is_rotating() {
            keys.authority.retire();
        } else {
            keys.authority.rotate();
            identities.iter().for_each(|identity| _ = keys.issue(identity, EXPIRY_S));
        }
        keys.distribute(&mut self.world);
        self.count_fault(FaultKind::ChangeKeys);
    }
}

impl Oracle {
    pub(super) fn check_principal(&mut self, seen: Option<&[u8]>) {
        if self.principal.is_some_and(|name| Some(name.as_bytes()) != seen) {
            self.fail(format!("I-45: a session has the principal {seen:?}"));
        }
    }
}

/// Sees every datagram of a run.
#[derive(Default)]
pub(super) struct WireCheck {
    pub(super) forbids_clear: bool,
    /// Hosts of a scenario that may have no keys.
    guests: Vec<HostId>,
    nonces: FxHashSet<(HostId, u16, u32, u64)>,
    /// Of each session's first datagram. That of a responder is empty, so a repeated key would
    /// repeat it.
    first_tags: FxHashSet<[u8; 16]>,
    pub(super) violation: Option<String>,
}

impl WireCheck {
    pub(super) fn on_datagram(&mut self, it: &SentDatagram<'_>) {
        let rule = match Header::decode(it.bytes) {
            None if self.forbids_clear && !self.guests.contains(&it.from) => "I-43: clear text",
            Some(Header { kind: Kind::Sealed, index, value }) => {
                let tag = it.bytes.last_chunk().copied().unwrap_or_default();
                if self.nonces.insert((it.from, it.source.port(), index, value))
                    && (value > 0 || self.first_tags.insert(tag))
                {
                    return;
                }
                "I-44: a nonce is used twice"
            }
            _ => return,
        };
        self.violation
            .get_or_insert_with(|| format!("{rule} from {} to {}", it.source, it.destination));
    }

    pub(super) fn sealed_count(&self) -> u64 {
        self.nonces.len() as u64
    }
}

impl Fixture {
    /// The file of a new key, such as `client:alice`, that expires after this many seconds.
    pub fn issue_key(&mut self, identity: &str, seconds: i64) -> String {
        let expiry_s = self.now().epoch_millis() / 1000 + seconds;
        self.simulation.keys.issue(identity, expiry_s).to_text()
    }

    /// Revokes a key, and gives all others their new files.
    ///
    /// # Panics
    /// No key has this name.
    pub fn revoke_key(&mut self, name: &str) {
        self.simulation.keys.authority.revoke(name).expect("the key exists");
        self.simulation.keys.distribute(&mut self.simulation.world);
    }

    /// Starts a driver on a new host, with the content of a key file or without encryption.
    ///
    /// # Panics
    /// The driver does not start.
    pub fn add_guest(&mut self, key: Option<&str>) -> HostId {
        let host = self.add_machine();
        let (path, run) = (path_of(&format!("guest-{}", host.0)), &mut self.simulation);
        crate::lock(&run.wire_check).guests.push(host);
        crate::lock(&run.oracle).principal = None;
        run.world.mount(&path, key.unwrap_or_default());
        let (mut config, now) = (driver_config(&run.plan), run.world.now(host));
        config.encryption.key_file = key.map(|_| path.into());
        run.world.spawn(host, |ports| {
            vec![Box::new(driver::launch(config, ports, now).expect("it starts").together()) as _]
        });
        host
    }

    /// The error log of the driver on a host, a line for each error.
    pub fn driver_errors(&mut self, host: HostId) -> String {
        let path = std::path::Path::new(DRIVER_DIRECTORY).join(wire::cnc::FILE_NAME);
        let Ok(mapping) = self.files(host).map(&path) else { return String::new() };
        let buffer = AtomicBuffer::new(mapping.region().clone());
        let buffers = driver_config(&self.simulation.plan).buffers;
        let lengths = wire::cnc::BufferLengths {
            to_driver: buffers.to_driver_length,
            to_clients: buffers.to_clients_length,
            counters_metadata: 4 * buffers.counters_values_length,
            counters_values: buffers.counters_values_length,
            error_log: buffers.error_log_length,
        };
        let Ok(log) = lengths.sections().map(|it| it.error_log) else { return String::new() };
        read_errors(&buffer.slice(log.offset, log.length)).map(|it| it.text + "\n").collect()
    }
}
