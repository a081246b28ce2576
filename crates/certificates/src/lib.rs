//! The certificates of a cluster, made by one command: an authority, a key for each node and each user, and the
//! settings that nodes and clients need to use them.
//!
//! [`run`] brings a folder up to date, as its [`CertificatesOptions`] say. It makes what is missing and renews what
//! expires soon, so the same command also renews the certificates of a cluster that runs.
//!
//! A run locks the folder, opens or makes the authority (`authority.rs`), updates the files of each node and user
//! (`updater.rs`), and writes a report. It tries each certificate with the code of nodes and clients, in the crate
//! `tls`. It uses no network, and leaves no file half written.
//!
//! | In the folder | |
//! | --- | --- |
//! | `ca/` | The authority. Its key is needed for new certificates only, and by no node or client. |
//! | `NODE/`, `USER/` | Key, certificate, trust store and settings of one node or user. |
//! | `trust/` | The trust store for clients without a certificate. |
//!
//! All keys are for the curve P-256 and all signatures use SHA-256, which Java 8, OpenSSL 1.1.1 and later ones read.

mod authority;
mod certificate;
mod error;
mod files;
mod key_stores;
mod members;
mod options;
mod properties;
mod report;
#[cfg(test)]
mod tests;
mod updater;
mod verification;

use std::io::Write;

pub use error::CertificatesError;
pub use options::CertificatesOptions;

use crate::authority::Authority;
use crate::members::Member;
use crate::report::Report;
use crate::updater::{Change, MemberUpdater};

/// Makes or renews the certificates in a folder, and writes a report with the settings of the nodes to `out`. `now_ms`
/// is the time in milliseconds since 1970, from which new certificates are valid.
///
/// Each certificate is tried as nodes and clients would validate it: before it replaces another, and again from the
/// files. An interrupted run leaves no file half written. The next one completes what is missing.
///
/// # Errors
/// If the options contradict each other or the folder, if the authority in the folder cannot be used or must not vouch
/// for a name, or if a file cannot be read or written. The text says what to do.
pub fn run(
    options: &CertificatesOptions,
    now_ms: i64,
    out: &mut dyn Write,
) -> Result<(), CertificatesError> {
    let now_s = now_ms.div_euclid(1000);
    let folder =
        std::path::absolute(&options.out).map_err(CertificatesError::reading(&options.out))?;
    let _lock = if options.dry_run {
        None
    } else {
        files::create_folder(&folder)?;
        Some(files::Lock::on(&folder)?)
    };

    let members = members::all(&folder, options)?;

    if options.dry_run && files::read(&folder.join("ca/ca.pem"))?.is_none() {
        let names = members.iter().map(|member| member.name.as_str());
        let changes: Vec<_> = ["CA"]
            .into_iter()
            .chain(names)
            .map(|name| (name, Change::New))
            .collect();
        return report::write_preview(&changes, out).map_err(CertificatesError::Report);
    }

    let (authority, is_new) = Authority::open(&folder.join("ca"), now_s)?;
    let updater = MemberUpdater {
        folder: &folder,
        authority: &authority,
        now_s,
        days: options.days,
        renews_all: options.renew,
        node_folder: options.node_folder.as_deref(),
        super_users: &properties::super_users(&members),
    };

    if options.dry_run {
        let changes = members
            .iter()
            .map(|member| Ok((member.name.as_str(), updater.preview(member)?)));
        let changes = changes.collect::<Result<Vec<_>, CertificatesError>>()?;
        return report::write_preview(&changes, out).map_err(CertificatesError::Report);
    }

    let mut states = Vec::new();
    for member in members {
        let result = updater.update(&member)?;
        states.push((member, result));
    }

    updater.update(&Member::anyone())?;

    let report = Report {
        folder: &folder,
        authority: &authority,
        is_new,
        states: &states,
        days: options.days,
        now_s,
    };

    report.write(out).map_err(CertificatesError::Report)
}
