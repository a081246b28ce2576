//! The clients of the brokers, and why some are throttled, denied or refused. Only Dohle's brokers report them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use dohle_network::CLIENT_SOFTWARE_NAME;
use dohle_protocol::RefusalCause;
use dohle_protocol::messages::describe_clients_response::{
    ClientEntry, DenialEntry, FailedLoginEntry, RefusalEntry, ThrottleEntry,
};
use dohle_protocol::messages::{DescribeClientsRequest, DescribeClientsResponse};
use dohle_security::{Operation, ResourceType};

use super::own_apis::time_in;
use super::{Admin, UnansweredBrokers, rounded_time};
use crate::errors::ClientError;

/// The number of clients that each broker is asked for.
const CLIENTS_MAX: i32 = 10_000;

/// The clients of a cluster. All names were chosen by the clients, and may contain any character.
#[derive(Clone, Debug, Default)]
pub struct ClusterClients {
    /// The connected clients. The throttled ones come first, and then those with the most traffic. Brokers come last.
    pub clients: Vec<ConnectedClient>,
    /// The number of clients with little traffic that did not fit into the responses. A client counts once for each
    /// broker.
    pub omitted: usize,
    /// The quotas that have delayed clients in the last 30 to 60 seconds, the longest delay first.
    pub throttles: Vec<Throttle>,
    /// The denials of the last hour, the latest first. Each broker keeps a few hundred different ones.
    pub denials: Vec<Denial>,
    /// The failed logins of the last hour, the latest first. Each broker keeps a few hundred different ones.
    pub failed_logins: Vec<FailedLogin>,
    /// The batches that validation has refused in the last hour, the latest first. Each broker keeps a few hundred
    /// different refusals.
    pub refusals: Vec<Refusal>,
    /// The brokers whose clients are missing.
    pub unanswered: UnansweredBrokers,
}

/// The open connections that agree in principal, address, client id, software and listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectedClient {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The IP address of the client.
    pub address: String,
    /// The client id in the first request of the connections. Empty without one.
    pub client_id: String,
    /// The name and version of the client's library. Empty if it has not sent them.
    pub software: String,
    /// The name of the listener.
    pub listener: String,
    /// The brokers that the client is connected to.
    pub brokers: BTreeSet<i32>,
    /// The number of connections.
    pub connections: u64,
    /// The age of the oldest connection.
    pub connected_for: Duration,
    /// The time since any of the connections has received or sent something.
    pub idle_for: Duration,
    /// The bytes that the brokers have received over these connections.
    pub received_bytes: u64,
    /// The bytes that the brokers have sent over these connections.
    pub sent_bytes: u64,
    /// The keys of the quotas that throttle the client, such as `producer_byte_rate`.
    pub throttled_by: BTreeSet<String>,
}

/// A quota that delays its clients at one broker. It is displayed as a sentence about [`Self::clients`].
#[derive(Clone, Debug, PartialEq)]
pub struct Throttle {
    /// The broker that delays the clients. Each broker enforces a quota by itself.
    pub broker: i32,
    /// The key of the quota, such as `producer_byte_rate`.
    pub key: String,
    /// The user whose clients share the quota. `None` if all users do.
    pub user: Option<String>,
    /// The client id whose clients share the quota. `None` if all do.
    pub client_id: Option<String>,
    /// The address, for a quota of connections.
    pub address: Option<String>,
    /// The limit per second, in the unit of the key. Needs DescribeConfigs on the cluster.
    pub limit: Option<f64>,
    /// The use per second in the last 30 to 60 seconds, in the same unit. After a burst, it may be below the limit.
    pub rate: f64,
    /// The average delay.
    pub delay: Duration,
}

/// An operation that the ACLs have denied. It is displayed as a sentence with the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The IP address of the client.
    pub address: String,
    /// The name of the API.
    pub api: String,
    /// The operation. `None` if this release does not know it.
    pub operation: Option<Operation>,
    /// The type of the resource. `None` if this release does not know it.
    pub resource_type: Option<ResourceType>,
    /// The name of the resource.
    pub resource_name: String,
    /// Describes the ACL that denies the operation. `None` if it is denied because no ACL allows it.
    pub denying_acl: Option<String>,
    /// How often the operation was denied.
    pub count: u64,
    /// The time since the operation was last denied.
    pub age: Duration,
}

