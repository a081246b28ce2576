//! What a mirror copies besides topics. The metadata notes a key for each such copy, so that the mirror never changes
//! or removes what an operator has set.

use std::fmt;

use dohle_security::{Acl, Operation, PatternType, Permission, ResourceType};

use crate::{Image, QuotaEntity};

/// An ACL, a quota or a setting, without its value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MirrorCopy {
    /// An ACL.
    Acl(Acl),
    /// An entity whose parts are ordered by type, and the name of one of its limits.
    Quota(QuotaEntity, String),
    /// A group, and the name of one of its settings.
    GroupConfig(String, String),
}

impl MirrorCopy {
    /// The length of the longest key that is stored, in bytes.
    pub const KEY_LENGTH_MAX: usize = 4096;

    /// The value in UpdateMirror with which a mirror takes over an ACL that this cluster has already.
    pub const ADOPTED: &str = "adopted";

    /// The key of the copy in the metadata and in UpdateMirror: fields between spaces, with `%25` for `%` and `%20` for
    /// a space.
    #[must_use]
    pub fn key(&self) -> String {
        let escape = |text: &str| text.replace('%', "%25").replace(' ', "%20");

        match self {
            Self::Acl(acl) => {
                let codes = [
                    acl.resource.code(),
                    acl.pattern.code(),
                    acl.operation.code(),
                    acl.permission.code(),
                ];

                let texts = [&acl.name, &acl.principal, &acl.host].map(|text| escape(text));
                format!(
                    "acl {} {}",
                    codes.map(|code| code.to_string()).join(" "),
                    texts.join(" ")
                )
            }
            Self::Quota(entity, limit) => {
                entity
                    .iter()
                    .fold(format!("quota {}", escape(limit)), |key, (kind, name)| {
                        let name = name
                            .as_ref()
                            .map_or("default".to_owned(), |name| format!("={}", escape(name)));
                        format!("{key} {} {name}", escape(kind))
                    })
            }
            Self::GroupConfig(group, name) => format!("group {} {}", escape(group), escape(name)),
        }
    }

    /// Parses a key. `None` unless [`Self::key`] gives this text.
    #[must_use]
    pub fn from_key(key: &str) -> Option<Self> {
        let mut fields = key
            .split(' ')
            .map(|field| field.replace("%20", " ").replace("%25", "%"));
        let copy = match fields.next()?.as_str() {
            "acl" => Self::Acl(Acl {
                resource: ResourceType::from_code(fields.next()?.parse().ok()?)?,
                pattern: PatternType::from_code(fields.next()?.parse().ok()?)?,
                operation: Operation::from_code(fields.next()?.parse().ok()?)?,
                permission: Permission::from_code(fields.next()?.parse().ok()?)?,
                name: fields.next()?,
                principal: fields.next()?,
                host: fields.next()?,
            }),
            "quota" => {
                let limit = fields.next()?;
                let mut entity = QuotaEntity::new();
                while let Some(kind) = fields.next() {
                    entity.push((kind, fields.next()?.strip_prefix('=').map(str::to_owned)));
                }

                entity.sort_unstable();
                entity.dedup_by(|a, b| a.0 == b.0);
                Self::Quota(entity, limit)
            }
            "group" => Self::GroupConfig(fields.next()?, fields.next()?),
            _ => return None,
        };

        (copy.key() == key).then_some(copy)
    }

    /// The value of the copy in a cluster, no matter who has set it. The value of an ACL is empty.
    #[must_use]
    pub fn value_in(&self, image: &Image) -> Option<String> {
        match self {
            Self::Acl(acl) => image.acls().contains(acl).then(String::new),
            Self::Quota(entity, limit) => image
                .accounts()
                .quota(entity, limit)
                .map(|value| value.to_string()),
            Self::GroupConfig(group, name) => image.group_overrides(group).remove(name),
        }
    }

    /// The group whose setting this is, if it is the setting of a group.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        if let Self::GroupConfig(group, _) = self {
            Some(group)
        } else {
            None
        }
    }
}

/// The words that follow "the" in a sentence.
impl fmt::Display for MirrorCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acl(Acl {
                resource,
                pattern,
                name,
                principal,
                host,
                operation,
                permission,
            }) => {
                write!(
                    f,
                    "ACL ({permission} {operation} on {resource}:{pattern}:{name} for {principal} from {host})"
                )
            }
            Self::Quota(entity, limit) => {
                write!(f, "quota {limit} of")?;
                entity.iter().try_for_each(|(kind, name)| {
                    write!(f, " {kind}={}", name.as_deref().unwrap_or("<default>"))
                })
            }
            Self::GroupConfig(group, name) => write!(f, "setting {name} of the group {group}"),
        }
    }
}
