//! `dohle rebalance` and `dohle drain`, against brokers with racks and two disks that require a login.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::nodes::Nodes;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rustix::process::Signal;

use crate::monitoring::get;
use crate::stage::trial_with_brokers;
use crate::tool_cluster::{Server, ToolCluster, call, start, until};

const PARTITIONS: i32 = 6;
/// Slow enough that no partition with records arrives while a test looks at it.
const CRAWL: &str = "--yes --throttle 1KB --max-moves 2";
/// A throttle lets the first fetch pass, so that must be a small part of a partition.
const SETTINGS: [&str; 3] = [
    "secured",
    "replica.fetch.max.bytes=2048",
    "replica.fetch.wait.max.ms=100",
];

pub(crate) fn trials() -> Vec<Trial> {
    let completed = |()| Completion::Completed;
    vec![
        trial_with_brokers(
            "balancing::broker_is_filled_and_drained_under_load",
            move || fill_and_drain(Server::Dohle).map(completed),
        ),
        trial_with_brokers(
            "balancing::interrupted_runs_leave_what_users_have_set",
            move || interruptions(Server::Dohle).map(completed),
        ),
        trial_with_brokers(
            "balancing::console_shows_the_plan_of_the_controller",
            move || automatic_plan().map(completed),
        ),
        trial_with_brokers("balancing::cordoned_disk_is_emptied", move || {
            cordoned_disk().map(completed)
        }),
        trial_with_brokers(
            "balancing::move_with_the_last_copy_is_not_cancelled",
            move || last_copy().map(completed),
        ),
        // It starts six JVMs: `make test FILTER="balancing::apache_kafka --include-ignored"`.
        trial_with_brokers("balancing::apache_kafka", move || {
            fill_and_drain(Server::Kafka)
                .and_then(|()| interruptions(Server::Kafka))
                .map(completed)
        })
        .with_ignored_flag(true),
    ]
}

/// Three brokers, of which the third is empty.
struct Scene {
    cluster: ToolCluster,
    observer: Observer,
}

impl Scene {
    fn new(server: Server<'_>, settings: &[&str]) -> Result<Self> {
        let cluster = ToolCluster::start(server, 3, &[&SETTINGS, settings].concat())?;
        Ok(Self {
            observer: Observer::new(&cluster.nodes.bootstrap())?,
            cluster,
        })
    }

    fn with_orders(self) -> Result<Self> {
        self.create("orders", &["1:2"; PARTITIONS as usize].join(","))?;
        (0..PARTITIONS).try_for_each(|partition| self.fill("orders", partition))?;
        Ok(self)
    }

    fn nodes(&self) -> &Nodes {
        &self.cluster.nodes
    }

    fn create(&self, topic: &str, assignment: &str) -> Result<()> {
        self.call(&format!(
            "kafka-topics --create --topic {topic} --replica-assignment {assignment}"
        ))
        .map(drop)
    }

    fn fill(&self, topic: &str, partition: i32) -> Result<()> {
        let records = (0..200).map(|_| (None, "x".repeat(1000)));
        self.observer
            .send(topic, partition, records, &[("batch.size", "4096")])
            .map(drop)
    }

    /// Adds the options with which a user logs in: `secure` or `guest`.
    fn line_of(&self, user: &str, words: &str) -> String {
        let address = self.cluster.address_of("SASL_SSL");
        let folder = self.nodes().folder().display();
        format!("{words} --bootstrap-server {address} --command-config {folder}/{user}.properties")
    }

    fn line(&self, words: &str) -> String {
        self.line_of("secure", words)
    }

    fn call(&self, words: &str) -> Result<String> {
        Ok(call(&self.line(words))?.join("\n"))
    }

    fn says(&self, words: &str, expected: &str) -> Result<()> {
        until(&self.line(words), |lines| {
            lines.iter().any(|line| line.contains(expected))
        })
    }

    fn refuses(&self, user: &str, words: &str, reason: &str) -> Result<()> {
        ends_with(
            &start(&self.line_of(user, words))?.finish(PATIENCE)?,
            1,
            reason,
        )
    }

