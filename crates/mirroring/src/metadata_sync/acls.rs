//! Decides which ACLs a mirror adds and removes.
//!
//! The source must not decide who may use the other topics of this cluster. So an ACL for a prefix or for `*` is copied
//! unchanged only if all those names belong to the mirror. Otherwise each mirror topic among them gets one of its own.
//! A topic that no longer follows the source keeps the ACLs that it had.
//!
//! An ACL that is here already is narrowed only if that lets no one in. So a denial stays as long as the source has it,
//! and with `allow.everyone.if.no.acl.found` a grant does, too, because it keeps everyone else out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use dohle_metadata::{MirrorCopy, features};
use dohle_protocol::messages::describe_acls_response::DescribeAclsResource;
use dohle_protocol::messages::update_mirror_request::ChangedCopy;
use dohle_protocol::mirrors::MirrorSeverity::{Error, Note, Warning};
use dohle_security::{Acl, Cidr, Operation, PatternType, Permission, ResourceType, is_network};

use super::acl_sets::{ANY, Names, Volume, WantedAcls};
use super::copies::{MUTUAL, REMOVED};
use super::{Round, SyncError};

const EVERYONE: &str = "User:*";
/// Patterns that include a prefix with this ending are taken to include it with any.
const ARBITRARY_ENDING: &str = "Zq-7.x_0";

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

/// The topics of this cluster, by what they are to the mirror.
#[derive(Default)]
struct Topics<'a> {
    /// The topics that follow the source, or are about to be created.
    mirrored: BTreeSet<Names<'a>>,
    /// The mirrored topics that the source has once copied from here.
    reversed: BTreeSet<Names<'a>>,
    /// The topics that are stopped, or that the source no longer has.
    detached: BTreeSet<Names<'a>>,
    /// The detached topics that are stopped.
    stopped: BTreeSet<Names<'a>>,
    /// The topics that never were part of the mirror.
    foreign: BTreeSet<Names<'a>>,
}

impl Topics<'_> {
    /// Whether an ACL is for a prefix of which a topic was cut over. Its users create their further topics here.
    fn has_moved(&self, acl: &Acl) -> bool {
        acl.pattern == PatternType::Prefixed && Names::of(acl).includes_any(&self.stopped)
    }
}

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

