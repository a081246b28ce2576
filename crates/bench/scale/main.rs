//! Measures the CPU time that the metadata of a large cluster costs. Three controllers and one broker without replicas
//! are real processes. The brokers that the partitions are placed on are stand-ins.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

mod cluster;
mod connection;
#[path = "../src/machine/process.rs"]
mod process;
mod requests;
mod stand_ins;

use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use dohle_nodes::Program;
use dohle_nodes::process::Running;
use dohle_nodes::waiting::{PATIENCE, wait_for};
use dohle_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic as Topic;
use dohle_protocol::messages::{BrokerHeartbeatRequest, MetadataRequest};

use crate::cluster::{BROKER, CHECK_INTERVAL, CONTROLLERS, Cluster, Cost};
use crate::stand_ins::{StandIns, heartbeat};

/// The number of records that one request may create.
const RECORDS_MAX: i32 = 10_000;
/// The delay between the heartbeats of a broker that shuts down.
const SHUTDOWN_DELAY: Duration = Duration::from_millis(50);

/// Measures the CPU time that the metadata of a large cluster costs.
#[derive(Parser)]
struct Options {
    /// The absolute path of the binary to measure
    #[arg(long)]
    dohle: PathBuf,
    /// The number of brokers that have partitions
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(4..=1000))]
    brokers: i32,
    /// The number of partitions, each with three replicas
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(i32).range(10_000..))]
    partitions: i32,
    /// The partitions of a topic. Each number is measured in a cluster of its own
    #[arg(long, default_values_t = [5000, 4], num_args = 1.., value_parser = clap::value_parser!(i32).range(1..10_000))]
    topic_sizes: Vec<i32>,
    /// A property for all nodes, such as longer timeouts on a busy machine
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
}

fn main() -> Result<()> {
    let options = Options::parse();
    for size in &options.topic_sizes {
        println!(
            "\n{} brokers, {} topics with {size} partitions each",
            options.brokers,
            options.partitions / size
        );

        let mut cluster = Cluster::start(
            &Program::Dohle(options.dohle.clone()),
            &options.set.join("\n"),
        )?;
        measure(&mut cluster, &options, *size).with_context(|| cluster.nodes.last_words())?;
    }

    Ok(())
}

fn measure(cluster: &mut Cluster, options: &Options, topic_size: i32) -> Result<()> {
    let controllers = CONTROLLERS.map(|id| cluster.nodes[id].address()).to_vec();
    let mut stand_ins = StandIns::new(&mut cluster.active, controllers)?;
    (1..=options.brokers).try_for_each(|id| stand_ins.start(&mut cluster.active, id))?;

    let followers = options.brokers;
    println!(
        "{:<58}{:>12}{:>12}",
        "CPU time in ms", "controller", "broker"
    );

    let offset = cluster.offset()?;
    cluster.follow(followers, offset)?;
    everyday_work(cluster, "empty")?;

    // The stand-ins would only discard the whole log.
    cluster.follow(0, offset)?;

    let names: Vec<String> = (0..options.partitions / topic_size)
        .map(|number| format!("topic-{number}"))
        .collect();
    let mut batches = names.chunks(usize::try_from(RECORDS_MAX / (topic_size + 1))?);
    row(cluster, "create all topics", |it| {
        batches.try_for_each(|all| requests::create(&mut it.active, all, topic_size))
    })?;

    let offset = cluster.offset()?;
    cluster.follow(followers, offset)?;
    start_of_broker(cluster)?;
    row(
        cluster,
        "all stand-ins fetch the whole metadata at once",
        |it| it.follow(followers, -1),
    )?;
    everyday_work(cluster, "full")?;

    let topics = requests_for_everything(cluster, options)?;
    failure_of_broker(cluster, &mut stand_ins, &topics)?;
    automatic_balancing(cluster)?;
    print_memory(cluster, "at the end")?;

    failure_of_controller(cluster, &stand_ins, followers)
}

