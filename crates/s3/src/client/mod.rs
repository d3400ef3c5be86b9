//! [`Client`]: a [`Store`] in S3 or a compatible server.

mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io};

use futures_util::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum};
use object_store::path::Path;
use object_store::{
    Certificate, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, PutPayload, RetryConfig,
};
use tokio::runtime::Runtime;
use tokio::time::Instant;

use crate::{Address, Entry, Error, Store};
use settings::{Credentials, Settings};

/// Pause before a failed request is repeated.
const PAUSE: Duration = Duration::from_millis(500);
/// Far above the length of any object that an uploader writes.
const OBJECT_BYTES_MAX: u64 = 1 << 30;
/// The code with which a server refuses to read an archived object.
const ARCHIVED: &str = "InvalidObjectState";
/// How servers refuse to delete a locked object, if not with the status 403.
const LOCKED: [&str; 3] = ["ObjectLocked", "WORM protected", "FileImmutable"];

/// How to reach a store. The first three fields override the variables and the profile.
#[derive(Clone)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The URL of a server other than AWS, without the bucket.
    pub endpoint: Option<String>,
    /// The region for which requests are signed.
    pub region: Option<String>,
    /// Whether requests have the bucket in the host name, and not in the path. `None` leaves that
    /// to the profile, and then to the endpoint.
    pub has_bucket_in_host: Option<bool>,
    /// Whether to ask the metadata service of the cloud if no other credentials are given.
    pub asks_metadata_service: bool,
    /// The variables `AWS_*` and `HOME`. The client does not read them from the process.
    pub variables: BTreeMap<String, String>,
    /// How long to repeat a failed request, once the store has answered any request.
    pub patience: Duration,
    /// How long an answer may take to begin, and to continue. A whole download has no limit.
    pub silence_timeout: Duration,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            endpoint: None,
            region: None,
            has_bucket_in_host: None,
            asks_metadata_service: false,
            variables: BTreeMap::new(),
            patience: Duration::ZERO,
            silence_timeout: Duration::from_secs(60),
        }
    }
}

/// A connection to a bucket, with one thread of its own.
pub struct Client {
    bucket: AmazonS3,
    prefix: String,
    patience: Duration,
    /// Relaxed suffices: no other data depends on it.
    has_answered: AtomicBool,
    runtime: Runtime,
}

impl Client {
    /// Chooses endpoint and credentials. Sends no request yet.
    ///
    /// # Errors
    /// [`Error::Options`].
    pub fn new(address: &Address, options: &ClientOptions) -> Result<Self, Error> {
        let settings = Settings::choose(address, options, &|path| fs::read_to_string(path));
        let settings = settings.map_err(Error::Options)?;
        // An error means that the program has already installed a provider. `ring` has no
        // post-quantum key exchange, but the driver needs this library anyway.
        #[allow(deprecated)]
        let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
        let failed = |error: io::Error| Error::Options(format!("cannot start a thread: {error}"));
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).thread_name("s3").enable_all().build();
        let retry = RetryConfig { max_retries: 2, ..RetryConfig::default() };
        // `from_env` is never used: it falls back to the metadata service.
        let builder = AmazonS3Builder::new()
            .with_bucket_name(&address.bucket)
            .with_region(&settings.region)
            .with_endpoint(&settings.endpoint)
            .with_virtual_hosted_style_request(settings.has_bucket_in_host)
            .with_client_options(http_options(&settings, options)?)
            .with_retry(retry)
            // A bucket with Object Lock accepts no write without a checksum.
            .with_checksum_algorithm(Checksum::SHA256)
            // Not all servers delete in bulk.
            .with_disable_bulk_delete(true);
        let bucket = with_credentials(builder, settings.credentials).build();
        Ok(Self {
            bucket: bucket.map_err(|error| Error::Options(describe(&error)))?,
            prefix: address.prefix.clone(),
            patience: options.patience,
            has_answered: AtomicBool::new(false),
            runtime: runtime.map_err(failed)?,
        })
    }

    /// Empty parts of the path are dropped.
    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.prefix))
    }

    /// The library gives up after a few attempts, and at once after some failures. Every request
    /// here can be repeated. A wrong endpoint is reported without waiting.
    fn run<T>(&self, request: impl AsyncFn() -> object_store::Result<T>) -> Result<T, Error> {
        self.runtime.block_on(async {
            let mut first_failure = None;
            loop {
                let error = match request().await {
                    Ok(value) => {
                        self.has_answered.store(true, Ordering::Relaxed);
                        return Ok(value);
                    }
                    Err(error) => error,
                };
                let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
                let may_pass = matches!(error, object_store::Error::Generic { .. });
                if !may_pass
                    || waited >= self.patience
                    || !self.has_answered.load(Ordering::Relaxed)
                {
                    return Err(Error::Store(describe(&error)));
                }
                tokio::time::sleep(PAUSE).await;
            }
        })
    }
}

