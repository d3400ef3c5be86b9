//! Who may call: tokens, client certificates and the origins of web pages.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue, ORIGIN};
use ring::digest::{SHA256, digest};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::UnixTime;
use wire::numbered::envelope::is_gateway;

use super::problem::Problem;
use super::{GatewayOptions, Shared, lock, report, tls};

const ANONYMOUS: &str = "anonymous";
const TOKEN_LENGTH_MIN: usize = 16;
const FILE_LENGTH_MAX: u64 = 64 << 20;
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// The path and text of tokens, certificate, key and authorities.
pub(super) type Files = [Option<(String, String)>; 4];

/// What follows from these files.
pub(super) struct Access {
    /// By the hash of the token, so that the time of a search tells nothing about it.
    names: BTreeMap<Vec<u8>, Arc<str>>,
    pub(super) tls: Option<TlsAcceptor>,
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
    Token { hash: Vec<u8> },
    Certificate { expiry_s: u64 },
}

impl Caller {
    pub(super) fn is_anonymous(&self) -> bool {
        &*self.name == ANONYMOUS
    }
}

impl Access {
    pub(super) fn new([tokens, certificate, key, authorities]: &Files) -> Result<Self, String> {
        let tokens = tokens
            .as_ref()
            .map(|(path, text)| read_tokens(text).map_err(|it| format!("{path}, {it}")));
        let tls = match certificate {
            Some(it) => Some(tls::acceptor(it, key.as_ref().unwrap_or(it), authorities.as_ref())?),
            None if key.is_none() && authorities.is_none() => None,
            None => return Err("tls.key and tls.client.ca need tls.certificate".to_string()),
        };
        Ok(Self { names: tokens.transpose()?.unwrap_or_default(), tls })
    }
}

pub(super) fn read_files(it: &GatewayOptions) -> Result<Files, String> {
    let mut files = Files::default();
    let paths = [&it.token_file, &it.tls_certificate, &it.tls_key, &it.tls_client_ca];
    for (file, path) in files.iter_mut().zip(paths) {
        let Some(path) = path else { continue };
        let name = path.display().to_string();
        let bytes =
            os::read_only::read(path, FILE_LENGTH_MAX).map_err(|it| format!("{name}: {it}"))?;
        let text =
            String::from_utf8(bytes).map_err(|_| format!("{name}: expected text in UTF-8"))?;
        *file = Some((name, text.trim_start_matches('\u{feff}').to_string()));
    }
    Ok(files)
}

/// Errors never quote a line, which may have a token.
fn read_tokens(text: &str) -> Result<BTreeMap<Vec<u8>, Arc<str>>, String> {
    let mut names = BTreeMap::new();
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r'])) {
        let words: Vec<_> = line.split_whitespace().take_while(|it| !it.starts_with('#')).collect();
        let rule = match words[..] {
            [] => continue,
            [name, _] if !is_name(name) => "the name is reserved, or exceeds 255 bytes",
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

pub(super) fn is_name(name: &str) -> bool {
    name.len() <= 255 && name != ANONYMOUS && !is_gateway(name.as_bytes())
}

fn hash(token: &[u8]) -> Vec<u8> {
    digest(&SHA256, token).as_ref().to_vec()
}

/// Follows changes of the files. While they are invalid, the earlier content stays in force.
pub(super) async fn reload(shared: Arc<Shared>, files: Files) {
    let mut last = Ok(files);
    while last != Ok(Files::default()) {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let shared = Arc::clone(&shared);
        let task = tokio::task::spawn_blocking(move || {
            let files = read_files(&shared.options);
            if files != last {
                match files.as_ref().map_err(String::clone).and_then(Access::new) {
                    Ok(access) => *lock(&shared.access) = Arc::new(access),
                    Err(cause) => {
                        shared.metrics.failed_reloads.add(1);
                        report(&format!("{cause}; keeping the earlier files"));
                    }
                }
            }
            files
        });
        last = task.await.unwrap_or_else(|error| Err(error.to_string()));
    }
}

impl Shared {
    /// A token takes precedence over the `certified` name of the connection, which may be a proxy.
    pub(super) fn authenticate(
        &self,
        headers: &HeaderMap,
        token_in_url: Option<&str>,
        certified: Option<&Caller>,
    ) -> Result<Caller, Problem> {
        let bearer = headers.get(AUTHORIZATION).and_then(|it| it.as_bytes().split_at_checked(7));
        let bearer = bearer.filter(|it| it.0.eq_ignore_ascii_case(b"bearer "));
        let token = bearer.map(|it| it.1.trim_ascii()).or_else(|| token_in_url.map(str::as_bytes));
        let token_hash = token.filter(|_| self.options.token_file.is_some()).map(hash);
        let is_open = self.options.anonymous || !self.options.has_authentication();
        let caller = match (token_hash, certified) {
            (Some(hash), _) => {
                let name = self.access().names.get(&hash).cloned().ok_or("the token is not known");
                name.map(|name| Caller { name, proof: Proof::Token { hash } })
            }
            (None, Some(caller)) => self.check_proof(caller).map(|()| caller.clone()),
            (None, None) if is_open => Ok(Caller { name: ANONYMOUS.into(), proof: Proof::None }),
            (None, None) => {
                Err("expected Authorization: Bearer TOKEN, or a client certificate with a name")
            }
        };
        caller.map_err(|it| Problem::new(401, it))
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
            _ => Ok(()),
        }
    }

    /// Any web page can make a browser send a request here, and only this header shows that.
    pub(super) fn check_origin(&self, headers: &HeaderMap) -> Result<Option<HeaderValue>, Problem> {
        let Some(origin) = headers.get(ORIGIN) else { return Ok(None) };
        let matches = |it: &str| it == "*" || origin.as_bytes().eq_ignore_ascii_case(it.as_bytes());
        match self.options.listed_origins().any(matches) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_line_is_named_without_its_token() {
        let valid = "# callers\r\n\r\n ann\t0123456789abcdef # old\rann 0123456789abcdeg\n";
        assert_eq!(read_tokens(valid).unwrap().len(), 2);
        for line in ["0123", "bob 0123", "bob 0123456789abcdef", "member-1 0123456789abcdeh"] {
            let error = read_tokens(&format!("{valid}{line}")).unwrap_err();
            assert!(error.starts_with("line 5: ") && !error.contains("0123"), "{error}");
        }
    }
}
