//! Lets `jsonwebtoken` check signatures with `ring`, which the driver needs anyway.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{Error, Verifier};
use jsonwebtoken::{Algorithm, DecodingKeyKind};
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| {
        let rule =
            "Coracle only checks tokens: to sign, install a provider before the gateway starts";
        Err(ErrorKind::Provider(rule.to_string()).into())
    },
    verifier_factory: |algorithm, key| -> Result<Box<dyn JwtVerifier>> {
        Ok(Box::new(Check(*algorithm, key.kind().clone())))
    },
    key_utils: KeyUtils::new_unimplemented(),
};

/// A process has one provider. That of a program which uses the library itself does as well.
pub(super) fn install() {
    if CryptoProvider::try_get_default().is_none() {
        let _earlier = PROVIDER.install_default();
    }
}

struct Check(Algorithm, DecodingKeyKind);

impl JwtVerifier for Check {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for Check {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> std::result::Result<(), Error> {
        let rsa = || rsa_parameters(self.0).ok_or_else(Error::new);
        let result = match &self.1 {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                RsaPublicKeyComponents { n, e }.verify(rsa()?, message, signed)
            }
            DecodingKeyKind::SecretOrDer(key) => {
                let algorithm: &dyn VerificationAlgorithm = match self.0 {
                    Algorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
                    Algorithm::EdDSA => &signature::ED25519,
                    _ => rsa()?,
                };
                UnparsedPublicKey::new(algorithm, key).verify(message, signed)
            }
        };
        result.map_err(|_| Error::new())
    }
}

fn rsa_parameters(algorithm: Algorithm) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
        Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
        Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
        Algorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
        Algorithm::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
        Algorithm::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}
