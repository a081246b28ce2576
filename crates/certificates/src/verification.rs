//! Tries certificates with the code by which nodes and clients validate them.

use std::path::Path;
use std::time::Duration;

use dohle_tls::{Store, TlsError, TlsOptions, check_client_certificate, check_server_certificate};

use crate::authority::{Authority, Credentials};
use crate::error::CertificatesError;
use crate::files::read;
use crate::members::{Kind, Member};

/// Tries credentials before they replace any that work. Only the root is trusted here, as by OpenSSL and by the other
/// clients of a company, so the limits of every CA between count.
pub(crate) fn check_credentials(
    member: &Member,
    credentials: &Credentials,
    authority: &Authority,
    now_s: i64,
) -> Result<(), CertificatesError> {
    let certificates = authority
        .chain_of(&credentials.certificate)
        .map(|certificate| certificate.pem())
        .collect();
    let keys = Store::Pem {
        certificates,
        key: Some(credentials.key.serialize_pem()),
    };

    let trust = Store::Pem {
        certificates: authority.root().pem(),
        key: None,
    };

    check(member, keys, trust, now_s).map_err(|error| CertificatesError::Refused {
        name: member.name.clone(),
        error,
    })
}

/// Reads the files of a node or user back, in both formats, and tries them. `stem` names the files with its key.
pub(crate) fn check_files(
    member: &Member,
    folder: &Path,
    stem: &str,
    password: &str,
    now_s: i64,
) -> Result<(), CertificatesError> {
    let file = |name: &str| Store::File {
        path: folder.join(name),
        password: Some(password.to_owned()),
    };
    let text = |ending: &str| {
        let bytes = read(&folder.join(format!("{stem}.{ending}")))?.unwrap_or_default();
        Ok::<_, CertificatesError>(String::from_utf8_lossy(&bytes).into_owned())
    };
    let pem = Store::Pem {
        certificates: text("pem")?,
        key: Some(text("key")?),
    };

    check(member, file(&format!("{stem}.p12")), file("ca.p12"), now_s)
        .and_then(|()| check(member, pem, file("ca.pem"), now_s))
        .map_err(|error| {
            CertificatesError::unusable(folder, format!("the files in it do not work: {error}"))
        })
}

/// Every member is a client, and a node is also a server under each of its names.
fn check(member: &Member, keys: Store, trust: Store, now_s: i64) -> Result<(), TlsError> {
    let options = TlsOptions {
        keys: Some(keys),
        trust: Some(trust),
        ..TlsOptions::default()
    };
    let time = Duration::from_secs(now_s.try_into().unwrap_or_default());
    check_client_certificate(&options, &options, time)?;

    if member.kind == Kind::Node {
        let hosts: Vec<_> = member
            .hosts
            .iter()
            .map(|host| host.replace('*', "any"))
            .collect();
        check_server_certificate(&options, &options, &hosts, time)?;
    }

    Ok(())
}
