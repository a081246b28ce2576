//! `dohle mirror` between two nodes: what it refuses, and what `verify` finds. The guides run its ordinary uses.

use std::fs;
use std::os::unix::fs::FileExt;
use std::process::Command;

use anyhow::{Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions, binary};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::stage::trial_with_brokers;

const VERIFY: &str = "mirror verify --mirror main";
const AUTHORIZER: [&str; 2] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
];

pub(crate) fn trials() -> Vec<Trial> {
    let trial = |name: &str, body: fn(&mut Pair) -> Result<()>| {
        trial_with_brokers(format!("mirror_command::{name}"), move || {
            body(&mut Pair::start(&[])?).map(|()| Completion::Completed)
        })
    };

    vec![
        trial(
            "wrong_settings_change_nothing_and_show_no_secret",
            wrong_settings,
        ),
        trial(
            "verify_finds_lag_other_offsets_and_a_changed_byte",
            differences,
        ),
        trial(
            "verify_accepts_compaction_but_not_a_missed_tombstone",
            compaction,
        ),
        trial("records_are_given_up_only_on_request", giving_up),
        trial(
            "cut_over_of_a_team_tells_the_truth_about_its_newest_topics",
            newest_topics,
        ),
        trial(
            "reversal_needs_the_cleanup_policy_of_the_other_cluster",
            other_cleanup_policy,
        ),
        trial_with_brokers(
            "mirror_command::batch_beyond_the_memory_limit_holds_up_only_its_partition",
            || {
                let copy = Broker::start(BrokerOptions::with(&["memory.limit.bytes=67108864"]))?;
                large_batch(&Pair {
                    source: Broker::start(BrokerOptions::default())?,
                    copy,
                })
                .map(|()| Completion::Completed)
            },
        ),
        trial_with_brokers(
            "mirror_command::reversal_lets_no_revoked_user_back_in",
            || revocations(&Pair::start(&AUTHORIZER)?).map(|()| Completion::Completed),
        ),
    ]
}

fn start(broker: &Broker, line: &str) -> Result<Running> {
    let mut command = Command::new(binary()?);
    command
        .args(line.split(' '))
        .args(["--bootstrap-server", &broker.bootstrap()]);
    Running::start(line, command)
}

/// Runs a command that must end with this status and print these words. Returns all that it has printed.
pub(crate) fn run(broker: &Broker, line: &str, status: i32, words: &str) -> Result<String> {
    let finished = start(broker, line)?.finish(PATIENCE)?;
    let text = finished
        .text()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    ensure!(
        finished.status.code() == Some(status) && text.contains(words),
        "{line}: no {status}, {words:?}: {finished:?}"
    );

    Ok(text)
}

struct Pair {
    source: Broker,
    /// The broker with the copy, which never compacts.
    copy: Broker,
}

impl Pair {
    fn start(settings: &[&str]) -> Result<Self> {
        let start = |own| {
            Broker::start(BrokerOptions::with(
                &[settings, &["offsets.topic.num.partitions=1", own]].concat(),
            ))
        };

        Ok(Self {
            source: start("log.cleaner.backoff.ms=20")?,
            copy: start("log.cleaner.enable=false")?,
        })
    }

    /// Mirrors the topic `orders` with three records.
    fn create(&self, topic_options: &str) -> Result<()> {
        run(
            &self.source,
            &format!("kafka-topics --create --topic orders{topic_options}"),
            0,
            "",
        )?;

        self.produce("a\t1\nb\t1\nc\t1\n")?;

        let settings = "--config mirror.offsets.sync.interval.ms=100 --config mirror.delete.retention.check.enable=false";
        let line = format!(
            "mirror create --mirror main --source {} {settings}",
            self.source.bootstrap()
        );
        run(&self.copy, &line, 0, "It copies 1 topic.")?;

        run(&self.copy, VERIFY, 0, "Compared 3 offsets in 1 partition").map(drop)
    }

    /// Sends lines of a key, a tab and a value, which is `-` for a tombstone.
    fn produce(&self, lines: &str) -> Result<()> {
        let line = "kafka-console-producer --topic orders --reader-property parse.key=true --reader-property null.marker=-";
        let mut producer = start(&self.source, line)?;
        producer.write(lines)?;
        producer.succeed(PATIENCE).map(drop)
    }
}

