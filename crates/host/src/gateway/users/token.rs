//! [`Token`]: the parts of a JWT, and the rules for its claims. `jsonwebtoken` checks only the
//! signature, because it cannot decode a header with the algorithm `Ed25519` of RFC 9864.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use jsonwebtoken::{Algorithm, AlgorithmFamily};
use serde_json::Value;

use super::keys::Key;
use super::{PREFIX, items};
use crate::gateway::{GatewayOptions, list};

const SUBJECT_BYTES_MAX: usize = 255 - PREFIX.len();
/// The provider's clock may be this much ahead. The end of a token has no such allowance.
const CLOCK_ALLOWANCE_MS: i64 = 60_000;
/// A token without the name of its key is tried with at most this many.
const ATTEMPTS_MAX: usize = 100;

pub(super) struct Token<'a> {
    header: Value,
    algorithm: Algorithm,
    claims: Value,
    signed: &'a str,
    signature: &'a str,
}

/// The algorithm with this name, unless it has a shared secret.
pub(super) fn algorithm_of(name: &str) -> Option<Algorithm> {
    let algorithm = if name == "Ed25519" { Some(Algorithm::EdDSA) } else { name.parse().ok() };
    algorithm.filter(|it| it.family() != AlgorithmFamily::Hmac)
}

impl<'a> Token<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, &'static str> {
        let json = |part: &str| {
            let bytes = BASE64_URL_SAFE_NO_PAD.decode(part).ok()?;
            serde_json::from_slice(&bytes).ok().filter(Value::is_object)
        };
        let parse = || {
            let (signed, signature) = str::from_utf8(bytes).ok()?.rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            let (header, claims) = (json(header)?, json(claims)?);
            let algorithm = algorithm_of(header["alg"].as_str()?)?;
            Some(Self { header, algorithm, claims, signed, signature })
        };
        match parse() {
            None => {
                Err("the token is not known, and is no JWT with a signature of RSA, ECDSA or EdDSA")
            }
            Some(token) if !token.header["crit"].is_null() => {
                Err("the token has the header crit, and no extension is supported")
            }
            Some(token) => Ok(token),
        }
    }

    pub(super) fn key_name(&self) -> Option<&str> {
        self.header["kid"].as_str()
    }

    /// The digest of the key that has signed the token.
    pub(super) fn signer(&self, keys: &[Key]) -> Option<[u8; 32]> {
        let (message, algorithm) = (self.signed.as_bytes(), self.algorithm);
        let has_signed = |key: &&Key| {
            jsonwebtoken::crypto::verify(self.signature, message, &key.material, algorithm)
                .is_ok_and(|is_valid| is_valid)
        };
        let fitting = keys.iter().filter(|it| it.may_be(self.key_name()) && it.allows(algorithm));
        fitting.take(ATTEMPTS_MAX).find(has_signed).map(|key| key.digest)
    }

    /// When the token expires, in milliseconds since 1970, if it has begun.
    pub(super) fn expiry_ms(&self, now_ms: i64) -> Result<i64, &'static str> {
        let time_ms = |claim: &Value| claim.as_f64().map(|seconds| (seconds * 1e3) as i64);
        let begin_ms = self.claims.get("nbf").map_or(Some(0), time_ms);
        if begin_ms.ok_or("the token has no valid claim nbf")? > now_ms + CLOCK_ALLOWANCE_MS {
            return Err("the token is not valid yet");
        }
        time_ms(&self.claims["exp"]).ok_or("the token has no valid claim exp")
    }

    /// The principal, if the token is a login for this gateway.
    pub(super) fn user(&self, options: &GatewayOptions) -> Result<String, String> {
        let claims = &self.claims;
        let check = |claim: &str, value: &[Value], (option, listed): (&str, &str)| {
            let text = claims[claim].to_string();
            match value.iter().any(|value| list(listed).any(|it| value == it)) {
                true => Ok(()),
                false => {
                    Err(format!("its claim {claim} is {text:.200}, and {option} is {listed:?}"))
                }
            }
        };
        let (issuer, audience) = (&claims["iss"], &claims[&options.jwt_audience_claim]);
        check("iss", std::slice::from_ref(issuer), ("jwt.issuer", &options.jwt_issuer))?;
        let audiences = ("jwt.audience", &*options.jwt_audience);
        check(&options.jwt_audience_claim, items(audience), audiences)?;
        // Google has no other JWTs.
        let is_google = issuer == "https://accounts.google.com" || issuer == "accounts.google.com";
        match self.kind() {
            Kind::Access => {}
            Kind::Id if options.jwt_id_tokens || is_google => {}
            Kind::Id => {
                return Err("it is an ID token: send an access token, or set jwt.id.tokens".into());
            }
            Kind::Other => return Err("it is no access token, but one for another use".into()),
        }
        let subject =
            claims["sub"].as_str().filter(|it| (1..=SUBJECT_BYTES_MAX).contains(&it.len()));
        let rule = || format!("its claim sub must have 1 to {SUBJECT_BYTES_MAX} bytes");
        Ok(format!("{PREFIX}{}", subject.ok_or_else(rule)?))
    }

    /// Few providers mark their access tokens as RFC 9068 asks, so a token without marks is one.
    fn kind(&self) -> Kind {
        let has = |claim: &str| !self.claims[claim].is_null();
        // The header, then the claims of Keycloak and Cognito.
        let marks = [&self.header["typ"], &self.claims["typ"], &self.claims["token_use"]];
        let marks = marks.map(|it| it.as_str().unwrap_or_default().to_ascii_lowercase());
        let marks = marks.each_ref().map(|it| it.trim_start_matches("application/"));
        let is_marked = |names: &[&str]| marks.iter().any(|it| names.contains(it));
        if has("events") || is_marked(&["logout", "refresh", "offline"]) {
            Kind::Other
        } else if is_marked(&["id", "id_token", "id_token+jwt"]) {
            Kind::Id
        } else if marks[0].ends_with("+jwt") && marks[0] != "at+jwt" {
            Kind::Other
        } else if is_marked(&["at+jwt", "bearer", "access"]) || has("scope") || has("scp") {
            // Some of these have a nonce too.
            Kind::Access
        } else if ["nonce", "at_hash", "c_hash", "s_hash"].into_iter().any(has) {
            Kind::Id
        } else {
            Kind::Access
        }
    }
}

