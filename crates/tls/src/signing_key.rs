//! Private keys that sign something other than a handshake, from the same PEM files as the keys of certificates.

use der::Decode as _;
use der::asn1::ObjectIdentifier;
use p256::ecdsa::signature::Signer as _;
use pkcs8::PrivateKeyInfoRef;
use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use sec1::EcPrivateKey;

use crate::pem;
use crate::store_error::PemError;

const P_256: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");

/// Why a key cannot sign. The text follows the name of its file.
#[derive(Debug, thiserror::Error)]
pub enum SigningError {
    /// The text cannot be read, or the key cannot be decrypted.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// The text has no section with a private key.
    #[error("there is no private key in PEM format in it")]
    NoKey,
    /// The key does not fit the algorithm.
    #[error("RS256 needs an RSA key with 2048 to 4096 bits")]
    NotRsa,
    /// The key does not fit the algorithm.
    #[error("ES256 needs an EC key on the curve P-256")]
    NotP256,
}

/// A private key without a certificate.
#[derive(Debug)]
pub struct SigningKey(PrivateKeyDer<'static>);

impl SigningKey {
    /// Reads the first private key of a PEM text. As in Kafka, a key in PKCS8 may lack the lines `BEGIN` and `END`.
    /// Decrypting it may take a second.
    ///
    /// # Errors
    /// If there is none, or the password does not fit.
    pub fn from_pem(text: &str, password: Option<&str>) -> Result<Self, SigningError> {
        let is_base64 = |byte: u8| {
            byte.is_ascii_alphanumeric() || byte.is_ascii_whitespace() || b"+/=".contains(&byte)
        };
        let is_bare = !text.trim().is_empty() && text.bytes().all(is_base64);
        let label = if password.is_some() {
            "ENCRYPTED PRIVATE KEY"
        } else {
            "PRIVATE KEY"
        };
        let framed = is_bare.then(|| format!("-----BEGIN {label}-----{text}-----END {label}-----"));
        let first = pem::keys(framed.as_deref().unwrap_or(text), "", password)?
            .into_iter()
            .next();

        first
            .map(|entry| Self(entry.key))
            .ok_or(SigningError::NoKey)
    }

    /// Signs with RSA, the padding of PKCS1 and SHA-256.
    ///
    /// # Errors
    /// [`SigningError::NotRsa`]
    pub fn sign_rs256(&self, message: &[u8]) -> Result<Vec<u8>, SigningError> {
        let signer = any_supported_type(&self.0)
            .ok()
            .and_then(|key| key.choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256]));
        signer
            .and_then(|signer| signer.sign(message).ok())
            .ok_or(SigningError::NotRsa)
    }

    /// Signs with ECDSA and SHA-256. The result is two numbers of 32 bytes each, as in JSON Web Signatures.
    ///
    /// # Errors
    /// [`SigningError::NotP256`]
    pub fn sign_es256(&self, message: &[u8]) -> Result<Vec<u8>, SigningError> {
        let signature: p256::ecdsa::Signature =
            self.p256().ok_or(SigningError::NotP256)?.sign(message);
        Ok(signature.to_bytes().to_vec())
    }

    /// The key as one for P-256. Java leaves out the public half of such keys, which ring would need.
    fn p256(&self) -> Option<p256::ecdsa::SigningKey> {
        let (curve, key) = match &self.0 {
            PrivateKeyDer::Pkcs8(key) => {
                let info = PrivateKeyInfoRef::from_der(key.secret_pkcs8_der()).ok()?;
                (
                    info.algorithm.parameters_oid().ok()?,
                    EcPrivateKey::from_der(info.private_key.as_bytes()).ok()?,
                )
            }
            PrivateKeyDer::Sec1(key) => {
                let key = EcPrivateKey::from_der(key.secret_sec1_der()).ok()?;
                (key.parameters?.named_curve()?, key)
            }
            _ => return None,
        };
        if curve != P_256 {
            return None;
        }

        p256::ecdsa::SigningKey::from_slice(key.private_key).ok()
    }
}