impl Store for Client {
    fn put(&self, name: &str, content: Vec<u8>) -> Result<(), Error> {
        let (path, payload) = (self.path(name), PutPayload::from(content));
        self.run(async || self.bucket.put(&path, payload.clone()).await.map(drop))
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>, Error> {
        let path = self.path(name);
        let damaged = |text| Ok(Err(Error::Damaged(format!("{name} {text}"))));
        self.run(async || match unless_missing(self.bucket.get(&path).await) {
            Ok(None) => Ok(Ok(None)),
            Ok(Some(found)) if found.meta.size > OBJECT_BYTES_MAX => {
                damaged("is longer than any object of a backup")
            }
            Ok(Some(found)) => Ok(Ok(Some(found.bytes().await?.into()))),
            Err(error) if mentions(&error, &[ARCHIVED]) => {
                damaged("is archived, and cannot be read until you have thawed it")
            }
            Err(error) => Err(error),
        })?
    }

    fn is_archived(&self, name: &str) -> Result<bool, Error> {
        let path = self.path(name);
        self.run(async || match unless_missing(self.bucket.get_range(&path, 0..1).await) {
            Err(error) if mentions(&error, &[ARCHIVED]) => Ok(true),
            // A server may ignore the range, and begin to send the whole object.
            Err(error) if !mentions(&error, &["non-partial response"]) => Err(error),
            _ => Ok(false),
        })
    }

    fn head(&self, name: &str) -> Result<Option<Entry>, Error> {
        let path = self.path(name);
        let found = self.run(async || unless_missing(self.bucket.head(&path).await))?;
        Ok(found.map(|meta| entry(name, &meta)))
    }

    fn list(&self, folder: &str) -> Result<Vec<Entry>, Error> {
        let path = self.path(folder);
        let found: Vec<ObjectMeta> =
            self.run(async || self.bucket.list(Some(&path)).try_collect().await)?;
        let prefix = format!("{path}/");
        let relative =
            |it: &ObjectMeta| Some(entry(it.location.as_ref().strip_prefix(&prefix)?, it));
        Ok(found.iter().filter_map(relative).collect())
    }

    fn folders(&self) -> Result<Vec<String>, Error> {
        let path = self.path("");
        let found = self.run(async || self.bucket.list_with_delimiter(Some(&path)).await)?;
        Ok(found.common_prefixes.iter().filter_map(Path::filename).map(String::from).collect())
    }

    fn delete(&self, name: &str) -> Result<bool, Error> {
        let path = self.path(name);
        self.run(async || match unless_missing(self.bucket.delete(&path).await) {
            Err(object_store::Error::PermissionDenied { .. }) => Ok(false),
            Err(error) if mentions(&error, &LOCKED) => Ok(false),
            result => result.map(|_| true),
        })
    }
}

/// The library has the code of the server's answer only in the text of its error.
fn mentions(error: &object_store::Error, words: &[&str]) -> bool {
    let text = error.to_string();
    words.iter().any(|word| text.contains(word))
}

fn unless_missing<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        other => other.map(Some),
    }
}

