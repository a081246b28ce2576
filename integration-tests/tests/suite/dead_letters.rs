//! `dohle dead-letters` lists the letters of a group, and sends each of their records again once.

use std::process::Command;

use anyhow::{Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::nodes::{self, Builder, Nodes, Roles, folder_in_memory};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::stage::{same, trial_with_brokers};

const SETTINGS: &str = "offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
auto.create.topics.enable=false";
const RESEND: &str = "dead-letters --group workers --resend --yes";

pub(crate) fn trials() -> Vec<Trial> {
    let trial = |name: &str, body: fn(&Queue) -> Result<()>| {
        trial_with_brokers(format!("dead_letters::{name}"), move || {
            body(&Queue::start()?).map(|()| Completion::Completed)
        })
    };

    vec![
        trial(
            "records_are_listed_and_sent_again_with_keys_and_headers",
            listed_and_sent,
        ),
        trial(
            "records_return_in_their_batches_and_codecs_with_a_durable_journal",
            batches,
        ),
        trial("letters_without_a_record_are_named_and_skipped", skipped),
        trial(
            "new_record_at_the_offset_of_a_sent_one_is_sent_too",
            offset_used_again,
        ),
        trial(
            "journal_that_forgets_is_named_and_sends_nothing_twice",
            forgetful_journal,
        ),
        trial(
            "aborted_records_and_compacted_topics_get_a_warning",
            warnings,
        ),
        trial(
            "record_that_is_dated_ahead_is_shown_and_can_be_sent",
            dated_ahead,
        ),
        trial(
            "each_record_goes_once_through_kills_and_rival_commands",
            once,
        ),
        trial_with_brokers(
            "dead_letters::offline_partition_is_named".to_owned(),
            || offline().map(|()| Completion::Completed),
        ),
    ]
}

/// Starts a command of the binary. `line` has its name and its options, without the address.
fn start(address: &str, line: &str) -> Result<Running> {
    let mut command = Command::new(binary()?);
    let mut words = line.split(' ');
    command
        .args(words.next())
        .args(["--bootstrap-server", address])
        .args(words);

    Running::start(line, command)
}

/// Runs such a command, and returns its output.
pub(crate) fn tool(address: &str, line: &str) -> Result<Vec<String>> {
    Ok(start(address, line)?.succeed(PATIENCE)?.output)
}

fn has(lines: &[String], expected: &[&str]) -> Result<()> {
    let text = lines.join("\n");
    ensure!(
        expected.iter().all(|part| text.contains(part)),
        "expected {expected:?} in:\n{text}"
    );
    Ok(())
}

/// A node with the topics `jobs` and `dlq.jobs` of the group `workers`.
struct Queue {
    nodes: Nodes,
    address: String,
    observer: Observer,
}

impl Queue {
    fn start() -> Result<Self> {
        let nodes = Builder::new(
            folder_in_memory()?,
            &nodes::dohle()?,
            [(1, Roles::Combined)],
        )
        .settings(SETTINGS)
        .start()?;

        let address = nodes.bootstrap();
        let queue = Self {
            observer: Observer::new(&address)?,
            address,
            nodes,
        };
        queue.observer.create_topic("jobs", 2, &[])?;

        queue.observer.create_topic(
            "dlq.jobs",
            1,
            &[("errors.deadletterqueue.group.enable", "true")],
        )?;

        let settings =
            "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs";
        queue.run(&format!(
            "kafka-configs --alter --group workers --add-config {settings}"
        ))?;

        Ok(queue)
    }

    fn run(&self, line: &str) -> Result<Vec<String>> {
        tool(&self.address, line)
    }

    fn fail(&self, line: &str) -> Result<Finished> {
        let finished = start(&self.address, line)?.finish(PATIENCE)?;
        ensure!(
            !finished.status.success(),
            "{line} has succeeded: {finished:?}"
        );
        Ok(finished)
    }

    /// Sends lines of headers, a key and a value, with tabs between them. The key and the value may be `-` for null.
    fn produce(&self, topic: &str, lines: &str) -> Result<()> {
        let options = "--reader-property parse.headers=true --reader-property parse.key=true --reader-property null.marker=- \
                       --reader-property headers.separator=; --reader-property headers.key.separator==";
        let mut producer = start(
            &self.address,
            &format!("kafka-console-producer --topic {topic} {options}"),
        )?;
        producer.write(lines)?;

        producer.succeed(PATIENCE).map(drop)
    }

    /// Writes letters as a broker does, each for a partition and an offset, with the copy of a value.
    fn add_letters(
        &self,
        group: &str,
        topic: &str,
        letters: impl IntoIterator<Item = (i32, i64, &'static str)>,
    ) -> Result<()> {
        let line = |(partition, offset, copy)| {
            let headers =
                format!("group={group};topic={topic};partition={partition};offset={offset}");
            format!(
                "__dlq.errors.{}\t-\t{copy}\n",
                headers.replace(';', ";__dlq.errors.")
            )
        };

        self.produce(
            "dlq.jobs",
            &letters.into_iter().map(line).collect::<String>(),
        )
    }

    /// Deletes the first two records of a topic's first partition.
    fn delete_first_two(&self, topic: &str) -> Result<()> {
        let folder = folder_in_memory()?;
        let file = folder.path().join("offsets.json");
        let offsets = format!(
            r#"{{"version":1,"partitions":[{{"topic":"{topic}","partition":0,"offset":2}}]}}"#
        );
        std::fs::write(&file, offsets)?;

        self.run(&format!(
            "kafka-delete-records --offset-json-file {}",
            file.display()
        ))
        .map(drop)
    }

    /// The values in a partition of `jobs`, from an offset on.
    fn values(&self, partition: i32, from: i64) -> Result<Vec<String>> {
        let records = self.observer.records("jobs")?.into_iter();
        Ok(records
            .filter(|it| it.partition == partition && it.offset >= from)
            .map(|it| it.value)
            .collect())
    }
}

fn listed_and_sent(queue: &Queue) -> Result<()> {
    // The key has the same partition for all three.
    queue.produce(
        "jobs",
        "trace=1\tk\tfirst\ntrace=2;empty=-\tk\tsecond\ntrace=3\tk\t-\n",
    )?;

    let originals = queue.observer.payloads("jobs")?;
    let partition = i32::from(queue.observer.watermarks("jobs", 0)?.1 == 0);
    queue.run(
        "kafka-console-share-consumer --topic jobs --group workers --reject --max-messages 3",
    )?;

    wait_for("three letters", PATIENCE, || {
        queue
            .observer
            .watermarks("dlq.jobs", 0)
            .ok()
            .filter(|(_, end)| *end == 3)
    })?;

    // A letter that is there twice, one of another group, and a record that is none.
    queue.add_letters("workers", "jobs", [(partition, 0, "-")])?;
    queue.add_letters("others", "jobs", [(partition, 9, "copy")])?;
    queue.produce("dlq.jobs", "a=b\t-\tnote\n")?;
    queue.observer.commit("billing", "jobs", &[(0, 0, "")])?;
    queue
        .observer
        .commit("unrelated", "dlq.jobs", &[(0, 0, "")])?;

    queue.run(
        "kafka-share-groups --group audit --topic jobs --reset-offsets --to-earliest --execute",
    )?;

    let listed =
        start(&queue.address, "dead-letters --group workers --resend")?.succeed(PATIENCE)?;
    let second = "delivery 1  Offset rejected by client.\n  header trace: 2\n  header empty: null\n  key: k\n  value: second";
    has(
        &listed.output,
        &[
            &format!("jobs:{partition}:1  waiting"),
            second,
            "3 letters waiting, 0 sent again.",
            "Nothing was sent",
        ],
    )?;

    has(
        &listed.errors,
        &[
            "1 record without the headers",
            "also reach 2 other groups of the topic jobs: audit, billing.",
        ],
    )?;

    has(
        &queue
            .fail(&format!("{RESEND} jobs:{partition}:1 jobs:{partition}:9"))?
            .errors,
        &["has no letter for jobs:"],
    )?;

    has(
        &queue.fail("dead-letters --group audit")?.errors,
        &["has no errors.deadletterqueue.topic.name"],
    )?;
    ensure!(
        !queue.observer.topics()?.contains_key("dlq.jobs.resent"),
        "nothing has been changed so far"
    );

    has(
        &queue.run(&format!("{RESEND} jobs:{partition}:1"))?,
        &["Sent 1 record again."],
    )?;

    has(
        &queue.run("dead-letters --group workers --all")?,
        &[
            &format!("jobs:{partition}:1  sent"),
            "2 letters waiting, 1 sent",
        ],
    )?;

    has(
        &queue.run(RESEND)?,
        &["Sent 2 records again. An earlier command had sent 1 record."],
    )?;
    queue.add_letters("workers", "jobs", [(partition, 1, "-")])?;
    has(&queue.run(RESEND)?, &["Sent 0 records again."])?;

    let content = |records: &[dohle_integration_tests::events::Payload]| {
        Vec::from_iter(
            records
                .iter()
                .map(|it| (it.key.clone(), it.value.clone(), it.headers.clone())),
        )
    };

    let expected = [0, 1, 2, 1, 0, 2].map(|at| content(&originals)[at].clone());
    same(
        "the records",
        &expected,
        &content(&queue.observer.payloads("jobs")?),
    )?;

    has(
        &queue.run("kafka-console-share-consumer --topic jobs --group workers --max-messages 3")?,
        &["second\nfirst"],
    )
}

fn batches(queue: &Queue) -> Result<()> {
    queue.run("kafka-configs --alter --topic dlq.jobs --add-config flush.messages=1")?;

    for (value, codec) in [("first", "zstd"), ("second", "zstd"), ("third", "lz4")] {
        queue.observer.send(
            "jobs",
            0,
            [(None, value.repeat(100))],
            &[("compression.type", codec)],
        )?;
    }

    queue.add_letters("workers", "jobs", (0..3).map(|offset| (0, offset, "-")))?;

    let listed: serde_json::Value =
        serde_json::from_str(&queue.run("dead-letters --group workers --json")?.concat())?;
    let letter = &listed["letters"][2];
    ensure!(
        letter["offset"] == 2 && letter["record"]["origin"] == "original",
        "{listed:#}"
    );

    has(
        &queue.run("dead-letters --group workers --resend --yes")?,
        &["Sent 3 records again."],
    )?;

    let segment = queue.nodes[1]
        .data()
        .join("jobs-0/00000000000000000000.log");
    let mut dump = Command::new(binary()?);
    dump.args(["kafka-dump-log", "--files"]).arg(segment);

    let dumped = Running::start("kafka-dump-log", dump)?
        .succeed(PATIENCE)?
        .output;
    let codecs = dumped
        .iter()
        .filter_map(|line| line.split_once("compresscodec: ")?.1.split(' ').next());
    same(
        "the codecs",
        &["zstd", "zstd", "lz4"].repeat(2),
        &Vec::from_iter(codecs),
    )?;

    ensure!(
        queue
            .observer
            .topic_config("dlq.jobs.resent", "flush.messages")?
            == "1"
    );

    Ok(())
}

fn skipped(queue: &Queue) -> Result<()> {
    let values = ["deleted", "copied", "kept", &"large".repeat(400), "other"];
    queue
        .observer
        .send("jobs", 0, values.map(|value| (None, value.to_owned())), &[])?;

    // No compression brings this one below the topic's later limit.
    let noise: String = (0..2000_u64)
        .map(|n| format!("{:x}", n.pow(5) % 65_521))
        .collect();
    queue.observer.send("jobs", 0, [(None, noise)], &[])?;

    let letters = [
        (0, 0, "-"),
        (0, 1, "copied"),
        (0, 2, "-"),
        (0, 3, "-"),
        (0, 4, "replaced"),
        (0, 5, "-"),
        (7, 0, "copy"),
    ];

    queue.add_letters("workers", "jobs", letters)?;
    queue.add_letters("workers", "absent", [(0, 0, "copy")])?;
    queue.delete_first_two("jobs")?;
    queue.run("kafka-configs --alter --topic jobs --add-config max.message.bytes=1000")?;

    wait_for("the limit", PATIENCE, || {
        queue
            .observer
            .topic_config("jobs", "max.message.bytes")
            .ok()
            .filter(|it| it == "1000")
    })?;

    has(
        &queue.run("dead-letters --group workers")?,
        &[
            "its letter has no copy",
            "which has no headers.\n  value: copied",
        ],
    )?;

    let expected = [
        "Skipped absent:0:0: Its topic or its partition no longer exists.",
        "Skipped jobs:0:0: The record is gone",
        "Skipped jobs:0:5: ",
        "Skipped jobs:7:0: ",
        "Sent 4 records again. For 2, only the copy without headers was left. Skipped 4 letters.",
    ];

    has(&queue.fail(RESEND)?.output, &expected)?;
    same(
        "the values",
        &["copied", "kept", values[3], "replaced"].map(str::to_owned),
        &queue.values(0, 6)?,
    )?;
    queue.run("kafka-configs --alter --topic jobs --delete-config max.message.bytes")?;

    wait_for("no limit", PATIENCE, || {
        queue
            .observer
            .topic_config("jobs", "max.message.bytes")
            .ok()
            .filter(|it| it != "1000")
    })?;

    has(
        &queue.run(&format!("{RESEND} jobs:0:5"))?,
        &["Sent 1 record again."],
    )
}

fn offset_used_again(queue: &Queue) -> Result<()> {
    queue
        .observer
        .send("jobs", 0, [(None, "old".to_owned())], &[])?;
    queue.add_letters("workers", "jobs", [(0, 0, "-")])?;
    has(&queue.run(RESEND)?, &["Sent 1 record again."])?;
    queue.observer.delete_topic("jobs")?;

    wait_for("the deletion", PATIENCE, || {
        queue
            .observer
            .topics()
            .ok()
            .filter(|it| !it.contains_key("jobs"))
    })?;

    queue.observer.create_topic("jobs", 1, &[])?;
    queue.produce("jobs", "a=b\t-\tnew\n")?;

    for summary in ["Sent 1 record again.", "Sent 0 records again."] {
        queue.add_letters("workers", "jobs", [(0, 0, "-")])?;
        has(&queue.run(RESEND)?, &[summary])?;
    }

    same("the values", &["new".to_owned()], &queue.values(0, 1)?)
}

fn forgetful_journal(queue: &Queue) -> Result<()> {
    queue.observer.create_topic(
        "dlq.jobs.resent",
        1,
        &[("cleanup.policy", "compact,delete")],
    )?;

    queue.observer.send(
        "jobs",
        0,
        ["first", "second"].map(|value| (None, value.to_owned())),
        &[],
    )?;

    queue.add_letters("workers", "jobs", [(0, 0, "-"), (0, 1, "-")])?;

    let sent = start(&queue.address, &format!("{RESEND} jobs:0:0"))?.succeed(PATIENCE)?;
    has(
        &sent.errors,
        &["forgets which records were sent, unless it gets cleanup.policy=delete,retention.ms=-1."],
    )?;

    queue.delete_first_two("dlq.jobs.resent")?;
    has(
        &queue.run("dead-letters --group workers")?,
        &["jobs:0:0  perhaps sent"],
    )?;

    has(
        &queue.fail(RESEND)?.output,
        &[
            "Skipped jobs:0:0: It may have been sent",
            "Skipped 2 letters.",
        ],
    )?;

    has(
        &queue.run(&format!("{RESEND} --include-uncertain jobs:0:1"))?,
        &["Sent 1 record again."],
    )?;
    has(
        &queue.fail(RESEND)?.output,
        &["An earlier command had sent 1 record. Skipped 1 letter."],
    )?;

    same(
        "the values",
        &["first", "second"].map(str::to_owned),
        &queue.values(0, 2)?,
    )
}

fn warnings(queue: &Queue) -> Result<()> {
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", &queue.address)
        .set("transactional.id", "one")
        .create()?;
    producer.init_transactions(PATIENCE)?;

    // Each marker takes an offset, and the last transaction stays open.
    for commits in [Some(true), Some(false), None] {
        producer.begin_transaction()?;
        producer
            .send(BaseRecord::to("jobs").partition(0).key("k").payload("job"))
            .map_err(|(error, _)| error)?;
        producer.flush(PATIENCE)?;

        match commits {
            Some(true) => producer.commit_transaction(PATIENCE)?,
            Some(false) => producer.abort_transaction(PATIENCE)?,
            None => {}
        }
    }

    queue
        .observer
        .create_topic("prices", 1, &[("cleanup.policy", "compact")])?;
    queue.add_letters("workers", "jobs", [0, 2, 4].map(|offset| (0, offset, "-")))?;
    queue.add_letters("workers", "prices", [(0, 0, "copy")])?;

    let warned = |line| {
        start(&queue.address, line)?
            .succeed(PATIENCE)
            .map(|finished| finished.errors)
    };

    let expected = [
        "prices is compacted",
        "2 records whose transaction was aborted",
        "beginning with jobs:0:2.",
    ];
    has(&warned("dead-letters --group workers --resend")?, &expected)?;

    same(
        "the warnings",
        &[],
        &warned("dead-letters --group workers --resend jobs:0:0")?,
    )?;

    has(
        &queue.fail(RESEND)?.output,
        &[
            "Skipped jobs:0:2: Its transaction was aborted",
            "Skipped jobs:0:4: Its transaction",
        ],
    )
}

fn dated_ahead(queue: &Queue) -> Result<()> {
    let no_limit = i64::MAX.to_string();
    queue
        .observer
        .create_topic("plans", 1, &[("message.timestamp.after.max.ms", &no_limit)])?;
    queue.observer.send_at("plans", 0, "ahead", &[1 << 43])?;
    queue.add_letters("workers", "plans", [(0, 0, "-")])?;

    has(
        &queue.run("dead-letters --group workers")?,
        &["dated after its letter", "value: ahead"],
    )?;

    has(
        &queue.fail(RESEND)?.output,
        &[
            "Skipped plans:0:0: The record is dated after",
            "--include-uncertain",
        ],
    )?;

    for summary in ["Sent 1 record again.", "Sent 0 records again."] {
        has(
            &queue.run(&format!("{RESEND} --include-uncertain"))?,
            &[summary],
        )?;
    }

    Ok(())
}

fn once(queue: &Queue) -> Result<()> {
    const COUNT: i64 = 1500;

    let mut jobs = Vec::new();
    for partition in 0..2 {
        jobs.push(
            queue
                .observer
                .send_numbered("jobs", partition, "job", COUNT as usize)?,
        );

        queue.add_letters(
            "workers",
            "jobs",
            (0..COUNT).map(|offset| (partition, offset, "-")),
        )?;
    }

    // A command has announced a batch that has arrived, and one that it has never sent.
    queue.run(&format!("{RESEND} jobs:0:0"))?;

    let announcement = queue.observer.records("dlq.jobs.resent")?.remove(0).value;
    queue.observer.delete_topic("dlq.jobs.resent")?;

    wait_for("the deletion", PATIENCE, || {
        queue
            .observer
            .topics()
            .ok()
            .filter(|it| !it.contains_key("dlq.jobs.resent"))
    })?;

    queue.observer.create_topic("dlq.jobs.resent", 1, &[])?;
    queue.produce(
        "dlq.jobs.resent",
        &format!("a=b\tworkers\t{announcement}\na=b\tworkers\tsending 999999 jobs 0 {COUNT} 1 2\n"),
    )?;

    has(
        &queue.run("dead-letters --group workers jobs:0:0 jobs:0:2")?,
        &["jobs:0:0  being sent", "jobs:0:2  being sent"],
    )?;
    has(
        &queue.run(&format!("{RESEND} jobs:0:0 jobs:0:2"))?,
        &["Sent 2 records again. An earlier command had sent 1 record."],
    )?;

    let entries = || {
        queue
            .observer
            .watermarks("dlq.jobs.resent", 0)
            .map(|(_, end)| end)
    };

    for _ in 0..5 {
        let before = entries()?;
        let mut command = start(&queue.address, RESEND)?;
        while entries()? == before && command.is_running() {}
        command.kill();
    }

    let rivals = (0..3)
        .map(|_| start(&queue.address, RESEND))
        .collect::<Result<Vec<_>>>()?;
    rivals
        .into_iter()
        .try_for_each(|rival| rival.succeed(PATIENCE).map(drop))?;

    for (partition, jobs) in (0..).zip(jobs) {
        let mut expected = Vec::from_iter(jobs.into_iter().map(|it| it.value));
        let mut found = queue.values(partition, COUNT)?;
        expected.sort();
        found.sort();
        same("the records that were sent again", &expected, &found)?;
    }

    Ok(())
}

fn offline() -> Result<()> {
    let mut nodes = nodes::with_roles([(1, Roles::Combined), (2, Roles::Broker)])?
        .settings(SETTINGS)
        .start()?;
    let address = nodes[1].address();
    tool(
        &address,
        "kafka-topics --create --topic dlq.jobs --replica-assignment 2",
    )?;
    nodes[2].stop()?;

    let finished = start(
        &address,
        "dead-letters --group workers --dead-letter-topic dlq.jobs",
    )?
    .finish(PATIENCE)?;
    ensure!(
        !finished.status.success(),
        "the command has succeeded: {finished:?}"
    );

    has(
        &[finished.text()],
        &["The partition dlq.jobs-0 has no leader."],
    )
}