fn wrong_settings(Pair { source, copy }: &mut Pair) -> Result<()> {
    let create = format!(
        "mirror create --mirror main --source {}",
        source.bootstrap()
    );
    let file = source.data().with_file_name("main.properties");
    let with_file = format!("{create} --mirror-config {}", file.display());
    fs::write(&file, "security.protocol=SSL\nssl.key.password=hunter2\n")?;
    ensure!(!run(copy, &with_file, 1, "ssl.key.password")?.contains("hunter2"));

    run(
        copy,
        &format!("{create} --config topic.include=a"),
        1,
        "topic.include",
    )?;

    run(
        copy,
        &format!("{create} --topics a --config topics.include=b"),
        1,
        "twice",
    )?;

    run(copy, &format!("{create} --force"), 1, "--force")?;
    run(source, &create, 1, "Nothing was changed.")?;
    run(copy, "mirror pause --mirror main", 1, "no mirror main")?;

    run(source, "kafka-topics --create --topic orders", 0, "")?;
    fs::write(
        &file,
        "\u{feff}# saved on Windows\r\ntopics.include = orders \r\nclient.id=copy",
    )?;

    run(copy, &with_file, 0, "Raised dohle.version to 2.")?;
    run(copy, &create, 1, "exists already")?;
    run(
        copy,
        "mirror pause --mirror main --topics orders,odrers",
        1,
        "matches odrers",
    )?;

    run(copy, "mirror delete --mirror main", 1, "not stopped")?;
    run(
        copy,
        "mirror alter --mirror main --groups billing --delete-config client.id",
        0,
        "",
    )?;

    run(
        copy,
        "mirror alter --mirror main --config mirror.topic.properties.exclude=retention.ms",
        0,
        "",
    )?;

    let end_archive = "mirror alter --mirror main --delete-config mirror.topic.properties.exclude";
    run(
        copy,
        end_archive,
        1,
        "retention.ms, so these topics take that from the source: orders",
    )?;

    run(copy, &format!("{end_archive} --yes"), 0, "Changed")?;
    run(
        source,
        "mirror read-only --topics orders",
        0,
        "Read-only: orders",
    )?;

    run(source, "mirror writable --topics .*", 0, "Writable: orders")?;

    let described: Value = serde_json::from_str(&run(copy, "mirror describe --json", 0, "")?)?;
    let mirror = &described["mirrors"][0];
    let settings = json!({ "bootstrap.servers": source.bootstrap(), "topics.include": "orders", "groups.include": "billing" });
    ensure!(
        mirror["settings"] == settings && mirror["topics"][0]["state"] == "mirroring",
        "{mirror}"
    );

    Ok(())
}

fn differences(pair: &mut Pair) -> Result<()> {
    let Pair { source, copy } = &*pair;
    let commit = |broker, offset| {
        let line = format!(
            "kafka-consumer-groups --group billing --topic orders --reset-offsets --to-offset {offset}"
        );
        run(broker, &format!("{line} --execute"), 0, "NEW-OFFSET")
    };

    pair.create("")?;
    commit(source, 2)?;
    run(copy, VERIFY, 0, "and 1 group")?;
    run(
        copy,
        &format!("{VERIFY} --source {}", copy.bootstrap()),
        1,
        "leads to the cluster",
    )?;

    run(copy, "mirror pause --mirror main", 0, "Paused")?;
    pair.produce("d\t1\n")?;
    run(
        copy,
        VERIFY,
        3,
        "incomplete: orders-0: The offsets 3 to 3 are not copied yet.",
    )?;

    commit(source, 1)?;
    run(
        copy,
        VERIFY,
        1,
        "difference: group billing: Its offset in orders-0 is 1 at the source, and 2 here.",
    )?;

    run(
        source,
        "kafka-topics --alter --topic orders --partitions 2",
        0,
        "",
    )?;

    run(
        copy,
        VERIFY,
        1,
        "difference: orders: The mirror lacks 1 partition.",
    )?;

    run(copy, "mirror resume --mirror main", 0, "Resumed")?;
    run(copy, VERIFY, 0, "The mirror equals its source.")?;

    let segment = fs::File::options()
        .write(true)
        .open(copy.data().join("orders-0/00000000000000000000.log"))?;
    segment.write_all_at(b"9", segment.metadata()?.len() - 2)?;

    run(
        copy,
        VERIFY,
        1,
        "difference: orders-0: The mirror's batch at offset 3 is damaged.",
    )
    .map(drop)
}

