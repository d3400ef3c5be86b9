//! [`Key`]: a public key of an identity provider, from a JSON Web Key Set or from PEM.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use jsonwebtoken::{Algorithm, DecodingKey};
use ring::digest::{SHA256, digest};
use serde_json::Value;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer};
use x509_cert::der::Decode as _;
use x509_cert::der::oid::db::{rfc5912, rfc8410};
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use super::items;
use super::token::algorithm_of;

pub(super) const NO_KEYS: &str = "0 keys for signatures, of RSA, P-256, P-384 or Ed25519";

pub(super) struct Key {
    /// Its `kid`.
    pub(super) name: Option<String>,
    /// `None` allows each algorithm of its kind. Entra ID names none.
    algorithm: Option<Algorithm>,
    pub(super) material: DecodingKey,
    /// Tells it apart from a later key with the same name.
    pub(super) digest: [u8; 32],
}

impl Key {
    fn new(material: DecodingKey, bytes: &[u8]) -> Option<Self> {
        let digest = digest(&SHA256, bytes).as_ref().try_into().ok()?;
        Some(Self { name: None, algorithm: None, material, digest })
    }

    /// Whether a token with this `kid` can mean this key.
    pub(super) fn may_be(&self, name: Option<&str>) -> bool {
        self.name.is_none() || name.is_none() || self.name.as_deref() == name
    }

    /// The token must not choose how its signature is checked.
    pub(super) fn allows(&self, algorithm: Algorithm) -> bool {
        self.material.family() == algorithm.family()
            && self.algorithm.is_none_or(|it| it == algorithm)
    }
}

pub(super) fn names(keys: &[Key]) -> String {
    let mut names: Vec<_> =
        keys.iter().map(|it| it.name.as_deref().unwrap_or("(unnamed)")).collect();
    names.sort_unstable();
    format!("{:.500}", names.join(", "))
}

/// Leaves out the keys that are of another kind or for another use, as providers publish them too.
/// So a set may be empty, which withdraws all keys. An error is a text that is no set at all.
pub(super) fn parse(text: &[u8]) -> Result<Vec<Key>, String> {
    let decoded = runtime::text::decode(text);
    let text = decoded.as_deref().map_or(text, str::as_bytes);
    let keys = match serde_json::from_slice::<Value>(text) {
        Ok(json) if json["keys"].is_array() || json.is_array() || json["kty"].is_string() => {
            Some(items(json.get("keys").unwrap_or(&json)).iter().filter_map(from_json).collect())
        }
        _ => from_pem(text),
    };
    keys.ok_or_else(|| {
        format!(
            "it has {NO_KEYS}: expected a JSON Web Key Set, or public keys or certificates in PEM"
        )
    })
}

fn from_json(key: &Value) -> Option<Key> {
    let may_verify =
        key["key_ops"].as_array().is_none_or(|all| all.iter().any(|it| it == "verify"));
    (may_verify && key["use"].as_str().is_none_or(|it| it == "sig")).then_some(())?;
    let bytes = |name: &str| {
        let text = key[name].as_str()?.trim_end_matches('=').replace('+', "-").replace('/', "_");
        BASE64_URL_SAFE_NO_PAD.decode(text).ok()
    };
    // Java writes a zero before a number whose highest bit is set.
    let number =
        |name| Some(bytes(name)?.into_iter().skip_while(|it| *it == 0).collect::<Vec<_>>());
    let new = match (key["kty"].as_str()?, key["crv"].as_str()) {
        ("RSA", _) => {
            let (modulus, exponent) = (number("n")?, number("e")?);
            Key::new(DecodingKey::from_rsa_raw_components(&modulus, &exponent), &modulus)?
        }
        ("EC", Some("P-256" | "P-384")) => of_point(&[vec![4], bytes("x")?, bytes("y")?].concat())?,
        ("OKP", Some("Ed25519")) => Key::new(DecodingKey::from_ed_der(&bytes("x")?), &bytes("x")?)?,
        _ => return None,
    };
    let algorithm = match key["alg"].as_str() {
        Some(name) => Some(algorithm_of(name).filter(|it| new.allows(*it))?),
        None => None,
    };
    let name = key["kid"].as_str().map(str::to_string);
    Some(Key { name, algorithm: algorithm.or(new.algorithm), ..new })
}

fn of_point(point: &[u8]) -> Option<Key> {
    let algorithm = match point.len() {
        65 => Algorithm::ES256,
        97 => Algorithm::ES384,
        _ => return None,
    };
    Some(Key { algorithm: Some(algorithm), ..Key::new(DecodingKey::from_ec_der(point), point)? })
}

fn from_pem(text: &[u8]) -> Option<Vec<Key>> {
    let bare = SubjectPublicKeyInfoDer::pem_slice_iter(text).map_while(Result::ok);
    let bare = bare.filter_map(|it| SubjectPublicKeyInfoOwned::from_der(&it).ok());
    let certified = CertificateDer::pem_slice_iter(text).map_while(Result::ok);
    let certified = certified.filter_map(|it| x509_cert::Certificate::from_der(&it).ok());
    let certified = certified.map(|it| it.tbs_certificate().subject_public_key_info().clone());
    let all: Vec<_> = bare.chain(certified).collect();
    let key_of = |info: SubjectPublicKeyInfoOwned| {
        let bytes = info.subject_public_key.as_bytes()?;
        match info.algorithm.oid {
            rfc5912::RSA_ENCRYPTION => Key::new(DecodingKey::from_rsa_der(bytes), bytes),
            rfc5912::ID_EC_PUBLIC_KEY => of_point(bytes),
            rfc8410::ID_ED_25519 => Key::new(DecodingKey::from_ed_der(bytes), bytes),
            _ => None,
        }
    };
    (!all.is_empty()).then(|| all.into_iter().filter_map(key_of).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_for_other_uses_are_left_out_and_the_rest_keeps_its_algorithm() {
        let rsa = |more: Value| {
            let mut key = json!({"kty": "RSA", "n": "AQAB", "e": "AQAB"});
            key.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            key
        };
        let set = json!({"keys": [
            rsa(json!({"kid": "any"})),
            rsa(json!({"kid": "one", "alg": "PS256"})),
            rsa(json!({"use": "enc"})),
            rsa(json!({"alg": "RSA-OAEP"})),
            rsa(json!({"alg": "HS256"})),
            rsa(json!({"key_ops": ["wrapKey"]})),
            {"kty": "oct", "k": "AQAB"},
            {"kty": "AKP", "alg": "ML-DSA-44"},
            7,
        ]});
        let keys = parse(set.to_string().as_bytes()).unwrap();
        assert_eq!(names(&keys), "any, one");
        let allowed = |algorithm| keys.iter().filter(|it| it.allows(algorithm)).count();
        let algorithms = [Algorithm::PS256, Algorithm::RS256, Algorithm::ES256, Algorithm::HS256];
        assert_eq!(algorithms.map(allowed), [2, 1, 0, 0]);
        assert!(["", "{}", "<html>"].iter().all(|text| parse(text.as_bytes()).is_err()));
    }

    #[test]
    fn a_set_without_usable_keys_is_no_error() {
        for text in [r#"{"keys": []}"#, r#"{"keys": [{"kty": "EC", "crv": "P-521"}]}"#] {
            assert!(parse(text.as_bytes()).unwrap().is_empty());
        }
    }
}
