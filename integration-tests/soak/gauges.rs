//! Measures from outside what the nodes use: memory, open files, threads, disks, objects, and the time of producers.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::harness::cluster::Cluster;
use dohle_integration_tests::memory::Memory;
use dohle_integration_tests::nodes::{Node, Nodes};
use dohle_integration_tests::store::Store;

use crate::cluster::{ELDER, NODES};
use crate::growth::Series;
use crate::mirror;

const INTERVAL: Duration = Duration::from_secs(3);
const MIB: f64 = 1024.0 * 1024.0;

/// All series of a run.
pub(crate) struct Gauges {
    pub(crate) series: Vec<Series>,
    /// How long the acknowledgements since the last sample have taken, in milliseconds.
    pub(crate) latencies_ms: Vec<f64>,
    began: Instant,
    sampled: Instant,
}

impl Gauges {
    pub(crate) fn new() -> Self {
        Self {
            series: Vec::new(),
            latencies_ms: Vec::new(),
            began: Instant::now(),
            sampled: Instant::now(),
        }
    }

    /// The time since the start of the load.
    pub(crate) fn seconds(&self) -> f64 {
        self.began.elapsed().as_secs_f64()
    }

    /// Takes a sample of the processes, the disks and the latency, if one is due.
    ///
    /// # Errors
    /// A node exceeds its memory limit, or one that is never restarted cannot be measured.
    pub(crate) fn sample(&mut self, cluster: &Cluster, mirror: &Nodes) -> Result<()> {
        if self.sampled.elapsed() < INTERVAL {
            return Ok(());
        }

        self.sampled = Instant::now();

        for node in cluster.nodes.iter() {
            self.sample_process(&format!("node {}", node.id), node, node.id == ELDER)?;
        }

        self.sample_process("mirror", &mirror[mirror::NODE], true)?;

        // A lost disk takes its leaks out of the sum, so the disk of the elder is also judged alone.
        let all = NODES.map(|id| cluster.disk(id));
        let elder = [cluster.disk(ELDER)];
        for (subject, disks) in [
            ("node 1", &elder[..]),
            ("all nodes", &all),
            ("mirror", &[mirror[mirror::NODE].data()]),
        ] {
            let sizes: Vec<u64> = disks.iter().flat_map(|disk| file_sizes(disk)).collect();
            self.add(
                "Disk use (MiB)",
                subject,
                Some(16.0),
                sizes.iter().sum::<u64>() as f64 / MIB,
            );

            self.add(
                "Files on the disks",
                subject,
                Some(100.0),
                sizes.len() as f64,
            );
        }

        let mut latencies = std::mem::take(&mut self.latencies_ms);
        latencies.sort_by(f64::total_cmp);

        if let Some(slowest) = latencies.last() {
            self.add("Slowest acknowledgement (ms)", "librdkafka", None, *slowest);

            // The median follows the other programs on the machine, so only the quick ones are judged.
            self.add(
                "Acknowledgement (ms)",
                "median",
                None,
                latencies[latencies.len() / 2],
            );

            self.add(
                "Acknowledgement (ms)",
                "10th percentile",
                Some(20.0),
                latencies[latencies.len() / 10],
            );
        }

        Ok(())
    }

    /// Counts what the cluster stores. It must be healthy.
    pub(crate) fn take_stock(&mut self, cluster: &Cluster, store: &dyn Store) -> Result<()> {
        // The backups that a restore could need after a loss are kept for a month.
        let objects = store
            .objects()?
            .iter()
            .filter(|path| !path.contains("/kept/"))
            .count();

        self.add("Objects", "bucket", Some(60.0), objects as f64);

        for (subject, line) in [
            ("groups", "kafka-groups --list"),
            ("transactional ids", "kafka-transactions list"),
        ] {
            let count = cluster.tool(line)?.lines().skip(1).count();
            self.add("Stored ids", subject, Some(12.0), count as f64);
        }

        Ok(())
    }

    /// The values of a node start from zero at each restart, so only those of a lasting node are judged.
    fn sample_process(&mut self, subject: &str, node: &Node, is_lasting: bool) -> Result<()> {
        let measure = || -> Result<[f64; 3]> {
            let process = node.process()?.id();
            let count = |name| {
                fs::read_dir(format!("/proc/{process}/{name}"))
                    .map(|entries| entries.count() as f64)
            };

            Ok([
                Memory::of(process)?.own as f64 / MIB,
                count("fd")?,
                count("task")?,
            ])
        };

        let [memory, files, threads] = match measure() {
            Err(_) if !is_lasting => return Ok(()),
            values => values.with_context(|| format!("measure {subject}"))?,
        };
        let limit = node.settings.iter().find_map(|line| {
            line.strip_prefix("memory.limit.bytes=")?
                .parse::<f64>()
                .ok()
        });
        ensure!(
            memory <= limit.context("no memory limit")? / MIB,
            "{subject} exceeds its limit with {memory:.0} MiB"
        );

        self.add(
            "Memory without files (MiB)",
            subject,
            is_lasting.then_some(4.0),
            memory,
        );

        self.add("Open files", subject, is_lasting.then_some(30.0), files);
        self.add("Threads", subject, is_lasting.then_some(4.0), threads);
        Ok(())
    }

    fn add(&mut self, measure: &'static str, subject: &str, slack: Option<f64>, value: f64) {
        let sample = (self.seconds(), value);

        match self
            .series
            .iter_mut()
            .find(|it| it.measure == measure && it.subject == subject)
        {
            Some(series) => series.samples.push(sample),
            None => self.series.push(Series {
                measure,
                subject: subject.to_owned(),
                slack,
                samples: vec![sample],
            }),
        }
    }
}

/// The space that each file below a folder takes, in bytes. The node may delete any of them meanwhile.
fn file_sizes(folder: &Path) -> Vec<u64> {
    let sizes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(it) if it.is_dir() => file_sizes(&entry.path()),
        // That file fills the disk on purpose.
        Ok(it) if entry.file_name() != "ballast" => vec![it.blocks() * 512],
        _ => Vec::new(),
    };

    fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .flat_map(sizes)
        .collect()
}
