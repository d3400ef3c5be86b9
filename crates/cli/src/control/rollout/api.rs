//! [`Api`]: requests from a pod to the API server of its Kubernetes cluster.

use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use host::gateway::http_client;
use serde_json::Value;
use ureq::http::header::{AUTHORIZATION, CONTENT_TYPE};
use ureq::http::{Request, StatusCode, request};

use crate::Failure;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Above the length of any object that Kubernetes stores.
const LENGTH_MAX: u64 = 4 << 20;

pub(super) struct Api {
    /// `HOST:PORT`.
    address: String,
    namespace: String,
    token: String,
    client: ureq::Agent,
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
        let authorities = http_client::certificates(read("ca.crt")?.as_bytes());
        let port: u16 =
            port.parse().map_err(|_| format!("KUBERNETES_SERVICE_PORT={port}: not a port"))?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        Ok(Self {
            address: format!("{host}:{port}"),
            namespace: namespace.to_string(),
            token: read("token")?.trim().to_string(),
            client: http_client::new(&authorities, TIMEOUT),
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
            .uri(format!("https://{}{path}", self.address))
            .header(AUTHORIZATION, format!("Bearer {}", self.token))
            .header(CONTENT_TYPE, "application/json");
        let result = self.exchange(request, body);
        result.map_err(|error| format!("{method} {path} at {}: {error}", self.address).into())
    }

    fn exchange(
        &self,
        request: request::Builder,
        body: Option<&Value>,
    ) -> Result<Option<Value>, Failure> {
        let response = match body {
            Some(body) => self.client.run(request.body(body.to_string())?)?,
            None => self.client.run(request.body(())?)?,
        };
        let (head, body) = response.into_parts();
        let body = body.into_with_config().limit(LENGTH_MAX).read_to_vec()?;
        match head.status {
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => Ok(None),
            status if status.is_success() => Ok(Some(serde_json::from_slice(&body)?)),
            status => Err(format!("{status}: {}", String::from_utf8_lossy(&body)).into()),
        }
    }
}
