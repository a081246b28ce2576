//! Access control lists.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, DescribeClusterRequest,
};
use dohle_security::{CLUSTER_NAME, Operation, Permission, ResourceType};

use super::{Admin, Results};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::scatter::results_for;

/// The code of every enum that selects all its values in a filter.
const ANY: i8 = 1;
/// The code of every enum that stands for a value of a later release.
const UNKNOWN: i8 = 0;

/// The entries for each resource pattern.
pub type Acls = BTreeMap<ResourcePattern, BTreeSet<AccessControlEntry>>;

/// How the name in a pattern is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PatternType {
    /// A type that this release does not know.
    Unknown = 0,
    /// In a filter: the patterns of all types with this name.
    Any = 1,
    /// In a filter: all patterns that apply to the resource with this name.
    Match = 2,
    /// The resource with this name, or all for `*`.
    Literal = 3,
    /// The resources whose names begin with this one.
    Prefixed = 4,
}

impl PatternType {
    /// The types that this release knows.
    pub const KNOWN: [Self; 4] = [Self::Any, Self::Match, Self::Literal, Self::Prefixed];

    /// The name in Kafka, such as `LITERAL`.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["UNKNOWN", "ANY", "MATCH", "LITERAL", "PREFIXED"][self as usize]
    }
}

/// A resource, or several that are selected by their names. It is shown as in Kafka.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourcePattern {
    /// The type of the resources.
    pub resource_type: ResourceType,
    /// The name of the resource, or the prefix of the names.
    pub name: String,
    /// How the name is compared.
    pub pattern_type: PatternType,
}

impl ResourcePattern {
    /// The cluster as a resource.
    #[must_use]
    pub fn cluster() -> Self {
        Self {
            resource_type: ResourceType::Cluster,
            name: CLUSTER_NAME.to_owned(),
            pattern_type: PatternType::Literal,
        }
    }

    /// Whether this pattern, used as a filter, selects the pattern of an ACL.
    fn selects(&self, other: &Self) -> bool {
        let is_named = self.name == other.name;
        self.resource_type == other.resource_type
            && match (self.pattern_type, other.pattern_type) {
                (PatternType::Any, _) => is_named,
                (PatternType::Match, PatternType::Prefixed) => self.name.starts_with(&other.name),
                (PatternType::Match, _) => is_named || other.name == "*",
                (own, others) => is_named && own == others,
            }
    }
}

impl fmt::Display for ResourcePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource = resource_type_name(self.resource_type);
        let pattern = self.pattern_type.name();
        write!(
            f,
            "ResourcePattern(resourceType={resource}, name={}, patternType={pattern})",
            self.name
        )
    }
}

/// The name of a type of resource in Kafka, such as `TRANSACTIONAL_ID`.
#[must_use]
pub fn resource_type_name(resource: ResourceType) -> &'static str {
    match resource {
        ResourceType::Topic => "TOPIC",
        ResourceType::Group => "GROUP",
        ResourceType::Cluster => "CLUSTER",
        ResourceType::TransactionalId => "TRANSACTIONAL_ID",
        ResourceType::DelegationToken => "DELEGATION_TOKEN",
        ResourceType::User => "USER",
    }
}

/// The name of an operation on the command line, such as `DescribeConfigs`.
#[must_use]
pub fn operation_name(operation: Operation) -> String {
    let text = operation.to_string();
    let words = text
        .split('_')
        .map(|word| word[..1].to_owned() + &word[1..].to_ascii_lowercase());
    words.collect()
}

/// The operations that ACLs for a resource can have.
#[must_use]
pub fn supported_operations(resource: ResourceType) -> &'static [Operation] {
    use Operation::{
        All, Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe,
        DescribeConfigs, DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
    };

    match resource {
        ResourceType::Topic => &[
            All,
            Read,
            Write,
            Create,
            Describe,
            Delete,
            Alter,
            DescribeConfigs,
            AlterConfigs,
        ],
        ResourceType::Group => &[All, Read, Describe, Delete, DescribeConfigs, AlterConfigs],
        ResourceType::Cluster => &[
            All,
            Create,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
            Alter,
            Describe,
        ],
        ResourceType::TransactionalId => &[All, Describe, Write, TwoPhaseCommit],
        ResourceType::DelegationToken => &[All, Describe],
        ResourceType::User => &[All, CreateTokens, DescribeTokens],
    }
}