fn everyday_work(cluster: &mut Cluster, state: &str) -> Result<()> {
    let cost = cluster.median_cost(|it, round| {
        requests::create(&mut it.active, &[format!("{state}-{round}")], 3)
    })?;
    print(&format!("{state}: a new topic with three partitions"), cost);

    let mut broker = cluster.broker()?;
    let cost = cluster.median_cost(|_, _| requests::metadata(&mut broker, "empty-0"))?;
    print(&format!("{state}: Metadata for one topic"), cost);

    let idle = |_: &mut Cluster| {
        sleep(CHECK_INTERVAL);
        Ok(())
    };
    print(
        &format!("{state}: ten idle seconds, with one check of the leaders"),
        cluster.cost(idle)?,
    );

    let ports = [
        cluster.monitoring_port(cluster.active_id)?,
        cluster.monitoring_port(BROKER)?,
    ];
    print(
        &format!("{state}: the metrics"),
        cluster.cost(|_| ports.into_iter().try_for_each(requests::scrape))?,
    );

    Ok(())
}

fn start_of_broker(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes[BROKER].stop()?;
    cluster.settle()?;

    let copy = cluster.nodes[BROKER].data().join("metadata-copy");
    std::fs::remove_file(&copy).with_context(|| format!("remove {}", copy.display()))?;

    let before = cluster.cpu(cluster.active_id)?;
    cluster.nodes.start(BROKER)?;
    wait_for("the broker's copy of the metadata", PATIENCE, || {
        copy.exists().then_some(())
    })?;
    cluster.settle()?;

    print(
        "a broker starts, and stores its copy of the metadata",
        [
            cluster.cpu(cluster.active_id)? - before,
            cluster.cpu(BROKER)?,
        ],
    );

    print_memory(cluster, "after that start")
}

fn requests_for_everything(cluster: &mut Cluster, options: &Options) -> Result<Vec<Topic>> {
    let mut broker = cluster.broker()?;
    let mut size_bytes = 0;
    let mut topics = Vec::new();
    row(cluster, "Metadata for all topics", |_| {
        broker
            .exchange(
                12,
                &MetadataRequest {
                    topics: None,
                    ..Default::default()
                },
            )
            .map(|it| size_bytes = it.len())
    })?;

    println!("  the response has {} MB", size_bytes / 1_000_000);
    row(cluster, "all pages of DescribeTopicPartitions", |_| {
        requests::describe_all(&mut broker).map(|it| topics = it)
    })?;

    let partitions: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    // A partition with three replicas takes more than this.
    ensure!(
        size_bytes > 40 * partitions,
        "Metadata has only {size_bytes} bytes for {partitions} partitions"
    );

    let mut command = Command::new(&options.dohle);
    command.args([
        "status",
        "--bootstrap-server",
        &cluster.nodes[BROKER].address(),
    ]);

    let before = cpu_of_children()?;

    row(cluster, "dohle status", |_| {
        // It finds problems, because the real broker cannot describe the settings of a stand-in.
        let finished = Running::start("dohle status", command)?.finish(PATIENCE)?;
        let has_report = finished
            .output
            .iter()
            .any(|line| line.starts_with(&format!("{partitions} partitions")));
        ensure!(has_report, "it gives no report: {}", finished.text());

        Ok(())
    })?;

    println!(
        "  the command itself uses {} ms",
        (cpu_of_children()? - before).as_millis()
    );

    Ok(topics)
}

fn failure_of_broker(
    cluster: &mut Cluster,
    stand_ins: &mut StandIns,
    topics: &[Topic],
) -> Result<()> {
    // The controller decides the same for a broker that it finds dead.
    let last = BrokerHeartbeatRequest {
        want_fence: true,
        ..stand_ins.silence(1)?
    };
    row(
        cluster,
        "a broker is fenced, and all others learn the new leaders",
        |it| {
            // Like a broker, it repeats a heartbeat that has timed out.
            wait_for("the fencing", PATIENCE, || {
                it.active.succeed(1, &last).ok().map(drop)
            })
        },
    )?;

    let led = topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter(|partition| partition.leader_id == 1);
    let led = led.count();
    println!("  it has led {led} partitions");

    // Ends its session, which would keep its next process from registering.
    cluster.active.succeed(
        1,
        &BrokerHeartbeatRequest {
            want_shut_down: true,
            ..last
        },
    )?;

    row(cluster, "it registers again, and is unfenced", |it| {
        stand_ins.start(&mut it.active, 1)
    })?;

    let expansions = requests::isr_expansions(topics, 1, stand_ins);
    row(
        cluster,
        "it joins the ISRs, and leads again at the next check",
        |it| {
            expansions
                .iter()
                .try_for_each(|request| it.active.succeed(3, request).map(drop))?;

            let mut returned = 0;
            wait_for("the preferred leaders", PATIENCE, || {
                let lines = it.nodes[it.active_id].take_log();
                let count = |line: &String| {
                    line.split_once("preferred replicas partitions=")?
                        .1
                        .parse::<usize>()
                        .ok()
                };

                returned += lines.iter().filter_map(count).sum::<usize>();
                (returned >= led).then_some(())
            })
        },
    )?;

    let leaving = BrokerHeartbeatRequest {
        want_shut_down: true,
        ..stand_ins.silence(2)?
    };

    row(cluster, "a controlled shutdown", |it| {
        wait_for("the shutdown", PATIENCE, || {
            sleep(SHUTDOWN_DELAY);
            it.active
                .succeed(1, &leaving)
                .ok()?
                .should_shut_down
                .then_some(())
        })
    })
}

