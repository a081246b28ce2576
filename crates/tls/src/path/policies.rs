//! Certificate policies (RFC 5280, sections 6.1.3 to 6.1.5).
//!
//! Kafka asks for no particular policy. So it only matters whether some policy is valid along the whole path, and only
//! if a CA requires one. The last level of the RFC's tree is enough for that, and it cannot grow exponentially as the
//! tree can.

use std::collections::BTreeSet;

use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{ParsedExtension, PolicyMapping};

use super::Violation;

/// The encoded id 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1D, 0x20, 0];

/// The state between two certificates of a path. Each counter is the number of certificates until its restriction
/// applies.
pub(super) struct Policies<'a> {
    /// The encoded ids of the policies that the next certificate may continue.
    expected: BTreeSet<&'a [u8]>,
    explicit_policy: u32,
    policy_mapping: u32,
    inhibit_any_policy: u32,
}

impl<'a> Policies<'a> {
    pub(super) fn new() -> Self {
        Self {
            expected: BTreeSet::from([ANY_POLICY]),
            explicit_policy: u32::MAX,
            policy_mapping: u32::MAX,
            inhibit_any_policy: u32::MAX,
        }
    }

    /// Takes the next certificate, from the anchor down.
    pub(super) fn process(
        &mut self,
        certificate: &'a X509Certificate<'_>,
        is_self_issued: bool,
        is_end_entity: bool,
    ) -> Result<(), Violation> {
        let counts = is_end_entity || !is_self_issued;
        self.continue_with(certificate, self.inhibit_any_policy > 0 || !counts)?;

        let extensions = || {
            certificate
                .extensions()
                .iter()
                .map(|extension| extension.parsed_extension())
        };

        if !is_end_entity {
            for extension in extensions() {
                if let ParsedExtension::PolicyMappings(mappings) = extension {
                    self.map(&mappings.mappings)?;
                }
            }
        }

        if counts {
            for counter in [
                &mut self.explicit_policy,
                &mut self.policy_mapping,
                &mut self.inhibit_any_policy,
            ] {
                *counter = counter.saturating_sub(1);
            }
        }

        let lower = |counter: &mut u32, limit: Option<u32>| {
            *counter = limit.unwrap_or(u32::MAX).min(*counter)
        };
        for extension in extensions() {
            match extension {
                ParsedExtension::PolicyConstraints(constraints) => {
                    lower(
                        &mut self.explicit_policy,
                        constraints.require_explicit_policy,
                    );
                    lower(&mut self.policy_mapping, constraints.inhibit_policy_mapping);
                }
                ParsedExtension::InhibitAnyPolicy(limit) => {
                    lower(&mut self.inhibit_any_policy, Some(limit.skip_certs))
                }
                _ => {}
            }
        }

        // Neither the set nor the counter ever recovers, so one check at the end covers those of the RFC along the way.
        if is_end_entity && self.explicit_policy == 0 && self.expected.is_empty() {
            return Err(Violation::NoPermittedPolicy);
        }

        Ok(())
    }

    /// Keeps the expected policies that a certificate has.
    fn continue_with(
        &mut self,
        certificate: &'a X509Certificate<'_>,
        accepts_any: bool,
    ) -> Result<(), Violation> {
        if self.expected.is_empty() {
            return Ok(());
        }

        let mut valid = BTreeSet::new();
        for extension in certificate.extensions() {
            let ParsedExtension::CertificatePolicies(policies) = extension.parsed_extension()
            else {
                continue;
            };

            for policy in policies {
                let id = policy.policy_id.as_bytes();
                if id == ANY_POLICY {
                    if accepts_any {
                        valid.extend(self.expected.iter().copied());
                    }
                } else if extension.critical && policy.policy_qualifiers.is_some() {
                    // Java refuses them, too: they are notices that somebody would have to read.
                    return Err(Violation::CriticalPolicyQualifiers);
                } else if self.expected.contains(id) || self.expected.contains(ANY_POLICY) {
                    valid.insert(id);
                }
            }
        }

        self.expected = valid;
        Ok(())
    }

    /// Replaces policies by those that stand for them below a CA. Where mapping is inhibited, they end.
    fn map(&mut self, mappings: &'a [PolicyMapping<'_>]) -> Result<(), Violation> {
        let pairs = || {
            mappings.iter().map(|it| {
                (
                    it.issuer_domain_policy.as_bytes(),
                    it.subject_domain_policy.as_bytes(),
                )
            })
        };

        if pairs().any(|(from, to)| from == ANY_POLICY || to == ANY_POLICY) {
            return Err(Violation::MapsAnyPolicy);
        }

        let valid = self.expected.clone();

        for (from, _) in pairs() {
            self.expected.remove(from);
        }

        if self.policy_mapping > 0 {
            let continued =
                pairs().filter(|(from, _)| valid.contains(from) || valid.contains(ANY_POLICY));
            self.expected.extend(continued.map(|(_, to)| to));
        }

        Ok(())
    }
}
