//! Shared by all tests: the brokers for those that do not need their own, unique names, and helpers to run and fail
//! tests.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow};
use dohle_integration_tests::access::Login;
use dohle_integration_tests::broker::BrokerOptions;
use dohle_integration_tests::cluster::{Cluster, external_bootstrap};
use dohle_integration_tests::families::Family;
use dohle_integration_tests::kafka_tools::KafkaTools;
use dohle_integration_tests::requirement::skip;
use libtest_mimic::{Completion, Failed, Trial};

/// One run of the suite.
pub(crate) struct Suite {
    /// The client families.
    pub(crate) families: Vec<Family>,
    /// Part of every topic and group name, because an external broker still has those of earlier runs.
    run: String,
    one: Mutex<Option<Arc<Cluster>>>,
    three: Mutex<Option<Arc<Cluster>>>,
    with_scram: Mutex<Option<Arc<Cluster>>>,
    with_certificates: Mutex<Option<Arc<Cluster>>>,
}

impl Suite {
    pub(crate) fn new(families: Vec<Family>) -> Self {
        let since_1970 = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let [one, three, with_scram, with_certificates] = Default::default();

        Self {
            families,
            run: since_1970.as_millis().to_string(),
            one,
            three,
            with_scram,
            with_certificates,
        }
    }

    /// The broker for tests that neither stop it nor depend on its total content.
    ///
    /// # Errors
    /// The broker does not start.
    pub(crate) fn cluster(&self) -> Result<Arc<Cluster>> {
        shared(&self.one, || {
            Cluster::start(BrokerOptions::with_quick_groups())
        })
    }

    /// Three brokers for the same tests.
    ///
    /// # Errors
    /// A broker does not start.
    pub(crate) fn three_brokers(&self) -> Result<Arc<Cluster>> {
        shared(&self.three, Cluster::start_three)
    }

    /// A broker for the same tests, which drivers reach with this kind of login.
    ///
    /// # Errors
    /// The broker does not start.
    pub(crate) fn secured_broker(&self, login: Login) -> Result<Arc<Cluster>> {
        let place = match login {
            Login::Scram => &self.with_scram,
            Login::Certificate => &self.with_certificates,
        };

        shared(place, || {
            Cluster::start(BrokerOptions {
                login: Some(login),
                ..BrokerOptions::with_quick_groups()
            })
        })
    }

    /// A name for a topic or group that is unique to this run.
    pub(crate) fn name(&self, about: &str) -> String {
        format!("{about}-{}", self.run)
    }

    /// Stops the shared brokers.
    pub(crate) fn end(&self) {
        for cluster in [
            &self.one,
            &self.three,
            &self.with_scram,
            &self.with_certificates,
        ] {
            *cluster.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
    }
}

/// The kinds of logins, with the ends of the names of their tests.
pub(crate) const LOGINS: [(Login, &str); 2] = [
    (Login::Scram, "secured-by-scram"),
    (Login::Certificate, "secured-by-certificate"),
];

/// Returns the shared brokers, which the first caller starts.
fn shared(
    place: &Mutex<Option<Arc<Cluster>>>,
    start: impl FnOnce() -> Result<Cluster>,
) -> Result<Arc<Cluster>> {
    let mut shared = place.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(cluster) = shared.as_ref() {
        return Ok(Arc::clone(cluster));
    }

    let cluster = Arc::new(start()?);
    *shared = Some(Arc::clone(&cluster));
    Ok(cluster)
}

/// Creates a test.
pub(crate) fn trial(
    name: impl Into<String>,
    body: impl FnOnce() -> Result<Completion> + Send + 'static,
) -> Trial {
    Trial::ignorable_test(name, || {
        body().map_err(|error| {
            let causes: Vec<String> = error.chain().map(ToString::to_string).collect();
            Failed::from(causes.join("\n"))
        })
    })
}

/// Creates a test that starts and stops its own brokers. It is ignored if an external broker is tested.
pub(crate) fn trial_with_brokers(
    name: impl Into<String>,
    body: impl FnOnce() -> Result<Completion> + Send + 'static,
) -> Trial {
    trial(name, || match external_bootstrap() {
        Some(_) => Ok(Completion::ignored_with("starts its own brokers")),
        None => body(),
    })
}

/// Runs a test that needs Kafka's tools.
pub(crate) fn with_tools(body: impl FnOnce(&KafkaTools) -> Result<()>) -> Result<Completion> {
    match KafkaTools::prepare()? {
        Ok(tools) => body(&tools).map(|()| Completion::Completed),
        Err(missing) => skip(&missing),
    }
}

/// Adds the end of the broker's log to a failure.
pub(crate) fn explained_by(cluster: &Cluster, result: Result<()>) -> Result<()> {
    if cluster.is_external() {
        return result;
    }

    result.with_context(|| format!("the broker's log ends with:\n{}", cluster.last_words()))
}

/// Fails unless both are equal. Shows the first difference instead of thousands of records.
pub(crate) fn same<T: PartialEq + std::fmt::Debug>(
    what: &str,
    expected: &[T],
    found: &[T],
) -> Result<()> {
    let at = expected
        .iter()
        .zip(found)
        .position(|(expected, found)| expected != found);
    let at =
        at.or_else(|| (expected.len() != found.len()).then(|| expected.len().min(found.len())));
    let Some(at) = at else { return Ok(()) };

    Err(anyhow!(
        "{what}: expected {}, found {}; first difference at {at}:\n  expected {:?}\n  found    {:?}",
        expected.len(),
        found.len(),
        &expected[at..expected.len().min(at + 3)],
        &found[at..found.len().min(at + 3)],
    ))
}
