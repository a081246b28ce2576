//! Filters of ACLs, with which tools list and delete them.

use crate::acls::ANY;
use crate::{Acl, PatternType};

/// The codes that stand for every resource, pattern, operation or permission.
const EVERY: i8 = 1;
/// The code for all patterns that match a name.
const MATCHING: i8 = 2;
/// The first code of a pattern in an ACL.
const PATTERN_MIN: i8 = 3;

/// A filter in the codes of requests. `None` stands for every name, principal or host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclBindingFilter {
    /// The type of resource.
    pub resource: i8,
    /// The name of the resource or pattern.
    pub name: Option<String>,
    /// The type of pattern: one of them, all, or all that match `name`.
    pub pattern: i8,
    /// The principal as `Type:name`.
    pub principal: Option<String>,
    /// The host.
    pub host: Option<String>,
    /// The operation.
    pub operation: i8,
    /// The permission.
    pub permission: i8,
}

impl AclBindingFilter {
    /// Whether the filter selects an ACL.
    #[must_use]
    pub fn matches(&self, acl: &Acl) -> bool {
        let is = |filter: i8, code: i8| filter == EVERY || filter == code;
        let names = |filter: &Option<String>, value: &str| {
            filter.as_deref().is_none_or(|name| name == value)
        };

        is(self.resource, acl.resource.code())
            && self.selects_name(acl)
            && names(&self.principal, &acl.principal)
            && names(&self.host, &acl.host)
            && is(self.operation, acl.operation.code())
            && is(self.permission, acl.permission.code())
    }

    fn selects_name(&self, acl: &Acl) -> bool {
        if self.pattern >= PATTERN_MIN && self.pattern != acl.pattern.code() {
            return false;
        }

        let Some(name) = &self.name else { return true };
        if self.pattern != MATCHING {
            return *name == acl.name;
        }

        match acl.pattern {
            PatternType::Literal => *name == acl.name || acl.name == ANY,
            PatternType::Prefixed => name.starts_with(&acl.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Operation, Permission, ResourceType};

    #[test]
    fn names_are_compared_as_the_filter_says() {
        let acl = |pattern, name: &str| Acl {
            resource: ResourceType::Topic,
            pattern,
            name: name.to_owned(),
            principal: "User:alice".to_owned(),
            host: ANY.to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };

        let acls = [
            acl(PatternType::Literal, "orders"),
            acl(PatternType::Literal, "*"),
            acl(PatternType::Prefixed, "ord"),
            acl(PatternType::Prefixed, "orders"),
            acl(PatternType::Literal, "ord"),
        ];

        let every = AclBindingFilter {
            resource: EVERY,
            name: None,
            pattern: EVERY,
            principal: None,
            host: None,
            operation: EVERY,
            permission: EVERY,
        };

        let selected = |filter: AclBindingFilter| -> Vec<usize> {
            (0..acls.len())
                .filter(|number| filter.matches(&acls[*number]))
                .collect()
        };

        let named = |pattern| AclBindingFilter {
            name: Some("orders".to_owned()),
            pattern,
            ..every.clone()
        };

        assert_eq!(selected(every.clone()), [0, 1, 2, 3, 4]);
        assert_eq!(selected(named(EVERY)), [0, 3]);
        assert_eq!(selected(named(MATCHING)), [0, 1, 2, 3]);
        assert_eq!(selected(named(3)), [0]);
        assert_eq!(
            selected(AclBindingFilter {
                pattern: 4,
                ..every.clone()
            }),
            [2, 3]
        );
        assert_eq!(
            selected(AclBindingFilter {
                operation: 4,
                ..every.clone()
            }),
            []
        );
        assert_eq!(
            selected(AclBindingFilter {
                principal: Some("User:bob".to_owned()),
                ..every
            }),
            []
        );
    }
}
