//! Sets of the names that ACLs match, and sets of ACLs whose size a source cannot drive up.

use std::collections::BTreeSet;

use dohle_metadata::MirrorCopy;
use dohle_security::{Acl, PatternType, Permission};

use super::{COPIES_MAX, SyncError};

pub(super) const ANY: &str = "*";
/// The limit of the names, principals and hosts of all copied ACLs together.
const TEXT_BYTES_MAX: usize = 16 << 20;
/// A round gives up when it has looked at this many times as much as it may copy.
const EFFORT_FACTOR: usize = 10;

/// One name, or all with a prefix. The prefix of `*` is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Names<'a> {
    pub(super) start: &'a str,
    pub(super) is_prefix: bool,
}

impl<'a> Names<'a> {
    pub(super) fn one(name: &'a str) -> Self {
        Self {
            start: name,
            is_prefix: false,
        }
    }

    pub(super) fn of(acl: &'a Acl) -> Self {
        match acl.pattern {
            PatternType::Literal if acl.name == ANY => Self {
                start: "",
                is_prefix: true,
            },
            pattern => Self {
                start: &acl.name,
                is_prefix: pattern == PatternType::Prefixed,
            },
        }
    }

    /// The members of a set that lie within these names.
    pub(super) fn select(self, set: &BTreeSet<Self>) -> impl Iterator<Item = Self> {
        let from_here = set.range(Self::one(self.start)..).copied();
        from_here.take_while(move |it| {
            if self.is_prefix {
                it.start.starts_with(self.start)
            } else {
                *it == self
            }
        })
    }

    pub(super) fn includes_any(self, set: &BTreeSet<Self>) -> bool {
        self.select(set).next().is_some()
    }

    pub(super) fn has_prefix_in(self, set: &BTreeSet<Self>) -> bool {
        let mut prefixes = (0..=self.start.len()).filter_map(|end| self.start.get(..end));
        prefixes.any(|start| {
            set.contains(&Self {
                start,
                is_prefix: true,
            })
        })
    }

    /// An ACL like the given one, for these names only. They are not all names.
    pub(super) fn narrow(self, acl: &Acl) -> Acl {
        let pattern = if self.is_prefix {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        };

        Acl {
            pattern,
            name: self.start.to_owned(),
            ..acl.clone()
        }
    }
}

/// A number of ACLs, and the size of their texts.
#[derive(Clone, Copy, Default)]
pub(super) struct Volume {
    count: usize,
    text_bytes: usize,
}

impl Volume {
    pub(super) fn with(self, acl: &Acl) -> Self {
        let text_bytes = self.text_bytes + acl.name.len() + acl.principal.len() + acl.host.len();
        Self {
            count: self.count + 1,
            text_bytes,
        }
    }

    /// Checks the volume against a multiple of what a mirror may copy.
    pub(super) fn check(self, factor: usize) -> Result<(), SyncError> {
        if self.count > factor * COPIES_MAX || self.text_bytes > factor * TEXT_BYTES_MAX {
            return Err(SyncError::TooManyAcls {
                text_bytes_max: TEXT_BYTES_MAX,
            });
        }
        Ok(())
    }
}

/// The ACLs that a mirror is to have. New ones that do not fit are omitted, so that revocations still follow.
pub(super) struct WantedAcls<'a> {
    pub(super) acls: BTreeSet<Acl>,
    /// The wanted ACLs that this cluster already has, and that follow the source from now on.
    pub(super) adopted: BTreeSet<Acl>,
    /// The permissions of which some ACLs did not fit.
    pub(super) omitted: BTreeSet<Permission>,
    copied: &'a BTreeSet<Acl>,
    stored: Volume,
    offered: Volume,
}

impl<'a> WantedAcls<'a> {
    pub(super) fn new(copied: &'a BTreeSet<Acl>) -> Self {
        let stored = copied.iter().fold(Volume::default(), Volume::with);
        Self {
            acls: BTreeSet::new(),
            adopted: BTreeSet::new(),
            omitted: BTreeSet::new(),
            copied,
            stored,
            offered: Volume::default(),
        }
    }

    /// Inserts an ACL that this cluster already has, and lets it follow the source if it fits.
    pub(super) fn adopt(&mut self, acl: &Acl) -> Result<(), SyncError> {
        self.insert(acl.clone())?;

        if self.acls.contains(acl) {
            self.adopted.insert(acl.clone());
        }
        Ok(())
    }

    pub(super) fn insert(&mut self, acl: Acl) -> Result<(), SyncError> {
        self.offered = self.offered.with(&acl);
        self.offered.check(EFFORT_FACTOR)?;

        if !self.copied.contains(&acl) && !self.acls.contains(&acl) {
            // Grants must not take the room of denials.
            let stored = self.stored.with(&acl);
            let factor = if acl.permission == Permission::Deny {
                2
            } else {
                1
            };

            if stored.check(factor).is_err()
                || MirrorCopy::Acl(acl.clone()).key().len() > MirrorCopy::KEY_LENGTH_MAX
            {
                self.omitted.insert(acl.permission);
                return Ok(());
            }

            self.stored = stored;
        }

        self.acls.insert(acl);
        Ok(())
    }
}
