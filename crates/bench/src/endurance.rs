//! A long run against one broker: very many offset commits, and a compacted topic with very many keys.
//!
//! The folder keeps the broker's data and a note of the work done, so that an interrupted run continues.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dohle_protocol::ApiKey;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use dohle_protocol::messages::fetch_response::FetchResponse;
use dohle_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use dohle_protocol::messages::offset_commit_response::OffsetCommitResponse;
use dohle_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use dohle_protocol::messages::offset_fetch_response::OffsetFetchResponse;
use dohle_protocol::record_batch::{BatchHeader, records};
use serde::{Deserialize, Serialize};

use crate::admin::Admin;
use crate::command_line::EnduranceOptions;
use crate::frames::batches::Shape;
use crate::frames::{requests, versions};
use crate::interrupt::{self, wait_for};
use crate::progress::Progress;
use crate::server::dohle::Dohle;
use crate::server::{Launcher, Running};

const TOPIC: &str = "endurance";
const GROUP: &str = "endurance";
/// The topic of the consumer that commits, and its partitions.
const CONSUMED: &str = "endurance-consumed";
const PARTITIONS: i32 = 500;
/// How often each key is written.
const VERSIONS: u64 = 3;
const SHAPE: Shape = Shape::plain(1000, 100);
const SEGMENT_BYTES: u64 = 64 << 20;
/// `offsets.topic.segment.bytes`
const OFFSETS_SEGMENT_BYTES: u64 = 100 << 20;
/// About the time for a request of each kind.
const COMMIT_SECONDS: f64 = 0.0005;
const BATCH_SECONDS: f64 = 0.001;
/// Progress is noted after this much work.
const NOTED_EVERY: Duration = Duration::from_secs(5);
const LIMIT: Duration = Duration::from_secs(600);
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// Logs are checked every 15 s. In this time, this load writes more than a gigabyte, and any other load far less.
const OFFSETS_BYTES_MAX: u64 = 3 << 30;
const LOADED_WITHIN: Duration = Duration::from_secs(1);

/// The work done so far.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Done {
    /// Requests that each committed one offset for every partition.
    commits: u64,
    /// Batches of the compacted topic.
    batches: u64,
    /// The largest size of the offsets topic that was seen, in bytes.
    offsets_bytes_max: u64,
    /// The largest resident memory of the broker that was seen, in bytes.
    resident_bytes_max: f64,
}

