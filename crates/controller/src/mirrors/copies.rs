//! Stores the ACLs, quotas and settings of groups that a mirror copies, with the checks of Kafka's requests.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use dohle_metadata::config_resource_type::GROUP;
use dohle_metadata::mirrors::{MirrorImage, inherited_record};
use dohle_metadata::{ConfigResource, Image, MirrorCopy};
use dohle_model::Uuid;
use dohle_protocol::messages::CreateAclsRequest;
use dohle_protocol::messages::alter_client_quotas_request::OpData;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::mirrors::MirrorState;
use dohle_protocol::records::metadata::mirror_record::CopyEntry;
use dohle_protocol::records::metadata::{
    MetadataRecord, MirrorRecord, RemoveAccessControlEntryRecord,
};
use dohle_security::{Acl, PatternType, Permission, ResourceType};

use super::grants::{foreign_topic, is_part_for_foreign_topic};
use super::{Change, Mirror, invalid};
use crate::access_changes::add_acls;
use crate::config_changes::checked_records;
use crate::decision::{Context, Decision, RECORDS_MAX, Requester};
use crate::partition_budget::Headroom;
use crate::quota_changes;

/// The ids of all ACLs, which a request collects for its first removal. It must name each ACL only once.
pub(super) type AclIds = OnceCell<BTreeMap<Acl, Uuid>>;

/// Sets a copy, or removes it if it has no value.
pub(super) fn change(
    context: &Context<'_>,
    headroom: &mut Headroom<'_>,
    mirror: &Mirror,
    copy: &MirrorCopy,
    value: Option<&str>,
    acl_ids: &AclIds,
) -> Change {
    let image = context.image;
    let name = &mirror.stored.name;
    let key = copy.key();

    if mirror.stored.state != MirrorState::Mirroring {
        return Err(invalid(format!(
            "The mirror is {}.",
            mirror.stored.state.name()
        )));
    }

    let is_copied = image.mirrors().has_copied(name, &key);
    let present = copy.value_in(image);
    if present.as_deref() == value && (!is_copied || value.is_some()) {
        return Ok(Vec::new());
    }

    let adopts = matches!(copy, MirrorCopy::Acl(_)) && value == Some(MirrorCopy::ADOPTED);
    if !is_copied && present.is_some() && !adopts {
        return Err(invalid("It has been set in this cluster."));
    }

    let mut records = match copy {
        // The topic keeps what applies to it already. That is no copy, so the source has no further say about it.
        MirrorCopy::Acl(acl) if value.is_some() && is_part_for_foreign_topic(image, name, acl) => {
            return add_acl(context, acl);
        }
        MirrorCopy::Acl(acl) if value.is_some() => match foreign_topic(image, name, acl) {
            Some(topic) => {
                return Err(invalid(format!(
                    "It covers the topic {}, which is new here.",
                    topic.name
                )));
            }
            None => add_acl(context, acl)?,
        },
        MirrorCopy::Acl(acl) => {
            let ids = acl_ids.get_or_init(|| {
                image
                    .acls()
                    .iter()
                    .map(|(id, acl)| (acl.clone(), id))
                    .collect()
            });

            tracing::info!(
                mirror = name,
                acl = copy.to_string(),
                "removing a copied ACL"
            );

            Vec::from_iter(
                ids.get(acl)
                    .map(|id| RemoveAccessControlEntryRecord { id: *id }.into()),
            )
        }
        MirrorCopy::Quota(entity, limit) => {
            quota_changes::check_entity(entity, &Requester::Node)?;

            let number = value
                .and_then(|value| value.parse().ok())
                .unwrap_or(f64::NAN);
            let operation = OpData {
                key: limit.clone(),
                value: number,
                remove: value.is_none(),
            };
            quota_changes::changes(context, entity, &[operation])?
        }
        MirrorCopy::GroupConfig(group, setting) => {
            let values = vec![(setting.clone(), value.map(str::to_owned))];
            checked_records(context, &ConfigResource::Group(group.clone()), values)?
        }
    };

    if is_copied != value.is_some() {
        records.push(copy_record(image, name, &key, is_copied));
    }

    if !is_copied && headroom.check(&records).is_err() {
        return Err(invalid(
            "The memory.limit.bytes of a node leaves no room for more metadata.",
        ));
    }

    Ok(records)
}

