//! A share group that takes part in all acts of a scenario: unclean elections, restores, stops of a mirror and damage.
//!
//! Its worker comes and goes, so it often returns only after a log has replaced its lost records. The rule is that no
//! job which the log still has is skipped: each one reaches the worker intact at least once.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::share_fetch_response::PartitionData;
use dohle_protocol::messages::{DescribeConfigsRequest, ShareFetchResponse};
use dohle_protocol::record_batch::{BatchHeader, crc_is_right, records};
use dohle_protocol::{ApiKey, ErrorCode};
use tokio::join;

use crate::application::INPUT;
use crate::archive;
use crate::client::Client;
use crate::finding::Role;
use crate::queue::check_fetch_error;
use crate::share_consumer::{ACCEPT, GAP, REJECT, RELEASE, ShareSession};
use crate::site::records::Log;
use crate::site::{Partition, Site, until, wait_for};

const GROUP_RESOURCE: i8 = 32;
const OFFSET_RESET: &str = "share.auto.offset.reset";
/// How long a fetch waits for records, in milliseconds.
const WAIT_MS: i32 = 200;
/// The limit for all requests of one session. A session that is given up uses up a delivery.
const SESSION_MAX: Duration = Duration::from_secs(20);

/// A share group, in whichever cluster the clients work.
pub(crate) struct Workers {
    group: String,
    /// The jobs that have reached a worker intact, or that the group may skip. Their values are unique.
    done: RefCell<BTreeSet<String>>,
    /// The clusters in which the group has joined.
    joined: RefCell<BTreeSet<u8>>,
}

/// The partitions with jobs in a cluster.
fn partitions(site: &Site<'_>) -> Vec<Partition> {
    let mut partitions = site.history().partitions();
    partitions.retain(|it| *it == INPUT || archive::PARTITIONS.contains(it));
    partitions
}

impl Workers {
    pub(crate) fn new(group: &str) -> Self {
        Self {
            group: group.to_owned(),
            done: RefCell::default(),
            joined: RefCell::default(),
        }
    }

    /// Gives the group its state in a cluster, unless a mirror has done so. Must be called when all nodes work.
    pub(crate) async fn join(&self, site: &Site<'_>) {
        if !self.joined.borrow_mut().insert(site.index) {
            return;
        }

        self.start_at_earliest(site).await;

        let topics: BTreeSet<_> = partitions(site)
            .into_iter()
            .map(|(topic, _)| topic)
            .collect();
        for topic in topics {
            let member_id = format!("joiner{}", site.serial());
            let heartbeat = async |epoch| {
                let send = async |client: &mut Client| {
                    client
                        .share_heartbeat(&self.group, (&member_id, epoch), topic)
                        .await
                };
                site.ask(Role::GroupCoordinator(&self.group), send).await
            };

            let has_partitions = async || {
                let assignment = heartbeat(0).await?.assignment;
                let assigned = assignment.filter(|it| !it.topic_partitions.is_empty());
                assigned.ok_or(ErrorCode::None)
            };
            until(has_partitions).await;

            let has_left = |left: &_| matches!(left, Ok(_) | Err(ErrorCode::UnknownMemberId));
            wait_for(async || heartbeat(-1).await, has_left).await.ok();
        }
    }

    /// Sets the reset policy, and waits until all leaders know it.
    async fn start_at_earliest(&self, site: &Site<'_>) {
        let set = async |client: &mut Client| {
            client
                .set_config(GROUP_RESOURCE, &self.group, OFFSET_RESET, "earliest")
                .await
        };
        wait_for(
            async || site.ask_any(set).await,
            |answer| *answer == Ok(None),
        )
        .await
        .unwrap();

        let request = DescribeConfigsRequest {
            resources: vec![DescribeConfigsResource {
                resource_type: GROUP_RESOURCE,
                resource_name: self.group.clone(),
                configuration_keys: Some(vec![OFFSET_RESET.to_owned()]),
            }],
            ..Default::default()
        };

        for node in site.nodes() {
            let policy = async || {
                let mut response = site.call(node, 4, &request).await.ok()?;
                response.results.pop()?.configs.pop()?.value
            };
            wait_for(policy, |policy| policy.as_deref() == Some("earliest")).await;
        }
    }

    /// Lets the group skip jobs, in a case that the manual names.
    pub(crate) fn may_skip(&self, jobs: Vec<String>) {
        self.done.borrow_mut().extend(jobs);
    }

    /// Works until `is_over`, but not always from the beginning.
    pub(crate) async fn work(&self, site: &Site<'_>, is_over: &Cell<bool>) {
        let partitions = partitions(site);
        if partitions.is_empty() || !self.joined.borrow().contains(&site.index) {
            return;
        }

        if site.one_in(2) {
            site.pause(3000).await;
        }

        while !is_over.get() {
            self.work_on(site, site.pick(&partitions)).await;
            site.pause(400).await;
        }
    }

    /// Works until an event is over.
    pub(crate) async fn work_during(&self, site: &Site<'_>, event: impl Future<Output = ()>) {
        let is_over = Cell::new(false);
        let event = async {
            event.await;
            is_over.set(true);
        };

        join!(event, self.work(site, &is_over));
    }

