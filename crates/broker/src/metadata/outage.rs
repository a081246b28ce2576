//! Finds out why no controller is active, for the log and for `dohle status`.
//!
//! Every controller reports its founding when a connection opens, so a node needs no quorum to learn which of the
//! voters are missing, have lost their metadata, or belong to another founding.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::ServerConfig;
use dohle_metadata::founding::FoundingState;
use dohle_protocol::messages::DescribeQuorumOutageResponse;
use dohle_quorum::{ControllerHandle, ControllerKind};
use dohle_seams::Environment;
use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use crate::outbound::dialer::{Destination, Dialer};

/// How often a node checks whether it has a controller. An election takes less.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a controller may take to accept a connection and a login. `dohle status` waits for 5 s.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// When the log first reports an outage, and how often it repeats that. The nodes of a cluster never start at once.
const UNTIL_REPORT: Duration = Duration::from_secs(5);
const REPORT_AGAIN: Duration = Duration::from_secs(30);

const WHAT_WORKS: &str = "Running brokers go on serving the partitions that they lead, as long as all their in-sync \
    replicas run. No leader is elected, no topic changes, and no broker can start.";

const KEEP_ONE: &str =
    "Keep one quorum: stop the controllers of the other, and run `dohle recover join` for them.";

/// A host and a port.
type Address = (String, u16);

/// What a node has found out about a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Presence {
    /// The voter runs with this metadata.
    Running(FoundingState),
    /// The voter cannot be reached, for this reason.
    Missing(String),
}

/// Why no controller is active.
#[derive(Debug, PartialEq, Eq)]
struct Outage {
    cause: String,
    advice: String,
    /// Whether the majority of the voters has another founding, so that this node must stop.
    is_outvoted: bool,
}

/// Examines the voters while a node has no controller.
#[derive(Clone, Debug)]
pub(crate) struct OutageWatch {
    dialer: Dialer,
    runtime: Handle,
    config: Arc<ServerConfig>,
    controller: ControllerHandle,
}

impl OutageWatch {
    pub(crate) fn new(
        dialer: &Dialer,
        environment: &Environment,
        config: &Arc<ServerConfig>,
        controller: ControllerHandle,
    ) -> Self {
        let dialer = dialer.clone();
        let runtime = environment.control_runtime.clone();
        Self {
            dialer,
            runtime,
            config: Arc::clone(config),
            controller,
        }
    }

    /// Logs outages, and returns only with the reason why this node must stop.
    pub(crate) async fn run(self) -> String {
        let mut last_seen = Instant::now();
        let mut reported = None::<Instant>;
        let mut next_search = Instant::now();
        loop {
            sleep(INTERVAL).await;

            let lacks_voters = || self.controller.voters().len() < self.configured().len();
            if Instant::now() >= next_search && self.controller.is_active() && lacks_voters() {
                next_search = Instant::now() + REPORT_AGAIN;
                if let Some(rivals) = self.rivals().await {
                    tracing::error!("{rivals} {KEEP_ONE}");
                }
            }

            let Some(Outage {
                cause,
                advice,
                is_outvoted,
            }) = self.examine().await
            else {
                if self.controller.has_controller() && reported.take().is_some() {
                    tracing::info!("the metadata quorum has an active controller again");
                }
                last_seen = Instant::now();
                continue;
            };

            if is_outvoted {
                return format!(
                    "{cause} This node has stopped, and its data is unchanged. {advice}"
                );
            }

            if last_seen.elapsed() >= UNTIL_REPORT
                && reported.is_none_or(|at| at.elapsed() >= REPORT_AGAIN)
            {
                tracing::warn!("{cause} {WHAT_WORKS} {advice}");
                reported = Some(Instant::now());
            }
        }
    }

    /// The response to DescribeQuorumOutage.
    pub(crate) async fn describe(self) -> DescribeQuorumOutageResponse {
        let Some(Outage { cause, advice, .. }) = self.examine().await else {
            let cause = self.rivals().await;
            let advice = cause
                .as_ref()
                .map(|_| KEEP_ONE.to_owned())
                .unwrap_or_default();
            return DescribeQuorumOutageResponse {
                cause,
                advice,
                ..Default::default()
            };
        };

        DescribeQuorumOutageResponse {
            cause: Some(cause),
            advice: format!("{WHAT_WORKS} {advice}"),
            ..Default::default()
        }
    }