/// A TLS handshake or a SASL login that has failed. Brokers do not keep the name of the user, which may be a misplaced
/// password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedLogin {
    /// The IP address of the client.
    pub address: String,
    /// The name of the listener.
    pub listener: String,
    /// The client id. Empty if the client has not sent one.
    pub client_id: String,
    /// Why the login has failed.
    pub reason: String,
    /// How often the login has failed.
    pub count: u64,
    /// The time since the login last failed.
    pub age: Duration,
}

/// The batches of one client for one topic that have broken the same rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The topic.
    pub topic: String,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The IP address of the client.
    pub address: String,
    /// The client id. Empty if the client has not sent one.
    pub client_id: String,
    /// The rule that the batches have broken.
    pub cause: RefusalCause,
    /// The number of batches.
    pub count: u64,
    /// The time since the last batch was refused.
    pub age: Duration,
}

impl ConnectedClient {
    /// Whether the client has the names that a broker uses. Any client may choose these names, so they decide only the
    /// order of a list.
    fn looks_like_a_broker(&self) -> bool {
        self.client_id.starts_with("broker-")
            && self.software.split(' ').next() == Some(CLIENT_SOFTWARE_NAME)
    }
}

impl Throttle {
    /// The clients that share the quota, such as "user alice, client id billing".
    #[must_use]
    pub fn clients(&self) -> String {
        let parts = [
            ("user", &self.user),
            ("client id", &self.client_id),
            ("address", &self.address),
        ];
        let parts = parts
            .into_iter()
            .filter_map(|(kind, name)| match name.as_deref()? {
                "" => Some(format!("no {kind}")),
                name => Some(format!("{kind} {name}")),
            });

        parts.collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Throttle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let delayed = if self.address.is_some() {
            "new connections are closed after"
        } else {
            "requests are delayed by"
        };

        match self.limit {
            Some(limit) => write!(f, "the quota {key}={limit} is used up")?,
            None => write!(f, "the quota {key} is used up")?,
        }

        write!(f, "; {delayed} {} on average", rounded_time(self.delay))
    }
}

impl Denial {
    /// What was denied, such as "WRITE on Topic orders".
    #[must_use]
    pub fn action(&self) -> String {
        let operation = self
            .operation
            .map_or_else(|| "UNKNOWN".to_owned(), |it| it.to_string());

        match self.resource_type {
            Some(ResourceType::Cluster) if self.operation == Some(Operation::IdempotentWrite) => {
                format!("WRITE on some topic, or {operation} on the cluster")
            }
            Some(ResourceType::Cluster) => format!("{operation} on the cluster"),
            Some(resource_type) => format!("{operation} on {resource_type} {}", self.resource_name),
            None => format!("{operation} on {}", self.resource_name),
        }
    }

    /// Why the operation was denied, such as "no ACL allows it".
    #[must_use]
    pub fn reason(&self) -> String {
        match &self.denying_acl {
            Some(acl) => format!("an ACL denies {acl}"),
            None => "no ACL allows it".to_owned(),
        }
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} needs {}, and {}",
            self.api,
            self.action(),
            self.reason()
        )
    }
}

impl Admin {
    /// The clients of all brokers. Needs Describe on the cluster.
    pub async fn describe_clients(&self) -> Result<ClusterClients, ClientError> {
        self.describe_clients_up_to(CLIENTS_MAX).await
    }

    /// Like [`describe_clients`](Self::describe_clients), but each broker names at most `clients_max` connected
    /// clients.
    pub(super) async fn describe_clients_up_to(
        &self,
        clients_max: i32,
    ) -> Result<ClusterClients, ClientError> {
        let request = DescribeClientsRequest { clients_max };
        let (responses, unanswered) = self
            .ask_all_brokers("describeClients", &request, |it| it.error_code)
            .await?;

        Ok(ClusterClients {
            unanswered,
            ..merge(responses)
        })
    }
}

