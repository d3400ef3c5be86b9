//! [`Source`]: reads the keys of an identity provider from a file, or from the provider itself.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tokio::time::timeout;
use ureq::Agent;
use ureq::http::header::{ACCEPT, LOCATION};
use ureq::http::{StatusCode, Uri};

use super::keys::{self, Key};
use crate::gateway::{GatewayOptions, http_client};

pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const LENGTH_MAX: u64 = 1 << 20;

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Clone)]
pub(super) enum Source {
    File(PathBuf),
    Provider(Provider),
}

#[derive(Clone)]
pub(super) struct Provider {
    address: Uri,
    /// Whether the address is that of the provider's description, which names that of its keys.
    is_description: bool,
    client: Agent,
}

impl Source {
    pub(super) fn new(issuer: &str, options: &GatewayOptions) -> Result<Self, String> {
        let (given, is_description) = (options.jwt_keys.trim(), options.jwt_keys.trim().is_empty());
        if !is_description && !given.contains("://") {
            return Ok(Self::File(given.into()));
        }
        let description =
            format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let address =
            parse(if is_description { &description } else { given }).ok_or_else(|| {
                let (name, value) =
                    if is_description { ("issuer", issuer) } else { ("keys", given) };
                format!("jwt.{name}={value}: expected an address with https, or a file in jwt.keys")
            })?;
        let client = client(options.jwt_ca.as_deref(), address.scheme_str() == Some("https"))?;
        Ok(Self::Provider(Provider { address, is_description, client }))
    }

    /// A wrong file is an error at once. A provider may just be down.
    pub(super) fn read_at_start(&self) -> Result<Vec<Key>, String> {
        let Self::File(path) = self else { return Ok(Vec::new()) };
        let keys = Some(read_file(path)?).filter(|keys| !keys.is_empty());
        keys.ok_or_else(|| format!("{}: it has {}", path.display(), keys::NO_KEYS))
    }

    pub(super) async fn read(&self) -> Result<Vec<Key>, String> {
        let source = self.clone();
        let task = tokio::task::spawn_blocking(move || match source {
            Self::File(path) => read_file(&path),
            Self::Provider(provider) => provider.keys(),
        });
        let late = |_| format!("the keys for JWTs have not arrived within {FETCH_TIMEOUT:?}");
        timeout(FETCH_TIMEOUT, task).await.map_err(late)?.map_err(|error| error.to_string())?
    }
}

fn parse(address: &str) -> Option<Uri> {
    let address: Uri = address.parse().ok()?;
    (matches!(address.scheme_str(), Some("http" | "https")) && address.host().is_some())
        .then_some(address)
}

fn read_file(path: &Path) -> Result<Vec<Key>, String> {
    let text = os::read_only::read(path, LENGTH_MAX).map_err(|error| error.to_string());
    // A file in PEM is empty once its last key is withdrawn.
    let keys = text
        .and_then(|it| if it.trim_ascii().is_empty() { Ok(Vec::new()) } else { keys::parse(&it) });
    keys.map_err(|cause| format!("{}: {cause}", path.display()))
}

fn client(authorities: Option<&Path>, is_needed: bool) -> Result<Agent, String> {
    let roots = match authorities {
        Some(path) => http_client::certificates(&std::fs::read(path).unwrap_or_default()),
        None => rustls_native_certs::load_native_certs().certs,
    };
    match authorities.map(Path::display) {
        Some(path) if roots.is_empty() => Err(format!("{path}: expected certificates in PEM")),
        None if roots.is_empty() && is_needed => {
            Err("this host has no certificate authorities: name a file in jwt.ca".to_string())
        }
        _ => Ok(http_client::new(&roots, FETCH_TIMEOUT)),
    }
}

impl Provider {
    fn keys(&self) -> Result<Vec<Key>, String> {
        let mut address = self.address.clone();
        if self.is_description {
            let text = self.get(&address).map_err(|cause| format!("{address}: {cause}"))?;
            let description: Value = serde_json::from_slice(&text).unwrap_or_default();
            let is_as_safe =
                |it: &Uri| [address.scheme_str(), Some("https")].contains(&it.scheme_str());
            let named = description["jwks_uri"].as_str().and_then(parse).filter(is_as_safe);
            address = named.ok_or_else(|| format!("{address}: expected a jwks_uri with https"))?;
        }
        let text = self.get(&address).map_err(|cause| cause.to_string());
        text.and_then(|it| keys::parse(&it)).map_err(|cause| format!("{address}: {cause}"))
    }

    fn get(&self, address: &Uri) -> Result<Vec<u8>, Failure> {
        let response = self.client.get(address).header(ACCEPT, "application/json").call()?;
        let (head, body) = response.into_parts();
        match (head.status, head.headers.get(LOCATION)) {
            (StatusCode::OK, _) => Ok(body.into_with_config().limit(LENGTH_MAX).read_to_vec()?),
            (_, Some(target)) => Err(format!("moved to {target:?}: set jwt.keys").into()),
            (status, None) => Err(format!("the status is {status}").into()),
        }
    }
}
