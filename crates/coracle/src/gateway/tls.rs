//! Configures TLS, and finds the name in a client's certificate.

use std::fmt::Display;
use std::sync::Arc;

use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use tokio_rustls::rustls::{RootCertStore, ServerConfig, crypto};
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::rfc4519::COMMON_NAME;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use super::access::{Caller, Proof, is_name};

/// A path, and the text there.
type File = (String, String);

pub(super) fn acceptor(
    chain: &File,
    key: &File,
    authorities: Option<&File>,
) -> Result<TlsAcceptor, String> {
    // `ring` has no post-quantum key exchange, but the driver needs this library anyway.
    #[allow(deprecated)]
    let provider = Arc::new(crypto::ring::default_provider());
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

/// The common name of a verified certificate, or else its first DNS name, URI or mail address.
pub(super) fn caller_in(certificate: &[u8]) -> Option<Caller> {
    let content = x509_cert::Certificate::from_der(certificate).ok()?.tbs_certificate;
    let attributes = content.subject.0.iter().flat_map(|it| it.0.iter());
    let name: Arc<str> = match attributes.rev().find(|it| it.oid == COMMON_NAME) {
        Some(attribute) => str::from_utf8(attribute.value.value()).ok()?.into(),
        None => content.get::<SubjectAltName>().ok()??.1.0.iter().find_map(|name| match name {
            GeneralName::DnsName(it)
            | GeneralName::UniformResourceIdentifier(it)
            | GeneralName::Rfc822Name(it) => Some(it.as_str().into()),
            _ => None,
        })?,
    };
    let proof =
        Proof::Certificate { expiry_s: content.validity.not_after.to_unix_duration().as_secs() };
    is_name(&name).then_some(Caller { name, proof })
}
