//! Collects the ACLs for groups, transactional ids and the cluster that a mirror is to have.

use std::collections::{BTreeMap, BTreeSet};

use dohle_metadata::MirrorCopy;
use dohle_protocol::mirrors::MirrorSeverity::{Note, Warning};
use dohle_security::{Acl, Operation, ResourceType};

use super::fates::{OtherAclFacts, OtherAclFate};
use super::topics::Topics;
use super::{EVERYONE, is_denial, is_for_topics};
use crate::metadata_sync::acl_sets::{Names, WantedAcls};
use crate::metadata_sync::{Round, SyncError};

/// The names for which denials are left out, by their type and principal. `None` stands for any principal.
#[derive(Default)]
struct MissingDenials<'a>(BTreeMap<(ResourceType, Option<&'a str>), BTreeSet<Names<'a>>>);

impl<'a> MissingDenials<'a> {
    fn insert(&mut self, denial: &'a Acl) {
        for principal in [None, Some(&*denial.principal)] {
            self.0
                .entry((denial.resource, principal))
                .or_default()
                .insert(Names::of(denial));
        }
    }

    /// Whether a grant could allow more here than at the source.
    fn limit(&self, grant: &'a Acl) -> bool {
        let names = Names::of(grant);
        let principals = [
            Some(&*grant.principal).filter(|it| *it != EVERYONE),
            Some(EVERYONE),
        ];
        let mut denied = principals
            .into_iter()
            .filter_map(|principal| self.0.get(&(grant.resource, principal)));
        denied.any(|denied| names.includes_any(denied) || names.has_prefix_in(denied))
    }
}

/// Whether an ACL concerns producers and consumers, and not those who only watch or administer.
fn is_for_applications(acl: &Acl) -> bool {
    match acl.resource {
        ResourceType::Topic => matches!(
            acl.operation,
            Operation::Read | Operation::Write | Operation::All
        ),
        ResourceType::Group | ResourceType::TransactionalId => true,
        _ => acl.operation == Operation::IdempotentWrite,
    }
}

impl Round<'_> {
    pub(super) fn want_other_acls<'a>(
        &mut self,
        source: &BTreeSet<Acl>,
        copied: &'a BTreeSet<Acl>,
        topics: &Topics<'a>,
        wanted: &mut WantedAcls<'_>,
    ) -> Result<(), SyncError> {
        let present = self.target.image.acls();

        // The users of stopped topics have moved here, and still need their groups when the source is tidied up.
        let image = self.target.image;
        let stopped = image
            .mirrors()
            .stopped_topics_of_source(self.target.name)
            .filter_map(|id| image.topic_by_id(id));
        let stopped: BTreeSet<_> = stopped
            .map(|topic| Names::one(topic.name.as_str()))
            .chain(topics.stopped.iter().copied())
            .collect();

        let grants = present
            .iter()
            .map(|(_, acl)| acl)
            .filter(is_for_topics)
            .filter(|acl| !is_denial(acl));
        let grants =
            grants.filter(|acl| is_for_applications(acl) && Names::of(acl).includes_any(&stopped));
        let moved: BTreeSet<&str> = grants.map(|acl| &*acl.principal).collect();
        let has_moved = |acl: &Acl| {
            let is_for_everyone = acl.principal == EVERYONE && !moved.is_empty();
            is_for_applications(acl)
                && (moved.contains(&*acl.principal) || moved.contains(EVERYONE) || is_for_everyone)
        };

        let group_grants = source
            .iter()
            .filter(|acl| acl.resource == ResourceType::Group && !is_denial(acl));
        let group_grants: BTreeSet<_> = group_grants.map(Names::of).collect();
        let mut missing_denials = MissingDenials::default();
        let (denials, grants): (Vec<_>, Vec<_>) = source
            .iter()
            .filter(|acl| !is_for_topics(acl))
            .partition(|acl| is_denial(acl));

        for acl in denials.into_iter().chain(grants) {
            let names = Names::of(acl);
            let is_included = match acl.resource {
                ResourceType::Group if is_denial(acl) && names.has_prefix_in(&group_grants) => true,
                ResourceType::Group => names.is_prefix || self.config.includes_group(&acl.name),
                ResourceType::TransactionalId => true,
                _ => self.config.cluster_acls_enable,
            };

            let facts = OtherAclFacts {
                is_included,
                is_present: present.contains(acl),
                is_denial: is_denial(acl),
                is_mutual: self.is_mutual,
                has_principal_moved: has_moved(acl),
                lacks_denial: missing_denials.limit(acl),
            };

            match facts.fate() {
                OtherAclFate::Copied => wanted.insert(acl.clone())?,
                OtherAclFate::Excluded if acl.resource == ResourceType::Group => {
                    self.findings.add(
                        Note,
                        "ACLs for groups that the mirror does not include are left out.",
                    );
                }
                OtherAclFate::Excluded => self.findings.add(
                    Note,
                    "ACLs for the cluster, users and tokens need mirror.cluster.acls.enable=true.",
                ),
                OtherAclFate::LeftOut(reason) => {
                    self.report_left_out(&MirrorCopy::Acl(acl.clone()), reason)
                }
            }

            if is_included && is_denial(acl) && !wanted.acls.contains(acl) {
                missing_denials.insert(acl);
            }
        }

        if !missing_denials.0.is_empty() {
            // A missing denial may be meant to replace one of the copied ones.
            let denials = copied
                .iter()
                .filter(|acl| !is_for_topics(acl) && is_denial(acl) && present.contains(acl));
            for acl in denials {
                wanted.insert(acl.clone())?;
            }
        }

        let of_moved_users = copied
            .iter()
            .filter(|acl| !is_for_topics(acl) && has_moved(acl) && present.contains(acl));
        for acl in of_moved_users {
            if !wanted.acls.contains(acl) {
                let copy = MirrorCopy::Acl(acl.clone());
                let message = format!(
                    "The {copy} stays until you remove it: its principal uses a stopped topic."
                );
                self.findings.add(Warning, message);
                wanted.insert(acl.clone())?;
            }
        }

        Ok(())
    }
}
