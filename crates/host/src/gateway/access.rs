//! Who may call: tokens, users, client certificates and the origins of web pages.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue, ORIGIN};
use ring::digest::{SHA256, digest};
use tokio_rustls::rustls::pki_types::UnixTime;
use wire::numbered::envelope::is_gateway;

use super::problem::Problem;
use super::tls::Tls;
use super::{GatewayOptions, Shared, lock, report, users};

pub(super) const ANONYMOUS: &str = "anonymous";
const TOKEN_LENGTH_MIN: usize = 16;
const FILE_LENGTH_MAX: u64 = 64 << 20;
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The path and text of tokens, certificate, key and authorities.
pub(super) type Files = [Option<(String, String)>; 4];

/// What follows from these files.
pub(super) struct Access {
    /// By the hash of the token, so that the time of a search tells nothing about it.
    names: BTreeMap<Vec<u8>, Arc<str>>,
    pub(super) tls: Option<Tls>,
}

#[derive(Clone)]
pub(super) struct Caller {
    pub(super) name: Arc<str>,
    pub(super) proof: Proof,
}

/// What names a caller. It may end before the connection does.
#[derive(Clone)]
pub(super) enum Proof {
    None,
    Token {
        hash: Vec<u8>,
    },
    Certificate {
        expiry_s: u64,
    },
    /// With the digest of the key that has signed it.
    Jwt {
        expiry_ms: i64,
        key: [u8; 32],
    },
}

impl Proof {
    /// How much of `span` passes until a JWT expires.
    pub(super) fn lasts(&self, span: Duration) -> Duration {
        let Self::Jwt { expiry_ms, .. } = self else { return span };
        span.min(Duration::from_millis(expiry_ms.saturating_sub(now_ms()).max(0).cast_unsigned()))
    }
}

fn now_ms() -> i64 {
    os::clock::now().epoch.as_millis()
}

impl Access {
    pub(super) fn new(
        [tokens, certificate, key, authorities]: &Files,
        options: &GatewayOptions,
    ) -> Result<Self, String> {
        let tokens = tokens
            .as_ref()
            .map(|(path, text)| read_tokens(text, options).map_err(|it| format!("{path}, {it}")));
        let tls = match certificate {
            Some(it) => Some(Tls::new(it, key.as_ref().unwrap_or(it), authorities.as_ref())?),
            None if key.is_none() && authorities.is_none() => None,
            None => return Err("tls.key and tls.client.ca need tls.certificate".to_string()),
        };
        Ok(Self { names: tokens.transpose()?.unwrap_or_default(), tls })
    }

    fn has_expired(&self) -> bool {
        self.tls.as_ref().is_some_and(Tls::has_expired)
    }

    /// What makes callers fail, although the files are valid.
    fn warnings(&self, [tokens, certificate, ..]: &Files) -> [Option<String>; 2] {
        let tokens = tokens.as_ref().filter(|_| self.names.is_empty());
        let certificate = certificate.as_ref().filter(|_| self.has_expired());
        [
            tokens.map(|(path, _)| format!("{path} has no tokens, so every token is refused")),
            certificate.map(|(path, _)| format!("{path}: the certificate has expired: renew it")),
        ]
    }
}

/// A pipe can be read only once, so it keeps its `earlier` text.
pub(super) fn read_files(it: &GatewayOptions, earlier: &Files) -> Result<Files, String> {
    let mut files = earlier.clone();
    let paths = [&it.token_file, &it.tls_certificate, &it.tls_key, &it.tls_client_ca];
    for (file, path) in files.iter_mut().zip(paths) {
        let Some(path) = path else { continue };
        if file.is_some() && path.metadata().is_ok_and(|it| it.file_type().is_fifo()) {
            continue;
        }
        let name = path.display().to_string();
        let bytes =
            os::read_only::read(path, FILE_LENGTH_MAX).map_err(|it| format!("{name}: {it}"))?;
        let text = runtime::text::decode(&bytes);
        let text = text.ok_or_else(|| format!("{name}: expected text in UTF-8"))?;
        *file = Some((name, text.into()));
    }
    Ok(files)
}