enum Kind {
    Access,
    Id,
    /// Such as a token for a logout or a refresh.
    Other,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn is_login(typ: &str, mut claims: Value, jwt_id_tokens: bool) -> bool {
        let fields = claims.as_object_mut().unwrap();
        let jwt_issuer = fields.entry("iss").or_insert(json!("me")).as_str().unwrap().to_string();
        (claims["aud"], claims["sub"]) = (json!("shop"), json!("ann"));
        let parts = [json!({"alg": "Ed25519", "typ": typ}), claims];
        let text = parts.map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string())).join(".") + ".";
        let jwt_audience = "shop".to_string();
        let options =
            GatewayOptions { jwt_issuer, jwt_audience, jwt_id_tokens, ..GatewayOptions::default() };
        Token::parse(text.as_bytes()).unwrap().user(&options).is_ok()
    }

    #[test]
    fn access_tokens_pass_id_tokens_only_if_allowed_and_other_tokens_never() {
        let (access, id, other) = ([true, true], [false, true], [false, false]);
        for (typ, claims, expected) in [
            ("JWT", json!({}), access),
            ("JWT", json!({"typ": "Bearer", "nonce": "n"}), access),
            ("application/AT+JWT", json!({"nonce": "n"}), access),
            ("JWT", json!({"scp": "read", "azp": "page"}), access),
            ("", json!({"token_use": "access"}), access),
            ("JWT", json!({"iss": "accounts.google.com", "at_hash": "h"}), access),
            ("JWT", json!({"typ": "ID"}), id),
            ("", json!({"token_use": "id"}), id),
            ("JWT", json!({"nonce": "n"}), id),
            ("JWT", json!({"at_hash": "h"}), id),
            ("logout+jwt", json!({}), other),
            ("JWT", json!({"events": {}}), other),
            ("JWT", json!({"typ": "Refresh", "scope": "openid"}), other),
        ] {
            let results = [false, true].map(|it| is_login(typ, claims.clone(), it));
            assert_eq!(results, expected, "{typ} {claims}");
        }
    }
}
