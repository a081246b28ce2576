//! Founds a quorum from controllers that were formatted without voters (`controller.quorum.founders`).
//!
//! Only the founder with the lowest id ever founds, so there are never two first sets of voters. It does so only after
//! every founder has answered that it is empty, and names each by the directory id in its answer. So a controller that
//! has lost its disk neither founds a second cluster nor is mistaken for the voter that it was: it joins as any new
//! controller does.
//!
//! Controllers that were formatted with their voters ask the same question once, to learn whether the cluster exists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dohle_config::ServerConfig;
use dohle_metadata::founding::FoundingState;
use dohle_model::DirectoryId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{ConsensusRequest, ConsensusResponse};
use dohle_seams::RandomnessExt;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until};

use crate::consensus::network::{Lane, ReplicaLink};
use crate::consensus::replica::{Endpoint, Endpoints, Member, ReplicaKey};
use crate::consensus::replica_service::ReplicaService;
use crate::consensus::types::SeededRuntime;

/// The kind of the message that asks a controller whether it is empty. It is far from those of the consensus library.
pub(crate) const QUESTION: i8 = 64;
/// The body of the answer of an empty controller.
const EMPTY: &[u8] = b"empty";
/// The receiver of a question to a bootstrap server, whose id is not known.
const ANY_NODE: i32 = -1;
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long a controller that was formatted with its voters waits for the others before it stands for election.
const FIRST_ANSWER_MAX: Duration = Duration::from_secs(2);
/// How long a founder listens before it counts as empty. Voters that are not founders may have the metadata, and they
/// are unknown until they call.
const UNTIL_EMPTY: Duration = Duration::from_secs(2);
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// How often the log repeats what the founder waits for.
const REPORT_AGAIN: Duration = Duration::from_secs(30);

/// What is known about another controller.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Answer {
    /// The controller has never been part of a cluster, at least not with this directory.
    Empty(DirectoryId),
    /// The controller has committed metadata.
    Metadata,
    /// The controller has a log or partitions, or knows of a controller with metadata.
    Member,
    /// The controller has given none of the other answers, for this reason.
    Unknown(String),
}

/// The next step of the first founder.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Found(Vec<ReplicaKey>),
    Join,
    /// Wait for these founders, each with the reason.
    Wait(Vec<String>),
}

/// Decides by the answers of the founders, and of other controllers, which may be absent.
fn decide(answers: &[(i32, Answer)]) -> Step {
    let mut voters = Vec::new();
    let mut missing = Vec::new();
    for (id, answer) in answers {
        match answer {
            Answer::Metadata | Answer::Member => return Step::Join,
            _ if *id == ANY_NODE => {}
            Answer::Empty(directory) => voters.push(ReplicaKey {
                id: *id,
                directory: *directory,
            }),
            Answer::Unknown(reason) => missing.push(format!("node {id}: {reason}")),
        }
    }

    if missing.is_empty() {
        Step::Found(voters)
    } else {
        Step::Wait(missing)
    }
}

/// The body of a question. Founders with different lists could found two clusters.
fn founder_ids(config: &ServerConfig) -> String {
    config
        .founders()
        .iter()
        .map(|(id, ..)| id.to_string())
        .collect::<Vec<_>>()
        .join(",")
}

impl ReplicaService {
    /// Tells the first founder whether this controller is empty. Even without metadata, it may know of a cluster.
    pub(crate) async fn answer_founder(&self, message: &ConsensusRequest) -> ConsensusResponse {
        let own_id = self.own_key.id;
        let founders = founder_ids(&self.config);
        let reason = if message.cluster_id != *self.cluster_id {
            format!("it belongs to cluster {}", self.cluster_id)
        } else if self.changes.metrics.foundings.knows_cluster() || !self.has_empty_log().await {
            return ConsensusResponse::default();
        } else if message.receiver_id != own_id {
            format!("node {own_id} has this address")
        } else if message.body != founders.as_bytes() {
            format!("its controller.quorum.founders lists the nodes [{founders}]")
        } else if self.started.elapsed() < UNTIL_EMPTY {
            "it has just started".to_owned()
        } else {
            let directory_id = self.changes.own_directory.0;
            return ConsensusResponse {
                directory_id,
                body: Bytes::from_static(EMPTY),
                ..ConsensusResponse::default()
            };
        };

        let error_code = ErrorCode::InvalidRequest.code();
        ConsensusResponse {
            error_code,
            error_message: Some(reason),
            ..ConsensusResponse::default()
        }
    }

