//! Decides which ACLs a mirror adds and removes.
//!
//! The source must not decide who may use the other topics of this cluster. So an ACL for a prefix or for `*` is copied
//! unchanged only if all those names belong to the mirror. Otherwise each mirror topic among them gets one of its own.
//! A topic that no longer follows the source keeps the ACLs that it had.
//!
//! An ACL that is here already is narrowed only if that lets no one in. So a denial stays as long as the source has it,
//! and with `allow.everyone.if.no.acl.found` a grant does, too, because it keeps everyone else out.

mod fates;
mod of_other_resources;
mod of_topics;
mod own_grants;
mod storable;
mod topics;

use std::collections::BTreeSet;
use std::fmt::Display;

use dohle_metadata::MirrorCopy;
use dohle_protocol::messages::describe_acls_response::DescribeAclsResource;
use dohle_protocol::messages::update_mirror_request::ChangedCopy;
use dohle_protocol::mirrors::MirrorSeverity::{Error, Note, Warning};
use dohle_security::{Acl, Permission, ResourceType};

use self::topics::Topics;
use super::acl_sets::{Names, WantedAcls};
use super::copies::REMOVED;
use super::{Round, SyncError};

const EVERYONE: &str = "User:*";

/// The changes, in the order in which they are made.
#[derive(Default)]
pub(super) struct AclChanges {
    pub(super) added_denials: Vec<ChangedCopy>,
    pub(super) added_grants: Vec<ChangedCopy>,
    pub(super) removed_grants: Vec<ChangedCopy>,
    pub(super) removed_denials: Vec<ChangedCopy>,
    /// The permissions of which some ACLs are missing here for lack of room.
    pub(super) omitted: BTreeSet<Permission>,
    /// The number of grants on mirror topics that the source lacks, and that the mirror has not added.
    pub(super) own_grant_count: usize,
    /// The principals that have a copied grant afterwards.
    pub(super) principals: BTreeSet<String>,
}

fn is_denial(acl: &Acl) -> bool {
    acl.permission == Permission::Deny
}

fn is_for_topics(acl: &&Acl) -> bool {
    acl.resource == ResourceType::Topic
}

