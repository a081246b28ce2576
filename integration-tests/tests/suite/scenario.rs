//! Runs every scenario of `scenarios.yaml` with every client family, on a single broker, on three, and through secured
//! listeners.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::access::Login;
use dohle_integration_tests::cluster::{Cluster, external_bootstrap};
use dohle_integration_tests::events::Event;
use dohle_integration_tests::families::Family;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::requirement::skip;
use dohle_integration_tests::scenarios::{Scenario, scenarios};
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::{Completion, Trial};

use crate::group_protocol::Protocol::{Classic, Consumer};
use crate::stage::{LOGINS, Suite, explained_by, trial, trial_with_brokers};
use crate::{
    admin, consuming, expired_producers, group_members, group_takeover, kills, large_records,
    partitioning, payloads, producing, queues, seeking, topics, transactions,
};

/// The context of one scenario with one family, on shared brokers.
pub(crate) struct Scene<'a> {
    pub(crate) family: &'a Family,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) observer: Observer,
    /// The topic of this test, which does not exist yet.
    pub(crate) topic: String,
    /// The group of this test.
    pub(crate) group: String,
    /// Exactly what the family's driver leaves out of this scenario.
    pub(crate) leaves_out: BTreeSet<String>,
}

impl Scene<'_> {
    /// Starts the family's driver.
    pub(crate) fn start(&self, scenario: &str, parameters: &[(&str, String)]) -> Result<Running> {
        self.cluster.access().start(
            self.family,
            scenario,
            (&self.topic, &self.group),
            parameters,
        )
    }

    /// Runs the family's driver until it exits, and returns its events.
    pub(crate) fn play(&self, scenario: &str, parameters: &[(&str, String)]) -> Result<Vec<Event>> {
        let _permit = self.family.permits(1);
        Event::parse_all(&self.start(scenario, parameters)?.succeed(PATIENCE)?.output)
    }
}

/// The families that CI plays on three brokers, too. For the others, these tests are ignored unless requested, because
/// they take as long as all others together.
const ON_THREE_BROKERS: [&str; 2] = ["librdkafka", "java-4.4.0"];

/// Normal test runs play these scenarios through secured listeners, and all of them with [`ALWAYS_SECURED_FAMILY`]. The
/// other combinations are ignored unless requested, because they take twice as long as those in plain text.
const ALWAYS_SECURED_SCENARIOS: [&str; 2] = ["hello", "topics"];
const ALWAYS_SECURED_FAMILY: &str = "librdkafka";

/// The brokers that a scenario runs on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    OneBroker,
    ThreeBrokers,
    SecuredBroker(Login),
}

