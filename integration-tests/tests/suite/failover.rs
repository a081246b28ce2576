//! Three brokers that are killed in turn while clients produce and consume.

use std::sync::Arc;

use anyhow::Result;
use dohle_integration_tests::families::Family;
use dohle_integration_tests::requirement::skip;
use libtest_mimic::{Completion, Trial};

use crate::group_protocol::Protocol;
use crate::kills::produce_through_failovers;
use crate::stage::{Suite, trial_with_brokers};
use crate::transactions::transactions_through_failovers;

/// The two client libraries that most others are built on or resemble.
const FAMILIES: [&str; 2] = ["librdkafka", "java-4.3.1"];

type Test = fn(&Family) -> Result<()>;

pub(crate) fn trials(suite: &Arc<Suite>) -> Vec<Trial> {
    let families = suite.families.iter().filter(|family| FAMILIES.contains(&family.name())).cloned();
    let tests: [(&str, Test); 3] = [
        ("failover", |family| produce_through_failovers(family, Protocol::Classic)),
        ("failover-consumer-protocol", |family| produce_through_failovers(family, Protocol::Consumer)),
        ("transactions::three-brokers", transactions_through_failovers),
    ];
    let run = |family: &Family, test: Test| match family.prepare()? {
        Ok(()) => test(family).map(|()| Completion::Completed),
        Err(missing) => skip(&missing),
    };
    let trials = families.flat_map(|family| tests.map(|(name, test)| (family.clone(), name, test)));
    let trials = trials.map(|(family, name, test)| {
        trial_with_brokers(format!("{}::{name}", family.name()), move || run(&family, test))
    });
    trials.collect()
}
