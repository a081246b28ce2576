//! Verifies the signatures of certificates.
//!
//! The cryptography of rustls does so where it can. It lacks two things that the CAs of companies use, for which the
//! slower crates of RustCrypto step in: ECDSA with SHA-512, and RSA-PSS with a salt of another length than the digest,
//! which is OpenSSL's default.

use std::ops::RangeInclusive;

use p256::ecdsa::signature::hazmat::PrehashVerifier;
use rsa::sha2::digest::FixedOutputReset;
use rsa::sha2::{Digest, Sha256, Sha384, Sha512};
use rsa::{BoxedUint, pss};
use rustls::crypto::WebPkiSupportedAlgorithms;
use x509_parser::asn1_rs::ToDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::objects::{oid_registry, oid2sn};
use x509_parser::oid_registry::{self as ids, Oid};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::RSAPublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;
use x509_parser::x509::{AlgorithmIdentifier, SubjectPublicKeyInfo};

/// The sizes of the RSA keys of peers and CAs.
const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

/// Why a signature does not count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SignatureError {
    /// Another key has made the signature, or the certificate was changed.
    Invalid,
    /// The signature cannot be verified, for this reason.
    Unsupported(String),
}

/// Checks that the key of the issuer has signed a certificate.
pub(crate) fn verify(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), SignatureError> {
    let algorithm = &certificate.tbs_certificate.signature;
    let key = issuer.public_key();

    if *algorithm != certificate.signature_algorithm {
        return Err(SignatureError::Invalid);
    }

    let message = certificate.tbs_certificate.as_ref();
    let signature = &*certificate.signature_value.data;

    let unsupported = || {
        SignatureError::Unsupported(format!(
            "{} with {} is not supported",
            name(&algorithm.algorithm),
            describe_key(key)
        ))
    };

    if has_unsupported_size(key) {
        return Err(unsupported());
    }

    let key_id = encoded(&key.algorithm);
    let signature_id = encoded(algorithm);
    let usual = algorithms.all.iter().find(|usual| {
        Some(usual.public_key_alg_id().as_ref()) == key_id.as_deref()
            && Some(usual.signature_alg_id().as_ref()) == signature_id.as_deref()
    });
    let is_valid = match usual {
        Some(usual) => Some(
            usual
                .verify_signature(&key.subject_public_key.data, message, signature)
                .is_ok(),
        ),
        None if algorithm.algorithm == ids::OID_SIG_ECDSA_WITH_SHA512 => {
            is_ecdsa_sha512(key, message, signature)
        }
        None if algorithm.algorithm == ids::OID_PKCS1_RSASSAPSS => {
            is_rsa_pss(key, algorithm, message, signature)
        }
        None => None,
    };

    if is_valid.ok_or_else(unsupported)? {
        Ok(())
    } else {
        Err(SignatureError::Invalid)
    }
}

/// The form by which rustls identifies an algorithm.
fn encoded(algorithm: &AlgorithmIdentifier<'_>) -> Option<Vec<u8>> {
    let parameters = algorithm
        .parameters
        .as_ref()
        .map(ToDer::to_der_vec)
        .transpose()
        .ok()?;

    Some(
        [
            algorithm.algorithm.to_der_vec().ok()?,
            parameters.unwrap_or_default(),
        ]
        .concat(),
    )
}

/// Whether the signature is valid. `None` for another kind of key.
fn is_ecdsa_sha512(
    key: &SubjectPublicKeyInfo<'_>,
    message: &[u8],
    signature: &[u8],
) -> Option<bool> {
    let curve = curve(key)?;
    let point = &*key.subject_public_key.data;
    let digest = Sha512::digest(message);
    let verified = if curve == ids::OID_EC_P256 {
        p256::ecdsa::VerifyingKey::from_sec1_bytes(point).and_then(|key| {
            key.verify_prehash(&digest, &p256::ecdsa::Signature::from_der(signature)?)
        })
    } else if curve == ids::OID_NIST_EC_P384 {
        p384::ecdsa::VerifyingKey::from_sec1_bytes(point).and_then(|key| {
            key.verify_prehash(&digest, &p384::ecdsa::Signature::from_der(signature)?)
        })
    } else {
        return None;
    };

    Some(verified.is_ok())
}