/// Errors never quote a line, which may have a token.
fn read_tokens(
    text: &str,
    options: &GatewayOptions,
) -> Result<BTreeMap<Vec<u8>, Arc<str>>, String> {
    let mut names = BTreeMap::new();
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r'])) {
        // Files that were joined have a byte order mark in the middle.
        let line = line.trim_start_matches('\u{feff}');
        let words: Vec<_> = line.split_whitespace().take_while(|it| !it.starts_with('#')).collect();
        let rule = match words[..] {
            [] => continue,
            [name, _] if !is_name(name, options) => "the name is reserved, or exceeds 255 bytes",
            [name, _] if name.ends_with([':', ',', ';', '"']) => {
                "expected NAME TOKEN, without punctuation after the name"
            }
            [_, token] if token.len() < TOKEN_LENGTH_MIN => "a token needs 16 characters or more",
            [name, token] => match names.insert(hash(token.as_bytes()), name.into()) {
                None => continue,
                Some(_) => "an earlier line has the same token",
            },
            _ => "expected NAME TOKEN",
        };
        return Err(format!("line {number}: {rule}"));
    }
    Ok(names)
}

/// Whether a token or a certificate may have this name.
pub(super) fn is_name(name: &str, options: &GatewayOptions) -> bool {
    let is_of_user = options.has_users() && name.starts_with(users::PREFIX);
    name.len() <= 255 && name != ANONYMOUS && !is_gateway(name.as_bytes()) && !is_of_user
}

fn hash(token: &[u8]) -> Vec<u8> {
    digest(&SHA256, token).as_ref().to_vec()
}

/// Follows changes of the files. While they are invalid, the earlier content stays in force.
pub(super) async fn reload(shared: Arc<Shared>, files: Files) {
    let mut watch = Watch { last: Ok(files.clone()), in_force: files, warnings: [None, None] };
    while watch.in_force != Files::default() {
        watch.warn(&shared);
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let shared = Arc::clone(&shared);
        let Ok(next) = tokio::task::spawn_blocking(move || watch.read(&shared)).await else {
            return;
        };
        watch = next;
    }
}

struct Watch {
    in_force: Files,
    /// The last reading, so that an invalid one is reported once.
    last: Result<Files, String>,
    warnings: [Option<String>; 2],
}

impl Watch {
    fn read(mut self, shared: &Shared) -> Self {
        let files = read_files(&shared.options, &self.in_force);
        if files != self.last {
            if let Err(cause) = files.clone().and_then(|files| self.apply(shared, files)) {
                shared.metrics.failed_reloads.inc();
                report(&format!("{cause}; keeping the earlier files"));
            }
            self.last = files;
        }
        self
    }

    fn apply(&mut self, shared: &Shared, files: Files) -> Result<(), String> {
        let access = Access::new(&files, &shared.options)?;
        if let [_, Some(expired)] = access.warnings(&files)
            && !shared.access().has_expired()
        {
            return Err(expired);
        }
        (*lock(&shared.access), self.in_force) = (Arc::new(access), files);
        Ok(())
    }

    fn warn(&mut self, shared: &Shared) {
        let warnings = shared.access().warnings(&self.in_force);
        let new = warnings.iter().filter(|it| !self.warnings.contains(it));
        new.flatten().for_each(|warning| report(warning));
        self.warnings = warnings;
    }
}

impl Shared {
    /// A token takes precedence over the `certified` name of the connection, which may be a proxy.
    pub(super) async fn authenticate(
        &self,
        headers: &HeaderMap,
        token_in_url: Option<&str>,
        certified: Option<&Caller>,
    ) -> Result<Caller, Problem> {
        let bearer = headers.get(AUTHORIZATION).and_then(|it| it.as_bytes().split_at_checked(7));
        let bearer = bearer.filter(|it| it.0.eq_ignore_ascii_case(b"bearer "));
        let token = bearer.map(|it| it.1.trim_ascii()).or_else(|| token_in_url.map(str::as_bytes));
        let is_open = self.options.anonymous || !self.options.has_authentication();
        let caller = match (token.filter(|_| self.options.has_tokens()), certified) {
            (Some(token), _) => {
                let result = self.look_up(token).await;
                return result.inspect_err(|_| _ = self.metrics.refused_tokens.inc());
            }
            (None, Some(caller)) => self.check_proof(caller).map(|()| caller.clone()),
            (None, None) if is_open => Ok(Caller { name: ANONYMOUS.into(), proof: Proof::None }),
            (None, None) => {
                Err("expected Authorization: Bearer TOKEN, or a client certificate with a name")
            }
        };
        caller.map_err(|it| Problem::new(401, it))
    }

    async fn look_up(&self, token: &[u8]) -> Result<Caller, Problem> {
        let hash = hash(token);
        let name = self.access().names.get(&hash).cloned();
        match (name, &self.users) {
            (Some(name), _) => Ok(Caller { name, proof: Proof::Token { hash } }),
            (None, Some(users)) => Box::pin(self.identify(users, token, hash)).await,
            (None, None) => Err(Problem::new(401, "the token is not known")),
        }
    }

