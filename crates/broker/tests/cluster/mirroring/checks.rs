//! Compares both clusters with the models: while a mirror runs, after each stop, and at the end of a seed.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ErrorCode;
use futures_util::future::join_all;

use super::clients::{ABORTED, bookmark};
use super::model::generation_of;
use super::run::{APPLICATION, INPUT, LEDGER, OUTPUT, PARTITIONS, Run};
use crate::site::records::{Content, Log};
use crate::site::{Partition, Site, until, wait_for};

impl Run<'_> {
    /// Reads from a running mirror, and tries to write to it. Never ends.
    pub(super) async fn watch_mirror(&self, generation: usize) {
        let mirror = self.sites_of(generation).1;
        loop {
            self.pause(1200).await;
            let partition = self.pick(&[INPUT, INPUT, OUTPUT, LEDGER]);
            let from = self.model(partition).generations[generation].mirrored_end;
            let Ok(start) = mirror.log_start(partition).await else { continue };
            if let Ok(log) = mirror.read_from(partition, from.max(start)).await {
                self.model(partition).note(mirror.index, &log, true);
            }
            let refusal = mirror.send(partition, None, &["intruder"]).await.expect_err("2: a mirror takes a record");
            self.count("refused batches", u64::from(refusal == ErrorCode::PolicyViolation));
            let offset = if partition == INPUT { mirror.offset(APPLICATION, INPUT).await } else { -1 };
            let end = self.note_disks(mirror, partition, from);
            assert!(offset <= end, "5: the offset {offset} is copied, and the records end at {end}");
        }
    }

    /// Returns the highest log end offset.
    fn note_disks(&self, site: &Site<'_>, partition: Partition, from: i64) -> i64 {
        let logs = site.nodes().map(|node| site.stored(node, partition, from));
        logs.inspect(|log| self.model(partition).note(site.index, log, false)).map(|log| log.end).max().unwrap()
    }

    /// Waits for a leader that serves all that is known of a generation, and checks its log.
    async fn check_log(&self, site: &Site<'_>, partition: Partition, generation: usize) -> Log {
        let end = self.model(partition).known_end(generation);
        let log = wait_for(async || site.read(partition).await, |log| log.end >= end).await;
        let compacted = self.model(partition).check(site.index, &log, generation);
        self.count("compacted records", compacted as u64);
        log
    }

    /// Returns the offset at which the application continues.
    pub(super) async fn check_stopped_mirror(&self, generation: usize) -> i64 {
        let (source, mirror) = self.sites_of(generation);
        let logs = join_all(PARTITIONS.map(async |partition| {
            let own = |log: &Log, content| {
                log.entries.values().any(|entry| generation_of(entry) > generation && entry.content == content)
            };
            let stop = mirror.stop_offset(partition).await;
            let log =
                wait_for(async || mirror.read(partition).await, |log| stop == 0 || own(log, Content::Reset)).await;
            self.count("transactions aborted by a stop", own(&log, Content::Abort).into());
            self.model(partition).note(mirror.index, &log, true);
            assert_eq!(
                self.model(partition).stop_offset(generation),
                stop,
                "the description of {partition:?} is wrong"
            );
            self.note_disks(source, partition, 0);
            self.check_log(source, partition, generation).await;
            self.model(partition).check(mirror.index, &log, generation + 1);
            log
        }));
        let logs = logs.await;
        let offset = self.check_consumers(mirror, generation + 1, &logs).await;
        let end = self.model(INPUT).stop_offset(generation);
        assert!(offset <= end, "5: the offset {offset} is copied, and the records end at {end}");
        self.count("stops with a copied offset", u64::from(offset > 0));
        offset
    }

    /// Checks that the application skips no input whose output is missing, and returns its offset.
    async fn check_consumers(&self, site: &Site<'_>, generation: usize, logs: &[Log]) -> i64 {
        let [input, output, ledger] = logs else { panic!("there are three partitions") };
        // A replaced coordinator still answers with old offsets, but cannot confirm a commit.
        until(async || site.commit(APPLICATION, OUTPUT, 0).await).await;
        let offset = site.offset(APPLICATION, INPUT).await.max(0);
        assert!(input.start <= offset, "the input starts at {}, and the application at {offset}", input.start);
        check_transactions(site, LEDGER, ledger).await;
        let outputs = check_transactions(site, OUTPUT, output).await;
        let processed: BTreeSet<_> = outputs.iter().map(|value| value.split_once(" from ").unwrap().1).collect();
        for (_, at, content) in self.model(INPUT).history(generation).filter(|it| it.1 < offset) {
            let is_lost = matches!(content, Content::Data(value, _) if !processed.contains(value.as_str()));
            assert!(!is_lost, "5: the application is at {offset}, and {content:?} at {at} has no output");
        }
        offset
    }

    /// Checks all replicas, now that the faults and the clients have ended.
    pub(super) async fn check_end(&self, last: usize, is_mirrored: bool) {
        let (source, mirror) = self.sites_of(last);
        let originals = join_all(PARTITIONS.map(|partition| self.check_replicas(source, partition, last))).await;
        let offset = self.check_consumers(source, last, &originals).await;
        if is_mirrored {
            wait_for(async || mirror.offset(APPLICATION, INPUT).await, |copy| *copy == offset).await;
            wait_for(async || until(async || mirror.log_start(INPUT).await).await, |it| *it >= originals[0].start)
                .await;
            let copies = join_all(PARTITIONS.map(|partition| self.check_replicas(mirror, partition, last))).await;
            self.count("adopted log starts", u64::from(copies[0].start > 0));
            self.check_consumers(mirror, last, &copies).await;
            mirror.wait_for_topics(|topic| topic.partitions.iter().all(|it| it.failure_cause == 0)).await;
        }
        for generation in 0..last {
            for partition in PARTITIONS {
                let is_planned = self.progress[generation].has_planned_stop.get();
                let has_lost = self.model(partition).check_stop(generation, is_planned);
                self.count("logs with records beyond a forced stop", has_lost.into());
            }
            let offset = self.sites_of(generation).1.offset(&bookmark(generation), INPUT).await;
            assert_eq!(offset, 0, "5: an offset was copied after the stop");
        }
    }

    async fn check_replicas(&self, site: &Site<'_>, partition: Partition, generation: usize) -> Log {
        let (log, replicas) = until(async || {
            let nodes = site.wait_until_in_sync(partition).await;
            let log = self.check_log(site, partition, generation).await;
            // A replaced leader may have been the only one to get a DeleteRecords request. The model checks its start.
            let stored = |node| site.stored(node, partition, log.start.max(site.first_segment(node, partition)));
            let replicas: Vec<_> = nodes.into_iter().map(stored).collect();
            if replicas.iter().all(|it| it.end == log.end) { Ok((log, replicas)) } else { Err((log.end, replicas)) }
        })
        .await;
        for replica in &replicas {
            self.model(partition).check(site.index, replica, generation);
        }
        log
    }
}

/// Checks that all transactions end, and that a consumer with `read_committed` gets what their markers say. Returns
/// these values.
async fn check_transactions(site: &Site<'_>, partition: Partition, log: &Log) -> Vec<String> {
    let visible = site.read_committed(partition, log.end).await;
    assert!(!visible.iter().any(|value| value.ends_with(ABORTED)), "{partition:?} shows {visible:?}");
    let (mut outcomes, mut keys) = (BTreeMap::new(), BTreeSet::new());
    for (offset, entry) in log.entries.iter().rev() {
        let Content::Data(key, value) = &entry.content else {
            outcomes.insert(entry.producer.0, entry.content == Content::Commit);
            continue;
        };
        // Compaction may have removed all but the last record of a key meanwhile.
        if (!entry.is_transactional || outcomes.get(&entry.producer.0) == Some(&true)) && keys.insert(key) {
            assert!(value.as_ref().is_none_or(|it| visible.contains(it)), "{partition:?} hides {entry:?} at {offset}");
        }
    }
    visible
}
