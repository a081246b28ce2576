//! Consumers that process records and produce the results exactly once, while nodes fail.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::ErrorCode;
use dohle_seams::RandomnessExt;
use dohle_seams::simulated::SeededRandomness;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::history::History;
use crate::transactional::{Producer, Versions};
use crate::world::{Cluster, connect};

/// The topic with the copies.
pub(crate) const COPIES: &str = "copies";
/// How long a client waits for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_millis(20);
/// How many records a transaction copies.
const RECORDS_MAX: usize = 10;
/// The same once the input has ended. At a distance, small transactions would take minutes to catch up.
const FINAL_RECORDS_MAX: usize = 60;
const BATCH_RECORDS_MAX: usize = 6;
/// The maximum time between two transactions.
const PAUSE_MAX_MS: u64 = 250;

/// Copies one partition in transactions. Each one contains the position up to which it has read.
pub(crate) struct Copier {
    pub(crate) network: Arc<SimulatedNetwork>,
    pub(crate) nodes: u8,
    pub(crate) history: Arc<History>,
    pub(crate) randomness: SeededRandomness,
    pub(crate) input: &'static str,
    pub(crate) partition: i32,
}

/// The connections of one attempt, and its producer.
struct Attempt {
    producer: Producer,
    coordinator: Client,
    groups: Client,
    input: Client,
    output: Client,
}

/// Turns an error of the broker into one that ends the attempt.
fn refused(error: i16) -> io::Error {
    io::Error::other(format!("{:?}", ErrorCode::from_code(error)))
}

async fn in_time<T>(asked: impl Future<Output = io::Result<Result<T, i16>>>) -> io::Result<T> {
    timeout(REQUEST_TIMEOUT, asked).await??.map_err(refused)
}

impl Copier {
    fn group(&self) -> String {
        format!("copiers-{}", self.partition)
    }

    async fn connect(&self, node: i32) -> io::Result<Client> {
        timeout(
            REQUEST_TIMEOUT,
            connect(&self.network, u8::try_from(node).map_err(io::Error::other)?),
        )
        .await?
    }

    async fn leader(&self, client: &mut Client, topic: &str) -> io::Result<Client> {
        let metadata = timeout(REQUEST_TIMEOUT, client.metadata()).await??;
        let found = metadata
            .topics
            .iter()
            .find(|found| found.name.as_deref() == Some(topic));
        let mut partitions = found.into_iter().flat_map(|topic| &topic.partitions);
        let leader = partitions
            .find(|found| found.partition_index == self.partition)
            .map(|found| found.leader_id);

        self.connect(
            leader
                .filter(|leader| *leader > 0)
                .ok_or(io::ErrorKind::NotFound)?,
        )
        .await
    }

    /// Begins with a new producer, which fences the one before.
    async fn begin(&self) -> io::Result<Attempt> {
        let mut any = self
            .connect(1 + i32::try_from(self.randomness.below(self.nodes.into())).unwrap())
            .await?;
        let group = self.group();
        let coordinator = in_time(any.find_transaction_coordinator(&group)).await?;
        let groups = in_time(any.find_coordinator(&group)).await?;
        let mut coordinator = self.connect(coordinator).await?;

        let versions = if self.randomness.below(2) == 0 {
            Versions::NEWEST
        } else {
            Versions::LIBRDKAFKA
        };
        let producer = in_time(Producer::begin(&mut coordinator, &group, versions)).await?;

        Ok(Attempt {
            producer,
            coordinator,
            groups: self.connect(groups).await?,
            input: self.leader(&mut any, self.input).await?,
            output: self.leader(&mut any, COPIES).await?,
        })
    }