    /// Whether the log is empty. A vote alone does not count: its candidate may have lost its disk before it sent an
    /// entry.
    async fn has_empty_log(&self) -> bool {
        self.raft
            .with_raft_state(|state| state.log_ids.last().is_none())
            .await
            .unwrap_or(false)
    }

    /// Founds the quorum if this controller is the first founder and all founders are empty. Returns once that is done,
    /// or is known to be wrong. Until then, it goes on asking.
    pub(crate) async fn found_quorum(self, link: Arc<dyn ReplicaLink>) {
        let config = &*self.config;
        let link = &*link;
        let foundings = &self.changes.metrics.foundings;
        let founders = config.founders();
        let Some((first, ..)) = founders.first() else {
            return;
        };

        if !self.has_empty_log().await {
            return;
        }
        if foundings.knows_cluster() {
            return;
        }

        if *first != self.own_key.id {
            tracing::info!(
                founder = first,
                "this controller is empty: it joins its cluster, or waits until that is founded"
            );
            return;
        }

        let endpoint = |host: &String, port: u16| Endpoint {
            listener: self.changes.listener.clone(),
            host: host.clone(),
            port,
        };
        let founders: BTreeMap<i32, Endpoint> = founders
            .iter()
            .map(|(id, host, port)| (*id, endpoint(host, *port)))
            .collect();

        let servers = config
            .controller_addresses
            .iter()
            .map(|(host, port)| (ANY_NODE, endpoint(host, *port)));
        let servers =
            servers.filter(|(_, server)| founders.values().all(|founder| founder != server));
        let others: Vec<_> = founders
            .clone()
            .into_iter()
            .skip(1)
            .chain(servers)
            .collect();

        let mut reported = None::<Instant>;

        if !others.is_empty() {
            sleep_until(self.started + UNTIL_EMPTY).await;
        }

        while self.has_empty_log().await {
            let asking = others
                .iter()
                .map(async |(id, at)| (*id, self.ask(link, *id, at.clone(), ANSWER_MAX).await));
            let mut answers = join_all(asking).await;
            let own = if foundings.knows_cluster() {
                Answer::Member
            } else {
                Answer::Empty(self.changes.own_directory)
            };
            answers.push((self.own_key.id, own));

            match decide(&answers) {
                Step::Found(voters) => return self.initialize(&voters, &founders).await,
                Step::Join => {
                    return tracing::info!(
                        "this controller is empty, but its cluster exists: it joins"
                    );
                }
                Step::Wait(missing) if reported.is_none_or(|at| at.elapsed() >= REPORT_AGAIN) => {
                    let missing = missing.join("; ");
                    tracing::info!(
                        missing,
                        "waiting for the other founders: a cluster is founded only if all of them are empty"
                    );
                    reported = Some(Instant::now());
                }
                Step::Wait(_) => {}
            }

            sleep(ASK_AGAIN).await;
        }
    }

    /// Asks the other `voters` and the controllers of the configuration once whether they have metadata, and returns
    /// whether one of them has.
    pub(crate) async fn finds_cluster(
        &self,
        link: &dyn ReplicaLink,
        voters: &BTreeMap<ReplicaKey, Member>,
    ) -> bool {
        let listener = &self.changes.listener;
        let configured = self.config.controller_addresses.iter().cloned();
        let own = voters
            .get(&self.own_key)
            .into_iter()
            .map(|own| &own.endpoints)
            .chain([&self.changes.own_endpoints]);
        let own: Vec<_> = own
            .flat_map(|own| &own.0)
            .map(|it| (it.host.clone(), it.port))
            .collect();

        let listed = voters
            .values()
            .flat_map(|it| &it.endpoints.0)
            .map(|it| (it.host.clone(), it.port));
        let addresses: BTreeSet<_> = configured.chain(listed).collect();

        // The only address is that of this node, under whatever name.
        let others = addresses
            .iter()
            .filter(|address| addresses.len() > 1 && !own.contains(address));
        let asking = others.cloned().map(|(host, port)| {
            self.ask(
                link,
                ANY_NODE,
                Endpoint {
                    listener: listener.clone(),
                    host,
                    port,
                },
                FIRST_ANSWER_MAX,
            )
        });

        let mut answers: FuturesUnordered<_> = asking.collect();
        while let Some(answer) = answers.next().await {
            if answer == Answer::Metadata {
                return true;
            }
        }

        false
    }

