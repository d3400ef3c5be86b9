//! [`Api`]: requests from a pod to the API server of its Kubernetes cluster.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use http_body_util::{BodyExt as _, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto};

use crate::Failure;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Above the length of any object that Kubernetes stores.
const LENGTH_MAX: usize = 4 << 20;

pub(super) struct Api {
    host: String,
    port: u16,
    namespace: String,
    token: String,
    tls: TlsConnector,
    runtime: Runtime,
}

impl Api {
    /// `account` has the files `token` and `ca.crt`. Sends no request yet.
    pub(super) fn new(account: &Path, namespace: &str) -> Result<Self, Failure> {
        let variable =
            |name| env::var(name).map_err(|_| format!("{name} is not set: run this in a pod"));
        let (host, port) =
            (variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
        let read = |name| {
            let path = account.join(name);
            fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            CertificateDer::pem_slice_iter(read("ca.crt")?.as_bytes()).flatten(),
        );
        // `ring` has no post-quantum key exchange, but the driver needs this library anyway.
        #[allow(deprecated)]
        let config = ClientConfig::builder_with_provider(crypto::ring::default_provider().into());
        let config = config.with_safe_default_protocol_versions()?.with_root_certificates(roots);
        Ok(Self {
            host,
            port: port
                .parse()
                .map_err(|_| format!("KUBERNETES_SERVICE_PORT={port}: not a port"))?,
            namespace: namespace.to_string(),
            token: read("token")?.trim().to_string(),
            tls: Arc::new(config.with_no_client_auth()).into(),
            runtime: Builder::new_current_thread().enable_all().build()?,
        })
    }

    /// Returns `None` if the object does not exist, or does not meet a precondition.
    pub(super) fn request(
        &self,
        method: &str,
        (group, kind, name): (&str, &str, &str),
        body: Option<&Value>,
    ) -> Result<Option<Value>, Failure> {
        let path = format!("/{group}/v1/namespaces/{}/{kind}/{name}", self.namespace);
        let request = Request::builder()
            .method(method)
            .uri(&path)
            .header(HOST, "kubernetes.default.svc")
            .header(AUTHORIZATION, format!("Bearer {}", self.token))
            .header(CONTENT_TYPE, "application/json")
            .body(body.map(Value::to_string).unwrap_or_default())?;
        let result = self
            .runtime
            .block_on(async { tokio::time::timeout(TIMEOUT, self.exchange(request)).await? });
        result.map_err(|error| format!("{method} {path} at {}: {error}", self.host).into())
    }

    async fn exchange(&self, request: Request<String>) -> Result<Option<Value>, Failure> {
        let socket = TcpStream::connect((&*self.host, self.port)).await?;
        let stream = self.tls.connect(ServerName::try_from(self.host.clone())?, socket).await?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        // The connection ends when this function drops its sender.
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, LENGTH_MAX).collect().await.map_err(|it| it.to_string())?;
        let body = body.to_bytes();
        match head.status {
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => Ok(None),
            status if status.is_success() => Ok(Some(serde_json::from_slice(&body)?)),
            status => Err(format!("{status}: {}", String::from_utf8_lossy(&body)).into()),
        }
    }
}