/// Notes that a mirror has added a copy, or has removed it. A mirror that has had it before must not remove it later.
pub(super) fn copy_record(
    image: &Image,
    mirror: &str,
    key: &str,
    is_removed: bool,
) -> MetadataRecord {
    let entry = |name: &str, is_removed| CopyEntry {
        mirror_name: name.to_owned(),
        key: key.to_owned(),
        is_removed,
    };

    let former = image
        .mirrors()
        .all()
        .filter(|it| it.name != mirror && image.mirrors().has_copied(&it.name, key));
    let copies = former
        .map(|it| entry(&it.name, true))
        .chain([entry(mirror, is_removed)])
        .collect();

    MirrorRecord {
        copies,
        ..Default::default()
    }
    .into()
}

/// Hands the copies of a mirror that is about to be deleted to another mirror of the same source. Otherwise the other
/// one would add again what an operator removes.
pub(super) fn hand_over(image: &Image, mirror: &MirrorImage) -> Change {
    let mirrors = image.mirrors();
    let name = &mirror.name;
    let heir = mirrors
        .all()
        .find(|it| it.name != *name && it.source_cluster_id == mirror.source_cluster_id);
    let Some(heir) = heir else {
        return Ok(Vec::new());
    };

    // Each mirror adds the denials that it needs, and a grant for one topic concerns only the mirror of that topic.
    let is_shared = |key: &&str| match MirrorCopy::from_key(key) {
        Some(MirrorCopy::Acl(acl)) => {
            let is_for_one_topic = (acl.resource, acl.pattern)
                == (ResourceType::Topic, PatternType::Literal)
                && acl.name != "*";
            acl.permission == Permission::Allow && !is_for_one_topic
        }
        other => other.is_some(),
    };

    let keys = mirrors
        .copies(name)
        .filter(is_shared)
        .chain(mirrors.inherited_copies(name));
    let keys: BTreeSet<&str> = keys
        .filter(|key| !mirrors.has_inherited(&heir.name, key))
        .collect();
    if keys.len() >= RECORDS_MAX {
        return Err(invalid(format!(
            "The mirror {name} has copied too many ACLs and quotas to leave them to the mirror {}, which could add \
             those again that you remove. Keep it for as long as that one exists.",
            heir.name
        )));
    }

    Ok(keys
        .into_iter()
        .map(|key| inherited_record(&heir.name, key).into())
        .collect())
}

/// Adds records to a client's decision, by which the quotas and group settings that it sets are no longer copies. What
/// the client removes stays noted as a copy or is noted again, so that the mirror does not add it.
pub(crate) fn release_copies<R>(image: &Image, mut decision: Decision<R>) -> Decision<R> {
    let mirrors = image.mirrors();
    if mirrors.all().next().is_none() {
        return decision;
    }

    let mut acls = None;
    let changes = decision.records.iter().filter_map(|record| match record {
        MetadataRecord::Config(it) if it.resource_type == GROUP => {
            let copy = MirrorCopy::GroupConfig(it.resource_name.clone(), it.name.clone());
            Some((copy, it.value.is_none()))
        }
        MetadataRecord::ClientQuota(it) => {
            let entity = it
                .entity
                .iter()
                .map(|part| (part.entity_type.clone(), part.entity_name.clone()));
            Some((
                MirrorCopy::Quota(entity.collect(), it.key.clone()),
                it.remove,
            ))
        }
        MetadataRecord::RemoveAccessControlEntry(it) => {
            let by_id = acls.get_or_insert_with(|| BTreeMap::from_iter(image.acls().iter()));
            Some((MirrorCopy::Acl((*by_id.get(&it.id)?).clone()), true))
        }
        _ => None,
    });

    let notes: Vec<_> = changes
        .filter_map(|(copy, is_removed)| {
            if is_removed {
                mirrors.revocation_record(&copy.key())
            } else {
                mirrors.release_record(&copy.key())
            }
        })
        .collect();

    decision
        .records
        .extend(notes.into_iter().map(MetadataRecord::from));
    decision
}

pub(super) fn add_acl(context: &Context<'_>, acl: &Acl) -> Change {
    let creation = AclCreation {
        resource_type: acl.resource.code(),
        resource_name: acl.name.clone(),
        resource_pattern_type: acl.pattern.code(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
    };

    let request = CreateAclsRequest {
        creations: vec![creation],
    };
    let Decision { records, response } = add_acls(context, &request, |_| None);

    let refused = response
        .results
        .into_iter()
        .find(|result| result.error_code != 0);
    match refused {
        Some(refused) => Err(invalid(refused.error_message.unwrap_or_default())),
        None => Ok(records),
    }
}
