//! Shows on a terminal how much of each moving replica has been copied.

use dohle_client::admin::{LogDirMoves, Reassignments, Replica, ReplicaLocations};
use dohle_client::{Admin, Endpoint};

use super::plan;
use crate::measurement::mebibytes;
use crate::tool::{Failure, Output, shows_progress};

pub(super) async fn show(
    admin: &Admin,
    running: &Reassignments,
    moves: &LogDirMoves,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    if !shows_progress() || admin.cluster().endpoint() == Endpoint::Controller {
        return Ok(());
    }

    output.out.flush()?;
    let mut brokers = plan::brokers_of(moves);
    brokers.extend(running.values().flat_map(|it| &it.replicas));

    match admin.describe_replica_log_dirs(&brokers).await {
        Ok(locations) => lines(running, &locations)
            .iter()
            .try_for_each(|line| writeln!(output.err, "{line}"))?,
        Err(error) => writeln!(output.err, "The progress is not known: {}", error.message())?,
    }

    Ok(())
}

fn lines(running: &Reassignments, locations: &ReplicaLocations) -> Vec<String> {
    let size = |replica: &Replica| locations.current.get(replica).map_or(0, |it| it.size_bytes);
    let line = |(broker, (topic, index)): &Replica, copied: i64, total: i64| {
        let percent = (copied * 100 / total.max(1)).min(100);
        let total = mebibytes(total.unsigned_abs());
        format!("{topic}-{index}: {percent} % of {total:.1} MiB copied to broker {broker}")
    };

    let mut lines = Vec::new();
    for (partition, it) in running {
        let replica = |broker: &i32| (*broker, partition.clone());
        let total = it
            .replicas
            .iter()
            .map(|broker| size(&replica(broker)))
            .max()
            .unwrap_or(0);

        lines.extend(
            it.adding_replicas
                .iter()
                .map(replica)
                .map(|new| line(&new, size(&new), total)),
        );
    }

    for (replica, copy) in &locations.future {
        lines.push(format!(
            "{}, {}",
            line(replica, copy.size_bytes, size(replica)),
            copy.path
        ));
    }

    lines
}

#[cfg(test)]
mod tests {
    use dohle_client::admin::{PartitionReassignment, ReplicaLocation};

    use super::*;

    #[test]
    fn copies_are_compared_with_their_originals() {
        let partition = ("orders".to_owned(), 0);
        let at = |broker, size: i64| {
            (
                (broker, partition.clone()),
                ReplicaLocation {
                    path: "/b".to_owned(),
                    size_bytes: size << 20,
                },
            )
        };

        let locations = ReplicaLocations {
            current: [at(1, 8), at(2, 2)].into(),
            future: [at(1, 4)].into(),
        };
        let moving = PartitionReassignment {
            replicas: vec![2, 1],
            adding_replicas: vec![2],
            ..Default::default()
        };
        assert_eq!(
            lines(&[(partition, moving)].into(), &locations),
            [
                "orders-0: 25 % of 8.0 MiB copied to broker 2",
                "orders-0: 50 % of 8.0 MiB copied to broker 1, /b"
            ]
        );
    }
}