impl Round<'_> {
    /// The changes of ACLs, or `None` if they cannot follow the source. `mirrored` names the topics that do.
    pub(super) fn acl_changes(
        &mut self,
        described: Result<Option<Vec<DescribeAclsResource>>, SyncError>,
        mirrored: &BTreeSet<String>,
    ) -> Option<AclChanges> {
        let changes = match described {
            Ok(Some(resources)) => self
                .storable_acls(resources)
                .and_then(|acls| self.compare_acls(&acls, mirrored)),
            Ok(None) => {
                if self.target.config.authorizer().is_some() {
                    self.findings.add(
                        Note,
                        "The source has no authorizer, so its clients need ACLs from you.",
                    );
                }

                Ok(AclChanges::default())
            }
            Err(reason) => Err(reason),
        };

        changes
            .inspect_err(|reason| self.report_missing_acls(reason))
            .ok()
    }

    pub(super) fn report_missing_acls(&mut self, reason: &dyn Display) {
        let (severity, effect) = match self.target.config.authorizer() {
            Some(_) => (Error, "ACLs are not copied, and so no new topics either"),
            None => (Warning, "ACLs are not copied"),
        };
        self.findings.add(
            severity,
            format!("{effect}: {reason}. To do without ACLs, set mirror.acls.enable=false."),
        );
    }

    fn compare_acls(
        &mut self,
        source: &BTreeSet<Acl>,
        mirrored: &BTreeSet<String>,
    ) -> Result<AclChanges, SyncError> {
        let image = self.target.image;
        let topics = Topics::of(image, self.target.name, mirrored);

        let copies = self.copies().filter_map(|copy| {
            if let MirrorCopy::Acl(acl) = copy {
                Some(acl)
            } else {
                None
            }
        });

        let copied: BTreeSet<Acl> = copies.collect();

        // What an operator has removed stays noted as a copy, and comes back neither whole nor in parts.
        let was_copied = |acl: &Acl| {
            // What is removed after another mirror, such as a trial, must not leave the topics of this one unprotected.
            let protects = is_denial(acl)
                || (is_for_topics(&acl) && !self.target.config.denies_without_acls());
            copied.contains(acl) || (!protects && self.was_copied(&MirrorCopy::Acl(acl.clone())))
        };

        let (revoked, source): (BTreeSet<_>, BTreeSet<_>) = source
            .iter()
            .cloned()
            .partition(|acl| !image.acls().contains(acl) && was_copied(acl));
        let is_revoked = |acl: &Acl| {
            revoked.contains(acl) || (copied.contains(acl) && !image.acls().contains(acl))
        };

        let mut wanted = WantedAcls::new(&copied);
        self.want_topic_acls(&source, &copied, &topics, &mut wanted)?;
        self.want_other_acls(&source, &copied, &topics, &mut wanted)?;
        self.want_denials_of_own_grants(&source, &copied, &mut wanted)?;

        let WantedAcls {
            acls: mut wanted,
            adopted,
            omitted,
            ..
        } = wanted;
        wanted.extend(revoked.iter().cloned());

        for acl in wanted.iter().filter(|acl| is_revoked(acl)) {
            self.report_left_out(&MirrorCopy::Acl(acl.clone()), REMOVED);
        }

        if !omitted.is_empty() {
            let message = "Some ACLs are too long or too many to be copied. Add those for prefixes and for * here, so \
                           that they need no copy for each topic.";
            self.findings.add(Error, message);
        }

        let own_grant_count = self.report_own_acls(&wanted, &copied, &topics);
        self.report_authorizer(!wanted.is_empty());

        let change = |acl: &Acl, value| ChangedCopy {
            key: MirrorCopy::Acl(acl.clone()).key(),
            value,
        };

        let added = |denies| {
            let missing = wanted
                .iter()
                .filter(|acl| !image.acls().contains(acl) && !is_revoked(acl))
                .map(|acl| (acl, ""));
            let added = missing.chain(adopted.iter().map(|acl| (acl, MirrorCopy::ADOPTED)));

            added
                .filter(|(acl, _)| is_denial(acl) == denies)
                .map(|(acl, it)| change(acl, Some(it.to_owned())))
                .collect()
        };

        let removed = |denies| {
            copied
                .difference(&wanted)
                .filter(|acl| is_denial(acl) == denies)
                .map(|acl| change(acl, None))
                .collect()
        };

        Ok(AclChanges {
            added_denials: added(true),
            added_grants: added(false),
            removed_grants: removed(false),
            removed_denials: removed(true),
            omitted,
            own_grant_count,
            principals: wanted
                .iter()
                .filter(|acl| !is_denial(acl))
                .map(|acl| acl.principal.clone())
                .collect(),
        })
    }

    /// Reports the ACLs on mirror topics that only this cluster has, and returns the number of grants among them.
    fn report_own_acls(
        &mut self,
        wanted: &BTreeSet<Acl>,
        copied: &BTreeSet<Acl>,
        topics: &Topics<'_>,
    ) -> usize {
        let image = self.target.image;
        let mut own_grant_count = 0;
        // After a reversal, the ACLs that only this cluster has may have been removed in the other cluster.
        let present = image.acls().iter().map(|(_, acl)| acl);
        for acl in present.filter(is_for_topics) {
            let concerned = if is_denial(acl) {
                &topics.reversed
            } else {
                &topics.mirrored
            };

            if !wanted.contains(acl)
                && !copied.contains(acl)
                && Names::of(acl).includes_any(concerned)
            {
                own_grant_count += usize::from(!is_denial(acl));

                let own = MirrorCopy::Acl(acl.clone());
                let message = format!(
                    "The {own} exists only here, and covers mirror topics. Remove it if the source has done so."
                );
                self.findings.add(Warning, message);
            }
        }

        own_grant_count
    }

    fn report_authorizer(&mut self, has_copies: bool) {
        match self.target.config.authorizer() {
            None if has_copies => {
                self.findings.add(
                    Warning,
                    "Copied ACLs have no effect, because this cluster lacks authorizer.class.name.",
                );
            }
            Some(authorizer) if authorizer.allow_everyone_if_no_acl_found => {
                self.findings.add(
                    Note,
                    "Topics without ACLs are open here, because of allow.everyone.if.no.acl.found.",
                );
            }
            _ => {}
        }
    }
}
