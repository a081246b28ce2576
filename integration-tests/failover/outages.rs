//! Derives the times without service from the reports of the clients.

use std::collections::{BTreeMap, BTreeSet};

use dohle_integration_tests::harness::journal::{Passage, Role};
use dohle_integration_tests::harness::record::Moment;
use serde::{Deserialize, Serialize};

use crate::clients::READERS;

/// A signal to a broker, or the start of its process.
#[derive(Debug, Clone)]
pub(crate) struct Incident {
    pub(crate) at: Moment,
    /// The partitions that it affects.
    pub(crate) partitions: BTreeSet<i32>,
}

/// How one client experienced an incident in one partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sample {
    /// The client library, or `transactional` for the Java producer that uses transactions.
    pub(crate) library: String,
    pub(crate) role: Role,
    pub(crate) partition: i32,
    /// From the incident to the first acknowledgement or delivery of a record sent after it, in milliseconds.
    pub(crate) without_service_ms: f64,
    /// The longest time from sending a record to its acknowledgement or first delivery, in milliseconds, until the
    /// next incident. Includes pauses that begin later, such as those when partitions are handed over.
    pub(crate) slowest_record_ms: f64,
}

/// The samples of all incidents, which are in order of time. Clients that have received no record sent after an
/// incident are missing.
pub(crate) fn samples(passages: &[Passage], incidents: &[Incident]) -> Vec<Sample> {
    let mut samples = Vec::new();
    for (index, incident) in incidents.iter().enumerate() {
        let end = incidents
            .get(index + 1)
            .map_or(Moment(i64::MAX), |next| next.at);
        let mut firsts: BTreeMap<(&str, Role, i32), Moment> = BTreeMap::new();
        let mut slowest: BTreeMap<(&str, Role, i32), f64> = BTreeMap::new();

        // After a rebalance, consumers may receive records again.
        let mut delivered = BTreeSet::new();
        for passage in passages {
            let library = passage.client.trim_start_matches(READERS);
            let client = (library, passage.role, passage.partition);
            let is_new = delivered.insert((client, passage.offset));
            if !is_new
                || passage.at < incident.at
                || passage.sent >= end
                || !incident.partitions.contains(&passage.partition)
            {
                continue;
            }

            if passage.sent > incident.at {
                let first = firsts.entry(client).or_insert(passage.at);
                *first = passage.at.min(*first);
            }

            let took = slowest.entry(client).or_default();
            *took = took.max(milliseconds(passage.sent, passage.at));
        }

        samples.extend(firsts.into_iter().map(|(client, first)| Sample {
            library: client.0.to_owned(),
            role: client.1,
            partition: client.2,
            without_service_ms: milliseconds(incident.at, first),
            slowest_record_ms: slowest.get(&client).copied().unwrap_or_default(),
        }));
    }

    samples
}

fn milliseconds(from: Moment, to: Moment) -> f64 {
    to.since(from).as_secs_f64() * 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passage(role: Role, offset: i64, sent: i64, at: i64) -> Passage {
        Passage {
            client: "java".to_owned(),
            role,
            topic: "measured",
            partition: 0,
            offset,
            sent: Moment(sent * 1000),
            at: Moment(at * 1000),
        }
    }

    fn incident(at: i64) -> Incident {
        Incident {
            at: Moment(at * 1000),
            partitions: [0].into(),
        }
    }

    #[test]
    fn service_is_back_with_the_first_record_sent_after_the_incident() {
        // The first record was sent before the incident and waited longest.
        let passages = [(0, 90, 400), (1, 110, 410), (2, 160, 405)]
            .map(|(offset, sent, at)| passage(Role::Producer, offset, sent, at));
        let samples = samples(&passages, &[incident(100)]);
        assert_eq!(samples.len(), 1);
        assert_eq!(
            (samples[0].without_service_ms, samples[0].slowest_record_ms),
            (305.0, 310.0)
        );
    }

    #[test]
    fn a_record_that_is_delivered_again_does_not_count() {
        let passages = [(0, 110, 120), (0, 110, 900), (1, 130, 150)]
            .map(|(offset, sent, at)| passage(Role::Consumer, offset, sent, at));
        assert_eq!(
            samples(&passages, &[incident(100)])[0].slowest_record_ms,
            20.0
        );
    }

    #[test]
    fn a_later_pause_belongs_to_the_later_incident() {
        let passages = [(0, 110, 120), (1, 210, 300)]
            .map(|(offset, sent, at)| passage(Role::Producer, offset, sent, at));
        let slowest: Vec<f64> = samples(&passages, &[incident(100), incident(200)])
            .iter()
            .map(|sample| sample.slowest_record_ms)
            .collect();
        assert_eq!(slowest, [10.0, 90.0]);
    }
}
