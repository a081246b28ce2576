//! Brings the files of a member up to date.

use std::fmt;
use std::path::Path;

use dohle_seams::RandomnessExt;
use dohle_seams::live::LiveRandomness;
use rcgen::KeyPair;

use crate::authority::{Authority, Credentials};
use crate::certificate::{Certificate, day};
use crate::error::CertificatesError;
use crate::files::{Batch, FileAccess, create_folder, read};
use crate::members::{Kind, Member};
use crate::{key_stores, properties, verification};

/// Updates the folders of members, with the settings that all of them share.
pub(crate) struct MemberUpdater<'a> {
    /// The folder of all members.
    pub(crate) folder: &'a Path,
    pub(crate) authority: &'a Authority,
    pub(crate) now_s: i64,
    /// The life of new certificates.
    pub(crate) days: u32,
    /// Whether certificates are renewed that could stay.
    pub(crate) renews_all: bool,
    /// The folder to which the files of each node are copied.
    pub(crate) node_folder: Option<&'a Path>,
    /// The value of `super.users`.
    pub(crate) super_users: &'a str,
}

/// The change of a member's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The certificate is the member's first one.
    New,
    /// The certificate replaces another one, for this reason.
    Renewed(String),
    /// The certificate has stayed, but other files were missing or out of date.
    Completed,
    /// Nothing was written.
    Kept,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::New => f.write_str("new"),
            Self::Renewed(reason) => write!(f, "renewed, because {reason}"),
            Self::Completed => f.write_str("kept, other files updated"),
            Self::Kept => f.write_str("kept"),
        }
    }
}

/// The state of a member after a run.
#[derive(Debug)]
pub(crate) struct MemberState {
    pub(crate) change: Change,
    /// When the member's certificate expires, in seconds since 1970.
    pub(crate) end_s: i64,
    /// The lines for a node's `server.properties`, if they have changed.
    pub(crate) settings: Option<String>,
}