fn compaction(pair: &mut Pair) -> Result<()> {
    let settings = [
        "cleanup.policy=compact",
        "segment.ms=1",
        "min.cleanable.dirty.ratio=0",
        "delete.retention.ms=0",
    ];

    pair.create(
        &settings
            .map(|setting| format!(" --config {setting}"))
            .concat(),
    )?;

    let observer = Observer::new(&pair.source.bootstrap())?;
    let compact_until = |key: &str, count: usize| {
        wait_for("compaction at the source", PATIENCE, || {
            pair.produce("filler\t1\n").ok()?;

            let records = observer.payloads("orders").ok()?;
            (records
                .iter()
                .filter(|it| it.key.as_deref() == Some(key))
                .count()
                == count)
                .then_some(())
        })
    };

    pair.produce("a\t2\n")?;
    compact_until("a", 1)?;
    run(&pair.copy, VERIFY, 0, "compared by record and key")?;

    run(&pair.copy, "mirror pause --mirror main", 0, "")?;
    pair.produce("b\t-\n")?;
    compact_until("b", 0)?;
    run(&pair.copy, "mirror resume --mirror main", 0, "")?;

    run(
        &pair.copy,
        VERIFY,
        1,
        "The record at offset 1 is the current one of its key only in the mirror.",
    )
    .map(drop)
}

fn giving_up(pair: &mut Pair) -> Result<()> {
    let copy = &pair.copy;
    pair.create("")?;
    wait_for("the first copy", PATIENCE, || {
        run(copy, "mirror describe --json", 0, "\"has_caught_up\": true").ok()
    })?;
    run(copy, "mirror pause --mirror main", 0, "")?;
    pair.produce("d\t1\ne\t1\n")?;
    pair.produce("f\t1\n")?;

    let file = copy.data().with_file_name("offsets.json");
    fs::write(
        &file,
        r#"{"version":1,"partitions":[{"topic":"orders","partition":0,"offset":5}]}"#,
    )?;

    run(
        &pair.source,
        &format!("kafka-delete-records --offset-json-file {}", file.display()),
        0,
        "",
    )?;

    run(copy, "mirror resume --mirror main", 0, "")?;

    wait_for("the failure", PATIENCE, || {
        run(
            copy,
            "mirror describe",
            0,
            "orders-0 has failed (overtaken)",
        )
        .ok()
    })?;

    let stopping = start(copy, "mirror stop --mirror main --quiet-time 0")?;
    run(
        copy,
        "mirror stop --mirror main --quiet-time 0 --timeout 1",
        1,
        "Nothing was changed.",
    )?;

    stopping.wait_for_error(&["Waiting", "orders"], PATIENCE)?;
    stopping.signal(Signal::INT);
    ensure!(stopping.finish(PATIENCE)?.status.code() == Some(130));

    let plan = run(
        copy,
        "mirror recover --mirror main",
        1,
        "orders-0 overtaken 0 to 2 3 to 4 5",
    )?;

    ensure!(plan.contains("Until it has caught up"), "{plan}");

    run(
        copy,
        "kafka-get-offsets --topic orders --time earliest",
        0,
        "orders:0:0",
    )?;

    run(
        copy,
        "mirror recover --mirror main --yes",
        0,
        "Recovering: orders",
    )?;

    run(copy, VERIFY, 0, "Compared 1 offset")?;

    let dry_run = "mirror stop --mirror main --quiet-time 0 --timeout 1 --dry-run";
    wait_for("a dry run", PATIENCE, || {
        run(copy, dry_run, 0, "would stop for good: orders").ok()
    })?;
    run(copy, "kafka-topics --create --topic clash", 0, "")?;
    run(&pair.source, "kafka-topics --create --topic clash", 0, "")?;
    run(copy, dry_run, 1, "No cut-over was possible")?;

    pair.source.kill();
    run(
        copy,
        "mirror stop --mirror main --topics orders --force",
        0,
        "now admit producers: orders",
    )?;

    let mut dump = Command::new(binary()?);
    dump.args(["kafka-dump-log", "--deep-iteration", "--files"])
        .arg(copy.data().join("orders-0/00000000000000000005.log"));

    let dumped = Running::start("kafka-dump-log", dump)?
        .succeed(PATIENCE)?
        .text();
    ensure!(dumped.contains("controlType: PRODUCER_RESET"), "{dumped}");

    Ok(())
}

