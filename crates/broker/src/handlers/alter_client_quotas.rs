//! AlterClientQuotas (API key 49): sets and removes quotas (KIP-546). Forwarded to the controller.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_client_quotas_request;
use dohle_protocol::messages::alter_client_quotas_response::{EntityData, EntryData};
use dohle_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use dohle_quotas::entity_type::IP;
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::process::listen::addresses_of;
use crate::request::forwarding::forward;

impl Api for AlterClientQuotasRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<AlterClientQuotasResponse> {
        if access.cluster(Operation::AlterConfigs) {
            return Authorization::Allowed;
        }

        Authorization::Denied(refuse(
            std::mem::take(&mut self.entries),
            ErrorCode::ClusterAuthorizationFailed.code(),
            message(ErrorCode::ClusterAuthorizationFailed),
        ))
    }
}

/// Responds once this broker knows the new quotas. It resolves the names of hosts first, for which the controller must
/// not wait.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    mut request: AlterClientQuotasRequest,
) -> Answer<AlterClientQuotasResponse> {
    let mut refused = Vec::new();
    for entry in std::mem::take(&mut request.entries) {
        if let Some(host) = limited_host(&entry)
            && addresses_of(host, &*context.broker.network)
                .await
                .is_empty()
        {
            let message = format!("{host} is not a valid IP or resolvable host.");
            let refusal = refuse(vec![entry], ErrorCode::InvalidRequest.code(), Some(message));
            refused.extend(refusal.entries);
        } else {
            request.entries.push(entry);
        }
    }

    forward(context, request).completed(Box::new(|response| response.entries.extend(refused)))
}

/// The host for which an entry sets a limit. The quota of a host that is gone can still be removed.
fn limited_host(entry: &alter_client_quotas_request::EntryData) -> Option<&str> {
    let [part] = &entry.entity[..] else {
        return None;
    };

    let sets_limit = part.entity_type == IP && entry.ops.iter().any(|change| !change.remove);
    part.entity_name
        .as_deref()
        .filter(|host| sets_limit && !host.is_empty())
}

impl Forwarded for AlterClientQuotasRequest {
    fn needs_registrations(&self) -> bool {
        true
    }

    fn error_response(&self) -> ErrorResponse<AlterClientQuotasResponse> {
        let entries = self.entries.clone();
        Box::new(|error| {
            let (error_code, message) = error_fields(error);
            refuse(entries, error_code, message)
        })
    }
}

fn refuse(
    entries: Vec<alter_client_quotas_request::EntryData>,
    error_code: i16,
    message: Option<String>,
) -> AlterClientQuotasResponse {
    let entries = entries.into_iter().map(|entry| EntryData {
        error_code,
        error_message: message.clone(),
        entity: entry
            .entity
            .into_iter()
            .map(|entity| EntityData {
                entity_type: entity.entity_type,
                entity_name: entity.entity_name,
            })
            .collect(),
    });

    AlterClientQuotasResponse {
        entries: entries.collect(),
        ..Default::default()
    }
}