    /// Diagnoses the outage. Returns `None` if there is a controller, or if Apache Kafka has a part in the quorum.
    async fn examine(&self) -> Option<Outage> {
        let has_outage =
            || !self.controller.has_controller() && self.controller.kind() == ControllerKind::Dohle;
        if !has_outage() {
            return None;
        }

        let visits = self
            .voters()
            .into_iter()
            .map(|(id, address)| self.visit(id, address));
        let voters: Vec<_> = join_all(visits).await.into_iter().collect::<Option<_>>()?;

        let own = self.controller.founding();
        let mut outage = diagnose(own, self.config.roles.controller, &voters);
        if outage.is_none() && self.controller.knows_cluster() {
            outage = diagnose_without_metadata(&voters);
        }

        // A controller may have become active while the voters were visited.
        let outage = outage?;
        has_outage().then_some(outage)
    }

    /// The voters, each with its `node.id` if that is known. A broker takes those of its configuration.
    fn voters(&self) -> Vec<(Option<i32>, Address)> {
        let logged = self.controller.voters().into_iter().map(|(id, endpoints)| {
            (
                Some(id),
                endpoints
                    .0
                    .into_iter()
                    .next()
                    .map(|it| (it.host, it.port))
                    .unwrap_or_default(),
            )
        });

        Some(logged.collect::<Vec<_>>())
            .filter(|voters| !voters.is_empty())
            .unwrap_or_else(|| self.configured())
    }

    fn configured(&self) -> Vec<(Option<i32>, Address)> {
        let listed = self
            .config
            .static_voters
            .iter()
            .cloned()
            .chain(self.config.founders());

        let listed: Vec<_> = listed
            .map(|(id, host, port)| (Some(id), (host, port)))
            .collect();
        let addresses = self
            .config
            .controller_addresses
            .iter()
            .map(|address| (None, address.clone()));

        if listed.is_empty() {
            addresses.collect()
        } else {
            listed
        }
    }

    /// Describes the configured controllers of other foundings, if this quorum was rebuilt. It may have a leader
    /// although its lost voters have returned, or although a second controller was rebuilt.
    async fn rivals(&self) -> Option<String> {
        let own @ FoundingState::Named(founding) = self.controller.founding() else {
            return None;
        };

        founding.rebuild()?;

        let visits = self
            .configured()
            .into_iter()
            .map(|(id, address)| self.visit(id, address));
        let rivals = join_all(visits)
            .await
            .into_iter()
            .flatten()
            .filter_map(|(name, presence)| match presence {
                Presence::Running(other) if own.conflicts_with(other) => {
                    Some(format!("{name} has {other}."))
                }
                _ => None,
            });

        let rivals = rivals.collect::<Vec<_>>().join(" ");
        (!rivals.is_empty())
            .then(|| format!("This cluster has a second quorum. This node has {own}. {rivals}"))
    }

    /// Returns the name of a voter and its state. `None` if it runs Apache Kafka.
    async fn visit(&self, id: Option<i32>, (host, port): Address) -> Option<(String, Presence)> {
        let name = id.map_or_else(
            || format!("The controller at {host}:{port}"),
            |id| format!("Controller {id}"),
        );

        if id == Some(self.config.node_id.0) && self.config.roles.controller {
            return Some((name, Presence::Running(self.controller.founding())));
        }

        let destination = id.map_or(Destination::Controller, Destination::Replica);
        let client_id = format!("node-{}", self.config.node_id);
        let presence = match timeout(
            ANSWER_MAX,
            self.dialer
                .dial(destination, (&host, port), &client_id, &self.runtime),
        )
        .await
        {
            Ok(Ok(client)) if client.is_kafkas_controller() => return None,
            Ok(Ok(client)) => Presence::Running(FoundingState::from_field(
                client.versions().founding.as_deref(),
            )),
            Ok(Err(error)) => Presence::Missing(error.to_string()),
            Err(_) => Presence::Missing(format!("{host}:{port} does not answer")),
        };

        Some((name, presence))
    }
}