fn entry(name: &str, meta: &ObjectMeta) -> Entry {
    Entry::new(name.to_string(), meta.size, meta.last_modified.timestamp_millis())
}

fn http_options(
    settings: &Settings,
    options: &ClientOptions,
) -> Result<object_store::ClientOptions, Error> {
    let is_plain = settings.endpoint.starts_with("http://");
    let has_keys = matches!(settings.credentials, Credentials::Keys { .. });
    let mut http = object_store::ClientOptions::new()
        .with_allow_http(is_plain)
        // A small image may have no certificates, and then needs none.
        .with_no_system_certificates(is_plain && has_keys)
        .with_timeout_disabled()
        .with_read_timeout(options.silence_timeout);
    if let Some(path) = &settings.ca_bundle {
        let failed = |cause: String| Error::Options(format!("AWS_CA_BUNDLE={path}: {cause}"));
        let text = fs::read(path).map_err(|error| failed(error.to_string()))?;
        let bundle = Certificate::from_pem_bundle(&text).map_err(|it| failed(describe(&it)))?;
        if bundle.is_empty() {
            return Err(failed("expected certificates in the format PEM".to_string()));
        }
        let only_these = http.with_no_system_certificates(true);
        http =
            bundle.into_iter().fold(only_these, object_store::ClientOptions::with_root_certificate);
    }
    Ok(http)
}

/// A builder without credentials asks the metadata service of the instance.
fn with_credentials(builder: AmazonS3Builder, credentials: Credentials) -> AmazonS3Builder {
    let values = match credentials {
        Credentials::Keys { id, secret, token } => {
            vec![
                (Key::AccessKeyId, Some(id)),
                (Key::SecretAccessKey, Some(secret)),
                (Key::Token, token),
            ]
        }
        Credentials::WebIdentity { token_file, role, session_name, endpoint } => vec![
            (Key::WebIdentityTokenFile, Some(token_file)),
            (Key::RoleArn, Some(role)),
            (Key::RoleSessionName, session_name),
            (Key::StsEndpoint, Some(endpoint)),
        ],
        Credentials::MetadataService { relative_uri, full_uri, token_file } => vec![
            (Key::ContainerCredentialsRelativeUri, relative_uri),
            (Key::ContainerCredentialsFullUri, full_uri),
            (Key::ContainerAuthorizationTokenFile, token_file),
        ],
    };
    let given = values.into_iter().filter_map(|(key, value)| Some((key, value?)));
    given.fold(builder, |builder, (key, value)| builder.with_config(key, value))
}

/// One line with the error and its first cause.
fn describe(error: &object_store::Error) -> String {
    let mut text = error.to_string();
    let cause = std::iter::successors(error.source(), |it| (*it).source()).last();
    if let Some(cause) = cause.map(ToString::to_string).filter(|it| !text.contains(it)) {
        text += &format!(": {cause}");
    }
    without_secrets(text.strip_prefix("Generic S3 error: ").unwrap_or(&text))
}

/// The library names the URL of a failed request, which has the token of a web identity. Servers
/// repeat a session token in the details of a wrong signature.
fn without_secrets(text: &str) -> String {
    let text = text.split_once("</Message>").map_or(text, |(start, _)| start);
    let text = match (text.find("<?xml").or_else(|| text.find("<Error")), text.split_once("<Code>"))
    {
        (Some(at), Some((_, rest))) => {
            let code = rest.split('<').next().unwrap_or_default();
            let message = rest.split_once("<Message>").map_or("", |(_, message)| message);
            format!("{}{code}: {message}", &text[..at])
        }
        _ => text.to_string(),
    };
    let words = text.split_whitespace().map(|word| match word.split_once('?') {
        Some((url, query)) if query.contains("WebIdentityToken=") => url,
        _ => word,
    });
    words.collect::<Vec<_>>().join(" ")
}
