//! The quotas of users, client ids and addresses.

use std::collections::BTreeMap;

use dohle_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use dohle_protocol::messages::describe_client_quotas_request::ComponentData;
use dohle_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::{Admin, Execution, Results};
use crate::cluster::Route;
use crate::errors::ClientError;
use crate::scatter::results_for;

/// What a quota is tied to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaEntityType {
    /// The name of a principal.
    User,
    /// A `client.id`.
    ClientId,
    /// The address of a client.
    Ip,
}

impl QuotaEntityType {
    const ALL: [Self; 3] = [Self::User, Self::ClientId, Self::Ip];

    /// The name in requests.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }
}

/// Whose quotas these are: a name for each of its types. `None` stands for the default of the type.
pub type QuotaEntity = BTreeMap<QuotaEntityType, Option<String>>;

/// Which names of a type a filter selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuotaMatch {
    /// This name.
    Exact(String),
    /// The default.
    Default,
    /// All names, and the default.
    Any,
}

impl Admin {
    /// The entities that have exactly the types of the filter and matching names, each with the names and values of its
    /// quotas. An empty filter selects all entities. The order is the broker's.
    pub async fn describe_client_quotas(
        &self,
        filter: &[(QuotaEntityType, QuotaMatch)],
    ) -> Result<Vec<(QuotaEntity, Vec<(String, f64)>)>, ClientError> {
        let components = filter.iter().cloned().map(|(kind, names)| {
            let (match_type, name) = match names {
                QuotaMatch::Exact(name) => (0, Some(name)),
                QuotaMatch::Default => (1, None),
                QuotaMatch::Any => (2, None),
            };

            ComponentData {
                entity_type: kind.name().to_owned(),
                match_type,
                r#match: name,
            }
        });

        let request = DescribeClientQuotasRequest {
            components: components.collect(),
            strict: !filter.is_empty(),
        };
        let described = self
            .cluster
            .operation("describeClientQuotas")
            .call(Route::Any, &request)
            .await?;
        ClientError::check(described.error_code, described.error_message.as_deref())?;

        let entries = described.entries.into_iter().flatten().map(|entry| {
            let parts = entry
                .entity
                .into_iter()
                .map(|part| (part.entity_type, part.entity_name));

            (
                entity(parts),
                entry
                    .values
                    .into_iter()
                    .map(|it| (it.key, it.value))
                    .collect(),
            )
        });

        Ok(entries.collect())
    }

    /// Gives quotas, such as `producer_byte_rate`, new values. `None` deletes a quota.
    pub async fn alter_client_quotas(
        &self,
        changes: &BTreeMap<QuotaEntity, Vec<(String, Option<f64>)>>,
        execution: Execution,
    ) -> Results<QuotaEntity, ()> {
        let entries = changes.clone().into_iter().map(|(entity, values)| {
            let part = |(kind, entity_name): (QuotaEntityType, _)| EntityData {
                entity_type: kind.name().into(),
                entity_name,
            };
            let op = |(key, value): (_, Option<f64>)| OpData {
                key,
                value: value.unwrap_or(0.0),
                remove: value.is_none(),
            };

            EntryData {
                entity: entity.into_iter().map(part).collect(),
                ops: values.into_iter().map(op).collect(),
            }
        });

        let validate_only = execution == Execution::ValidateOnly;
        let request = AlterClientQuotasRequest {
            entries: entries.collect(),
            validate_only,
        };
        let altered = self
            .cluster
            .operation("alterClientQuotas")
            .call(Route::Any, &request)
            .await
            .map(|altered| {
                let results = altered.entries.into_iter().map(|entry| {
                    let parts = entry
                        .entity
                        .into_iter()
                        .map(|part| (part.entity_type, part.entity_name));

                    (
                        entity(parts),
                        ClientError::check(entry.error_code, entry.error_message.as_deref()),
                    )
                });

                results.collect()
            });

        results_for(changes.keys().cloned(), altered)
    }
}

fn entity(parts: impl Iterator<Item = (String, Option<String>)>) -> QuotaEntity {
    let known = |name: &str| {
        QuotaEntityType::ALL
            .into_iter()
            .find(|kind| kind.name() == name)
    };

    parts
        .filter_map(|(kind, name)| Some((known(&kind)?, name)))
        .collect()
}