/// Explains an outage by the state of the voters. `own` is the founding of this node. Returns `None` for a cluster that
/// has yet to be founded, as far as this node can see.
fn diagnose(
    own: FoundingState,
    is_controller: bool,
    voters: &[(String, Presence)],
) -> Option<Outage> {
    let mut findings = Vec::new();
    let mut running = 0;

    let mut missing = 0;
    let mut foreign = Vec::new();
    let mut exists = own.has_metadata();
    for (name, presence) in voters {
        match presence {
            Presence::Missing(reason) => {
                missing += 1;
                findings.push(format!("{name} is missing ({reason})."));
            }
            Presence::Running(FoundingState::Empty) => {
                findings.push(format!("{name} has no metadata, and so no vote."))
            }
            // It has no say in the quorum that has replaced its own, and may be about to rejoin it.
            Presence::Running(other) if own.replaces(*other) => {
                missing += 1;
                findings.push(format!(
                    "{name} belongs to the former quorum: stop it, and run `dohle recover join` for it."
                ));
            }
            // A broker follows a quorum that replaces its own.
            Presence::Running(other)
                if own.conflicts_with(*other) && (is_controller || !other.replaces(own)) =>
            {
                foreign.push(*other);
                findings.push(format!("{name} has {other}, and this node has {own}."));
            }
            // An earlier release does not say whether it has metadata, and reports no outage itself.
            Presence::Running(_) => {
                running += 1;
                exists = true;
            }
        }
    }

    let majority = voters.len() / 2 + 1;
    let is_outvoted = foreign.len() >= majority;
    let (summary, advice) = if foreign.iter().any(|other| other.replaces(own)) {
        (
            "The metadata quorum was rebuilt without this node.".to_owned(),
            "Run `dohle recover join` for this node while it is stopped.",
        )
    } else if is_outvoted {
        (
            "The majority of the controllers belongs to another founding of this cluster."
                .to_owned(),
            "If they were founded after a loss of disks, this node may have the last copy of the metadata: stop them, and \
             run `dohle recover inspect`. To give this node's metadata up instead, run `dohle recover join`.",
        )
    } else if running >= majority {
        (
            "No controller is active, although a majority of them runs.".to_owned(),
            "Wait for the election. If it does not end, check that the controllers reach each other, and that their disks work.",
        )
    } else {
        let advice = if running + missing >= majority {
            "Wait if the missing controllers can return with their disks: start them, and nothing is lost. Only if their \
             disks are lost for good, run `dohle recover inspect`. If they have new addresses, run `dohle recover addresses`."
        } else {
            "Waiting does not help. Put the former disks back, or run `dohle recover inspect`."
        };

        (
            format!(
                "The metadata quorum has no majority: it has {running} of {} voters, and needs {majority}.",
                voters.len()
            ),
            advice,
        )
    };

    findings.insert(0, summary);
    (exists && !voters.is_empty()).then(|| Outage {
        cause: findings.join(" "),
        advice: advice.to_owned(),
        is_outvoted,
    })
}

/// The outage of a cluster that is known to exist, although neither this node nor a voter that runs has its metadata.
fn diagnose_without_metadata(voters: &[(String, Presence)]) -> Option<Outage> {
    let mut findings = vec!["No controller that runs has the metadata of this cluster.".to_owned()];
    for (name, presence) in voters {
        if let Presence::Missing(reason) = presence {
            findings.push(format!("{name} is missing ({reason})."));
        }
    }

    let is_any_missing = findings.len() > 1;
    let first_step = if is_any_missing {
        "Start the missing controllers if one of them has the metadata, as after a rebuild. Otherwise, stop all nodes"
    } else {
        "Waiting does not help. Stop all nodes"
    };
    let advice = format!(
        "{first_step}, and run `dohle recover inspect` for each. It also finds metadata that `dohle recover join` has set aside."
    );

    (!voters.is_empty()).then(|| Outage {
        cause: findings.join(" "),
        advice,
        is_outvoted: false,
    })
}

#[cfg(test)]
mod tests {
    use dohle_metadata::founding::{Founding, FoundingKind, Rebuild};
    use dohle_model::{LeaderEpoch, Uuid};

