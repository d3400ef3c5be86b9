//! The options of a gateway, which are also the flags of `coracle gateway`.

use std::path::PathBuf;

use runtime::Nanos;

use crate::monitor::ListenAddress;

runtime::config! {
    /// Options of a gateway (docs/operating/gateway.md).
    #[non_exhaustive]
    pub struct GatewayOptions {
        /// HOST:PORT, or a port on the loopback interface. If unset, a node has no gateway, and
        /// `coracle gateway` takes 8080.
        listen: Option<ListenAddress> = None, "coracle.gateway.listen";
        /// File with a line `NAME TOKEN` for each caller.
        token_file: Option<PathBuf> = None, "coracle.gateway.token.file";
        /// PEM file with the gateway's certificate and its chain, for TLS.
        tls_certificate: Option<PathBuf> = None, "coracle.gateway.tls.certificate";
        /// PEM file with the private key, unless that of the certificate has it.
        tls_key: Option<PathBuf> = None, "coracle.gateway.tls.key";
        /// PEM file with the authorities whose client certificates name callers.
        tls_client_ca: Option<PathBuf> = None, "coracle.gateway.tls.client.ca";
        /// The claim `iss` of the JWTs of users (docs/operating/users.md). Join several spellings
        /// of one provider by commas.
        jwt_issuer: String = String::new(), "coracle.gateway.jwt.issuer";
        /// The audiences of which a JWT has to name one, joined by commas.
        jwt_audience: String = String::new(), "coracle.gateway.jwt.audience";
        /// The claim that names the audience.
        jwt_audience_claim: String = "aud".to_string(), "coracle.gateway.jwt.audience.claim";
        /// Whether ID tokens pass as logins. Those of Google always do.
        jwt_id_tokens: bool = false, "coracle.gateway.jwt.id.tokens";
        /// File or address with the provider's keys. If unset, the first issuer is asked for it.
        jwt_keys: String = String::new(), "coracle.gateway.jwt.keys";
        /// PEM file with the authorities of the provider's certificate, in place of the host's.
        jwt_ca: Option<PathBuf> = None, "coracle.gateway.jwt.ca";
        /// Time until the provider is asked for its keys again, unless a token names a new one.
        jwt_refresh: Nanos = Nanos::from_secs(300), "coracle.gateway.jwt.refresh";
        /// Whether to admit callers without a token or certificate, on any address.
        anonymous: bool = false, "coracle.gateway.anonymous";
        /// Origins of the web pages that may call, joined by commas, or `*`.
        origins: String = String::new(), "coracle.gateway.origins";
        /// Open connections; at most what tables and node leave of the limit of open files.
        max_connections: usize = 16 << 10, "coracle.gateway.max.connections";
        /// Bytes of a body, or of a message of a WebSocket.
        max_body: usize = 1 << 20, "coracle.gateway.max.body";
        /// Unanswered requests of one caller. Each full 16 KiB of a body count as another one.
        max_in_flight: usize = 4096, "coracle.gateway.max.in.flight";
        /// Bytes of the bodies, answers and events that the gateway holds for all callers.
        max_memory: usize = 128 << 20, "coracle.gateway.max.memory";
        /// Time for a TLS handshake, for a body, for the cluster's answer, for a peer that reads
        /// nothing, and for draining.
        timeout: Nanos = Nanos::from_secs(10), "coracle.gateway.timeout";
        /// Time until the headers of the next request are complete, or a WebSocket answers a ping.
        idle_timeout: Nanos = Nanos::from_secs(75), "coracle.gateway.idle.timeout";
        /// Threads that serve connections.
        threads: usize = 2, "coracle.gateway.threads";
    }
}