    /// Lets a worker have one session in each partition.
    pub(crate) async fn work_once(&self, site: &Site<'_>) {
        for partition in partitions(site) {
            self.work_on(site, partition).await;
        }
    }

    /// Checks that the group gets all jobs that the logs have. Must be called when all nodes work.
    pub(crate) async fn check(&self, site: &Site<'_>) {
        self.join(site).await;

        for partition in partitions(site) {
            self.finish(site, partition, &site.check_log(partition).await)
                .await;
        }
    }

    /// Works until each job of a log is done.
    pub(crate) async fn finish(&self, site: &Site<'_>, partition: Partition, log: &Log) {
        let first_skipped = || {
            // Jobs may be deleted before their delivery. A reversed mirror still has those that its source has deleted.
            let start = site.model(partition, |model| model.start_max());
            let done = self.done.borrow();
            let mut jobs = log.entries.range(start..);
            jobs.find(|(_, entry)| entry.value().is_some_and(|job| !done.contains(job)))
        };

        until(async || {
            while self.work_on(site, partition).await > 0 {}

            match first_skipped() {
                Some(job) => Err(format!("{} skips {job:?} of {partition:?}", self.group)),
                None => Ok(()),
            }
        })
        .await;
    }

    /// Lets a new worker fetch a few times. Returns the number of offsets that it has acknowledged.
    async fn work_on(&self, site: &Site<'_>, (topic, index): Partition) -> usize {
        let member_id = format!("worker{}", site.serial());
        let topic_id = site.topic_id(topic).await;

        let mut session = ShareSession::new(&self.group, &member_id, topic_id, index);
        session.max_records = site.pick(&[5, 30, 500]);

        let work = async move |leader: &mut Client| {
            let mut acknowledged = Ok(0);
            for _ in 0..3 {
                match self.process_a_fetch(site, &mut session, leader).await? {
                    Ok(0) => break,
                    Ok(count) => acknowledged = acknowledged.map(|sum| sum + count),
                    Err(code) => {
                        acknowledged = Err(code);
                        break;
                    }
                }
            }

            session.close(leader).await?.ok();
            Ok(acknowledged)
        };

        let leader = Role::Leader(topic, index);
        site.ask_within(leader, SESSION_MAX, work)
            .await
            .unwrap_or(0)
    }

    /// Fetches records and acknowledges them. Returns their number, or the first error code.
    async fn process_a_fetch(
        &self,
        site: &Site<'_>,
        session: &mut ShareSession,
        leader: &mut Client,
    ) -> io::Result<Result<usize, i16>> {
        let request = session.fetch_request(WAIT_MS, &[]);
        let response: ShareFetchResponse = leader.call(ApiKey::ShareFetch, 2, &request).await?;

        let fetched = response
            .responses
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .next();
        let fetched = fetched.unwrap_or_default();
        let mut codes = [response.error_code, fetched.error_code].into_iter();
        if let Some(code) = codes.find(|code| *code != 0) {
            check_fetch_error(code);
            return Ok(Err(code));
        }

        let acknowledgements = self.process(site, &fetched);
        if acknowledgements.is_empty() {
            return Ok(Ok(0));
        }

        let answer = session.acknowledge(leader, &acknowledgements).await?;
        site.count(
            "acknowledgements refused because of damage",
            answer == Err(ErrorCode::KafkaStorageError.code()),
        );

        Ok(answer.map(|()| acknowledgements.len()))
    }

    /// Does the jobs of a response, and returns the acknowledgement for each acquired offset.
    fn process(&self, site: &Site<'_>, fetched: &PartitionData) -> Vec<(i64, i8)> {
        let (mut jobs, is_corrupt) = intact_jobs(fetched.records.clone().unwrap_or_default());

        // Clients reject a corrupt batch, or they fail and leave it to the delivery limit.
        let without_job = match is_corrupt {
            true => site.pick(&[REJECT, RELEASE]),
            false => GAP,
        };

        let acquired = fetched.acquired_records.iter();
        let offsets = acquired.flat_map(|range| range.first_offset..=range.last_offset);
        let acknowledge = |offset| {
            let Some(job) = jobs.remove(&offset) else {
                return (offset, without_job);
            };

            site.count("jobs done in all acts", self.done.borrow_mut().insert(job));
            match site.below(20) {
                0 => (offset, REJECT),
                1 => (offset, RELEASE),
                _ => (offset, ACCEPT),
            }
        };

        offsets.map(acknowledge).collect()
    }
}

/// The jobs in a response by their offsets, as a client finds them that checks CRCs. Also returns whether it has
/// stopped at a corrupt batch.
fn intact_jobs(mut bytes: Bytes) -> (BTreeMap<i64, String>, bool) {
    let mut jobs = BTreeMap::new();
    while !bytes.is_empty() {
        let Ok(Some(header)) = BatchHeader::decode_complete(&bytes) else {
            return (jobs, true);
        };

        let batch = bytes.split_to(header.size_bytes());
        if !crc_is_right(&batch) {
            return (jobs, true);
        }
        if header.is_control() {
            continue;
        }

        let Ok(records) = records(&batch) else {
            return (jobs, true);
        };
        for record in records {
            let job = String::from_utf8(record.value.unwrap().to_vec()).unwrap();
            jobs.entry(record.offset).or_insert(job);
        }
    }

    (jobs, false)
}
