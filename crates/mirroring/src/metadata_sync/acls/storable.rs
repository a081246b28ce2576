//! Reads the ACLs of a source, some of which this cluster cannot express.

use std::collections::BTreeSet;

use dohle_metadata::{MirrorCopy, features};
use dohle_protocol::messages::describe_acls_response::DescribeAclsResource;
use dohle_protocol::mirrors::MirrorSeverity::{Note, Warning};
use dohle_security::{Acl, Cidr, Operation, PatternType, Permission, ResourceType, is_network};

use super::{EVERYONE, is_denial, is_for_topics};
use crate::metadata_sync::acl_sets::{ANY, Volume};
use crate::metadata_sync::{Round, SyncError};

impl Round<'_> {
    /// The source's ACLs as this cluster can store them. Where it cannot express an ACL, it leaves out a grant, and
    /// makes a denial wider.
    pub(super) fn storable_acls(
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
}