    async fn ask(
        &self,
        link: &dyn ReplicaLink,
        id: i32,
        at: Endpoint,
        answer_max: Duration,
    ) -> Answer {
        let question = ConsensusRequest {
            cluster_id: self.cluster_id.to_string(),
            sender_id: self.own_key.id,
            sender_directory_id: self.own_key.directory.0,
            receiver_id: id,
            kind: QUESTION,
            body: founder_ids(&self.config).into(),
            ..ConsensusRequest::default()
        };

        let response = match link
            .exchange(at, Lane::Snapshots, question, Instant::now() + answer_max)
            .await
        {
            Ok(response) => response,
            Err(error) => return Answer::Unknown(error.to_string()),
        };

        let founding = response.founding.as_deref();
        // This replica is empty, so no founding conflicts with its own.
        let _ = self
            .changes
            .metrics
            .foundings
            .check(self.own_key.id, id, founding);

        match response.error_code {
            _ if FoundingState::from_field(founding).has_metadata() => Answer::Metadata,
            0 if response.body == EMPTY => Answer::Empty(DirectoryId(response.directory_id)),
            0 => Answer::Member,
            code if code == ErrorCode::ClusterAuthorizationFailed.code() => Answer::Unknown(
                "it refuses this node, whose principal must be in super.users".to_owned(),
            ),
            code => Answer::Unknown(
                response
                    .error_message
                    .unwrap_or_else(|| format!("error {code}")),
            ),
        }
    }

    async fn initialize(&self, voters: &[ReplicaKey], endpoints: &BTreeMap<i32, Endpoint>) {
        let member = |key: &ReplicaKey| {
            (
                *key,
                Member::from(Endpoints(vec![endpoints[&key.id].clone()])),
            )
        };

        let members: BTreeMap<_, _> = voters.iter().map(member).collect();
        self.raft.runtime_config().tick(members.len() > 1);

        let seed = self.environment.randomness.below(u64::MAX);
        match SeededRuntime::scope(seed, self.raft.initialize(members)).await {
            Ok(()) => {
                tracing::info!(
                    voters = voters.len(),
                    "founded the metadata quorum, because all founders are empty"
                )
            }
            Err(error) => tracing::error!(%error, "cannot found the metadata quorum"),
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;

    use super::*;

    #[test]
    fn quorum_is_founded_only_if_all_founders_are_empty_and_nobody_knows_one() {
        let directory = DirectoryId(Uuid::ONE);
        let empty = Answer::Empty(directory);
        let silent = Answer::Unknown("no answer".to_owned());

        let step = |founder: &Answer, server: &Answer| {
            decide(&[
                (0, empty.clone()),
                (1, founder.clone()),
                (ANY_NODE, server.clone()),
            ])
        };

        let voters = || {
            Step::Found(vec![
                ReplicaKey { id: 0, directory },
                ReplicaKey { id: 1, directory },
            ])
        };

        assert_eq!(step(&empty, &empty), voters());
        assert_eq!(step(&empty, &silent), voters());
        assert_eq!(
            step(&silent, &empty),
            Step::Wait(vec!["node 1: no answer".to_owned()])
        );
        assert_eq!(step(&Answer::Member, &silent), Step::Join);
        assert_eq!(step(&empty, &Answer::Member), Step::Join);
        assert_eq!(step(&silent, &Answer::Member), Step::Join);
    }
}