    /// Allows the guest operations, and waits until its plan shows this text.
    fn allow(&self, operations: &str, expected: &str) -> Result<()> {
        self.call(&format!(
            "kafka-acls --add --allow-principal User:guest {operations}"
        ))?;
        until(&self.line_of("guest", "rebalance"), |lines| {
            lines.iter().any(|line| line.contains(expected))
        })
    }

    fn has_voters(&self, count: usize) -> Result<()> {
        let line = format!(
            "kafka-metadata-quorum --bootstrap-server {} describe --replication",
            self.cluster.address()
        );

        until(&line, |lines| {
            lines
                .iter()
                .filter(|it| it.contains("Leader") || it.contains("Follower"))
                .count()
                == count
        })
    }

    /// The replicas of each partition of a topic.
    fn replicas(&self, topic: &str) -> Result<Vec<String>> {
        let described = self.call(&format!("kafka-topics --describe --topic {topic}"))?;
        Ok(described
            .lines()
            .filter_map(|line| line.split("Replicas: ").nth(1)?.split_whitespace().next())
            .map(str::to_owned)
            .collect())
    }

    /// The throttles, cordons and journals in the cluster, as `NAME=VALUE`.
    fn settings(&self) -> Result<BTreeSet<String>> {
        let mut settings = BTreeSet::new();
        for kind in ["topics", "brokers", "client-metrics"] {
            let described = self.call(&format!("kafka-configs --describe --entity-type {kind}"))?;
            let entries = described
                .lines()
                .filter(|line| line.starts_with("  "))
                .filter_map(|line| line.split_whitespace().next());
            settings.extend(
                entries
                    .filter(|entry| {
                        [
                            "throttled",
                            "bytes.per.second",
                            "cordoned",
                            "metrics=",
                            "match=",
                        ]
                        .iter()
                        .any(|it| entry.contains(it))
                    })
                    .map(str::to_owned),
            );
        }

        Ok(settings)
    }

    fn has_settings(&self, expected: &[&str]) -> Result<()> {
        let is_expected = || {
            self.settings()
                .is_ok_and(|settings| settings.iter().eq(expected))
                .then_some(())
        };

        wait_for("the settings", PATIENCE, is_expected)
            .with_context(|| format!("{:?} instead of {expected:?}", self.settings()))
    }

    /// The reassignments that are under way.
    fn moving(&self, topic: &str) -> Result<usize> {
        Ok(self
            .call("kafka-reassign-partitions --list")?
            .lines()
            .filter(|line| line.starts_with(topic))
            .count())
    }

    /// Starts a run, and waits until it copies two partitions.
    fn crawl(&self, command: &str) -> Result<Running> {
        let run = start(&self.line(&format!("{command} {CRAWL}")))?;
        wait_for("two moves", PATIENCE, || {
            (self.moving("orders").ok()? == 2).then_some(())
        })
        .with_context(|| run.last_words())?;
        Ok(run)
    }
}

fn ends_with(finished: &Finished, status: i32, text: &str) -> Result<()> {
    ensure!(
        finished.status.code() == Some(status) && finished.text().contains(text),
        "{}: {}",
        finished.status,
        finished.text()
    );

    Ok(())
}

