//! Keeps the grants of a source away from the topics that are not part of its mirror. The mirror coordinator does the
//! same in its next round, but only once the source answers.
//!
//! A grant stays as it is if its removal could open topics to everyone, or if its prefix has moved to this cluster.

use std::collections::BTreeSet;

use dohle_metadata::mirrors::MirrorImage;
use dohle_metadata::{Image, MirrorCopy, TopicImage};
use dohle_model::TopicName;
use dohle_protocol::ErrorCode;
use dohle_protocol::records::metadata::RemoveAccessControlEntryRecord;
use dohle_security::{Acl, PatternType, Permission, ResourceType};

use super::copies::{add_acl, copy_record};
use super::{Change, Mirror};
use crate::decision::{ApiError, Context, RECORDS_MAX};

/// The topics on which an ACL grants something, without the internal ones.
fn granted_topics<'a>(image: &'a Image, acl: &'a Acl) -> impl Iterator<Item = &'a TopicImage> {
    let is_any = acl.pattern == PatternType::Literal && acl.name == "*";
    let is_grant = (acl.resource, acl.permission) == (ResourceType::Topic, Permission::Allow);
    image
        .topics_with_prefix(if is_any { "" } else { &acl.name })
        .map(|topic| &**topic)
        .take_while(move |topic| {
            is_grant
                && (is_any
                    || acl.pattern == PatternType::Prefixed
                    || topic.name.as_str() == acl.name)
        })
        .filter(|topic| !topic.name.is_internal())
}

fn belongs_to(image: &Image, topic: &TopicImage, mirror: &str) -> bool {
    image
        .mirrors()
        .topic(topic.id)
        .is_some_and(|mirrored| mirrored.mirror_name == mirror)
        || image.mirrors().has_moved(mirror, &topic.name)
}

/// A topic outside of a mirror on which an ACL grants something.
pub(super) fn foreign_topic<'a>(
    image: &'a Image,
    mirror: &str,
    acl: &'a Acl,
) -> Option<&'a TopicImage> {
    granted_topics(image, acl).find(|topic| !belongs_to(image, topic, mirror))
}

/// Whether `acl` is for one topic outside of a mirror, for which a wider ACL that the mirror has copied says the same.
pub(super) fn is_part_for_foreign_topic(image: &Image, mirror: &str, acl: &Acl) -> bool {
    let is_foreign = image
        .topic(&acl.name)
        .is_some_and(|topic| !belongs_to(image, topic, mirror));

    let is_wider_copy = |other: &Acl| {
        let narrowed = Acl {
            pattern: PatternType::Literal,
            name: acl.name.clone(),
            ..other.clone()
        };

        other != acl
            && narrowed == *acl
            && image
                .mirrors()
                .has_copied(mirror, &MirrorCopy::Acl(other.clone()).key())
    };

    is_foreign
        && image
            .acls()
            .for_resource(ResourceType::Topic, &acl.name)
            .any(is_wider_copy)
}

/// Whether a grant is for a prefix of which a topic was cut over. Its users create their further topics here.
fn has_moved(image: &Image, mirror: &str, grant: &Acl) -> bool {
    let is_stopped = |topic: &TopicImage| {
        image
            .mirrors()
            .topic(topic.id)
            .is_some_and(|it| it.mirror_name == mirror && !it.state.follows_source())
    };

    let has_deleted_topic = || {
        image
            .mirrors()
            .moved_topics(mirror)
            .any(|name| name.starts_with(&grant.name))
    };

    grant.pattern == PatternType::Prefixed
        && (granted_topics(image, grant).any(is_stopped) || has_deleted_topic())
}

/// Replaces each copied grant that would cover a new topic by one for each topic of its mirror. `creator` is the mirror
/// to which the new topics belong, if any.
///
/// # Errors
/// POLICY_VIOLATION, with the remedy, if that takes too many records.
pub(crate) fn narrow_grants(
    context: &Context<'_>,
    new_topics: &[&str],
    creator: Option<&str>,
) -> Change {
    // A controller without an authorizer does not know the setting of the brokers.
    if !context.config.denies_without_acls() {
        return Ok(Vec::new());
    }

    let image = context.image;
    let mut mirrors = image
        .mirrors()
        .all()
        .filter(|it| it.state.follows_source() && Some(&*it.name) != creator)
        .peekable();
    if mirrors.peek().is_none() {
        return Ok(Vec::new());
    }

    let has_moved_here = |name: &str| {
        image
            .mirrors()
            .all()
            .any(|it| image.mirrors().has_moved(&it.name, name))
    };

    let ordinary = new_topics
        .iter()
        .filter(|name| !TopicName::from(**name).is_internal() && !has_moved_here(name));
    let covering = ordinary.flat_map(|name| image.acls().for_resource(ResourceType::Topic, name));
    let mut grants: BTreeSet<&Acl> = covering
        .filter(|acl| acl.permission == Permission::Allow)
        .collect();

    let mut records = Vec::new();
    for mirror in mirrors {
        let is_copied = |acl: &&Acl| {
            image
                .mirrors()
                .has_copied(&mirror.name, &MirrorCopy::Acl((*acl).clone()).key())
        };
        let copied = grants.extract_if(.., is_copied);
        let copied: BTreeSet<&Acl> = copied
            .filter(|grant| !has_moved(image, &mirror.name, grant))
            .collect();

        if !copied.is_empty()
            && Mirror::parse(mirror.clone()).is_ok_and(|mirror| mirror.config.acls_enable)
        {
            records.extend(narrow(context, mirror, &copied)?);
        }
    }

    Ok(records)
}

fn narrow(context: &Context<'_>, mirror: &MirrorImage, grants: &BTreeSet<&Acl>) -> Change {
    let image = context.image;
    let name = &mirror.name;
    let mut narrowed = BTreeSet::new();
    for grant in grants {
        let topics = granted_topics(image, grant).filter(|topic| belongs_to(image, topic, name));
        let acls = topics.map(|it| Acl {
            pattern: PatternType::Literal,
            name: it.name.to_string(),
            ..(*grant).clone()
        });

        narrowed.extend(acls.filter(|acl| !image.acls().contains(acl)));

        if 2 * (narrowed.len() + grants.len()) > RECORDS_MAX {
            let message = format!(
                "ACLs that the mirror {name} has copied would cover the new topic, and are too many to be limited to \
                 the mirror's topics. To accept that, set mirror.acls.enable=false while you create the topic."
            );
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
    }

    let mut records = Vec::new();
    for acl in narrowed {
        records.extend(add_acl(context, &acl)?);
        records.push(copy_record(image, name, &MirrorCopy::Acl(acl).key(), false));
    }

    for (id, acl) in image.acls().iter().filter(|(_, acl)| grants.contains(acl)) {
        let copy = MirrorCopy::Acl(acl.clone());
        tracing::warn!(
            mirror = name,
            acl = copy.to_string(),
            "limiting a copied ACL to the mirror's topics"
        );

        records.extend([
            RemoveAccessControlEntryRecord { id }.into(),
            copy_record(image, name, &copy.key(), true),
        ]);
    }

    Ok(records)
}