    use super::*;

    const OWN: FoundingState = FoundingState::Named(Founding {
        id: Uuid([1; 16]),
        kind: FoundingKind::New,
    });
    const OTHER: FoundingState = FoundingState::Named(Founding {
        id: Uuid([2; 16]),
        kind: FoundingKind::New,
    });
    const REBUILT: FoundingState = FoundingState::Named(Founding {
        id: Uuid([3; 16]),
        kind: FoundingKind::Rebuilt(Rebuild {
            origin: Uuid([1; 16]),
            offset: 9,
            leader_epoch: LeaderEpoch(9),
        }),
    });

    fn outage(
        own: FoundingState,
        is_controller: bool,
        voters: [Option<FoundingState>; 3],
    ) -> Option<Outage> {
        let presence = |state: Option<_>| {
            state.map_or(Presence::Missing("refused".to_owned()), Presence::Running)
        };
        let voters: Vec<_> = (1..)
            .zip(voters)
            .map(|(id, it)| (format!("Controller {id}"), presence(it)))
            .collect();
        diagnose(own, is_controller, &voters)
    }

    #[test]
    fn operator_waits_only_while_a_majority_may_return() {
        let one_lost = outage(OWN, true, [Some(OWN), None, Some(FoundingState::Empty)]).unwrap();
        assert_eq!(
            one_lost.cause,
            "The metadata quorum has no majority: it has 1 of 3 voters, and needs 2. Controller 2 is missing (refused). \
             Controller 3 has no metadata, and so no vote."
        );
        assert!(one_lost.advice.starts_with("Wait if"));

        let two_lost = outage(
            OWN,
            true,
            [
                Some(OWN),
                Some(FoundingState::Empty),
                Some(FoundingState::Empty),
            ],
        )
        .unwrap();

        assert!(two_lost.advice.starts_with("Waiting does not help") && !two_lost.is_outvoted);
        assert_eq!(
            outage(
                FoundingState::Empty,
                true,
                [Some(FoundingState::Empty), None, None]
            ),
            None
        );
    }

    #[test]
    fn new_disks_report_the_outage_beside_a_survivor_of_an_earlier_release() {
        let voters = [
            FoundingState::Empty,
            FoundingState::Empty,
            FoundingState::Unreported,
        ]
        .map(Some);

        assert!(
            outage(FoundingState::Empty, true, voters)
                .unwrap()
                .advice
                .starts_with("Waiting does not help")
        );
    }

    #[test]
    fn controllers_that_have_all_joined_wait_only_for_a_missing_one() {
        let voter = |id: u8, presence| (format!("Controller {id}"), presence);
        let empty = || Presence::Running(FoundingState::Empty);
        let all_joined =
            diagnose_without_metadata(&[voter(1, empty()), voter(2, empty())]).unwrap();
        assert_eq!(
            all_joined.cause,
            "No controller that runs has the metadata of this cluster."
        );
        assert!(all_joined.advice.starts_with("Waiting does not help"));

        let missing = Presence::Missing("refused".to_owned());
        let one_missing =
            diagnose_without_metadata(&[voter(1, empty()), voter(2, missing)]).unwrap();
        assert!(
            one_missing
                .cause
                .ends_with("Controller 2 is missing (refused).")
        );
        assert!(
            one_missing
                .advice
                .starts_with("Start the missing controllers")
        );
    }

    #[test]
    fn node_stops_only_if_the_majority_has_another_founding() {
        let stops = |is_controller, voters| outage(OWN, is_controller, voters).unwrap().is_outvoted;
        assert!(!stops(true, [Some(OWN), Some(OTHER), None]));
        assert!(
            stops(true, [Some(OWN), Some(OTHER), Some(OTHER)])
                && stops(false, [None, Some(OTHER), Some(OTHER)])
        );
        assert!(stops(true, [Some(OWN), Some(REBUILT), Some(REBUILT)]));
        assert!(
            !stops(false, [Some(REBUILT); 3]),
            "a broker joins the rebuilt quorum"
        );
        assert!(
            !outage(REBUILT, false, [Some(OWN), Some(OWN), None])
                .unwrap()
                .is_outvoted,
            "lost voters have returned"
        );
    }
}