/// The function that runs a scenario and checks the results.
#[derive(Clone, Copy)]
enum Judge {
    OnSharedBroker(fn(&Scene<'_>) -> Result<()>),
    /// Receives the family, the parts that its driver leaves out, and its login.
    WithBrokerOfItsOwn(fn(&Family, &BTreeSet<String>, Option<Login>) -> Result<()>),
}

fn judge(id: &str) -> Result<Judge> {
    Ok(match id {
        "hello" => Judge::OnSharedBroker(producing::hello),
        "produce-callbacks" => Judge::OnSharedBroker(producing::callbacks),
        "produce-idempotent" => Judge::OnSharedBroker(producing::idempotent),
        "produce-through-kills" => Judge::WithBrokerOfItsOwn(|family, out, login| {
            kills::produce_through_kills(family, out, login, Classic)
        }),
        "produce-through-kills-consumer-protocol" => {
            Judge::WithBrokerOfItsOwn(|family, out, login| {
                kills::produce_through_kills(family, out, login, Consumer)
            })
        }
        "produce-after-expiry" => Judge::WithBrokerOfItsOwn(|family, _, login| {
            expired_producers::produce_after_expiry(family, login)
        }),
        "in-flight" => Judge::OnSharedBroker(producing::in_flight),
        "partitioning" => Judge::OnSharedBroker(partitioning::partitioning),
        "payloads" => Judge::OnSharedBroker(payloads::payloads),
        "large-records" => Judge::OnSharedBroker(large_records::large_records),
        "seek" => Judge::OnSharedBroker(seeking::seek),
        "pause" => Judge::OnSharedBroker(seeking::pause),
        "admin" => Judge::OnSharedBroker(admin::admin),
        "consume-automatic" => Judge::OnSharedBroker(consuming::automatic),
        "consume-manual" => Judge::OnSharedBroker(consuming::manual),
        "consume-own-offsets" => Judge::OnSharedBroker(consuming::own_offsets),
        "group-takeover" => Judge::OnSharedBroker(|scene| group_takeover::takeover(scene, Classic)),
        "group-takeover-consumer-protocol" => {
            Judge::OnSharedBroker(|scene| group_takeover::takeover(scene, Consumer))
        }
        "group-cooperative" => {
            Judge::OnSharedBroker(|scene| group_members::cooperative(scene, Classic))
        }
        "group-cooperative-consumer-protocol" => {
            Judge::OnSharedBroker(|scene| group_members::cooperative(scene, Consumer))
        }
        "group-static-member" => {
            Judge::OnSharedBroker(|scene| group_members::static_member(scene, Classic))
        }
        "group-static-member-consumer-protocol" => {
            Judge::OnSharedBroker(|scene| group_members::static_member(scene, Consumer))
        }
        "topics" => Judge::OnSharedBroker(topics::topics),
        "transactions" => Judge::WithBrokerOfItsOwn(transactions::transactions),
        "group-migration-consumer-protocol" => Judge::OnSharedBroker(group_members::migration),
        "queue-through-kills" => Judge::WithBrokerOfItsOwn(queues::queue_through_kills),
        _ => bail!("no test implements scenario {id}"),
    })
}

/// The tests for each scenario and family.
///
/// # Errors
/// The list contains an unknown scenario or family.
pub(crate) fn trials(suite: &Arc<Suite>) -> Result<Vec<Trial>> {
    let mut trials = Vec::new();

    for scenario in scenarios()? {
        let mut named = scenario.not_for.keys().chain(scenario.leaves_out.keys());
        let unknown = named.find(|name| {
            !suite
                .families
                .iter()
                .any(|family| family.name() == name.as_str())
        });

        ensure!(
            unknown.is_none(),
            "{}: unknown family {unknown:?}",
            scenario.id
        );
    }

    for family in &suite.families {
        for scenario in scenarios()? {
            let judge = judge(&scenario.id)?;
            let name = format!("{}::{}", family.name(), scenario.id);
            let on = |stage| {
                let suite = Arc::clone(suite);
                let family = family.clone();
                let scenario = scenario.clone();
                move || run(&suite, &family, &scenario, &judge, stage)
            };

            // Some scenarios start their own brokers.
            let shares_brokers = matches!(judge, Judge::OnSharedBroker(_));
            if shares_brokers {
                let trial =
                    trial_with_brokers(format!("{name}::three-brokers"), on(Stage::ThreeBrokers));
                trials.push(trial.with_ignored_flag(!ON_THREE_BROKERS.contains(&family.name())));
            }

            let is_always_secured = ALWAYS_SECURED_SCENARIOS.contains(&scenario.id.as_str())
                || shares_brokers && family.name() == ALWAYS_SECURED_FAMILY;
            for (login, suffix) in LOGINS {
                let trial = trial_with_brokers(
                    format!("{name}::{suffix}"),
                    on(Stage::SecuredBroker(login)),
                );
                trials.push(trial.with_ignored_flag(!is_always_secured));
            }

            trials.push(trial(name, on(Stage::OneBroker)));
        }
    }

    Ok(trials)
}

fn run(
    suite: &Suite,
    family: &Family,
    scenario: &Scenario,
    judge: &Judge,
    stage: Stage,
) -> Result<Completion> {
    if let Some(reason) = scenario.not_for.get(family.name()) {
        return Ok(Completion::ignored_with(reason));
    }
    if let Err(missing) = family.prepare()? {
        return skip(&missing);
    }

    let is_external = external_bootstrap().is_some();
    let leaves_out = scenario.leaves_out.get(family.name());
    let leaves_out = leaves_out
        .map(|reasons| reasons.keys().cloned().collect())
        .unwrap_or_default();

    match judge {
        Judge::WithBrokerOfItsOwn(_) if is_external => {
            return Ok(Completion::ignored_with("starts its own brokers"));
        }
        Judge::WithBrokerOfItsOwn(play) => match stage {
            Stage::SecuredBroker(login) => play(family, &leaves_out, Some(login))?,
            Stage::OneBroker | Stage::ThreeBrokers => play(family, &leaves_out, None)?,
        },
        Judge::OnSharedBroker(play) => {
            let cluster = match stage {
                Stage::OneBroker => suite.cluster()?,
                Stage::ThreeBrokers => suite.three_brokers()?,
                Stage::SecuredBroker(login) => suite.secured_broker(login)?,
            };
            let observer = Observer::new(cluster.bootstrap())?;
            let topic = suite.name(&format!("{}-{}", scenario.id, family.name()));
            let scene = Scene {
                family,
                cluster,
                observer,
                group: format!("{topic}-group"),
                topic,
                leaves_out,
            };

            let result = play(&scene).with_context(|| scenario.about.clone());
            explained_by(&scene.cluster, result)?;
        }
    }

    Ok(Completion::Completed)
}
