//! The certificate of a client in a handshake. The broker validates its path by rules of its own, which are Java's.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use dohle_tls::{ClientAuth, Store, TlsOptions, try_handshake};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};

/// All keys are Ed25519 with fixed seeds, so that the certificates are the same in every run.
struct Parties {
    server: TlsOptions,
    client_key: String,
    /// The certificates that the server's authority has signed for this key.
    issued: Vec<Vec<u8>>,
}

static PARTIES: LazyLock<Parties> =
    LazyLock::new(|| parties().expect("the keys and names are valid"));

fn key(seed: u8) -> Result<KeyPair, rcgen::Error> {
    const PKCS8_OF_ED25519: [u8; 16] = [
        0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20,
    ];
    KeyPair::try_from([&PKCS8_OF_ED25519[..], &[seed; 32]].concat())
}

fn named(name: &str, is_ca: IsCa) -> Result<CertificateParams, rcgen::Error> {
    let mut params =
        CertificateParams::new([format!("{name}.example.com"), "10.0.0.1".to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ClientAuth,
        ExtendedKeyUsagePurpose::ServerAuth,
    ];
    params.is_ca = is_ca;

    Ok(params)
}

fn parties() -> Result<Parties, rcgen::Error> {
    let is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(named("authority", is_ca)?, key(1)?)?;
    let server_key = key(2)?;
    let client_key = key(3)?;
    let own = named("broker", IsCa::NoCa)?.signed_by(&server_key, &authority)?;
    let server = TlsOptions {
        keys: Some(Store::Pem {
            certificates: own.pem(),
            key: Some(server_key.serialize_pem()),
        }),
        trust: Some(Store::Pem {
            certificates: authority.pem(),
            key: None,
        }),
        client_auth: ClientAuth::Required,
        ..TlsOptions::default()
    };

    // A client may have the certificate of a CA, too.
    let issue = |is_ca| {
        Ok(named("client", is_ca)?
            .signed_by(&client_key, &authority)?
            .der()
            .to_vec())
    };

    let issued = [IsCa::ExplicitNoCa, is_ca]
        .into_iter()
        .map(issue)
        .collect::<Result<_, rcgen::Error>>()?;

    Ok(Parties {
        server,
        client_key: client_key.serialize_pem(),
        issued,
    })
}

fn is_accepted(certificate: &[u8]) -> bool {
    let Parties {
        server, client_key, ..
    } = &*PARTIES;
    let certificates = format!(
        "-----BEGIN CERTIFICATE-----{}-----END CERTIFICATE-----",
        BASE64.encode(certificate)
    );
    let keys = Some(Store::Pem {
        certificates,
        key: Some(client_key.clone()),
    });

    try_handshake(
        &TlsOptions {
            keys,
            trust: server.trust.clone(),
            ..TlsOptions::default()
        },
        server,
    )
    .is_ok()
}

/// The part of an issued certificate that its signature covers. Both it and the whole are sequences with a length of
/// two bytes.
fn signed_part(issued: &[u8]) -> &[u8] {
    const HEAD_BYTES: usize = 4;
    let size = usize::from(u16::from_be_bytes([
        issued[HEAD_BYTES + 2],
        issued[HEAD_BYTES + 3],
    ]));
    &issued[HEAD_BYTES..2 * HEAD_BYTES + size]
}

/// Runs the target.
pub fn run(data: &[u8]) {
    if is_accepted(data) {
        let mut signed = PARTIES.issued.iter().map(|issued| signed_part(issued));
        let is_genuine = signed.any(|signed| data.windows(signed.len()).any(|part| part == signed));
        assert!(
            is_genuine,
            "a certificate is accepted that the authority has not signed"
        );
    }
}

/// The issued certificates.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    PARTIES.issued.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_accepted() {
        assert!(seeds().iter().all(|seed| is_accepted(seed)));
    }
}