/// Whether the signature is valid. `None` for another kind of key, or unusual parameters.
fn is_rsa_pss(
    key: &SubjectPublicKeyInfo<'_>,
    algorithm: &AlgorithmIdentifier<'_>,
    message: &[u8],
    signature: &[u8],
) -> Option<bool> {
    fn with<D: Digest + FixedOutputReset>(
        key: rsa::PublicKey,
        salt: usize,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let key = pss::VerifyingKey::<D>::new_with_salt_len(key, salt);
        pss::Signature::try_from(signature)
            .and_then(|it| key.verify_prehash(&D::digest(message), &it))
            .is_ok()
    }

    let (digest, salt_bytes) = pss_parameters(algorithm)?;

    // A key that is only for PSS may prescribe the digest, and the least length of the salt.
    if key.algorithm.algorithm == ids::OID_PKCS1_RSASSAPSS && key.algorithm.parameters.is_some() {
        let (prescribed, salt_bytes_min) = pss_parameters(&key.algorithm)?;
        if digest != prescribed || salt_bytes < salt_bytes_min {
            return Some(false);
        }
    }

    let numbers = rsa_numbers(key)?;
    let [modulus, exponent] = [numbers.modulus, numbers.exponent]
        .map(|number| BoxedUint::from_be_slice_vartime(significant(number)));
    let key = rsa::PublicKey::new(modulus, exponent).ok()?;

    let verifiers = [
        (
            ids::OID_NIST_HASH_SHA256,
            with::<Sha256> as fn(rsa::PublicKey, usize, &[u8], &[u8]) -> bool,
        ),
        (ids::OID_NIST_HASH_SHA384, with::<Sha384>),
        (ids::OID_NIST_HASH_SHA512, with::<Sha512>),
    ];

    let (_, verifier) = verifiers.iter().find(|(id, _)| *id == digest)?;
    Some(salt_bytes < signature.len() && verifier(key, salt_bytes, message, signature))
}

/// The digest, and the length of the salt in bytes. `None` unless the mask is made with the same digest.
fn pss_parameters(algorithm: &AlgorithmIdentifier<'_>) -> Option<(Oid<'static>, usize)> {
    const MGF1: &str = "1.2.840.113549.1.1.8";

    let parameters = RsaSsaPssParams::try_from(algorithm.parameters.as_ref()?).ok()?;
    let digest = parameters.hash_algorithm_oid().to_owned();
    let mask = parameters.mask_gen_algorithm().ok()?;
    let is_usual =
        mask.mgf.to_id_string() == MGF1 && mask.hash == digest && parameters.trailer_field() == 1;
    is_usual.then_some((digest, parameters.salt_length() as usize))
}

fn curve<'a>(key: &SubjectPublicKeyInfo<'a>) -> Option<Oid<'a>> {
    if key.algorithm.algorithm != ids::OID_KEY_TYPE_EC_PUBLIC_KEY {
        return None;
    }

    key.algorithm.parameters.as_ref()?.clone().oid().ok()
}

fn rsa_numbers<'a>(key: &'a SubjectPublicKeyInfo<'_>) -> Option<RSAPublicKey<'a>> {
    let is_rsa =
        [ids::OID_PKCS1_RSAENCRYPTION, ids::OID_PKCS1_RSASSAPSS].contains(&key.algorithm.algorithm);
    if !is_rsa {
        return None;
    }

    let (_, numbers) = RSAPublicKey::from_der(&key.subject_public_key.data).ok()?;
    Some(numbers)
}

/// A big-endian number without leading zeros.
fn significant(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

fn rsa_bits(key: &SubjectPublicKeyInfo<'_>) -> Option<usize> {
    let modulus = significant(rsa_numbers(key)?.modulus);
    Some(
        modulus.len() * 8
            - modulus
                .first()
                .map_or(0, |byte| byte.leading_zeros() as usize),
    )
}

/// Whether this is an RSA key that is too small or too large. The library would only say that its signatures are wrong.
pub(crate) fn has_unsupported_size(key: &SubjectPublicKeyInfo<'_>) -> bool {
    rsa_bits(key).is_some_and(|bits| !RSA_BITS.contains(&bits))
}

/// Names the kind of a key, with an article.
pub(crate) fn describe_key(key: &SubjectPublicKeyInfo<'_>) -> String {
    let kind = &key.algorithm.algorithm;

    match (rsa_bits(key), curve(key)) {
        (Some(bits), _) if *kind == ids::OID_PKCS1_RSASSAPSS => {
            format!("an RSASSA-PSS key with {bits} bits")
        }
        (Some(bits), _) => format!("an RSA key with {bits} bits"),
        (_, Some(curve)) => format!("an EC key on the curve {}", name(&curve)),
        _ if *kind == ids::OID_KEY_TYPE_DSA => {
            "a DSA key (the default of keytool before Java 14)".to_owned()
        }
        _ => format!("a key of the kind {}", name(kind)),
    }
}

fn name(id: &Oid<'_>) -> String {
    oid2sn(id, oid_registry()).map_or_else(|_| id.to_id_string(), str::to_owned)
}
