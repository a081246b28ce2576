//! `dohle rebalance` and `dohle drain`, against brokers with racks and two disks that require a login.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::nodes::Nodes;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::{Finished, Running};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rustix::process::Signal;

use crate::stage::trial_with_brokers;
use crate::tool_cluster::{Server, ToolCluster, call, start, until};

const PARTITIONS: i32 = 6;
/// Slow enough that no partition with records arrives while a test looks at it.
const CRAWL: &str = "--execute --throttle 1KB --max-moves 2";
/// A throttle lets the first fetch pass, so that must be a small part of a partition.
const SETTINGS: [&str; 3] = ["secured", "replica.fetch.max.bytes=2048", "replica.fetch.wait.max.ms=100"];

pub(crate) fn trials() -> Vec<Trial> {
    let completed = |()| Completion::Completed;
    vec![
        trial_with_brokers("balancing::broker_is_filled_and_drained_under_load", move || {
            fill_and_drain(Server::Dohle).map(completed)
        }),
        trial_with_brokers("balancing::interrupted_runs_leave_what_users_have_set", move || {
            interruptions(Server::Dohle).map(completed)
        }),
        // It starts six JVMs: `make test FILTER="balancing::apache_kafka --include-ignored"`.
        trial_with_brokers("balancing::apache_kafka", move || {
            fill_and_drain(Server::Kafka).and_then(|()| interruptions(Server::Kafka)).map(completed)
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
    fn new(server: Server<'_>) -> Result<Self> {
        let cluster = ToolCluster::start(server, 3, &SETTINGS)?;
        let scene = Self { observer: Observer::new(&cluster.nodes.bootstrap())?, cluster };
        scene.create("orders", &["1:2"; PARTITIONS as usize].join(","))?;
        (0..PARTITIONS).try_for_each(|partition| scene.fill("orders", partition))?;
        Ok(scene)
    }

    fn nodes(&self) -> &Nodes {
        &self.cluster.nodes
    }

    fn create(&self, topic: &str, assignment: &str) -> Result<()> {
        self.call(&format!("kafka-topics --create --topic {topic} --replica-assignment {assignment}")).map(drop)
    }

    fn fill(&self, topic: &str, partition: i32) -> Result<()> {
        let records = (0..200).map(|_| (None, "x".repeat(1000)));
        self.observer.send(topic, partition, records, &[("batch.size", "4096")]).map(drop)
    }

    /// Adds the options with which a user logs in: `secure` or `guest`.
    fn line_of(&self, user: &str, words: &str) -> String {
        let (address, folder) = (self.cluster.address_of("SASL_SSL"), self.nodes().folder().display());
        format!("{words} --bootstrap-server {address} --command-config {folder}/{user}.properties")
    }

    fn line(&self, words: &str) -> String {
        self.line_of("secure", words)
    }

    fn call(&self, words: &str) -> Result<String> {
        Ok(call(&self.line(words))?.join("\n"))
    }

    fn says(&self, words: &str, expected: &str) -> Result<()> {
        until(&self.line(words), |lines| lines.iter().any(|line| line.contains(expected)))
    }

    fn refuses(&self, user: &str, words: &str, reason: &str) -> Result<()> {
        ends_with(&start(&self.line_of(user, words))?.finish(PATIENCE)?, 1, reason)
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
                        ["throttled", "bytes.per.second", "cordoned", "metrics=", "match="]
                            .iter()
                            .any(|it| entry.contains(it))
                    })
                    .map(str::to_owned),
            );
        }
        Ok(settings)
    }

    fn has_settings(&self, expected: &[&str]) -> Result<()> {
        let is_expected = || self.settings().is_ok_and(|settings| settings.iter().eq(expected)).then_some(());
        wait_for("the settings", PATIENCE, is_expected)
            .with_context(|| format!("{:?} instead of {expected:?}", self.settings()))
    }

    /// The reassignments that are under way.
    fn moving(&self, topic: &str) -> Result<usize> {
        Ok(self.call("kafka-reassign-partitions --list")?.lines().filter(|line| line.starts_with(topic)).count())
    }

    /// Starts a run, and waits until it copies two partitions.
    fn crawl(&self, command: &str) -> Result<Running> {
        let run = start(&self.line(&format!("{command} {CRAWL}")))?;
        wait_for("two moves", PATIENCE, || (self.moving("orders").ok()? == 2).then_some(()))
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
    let mut scene = Scene::new(server)?;
    let before = scene.replicas("orders")?;
    scene.says("rebalance", "Add --execute")?;
    scene.refuses("guest", "rebalance", "needs Describe on the cluster")?;
    scene.refuses("secure", "drain 2 3 --execute", "Too few brokers remain")?;
    scene.refuses("secure", "drain 2 --unregister", "still hold")?;
    ensure!(scene.replicas("orders")? == before, "a dry run or a refusal has moved replicas");
    scene.has_settings(&[])?;

    let (is_done, producer) = (AtomicBool::new(false), Observer::new(&scene.nodes().bootstrap())?);
    let (moved, acknowledged) = std::thread::scope(|scope| {
        let is_done = &is_done;
        let load = scope.spawn(move || -> Result<Vec<_>> {
            let rounds = (0..2000).take_while(|_| !is_done.load(Ordering::Relaxed));
            let sent =
                rounds.map(|round| producer.send_numbered("orders", round % PARTITIONS, &format!("round-{round}"), 5));
            Ok(sent.collect::<Result<Vec<_>>>()?.concat())
        });
        let moved = move_there_and_back(&scene);
        is_done.store(true, Ordering::Relaxed);
        (moved, load.join().expect("the producer does not panic"))
    });
    moved?;
    let (acknowledged, stored) = (acknowledged?, scene.observer.records("orders")?);
    ensure!(!acknowledged.is_empty() && acknowledged.iter().all(|record| stored.contains(record)), "records are lost");
    ensure!(stored.len() == acknowledged.len() + 200 * PARTITIONS as usize, "records are lost or stored twice");

    scene.refuses("secure", "drain 3 --unregister --timeout 0", "still run")?;
    scene.cluster.nodes[3].stop()?;
    for _ in 0..2 {
        scene.call("drain 3 --unregister")?;
    }
    until(&scene.line("kafka-cluster list-endpoints --include-fenced-brokers"), |lines| lines.len() == 3)?;
    // It comes back with its cordon.
    scene.cluster.nodes.start(3)?;
    scene.says("rebalance", "Broker 3 is cordoned")?;
    scene.call("drain 3 --cancel")?;
    scene.says("rebalance", "Add --execute")?;
    scene.has_settings(&[])
}

