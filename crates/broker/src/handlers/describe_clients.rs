//! DescribeClients (API key 10007, ours): tells the console and `dohle status` which clients are connected to this
//! broker, which quotas throttle them, and what they were recently refused.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dohle_network::{ConnectionDescription, FailedLogin, Occurrences, ServerMonitor, shortened};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_clients_response::{
    ClientEntry, DenialEntry, FailedLoginEntry, RefusalEntry, ThrottleEntry,
};
use dohle_protocol::messages::{DescribeClientsRequest, DescribeClientsResponse};
use dohle_quotas::{QuotaKind, QuotaOwner, QuotaTable, Usage};
use dohle_seams::OffloadExt;
use dohle_security::Operation;
use tokio::time::Instant;

use super::{Answer, RequestContext};
use crate::accounting::metering::mutation_usage;
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::authorization::denials::Denial;
use crate::records::refusals::Refusal;
use crate::request::response::{count_field, milliseconds_field};
use crate::state::BrokerState;

/// The most clients that a response names, whatever the request asks for.
const CLIENTS_MAX: usize = 10_000;
/// A connection counts as throttled for this time after a delay. The use of quotas is remembered no longer.
const THROTTLED_FOR: Duration = Duration::from_secs(60);
/// The quotas that delay the requests of open connections.
const KINDS_OF_CLIENTS: [QuotaKind; 4] = [
    QuotaKind::Produce,
    QuotaKind::Fetch,
    QuotaKind::Request,
    QuotaKind::ControllerMutation,
];

/// DescribeClients needs the permission that shows the ACLs. As in DescribeClientQuotas, the limits of quotas need
/// DescribeConfigs.
impl Api for DescribeClientsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeClientsResponse> {
        if !access.cluster(Operation::Describe) {
            let error_code = ErrorCode::ClusterAuthorizationFailed.code();
            return Authorization::Denied(DescribeClientsResponse {
                error_code,
                ..Default::default()
            });
        }

        if access.permits_on_cluster(Operation::DescribeConfigs) {
            return Authorization::Allowed;
        }

        Authorization::partial(|response: &mut DescribeClientsResponse| {
            for throttle in &mut response.throttles {
                throttle.limit = -1.0;
            }
        })
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeClientsRequest,
) -> Answer<DescribeClientsResponse> {
    let broker = Arc::clone(context.broker);
    let clients_max = usize::try_from(request.clients_max)
        .unwrap_or(0)
        .min(CLIENTS_MAX);

    Answer::Later(Box::pin(async move {
        let mutations = mutation_usage(&broker.controller).await;
        let offload = Arc::clone(&broker.environment.offload);

        // There may be a hundred thousand connections.
        offload
            .run(move || describe(&broker, mutations, clients_max))
            .await
    }))
}

fn describe(
    broker: &BrokerState,
    mut throttles: Vec<Usage>,
    clients_max: usize,
) -> DescribeClientsResponse {
    let server = broker.server.get();
    throttles.extend(broker.quota_manager.usage());
    throttles.extend(server.into_iter().flat_map(ServerMonitor::address_usage));
    throttles.retain(|usage| !usage.delay.is_zero());

    let connections = server
        .map(ServerMonitor::describe_connections)
        .unwrap_or_default();
    let mut clients = clients(
        connections,
        broker.image.load().accounts().quota_table(),
        &throttles,
    );

    let omitted_clients =
        i32::try_from(clients.len().saturating_sub(clients_max)).unwrap_or(i32::MAX);

    // Throttled clients come first, and then those with the most traffic.
    clients.sort_by_key(|it| {
        (
            it.throttled_by.is_empty(),
            Reverse(it.received_bytes.saturating_add(it.sent_bytes)),
        )
    });
    clients.truncate(clients_max);

    DescribeClientsResponse {
        error_code: ErrorCode::None.code(),
        clients,
        omitted_clients,
        throttles: throttles.iter().map(throttle).collect(),
        denials: broker
            .authorizer
            .iter()
            .flat_map(|authorizer| authorizer.recent_denials())
            .map(denial)
            .collect(),
        failed_logins: server
            .into_iter()
            .flat_map(ServerMonitor::failed_logins)
            .map(failed_login)
            .collect(),
        refusals: broker.refusals.list().into_iter().map(refusal).collect(),
    }
}

