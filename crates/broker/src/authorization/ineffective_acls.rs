//! Names the stored ACLs that match no client. An operator who relies on such a denial must learn that it stops no
//! client.

use dohle_quorum::DeltaSubscription;
use dohle_security::Acls;

/// Logs a warning for each such ACL that the metadata has now or gets later, until the subscription ends.
pub(crate) async fn warn_of_ineffective_acls(mut metadata: DeltaSubscription) {
    warn(metadata.image().acls(), &Acls::default());
    while let Some(delta) = metadata.next().await {
        if delta.touched.acls() {
            warn(delta.to.acls(), delta.from.acls());
        }
    }
}

fn warn(acls: &Acls, earlier: &Acls) {
    for acl in acls.ineffective_since(earlier) {
        tracing::warn!(
            permission = %acl.permission, principal = acl.principal, host = acl.host, operation = %acl.operation,
            resource = %acl.resource, pattern = %acl.pattern, name = acl.name,
            "an ACL has no effect, because its host is neither an IP address, a network nor *"
        );
    }
}
