//! Decides what becomes of one ACL of the source. Nothing here has an effect.

use crate::metadata_sync::acl_sets::Names;
use crate::metadata_sync::copies::MUTUAL;

/// Whether this cluster has an ACL of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Missing,
    /// The mirror has added the ACL, and may remove it.
    Copied,
    /// An operator has created the ACL here.
    Own,
    /// An operator has created the ACL here while it was a copy.
    Released,
}

/// What is known about an ACL for topics.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopicAclFacts<'a> {
    pub(super) presence: Presence,
    pub(super) names: Names<'a>,
    /// Whether the names belong to the mirror, or the ACL is a denial within grants that are copied whole.
    pub(super) fits: bool,
    /// Whether all the topics among the names still follow the source, and that does not mirror this cluster.
    pub(super) takes_new_acls: bool,
    /// Whether the ACL includes a copied grant that an operator has removed.
    pub(super) restores_revoked_grant: bool,
    /// Whether narrowing the ACL could let somebody in, or lock out the users of a moved prefix.
    pub(super) must_stay_whole: bool,
    /// Whether the ACL covers a topic that the source has once copied from here.
    pub(super) covers_reversed_topic: bool,
}

/// What becomes of an ACL for topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TopicAclFate {
    /// This cluster has the ACL as it is.
    Whole,
    /// The ACL is the original of the source's, and follows that from now on. It would outlast its removal otherwise.
    Adopted,
    /// Each part of the names that belongs to the mirror gets an ACL of its own.
    Narrowed,
}

impl TopicAclFacts<'_> {
    pub(super) fn fate(self) -> TopicAclFate {
        let may_be_added = self.fits && self.takes_new_acls;
        // An original for `*` stays, because operators need it for the next topic that they create here.
        let may_follow = !self.names.is_prefix || (may_be_added && !self.names.start.is_empty());

        match self.presence {
            Presence::Own if self.covers_reversed_topic && may_follow => TopicAclFate::Adopted,
            Presence::Own | Presence::Released => TopicAclFate::Whole,
            Presence::Copied if self.fits || self.must_stay_whole => TopicAclFate::Whole,
            Presence::Missing if may_be_added && !self.restores_revoked_grant => {
                TopicAclFate::Whole
            }
            Presence::Copied | Presence::Missing => TopicAclFate::Narrowed,
        }
    }
}

/// What is known about an ACL for any other resource.
#[derive(Clone, Copy, Debug)]
pub(super) struct OtherAclFacts {
    /// Whether the settings of the mirror include the resource.
    pub(super) is_included: bool,
    pub(super) is_present: bool,
    pub(super) is_denial: bool,
    /// Whether the source mirrors this cluster, too.
    pub(super) is_mutual: bool,
    /// Whether the principal uses a stopped topic.
    pub(super) has_principal_moved: bool,
    /// Whether a denial that may limit the ACL is not copied.
    pub(super) lacks_denial: bool,
}

/// What becomes of an ACL for any other resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtherAclFate {
    /// This cluster has the ACL.
    Copied,
    /// The settings of the mirror exclude the ACL.
    Excluded,
    /// The ACL is not added, for this reason.
    LeftOut(&'static str),
}

impl OtherAclFacts {
    pub(super) fn fate(self) -> OtherAclFate {
        match self {
            Self {
                is_included: false, ..
            } => OtherAclFate::Excluded,
            Self {
                is_present: true, ..
            } => OtherAclFate::Copied,
            Self {
                is_mutual: true, ..
            } => OtherAclFate::LeftOut(MUTUAL),
            Self {
                is_denial: true,
                has_principal_moved: true,
                ..
            } => OtherAclFate::LeftOut("its principal uses a stopped topic"),
            Self {
                is_denial: false,
                lacks_denial: true,
                ..
            } => OtherAclFate::LeftOut("a denial that may limit it is not copied"),
            _ => OtherAclFate::Copied,
        }
    }
}