fn newest_topics(pair: &mut Pair) -> Result<()> {
    let Pair { source, copy } = &*pair;
    pair.create("")?;

    let stop = "mirror stop --mirror main --topics orders.* --quiet-time 0";
    run(source, "kafka-topics --create --topic orders2", 0, "")?;
    run(
        copy,
        &format!("{stop} --dry-run"),
        0,
        "would stop for good: orders, orders2",
    )?;

    run(source, "kafka-topics --create --topic orders3", 0, "")?;

    let reset = "kafka-consumer-groups --group busy --topic orders3 --reset-offsets --to-earliest --execute";
    run(source, reset, 0, "")?;

    let _consumer = start(
        source,
        "kafka-console-consumer --topic orders3 --group busy",
    )?;
    wait_for("the member", PATIENCE, || {
        run(source, "kafka-consumer-groups --list --state", 0, "Stable").ok()
    })?;

    let told = run(
        copy,
        &format!("{stop} --timeout 3"),
        1,
        "busy still has members",
    )?;

    // The mirror may have found the topic by itself in the meantime.
    let has_stopped = run(copy, "mirror describe", 0, "")?.contains("orders stopped");
    ensure!(
        told.contains("Nothing was changed.") != has_stopped,
        "{told}"
    );

    Ok(())
}

fn other_cleanup_policy(pair: &mut Pair) -> Result<()> {
    let Pair { source, copy } = &*pair;
    pair.create("")?;
    run(copy, "mirror stop --mirror main --force", 0, "")?;

    let compact = "kafka-configs --alter --topic orders --add-config cleanup.policy=compact";
    run(copy, compact, 0, "")?;

    let reverse = format!(
        "mirror reverse --mirror back --source {} --yes",
        copy.bootstrap()
    );
    run(
        source,
        &reverse,
        1,
        "set the other cluster's cleanup.policy here",
    )?;

    run(source, compact, 0, "")?;
    run(source, &reverse, 0, "are read-only: orders").map(drop)
}

fn large_batch(pair: &Pair) -> Result<()> {
    let source = Observer::new(&pair.source.bootstrap())?;
    let copy = Observer::new(&pair.copy.bootstrap())?;
    pair.create("")?;
    source.create_replicated_topic("blobs", 1, 1, &[("max.message.bytes", "20000000")])?;
    source.send(
        "blobs",
        0,
        [(None, "x".repeat(17 << 20))],
        &[("message.max.bytes", "20000000")],
    )?;

    let is_named = || {
        run(
            &pair.copy,
            "mirror describe --partitions",
            0,
            "Its next batch is too large",
        )
        .ok()
    };

    wait_for("the remedy", PATIENCE, is_named)?;
    pair.produce("d\t1\n")?;
    wait_for("the other topic", PATIENCE, || {
        copy.records("orders").ok().filter(|it| it.len() == 4)
    })
    .map(drop)
}

fn revocations(pair: &Pair) -> Result<()> {
    let Pair { source, copy } = pair;

    let change = |broker, verb, user| {
        run(
            broker,
            &format!(
                "kafka-acls {verb} --allow-principal User:{user} --operation Read --topic orders"
            ),
            0,
            "",
        )
    };

    change(source, "--add", "bob")?;
    change(source, "--add", "eve")?;
    pair.create("")?;
    run(copy, "mirror stop --mirror main --force", 0, "")?;
    change(copy, "--remove --force", "eve")?;

    let often = "--config mirror.metadata.refresh.interval.ms=100";
    let reverse = format!(
        "mirror reverse --mirror back --source {} {often}",
        copy.bootstrap()
    );
    ensure!(run(source, &reverse, 1, "--keep-grants")?.contains("User:eve"));

    change(source, "--remove --force", "eve")?;
    run(
        source,
        &format!("{reverse} --follow-retention --dry-run"),
        0,
        "will raise dohle.version to 2.",
    )?;

    ensure!(
        run(source, &reverse, 0, "are read-only: orders")?.contains("Raised dohle.version to 2.")
    );

    change(copy, "--add", "carl")?;
    wait_for("a new grant", PATIENCE, || {
        run(source, "kafka-acls --list", 0, "User:carl").ok()
    })?;
    change(copy, "--remove --force", "bob")?;

    let is_revoked =
        || run(source, "kafka-acls --list", 0, "").is_ok_and(|acls| !acls.contains("User:bob"));
    wait_for("the revocation", PATIENCE, || is_revoked().then_some(()))?;

    // The second reversal uses the mirror that was stopped.
    run(source, "mirror stop --mirror back --force", 0, "")?;
    change(source, "--remove --force", "carl")?;

    ensure!(
        run(
            copy,
            "mirror reverse --mirror main --yes",
            1,
            "--keep-grants"
        )?
        .contains("User:carl")
    );

    run(
        copy,
        "mirror reverse --mirror main --yes --keep-grants",
        0,
        "are read-only: orders",
    )
    .map(drop)
}
