//! [`Source`]: reads the keys of an identity provider from a file, or from the provider itself.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::body::Bytes;
use hyper::header::{ACCEPT, HOST, LOCATION, USER_AGENT};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::keys::{self, Key};
use crate::gateway::server::Stream;
use crate::gateway::{GatewayOptions, tls};

pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const LENGTH_MAX: usize = 1 << 20;

type Failure = Box<dyn Error + Send + Sync>;

pub(super) enum Source {
    File(PathBuf),
    Provider(Provider),
}

pub(super) struct Provider {
    address: Uri,
    /// Whether the address is that of the provider's description, which names that of its keys.
    is_description: bool,
    tls: TlsConnector,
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
        let tls = connector(options.jwt_ca.as_deref(), address.scheme_str() == Some("https"))?;
        Ok(Self::Provider(Provider { address, is_description, tls }))
    }

    /// A wrong file is an error at once. A provider may just be down.
    pub(super) fn read_at_start(&self) -> Result<Vec<Key>, String> {
        let Self::File(path) = self else { return Ok(Vec::new()) };
        let keys = Some(read_file(path)?).filter(|keys| !keys.is_empty());
        keys.ok_or_else(|| format!("{}: it has {}", path.display(), keys::NO_KEYS))
    }

    pub(super) async fn read(&self) -> Result<Vec<Key>, String> {
        let read = async {
            match self {
                Self::File(path) => {
                    let path = path.clone();
                    let task = tokio::task::spawn_blocking(move || read_file(&path));
                    task.await.map_err(|error| error.to_string())?
                }
                Self::Provider(provider) => provider.keys().await,
            }
        };
        let late = |_| Err(format!("the keys for JWTs have not arrived within {FETCH_TIMEOUT:?}"));
        timeout(FETCH_TIMEOUT, read).await.unwrap_or_else(late)
    }
}

fn parse(address: &str) -> Option<Uri> {
    let address: Uri = address.parse().ok()?;
    (matches!(address.scheme_str(), Some("http" | "https")) && address.host().is_some())
        .then_some(address)
}

fn read_file(path: &Path) -> Result<Vec<Key>, String> {
    let text = os::read_only::read(path, LENGTH_MAX as u64).map_err(|error| error.to_string());
    // A file in PEM is empty once its last key is withdrawn.
    let keys = text
        .and_then(|it| if it.trim_ascii().is_empty() { Ok(Vec::new()) } else { keys::parse(&it) });
    keys.map_err(|cause| format!("{}: {cause}", path.display()))
}

fn connector(authorities: Option<&Path>, is_needed: bool) -> Result<TlsConnector, String> {
    let (mut roots, place) = (RootCertStore::empty(), authorities.map(Path::display));
    roots.add_parsable_certificates(match authorities {
        Some(path) => CertificateDer::pem_file_iter(path).into_iter().flatten().flatten().collect(),
        None => rustls_native_certs::load_native_certs().certs,
    });
    match place {
        Some(path) if roots.is_empty() => Err(format!("{path}: expected certificates in PEM")),
        None if roots.is_empty() && is_needed => {
            Err("this host has no certificate authorities: name a file in jwt.ca".to_string())
        }
        _ => {
            let builder = ClientConfig::builder_with_provider(tls::provider());
            let builder =
                builder.with_safe_default_protocol_versions().map_err(|it| it.to_string())?;
            Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
        }
    }
}

impl Provider {
    async fn keys(&self) -> Result<Vec<Key>, String> {
        let mut address = self.address.clone();
        if self.is_description {
            let text = self.get(&address).await.map_err(|cause| format!("{address}: {cause}"))?;
            let description: Value = serde_json::from_slice(&text).unwrap_or_default();
            let is_as_safe =
                |it: &Uri| [address.scheme_str(), Some("https")].contains(&it.scheme_str());
            let named = description["jwks_uri"].as_str().and_then(parse).filter(is_as_safe);
            address = named.ok_or_else(|| format!("{address}: expected a jwks_uri with https"))?;
        }
        let text = self.get(&address).await.map_err(|cause| cause.to_string());
        text.and_then(|it| keys::parse(&it)).map_err(|cause| format!("{address}: {cause}"))
    }

    async fn get(&self, address: &Uri) -> Result<Bytes, Failure> {
        let is_secure = address.scheme_str() == Some("https");
        let host = address.host().unwrap_or_default().trim_matches(['[', ']']).to_string();
        let port = address.port_u16().unwrap_or(if is_secure { 443 } else { 80 });
        let socket = TcpStream::connect((&*host, port)).await?;
        let stream: Box<dyn Stream> = match is_secure {
            true => Box::new(self.tls.connect(ServerName::try_from(host)?, socket).await?),
            false => Box::new(socket),
        };
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let request = Request::get(address.path_and_query().map_or("/", |it| it.as_str()))
            .header(HOST, address.authority().map_or("", |it| it.as_str()))
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, "coracle")
            .body(Empty::<Bytes>::new())?;
        let exchange = async move {
            let response = sender.send_request(request).await?;
            match (response.status(), response.headers().get(LOCATION)) {
                (StatusCode::OK, _) => {}
                (_, Some(target)) => {
                    return Err(format!("moved to {target:?}: set jwt.keys").into());
                }
                (status, None) => return Err(format!("the status is {status}").into()),
            }
            Ok(Limited::new(response.into_body(), LENGTH_MAX).collect().await?.to_bytes())
        };
        // The connection ends when the exchange drops its sender.
        tokio::join!(exchange, connection).0
    }
}
