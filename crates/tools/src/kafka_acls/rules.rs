//! Access rules as the tool reads and writes them.

use std::fmt;

use dohle_security::{CLUSTER_NAME, Operation, PatternKind, Permission, ResourceKind};

/// The code that selects everything.
pub(super) const ANY: i8 = 1;
const MATCH: i8 = 2;
pub(super) const LITERAL: i8 = 3;
pub(super) const PREFIXED: i8 = 4;

/// A resource, or several that are selected by their names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pattern {
    pub(super) resource: ResourceKind,
    pub(super) name: String,
    /// The code of a kind of pattern, also of those that only select.
    pub(super) kind: i8,
}

impl Pattern {
    /// The cluster as a resource.
    pub(super) fn cluster() -> Self {
        Self { resource: ResourceKind::Cluster, name: CLUSTER_NAME.to_owned(), kind: LITERAL }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ANY => "ANY".to_owned(),
            MATCH => "MATCH".to_owned(),
            code => PatternKind::from_code(code).map_or_else(unknown, |kind| kind.to_string()),
        };
        let resource = java_name(self.resource);
        write!(f, "ResourcePattern(resourceType={resource}, name={}, patternType={kind})", self.name)
    }
}

/// What a principal may or may not do. Operation and permission are codes, because later releases may have more.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule {
    pub(super) principal: String,
    pub(super) host: String,
    pub(super) operation: i8,
    pub(super) permission: i8,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operation = Operation::from_code(self.operation).map_or_else(unknown, |operation| operation.to_string());
        let permission =
            Permission::from_code(self.permission).map_or_else(unknown, |permission| permission.to_string());
        write!(
            f,
            "(principal={}, host={}, operation={operation}, permissionType={permission})",
            self.principal, self.host
        )
    }
}

fn unknown() -> String {
    "UNKNOWN".to_owned()
}

/// The name of a kind of resource in Kafka's output.
pub(crate) fn java_name(resource: ResourceKind) -> &'static str {
    match resource {
        ResourceKind::Topic => "TOPIC",
        ResourceKind::Group => "GROUP",
        ResourceKind::Cluster => "CLUSTER",
        ResourceKind::TransactionalId => "TRANSACTIONAL_ID",
        ResourceKind::DelegationToken => "DELEGATION_TOKEN",
        ResourceKind::User => "USER",
    }
}

/// The code of a kind of pattern.
pub(super) fn pattern_kind(name: &str) -> Option<i8> {
    let names = [("ANY", ANY), ("MATCH", MATCH), ("LITERAL", LITERAL), ("PREFIXED", PREFIXED)];
    names.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, code)| code)
}

/// Reads the name of an operation, such as `DescribeConfigs`, in any case. As in Kafka, it has no underscores.
pub(super) fn operation(name: &str) -> Option<Operation> {
    (0..i8::MAX)
        .filter_map(Operation::from_code)
        .find(|operation| operation_name(*operation).eq_ignore_ascii_case(name))
}

/// The name of an operation on the command line.
pub(super) fn operation_name(operation: Operation) -> String {
    let text = operation.to_string();
    let words = text.split('_').map(|word| word[..1].to_owned() + &word[1..].to_ascii_lowercase());
    words.collect()
}

/// The operations that rules for a resource can have.
pub(super) fn operations(resource: ResourceKind) -> &'static [Operation] {
    use Operation::{
        All, Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
        DescribeTokens, IdempotentWrite, Read, TwoPhaseCommit, Write,
    };
    match resource {
        ResourceKind::Topic => &[All, Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs],
        ResourceKind::Group => &[All, Read, Describe, Delete, DescribeConfigs, AlterConfigs],
        ResourceKind::Cluster => {
            &[All, Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe]
        }
        ResourceKind::TransactionalId => &[All, Describe, Write, TwoPhaseCommit],
        ResourceKind::DelegationToken => &[All, Describe],
        ResourceKind::User => &[All, CreateTokens, DescribeTokens],
    }
}

/// Reads a principal, such as `User:alice`.
///
/// # Errors
/// It has no type or no name.
pub(super) fn principal(text: &str) -> Result<String, String> {
    match text.trim().split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.trim().to_owned()),
        _ => Err(format!("expected a string in format principalType:principalName but got {}", text.trim())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_kafkas() {
        let pattern = Pattern { resource: ResourceKind::TransactionalId, name: "a".to_owned(), kind: PREFIXED };
        assert_eq!(pattern.to_string(), "ResourcePattern(resourceType=TRANSACTIONAL_ID, name=a, patternType=PREFIXED)");
        let rule = Rule { principal: "User:a".to_owned(), host: "*".to_owned(), operation: 10, permission: 3 };
        assert_eq!(rule.to_string(), "(principal=User:a, host=*, operation=DESCRIBE_CONFIGS, permissionType=ALLOW)");
        assert_eq!(operation("Describeconfigs"), Some(Operation::DescribeConfigs));
        assert_eq!(operation("DESCRIBE_CONFIGS"), None);
    }
}