fn fill_and_drain(server: Server<'_>) -> Result<()> {
    let mut scene =
        Scene::new(server, &["controller.quorum.auto.join.enable=true"])?.with_orders()?;
    let before = scene.replicas("orders")?;
    scene.says("rebalance", "Add --yes")?;
    scene.refuses("guest", "rebalance", "needs Describe on the cluster")?;

    // In the end, the guest has the least rights that the manual names.
    scene.allow(
        "--cluster --operation Alter --operation AlterConfigs",
        "may not describe, such as",
    )?;
    scene.refuses("guest", "drain 2 --yes", "Allow it Describe on all topics")?;

    scene.has_voters(3)?;
    scene.refuses(
        "guest",
        "drain 2 --unregister",
        "Allow it Describe on all topics",
    )?;

    scene.allow(
        "--topic * --operation Describe --operation AlterConfigs",
        "Add --yes",
    )?;
    scene.refuses("secure", "drain 44 --yes", "No broker 44 is registered")?;
    scene.refuses("secure", "drain 2 3 --unregister", "no majority")?;
    scene.refuses("secure", "drain 2 3 --yes", "Too few brokers remain")?;
    scene.refuses("secure", "drain 2 --unregister", "still hold")?;

    ensure!(
        scene.replicas("orders")? == before,
        "a dry run or a refusal has moved replicas"
    );

    scene.has_settings(&[])?;

    let is_done = AtomicBool::new(false);
    let producer = Observer::new(&scene.nodes().bootstrap())?;
    let (moved, acknowledged) = std::thread::scope(|scope| {
        let is_done = &is_done;
        let load = scope.spawn(move || -> Result<Vec<_>> {
            let rounds = (0..2000).take_while(|_| !is_done.load(Ordering::Relaxed));
            let sent = rounds.map(|round| {
                producer.send_numbered("orders", round % PARTITIONS, &format!("round-{round}"), 5)
            });
            Ok(sent.collect::<Result<Vec<_>>>()?.concat())
        });

        let moved = move_there_and_back(&scene);
        is_done.store(true, Ordering::Relaxed);
        (moved, load.join().expect("the producer does not panic"))
    });

    moved?;
    let acknowledged = acknowledged?;
    let stored = scene.observer.records("orders")?;
    ensure!(
        !acknowledged.is_empty() && acknowledged.iter().all(|record| stored.contains(record)),
        "records are lost"
    );
    ensure!(
        stored.len() == acknowledged.len() + 200 * PARTITIONS as usize,
        "records are lost or stored twice"
    );

    scene.refuses("secure", "drain 3 --unregister --timeout 0", "still run")?;
    scene.cluster.nodes[3].stop()?;
    ensure!(
        call(&scene.line_of("guest", "drain 3 --unregister"))?
            .contains(&"Controller 3 no longer votes.".to_owned())
    );

    scene.call("drain 3 --unregister")?;
    scene.has_voters(2)?;
    until(
        &scene.line("kafka-cluster list-endpoints --include-fenced-brokers"),
        |lines| lines.len() == 3,
    )?;

    scene.refuses(
        "secure",
        "drain 3 --cancel --timeout 0",
        "No broker 3 is registered",
    )?;

    // It comes back with its cordon.
    scene.cluster.nodes.start(3)?;
    scene.says("rebalance", "Broker 3 is cordoned")?;
    scene.call("drain 3 --cancel")?;
    scene.says("rebalance", "Add --yes")?;

    scene.has_settings(&[])
}

fn move_there_and_back(scene: &Scene) -> Result<()> {
    call(&scene.line_of("guest", "rebalance --yes"))?;
    scene.says("rebalance", "The cluster is balanced.")?;

    // One broker may also have the only replica of `__consumer_offsets`.
    let replicas = scene.replicas(".*")?;
    for id in ['1', '2', '3'] {
        ensure!(
            (4..=5).contains(&replicas.iter().filter(|it| it.contains(id)).count()),
            "{replicas:?}"
        );
        ensure!(
            (2..=3).contains(&replicas.iter().filter(|it| it.starts_with(id)).count()),
            "{replicas:?}"
        );
    }

    for disk in &scene.nodes()[3].log_directories {
        let held = fs::read_dir(disk)?
            .flatten()
            .filter(|entry| entry.file_name().to_string_lossy().starts_with("orders-"));
        ensure!(held.count() > 0, "{} lacks its share", disk.display());
    }

    scene.has_settings(&[])?;

    for _ in 0..2 {
        let drained = call(&scene.line_of("guest", "drain 3 --yes"))?.join("\n");
        ensure!(
            drained.ends_with("Broker 3 holds no replicas."),
            "{drained}"
        );
    }

    ensure!(scene.replicas(".*")?.iter().all(|it| !it.contains('3')));

    scene.has_settings(&["cordoned.log.dirs=*"])
}