impl MemberUpdater<'_> {
    /// Makes and replaces what is needed in the folder of a member.
    pub(crate) fn update(&self, member: &Member) -> Result<MemberState, CertificatesError> {
        let folder = self.folder.join(&member.name);
        let stem = stem_of(member);
        let path = |ending: &str| folder.join(format!("{}.{ending}", stem.unwrap_or_default()));
        let credentials = stem
            .map(|_| self.credentials(member, &path("key"), &path("pem")))
            .transpose()?;
        if let Some((credentials, _)) = &credentials {
            verification::check_credentials(member, credentials, self.authority, self.now_s)?;
        }

        create_folder(&folder)?;

        let mut batch = Batch::default();
        let secret = if member.kind == Kind::Anyone {
            FileAccess::Everyone
        } else {
            FileAccess::Owner
        };
        let password = password(&folder, &mut batch, secret)?;
        let mut change = Change::Kept;
        let mut end_s = self.authority.expiry_s();

        if let Some((Credentials { key, certificate }, own_change)) = credentials {
            change = own_change;
            end_s = certificate.life.1;

            let pem: String = self
                .authority
                .chain_of(&certificate)
                .map(Certificate::pem)
                .collect();

            batch.add(
                &path("key"),
                key.serialize_pem().as_bytes(),
                FileAccess::Owner,
            )?;
            batch.add(&path("pem"), pem.as_bytes(), FileAccess::Everyone)?;

            let chain = || {
                self.authority
                    .chain_of(&certificate)
                    .map(|certificate| certificate.der.as_slice())
            };

            let key = key.serialized_der();
            let store = read(&path("p12"))?;
            if !store.is_some_and(|store| key_stores::holds(&store, &password, Some(key), chain()))
            {
                batch.add(
                    &path("p12"),
                    &key_stores::of_key(&member.name, key, chain(), &password)?,
                    FileAccess::Owner,
                )?;
            }
        }

        batch.add(
            &folder.join("ca.pem"),
            &self.authority.pem,
            FileAccess::Everyone,
        )?;

        let trusted = || {
            self.authority
                .certificates
                .iter()
                .map(|certificate| certificate.der.as_slice())
        };

        let store = read(&folder.join("ca.p12"))?;
        if !store.is_some_and(|store| key_stores::holds(&store, &password, None, trusted())) {
            batch.add(
                &folder.join("ca.p12"),
                &key_stores::of_trusted(trusted(), &password)?,
                FileAccess::Everyone,
            )?;
        }

        let mut settings = None;

        if member.kind == Kind::Node {
            let text = properties::of_node(
                member,
                self.node_folder.unwrap_or(&folder),
                &password,
                self.super_users,
            );

            if add_settings(&mut batch, &folder.join("tls.properties"), &text, secret)? {
                settings = Some(text);
            }
        } else {
            let java = properties::of_java_client(stem, &folder, &password);
            add_settings(&mut batch, &folder.join("client.properties"), &java, secret)?;

            let librdkafka = properties::of_librdkafka(stem, &folder);
            add_settings(
                &mut batch,
                &folder.join("librdkafka.properties"),
                &librdkafka,
                secret,
            )?;
        }

        if change == Change::Kept && !batch.is_empty() {
            change = Change::Completed;
        }

        batch.finish()?;

        if let Some(stem) = stem {
            verification::check_files(member, &folder, stem, &password, self.now_s)?;
        }

        Ok(MemberState {
            change,
            end_s,
            settings,
        })
    }

    /// What [`update`](Self::update) would do with the certificate of a member. Writes nothing.
    pub(crate) fn preview(&self, member: &Member) -> Result<Change, CertificatesError> {
        let path = |ending| {
            self.folder
                .join(&member.name)
                .join(format!("{}.{ending}", stem_of(member).unwrap_or_default()))
        };
        Ok(self.credentials(member, &path("key"), &path("pem"))?.1)
    }

    /// The key and the certificate that a member has, or new ones.
    fn credentials(
        &self,
        member: &Member,
        key: &Path,
        pem: &Path,
    ) -> Result<(Credentials, Change), CertificatesError> {
        let change = match (read(key)?, read(pem)?) {
            (None, None) => Change::New,
            (Some(key), Some(pem)) => match stored(&key, &pem) {
                Some(credentials) => match self.reason_to_renew(member, &credentials.certificate) {
                    Some(reason) => Change::Renewed(reason),
                    None => return Ok((credentials, Change::Kept)),
                },
                None => {
                    Change::Renewed("its key and certificate did not belong together".to_owned())
                }
            },
            (None, Some(_)) => Change::Renewed("its key was missing".to_owned()),
            (Some(_), None) => Change::Renewed("it was missing".to_owned()),
        };

        Ok((self.authority.issue(member, self.now_s, self.days)?, change))
    }

    fn reason_to_renew(&self, member: &Member, certificate: &Certificate) -> Option<String> {
        let end_s = certificate.life.1;

        if !certificate.is_signed_by(self.authority.own()) {
            Some("another CA had signed it".to_owned())
        } else if certificate.hosts != member.hosts {
            Some(format!("it was for {}", certificate.hosts.join(", ")))
        } else if self.renews_all {
            Some("--renew was given".to_owned())
        } else if certificate.expires_soon(self.now_s)
            && end_s < self.authority.end_s(self.now_s, self.days)
        {
            let verb = if end_s <= self.now_s {
                "had expired"
            } else {
                "would have expired"
            };
            Some(format!("it {verb} on {}", day(end_s)))
        } else {
            None
        }
    }
}

/// The name of the files with the member's key and certificate, if it has any.
fn stem_of(member: &Member) -> Option<&'static str> {
    match member.kind {
        Kind::Node => Some("node"),
        Kind::User => Some("user"),
        Kind::Anyone => None,
    }
}

/// A key and certificate from their files, if they can be read and belong together.
fn stored(key: &[u8], pem: &[u8]) -> Option<Credentials> {
    let key = KeyPair::from_pem(str::from_utf8(key).ok()?).ok()?;
    let certificate = Certificate::first(pem).ok()?;
    (certificate.public_key == key.public_key_raw()).then_some(Credentials { key, certificate })
}

/// Adds a file of settings, unless the old one has all these lines: others, such as `bootstrap.servers`, may have been
/// added to it. Returns whether the file changes.
fn add_settings(
    batch: &mut Batch,
    path: &Path,
    text: &str,
    access: FileAccess,
) -> Result<bool, CertificatesError> {
    let old = read(path)?.unwrap_or_default();
    let old = String::from_utf8_lossy(&old);
    let changes = text.lines().any(|line| old.lines().all(|old| old != line));
    if changes {
        batch.add(path, text.as_bytes(), access)?;
    }

    Ok(changes)
}

/// The password of a member's stores. It stays the same, so that renewed certificates need no new settings.
fn password(
    folder: &Path,
    batch: &mut Batch,
    access: FileAccess,
) -> Result<String, CertificatesError> {
    let path = folder.join("password");
    let stored = read(&path)?.and_then(|bytes| String::from_utf8(bytes).ok());
    if let Some(password) = stored
        .map(|text| text.trim().to_owned())
        .filter(|password| !password.is_empty())
    {
        return Ok(password);
    }

    // 122 random bits.
    let password = LiveRandomness.uuid().to_string();
    batch.add(&path, format!("{password}\n").as_bytes(), access)?;
    Ok(password)
}