/// What a principal may or may not do. It is shown as in Kafka.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AccessControlEntry {
    /// The principal as `Type:name`.
    pub principal: String,
    /// The address of the client, or `*`.
    pub host: String,
    /// The operation. `None` if this release does not know it.
    pub operation: Option<Operation>,
    /// Whether the operation is allowed or denied. `None` if this release does not know the answer.
    pub permission: Option<Permission>,
}

impl AccessControlEntry {
    fn codes(&self) -> (i8, i8) {
        (
            self.operation.map_or(UNKNOWN, Operation::code),
            self.permission.map_or(UNKNOWN, Permission::code),
        )
    }
}

impl fmt::Display for AccessControlEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = self
            .operation
            .map_or_else(|| "UNKNOWN".to_owned(), |it| it.to_string());
        let permission = self
            .permission
            .map_or_else(|| "UNKNOWN".to_owned(), |it| it.to_string());

        let Self {
            principal, host, ..
        } = self;
        write!(
            f,
            "(principal={principal}, host={host}, operation={operation}, permissionType={permission})"
        )
    }
}

/// Selects ACLs to delete.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclFilter {
    /// The resources whose ACLs are selected.
    pub pattern: ResourcePattern,
    /// The entry to select. `None` stands for all.
    pub entry: Option<AccessControlEntry>,
}

impl Admin {
    /// The ACLs that one of the `filters` selects, or all if there is no filter. ACLs for types of resources that this
    /// release does not know are left out.
    pub async fn describe_acls(&self, filters: &[ResourcePattern]) -> Result<Acls, ClientError> {
        // A request has room for one filter, so several are applied here.
        let sent = match filters {
            [only] => Some(only),
            _ => None,
        };
        let request = DescribeAclsRequest {
            resource_type_filter: sent.map_or(ANY, |pattern| pattern.resource_type.code()),
            resource_name_filter: sent.map(|pattern| pattern.name.clone()),
            pattern_type_filter: sent.map_or(ANY, |pattern| pattern.pattern_type as i8),
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };

        let found = self
            .cluster
            .operation("describeAcls")
            .call(Route::Any, &request)
            .await?;
        ClientError::check(found.error_code, found.error_message.as_deref())?;

        let mut acls = Acls::new();
        for resource in found.resources {
            let Some(resource_type) = ResourceType::from_code(resource.resource_type) else {
                continue;
            };

            let known = PatternType::KNOWN
                .into_iter()
                .find(|known| *known as i8 == resource.pattern_type);
            let pattern_type = known.unwrap_or(PatternType::Unknown);
            let pattern = ResourcePattern {
                resource_type,
                name: resource.resource_name,
                pattern_type,
            };

            if filters.len() <= 1 || filters.iter().any(|filter| filter.selects(&pattern)) {
                acls.entry(pattern)
                    .or_default()
                    .extend(resource.acls.into_iter().map(|it| AccessControlEntry {
                        principal: it.principal,
                        host: it.host,
                        operation: Operation::from_code(it.operation),
                        permission: Permission::from_code(it.permission_type),
                    }));
            }
        }

        Ok(acls)
    }