fn cordoned_disk() -> Result<()> {
    let scene = Scene::new(Server::Dohle, &[])?.with_orders()?;
    let disk = scene.nodes()[1].log_directories[0].clone();
    let held = || -> Result<usize> {
        let names = fs::read_dir(&disk)?
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned());
        Ok(names
            .filter(|name| name.starts_with("orders-") && !name.ends_with("-delete"))
            .count())
    };

    ensure!(held()? > 0);

    scene.call(&format!(
        "kafka-configs --alter --broker 1 --add-config cordoned.log.dirs={}",
        disk.display()
    ))?;
    scene.says("kafka-configs --describe --broker 1", "cordoned.log.dirs")?;
    scene.call("rebalance --yes")?;

    wait_for("an empty disk", PATIENCE, || {
        (held().ok()? == 0).then_some(())
    })?;
    scene.says("rebalance", "The cluster is balanced.")
}

fn interruptions(server: Server<'_>) -> Result<()> {
    let mut scene = Scene::new(server, &[])?.with_orders()?;
    let users = [
        "follower.replication.throttled.rate=77000000",
        "leader.replication.throttled.replicas=0:1",
    ];
    scene.call(&format!(
        "kafka-configs --alter --broker 3 --add-config {}",
        users[0]
    ))?;

    scene.call(&format!(
        "kafka-configs --alter --topic orders --add-config {}",
        users[1]
    ))?;
    scene.has_settings(&users)?;

    let before = scene.replicas("orders")?;

    let interrupted = scene.crawl("rebalance")?;
    interrupted.signal(Signal::INT);
    ends_with(&interrupted.finish(PATIENCE)?, 130, "Cancelled 2 moves")?;
    scene.has_settings(&users)?;
    wait_for("the former replicas in their order", PATIENCE, || {
        (scene.replicas("orders").ok()? == before).then_some(())
    })?;

    // A suspended run that is ended after another has taken over leaves that one alone.
    let suspended = scene.crawl("rebalance")?;
    suspended.signal(Signal::STOP);

    let cancelled = scene.crawl("rebalance")?;
    cancelled.wait_for_lines("Resuming 2 moves", 1, PATIENCE)?;
    [Signal::TERM, Signal::CONT]
        .into_iter()
        .for_each(|signal| suspended.signal(signal));

    ends_with(&suspended.finish(PATIENCE)?, 1, "has taken over")?;
    ensure!(
        scene.call("drain 3 --cancel")?.contains("no run to cancel")
            && scene.moving("orders")? == 2
    );
    ensure!(
        scene
            .call("rebalance --cancel")?
            .contains("Cancelled 2 moves")
    );

    ends_with(&cancelled.finish(PATIENCE)?, 1, "has cancelled this one")?;
    scene.has_settings(&users)?;

    // A run neither waits for a lost broker for ever, nor calls its plan complete.
    let impatient = scene.crawl("rebalance --timeout 0")?;
    scene.cluster.nodes[3].stop()?;
    ends_with(
        &impatient.finish(PATIENCE)?,
        1,
        "not complete, because brokers are down: 3",
    )?;
    ensure!(scene.moving("orders")? == 0);

    scene.cluster.nodes.start(3)?;
    until(&scene.line("kafka-cluster list-endpoints"), |lines| {
        lines.len() == 4
    })?;

    scene.crawl("rebalance")?.kill();
    ensure!(
        scene
            .settings()?
            .contains("follower.replication.throttled.rate=1000")
    );

    let resumed = scene.call("rebalance --yes")?;
    ensure!(resumed.contains("Resuming 2 moves"), "{resumed}");

    scene.says("rebalance", "The cluster is balanced.")?;
    scene.has_settings(&users)?;
    users_reassignment_is_left_alone(scene)
}

