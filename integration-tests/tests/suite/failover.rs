//! Three brokers that are killed in turn while clients produce and consume.

use std::sync::Arc;

use anyhow::Result;
use dohle_integration_tests::access::Login;
use dohle_integration_tests::families::Family;
use dohle_integration_tests::requirement::skip;
use libtest_mimic::{Completion, Trial};

use crate::group_protocol::Protocol;
use crate::kills::produce_through_failovers;
use crate::stage::{LOGINS, Suite, trial_with_brokers};
use crate::transactions::transactions_through_failovers;

/// The two client libraries that most others are built on or resemble.
const FAMILIES: [&str; 2] = ["librdkafka", "java-4.4.0"];

type Test = fn(&Family, Option<Login>) -> Result<()>;

const TESTS: [(&str, Test); 3] = [
    ("failover", |family, login| {
        produce_through_failovers(family, login, Protocol::Classic)
    }),
    ("failover-consumer-protocol", |family, login| {
        produce_through_failovers(family, login, Protocol::Consumer)
    }),
    (
        "transactions::three-brokers",
        transactions_through_failovers,
    ),
];

/// The tests through secured listeners are ignored unless requested.
pub(crate) fn trials(suite: &Arc<Suite>) -> Vec<Trial> {
    let mut trials = Vec::new();
    for family in suite
        .families
        .iter()
        .filter(|family| FAMILIES.contains(&family.name()))
    {
        for (name, test) in TESTS {
            let name = format!("{}::{name}", family.name());

            let with = |login| {
                let family = family.clone();
                move || match family.prepare()? {
                    Ok(()) => test(&family, login).map(|()| Completion::Completed),
                    Err(missing) => skip(&missing),
                }
            };

            trials.extend(LOGINS.map(|(login, suffix)| {
                trial_with_brokers(format!("{name}::{suffix}"), with(Some(login)))
                    .with_ignored_flag(true)
            }));
            trials.push(trial_with_brokers(name, with(None)));
        }
    }

    trials
}