fn automatic_balancing(cluster: &mut Cluster) -> Result<()> {
    let mut broker = cluster.broker()?;
    row(
        cluster,
        "auto.balance.enable: five seconds with a new topic in each",
        |it| {
            requests::set_balancing(&mut broker, true)?;
            (0..5).try_for_each(|number| {
                sleep(Duration::from_secs(1));
                requests::create(&mut it.active, &[format!("watched-{number}")], 3)
            })
        },
    )?;

    requests::set_balancing(&mut broker, false)
}

fn failure_of_controller(
    cluster: &mut Cluster,
    stand_ins: &StandIns,
    followers: i32,
) -> Result<()> {
    cluster.settle()?;

    let killed = cluster.active_id;
    let offset = cluster.offset()?;
    let before = CONTROLLERS.map(|id| (id, cluster.cpu(id).unwrap_or_default()));
    let broker_before = cluster.cpu(BROKER)?;
    cluster.kill_active()?;

    let beat = heartbeat(1, stand_ins.epoch(1));
    wait_for("the first decision", PATIENCE, || {
        cluster.active.succeed(1, &beat).ok()
    })?;
    cluster.follow(followers, offset)?;
    cluster.settle()?;

    let (_, before) = before
        .into_iter()
        .find(|(id, _)| *id == cluster.active_id)
        .context("no controller")?;
    print(
        "another controller takes over",
        [
            cluster.cpu(cluster.active_id)? - before,
            cluster.cpu(BROKER)? - broker_before,
        ],
    );

    // Long enough to replay the whole log first.
    cluster.nodes[killed].set("metadata.log.max.snapshot.interval.ms=30000");
    cluster.nodes.start(killed)?;
    cluster.settle()?;

    let before = cluster.cpu(killed)?;

    ensure!(
        !cluster.nodes[killed]
            .log()
            .iter()
            .any(|line| line.contains("wrote a snapshot")),
        "the start was too slow"
    );

    cluster.nodes[killed].wait_for_log(&["wrote a snapshot"])?;
    print(
        "a controller writes a snapshot",
        [cluster.cpu(killed)? - before, Duration::ZERO],
    );

    cluster.nodes.restart(killed)?;
    cluster.settle()?;
    print(
        "a controller starts from it",
        [cluster.cpu(killed)?, Duration::ZERO],
    );

    Ok(())
}

/// Measures `action` with all that follows from it, and prints the result.
fn row(
    cluster: &mut Cluster,
    what: &str,
    action: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<()> {
    print(what, cluster.whole_cost(action).context(what.to_owned())?);
    if let count @ 1.. = cluster.followers.take_snapshots() {
        println!("  stand-ins have received {count} snapshots");
    }

    Ok(())
}

fn print(what: &str, cost: Cost) {
    let [controller, broker] = cost.map(|time| time.as_secs_f64() * 1000.0);
    println!("{what:<58}{controller:>12.2}{broker:>12.2}");
}

fn print_memory(cluster: &Cluster, when: &str) -> Result<()> {
    for (name, id) in [("controller", cluster.active_id), ("broker", BROKER)] {
        let [now, peak] = cluster.memory(id)?.map(|bytes| bytes / 1e6);
        println!("  {when}, the {name} has {now:.0} MB, and has had {peak:.0} MB");
    }

    Ok(())
}

/// The CPU time of the processes that this one has waited for.
fn cpu_of_children() -> Result<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat")?;
    // The fields 16 and 17, in hundredths of a second. The second field is the name, in parentheses.
    let fields = stat
        .rsplit(") ")
        .next()
        .unwrap_or_default()
        .split(' ')
        .skip(13)
        .take(2);

    Ok(Duration::from_millis(
        10 * fields.map(str::parse::<u64>).sum::<Result<u64, _>>()?,
    ))
}
