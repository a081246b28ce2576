//! Names the stored ACLs that match no client. An earlier release or an Apache Kafka may have accepted them, and an operator who
//! relies on such a denial must learn that it stops nobody.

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
    for acl in acls.without_address_since(earlier) {
        tracing::warn!(
            permission = %acl.permission, principal = acl.principal, host = acl.host, operation = %acl.operation,
            resource = %acl.resource, pattern = %acl.pattern, name = acl.name,
            "an ACL has no effect, because its host is neither a single IP address nor *"
        );
    }
}
