//! AlterClientQuotas: sets and removes the quotas of users, client ids and addresses (KIP-546).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use dohle_metadata::{MirrorCopy, QuotaEntity};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_client_quotas_request::OpData;
use dohle_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use dohle_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use dohle_protocol::records::metadata::{ClientQuotaRecord, MetadataRecord, client_quota_record};
use dohle_quotas::QuotaKind;
use dohle_quotas::entity_type::{CLIENT_ID, IP, USER};

use crate::decision::{ApiError, Context, Decision, RECORDS_MAX, Requester, TOO_MANY_RECORDS};
use crate::readable_records;

/// Kafka's tolerance for limits that must be whole numbers.
const FRACTION_MAX: f64 = 1e-6;

/// Changes the quotas of each entity, all of them or none.
pub(crate) fn alter_quotas(
    context: &Context<'_>,
    request: &AlterClientQuotasRequest,
    requester: &Requester,
) -> Decision<AlterClientQuotasResponse> {
    let readable = readable_records::check(context);
    let mut decided: BTreeMap<QuotaEntity, Result<Vec<MetadataRecord>, ApiError>> = BTreeMap::new();
    for entry in &request.entries {
        // As in Kafka, the last name of a type counts.
        let parts = entry
            .entity
            .iter()
            .map(|part| (part.entity_type.clone(), part.entity_name.clone()));
        let entity: QuotaEntity = parts.collect::<BTreeMap<_, _>>().into_iter().collect();

        let keys: BTreeSet<_> = entry.ops.iter().map(|change| &change.key).collect();
        let outcome = if keys.len() < entry.ops.len() || decided.contains_key(&entity) {
            Err(duplicate(&entity))
        } else {
            check_entity(&entity, requester).and_then(|()| changes(context, &entity, &entry.ops))
        };
        decided.insert(
            entity,
            outcome.and_then(|records| readable.clone().map(|()| records)),
        );
    }

    if decided.values().flatten().map(Vec::len).sum::<usize>() > RECORDS_MAX {
        for outcome in decided.values_mut() {
            *outcome = Err(ApiError::new(ErrorCode::PolicyViolation, TOO_MANY_RECORDS));
        }
    }

    let mut records = Vec::new();
    let entries = decided.into_iter().map(|(entity, outcome)| {
        let (error_code, error_message) =
            ApiError::parts(outcome.map(|changes| records.extend(changes)).err());
        let entity = entity
            .into_iter()
            .map(|(entity_type, entity_name)| EntityData {
                entity_type,
                entity_name,
            });

        EntryData {
            error_code,
            error_message,
            entity: entity.collect(),
        }
    });

    let response = AlterClientQuotasResponse {
        entries: entries.collect(),
        ..Default::default()
    };

    if request.validate_only {
        records.clear();
    }

    Decision { records, response }
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, message)
}

fn duplicate(entity: &QuotaEntity) -> ApiError {
    let parts = entity
        .iter()
        .map(|(entity_type, name)| format!("{entity_type}={}", name.as_deref().unwrap_or("null")));
    let parts = parts.collect::<Vec<_>>().join(", ");

    invalid(format!(
        "Ignoring duplicate entity ClientQuotaEntity(entries={{{parts}}})"
    ))
}

pub(crate) fn check_entity(entity: &QuotaEntity, requester: &Requester) -> Result<(), ApiError> {
    if entity.is_empty() {
        return Err(invalid("Invalid empty client quota entity"));
    }

    for (entity_type, name) in entity {
        if ![USER, CLIENT_ID, IP].contains(&entity_type.as_str()) {
            return Err(invalid(format!(
                "Unhandled client quota entity type: {entity_type}"
            )));
        }

        if name.as_deref() == Some("") {
            return Err(invalid(format!("Empty {entity_type} not supported")));
        }
    }

    match entity.iter().find(|(entity_type, _)| entity_type == IP) {
        // The missing space is Kafka's.
        Some(_) if entity.len() > 1 => Err(invalid(
            "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId",
        )),
        Some((_, Some(host))) if requester.is_unchecked() && host.parse::<IpAddr>().is_err() => {
            Err(invalid(format!(
                "{host} is not a valid IP. Only brokers resolve the names of hosts."
            )))
        }
        _ => Ok(()),
    }
}

/// The records for the limits of a valid entity that differ from the present ones.
pub(crate) fn changes(
    context: &Context<'_>,
    entity: &QuotaEntity,
    asked: &[OpData],
) -> Result<Vec<MetadataRecord>, ApiError> {
    let mut records = Vec::new();
    for OpData { key, value, remove } in asked {
        let limit = if *remove {
            None
        } else {
            Some(check_limit(entity, key, *value)?)
        };

        // Setting the value of a mirror's copy makes it the client's own, which takes a record.
        let copy = MirrorCopy::Quota(entity.clone(), key.clone()).key();
        let takes_over = limit.is_some() && context.image.mirrors().release_record(&copy).is_some();

        if takes_over || limit != context.image.accounts().quota(entity, key) {
            let part = |(entity_type, entity_name)| client_quota_record::EntityData {
                entity_type,
                entity_name,
            };
            let record = ClientQuotaRecord {
                entity: entity.iter().cloned().map(part).collect(),
                key: key.clone(),
                value: limit.unwrap_or_default(),
                remove: *remove,
            };
            records.push(record.into());
        }
    }

    Ok(records)
}

fn check_limit(entity: &QuotaEntity, key: &str, limit: f64) -> Result<f64, ApiError> {
    let kind = QuotaKind::from_key(key)
        .filter(|kind| (*kind == QuotaKind::Connection) == (entity[0].0 == IP));
    let kind = kind.ok_or_else(|| invalid(format!("Invalid configuration key {key}")))?;

    if !limit.is_finite() {
        return Err(invalid(format!("Quota {key} must be a finite number")));
    }
    if limit <= 0.0 {
        return Err(invalid(format!("Quota {key} must be greater than 0")));
    }

    let (limit_max, java_type) = match kind {
        QuotaKind::Request | QuotaKind::ControllerMutation => return Ok(limit),
        QuotaKind::Produce | QuotaKind::Fetch => (i64::MAX as f64, "a LONG"),
        QuotaKind::Connection => (i32::MAX.into(), "an INT"),
    };

    if limit > limit_max {
        return Err(invalid(format!(
            "Proposed value for {key} is too large for {java_type}."
        )));
    }

    if limit.fract() > FRACTION_MAX {
        return Err(invalid(format!("{key} cannot be a fractional value.")));
    }

    Ok(limit)
}