/// Runs until all work is done, and checks the result.
///
/// # Errors
/// If the broker fails, a committed offset or a key is wrong, or a signal has been received.
pub(crate) fn run(options: &EnduranceOptions) -> Result<ExitCode> {
    interrupt::catch()?;
    std::fs::create_dir_all(&options.data)
        .with_context(|| format!("create {}", options.data.display()))?;

    let note = options.data.join("endurance.json");
    let done = match std::fs::read(&note) {
        Ok(text) => {
            serde_json::from_slice(&text).with_context(|| format!("read {}", note.display()))?
        }
        Err(_) => Done::default(),
    };

    let dohle = Dohle::new(std::path::absolute(&options.dohle)?)?;
    let address = SocketAddr::from(([127, 0, 0, 1], options.port));
    let mut running = dohle.start(&options.data, address)?;
    running.await_ready()?;

    let commits = options.commits / PARTITIONS.unsigned_abs() as u64;
    let batches = options.keys / SHAPE.records as u64 * VERSIONS;
    let left = commits.saturating_sub(done.commits) as f64 * COMMIT_SECONDS
        + batches.saturating_sub(done.batches) as f64 * BATCH_SECONDS;
    let progress = Progress::new(left);
    let mut run = Run {
        running,
        data: dohle.data(&options.data),
        note,
        done,
        progress,
        noted: Instant::now(),
    };

    run.commit_until(commits)?;
    run.write_until(batches)?;

    let topic = run.data.join(format!("{TOPIC}-0"));
    let before = bytes_in(&topic)?;
    let waited = Instant::now();
    let unique = batches / VERSIONS * SHAPE.build_keyed(0).bytes.len() as u64;
    run.await_compaction(unique * 11 / 10 + 2 * SEGMENT_BYTES, || bytes_in(&topic))?;

    let after = bytes_in(&topic)?;
    let waited = waited.elapsed();
    let data = run.data.clone();
    run.await_compaction(2 * OFFSETS_SEGMENT_BYTES, || offsets_bytes(&data))?;
    run.save()?;

    let Run {
        running,
        done,
        progress,
        data,
        ..
    } = run;

    running.stop()?;
    let mut running = dohle.start(&options.data, address)?;
    let mut admin = running.await_ready()?;
    let loading = Instant::now();
    let found = wait_for("the committed offsets", LIMIT, LOOK_EVERY, || {
        committed(&mut admin)
    })?;

    let loaded = loading.elapsed();
    ensure!(
        found
            .iter()
            .all(|offset| *offset == i64::try_from(commits).unwrap_or(0)),
        "committed offsets are lost: {found:?} instead of {commits}"
    );

    progress.show("reading the compacted topic");
    check_keys(&mut admin, batches)?;
    running.stop()?;
    progress.finish();

    let megabytes = |bytes: u64| bytes / 1_000_000;
    progress.note(&format!(
        "{} commits: the offsets topic never took more than {} MB, now {} MB; after a restart, its offsets were \
         available within {} ms\n\
         {} keys, each written {VERSIONS} times: {} MB before and {} MB after compaction, which took {:.0} s at the end; \
         the broker never used more than {:.0} MB of memory",
        options.commits,
        megabytes(done.offsets_bytes_max),
        megabytes(offsets_bytes(&data)?),
        loaded.as_millis(),
        options.keys,
        megabytes(before),
        megabytes(after),
        waited.as_secs_f64(),
        done.resident_bytes_max / 1e6,
    ));

    let is_good = done.offsets_bytes_max <= OFFSETS_BYTES_MAX && loaded <= LOADED_WITHIN;
    if !is_good {
        progress.note("this is more than expected");
    }

    Ok(if is_good {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

struct Run {
    running: Running,
    /// The log directory.
    data: PathBuf,
    note: PathBuf,
    done: Done,
    progress: Progress,
    noted: Instant,
}

impl Run {
    /// Commits the offsets of all partitions, one higher in each request.
    fn commit_until(&mut self, requests: u64) -> Result<()> {
        let mut admin = self.running.admin()?;
        if admin.end_offsets(CONSUMED, PARTITIONS).is_err() {
            admin.create_topic(CONSUMED, PARTITIONS, &[])?;
        }

        admin.await_coordinators(&[GROUP.to_owned()])?;

        while self.done.commits < requests {
            interrupt::check()?;

            let offset = i64::try_from(self.done.commits + 1)?;
            let response: OffsetCommitResponse = admin.call(
                ApiKey::OffsetCommit,
                versions::OFFSET_COMMIT,
                &commit(offset),
            )?;
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let failed = partitions
                .map(|partition| partition.error_code)
                .find(|error_code| *error_code != 0);
            ensure!(failed.is_none(), "a commit failed with error {failed:?}");

            self.done.commits += 1;
            self.progress.advance(COMMIT_SECONDS);
            self.note(&format!(
                "{} of {requests} commits of {PARTITIONS} offsets",
                self.done.commits
            ))?;
        }

        Ok(())
    }

    /// Writes all keys in turn.
    fn write_until(&mut self, batches: u64) -> Result<()> {
        let mut admin = self.running.admin()?;
        if admin.end_offsets(TOPIC, 1).is_err() {
            let segment_bytes = SEGMENT_BYTES.to_string();
            let segment = ("segment.bytes", segment_bytes.as_str());
            let configs = [
                ("cleanup.policy", "compact"),
                segment,
                ("min.cleanable.dirty.ratio", "0.1"),
            ];
            admin.create_topic(TOPIC, 1, &configs)?;
        }

        while self.done.batches < batches {
            interrupt::check()?;

            let first_key = self.done.batches % (batches / VERSIONS) * SHAPE.records as u64;
            let batch = SHAPE.build_keyed(first_key);
            admin.produce(&requests::produce(TOPIC, [0], &batch.bytes, 1))?;
            self.done.batches += 1;
            self.progress.advance(BATCH_SECONDS);
            self.note(&format!(
                "{} of {batches} batches of {} keys",
                self.done.batches, SHAPE.records
            ))?;
        }

        Ok(())
    }

    /// Waits until logs are not larger than when everything but the last two segments is compacted.
    fn await_compaction(&mut self, bytes_max: u64, bytes: impl Fn() -> Result<u64>) -> Result<()> {
        wait_for("the compaction", LIMIT, Duration::from_millis(200), || {
            self.note("compacting")?;
            Ok((bytes()? <= bytes_max).then_some(()))
        })
    }

    fn note(&mut self, step: &str) -> Result<()> {
        if self.noted.elapsed() >= NOTED_EVERY {
            self.done.offsets_bytes_max =
                self.done.offsets_bytes_max.max(offsets_bytes(&self.data)?);
            self.done.resident_bytes_max = self
                .done
                .resident_bytes_max
                .max(self.running.resident_bytes()?);
            self.save()?;
            self.progress.show(step);
            self.noted = Instant::now();
        }

        Ok(())
    }

    fn save(&self) -> Result<()> {
        let new = self.note.with_extension("json.new");
        std::fs::write(&new, serde_json::to_vec(&self.done)?)?;
        Ok(std::fs::rename(&new, &self.note)?)
    }
}

fn commit(offset: i64) -> OffsetCommitRequest {
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_offset: offset,
        committed_leader_epoch: -1,
        committed_metadata: Some(String::new()),
    };

    let partitions = (0..PARTITIONS).map(partition).collect();
    let topic = OffsetCommitRequestTopic {
        name: CONSUMED.to_owned(),
        partitions,
        ..Default::default()
    };

    OffsetCommitRequest {
        group_id: GROUP.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

/// The committed offsets, or `None` while the coordinator loads them.
fn committed(admin: &mut Admin) -> Result<Option<Vec<i64>>> {
    let topic = OffsetFetchRequestTopics {
        name: CONSUMED.to_owned(),
        partition_indexes: (0..PARTITIONS).collect(),
        ..Default::default()
    };
    let group = OffsetFetchRequestGroup {
        group_id: GROUP.to_owned(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = OffsetFetchRequest {
        groups: vec![group],
        ..Default::default()
    };

    let response: OffsetFetchResponse =
        admin.call(ApiKey::OffsetFetch, versions::OFFSET_FETCH, &request)?;
    let group = response.groups.first().context("no result for the group")?;
    let partitions = group.topics.iter().flat_map(|topic| &topic.partitions);

    Ok((group.error_code == 0).then(|| {
        partitions
            .map(|partition| partition.committed_offset)
            .collect()
    }))
}

/// Reads the topic, and checks that it has every key, and that the latest record of each is the last one written.
fn check_keys(admin: &mut Admin, batches: u64) -> Result<()> {
    let per_batch = SHAPE.records as u64;
    let keys = usize::try_from(batches / VERSIONS * per_batch)?;

    let mut latest = vec![-1_i64; keys];
    let end = admin.end_offsets(TOPIC, 1)?[0];
    let mut offset = 0;
    while offset < end {
        interrupt::check()?;

        let response: FetchResponse = admin.call(ApiKey::Fetch, versions::FETCH, &fetch(offset))?;
        let partition = response
            .responses
            .first()
            .and_then(|topic| topic.partitions.first());
        let partition = partition.context("no result for the partition")?;
        ensure!(
            partition.error_code == 0,
            "fetch at offset {offset}: error {}",
            partition.error_code
        );

        let mut bytes = partition.records.clone().unwrap_or_default();
        let before = offset;

        while let Ok(header) = BatchHeader::decode(&bytes)
            && header.size_bytes() <= bytes.len()
        {
            for record in records(&bytes.split_to(header.size_bytes()))? {
                let key = record
                    .key
                    .as_deref()
                    .and_then(|key| key.try_into().ok())
                    .map(u64::from_be_bytes);
                let key = usize::try_from(key.context("a record has no key")?)?;
                *latest.get_mut(key).context("an unknown key")? = record.offset;
            }

            offset = header.last_offset() + 1;
        }

        ensure!(offset > before, "nothing was received at offset {offset}");
    }

    let first_of_last = batches / VERSIONS * (VERSIONS - 1) * per_batch;
    let wrong = (first_of_last..)
        .zip(&latest)
        .find(|(expected, found)| i64::try_from(*expected) != Ok(**found));
    ensure!(
        wrong.is_none(),
        "the latest record of a key is not the last one written: {wrong:?}"
    );

    Ok(())
}

fn fetch(offset: i64) -> FetchRequest {
    const BYTES_MAX: i32 = 8 << 20;

    let partition = FetchPartition {
        partition: 0,
        fetch_offset: offset,
        partition_max_bytes: BYTES_MAX,
        ..Default::default()
    };

    let topic = FetchTopic {
        topic: TOPIC.to_owned(),
        partitions: vec![partition],
        ..Default::default()
    };

    FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: BYTES_MAX,
        topics: vec![topic],
        ..Default::default()
    }
}

fn offsets_bytes(data: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(data)? {
        let entry = entry?;
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with("__consumer_offsets-")
        {
            bytes += bytes_in(&entry.path())?;
        }
    }

    Ok(bytes)
}

/// The size of all segments in a partition's folder.
pub(crate) fn bytes_in(folder: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "log") {
            // Compaction may have replaced it since.
            bytes += path.metadata().map_or(0, |metadata| metadata.len());
        }
    }

    Ok(bytes)
}
