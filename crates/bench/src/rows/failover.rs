//! Row 30: the pause that a producer sees when the leader of its partition is killed.

use anyhow::{Result, ensure};

use super::Case;
use super::context::Context;
use super::metrics::lower;
use super::spec::{Sample, Spec};
use crate::clients::Client;
use crate::server::cluster::Cluster;
use crate::statistics::ENOUGH_ROUNDS;

const PAUSE: &str = "pause_s";
/// The node that leads. Node 1 is the only controller, so another one must lead.
const LEADER: u16 = 2;
const REPLICAS: [u16; 3] = [LEADER, 3, 1];

/// The row.
pub(super) struct Failover;

impl Case for Failover {
    fn spec(&self) -> Spec {
        let about = "librdkafka sends 200 records a second with acks=all and idempotence to each of 3 partitions \
                     with 3 replicas; the leader of one gets kill -9, and the controller is on another node. (With no \
                     connection to another broker, librdkafka itself takes one or two seconds to look for one.) Kafka waits for its \
                     default broker.session.timeout.ms of 9 s, as Dohle does if a machine fails without closing its \
                     connections";

        Spec {
            floor: false,
            headline: true,
            rounds: ENOUGH_ROUNDS,
            seconds: 12.0,
            // The pause consists of timeouts, and each round restarts a broker anyway.
            warming_seconds: 0.0,
            cluster: true,
            client: Some(Client::Librdkafka),
            ..Spec::new(
                30,
                "failover",
                about,
                vec![lower(PAUSE, "longest time without an acknowledgement", "s")],
            )
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let cluster = context.cluster()?;
        let topic = format!("failover-{}", context.round);
        cluster.create_topic(&topic, &[REPLICAS, [3, 1, LEADER], [1, LEADER, 3]])?;
        cluster.await_in_sync(&topic)?;

        let bootstrap: Vec<String> = (1..=Cluster::SIZE)
            .map(|id| cluster.address(id).to_string())
            .collect();
        let report = context
            .clients
            .librdkafka()?
            .pause(&bootstrap.join(","), &topic, || cluster.kill(LEADER))?;

        let written = cluster.end_offset(&topic, &REPLICAS[1..])?;
        ensure!(
            written >= i64::try_from(report.records)?,
            "{written} of {} acknowledged records are left",
            report.records
        );

        cluster.restart(context.launcher, LEADER)?;
        cluster.await_ready()?;
        cluster.await_in_sync(&topic)?;
        context.running.admin()?.delete_topic(&topic)?;

        Ok(Sample::default().with(PAUSE, report.seconds))
    }
}
