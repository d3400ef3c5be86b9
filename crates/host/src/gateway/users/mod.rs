//! [`Users`]: callers who show a JWT of an identity provider (docs/operating/users.md).

mod fetch;
mod keys;
mod signatures;
mod token;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::access::{Caller, Proof};
use super::problem::Problem;
use super::{GatewayOptions, Shared, duration, list, lock, report};
use fetch::{FETCH_TIMEOUT, Source};
use keys::Key;
use token::Token;

/// Begins the principal of each user. The name of a key cannot have a colon.
pub(super) const PREFIX: &str = "user:";
/// Anyone can send a token with an unknown key, so the provider is asked at most this often.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// A signature takes longer than the rest of a call, so this many valid tokens are remembered.
const KNOWN_MAX: usize = 1 << 16;

pub(super) struct Users {
    source: Source,
    state: watch::Sender<State>,
    /// Notified when no known key has signed a token.
    is_key_wanted: Notify,
    /// By the hash of the token.
    known: Mutex<BTreeMap<Vec<u8>, Caller>>,
}

#[derive(Clone, Default)]
struct State {
    /// They stay in force while the provider is down.
    keys: Arc<[Key]>,
    /// When the last attempt to read them began, and why it has failed.
    attempt: Option<(Instant, Option<String>)>,
}

impl Users {
    /// `None` unless the options name an issuer.
    pub(super) fn new(options: &GatewayOptions) -> Result<Option<Self>, String> {
        let Some(issuer) = list(&options.jwt_issuer).next() else {
            let texts = [&options.jwt_issuer, &options.jwt_audience, &options.jwt_keys];
            let is_unused = texts.iter().all(|it| it.is_empty());
            return if is_unused { Ok(None) } else { Err("jwt.issuer is missing".to_string()) };
        };
        if list(&options.jwt_audience).next().is_none() {
            let reason = "otherwise the tokens of the provider's other applications would pass";
            return Err(format!("jwt.audience is missing: {reason}"));
        }
        let source = Source::new(issuer, options)?;
        let keys = source.read_at_start()?.into();
        signatures::install();
        let state = watch::Sender::new(State { keys, attempt: None });
        Ok(Some(Self { source, state, is_key_wanted: Notify::new(), known: Mutex::default() }))
    }

    pub(super) fn key_count(&self) -> usize {
        self.state.borrow().keys.len()
    }

    pub(super) fn has_key(&self, digest: &[u8; 32]) -> bool {
        self.state.borrow().keys.iter().any(|it| it.digest == *digest)
    }

    /// Why the keys may be out of date.
    pub(super) fn trouble(&self) -> Option<String> {
        match &self.state.borrow().attempt {
            Some((_, trouble)) => trouble.clone(),
            None => Some("the keys of the identity provider are not read yet".to_string()),
        }
    }

    /// The digest of the key that has signed a token. Waits for new keys if no known one has,
    /// because a token need not name its key, and a new key may have the name of an old one.
    async fn signer_of(&self, token: &Token<'_>) -> Result<[u8; 32], Problem> {
        let (arrived, mut state) = (Instant::now(), self.state.subscribe());
        let deadline = arrived + FETCH_INTERVAL_MIN + FETCH_TIMEOUT;
        let mut is_late = false;
        loop {
            let State { keys, attempt } = state.borrow_and_update().clone();
            if let Some(signer) = token.signer(&keys) {
                return Ok(signer);
            }
            let is_read = attempt.filter(|it| it.0 >= arrived).map(|it| it.1.is_none());
            if is_read.is_none() && !is_late {
                self.is_key_wanted.notify_one();
                is_late = !matches!(timeout_at(deadline, state.changed()).await, Ok(Ok(())));
                continue;
            }
            let name = token.key_name();
            let is_named = name.is_some() && keys.iter().any(|it| it.name.as_deref() == name);
            let (status, cause) = match is_read {
                _ if is_named => {
                    (401, "the token's signature is not that of the identity provider")
                }
                Some(true) => (401, "the identity provider does not have the token's key"),
                // A page would take 401 for the end of its login.
                _ => (503, "the token's key is unknown, and the provider does not answer"),
            };
            return Err(Problem::new(status, cause));
        }
    }
}

/// Follows the keys of the provider.
pub(super) async fn refresh(shared: Arc<Shared>) {
    let Some(users) = &shared.users else { return };
    let mut reported = None;
    loop {
        let began = Instant::now();
        let result = users.source.read().await;
        let trouble = result.as_ref().err().cloned();
        shared.metrics.failed_key_reads.inc_by(trouble.is_some().into());
        let interval = match (&result, &users.source) {
            (Ok(_), Source::Provider(_)) => duration(shared.options.jwt_refresh),
            _ => FETCH_INTERVAL_MIN,
        };
        let text = match &result {
            Ok(keys) if keys.is_empty() => format!("the identity provider has {}", keys::NO_KEYS),
            Ok(keys) => format!("the identity provider has the keys {}", keys::names(keys)),
            Err(cause) => format!("{cause}; keeping {} keys for JWTs", users.key_count()),
        };
        if reported.replace(text.clone()).as_ref() != Some(&text) {
            report(&text);
        }
        users.state.send_modify(|state| {
            state.keys = result.map_or_else(|_| Arc::clone(&state.keys), Arc::from);
            state.attempt = Some((began, trouble));
        });
        sleep_until(began + FETCH_INTERVAL_MIN).await;
        let rest = interval.saturating_sub(FETCH_INTERVAL_MIN);
        let _ = timeout(rest, users.is_key_wanted.notified()).await;
    }
}

impl Shared {
    pub(super) async fn identify(
        &self,
        users: &Users,
        token: &[u8],
        token_hash: Vec<u8>,
    ) -> Result<Caller, Problem> {
        let refuse = |cause: &str| Problem::new(401, cause);
        let known = lock(&users.known).get(&token_hash).cloned();
        if let Some(caller) = known.filter(|it| self.check_proof(it).is_ok()) {
            return Ok(caller);
        }
        let token = Token::parse(token).map_err(refuse)?;
        let key = users.signer_of(&token).await?;
        let expiry_ms = token.expiry_ms(os::clock::now().epoch_millis()).map_err(refuse)?;
        // The provider has signed this token, so the options are probably wrong.
        let on_mismatch = |cause: &String| self.report_refusal(&format!("refused a JWT: {cause}"));
        let name = token.user(&self.options).inspect_err(on_mismatch);
        let name = name.map_err(|cause| refuse(&cause))?.into();
        let caller = Caller { name, proof: Proof::Jwt { expiry_ms, key } };
        self.check_proof(&caller).map_err(refuse)?;
        let mut known = lock(&users.known);
        if known.len() >= KNOWN_MAX {
            // The hashes are random, so this forgets any token.
            let next = known.range(token_hash.clone()..).next().map(|it| it.0.clone());
            next.and_then(|it| known.remove(&it)).or_else(|| Some(known.pop_first()?.1));
        }
        known.insert(token_hash, caller.clone());
        Ok(caller)
    }
}

/// The items of an array, or any other value alone.
fn items(value: &Value) -> &[Value] {
    if let Value::Array(all) = value { all } else { std::slice::from_ref(value) }
}
