//! Finds out which nodes of a cluster run Apache Kafka, and which run Dohle. Only Dohle's brokers get a request that
//! Kafka lacks.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ApiKey;
pub use dohle_protocol::messages::describe_programs_response::ControllerProgram;
use dohle_protocol::messages::{
    ApiVersionsResponse, DescribeProgramsRequest, DescribeProgramsResponse,
};
use futures_util::future::join_all;

use super::{Admin, ClusterHealth};
use crate::cluster::{Endpoint, Route};
use crate::errors::ClientError;

/// What a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    /// Apache Kafka in KRaft mode.
    Kafka,
    /// Any release of Dohle.
    Dohle,
}

/// The programs of a cluster's nodes.
#[derive(Clone, Debug, Default)]
pub struct ClusterPrograms {
    /// The brokers whose program is known, by id. A broker of Dohle also reports those that are down.
    pub brokers: BTreeMap<i32, Program>,
    /// The version and the commit of each broker of Dohle that has reported them, by id. Earlier releases do not.
    pub builds: BTreeMap<i32, String>,
    /// The brokers of Dohle whose process is a controller, too.
    pub combined: BTreeSet<i32>,
    /// The registered voters as a broker of Dohle finds them, or all registered controllers if the voters are not
    /// known. One that is unreachable is described by its registration. `None` if no broker has reported.
    pub controllers: Option<Vec<ControllerProgram>>,
}

impl ClusterPrograms {
    /// Adds what a broker says about its own process.
    fn add_process(&mut self, id: i32, response: &DescribeProgramsResponse) {
        if response.is_combined {
            self.combined.insert(id);
        }
        if !response.build.is_empty() {
            self.builds.insert(id, response.build.clone());
        }
    }
}

impl Admin {
    /// Asks the brokers that are up in `health`, once each. It needs no active controller, and leaves out what it
    /// cannot find out.
    pub async fn describe_programs(&self, health: &ClusterHealth) -> ClusterPrograms {
        let mut programs = ClusterPrograms::default();

        if self.cluster.endpoint() == Endpoint::Controller {
            return programs;
        }

        let cluster = &self.cluster.without_retries().operation("describePrograms");
        let up = health
            .brokers
            .iter()
            .filter(|broker| broker.state.is_ok())
            .map(|broker| broker.node.id);
        let opened =
            join_all(up.map(|id| async move { (id, cluster.open(Route::Node(id)).await) })).await;

        let mut able = Vec::new();
        for (id, connection) in opened {
            let Ok(connection) = connection else { continue };
            programs
                .brokers
                .extend(program_of_broker(connection.versions()).map(|program| (id, program)));

            if connection.version_of::<DescribeProgramsRequest>().is_ok() {
                able.push((id, connection));
            }
        }

        let quorum = health.quorum.iter().flatten();
        let voter_ids = quorum
            .flat_map(|quorum| &quorum.voters)
            .map(|voter| voter.replica_id)
            .collect();
        let request = &DescribeProgramsRequest { voter_ids };

        // One broker describes the controllers.
        while programs.controllers.is_none() && !able.is_empty() {
            let (id, mut connection) = able.remove(0);
            let Ok(response) = connection.call(request).await else {
                continue;
            };
            if ClientError::check(response.error_code, None).is_err() {
                return programs;
            }

            for id in &response.dohle_broker_ids {
                programs.brokers.entry(*id).or_insert(Program::Dohle);
            }

            // The earliest brokers of Dohle registered no mark, but they never ran under Kafka's controllers.
            if response
                .controllers
                .iter()
                .any(|it| it.is_kafka && it.unreachable.is_none())
            {
                for broker in &health.brokers {
                    programs
                        .brokers
                        .entry(broker.node.id)
                        .or_insert(Program::Kafka);
                }
            }

            programs.add_process(id, &response);
            programs.controllers = Some(response.controllers);
        }

        // No controller has this id, so none is asked again.
        let request = &DescribeProgramsRequest {
            voter_ids: vec![-1],
        };
        let answers = able
            .into_iter()
            .map(|(id, mut connection)| async move { (id, connection.call(request).await) });
        for (id, answer) in join_all(answers).await {
            if let Ok(response) = answer {
                programs.add_process(id, &response);
            }
        }

        programs
    }
}

/// The program that a broker runs. `None` for a Kafka with ZooKeeper, and for other products.
fn program_of_broker(versions: &ApiVersionsResponse) -> Option<Program> {
    let has = |key: ApiKey| {
        versions
            .api_keys
            .iter()
            .any(|api| api.api_key == key.code())
    };

    let is_kraft = versions
        .finalized_features
        .iter()
        .any(|feature| feature.name == "metadata.version");

    // The releases of Dohle that do not advertise their own APIs have no delegation tokens either.
    let is_kafka = !has(ApiKey::DescribeLag) && has(ApiKey::CreateDelegationToken);
    is_kraft.then_some(if is_kafka {
        Program::Kafka
    } else {
        Program::Dohle
    })
}

#[cfg(test)]
mod tests {
    use dohle_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey};

    use super::*;

    #[test]
    fn earlier_release_of_dohle_is_not_taken_for_kafka() {
        let program = |keys: &[ApiKey], feature: &str| {
            program_of_broker(&ApiVersionsResponse {
                api_keys: keys
                    .iter()
                    .map(|key| ApiVersion {
                        api_key: key.code(),
                        ..Default::default()
                    })
                    .collect(),
                finalized_features: vec![FinalizedFeatureKey {
                    name: feature.to_owned(),
                    ..Default::default()
                }],
                ..Default::default()
            })
        };

        let tokens = ApiKey::CreateDelegationToken;
        assert_eq!(program(&[tokens], "metadata.version"), Some(Program::Kafka));
        assert_eq!(
            program(&[tokens, ApiKey::DescribeLag], "metadata.version"),
            Some(Program::Dohle)
        );
        assert_eq!(
            program(&[ApiKey::Fetch], "metadata.version"),
            Some(Program::Dohle)
        );
        assert_eq!(program(&[tokens], "other"), None);
    }
}
