//! The denials that a node keeps for DescribeClients.

use std::net::IpAddr;

use dohle_network::shortened;
use dohle_protocol::ApiKey;
use dohle_security::{Acl, Operation, Reason, ResourceType};

/// An operation that a client was denied. Long names are [`shortened`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Denial {
    pub(crate) principal: String,
    pub(crate) host: IpAddr,
    pub(crate) api: ApiKey,
    pub(crate) operation: Operation,
    pub(crate) resource: ResourceType,
    pub(crate) name: String,
    /// See [`denying_acl`].
    pub(crate) acl: Option<String>,
}

/// Describes the ACL that has denied an operation. `None` if it was denied because no ACL allows it.
pub(super) fn denying_acl(reason: Reason<'_>) -> Option<String> {
    let Reason::MatchingAcl(Acl {
        resource,
        pattern,
        name,
        principal,
        host,
        operation,
        ..
    }) = reason
    else {
        return None;
    };

    let name = shortened(name);
    let principal = shortened(principal);
    Some(format!(
        "{operation} on {resource}:{pattern}:{name} to {principal} from host {}",
        shortened(host)
    ))
}
