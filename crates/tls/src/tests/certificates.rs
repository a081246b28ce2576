//! Certificates for tests, made when they run.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::{Store, TlsOptions};

/// A certificate authority.
pub(super) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(super) fn new(name: &str) -> Self {
        let mut params = params(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub(super) fn pem(&self) -> String {
        self.0.pem()
    }

    pub(super) fn trust(&self) -> Option<Store> {
        trust(&self.pem())
    }

    /// A key with a certificate of this authority.
    pub(super) fn keys(&self, params: &CertificateParams) -> Option<Store> {
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        Some(Store::Pem {
            certificates: certificate.pem(),
            key: Some(key.serialize_pem()),
        })
    }

    /// An authority that this one vouches for.
    pub(super) fn intermediate(&self, name: &str) -> Self {
        let mut params = params(name, &[]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &self.0).unwrap())
    }

    /// The options of a client that trusts this authority, and those of a server with a certificate for
    /// `broker.example.com`.
    pub(super) fn options(&self) -> (TlsOptions, TlsOptions) {
        let client = TlsOptions {
            trust: self.trust(),
            ..TlsOptions::default()
        };
        let keys = self.keys(&params("broker", &["broker.example.com"]));

        (
            client,
            TlsOptions {
                keys,
                trust: self.trust(),
                ..TlsOptions::default()
            },
        )
    }
}

pub(super) fn trust(pem: &str) -> Option<Store> {
    Some(Store::Pem {
        certificates: pem.to_owned(),
        key: None,
    })
}

/// The content of a certificate for some hosts.
pub(super) fn params(name: &str, hosts: &[&str]) -> CertificateParams {
    let mut params = CertificateParams::new(
        hosts
            .iter()
            .map(|host| (*host).to_owned())
            .collect::<Vec<_>>(),
    )
    .unwrap();

    params.distinguished_name = rcgen::DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "Dohle");
    params.distinguished_name.push(DnType::CommonName, name);

    params
}

/// A key whose certificate is signed with itself. Returns the store, and the certificate in PEM format.
pub(super) fn self_signed(params: &CertificateParams) -> (Option<Store>, String) {
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap().pem();
    (
        Some(Store::Pem {
            certificates: certificate.clone(),
            key: Some(key.serialize_pem()),
        }),
        certificate,
    )
}