    /// Copies until something fails, or until `is_done` says so at a position that has been read up to the end.
    async fn copy(&self, is_done: &(impl Fn() -> bool + Sync)) -> io::Result<()> {
        let Attempt {
            mut producer,
            mut coordinator,
            mut groups,
            mut input,
            mut output,
        } = self.begin().await?;

        let mut position = in_time(groups.stable_offset(&self.group(), self.input, self.partition))
            .await?
            .max(0);
        loop {
            let was_done = is_done();
            let mut fetched = timeout(
                REQUEST_TIMEOUT,
                input.fetch(self.input, self.partition, position, -1),
            )
            .await??;

            if fetched.error_code != ErrorCode::None.code() {
                return Err(refused(fetched.error_code));
            }

            // A fetch ends with its segment, which may have a single record.
            while was_done
                && fetched.values.len() < FINAL_RECORDS_MAX
                && let Some((last, _)) = fetched.values.last()
            {
                let more = timeout(
                    REQUEST_TIMEOUT,
                    input.fetch(self.input, self.partition, last + 1, -1),
                )
                .await??;

                if more.values.is_empty() {
                    break;
                }

                fetched.values.extend(more.values);
            }

            fetched.values.truncate(if was_done {
                FINAL_RECORDS_MAX
            } else {
                RECORDS_MAX
            });

            let Some((last, _)) = fetched.values.last() else {
                if was_done && position == fetched.high_watermark {
                    return Ok(());
                }
                sleep(RETRY).await;
                continue;
            };

            let next = last + 1;
            let is_committed = self.randomness.below(5) > 0;
            let copy = |(_, value)| {
                if is_committed {
                    value
                } else {
                    format!("aborted-{value}")
                }
            };

            let copies: Vec<String> = fetched.values.into_iter().map(copy).collect();

            // The markers of the last transaction may not be written yet.
            loop {
                match timeout(
                    REQUEST_TIMEOUT,
                    producer.add(&mut coordinator, COPIES, self.partition),
                )
                .await??
                {
                    Ok(()) => break,
                    Err(code) if code == ErrorCode::ConcurrentTransactions.code() => {
                        sleep(RETRY).await
                    }
                    Err(code) => return Err(refused(code)),
                }
            }

            for copies in copies.chunks(BATCH_RECORDS_MAX) {
                in_time(producer.produce(&mut output, COPIES, self.partition, copies)).await?;
            }

            let group = self.group();
            let committing = producer.commit_offset(
                &mut coordinator,
                &mut groups,
                &group,
                self.input,
                self.partition,
                next,
            );

            in_time(committing).await?;
            in_time(producer.end(&mut coordinator, is_committed)).await?;

            if is_committed {
                position = next;
            }

            sleep(Duration::from_millis(self.randomness.below(PAUSE_MAX_MS))).await;
        }
    }

    /// Copies everything that is in the partition when `is_done` returns true.
    pub(crate) async fn run(self, is_done: impl Fn() -> bool + Sync) {
        let started = tokio::time::Instant::now();
        while let Err(error) = self.copy(&is_done).await {
            self.history.note(
                started.elapsed(),
                format_args!("copier {}: {error}", self.partition),
            );
            sleep(RETRY).await;
        }
    }

    /// Compares the committed copies with the input. They are equal if every record was copied exactly once.
    pub(crate) async fn check(&self, input: Vec<(i64, String)>) {
        let mut any = self.connect(1).await.unwrap();
        let mut output = self.leader(&mut any, COPIES).await.unwrap();
        let copies = output
            .read_committed(COPIES, self.partition, 0)
            .await
            .unwrap()
            .unwrap()
            .values;

        let input: Vec<String> = input.into_iter().map(|(_, value)| value).collect();
        if let Some(position) =
            (0..input.len().max(copies.len())).find(|at| input.get(*at) != copies.get(*at))
        {
            let expected = input.get(position);
            let found = copies.get(position);
            panic!(
                "partition {}: copy {position} is {found:?} instead of {expected:?}",
                self.partition
            );
        }
    }
}

/// A broker that restarts ends the transactions that it had decided, and accepts the next ones.
#[test]
fn transactions_end_after_a_restart() {
    const ALONE: &str = "default.replication.factor=1\nmin.insync.replicas=1\noffsets.topic.replication.factor=1\n\
                         transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n";

    let mut cluster = Cluster::with_settings(1, 1, ALONE);
    cluster.start(&[1]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        connect(&network, 1)
            .await
            .unwrap()
            .create_topic(COPIES, 1, &[])
            .await
            .unwrap();
    });

    for life in 0..20 {
        let network = Arc::clone(&cluster.network);
        cluster.run(async move {
            let mut client = connect(&network, 1).await.unwrap();
            let mut producer = loop {
                let _ = client.find_transaction_coordinator("id").await.unwrap();

                match Producer::begin(&mut client, "id", Versions::NEWEST)
                    .await
                    .unwrap()
                {
                    Ok(producer) => break producer,
                    Err(_) => sleep(RETRY).await,
                }
            };

            producer
                .produce(&mut client, COPIES, 0, &[format!("{life}")])
                .await
                .unwrap()
                .unwrap();

            producer
                .end(&mut client, life % 2 == 0)
                .await
                .unwrap()
                .unwrap();
        });

        cluster.kill(1);
        cluster.start(&[1]);
    }
}