/// A user's move to a broker that is down stays under way, while a run begins and ends.
fn users_reassignment_is_left_alone(mut scene: Scene) -> Result<()> {
    scene.create("own", "1")?;
    scene.create("uneven", "1,1,1,1,1,1")?;
    scene.fill("own", 0)?;

    let file = scene.nodes().folder().join("own.json");
    fs::write(
        &file,
        r#"{"version": 1, "partitions": [{"topic": "own", "partition": 0, "replicas": [3]}]}"#,
    )?;

    scene.call(&format!(
        "kafka-reassign-partitions --execute --throttle 1000 --reassignment-json-file {}",
        file.display()
    ))?;
    scene.cluster.nodes[3].stop()?;

    let balanced = scene.call("rebalance --yes")?;
    ensure!(
        balanced.contains("(own-0), because a move is under way"),
        "{balanced}"
    );
    ensure!(scene.replicas("uneven")?.contains(&"2".to_owned()) && scene.moving("own")? == 1);

    scene.refuses(
        "secure",
        "drain 3 --yes --timeout 1",
        "not come closer to their end for 1 s: own-0.",
    )?;
    ensure!(scene.moving("own")? == 1);

    Ok(())
}

/// A killed run has left a move to two brokers, of which one is down. The other has become the only one in sync.
fn last_copy() -> Result<()> {
    let mut scene = Scene::new(Server::Dohle, &["unclean.leader.election.enable=true"])?;
    scene.create("orders", "2")?;
    scene.fill("orders", 0)?;

    let file = scene.nodes().folder().join("move.json");
    fs::write(
        &file,
        r#"{"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 3]}]}"#,
    )?;

    // The tool names no broker that is down, so a throttle keeps this one out of sync until it has stopped.
    scene.call(
        "kafka-configs --alter --broker 3 --add-config follower.replication.throttled.rate=1",
    )?;
    scene.call("kafka-configs --alter --topic orders --add-config follower.replication.throttled.replicas=0:3")?;
    scene.call(&format!(
        "kafka-reassign-partitions --execute --reassignment-json-file {}",
        file.display()
    ))?;
    scene.cluster.nodes[3].stop()?;

    let journal = "--metrics run/1/1//,move/orders/0/0/2/1+3/// --match client_source_port=none";
    scene.call(&format!(
        "kafka-client-metrics --alter --name dohle-rebalance {journal}"
    ))?;
    scene.says("kafka-topics --describe --topic orders", "Isr: 2,1")?;
    scene.cluster.nodes[2].stop()?;
    scene.says("kafka-topics --describe --topic orders", "Isr: 1\t")?;

    scene.refuses(
        "secure",
        "rebalance --cancel",
        "orders-0: Only its new replicas are in sync",
    )?;
    ensure!(scene.moving("orders")? == 1 && scene.observer.records("orders")?.len() == 200);

    Ok(())
}

fn automatic_plan() -> Result<()> {
    let balancing =
        "auto.balance.enable=true\nauto.balance.delay.ms=200\nauto.balance.max.concurrent.moves=1";
    let scene = Scene::new(
        Server::Dohle,
        &[balancing, "auto.balance.throttle.bytes.per.second=100"],
    )?;
    scene.call("drain 3 --yes")?;

    let scene = scene.with_orders()?;
    let port = free_port();
    let mut console = start(&format!(
        "console --bootstrap-server {} --listen 127.0.0.1:{port}",
        scene.cluster.address()
    ))?;
    console.wait_until_listening(&format!("127.0.0.1:{port}"))?;

    let page = || Ok::<_, anyhow::Error>(get(port, "/brokers?view=moves")?.1);
    scene.call("drain 3 --cancel")?;

    // The broker gets four replicas, of which one is being copied.
    let shows_plan = |page: &String| {
        page.contains("New broker")
            && page.contains("Copied part of orders-")
            && page.matches(">Waiting<").count() >= 3
    };
    let shown = wait_for("the plan", PATIENCE, || page().ok().filter(shows_plan))
        .with_context(|| format!("{:?}", page()))?;
    ensure!(
        shown.matches("The controller<").count() == shown.matches(">Waiting<").count() + 1,
        "{shown}"
    );

    Ok(())
}
