//! Mirrors of running Apache Kafkas, their readers, and their memory. `make mirrors` runs all of these tests.

mod destination;
mod evidence;
mod load;
mod many_partitions;
mod moving;
mod other_products;
mod readers;
mod secrets;
mod source;
mod stranded;

use std::fmt::Debug;

use anyhow::{Context, Result};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};

use crate::stage::{Suite, trial_with_brokers, with_tools};

/// The names of the tests, with the versions of Kafka and their numbers of brokers.
const KAFKAS: [(&str, &str, i32); 5] = [
    ("kafka_short", "4.4.0", 1),
    ("kafka_2_3", "2.3.1", 2),
    ("kafka_2_8", "2.8.2", 2),
    ("kafka_3_9", "3.9.1", 2),
    ("kafka_4_4", "4.4.0", 2),
];

pub(crate) fn trials(suite: &Suite) -> Vec<Trial> {
    let mut trials = Vec::new();
    for (name, version, broker_count) in KAFKAS {
        let java = suite
            .families
            .iter()
            .find(|family| family.name() == "java-4.4.0")
            .cloned();
        let test = move || {
            with_tools(|tools| {
                moving::run(
                    tools,
                    &java.context("no Java client")?,
                    version,
                    broker_count,
                )
            })
        };

        // Beside the other tests, a Kafka can take over a minute to restart. CI runs the short one alone.
        trials.push(trial_with_brokers(format!("mirrors::{name}"), test).with_ignored_flag(true));
    }

    trials.extend(suite.families.iter().cloned().map(|family| {
        trial_with_brokers(format!("mirrors::readers::{}", family.name()), move || {
            readers::run(&family)
        })
    }));

    let trial = |name: &str, body: fn() -> Result<()>| {
        trial_with_brokers(format!("mirrors::{name}"), move || {
            body().map(|()| Completion::Completed)
        })
    };
    trials.extend([
        trial("secrets", secrets::run),
        trial(
            "reversal_names_records_beyond_the_high_watermark",
            stranded::run,
        ),
        trial(
            "settings_of_other_products_are_translated_or_named",
            other_products::settings_are_translated_or_named,
        ),
        trial(
            "apis_that_other_products_lack_are_named",
            other_products::missing_apis_are_named,
        ),
    ]);

    let test = || many_partitions::run().map(|()| Completion::Completed);
    trials.push(trial_with_brokers("mirrors::many_partitions", test).with_ignored_flag(true));
    trials
}

/// Waits until `look` finds what is expected. A failure shows its last result.
fn eventually<T: PartialEq<E> + Debug, E: Debug>(
    what: &str,
    expected: E,
    look: impl Fn() -> Result<T>,
) -> Result<()> {
    let waited = wait_for(what, PATIENCE, || {
        look().is_ok_and(|found| found == expected).then_some(())
    });
    waited.with_context(|| {
        format!(
            "expected {expected:?}, found {:?}",
            look().map_err(|error| format!("{error:#}"))
        )
    })
}