/// Adds up what several brokers say about the same client.
fn merge(responses: Vec<(i32, DescribeClientsResponse)>) -> ClusterClients {
    let mut merged = ClusterClients::default();
    let mut clients = BTreeMap::new();

    let mut denials = BTreeMap::new();
    let mut failed_logins = BTreeMap::new();
    let mut refusals = BTreeMap::new();
    for (broker, response) in responses {
        merged.omitted += usize::try_from(response.omitted_clients).unwrap_or(0);
        merged.throttles.extend(
            response
                .throttles
                .into_iter()
                .map(|entry| throttle(broker, entry)),
        );

        for entry in response.clients {
            add_client(&mut clients, broker, entry);
        }

        for entry in response.denials {
            add_denial(&mut denials, entry);
        }

        for entry in response.failed_logins {
            add_failed_login(&mut failed_logins, entry);
        }

        for entry in response.refusals {
            add_refusal(&mut refusals, entry);
        }
    }

    merged.clients.extend(clients.into_values());

    merged.clients.sort_by_key(|it| {
        (
            it.throttled_by.is_empty(),
            it.looks_like_a_broker(),
            Reverse(it.received_bytes.saturating_add(it.sent_bytes)),
        )
    });

    merged
        .throttles
        .sort_by_key(|throttle| Reverse(throttle.delay));
    merged.denials.extend(denials.into_values());
    merged.denials.sort_by_key(|denial| denial.age);
    merged.failed_logins.extend(failed_logins.into_values());
    merged.failed_logins.sort_by_key(|login| login.age);
    merged.refusals.extend(refusals.into_values());
    merged.refusals.sort_by_key(|refusal| refusal.age);

    merged
}

fn add_client(
    clients: &mut BTreeMap<[String; 5], ConnectedClient>,
    broker: i32,
    entry: ClientEntry,
) {
    let software = format!("{} {}", entry.software_name, entry.software_version)
        .trim()
        .to_owned();
    let key = [
        entry.principal,
        entry.address,
        entry.client_id,
        software,
        entry.listener,
    ];

    let client = clients.entry(key).or_insert_with_key(|key| {
        let [principal, address, client_id, software, listener] = key.clone();
        let idle_for = Duration::MAX;
        ConnectedClient {
            principal,
            address,
            client_id,
            software,
            listener,
            idle_for,
            ..Default::default()
        }
    });

    client.brokers.insert(broker);
    add(&mut client.connections, entry.connections.into());
    add(&mut client.received_bytes, entry.received_bytes);
    add(&mut client.sent_bytes, entry.sent_bytes);
    client.connected_for = client
        .connected_for
        .max(time_in(entry.connected_ms).unwrap_or_default());

    client.idle_for = client
        .idle_for
        .min(time_in(entry.idle_ms).unwrap_or_default());
    client.throttled_by.extend(entry.throttled_by);
}

/// The names in a denial, its operation and type of resource, and the ACL.
type DenialKey = ([String; 4], [i8; 2], Option<String>);

fn add_denial(denials: &mut BTreeMap<DenialKey, Denial>, entry: DenialEntry) {
    let names = [
        entry.principal,
        entry.address,
        entry.api,
        entry.resource_name,
    ];

    let denial = denials.entry((
        names,
        [entry.operation, entry.resource_type],
        entry.denying_acl,
    ));
    let denial = denial.or_insert_with_key(|key| {
        let ([principal, address, api, resource_name], [operation, resource_type], denying_acl) =
            key.clone();
        let operation = Operation::from_code(operation);
        let resource_type = ResourceType::from_code(resource_type);
        let count = 0;
        let age = Duration::MAX;

        Denial {
            principal,
            address,
            api,
            operation,
            resource_type,
            resource_name,
            denying_acl,
            count,
            age,
        }
    });

    add(&mut denial.count, entry.count);
    denial.age = denial.age.min(time_in(entry.age_ms).unwrap_or_default());
}