/// Adds up the connections that agree in all that is known about their clients.
fn clients(
    connections: Vec<ConnectionDescription>,
    quotas: &QuotaTable,
    throttles: &[Usage],
) -> Vec<ClientEntry> {
    let now = Instant::now();
    let mut clients = BTreeMap::new();
    for connection in connections {
        let ConnectionDescription {
            listener,
            address,
            principal,
            client_id,
            software,
            ..
        } = connection;

        let client = clients.entry((principal, address, client_id, software, listener));
        let (client, is_throttled) = client.or_insert((
            ClientEntry {
                idle_ms: i64::MAX,
                ..Default::default()
            },
            false,
        ));

        let connected_ms = milliseconds_field(now.duration_since(connection.opened));
        let idle_ms = milliseconds_field(now.duration_since(connection.last_active));
        client.connections += 1;
        client.connected_ms = client.connected_ms.max(connected_ms);
        client.idle_ms = client.idle_ms.min(idle_ms);
        client.received_bytes += count_field(connection.received_bytes);
        client.sent_bytes += count_field(connection.sent_bytes);

        // A client may share a quota with throttled ones, and yet never be delayed.
        *is_throttled |= connection
            .throttled_until
            .is_some_and(|until| now.duration_since(until) < THROTTLED_FOR);
    }

    let throttling: BTreeSet<_> = throttles
        .iter()
        .map(|usage| (usage.kind.key(), &usage.holder))
        .collect();

    let entries = clients.into_iter().map(
        |((principal, address, client_id, software, listener), (sums, is_throttled))| {
            let throttles_client = |kind: &QuotaKind| {
                let quota = quotas.of_client(*kind, principal.name(), Some(&client_id));
                quota.is_some_and(|quota| throttling.contains(&(kind.key(), quota.holder())))
            };
            let throttled_by = KINDS_OF_CLIENTS
                .into_iter()
                .filter(|kind| is_throttled && throttles_client(kind));
            let throttled_by = throttled_by.map(|kind| kind.key().to_owned()).collect();

            ClientEntry {
                principal: shortened(&principal.to_string()),
                address: address.to_string(),
                client_id,
                software_name: software
                    .as_ref()
                    .map(|it| shortened(&it.name))
                    .unwrap_or_default(),
                software_version: software
                    .as_ref()
                    .map(|it| shortened(&it.version))
                    .unwrap_or_default(),
                listener: listener.to_string(),
                throttled_by,
                ..sums
            }
        },
    );

    entries.collect()
}

fn throttle(usage: &Usage) -> ThrottleEntry {
    let (user, client_id, address) = match &usage.holder {
        QuotaOwner::Clients { user, client_id } => (
            user.as_deref().map(shortened),
            client_id.as_deref().map(shortened),
            None,
        ),
        QuotaOwner::Address(address) => (None, None, Some(address.to_string())),
    };

    let key = usage.kind.key().to_owned();
    let delay_ms = milliseconds_field(usage.delay);
    ThrottleEntry {
        key,
        user,
        client_id,
        address,
        limit: usage.limit,
        rate: usage.rate,
        delay_ms,
    }
}

fn denial((denial, occurrences): (Denial, Occurrences)) -> DenialEntry {
    DenialEntry {
        principal: denial.principal,
        address: denial.host.to_string(),
        api: denial.api.name().to_owned(),
        operation: denial.operation.code(),
        resource_type: denial.resource.code(),
        resource_name: denial.name,
        denying_acl: denial.acl,
        count: count_field(occurrences.count),
        age_ms: milliseconds_field(occurrences.last.elapsed()),
    }
}

fn failed_login((login, occurrences): (FailedLogin, Occurrences)) -> FailedLoginEntry {
    FailedLoginEntry {
        address: login.address.to_string(),
        listener: login.listener.to_string(),
        client_id: login.client_id,
        reason: login.reason,
        count: count_field(occurrences.count),
        age_ms: milliseconds_field(occurrences.last.elapsed()),
    }
}

fn refusal((refusal, occurrences): (Refusal, Occurrences)) -> RefusalEntry {
    RefusalEntry {
        topic_name: refusal.topic,
        principal: refusal.principal,
        address: refusal.address.to_string(),
        client_id: refusal.client_id,
        cause: refusal.cause.code(),
        count: count_field(occurrences.count),
        age_ms: milliseconds_field(occurrences.last.elapsed()),
    }
}
