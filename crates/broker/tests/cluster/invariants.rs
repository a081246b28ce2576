//! The logs of all replicas are equal once the cluster has healed and nothing is produced.

use std::collections::BTreeMap;
use std::path::Path;

use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::Disk;
use dohle_seams::simulated::SimulatedDisk;

use crate::site::is_in_main;
use crate::world::Cluster;

const DATA: &str = "/data";

/// The batches of one replica by their base offsets.
type Batches = BTreeMap<i64, Vec<u8>>;

fn batches(disk: &SimulatedDisk, partition: &str) -> Batches {
    let folder = Path::new(DATA).join(partition);
    let mut found = Batches::new();

    // Ordered by name, which is the first offset.
    for entry in disk
        .list(&folder)
        .unwrap()
        .into_iter()
        .filter(|entry| entry.name.ends_with(".log"))
    {
        let bytes = disk.read_to_end(&folder.join(entry.name)).unwrap();
        let mut rest = &bytes[..];
        while let Ok(header) = BatchHeader::decode(rest) {
            let (batch, after) = rest.split_at(header.size_bytes());
            found.insert(header.base_offset, batch.to_vec());
            rest = after;
        }

        assert!(
            rest.is_empty(),
            "{partition}: {} bytes after the last batch",
            rest.len()
        );
    }

    found
}

/// Compares a partition on all disks, batch by batch, from the highest start to the lowest end.
pub(crate) fn check_replicas_are_equal(cluster: &Cluster, partition: &str) {
    let folder = Path::new(DATA).join(partition);
    let hosting = cluster
        .disks()
        .filter(|(node, disk)| is_in_main(*node) && disk.facts(&folder).unwrap().is_some());
    let mut replicas: Vec<(u8, Batches)> = hosting
        .map(|(node, disk)| (node, batches(disk, partition)))
        .collect();
    assert!(
        replicas.len() >= 2,
        "{partition} is on the disks of {} nodes only",
        replicas.len()
    );

    // The bucket may have all records of a replica. The model checks that.
    let is_tiered = |node: u8| {
        cluster
            .disk(node)
            .facts(&folder.join("remote-log-start"))
            .unwrap()
            .is_some()
    };

    replicas.retain(|(node, batches)| !batches.is_empty() || !is_tiered(*node));

    let Some((first, expected)) = replicas.first() else {
        return;
    };

    let start = replicas
        .iter()
        .filter_map(|(_, batches)| batches.keys().next().copied())
        .max()
        .unwrap_or(0);

    for (node, batches) in &replicas[1..] {
        assert_eq!(
            batches.keys().next_back(),
            expected.keys().next_back(),
            "{partition}: the logs of nodes {first} and {node} end differently"
        );

        for ((offset, batch), (expected_offset, expected)) in
            batches.range(start..).zip(expected.range(start..))
        {
            assert_eq!(
                offset, expected_offset,
                "{partition}: nodes {first} and {node} have different batches"
            );
            assert!(
                batch == expected,
                "{partition}: nodes {first} and {node} differ at offset {offset}"
            );
        }
    }
}
