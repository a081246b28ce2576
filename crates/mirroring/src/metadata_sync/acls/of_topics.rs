//! Collects the ACLs for topics that a mirror is to have.

use std::collections::BTreeSet;

use dohle_metadata::MirrorCopy;
use dohle_protocol::mirrors::MirrorSeverity::{Note, Warning};
use dohle_security::{Acl, PatternType, ResourceType};

use super::fates::{Presence, TopicAclFacts, TopicAclFate};
use super::topics::Topics;
use super::{is_denial, is_for_topics};
use crate::metadata_sync::acl_sets::{ANY, Names, WantedAcls};
use crate::metadata_sync::{Round, SyncError};

/// Patterns that include a prefix with this ending are taken to include it with any.
const ARBITRARY_ENDING: &str = "Zq-7.x_0";

/// The ACLs that say the same as one for a prefix, for each shorter prefix and for `*`.
fn wider_acls(acl: &Acl) -> impl Iterator<Item = Acl> {
    let prefixes = (1..acl.name.len()).filter_map(|end| acl.name.get(..end));
    let for_prefixes = prefixes.map(|start| {
        Names {
            start,
            is_prefix: true,
        }
        .narrow(acl)
    });

    for_prefixes.chain([Names::one(ANY).narrow(acl)])
}

