//! The rows of the benchmark: what is measured, how, and with which goals.

mod busy_cluster;
mod connections;
mod consumer_groups;
pub(crate) mod context;
mod failover;
mod fetch;
mod flush;
mod groups;
mod idle_partitions;
mod java_client;
mod latency;
mod lifecycle;
pub(crate) mod metrics;
mod mirror;
mod partitions;
mod produce;
mod real_client;
mod recovery;
mod replication;
mod share_groups;
pub(crate) mod spec;
mod test_run;
mod tiered;
mod tls;
mod transactions;
pub(crate) mod warming;
mod workload;

use anyhow::Result;

use self::context::Context;
use self::spec::{Sample, Spec};

/// A measurement. Some rows have several cases.
pub(crate) trait Case {
    /// Returns the definition of the case.
    fn spec(&self) -> Spec;

    /// Prepares what all rounds on this server share. The returned figures count as measured once.
    ///
    /// # Errors
    /// If the broker fails, or a signal has been received.
    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        let _ = context;
        Ok(Sample::default())
    }

    /// Measures one server in one round.
    ///
    /// # Errors
    /// If the broker fails, or a signal has been received.
    fn measure(&self, context: &Context<'_>) -> Result<Sample>;

    /// Removes what [`prepare`](Self::prepare) created.
    ///
    /// # Errors
    /// If the broker fails.
    fn clean(&self, context: &Context<'_>) -> Result<()> {
        let _ = context;
        Ok(())
    }
}

/// Returns all cases, ordered by row.
pub(crate) fn all() -> Vec<Box<dyn Case>> {
    let mut cases: Vec<Box<dyn Case>> = Vec::new();
    cases.extend(produce::cases());
    cases.push(Box::new(replication::Replication));
    cases.extend(flush::cases());
    cases.extend(latency::cases());
    cases.extend(fetch::cases());
    cases.push(Box::new(partitions::Partitions));
    cases.push(Box::new(connections::Connections));
    cases.push(Box::new(groups::Groups));
    cases.push(Box::new(lifecycle::StartStop));
    cases.push(Box::new(recovery::Recovery::default()));

    cases.extend(real_client::cases());
    cases.extend(transactions::cases());
    cases.extend(tls::cases());
    cases.push(Box::new(consumer_groups::Rebalance {
        holds_heartbeats: false,
    }));

    cases.push(Box::new(consumer_groups::Rebalance {
        holds_heartbeats: true,
    }));
    cases.extend(java_client::cases());
    cases.push(Box::new(failover::Failover));
    cases.push(Box::new(share_groups::Queue));
    cases.extend(idle_partitions::cases());
    cases.extend(tiered::cases());
    cases.push(Box::new(mirror::Mirroring::default()));
    cases.push(Box::new(test_run::TestRun));

    cases.extend(busy_cluster::cases());
    cases.sort_by_key(|case| case.spec().row);
    cases
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_row_is_measured() {
        let rows: BTreeSet<u32> = all().iter().map(|case| case.spec().row).collect();
        // Rows keep their numbers when others are retired, because pages link to them.
        let retired = [22, 25, 26, 28, 29, 42, 43, 44];
        let expected = (1..=45).filter(|row| !retired.contains(row));
        assert_eq!(rows, expected.collect());
    }

    #[test]
    fn names_are_unique_and_goals_refer_to_existing_metrics() {
        let mut names = BTreeSet::new();
        for case in all() {
            let spec = case.spec();
            assert!(
                names.insert(spec.name.clone()),
                "duplicate name {}",
                spec.name
            );

            let metrics: BTreeSet<&str> = spec.metrics.iter().map(|metric| &*metric.name).collect();
            assert_eq!(
                metrics.len(),
                spec.metrics.len(),
                "{}: duplicate metric",
                spec.name
            );

            let wanted = spec
                .goals
                .iter()
                .map(|goal| &*goal.metric)
                .chain(spec.guard.iter().map(|guard| &*guard.metric));

            for metric in wanted {
                assert!(metrics.contains(metric), "{}: {metric}", spec.name);
            }

            assert!(
                spec.guard.is_none() || spec.floor,
                "{}: a guard needs the floor",
                spec.name
            );

            let guarded = spec
                .guard
                .as_ref()
                .and_then(|guard| spec.metric(&guard.metric));
            assert!(
                guarded.is_none_or(|metric| metric.better == spec::Better::Lower),
                "a guard limits a cost"
            );
            assert!(spec.rounds > 0 && spec.seconds > 0.0);
        }
    }

    #[test]
    fn cases_with_the_same_batches_exist_and_have_a_floor() {
        let specs: Vec<Spec> = all().iter().map(|case| case.spec()).collect();
        for name in specs.iter().filter_map(|spec| spec.same_batches.as_ref()) {
            assert!(
                specs.iter().any(|spec| spec.name == *name && spec.floor),
                "{name}"
            );
        }
    }

    #[test]
    fn short_form_guards_its_seven_rows() {
        let guarded: BTreeSet<u32> = all()
            .iter()
            .map(|case| case.spec())
            .filter(|spec| spec.guard.is_some())
            .map(|spec| spec.row)
            .collect();

        assert_eq!(guarded, BTreeSet::from([1, 2, 4, 10, 12, 18, 32]));
    }
}
