//! Which of the certificates in a store a peer gets.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose, IsCa, KeyPair,
    date_time_ymd,
};
use rustls::pki_types::UnixTime;

use super::Meeting;
use super::certificates::{Authority, params};
use crate::certified_keys::CertifiedKeys;
use crate::path::Purpose;
use crate::{ClientAuth, Store, TlsOptions};

/// One store with the keys of all.
fn joined(stores: &[&Option<Store>]) -> Option<Store> {
    let mut all_certificates = String::new();
    let mut all_keys = String::new();
    for store in stores {
        let Some(Store::Pem {
            certificates,
            key: Some(key),
        }) = store
        else {
            unreachable!("the store is text")
        };

        all_certificates += certificates;
        all_keys += key;
    }

    Some(Store::Pem {
        certificates: all_certificates,
        key: Some(all_keys),
    })
}

fn only_for(purpose: ExtendedKeyUsagePurpose, name: &str) -> CertificateParams {
    let mut params = params(name, &["broker.example.com"]);
    params.extended_key_usages = vec![purpose];
    params
}

#[tokio::test(start_paused = true)]
async fn each_peer_gets_a_certificate_that_it_accepts() {
    let root = Authority::new("root");
    let other = Authority::new("other");
    let mut expired = params("expired", &["broker.example.com"]);
    expired.not_after = date_time_ymd(2020, 1, 1);

    let mut other_host = only_for(ExtendedKeyUsagePurpose::ServerAuth, "other host");
    other_host.subject_alt_names = params("", &["other.example.com"]).subject_alt_names;

    let stores = [
        root.keys(&expired),
        other.keys(&only_for(
            ExtendedKeyUsagePurpose::ClientAuth,
            "other issuer",
        )),
        root.keys(&other_host),
        root.keys(&only_for(ExtendedKeyUsagePurpose::ClientAuth, "client")),
        root.keys(&only_for(ExtendedKeyUsagePurpose::ServerAuth, "server")),
    ];

    let mut stores: Vec<_> = stores.iter().collect();
    for _ in 0..stores.len() {
        stores.rotate_left(1);

        let keys = joined(&stores);
        let trust = root.trust();
        let node = TlsOptions {
            keys,
            trust,
            client_auth: ClientAuth::Required,
            ..TlsOptions::default()
        };

        let meeting = Meeting::of(&node, &node).await;
        assert_eq!(meeting.client_name().as_deref(), Some("CN=client,O=Dohle"));
        assert_eq!(
            meeting.client.unwrap().peer_certificate_name(),
            Some("CN=server,O=Dohle")
        );
    }
}

#[test]
fn a_chain_has_the_current_certificate_of_a_renewed_ca() {
    let authority = |name| {
        let mut params = params(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    };

    let new_key = || KeyPair::generate().unwrap();
    let root = CertifiedIssuer::self_signed(authority("root"), new_key()).unwrap();
    let current = CertifiedIssuer::signed_by(authority("issuing"), new_key(), &root).unwrap();
    let with_former_key = authority("issuing").signed_by(&new_key(), &root).unwrap();
    let mut expired = authority("issuing");
    expired.not_after = date_time_ymd(2020, 1, 1);

    let expired = expired.signed_by(current.key(), &root).unwrap();
    let key = new_key();
    let own = params("broker", &[]).signed_by(&key, &current).unwrap();

    let certificates = [
        own.pem(),
        with_former_key.pem(),
        expired.pem(),
        current.pem(),
        root.pem(),
    ]
    .concat();

    let keys = Some(Store::Pem {
        certificates,
        key: Some(key.serialize_pem()),
    });
    let provider = crate::cipher_suites::provider(&[]).unwrap();
    let keys = CertifiedKeys::load(
        &TlsOptions {
            keys,
            ..TlsOptions::default()
        },
        &provider,
    )
    .unwrap()
    .unwrap();

    let schemes = provider
        .signature_verification_algorithms
        .supported_schemes();
    let chosen = keys.choose(&schemes, Purpose::Server, UnixTime::now(), |_| true);
    assert_eq!(
        chosen.unwrap().cert,
        [own.der(), current.der(), root.der()].map(Clone::clone)
    );
}