fn move_there_and_back(scene: &Scene) -> Result<()> {
    scene.call("rebalance --execute")?;
    scene.says("rebalance", "The cluster is balanced.")?;
    // One broker may also have the only replica of `__consumer_offsets`.
    let replicas = scene.replicas(".*")?;
    for id in ['1', '2', '3'] {
        ensure!((4..=5).contains(&replicas.iter().filter(|it| it.contains(id)).count()), "{replicas:?}");
        ensure!((2..=3).contains(&replicas.iter().filter(|it| it.starts_with(id)).count()), "{replicas:?}");
    }
    for disk in &scene.nodes()[3].log_directories {
        let held =
            fs::read_dir(disk)?.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with("orders-"));
        ensure!(held.count() > 0, "{} lacks its share", disk.display());
    }
    scene.has_settings(&[])?;
    for _ in 0..2 {
        let drained = scene.call("drain 3 --execute")?;
        ensure!(drained.ends_with("Broker 3 holds no replicas."), "{drained}");
    }
    ensure!(scene.replicas(".*")?.iter().all(|it| !it.contains('3')));
    scene.has_settings(&["cordoned.log.dirs=*"])
}

fn interruptions(server: Server<'_>) -> Result<()> {
    let scene = Scene::new(server)?;
    let users = ["follower.replication.throttled.rate=77000000", "leader.replication.throttled.replicas=0:1"];
    scene.call(&format!("kafka-configs --alter --broker 3 --add-config {}", users[0]))?;
    scene.call(&format!("kafka-configs --alter --topic orders --add-config {}", users[1]))?;
    scene.has_settings(&users)?;
    let before = scene.replicas("orders")?;

    let interrupted = scene.crawl("rebalance")?;
    interrupted.signal(Signal::INT);
    ends_with(&interrupted.finish(PATIENCE)?, 130, "Cancelled 2 moves")?;
    scene.has_settings(&users)?;
    let sorted = |list: &String| list.split(',').map(str::to_owned).collect::<BTreeSet<_>>();
    ensure!(scene.replicas("orders")?.iter().map(sorted).eq(before.iter().map(sorted)), "a cancelled move has stayed");

    let cancelled = scene.crawl("rebalance")?;
    ensure!(scene.call("drain 3 --cancel")?.contains("no run to cancel") && scene.moving("orders")? == 2);
    ensure!(scene.call("rebalance --cancel")?.contains("Cancelled 2 moves"));
    ends_with(&cancelled.finish(PATIENCE)?, 1, "has cancelled this one")?;
    scene.has_settings(&users)?;

    scene.crawl("rebalance")?.kill();
    ensure!(scene.settings()?.contains("follower.replication.throttled.rate=1000"));
    let resumed = scene.call("rebalance --execute")?;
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
    fs::write(&file, r#"{"version": 1, "partitions": [{"topic": "own", "partition": 0, "replicas": [3]}]}"#)?;
    scene.call(&format!(
        "kafka-reassign-partitions --execute --throttle 1000 --reassignment-json-file {}",
        file.display()
    ))?;
    scene.cluster.nodes[3].stop()?;
    let balanced = scene.call("rebalance --execute")?;
    ensure!(balanced.contains("(own-0), because a move is under way"), "{balanced}");
    ensure!(scene.replicas("uneven")?.contains(&"2".to_owned()) && scene.moving("own")? == 1);
    Ok(())
}
