//! The nodes and users that have certificates.

use std::net::IpAddr;
use std::path::Path;

use crate::certificate::Certificate;
use crate::error::CertificatesError;
use crate::files;
use crate::options::CertificatesOptions;

/// The use of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A server, which is also a client of other nodes.
    Node,
    /// A client.
    User,
    /// Clients without a certificate, which only need to recognise the nodes.
    Anyone,
}

/// The owner of a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) kind: Kind,
    /// The common name in the member's certificate, the name of its principal, and the name of its folder.
    pub(crate) name: String,
    /// The names and addresses of a node, of which the first is also its name. Empty for others.
    pub(crate) hosts: Vec<String>,
}

/// Folders that belong to no member.
const RESERVED: [&str; 2] = ["ca", "trust"];
/// The limit of X.509 for common names, in characters.
const NAME_MAX: usize = 64;

/// Why a node or user cannot have a name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NameError {
    #[error("{0:?} is neither a host name nor an address")]
    InvalidHost(String),
    #[error("{0:?} is neither a host name nor an address: leave out the port")]
    HostWithPort(String),
    #[error(
        "the first name stands for the node, so it cannot be {0}: put the node's own name first"
    )]
    WildcardFirst(String),
    #[error("a user needs a name")]
    Empty,
    #[error("{0:?} cannot be in the name of a user")]
    SpecialCharacter(char),
    #[error("the name of a user cannot begin or end with a blank, or begin with a dot")]
    InvalidEnds,
    #[error(
        "the name is longer than {NAME_MAX} characters, the limit of certificates. For a node, put a shorter one first"
    )]
    TooLong,
    #[error("the folder {0:?} has another use: choose another name")]
    Reserved(String),
}

impl Member {
    /// Reads a node's names and addresses, separated by commas.
    pub(crate) fn node(text: &str) -> Result<Self, NameError> {
        let mut hosts = Vec::new();
        for part in text.split(',') {
            let host = host(part.trim())?;
            if !hosts.contains(&host) {
                hosts.push(host);
            }
        }

        let name = hosts[0].clone();
        if name.starts_with('*') {
            return Err(NameError::WildcardFirst(name));
        }

        check_name(&name)?;
        Ok(Self {
            kind: Kind::Node,
            name,
            hosts,
        })
    }

    /// Reads a user's name.
    pub(crate) fn user(name: &str) -> Result<Self, NameError> {
        if name.trim().is_empty() {
            return Err(NameError::Empty);
        }

        // Java writes most of these with a backslash in principals, where mapping rules and ACLs would have to repeat
        // it. The names in PKCS12 stores have characters of 16 bits.
        let special = |c: char| c.is_control() || c > '\u{ffff}' || "/\\,+\"<>;=#".contains(c);
        if let Some(special) = name.chars().find(|c| special(*c)) {
            return Err(NameError::SpecialCharacter(special));
        }
        if name.trim() != name || name.starts_with('.') {
            return Err(NameError::InvalidEnds);
        }

        check_name(name)?;
        Ok(Self {
            kind: Kind::User,
            name: name.to_owned(),
            hosts: Vec::new(),
        })
    }

    /// The clients without a certificate.
    pub(crate) fn anyone() -> Self {
        Self {
            kind: Kind::Anyone,
            name: "trust".to_owned(),
            hosts: Vec::new(),
        }
    }
}

fn check_name(name: &str) -> Result<(), NameError> {
    if name.chars().count() > NAME_MAX {
        return Err(NameError::TooLong);
    }
    if RESERVED.contains(&name) {
        return Err(NameError::Reserved(name.to_owned()));
    }

    Ok(())
}

/// Checks the name or address of a host, and returns its usual form.
fn host(text: &str) -> Result<String, NameError> {
    let bare = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'))
        .unwrap_or(text);
    if let Ok(address) = bare.parse::<IpAddr>() {
        return Ok(address.to_string());
    }

    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let labels = name.strip_prefix("*.").unwrap_or(&name);

    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };

    // A last label of digits only is a mistyped address.
    let is_number = labels
        .rsplit('.')
        .next()
        .is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit()));
    if name.len() <= 253 && labels.split('.').all(is_label) && !is_number {
        return Ok(name);
    }

    let is_with_port = text
        .rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    Err(if is_with_port {
        NameError::HostWithPort(text.to_owned())
    } else {
        NameError::InvalidHost(text.to_owned())
    })
}

/// The nodes and users in the options, and the others that the folder has already. Their order does not depend on the
/// options.
pub(crate) fn all(
    folder: &Path,
    options: &CertificatesOptions,
) -> Result<Vec<Member>, CertificatesError> {
    let mut members: Vec<Member> = Vec::new();
    for member in options.nodes.iter().chain(&options.users) {
        match members.iter().find(|other| other.name == member.name) {
            None => members.push(member.clone()),
            Some(other) if other == member => {}
            Some(other) => return Err(conflict(other, member)),
        }
    }

    for name in files::folders(folder)? {
        let path = |file: &str| folder.join(&name).join(file);
        let node = files::read(&path("node.pem"))?;
        let user = files::read(&path("user.pem"))?;
        let kind = match (&node, &user) {
            (Some(_), _) => Kind::Node,
            (None, Some(_)) => Kind::User,
            (None, None) => continue,
        };

        match (members.iter().find(|member| member.name == name), node) {
            (Some(member), _) if member.kind == kind => {}
            (Some(member), _) => {
                let found = Member {
                    kind,
                    name,
                    hosts: Vec::new(),
                };
                return Err(conflict(&found, member));
            }
            (None, Some(pem)) => {
                let hosts = Certificate::first(&pem)
                    .map(|certificate| certificate.hosts)
                    .map_err(|reason| {
                        let reason = format!("{reason}. Name the node with --node to replace it");
                        CertificatesError::unusable(&path("node.pem"), reason)
                    })?;

                members.push(Member { kind, name, hosts });
            }
            (None, None) => members.push(Member {
                kind,
                name,
                hosts: Vec::new(),
            }),
        }
    }

    if members.is_empty() {
        return Err(CertificatesError::NoMembers);
    }

    members.sort_by(|a, b| (a.kind, &a.name).cmp(&(b.kind, &b.name)));
    Ok(members)
}

fn conflict(old: &Member, new: &Member) -> CertificatesError {
    let name = old.name.clone();
    if old.kind == new.kind {
        CertificatesError::RepeatedNode(name)
    } else {
        CertificatesError::NodeAndUser(name)
    }
}