    /// Whether the cluster has an authorizer, so that lists show only what the client may describe. Causes no denial.
    pub async fn has_authorizer(&self) -> Result<bool, ClientError> {
        let request = DescribeClusterRequest {
            include_cluster_authorized_operations: true,
            ..self.cluster.describe_request()
        };
        let described = self
            .cluster
            .operation("describeCluster")
            .call(Route::Any, &request)
            .await?;
        ClientError::check(described.error_code, described.error_message.as_deref())?;

        if described.cluster_authorized_operations & (1 << Operation::Describe.code()) == 0 {
            return Ok(true);
        }

        let name = "kafka-cluster".to_owned();
        let filter = ResourcePattern {
            resource_type: ResourceType::Cluster,
            name,
            pattern_type: PatternType::Literal,
        };

        match self.describe_acls(&[filter]).await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Ok(false),
            described => described.map(|_| true),
        }
    }

    /// Creates ACLs. One that exists already is no error.
    pub async fn create_acls(
        &self,
        acls: &Acls,
    ) -> Results<(ResourcePattern, AccessControlEntry), ()> {
        let pairs = acls
            .iter()
            .flat_map(|(pattern, entries)| entries.iter().map(|it| (pattern.clone(), it.clone())));
        let pairs: Vec<_> = pairs.collect();
        let creations = pairs.iter().cloned().map(|(pattern, entry)| {
            let (operation, permission_type) = entry.codes();
            AclCreation {
                resource_type: pattern.resource_type.code(),
                resource_name: pattern.name,
                resource_pattern_type: pattern.pattern_type as i8,
                principal: entry.principal,
                host: entry.host,
                operation,
                permission_type,
            }
        });

        let request = CreateAclsRequest {
            creations: creations.collect(),
        };
        let created = self
            .cluster
            .operation("createAcls")
            .call(Route::Any, &request)
            .await
            .map(|created| {
                let results = created
                    .results
                    .iter()
                    .map(|it| ClientError::check(it.error_code, it.error_message.as_deref()));
                pairs.iter().cloned().zip(results).collect()
            });

        results_for(pairs, created)
    }

    /// Deletes the ACLs that the filters select. Returns their number for each filter.
    pub async fn delete_acls(&self, filters: &[AclFilter]) -> Results<AclFilter, usize> {
        let sent = filters.iter().cloned().map(|AclFilter { pattern, entry }| {
            let (operation, permission_type) =
                entry.as_ref().map_or((ANY, ANY), AccessControlEntry::codes);
            let (principal_filter, host_filter) =
                entry.map(|entry| (entry.principal, entry.host)).unzip();

            DeleteAclsFilter {
                resource_type_filter: pattern.resource_type.code(),
                resource_name_filter: Some(pattern.name),
                pattern_type_filter: pattern.pattern_type as i8,
                principal_filter,
                host_filter,
                operation,
                permission_type,
            }
        });

        let request = DeleteAclsRequest {
            filters: sent.collect(),
        };
        let deleted = self
            .cluster
            .operation("deleteAcls")
            .call(Route::Any, &request)
            .await
            .map(|deleted| {
                let results = deleted.filter_results.iter().map(|result| {
                    ClientError::check(result.error_code, result.error_message.as_deref())?;

                    let mut acls = result.matching_acls.iter();
                    acls.try_for_each(|it| {
                        ClientError::check(it.error_code, it.error_message.as_deref())
                    })?;

                    Ok(result.matching_acls.len())
                });

                filters.iter().cloned().zip(results).collect()
            });

        results_for(filters.to_vec(), deleted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str, pattern_type: PatternType) -> ResourcePattern {
        ResourcePattern {
            resource_type: ResourceType::Topic,
            name: name.to_owned(),
            pattern_type,
        }
    }

    #[test]
    fn texts_are_kafkas() {
        let pattern = ResourcePattern {
            resource_type: ResourceType::TransactionalId,
            ..topic("a", PatternType::Prefixed)
        };
        assert_eq!(
            pattern.to_string(),
            "ResourcePattern(resourceType=TRANSACTIONAL_ID, name=a, patternType=PREFIXED)"
        );

        let entry = AccessControlEntry {
            principal: "User:a".to_owned(),
            host: "*".to_owned(),
            operation: Some(Operation::DescribeConfigs),
            permission: Some(Permission::Allow),
        };

        assert_eq!(
            entry.to_string(),
            "(principal=User:a, host=*, operation=DESCRIBE_CONFIGS, permissionType=ALLOW)"
        );
    }

    #[test]
    fn filters_select_as_brokers_do() {
        use PatternType::{Any, Literal, Match, Prefixed};

        let group = ResourcePattern {
            resource_type: ResourceType::Group,
            ..topic("ab", Literal)
        };
        let stored = [
            topic("ab", Literal),
            topic("ab", Prefixed),
            topic("a", Prefixed),
            topic("*", Literal),
            group,
        ];

        for (filter, expected) in [
            (Literal, &[0][..]),
            (Prefixed, &[1]),
            (Any, &[0, 1]),
            (Match, &[0, 1, 2, 3]),
        ] {
            let selected: Vec<_> = (0..stored.len())
                .filter(|at| topic("ab", filter).selects(&stored[*at]))
                .collect();
            assert_eq!(selected, expected, "{filter:?}");
        }
    }
}