impl Round<'_> {
    pub(super) fn want_topic_acls<'a>(
        &mut self,
        source: &'a BTreeSet<Acl>,
        copied: &'a BTreeSet<Acl>,
        topics: &Topics<'a>,
        wanted: &mut WantedAcls<'_>,
    ) -> Result<(), SyncError> {
        let present = self.target.image.acls();

        let belongs_to_mirror = |names: &Names<'a>| {
            let ending = if names.is_prefix {
                ARBITRARY_ENDING
            } else {
                ""
            };

            self.config
                .includes_topic(&format!("{}{ending}", names.start))
                && !names.includes_any(&topics.foreign)
        };

        let own: BTreeSet<_> = source
            .iter()
            .filter(is_for_topics)
            .map(Names::of)
            .filter(belongs_to_mirror)
            .collect();

        let is_mutual = self.is_mutual;
        let takes_new_acls =
            |names: &Names<'a>| !is_mutual && !names.includes_any(&topics.detached);

        // A narrowed denial also has to cover the grants for topics that do not exist yet.
        let parts: BTreeSet<_> = own
            .iter()
            .copied()
            .filter(takes_new_acls)
            .chain(topics.mirrored.clone())
            .collect();

        let may_be_open = !self.target.config.denies_without_acls();
        // Where a grant of the source stays for other topics, its denials must reach these, too.
        let is_staying_grant = |acl: &&Acl| {
            may_be_open && !is_denial(acl) && copied.contains(acl) && present.contains(acl)
        };
        let staying = source
            .iter()
            .filter(is_for_topics)
            .filter(is_staying_grant)
            .map(Names::of);
        let staying: BTreeSet<_> = staying.filter(takes_new_acls).collect();
        let parts_of_denials: BTreeSet<_> = parts.union(&staying).copied().collect();

        let revoked = copied
            .iter()
            .filter(is_for_topics)
            .filter(|acl| !is_denial(acl) && !present.contains(acl));
        let revoked_names: BTreeSet<_> = revoked.clone().map(Names::of).collect();
        let revoked: BTreeSet<_> = revoked.collect();

        // A wider grant would bring back what an operator has removed.
        let restores = |acl: &Acl| {
            let mut parts = Names::of(acl)
                .select(&revoked_names)
                .filter(|part| *part != Names::of(acl));
            !present.contains(acl) && parts.any(|part| revoked.contains(&part.narrow(acl)))
        };

        let mirrors = self.target.image.mirrors();
        let mirror = self.target.name;
        let is_released =
            |acl: &Acl| mirrors.has_released(mirror, &MirrorCopy::Acl(acl.clone()).key());

        for acl in source.iter().filter(is_for_topics) {
            let names = Names::of(acl);
            let is_within_grants = names.has_prefix_in(&own) || names.has_prefix_in(&staying);
            let presence = match (present.contains(acl), copied.contains(acl)) {
                (false, _) => Presence::Missing,
                (true, true) => Presence::Copied,
                (true, false) if is_released(acl) => Presence::Released,
                (true, false) => Presence::Own,
            };
            let facts = TopicAclFacts {
                presence,
                names,
                fits: own.contains(&names) || (is_denial(acl) && is_within_grants),
                takes_new_acls: takes_new_acls(&names),
                restores_revoked_grant: restores(acl),
                must_stay_whole: is_denial(acl) || may_be_open || topics.has_moved(acl),
                covers_reversed_topic: names.includes_any(&topics.reversed),
            };

            let copy = || MirrorCopy::Acl(acl.clone());
            match facts.fate() {
                TopicAclFate::Whole => {
                    wanted.insert(acl.clone())?;

                    if presence == Presence::Copied && names.includes_any(&topics.foreign) {
                        let message =
                            format!("The {} also covers topics that were created here.", copy());
                        self.findings.add(Note, message);
                    }
                }
                TopicAclFate::Adopted => wanted.adopt(acl)?,
                TopicAclFate::Narrowed => {
                    let parts = if is_denial(acl) {
                        &parts_of_denials
                    } else {
                        &parts
                    };
                    let narrowed = names.select(parts).map(|part| part.narrow(acl));
                    for part in narrowed.filter(|part| !restores(part)) {
                        wanted.insert(part)?;
                    }

                    if !names.includes_any(parts) {
                        self.findings.add(
                            Note,
                            "ACLs for topics that do not follow the source are left out.",
                        );
                    } else if names.is_prefix {
                        let message = format!(
                            "The {} is copied only for the mirror's topics. Add it here if others need it.",
                            copy()
                        );
                        self.findings.add(Warning, message);
                    }
                }
            }
        }

        // Such a denial was narrowed to a prefix that has belonged to the mirror, and now covers other topics, too.
        let prefixed = copied
            .iter()
            .filter(is_for_topics)
            .filter(|acl| acl.pattern == PatternType::Prefixed);
        for denial in prefixed.filter(|acl| is_denial(acl) && present.contains(acl)) {
            let is_narrowed = |wider: Acl| source.contains(&wider) && !wanted.acls.contains(&wider);
            if !wanted.acls.contains(denial) && wider_acls(denial).any(is_narrowed) {
                wanted.insert(denial.clone())?;
            }
        }

        self.want_moved_prefixes(source, copied, topics, wanted)?;
        self.want_parts_of_removed_acls(copied, topics, wanted)
    }

    /// A prefix of which nothing follows the source any more belongs to this cluster. The denials that limit the grants
    /// of a moved prefix stay with these, whichever the source removes first.
    fn want_moved_prefixes(
        &mut self,
        source: &BTreeSet<Acl>,
        copied: &BTreeSet<Acl>,
        topics: &Topics<'_>,
        wanted: &mut WantedAcls<'_>,
    ) -> Result<(), SyncError> {
        let image = self.target.image;
        let present = copied
            .iter()
            .filter(is_for_topics)
            .filter(|acl| image.acls().contains(acl));
        let grants = present
            .clone()
            .filter(|acl| !is_denial(acl) && topics.has_moved(acl));
        let grants: BTreeSet<_> = grants.map(Names::of).collect();
        let stays = |acl: &&Acl| {
            let names = Names::of(acl);
            let is_within_grant = is_denial(acl) && names.has_prefix_in(&grants);
            let covers_grant = is_denial(acl) && names.includes_any(&grants);
            covers_grant
                || ((topics.has_moved(acl) || is_within_grant)
                    && !names.includes_any(&topics.mirrored))
        };

        for acl in present.filter(stays) {
            let is_lifted = !source.contains(acl) && !wanted.acls.contains(acl);
            if is_lifted && Names::of(acl).includes_any(&topics.mirrored) {
                let copy = MirrorCopy::Acl(acl.clone());
                let message = format!(
                    "The {copy} stays until you remove it, although the source has: it limits the grants of a moved prefix."
                );
                self.findings.add(Warning, message);
            }

            wanted.insert(acl.clone())?;
        }

        Ok(())
    }

    /// Where a copied ACL goes, the topics that do not follow the source get one of their own if they depend on it.
    fn want_parts_of_removed_acls<'a>(
        &self,
        copied: &'a BTreeSet<Acl>,
        topics: &Topics<'a>,
        wanted: &mut WantedAcls<'_>,
    ) -> Result<(), SyncError> {
        let present = self.target.image.acls();
        let is_removed = |acl: &Acl| copied.contains(acl) && !wanted.acls.contains(acl);
        let removed: Vec<&Acl> = copied
            .iter()
            .filter(is_for_topics)
            .filter(|acl| present.contains(acl) && is_removed(acl))
            .collect();
        let mut opened = BTreeSet::new();

        if !removed.is_empty() && !self.target.config.denies_without_acls() {
            let loses_all_acls = |topic: &&Names<'a>| {
                present
                    .for_resource(ResourceType::Topic, topic.start)
                    .all(is_removed)
            };
            opened.extend(topics.foreign.iter().filter(loses_all_acls).copied());
        }

        for acl in removed {
            for topic in Names::of(acl).select(&topics.detached) {
                wanted.insert(topic.narrow(acl))?;
            }

            let dependent = if topics.has_moved(acl) {
                &topics.foreign
            } else {
                &opened
            };
            for topic in Names::of(acl).select(dependent) {
                wanted.insert(topic.narrow(acl))?;

                // The topic's own grant outlasts the source's ACLs, so the denials that limit it must, too.
                let covering = present.for_resource(ResourceType::Topic, topic.start);
                for denial in covering.filter(|it| is_denial(it) && copied.contains(it)) {
                    wanted.insert(topic.narrow(denial))?;
                }
            }
        }

        Ok(())
    }
}
