//! Names the stored ACLs that match no client. An earlier release or an Apache Kafka may have accepted them, and an operator who
//! relies on such a denial must learn that it stops nobody.

use dohle_quorum::DeltaSubscription;
use dohle_security::AccessRules;

/// Logs a warning for each such ACL that the metadata has now or gets later, until the subscription ends.
pub(crate) async fn warn_of_ineffective_acls(mut metadata: DeltaSubscription) {
    warn(metadata.image().access_rules(), &AccessRules::default());
    while let Some(delta) = metadata.next().await {
        if delta.touched.access_rules() {
            warn(delta.to.access_rules(), delta.from.access_rules());
        }
    }
}

fn warn(rules: &AccessRules, earlier: &AccessRules) {
    for rule in rules.without_address_since(earlier) {
        tracing::warn!(
            permission = %rule.permission, principal = rule.principal, host = rule.host, operation = %rule.operation,
            resource = %rule.resource, pattern = %rule.pattern, name = rule.name,
            "an ACL has no effect, because its host is neither a single IP address nor *"
        );
    }
}