fn is_denial(acl: &Acl) -> bool {
    acl.permission == Permission::Deny
}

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

    /// The source's ACLs as this cluster can store them. Where it cannot express an ACL, it leaves out a grant, and
    /// makes a denial wider.
    fn storable_acls(
        &mut self,
        resources: Vec<DescribeAclsResource>,
    ) -> Result<BTreeSet<Acl>, SyncError> {
        let mut storable = BTreeSet::new();
        let mut volume = Volume::default();
        let entries = resources
            .iter()
            .flat_map(|named| named.acls.iter().map(move |entry| (named, entry)));
        for (named, entry) in entries {
            let (Some(resource), Some(operation)) = (
                ResourceType::from_code(named.resource_type),
                Operation::from_code(entry.operation),
            ) else {
                self.findings.add(
                    Note,
                    "ACLs for operations and resources that do not exist here are left out.",
                );
                continue;
            };

            let permission =
                Permission::from_code(entry.permission_type).ok_or(SyncError::UnknownPermission)?;
            let pattern = if named.resource_name.is_empty() {
                None
            } else {
                PatternType::from_code(named.pattern_type)
            };
            let name = named.resource_name.clone();
            let principal = entry.principal.clone();
            let host = entry.host.clone();
            let is_host_usable = !is_network(&host)
                || (features::has_cidr_hosts(self.target.image) && host.parse::<Cidr>().is_ok());

            let literal = PatternType::Literal;
            let mut acl = Acl {
                resource,
                pattern: pattern.unwrap_or(literal),
                name,
                principal,
                host,
                operation,
                permission,
            };

            let copy = MirrorCopy::Acl(acl.clone());
            volume = volume.with(&acl);
            volume.check(1)?;

            if is_denial(&acl)
                && is_for_topics(&&acl)
                && (operation, &*acl.principal, &*acl.host) == (Operation::Write, EVERYONE, ANY)
            {
                self.findings.add(
                    Note,
                    format!("The {copy} is taken for the fence of a cut-over, and is not copied."),
                );
                continue;
            }

            // Such an ACL matches no client at the source either.
            if acl.host.is_empty() || !acl.principal.contains(':') {
                self.report_left_out(&copy, "its principal or host is invalid");
                continue;
            }

            if pattern.is_none() || !is_host_usable {
                let reason = if is_host_usable {
                    "its pattern is unknown"
                } else {
                    "its network is not supported here"
                };

                if !is_denial(&acl) {
                    self.report_left_out(&copy, reason);
                    continue;
                }

                if pattern.is_none() {
                    acl.name = ANY.to_owned();
                }

                if !is_host_usable {
                    acl.host = ANY.to_owned();
                }

                self.findings.add(
                    Warning,
                    format!("The {copy} is widened to *, because {reason}."),
                );
            }

            storable.insert(acl);
        }

        Ok(storable)
    }

    fn compare_acls(
        &mut self,
        source: &BTreeSet<Acl>,
        mirrored: &BTreeSet<String>,
    ) -> Result<AclChanges, SyncError> {
        let image = self.target.image;
        let mut topics = Topics {
            mirrored: mirrored.iter().map(|it| Names::one(it)).collect(),
            ..Topics::default()
        };
        let others = image
            .topics()
            .filter(|it| !it.name.is_internal() && !mirrored.contains(it.name.as_str()));
        for topic in others {
            let entry = image
                .mirrors()
                .topic(topic.id)
                .filter(|entry| entry.mirror_name == self.target.name);
            let name = Names::one(topic.name.as_str());
            let Some(entry) = entry else {
                topics.foreign.insert(name);
                continue;
            };

            topics.detached.insert(name);
            if !entry.state.follows_source() {
                topics.stopped.insert(name);
            }
        }

        // A team that has moved may delete its topic, and create it again.
        let moved = image.mirrors().moved_topics(self.target.name);
        for name in moved.map(Names::one) {
            topics.foreign.remove(&name);
            topics.detached.insert(name);
            topics.stopped.insert(name);
        }

        let reversed = image
            .mirrors()
            .topics_of(self.target.name)
            .filter(|(_, entry)| entry.is_reversed);
        let reversed =
            reversed.filter_map(|(id, _)| Some(Names::one(image.topic_by_id(id)?.name.as_str())));
        topics.reversed = reversed
            .filter(|name| topics.mirrored.contains(name))
            .collect();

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

        match self.target.config.authorizer() {
            None if !wanted.is_empty() => {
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

    fn want_topic_acls<'a>(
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

        for acl in source.iter().filter(is_for_topics) {
            let names = Names::of(acl);
            let is_within_grants = names.has_prefix_in(&own) || names.has_prefix_in(&staying);
            let fits = own.contains(&names) || (is_denial(acl) && is_within_grants);
            let parts = if is_denial(acl) {
                &parts_of_denials
            } else {
                &parts
            };

            let must_stay_whole = is_denial(acl) || may_be_open || topics.has_moved(acl);
            let is_kept =
                present.contains(acl) && (fits || must_stay_whole || !copied.contains(acl));
            if is_kept && copied.contains(acl) && names.includes_any(&topics.foreign) {
                let copy = MirrorCopy::Acl(acl.clone());
                self.findings.add(
                    Note,
                    format!("The {copy} also covers topics that were created here."),
                );
            }

            if is_kept || (fits && takes_new_acls(&names) && !restores(acl)) {
                wanted.insert(acl.clone())?;

                // Otherwise an original would outlast its removal in the other cluster. One for `*` stays, because
                // operators need it for the next topic that they create here.
                let is_original =
                    is_kept && !copied.contains(acl) && names.includes_any(&topics.reversed);
                let may_follow =
                    !names.is_prefix || (!names.start.is_empty() && fits && takes_new_acls(&names));
                if is_original && may_follow && wanted.acls.contains(acl) {
                    wanted.adopted.insert(acl.clone());
                }

                continue;
            }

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
                let copy = MirrorCopy::Acl(acl.clone());
                let message = format!(
                    "The {copy} is copied only for the mirror's topics. Add it here if others need it."
                );
                self.findings.add(Warning, message);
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

    fn want_other_acls<'a>(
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
            let is_new = !present.contains(acl);
            let is_included = match acl.resource {
                ResourceType::Group if is_denial(acl) && names.has_prefix_in(&group_grants) => true,
                ResourceType::Group => names.is_prefix || self.config.includes_group(&acl.name),
                ResourceType::TransactionalId => true,
                _ => self.config.cluster_acls_enable,
            };

            if !is_included && acl.resource == ResourceType::Group {
                self.findings.add(
                    Note,
                    "ACLs for groups that the mirror does not include are left out.",
                );
            } else if !is_included {
                self.findings.add(
                    Note,
                    "ACLs for the cluster, users and tokens need mirror.cluster.acls.enable=true.",
                );
            } else if is_new && self.is_mutual {
                self.report_left_out(&MirrorCopy::Acl(acl.clone()), MUTUAL);
            } else if is_new && is_denial(acl) && has_moved(acl) {
                self.report_left_out(
                    &MirrorCopy::Acl(acl.clone()),
                    "its principal uses a stopped topic",
                );
            } else if is_new && !is_denial(acl) && missing_denials.limit(acl) {
                self.report_left_out(
                    &MirrorCopy::Acl(acl.clone()),
                    "a denial that may limit it is not copied",
                );
            } else {
                wanted.insert(acl.clone())?;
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
