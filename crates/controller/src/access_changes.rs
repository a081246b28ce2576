//! CreateAcls and DeleteAcls: changes of the ACLs.

use std::collections::{BTreeMap, BTreeSet};

use dohle_metadata::{MirrorCopy, features};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::create_acls_response::AclCreationResult;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl,
};
use dohle_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
};
use dohle_protocol::records::metadata::{
    AccessControlEntryRecord, MetadataRecord, MirrorRecord, RemoveAccessControlEntryRecord,
};
use dohle_seams::RandomnessExt;
use dohle_security::{
    Acl, AclBindingFilter, CLUSTER_NAME, Cidr, Operation, PatternType, Permission, ResourceType,
    is_network,
};

use crate::decision::{ApiError, Context, Decision, RECORDS_MAX, TOO_MANY_RECORDS};
use crate::readable_records;

/// Kafka's names for the codes that no ACL can have.
fn unusable(code: i8) -> &'static str {
    match code {
        1 => "ANY",
        2 => "MATCH",
        _ => "UNKNOWN",
    }
}

/// Adds ACLs. Those that exist already are reported as created, and are no longer the copies of a mirror.
pub(crate) fn create_acls(
    context: &Context<'_>,
    request: &CreateAclsRequest,
) -> Decision<CreateAclsResponse> {
    let mirrors = context.image.mirrors();
    let release = |acl: &Acl| mirrors.release_record(&MirrorCopy::Acl(acl.clone()).key());
    add_acls(context, request, release)
}

/// Like [`create_acls`]. `release` returns the record that ends a mirror's say about an ACL.
pub(crate) fn add_acls(
    context: &Context<'_>,
    request: &CreateAclsRequest,
    release: impl Fn(&Acl) -> Option<MirrorRecord>,
) -> Decision<CreateAclsResponse> {
    let refused = readable_records::check(context).err();
    let mut records = Vec::<MetadataRecord>::new();
    let mut new = BTreeSet::new();

    let mut create = |creation: &AclCreation| -> Result<(), ApiError> {
        let acl = acl(creation)?;
        check_host(context, &acl.host)?;

        let exists = context.image.acls().contains(&acl);
        let release = release(&acl);
        let record_count = usize::from(!exists) + usize::from(release.is_some());
        if new.contains(&acl) || record_count == 0 {
            return Ok(());
        }
        if let Some(refused) = &refused {
            return Err(refused.clone());
        }
        if records.len() + record_count > RECORDS_MAX {
            return Err(ApiError::new(ErrorCode::PolicyViolation, TOO_MANY_RECORDS));
        }

        records.extend(release.map(MetadataRecord::from));
        if exists {
            new.insert(acl);
            return Ok(());
        }

        let record = AccessControlEntryRecord {
            id: context.randomness.uuid(),
            resource_type: acl.resource.code(),
            resource_name: acl.name.clone(),
            pattern_type: acl.pattern.code(),
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation.code(),
            permission_type: acl.permission.code(),
        };

        tracing::info!(
            permission = %acl.permission, principal = acl.principal, host = acl.host, operation = %acl.operation,
            resource = %acl.resource, pattern = %acl.pattern, name = acl.name, "adding an ACL"
        );
        records.push(record.into());
        new.insert(acl);
        Ok(())
    };

    let results = request.creations.iter().map(|creation| {
        // Unlike in most responses, Kafka's message for a success is empty, not null.
        create(creation).map_or_else(
            |error| AclCreationResult {
                error_code: error.code.code(),
                error_message: error.message,
            },
            |()| AclCreationResult::default(),
        )
    });

    let response = CreateAclsResponse {
        results: results.collect(),
        ..Default::default()
    };

    Decision { records, response }
}

