//! Changes the ACLs of a source at random. Until a topic has stopped, no copied ACL may let in somebody whom the source
//! refuses, once the mirror has read the change. An ACL that the operator has created in the mirror's cluster stays.

use std::collections::BTreeSet;

use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use tokio::time::Instant;

use super::Operation;
use crate::scenario::Scenario;
use crate::site::{Site, succeeded, until, wait_for};
use crate::stage::Stage;

/// The mirror includes these names from its beginning.
pub(super) const INCLUDED: &str = r"team\.[ab].*";
const MIRRORED_TOPICS: [&str; 4] = ["team.a.1", "team.a.2", "team.b.1", "team.b.2"];
/// The topics that the operator may create in the mirror's cluster.
const OWN_TOPICS: [&str; 2] = ["team.a.own", "team.x"];
const PREFIXES: [&str; 4] = ["team.", "team.a", "team.a.", "team.b"];
const USERS: [&str; 2] = ["User:ann", "User:bob"];
const EVERYONE: &str = "User:*";
const ROUNDS: usize = 8;

const ANY: i8 = 1;
const TOPIC: i8 = 2;
const READ: i8 = 3;
const DENY: i8 = 2;
const ALLOW: i8 = 3;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;

/// An ACL for reading topics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Acl {
    name: String,
    pattern: i8,
    principal: String,
    permission: i8,
}

impl Acl {
    fn random(site: &Site<'_>) -> Self {
        let (name, pattern) = match site.below(6) {
            0 => ("*", LITERAL),
            1 | 2 => (site.pick(&MIRRORED_TOPICS), LITERAL),
            _ => (site.pick(&PREFIXES), PREFIXED),
        };

        Self {
            name: name.to_owned(),
            pattern,
            principal: site.pick(&[USERS[0], USERS[1], EVERYONE]).to_owned(),
            permission: site.pick(&[ALLOW, ALLOW, DENY]),
        }
    }

    fn covers(&self, topic: &str) -> bool {
        self.name == "*"
            || self.name == topic
            || (self.pattern == PREFIXED && topic.starts_with(&self.name))
    }

    fn says(&self, permission: i8, (user, topic): (&str, &str)) -> bool {
        self.permission == permission
            && self.covers(topic)
            && [user, EVERYONE].contains(&&*self.principal)
    }

    async fn create(&self, site: &Site<'_>) {
        let creations = vec![AclCreation {
            resource_type: TOPIC,
            resource_name: self.name.clone(),
            resource_pattern_type: self.pattern,
            principal: self.principal.clone(),
            host: "*".to_owned(),
            operation: READ,
            permission_type: self.permission,
        }];

        let request = CreateAclsRequest { creations };
        until(async || succeeded(site.call_any(3, &request).await.results[0].error_code)).await;
    }

    async fn delete(&self, site: &Site<'_>) {
        let filters = vec![DeleteAclsFilter {
            resource_type_filter: TOPIC,
            resource_name_filter: Some(self.name.clone()),
            pattern_type_filter: self.pattern,
            principal_filter: Some(self.principal.clone()),
            host_filter: None,
            operation: READ,
            permission_type: self.permission,
        }];

        let request = DeleteAclsRequest { filters };
        until(async || succeeded(site.call_any(3, &request).await.filter_results[0].error_code))
            .await;
    }
}

fn is_open_without_acls(scenario: &Scenario) -> bool {
    scenario.randomness.is_multiple_of(3)
}

/// The properties that both clusters need for this act.
pub(crate) fn properties(scenario: &Scenario) -> &'static str {
    const OPEN: &str = "allow.everyone.if.no.acl.found=true\nsuper.users=User:ANONYMOUS\n\
                        authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

    if scenario
        .acts
        .iter()
        .all(|act| act.operation != Operation::ChangeAcls)
    {
        ""
    } else if is_open_without_acls(scenario) {
        OPEN
    } else {
        OPEN.split_once('\n').unwrap().1
    }
}

async fn acls_of(site: &Site<'_>) -> BTreeSet<Acl> {
    let request = DescribeAclsRequest {
        resource_type_filter: TOPIC,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: READ,
        permission_type: ANY,
    };
    let response = wait_for(
        async || site.call_any(3, &request).await,
        |it| it.error_code == 0,
    )
    .await;

    let mut acls = BTreeSet::new();
    for resource in response.resources {
        acls.extend(resource.acls.into_iter().map(|entry| Acl {
            name: resource.resource_name.clone(),
            pattern: resource.pattern_type,
            principal: entry.principal,
            permission: entry.permission_type,
        }));
    }
    acls
}

