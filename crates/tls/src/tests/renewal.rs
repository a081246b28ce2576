//! Stores whose files change, and the ends of their certificates.

use std::error::Error;
use std::path::Path;

use rcgen::{CertificateParams, date_time_ymd};

use super::certificates::{Authority, params};
use crate::{ClientTls, NameChanges, ServerTls, Store, TlsOptions, TlsSettings, stores_in_use};

fn ending_in(year: i32, name: &str) -> CertificateParams {
    let mut params = params(name, &["broker.example.com"]);
    params.not_after = date_time_ymd(year, 1, 1);
    params
}

#[expect(clippy::disallowed_methods, reason = "stores are on the real disk")]
fn save(path: &Path, store: Option<Store>) -> Option<Store> {
    let Some(Store::Pem { certificates, key }) = store else {
        panic!("not a text");
    };
    std::fs::write(path, key.unwrap_or_default() + &certificates).unwrap();

    Some(Store::File {
        path: path.to_owned(),
        password: None,
    })
}

/// The subject and the end of a store in use.
fn in_use(path: &Path) -> Option<(String, i64)> {
    let mut stores = stores_in_use().into_iter();
    let store = stores.find(|validity| Path::new(&validity.store) == path)?;
    Some((store.subject, store.not_after))
}

fn expected(name: &str, year: i32) -> Option<(String, i64)> {
    let end = date_time_ymd(year, 1, 1).unix_timestamp();
    Some((format!("CN={name},O=Dohle"), end))
}

/// Settings that allow no other names.
struct Strict(TlsOptions);

impl TlsSettings for Strict {
    fn options(&self) -> Result<TlsOptions, Box<dyn Error + Send + Sync>> {
        Ok(self.0.clone())
    }

    fn name_changes(&self) -> NameChanges {
        NameChanges::default()
    }
}

#[test]
fn both_ends_take_a_renewed_store_unless_its_name_must_not_change() {
    let root = Authority::new("root");
    let folder = tempfile::tempdir().unwrap();
    let path = &folder.path().join("keys.pem");
    let options = TlsOptions {
        keys: save(path, root.keys(&ending_in(2090, "broker"))),
        trust: root.trust(),
        ..TlsOptions::default()
    };

    let server = ServerTls::renewing(Strict(options.clone())).unwrap();
    let client = ClientTls::renewing(Strict(options)).unwrap();
    assert_eq!(in_use(path), expected("broker", 2090));

    save(path, root.keys(&ending_in(2091, "broker")));
    server.renew();
    client.renew();
    assert_eq!(in_use(path), expected("broker", 2091));

    save(path, root.keys(&ending_in(2080, "other")));
    server.renew();
    client.renew();
    assert_eq!(in_use(path), expected("broker", 2091));
}

#[test]
fn trust_store_ends_with_the_own_authority_whatever_others_it_has() {
    let own = Authority::new("own");
    let (_, expired) = super::certificates::self_signed(&ending_in(2001, "expired"));
    let (_, later) = super::certificates::self_signed(&ending_in(5000, "later"));
    let folder = tempfile::tempdir().unwrap();
    let path = &folder.path().join("trust.pem");
    let options = TlsOptions {
        keys: own.keys(&params("client", &[])),
        trust: save(
            path,
            super::certificates::trust(&(expired + &own.pem() + &later)),
        ),
        ..TlsOptions::default()
    };

    let _client = ClientTls::renewing(options).unwrap();
    assert_eq!(in_use(path).unwrap().0, "CN=own,O=Dohle");
}