/// Checks an ACL in Kafka's order.
fn acl(creation: &AclCreation) -> Result<Acl, ApiError> {
    let invalid = |message: String| ApiError::new(ErrorCode::InvalidRequest, message);

    let AclCreation {
        resource_type,
        resource_name,
        resource_pattern_type,
        principal,
        host,
        operation,
        permission_type,
    } = creation;

    let resource = ResourceType::from_code(*resource_type);
    if resource == Some(ResourceType::Cluster) && resource_name != CLUSTER_NAME {
        return Err(invalid(format!(
            "The only valid name for the CLUSTER resource is {CLUSTER_NAME}"
        )));
    }

    if resource_name.is_empty() {
        return Err(invalid("Invalid empty resource name".to_owned()));
    }

    let wrong = |what: &str, code: i8| invalid(format!("Invalid {what} {}", unusable(code)));
    let acl = Acl {
        resource: resource.ok_or_else(|| wrong("resourceType", *resource_type))?,
        pattern: PatternType::from_code(*resource_pattern_type)
            .ok_or_else(|| wrong("patternType", *resource_pattern_type))?,
        name: resource_name.clone(),
        principal: principal.clone(),
        host: host.clone(),
        operation: Operation::from_code(*operation)
            .ok_or_else(|| wrong("operation", *operation))?,
        permission: Permission::from_code(*permission_type)
            .ok_or_else(|| wrong("permissionType", *permission_type))?,
    };

    if !principal.contains(':') {
        return Err(invalid(format!(
            "Could not parse principal from `{principal}` (no colon is present separating the principal type from the \
             principal name)"
        )));
    }

    Ok(acl)
}

fn check_host(context: &Context<'_>, host: &str) -> Result<(), ApiError> {
    if host.is_empty() {
        return Err(ApiError::new(
            ErrorCode::InvalidRequest,
            "Host pattern cannot be null or empty",
        ));
    }

    if !is_network(host) {
        return Ok(());
    }

    if !features::has_cidr_hosts(context.image) {
        let message = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }

    let invalid = |reason| {
        ApiError::new(
            ErrorCode::InvalidRequest,
            format!("Invalid CIDR notation '{host}': {reason}"),
        )
    };

    host.parse::<Cidr>().map(drop).map_err(invalid)
}

/// Removes the ACLs that the filters select. Either all of them are removed, or none.
pub(crate) fn delete_acls(
    context: &Context<'_>,
    request: &DeleteAclsRequest,
) -> Decision<DeleteAclsResponse> {
    let acls = context.image.acls();
    let mut removed: BTreeMap<Uuid, &Acl> = BTreeMap::new();
    let mut results = Vec::with_capacity(request.filters.len());

    let refuse = |message: String| {
        let refused = DeleteAclsFilterResult {
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some(message),
            matching_acls: Vec::new(),
        };
        let filter_results = vec![refused; request.filters.len()];

        Decision::unchanged(DeleteAclsResponse {
            filter_results,
            ..Default::default()
        })
    };

    // The response lists an ACL for each filter that matches it.
    let is_memory_limited = context.config.memory_budget().is_some();
    let mut match_count = 0;
    for filter in &request.filters {
        let filter = acl_filter(filter);
        let selected = acls.selected_by(&filter);
        let matching_acls = selected.iter().map(|(_, acl)| described(acl)).collect();
        match_count += selected.len();
        removed.extend(selected);

        if is_memory_limited && match_count - removed.len() > RECORDS_MAX {
            return refuse(
                "The filters match the same acls too often for memory.limit.bytes.".to_owned(),
            );
        }

        results.push(DeleteAclsFilterResult {
            error_code: ErrorCode::None.code(),
            error_message: None,
            matching_acls,
        });
    }

    if removed.len() > RECORDS_MAX {
        return refuse(format!(
            "Cannot remove more than {RECORDS_MAX} acls in a single delete operation."
        ));
    }

    for acl in removed.values() {
        tracing::info!(
            permission = %acl.permission, principal = acl.principal, host = acl.host, operation = %acl.operation,
            resource = %acl.resource, pattern = %acl.pattern, name = acl.name, "removing an ACL"
        );
    }

    let records = removed
        .into_keys()
        .map(|id| RemoveAccessControlEntryRecord { id }.into())
        .collect();

    Decision {
        records,
        response: DeleteAclsResponse {
            filter_results: results,
            ..Default::default()
        },
    }
}

fn acl_filter(filter: &DeleteAclsFilter) -> AclBindingFilter {
    AclBindingFilter {
        resource: filter.resource_type_filter,
        name: filter.resource_name_filter.clone(),
        pattern: filter.pattern_type_filter,
        principal: filter.principal_filter.clone(),
        host: filter.host_filter.clone(),
        operation: filter.operation,
        permission: filter.permission_type,
    }
}

fn described(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        resource_type: acl.resource.code(),
        resource_name: acl.name.clone(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        error_code: ErrorCode::None.code(),
        error_message: None,
    }
}