/// Waits until the mirror has copied what the source has now.
async fn wait_for_round(mirror: &Site<'_>) {
    let changed_at = Instant::now();
    let describe = async || (changed_at.elapsed(), mirror.describe().await.mirrors);

    wait_for(describe, |(elapsed, mirrors)| {
        let elapsed_ms = i64::try_from(elapsed.as_millis()).unwrap();
        mirrors
            .iter()
            .any(|it| (0..elapsed_ms).contains(&it.metadata_age_ms))
    })
    .await;
}

pub(super) async fn change(stage: &Stage<'_>) {
    let source = stage.home();
    let mirror = stage.standby().expect("a mirror runs");
    let is_open = is_open_without_acls(stage.scenario);
    let allows = |acls: &BTreeSet<Acl>, access: (&str, &str)| {
        let has_none = !acls.iter().any(|acl| acl.covers(access.1));
        let says = |permission| acls.iter().any(|acl| acl.says(permission, access));
        (says(ALLOW) && !says(DENY)) || (is_open && has_none)
    };

    let mut uncreated = Vec::from(MIRRORED_TOPICS);
    let mut following = Vec::new();
    let mut at_source = BTreeSet::new();
    let mut own = BTreeSet::<Acl>::new();
    let mut copies = BTreeSet::new();

    for _ in 0..ROUNDS {
        let before = at_source.clone();
        for _ in 0..=source.below(3) {
            if !at_source.is_empty() && source.one_in(3) {
                let acl: Acl = source.pick(&Vec::from_iter(at_source.iter().cloned()));
                acl.delete(source).await;
                at_source.remove(&acl);
            } else {
                let acl = Acl::random(source);
                acl.create(source).await;
                at_source.insert(acl);
            }
        }

        let grants: Vec<Acl> = copies
            .into_iter()
            .filter(|it: &Acl| it.permission == ALLOW)
            .collect();
        match mirror.below(8) {
            0 => mirror.create_topic(mirror.pick(&OWN_TOPICS), 1, &[]).await,
            1 if following.len() > 1 => mirror.fail_over_topic(following.remove(0)).await,
            2 if !grants.is_empty() => {
                let acl = mirror.pick(&grants);
                acl.create(mirror).await;
                own.insert(acl);
            }
            // Without its last ACL, a topic would be open by the operator's own doing.
            3 if !grants.is_empty() && !is_open => mirror.pick(&grants).delete(mirror).await,
            4 if !is_open && !own.is_empty() => own.pop_first().unwrap().delete(mirror).await,
            _ => {}
        }

        if !uncreated.is_empty() {
            let topic = uncreated.remove(0);
            source.create_topic(topic, 1, &[]).await;
            wait_for(
                async || mirror.describe().await.topics,
                |it| it.iter().any(|it| it.name == topic),
            )
            .await;
            following.push(topic);
        }

        wait_for_round(mirror).await;

        let accesses = USERS
            .iter()
            .flat_map(|user| following.iter().map(|topic| (*user, *topic)));
        let (allowed, refused): (Vec<_>, Vec<_>) = accesses.partition(|it| allows(&at_source, *it));

        // A node may answer from older metadata.
        let here = until(async || {
            let here = acls_of(mirror).await;
            let is_own = |access| own.iter().any(|acl| acl.says(ALLOW, access));
            let intruder = refused.iter().find(|it| allows(&here, **it) && !is_own(**it));

            if intruder.is_none() && own.is_subset(&here) {
                Ok(here)
            } else {
                Err(format!("{intruder:?} gets in with {here:?}, of which {own:?} are own; the source has {at_source:?}"))
            }
        })
        .await;

        let revoked = refused.iter().filter(|it| allows(&before, **it));
        mirror.count(
            "accesses that a change of the source revokes",
            revoked.count(),
        );
        let copied = allowed.iter().filter(|it| allows(&here, **it));
        mirror.count("accesses that a copied ACL allows", copied.count());

        copies = &here - &own;
    }
}
