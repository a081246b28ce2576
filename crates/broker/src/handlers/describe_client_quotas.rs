//! DescribeClientQuotas (API key 48): the quotas of users, clients and addresses (KIP-546).

use std::collections::BTreeSet;

use dohle_metadata::QuotaEntity;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_client_quotas_request::ComponentData;
use dohle_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use dohle_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use dohle_quotas::entity_type::{CLIENT_ID, IP, USER};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for DescribeClientQuotasRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<DescribeClientQuotasResponse> {
        Authorization::all_or_nothing(access.cluster(Operation::DescribeConfigs), || {
            DescribeClientQuotasResponse {
                error_code: ErrorCode::ClusterAuthorizationFailed.code(),
                error_message: None,
                entries: None,
                ..Default::default()
            }
        })
    }
}

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// Returns the entities that match the filter, or the filter's error.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeClientQuotasRequest,
) -> Answer<DescribeClientQuotasResponse> {
    Answer::Now(match check_filter(&request.components) {
        Ok(()) => {
            let found = context
                .image
                .accounts()
                .quotas()
                .filter(|(entity, _)| matches(&request, entity));

            let part = |(entity_type, entity_name)| EntityData {
                entity_type,
                entity_name,
            };
            let entries = found.map(|(entity, limits)| EntryData {
                entity: entity.iter().cloned().map(part).collect(),
                values: limits
                    .map(|(key, value)| ValueData {
                        key: key.to_owned(),
                        value,
                    })
                    .collect(),
            });

            DescribeClientQuotasResponse {
                entries: Some(entries.collect()),
                ..Default::default()
            }
        }
        Err((error, message)) => DescribeClientQuotasResponse {
            error_code: error.code(),
            error_message: Some(message),
            entries: None,
            ..Default::default()
        },
    })
}

/// Whether an entity has all components of a valid filter, and with a strict one no others.
fn matches(filter: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    let has = |wanted: &ComponentData| {
        let part = entity
            .iter()
            .find(|(entity_type, _)| *entity_type == wanted.entity_type);
        part.is_some_and(|(_, name)| wanted.match_type == MATCH_ANY || *name == wanted.r#match)
    };

    filter.components.iter().all(has) && (!filter.strict || entity.len() == filter.components.len())
}

/// Validates the components of a filter in Kafka's order.
fn check_filter(components: &[ComponentData]) -> Result<(), (ErrorCode, String)> {
    let invalid = |message: String| Err((ErrorCode::InvalidRequest, message));
    let mut kinds = BTreeSet::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid("Invalid empty entity type.".to_owned());
        }

        if kinds.contains(kind) {
            return invalid(format!(
                "Entity type {kind} cannot appear more than once in the filter."
            ));
        }

        if ![USER, CLIENT_ID, IP].contains(&kind) {
            return Err((
                ErrorCode::UnsupportedVersion,
                format!("Unsupported entity type {kind}"),
            ));
        }

        let unwanted_name = |name| {
            invalid(format!(
                "Request specified {name}, but also specified a match string."
            ))
        };

        match (component.match_type, &component.r#match) {
            (MATCH_EXACT, None) => {
                return invalid(
                    "Request specified MATCH_TYPE_EXACT, but set match string to null.".to_owned(),
                );
            }
            (MATCH_DEFAULT, Some(_)) => return unwanted_name("MATCH_TYPE_DEFAULT"),
            (MATCH_ANY, Some(_)) => return unwanted_name("MATCH_TYPE_SPECIFIED"),
            (MATCH_EXACT | MATCH_DEFAULT | MATCH_ANY, _) => {}
            (other, _) => return invalid(format!("Unknown match type {other}")),
        }

        kinds.insert(kind);
    }

    if kinds.contains(IP) && kinds.len() > 1 {
        return invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or clientId \
             filter component."
                .to_owned(),
        );
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn component(entity_type: &str, match_type: i8, name: Option<&str>) -> ComponentData {
        ComponentData {
            entity_type: entity_type.to_owned(),
            match_type,
            r#match: name.map(str::to_owned),
        }
    }

    #[test]
    fn valid_filters_are_accepted() {
        for components in [
            vec![],
            vec![
                component(USER, MATCH_ANY, None),
                component(CLIENT_ID, MATCH_DEFAULT, None),
            ],
            vec![component(IP, MATCH_EXACT, Some("1.2.3.4"))],
            vec![component(USER, MATCH_EXACT, Some(""))],
        ] {
            assert_eq!(check_filter(&components), Ok(()));
        }
    }

    /// Codes and messages are those of Kafka 4.3.1.
    #[test]
    fn invalid_filters_are_rejected() {
        let name = Some("x");
        for (components, message) in [
            (
                vec![component("", MATCH_ANY, None)],
                "Invalid empty entity type.",
            ),
            (
                vec![
                    component(USER, MATCH_EXACT, name),
                    component(USER, MATCH_DEFAULT, None),
                ],
                "Entity type user cannot appear more than once in the filter.",
            ),
            (
                vec![component(USER, MATCH_EXACT, None)],
                "Request specified MATCH_TYPE_EXACT, but set match string to null.",
            ),
            (
                vec![component(USER, MATCH_DEFAULT, name)],
                "Request specified MATCH_TYPE_DEFAULT, but also specified a match string.",
            ),
            (
                vec![component(USER, MATCH_ANY, name)],
                "Request specified MATCH_TYPE_SPECIFIED, but also specified a match string.",
            ),
            (vec![component(USER, 3, name)], "Unknown match type 3"),
            (
                vec![
                    component(IP, MATCH_ANY, None),
                    component(CLIENT_ID, MATCH_ANY, None),
                ],
                "Invalid entity filter component combination. IP filter component should not be used with user or \
                 clientId filter component.",
            ),
        ] {
            assert_eq!(
                check_filter(&components),
                Err((ErrorCode::InvalidRequest, message.to_owned()))
            );
        }

        let unknown = check_filter(&[component("group", MATCH_ANY, name)]);
        assert_eq!(
            unknown,
            Err((
                ErrorCode::UnsupportedVersion,
                "Unsupported entity type group".to_owned()
            ))
        );
    }
}
