//! Streams groups (KIP-1071): a Kafka Streams application under faults, and what the console and `dohle status` show of
//! a group.

pub(crate) mod members;
pub(crate) mod word_count;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::java::{JvmPermits, check_toolchain};
use dohle_integration_tests::nodes::{Nodes, sample_cluster};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::requirement::skip;
use libtest_mimic::{Completion, Trial};

use self::word_count::WordCount;
use crate::monitoring::get;
use crate::stage::trial_with_brokers;
use crate::tool_cluster::{Server, ToolCluster, call};

/// Groups that assign tasks at once, and give each stateful task a standby.
pub(crate) const QUICK_STREAMS: [&str; 5] = [
    "group.streams.initial.rebalance.delay.ms=0",
    "group.streams.assignment.interval.ms=0",
    "group.streams.min.heartbeat.interval.ms=300",
    "group.streams.heartbeat.interval.ms=300",
    "group.streams.num.standby.replicas=1",
];
/// The session and the transaction of a killed instance end soon.
const QUICK_TIMEOUTS: &str =
    "group.streams.min.session.timeout.ms=4000\ngroup.streams.session.timeout.ms=4000
transaction.abort.timed.out.transaction.cleanup.interval.ms=500
offsets.topic.num.partitions=3\ntransaction.state.log.num.partitions=3";

pub(crate) fn trials() -> Vec<Trial> {
    vec![
        trial_with_brokers(
            "streams_groups::application_counts_exactly_once_through_kills",
            || match check_toolchain("Kafka Streams") {
                Ok(()) => counts_through_kills().map(|()| Completion::Completed),
                Err(missing) => skip(&missing),
            },
        ),
        trial_with_brokers(
            "streams_groups::console_and_status_show_tasks_and_missing_topics",
            || views().map(|()| Completion::Completed),
        ),
    ]
}

fn counts_through_kills() -> Result<()> {
    let _permits = JvmPermits::acquire(2);
    let mut nodes = sample_cluster()?
        .settings(&QUICK_STREAMS.join("\n"))
        .settings(QUICK_TIMEOUTS)
        .start()?;
    let mut application = WordCount::new(&nodes.bootstrap())?;

    kill_in_turns(&mut application, &mut nodes)
        .with_context(|| format!("the logs end with:\n{}", nodes.last_words()))
}

fn kill_in_turns(application: &mut WordCount, nodes: &mut Nodes) -> Result<()> {
    application.start("first")?;
    application.start("second")?;
    application.settle()?;
    application.advance().context("at the start")?;

    let coordinator = coordinator_of(application)?;
    nodes[coordinator].kill();
    application.advance().context("without the coordinator")?;
    nodes.start(coordinator)?;

    application.advance()?;
    application.kill("first");
    application
        .advance()
        .context("after the standby tasks have taken over")?;

    application.start("first")?;
    application.settle()?;
    application
        .advance()
        .context("after an instance has returned")?;

    // The next coordinator knows the dead member only from the log, and has to let its session expire.
    let coordinator = coordinator_of(application)?;
    application.kill("second");
    nodes[coordinator].kill();
    application
        .advance()
        .context("without an instance and the coordinator")?;

    application.finish()
}

fn coordinator_of(application: &WordCount) -> Result<i32> {
    let line = application.describe("--state")?.concat();
    let id = line
        .split(['(', ')'])
        .nth(1)
        .with_context(|| format!("no coordinator in: {line}"))?;
    Ok(id.parse()?)
}

fn views() -> Result<()> {
    let port = free_port();
    let console = format!("console.listener=127.0.0.1:{port}");
    let cluster = ToolCluster::start(
        Server::Dohle,
        1,
        &[&QUICK_STREAMS[..], &[&console]].concat(),
    )?;
    cluster.nodes[1].wait_for_log(&["the console is at"])?;

    let address = cluster.address();
    let tool = |line: &str| call(&format!("{line} --bootstrap-server {address}"));

    let shows = |path: &str, expected: &[&str]| -> Result<String> {
        let text = visible_text(&get(port, path)?.1);
        ensure!(
            expected.iter().all(|words| text.contains(words)),
            "{path} lacks one of {expected:?}: {text}"
        );

        Ok(text)
    };

    members::act(&address, "app join alone")?;

    let cause = "is not ready: the source topic app-input does not exist";
    let status = tool("status")?;
    ensure!(
        status.contains(&format!(
            "note: streams group app {cause} [streams-group-not-ready]"
        )),
        "{status:#?}"
    );

    shows("/groups/app", &[cause])?;
    members::act(&address, "app leave alone")?;

    tool("kafka-topics --create --topic app-input --partitions 2")?;
    members::act(&address, "app run alone")?;
    ensure!(!tool("status")?.concat().contains("streams group"));

    shows("/groups?kind=streams", &["app Streams Stable"])?;

    shows(
        "/groups/app",
        &[
            "assignor sticky",
            "app-input 1 alone",
            "app-words-repartition 0 alone",
        ],
    )?;

    shows(
        "/groups/app/members",
        &["process-of-alone", "0 (0–1), 1 (0–1)"],
    )?;
    shows(
        "/groups/app/topology",
        &["app-input", "app-counts-changelog, totals-of-app"],
    )?;

    shows(
        "/groups/app/rebalances",
        &["Member alone on 127.0.0.1 joined."],
    )?;
    members::act(&address, "app leave alone")?;

    let plan = cluster.nodes.folder().join("plan.csv");
    std::fs::write(&plan, "app-input,0,0\napp-words-repartition,0,0\n")?;
    tool(&format!(
        "kafka-streams-groups --reset-offsets --group app --execute --from-file {}",
        plan.display()
    ))?;

    let preview = shows(
        "/groups/app/reset?to=earliest",
        &["kafka-streams-groups", "--all-input-topics", "app-input 0"],
    )?;
    ensure!(
        !preview.contains("app-words-repartition 0"),
        "the reset includes an internal topic: {preview}"
    );

    shows(
        "/groups/app/delete?topic=app-input",
        &["--input-topic app-input"],
    )
    .map(drop)
}

/// The words of a page, with one blank between them.
fn visible_text(page: &str) -> String {
    let parts = page
        .split('<')
        .filter_map(|part| Some(part.split_once('>')?.1));
    parts
        .flat_map(str::split_whitespace)
        .collect::<Vec<_>>()
        .join(" ")
        .replace(" ,", ",")
}