    /// For connections that outlast their token or certificate.
    pub(super) fn check_proof(&self, caller: &Caller) -> Result<(), &'static str> {
        match &caller.proof {
            Proof::Token { hash } if self.access().names.get(hash) != Some(&caller.name) => {
                Err("the token was removed")
            }
            Proof::Certificate { expiry_s } if UnixTime::now().as_secs() > *expiry_s => {
                Err("the certificate has expired")
            }
            Proof::Jwt { expiry_ms, .. } if now_ms() >= *expiry_ms => Err("the token has expired"),
            Proof::Jwt { key, .. } if !self.users.as_ref().is_some_and(|it| it.has_key(key)) => {
                Err("the identity provider has withdrawn the token's key")
            }
            _ => Ok(()),
        }
    }

    /// Any web page can make a browser send a request here, and only this header shows that.
    pub(super) fn check_origin(&self, headers: &HeaderMap) -> Result<Option<HeaderValue>, Problem> {
        let Some(origin) = headers.get(ORIGIN) else { return Ok(None) };
        let text = origin.to_str().unwrap_or_default();
        let matches = |it: &str| it == "*" || is_same_origin(it, text);
        // Some libraries name the gateway itself. So does a page whose name resolves to the
        // gateway, which is harmless only if that page needs a token.
        let needs_token = self.options.has_tokens() && !self.options.anonymous;
        let host = headers.get(HOST).and_then(|it| it.to_str().ok()).filter(|_| needs_token);
        let is_own = host.zip(text.split_once("://")).is_some_and(|(host, it)| host == it.1);
        match is_own || self.options.listed_origins().any(matches) {
            true => Ok(Some(origin.clone())),
            false => {
                Err(Problem::new(403, format!("origin {origin:?} is not in the option origins")))
            }
        }
    }

    /// A page that lets its own name resolve to loopback reads without `Origin`.
    pub(super) fn check_host(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let host = headers.get(HOST).and_then(|it| it.to_str().ok()).unwrap_or("localhost");
        let name = host.rsplit_once(':').map_or(host, |it| it.0).to_ascii_lowercase();
        let is_local =
            name == "localhost" || name.starts_with('[') || name.parse::<IpAddr>().is_ok();
        match is_local || self.options.anonymous || self.options.has_authentication() {
            true => Ok(()),
            false => Err(Problem::new(
                403,
                format!("host {host:?} needs tokens, or the option anonymous"),
            )),
        }
    }
}

/// Browsers leave out the default port, and people often write it.
fn is_same_origin(listed: &str, sent: &str) -> bool {
    let [listed, sent] = [listed, sent].map(|origin| {
        let is_secure = origin.get(..6).is_some_and(|it| it.eq_ignore_ascii_case("https:"));
        origin.strip_suffix(if is_secure { ":443" } else { ":80" }).unwrap_or(origin)
    });
    listed.eq_ignore_ascii_case(sent)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_tokens(text: &str) -> Result<BTreeMap<Vec<u8>, Arc<str>>, String> {
        super::read_tokens(text, &GatewayOptions::default())
    }

    #[test]
    fn a_byte_order_mark_is_no_part_of_a_name() {
        let names = read_tokens("ann 0123456789abcdef\n\u{feff}bob 0123456789abcdeg").unwrap();
        assert_eq!(&*names[&hash(b"0123456789abcdeg")], "bob");
    }

    #[test]
    fn only_the_default_port_of_an_origin_may_be_left_out() {
        assert!(is_same_origin("HTTPS://a.test:443", "https://a.test"));
        assert!(is_same_origin("http://a.test:80", "http://a.test"));
        assert!(!is_same_origin("https://a.test:80", "https://a.test"));
        assert!(!is_same_origin("https://a.test:8443", "https://a.test"));
    }

    #[test]
    fn a_wrong_line_is_named_without_its_token() {
        let valid = "# callers\r\n\r\n ann\t0123456789abcdef # old\rann 0123456789abcdeg\n";
        assert_eq!(read_tokens(valid).unwrap().len(), 2);
        for line in [
            "0123",
            "bob: 0123456789abcdeh",
            "bob 0123",
            "bob 0123456789abcdef",
            "member-1 0123456789abcdeh",
        ] {
            let error = read_tokens(&format!("{valid}{line}")).unwrap_err();
            assert!(error.starts_with("line 5: ") && !error.contains("0123"), "{error}");
        }
    }
}