fn add_failed_login(logins: &mut BTreeMap<[String; 4], FailedLogin>, entry: FailedLoginEntry) {
    let login = logins
        .entry([entry.address, entry.listener, entry.client_id, entry.reason])
        .or_insert_with_key(|key| {
            let [address, listener, client_id, reason] = key.clone();
            FailedLogin {
                address,
                listener,
                client_id,
                reason,
                count: 0,
                age: Duration::MAX,
            }
        });

    add(&mut login.count, entry.count);
    login.age = login.age.min(time_in(entry.age_ms).unwrap_or_default());
}

fn add_refusal(refusals: &mut BTreeMap<([String; 4], RefusalCause), Refusal>, entry: RefusalEntry) {
    let names = [
        entry.topic_name,
        entry.principal,
        entry.address,
        entry.client_id,
    ];

    let refusal = refusals
        .entry((names, RefusalCause::from_code(entry.cause)))
        .or_insert_with_key(|key| {
            let ([topic, principal, address, client_id], cause) = key.clone();
            Refusal {
                topic,
                principal,
                address,
                client_id,
                cause,
                count: 0,
                age: Duration::MAX,
            }
        });

    add(&mut refusal.count, entry.count);
    refusal.age = refusal.age.min(time_in(entry.age_ms).unwrap_or_default());
}

fn add(sum: &mut u64, amount: i64) {
    *sum = sum.saturating_add(u64::try_from(amount).unwrap_or(0));
}

fn throttle(broker: i32, entry: ThrottleEntry) -> Throttle {
    let ThrottleEntry {
        key,
        user,
        client_id,
        address,
        limit,
        rate,
        delay_ms,
    } = entry;

    let limit = Some(limit).filter(|limit| *limit > 0.0);
    let delay = time_in(delay_ms).unwrap_or_default();
    Throttle {
        broker,
        key,
        user,
        client_id,
        address,
        limit,
        rate,
        delay,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denied_idempotent_producer_learns_of_both_permissions() {
        let operation = Operation::IdempotentWrite.code();
        let resource_type = ResourceType::Cluster.code();
        let denials = vec![DenialEntry {
            operation,
            resource_type,
            ..Default::default()
        }];
        let merged = merge(vec![(
            1,
            DescribeClientsResponse {
                denials,
                ..Default::default()
            },
        )]);

        assert_eq!(
            merged.denials[0].action(),
            "WRITE on some topic, or IDEMPOTENT_WRITE on the cluster"
        );
    }

    #[test]
    fn client_of_several_brokers_is_listed_once() {
        let client = |client_id: &str, sent_bytes, idle_ms| ClientEntry {
            client_id: client_id.to_owned(),
            connections: 1,
            sent_bytes,
            idle_ms,
            ..Default::default()
        };

        let throttled = ClientEntry {
            throttled_by: vec!["request_percentage".to_owned()],
            ..client("slowed", 1, 0)
        };

        let response = |clients, age_ms| {
            let operation = Operation::Write.code();
            let resource_type = ResourceType::Topic.code();
            let denial = DenialEntry {
                api: "Produce".to_owned(),
                operation,
                resource_type,
                resource_name: "orders".to_owned(),
                denying_acl: None,
                count: 2,
                age_ms,
                ..Default::default()
            };

            DescribeClientsResponse {
                clients,
                denials: vec![denial],
                ..Default::default()
            }
        };

        let merged = merge(vec![
            (
                1,
                response(vec![client("both", 20, 5000), client("one", 30, 0)], 9000),
            ),
            (2, response(vec![client("both", 20, 7000), throttled], 3000)),
        ]);

        let clients = merged.clients.iter().map(|it| {
            (
                &*it.client_id,
                it.connections,
                it.sent_bytes,
                it.idle_for.as_secs(),
            )
        });

        assert_eq!(
            clients.collect::<Vec<_>>(),
            [("slowed", 1, 1, 0), ("both", 2, 40, 5), ("one", 1, 30, 0)]
        );

        let denials: Vec<_> = merged
            .denials
            .iter()
            .map(|it| (it.to_string(), it.count, it.age.as_secs()))
            .collect();
        assert_eq!(
            denials,
            [(
                "Produce needs WRITE on Topic orders, and no ACL allows it".to_owned(),
                4,
                3
            )]
        );
    }
}
