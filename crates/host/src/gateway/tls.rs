//! Configures TLS, and finds the name in a client's certificate.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use tokio_rustls::rustls::{Error, RootCertStore, ServerConfig, crypto};
use x509_cert::Version;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::der::{Any, Decode as _, Tag, Tagged as _};
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::GatewayOptions;
use super::access::{Caller, Proof, is_name};

const NOT_VERSION_3: &str = "expected a certificate of X.509 version 3: issue it with an \
    extension, such as subjectAltName";
const KEY_KINDS: &str = "expected a key of RSA with 2048 to 4096 bits, Ed25519, P-256 or P-384, \
    the last two with their public key, which `openssl ec -in KEY -out NEW` adds";

/// A path, and the text there.
type File = (String, String);

pub(super) struct Tls {
    pub(super) acceptor: TlsAcceptor,
    /// When the gateway's own certificate expires, in seconds since 1970.
    pub(super) expiry_s: Option<u64>,
}

impl Tls {
    pub(super) fn new(
        chain: &File,
        key: &File,
        authorities: Option<&File>,
    ) -> Result<Self, String> {
        // The library accepts some certificates that this parser does not.
        let own = x509_cert::Certificate::from_der(&certificates(chain)?[0]).ok();
        let own = own.as_ref().map(x509_cert::Certificate::tbs_certificate);
        if own.is_some_and(|it| it.version() != Version::V3) {
            return Err(at(chain)(NOT_VERSION_3));
        }
        let expiry_s = own.map(|it| it.validity().not_after.to_unix_duration().as_secs());
        Ok(Self { acceptor: acceptor(chain, key, authorities)?, expiry_s })
    }

    pub(super) fn has_expired(&self) -> bool {
        self.expiry_s.is_some_and(|expiry_s| UnixTime::now().as_secs() > expiry_s)
    }
}

/// Why a handshake was refused; `None` if the peer has only left.
pub(super) fn refusal(error: &io::Error) -> Option<String> {
    let text = error.get_ref()?.downcast_ref::<Error>()?.to_string();
    Some(if text.contains("UnsupportedCertVersion") { NOT_VERSION_3.to_string() } else { text })
}

// `ring` has no post-quantum key exchange, but the driver needs this library anyway.
#[allow(deprecated)]
pub(super) fn provider() -> Arc<crypto::CryptoProvider> {
    Arc::new(crypto::ring::default_provider())
}

fn acceptor(chain: &File, key: &File, authorities: Option<&File>) -> Result<TlsAcceptor, String> {
    let provider = provider();
    let mut verifier = WebPkiClientVerifier::no_client_auth();
    if let Some(file) = authorities {
        let mut roots = RootCertStore::empty();
        certificates(file)?.into_iter().try_for_each(|it| roots.add(it)).map_err(at(file))?;
        let builder =
            WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
        // Health checks and callers with a token have no certificate.
        verifier = builder.allow_unauthenticated().build().map_err(at(file))?;
    }
    let (chain, private) = (certificates(chain)?, PrivateKeyDer::from_pem_slice(key.1.as_bytes()));
    let private =
        private.map_err(|_| at(key)("expected a private key in PEM, without a password"))?;
    provider.key_provider.load_private_key(private.clone_key()).map_err(|_| at(key)(KEY_KINDS))?;
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = builder
        .and_then(|it| it.with_client_cert_verifier(verifier).with_single_cert(chain, private));
    let mut config = config.map_err(at(key))?;
    // A resumed session keeps its certificates, and nothing would check them again.
    if authorities.is_some() {
        (config.session_storage, config.send_tls13_tickets) =
            (Arc::new(NoServerSessionStorage {}), 0);
    }
    Ok(Arc::new(config).into())
}

fn certificates(file: &File) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(file.1.as_bytes()).collect();
    all.ok().filter(|all| !all.is_empty()).ok_or_else(|| at(file)("expected certificates in PEM"))
}

fn at<E: Display>((path, _): &File) -> impl Fn(E) -> String {
    move |cause| format!("{path}: {cause}")
}

fn text_of(value: &Any) -> Option<String> {
    match value.tag() {
        Tag::BmpString => {
            let units = value.value().as_chunks().0.iter().map(|it| u16::from_be_bytes(*it));
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        _ => String::from_utf8(value.value().to_vec()).ok(),
    }
}

/// The common name of a verified certificate, or else its first DNS name, URI or mail address.
pub(super) fn caller_in(certificate: &[u8], options: &GatewayOptions) -> Option<Caller> {
    let certificate = x509_cert::Certificate::from_der(certificate).ok()?;
    let content = certificate.tbs_certificate();
    let name: Arc<str> = match content.subject().iter().filter(|it| it.oid == COMMON_NAME).last() {
        Some(attribute) => text_of(&attribute.value)?.into(),
        None => {
            content.get_extension::<SubjectAltName>().ok()??.1.0.iter().find_map(
                |name| match name {
                    GeneralName::DnsName(it)
                    | GeneralName::UniformResourceIdentifier(it)
                    | GeneralName::Rfc822Name(it) => Some(it.as_str().into()),
                    _ => None,
                },
            )?
        }
    };
    let proof =
        Proof::Certificate { expiry_s: content.validity().not_after.to_unix_duration().as_secs() };
    is_name(&name, options).then_some(Caller { name, proof })
}
