//! [`Users`]: callers who show a JWT of an identity provider (docs/operating/users.md).

mod fetch;
mod keys;
mod signatures;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::access::{Caller, Proof};
use super::problem::Problem;
use super::{GatewayOptions, Shared, duration, list, lock, report};
use fetch::{FETCH_TIMEOUT, Source};
use keys::Key;

/// Begins the principal of each user. The name of a key cannot have a colon.
pub(super) const PREFIX: &str = "user:";
const SUBJECT_BYTES_MAX: usize = 255 - PREFIX.len();
/// Anyone can send a token with an unknown key, so the provider is asked at most this often.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// The provider's clock may be this much ahead. The end of a token has no such allowance.
const CLOCK_ALLOWANCE_S: u64 = 60;
/// A signature takes longer than the rest of a call, so this many valid tokens are remembered.
const KNOWN_MAX: usize = 1 << 16;

pub(super) struct Users {
    source: Source,
    state: watch::Sender<State>,
    /// Notified when a token names an unknown key.
    is_key_wanted: Notify,
    /// By the hash of the token.
    known: Mutex<BTreeMap<Vec<u8>, Caller>>,
}

#[derive(Default)]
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

    /// The keys that may have signed a token. Waits for new ones if the token names another.
    async fn keys_for(&self, header: &Header) -> Result<Arc<[Key]>, Problem> {
        let (arrived, mut state) = (Instant::now(), self.state.subscribe());
        let has_key = |state: &State| state.keys.iter().any(|it| it.is_named_by(header));
        if !has_key(&state.borrow()) {
            self.is_key_wanted.notify_one();
            let is_settled =
                |it: &State| has_key(it) || it.attempt.as_ref().is_some_and(|it| it.0 >= arrived);
            drop(timeout(FETCH_INTERVAL_MIN + FETCH_TIMEOUT, state.wait_for(is_settled)).await);
        }
        let state = state.borrow();
        match &state.attempt {
            _ if has_key(&state) => Ok(Arc::clone(&state.keys)),
            Some((began, None)) if *began >= arrived => {
                Err(Problem::new(401, "the identity provider does not have the token's key"))
            }
            // A page would take 401 for the end of its login.
            _ => Err(Problem::new(
                503,
                "the token's key is unknown, and the provider does not answer",
            )),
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
        shared.metrics.failed_key_reads.add(trouble.is_some().into());
        let interval = match (&result, &users.source) {
            (Ok(_), Source::Provider(_)) => duration(shared.options.jwt_refresh),
            _ => FETCH_INTERVAL_MIN,
        };
        let text = match &result {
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
        let header = jsonwebtoken::decode_header(token).ok();
        let header =
            header.filter(|it| it.alg.family() != AlgorithmFamily::Hmac).ok_or_else(|| {
                refuse(
                    "the token is not known, and is no JWT with a signature of RSA, ECDSA or EdDSA",
                )
            })?;
        if header.crit.is_some() {
            return Err(refuse("the token has the header crit, and no extension is supported"));
        }
        let keys = users.keys_for(&header).await?;
        let (claims, key) = verify(token, &header, &keys).map_err(|cause| refuse(&cause))?;
        // The provider has signed this token, so the options are probably wrong.
        let on_mismatch = |cause: &String| self.report_refusal(&format!("refused a JWT: {cause}"));
        let name = user_in(&claims, &self.options).inspect_err(on_mismatch);
        let name = name.map_err(|cause| refuse(&cause))?.into();
        let expiry_ms = claims["exp"].as_f64().map_or(0, |seconds| (seconds * 1e3) as i64);
        let caller = Caller { name, proof: Proof::Jwt { expiry_ms, key: key.digest } };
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

/// The claims of a token, and the key that has signed them.
fn verify<'a>(token: &[u8], header: &Header, keys: &'a [Key]) -> Result<(Value, &'a Key), String> {
    let mut rules = Validation::new(header.alg);
    rules.set_required_spec_claims(&["exp", "iss", "sub"]);
    (rules.validate_nbf, rules.validate_aud, rules.leeway) = (true, false, CLOCK_ALLOWANCE_S);
    for key in keys.iter().filter(|it| it.is_named_by(header) && it.allows(header.alg)) {
        return match jsonwebtoken::decode(token, &key.material, &rules).map_err(|it| it.into_kind())
        {
            Ok(token) => Ok((token.claims, key)),
            Err(ErrorKind::InvalidSignature) => continue,
            Err(ErrorKind::ExpiredSignature) => Err("the token has expired".to_string()),
            Err(ErrorKind::ImmatureSignature) => Err("the token is not valid yet".to_string()),
            Err(ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name)) => {
                Err(format!("the token has no valid claim {name}"))
            }
            Err(_) => Err("the token is no valid JWT".to_string()),
        };
    }
    Err("the token's signature is not that of the identity provider".to_string())
}

/// The items of an array, or any other value alone.
fn items(value: &Value) -> &[Value] {
    if let Value::Array(all) = value { all } else { std::slice::from_ref(value) }
}

/// The principal, if the token is meant for this gateway.
fn user_in(claims: &Value, options: &GatewayOptions) -> Result<String, String> {
    let check = |claim: &str, value: &[Value], (option, listed): (&str, &str)| {
        let text = claims[claim].to_string();
        match value.iter().any(|value| list(listed).any(|it| value == it)) {
            true => Ok(()),
            false => Err(format!("its claim {claim} is {text:.200}, and {option} is {listed:?}")),
        }
    };
    let (issuer, audience) = (&claims["iss"], &claims[&options.jwt_audience_claim]);
    check("iss", std::slice::from_ref(issuer), ("jwt.issuer", &options.jwt_issuer))?;
    check(&options.jwt_audience_claim, items(audience), ("jwt.audience", &options.jwt_audience))?;
    let subject = claims["sub"].as_str().filter(|it| (1..=SUBJECT_BYTES_MAX).contains(&it.len()));
    let rule = || format!("its claim sub must have 1 to {SUBJECT_BYTES_MAX} bytes");
    Ok(format!("{PREFIX}{}", subject.ok_or_else(rule)?))
}
