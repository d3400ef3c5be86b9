//! The HTTP client for identity providers, and for the commands of `coracle`.

use std::time::Duration;

use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

/// A client that trusts only `authorities`, and connects only to the address of each request: it
/// uses no proxy and follows no redirect. Any status is a response. `timeout` limits each request.
#[must_use]
pub fn new(authorities: &[CertificateDer<'_>], timeout: Duration) -> Agent {
    let roots: Vec<_> = authorities.iter().map(|it| Certificate::from_der(it).to_owned()).collect();
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .unversioned_rustls_crypto_provider(super::tls::provider());
    let config = Agent::config_builder()
        .tls_config(tls.build())
        .timeout_global(Some(timeout))
        .proxy(None)
        .max_redirects(0)
        .http_status_as_error(false)
        // Requests are rare, and a server may have closed an idle connection.
        .max_idle_connections(0)
        .user_agent("coracle");
    config.build().into()
}

/// The certificates in a text in PEM.
#[must_use]
pub fn certificates(pem: &[u8]) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem).flatten().collect()
}
