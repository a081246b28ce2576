//! `kafka-reassign-partitions`: moves replicas between brokers, and between the log directories of a broker.

mod directories;
mod plan;
mod progress;
mod proposal;

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::admin::{LogDirMoves, Replicas, ReplicationFactorChange, Results};
use dohle_client::{Admin, ClientError, Endpoint, PartitionName};
use dohle_protocol::ErrorCode;

use crate::commands::Target;
use crate::java;
use crate::options::{
    BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes,
};
use crate::tool::{Ended, Failure, Output, block_on};
use plan::Plan;

const PURPOSE: &str =
    "Moves replicas between brokers, and between the log directories of a broker.";
const PLAN_FILE: &str = "reassignment-json-file";
const DIRECTORY_THROTTLE: &str = "replica-alter-log-dirs-throttle";
const SAME_FACTOR: &str = "disallow-replication-factor-change";
pub(crate) const OPTIONS: [Spec; 18] = [
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    (
        "generate",
        Takes::Nothing,
        "Propose a plan that spreads topics over brokers; changes nothing",
    ),
    ("execute", Takes::Nothing, "Start the moves of a plan"),
    (
        "verify",
        Takes::Nothing,
        "Show the state of a plan, and remove the throttles once all moves are over",
    ),
    (
        "cancel",
        Takes::Nothing,
        "Take back the moves of a plan that are still running",
    ),
    (
        "list",
        Takes::Nothing,
        "Show the running moves between brokers",
    ),
    (PLAN_FILE, Takes::Value("FILE"), plan::EXAMPLE),
    (
        "topics-to-move-json-file",
        Takes::Value("FILE"),
        proposal::EXAMPLE,
    ),
    (
        "broker-list",
        Takes::Value("ID,..."),
        "Generate: the brokers to use",
    ),
    (
        "disable-rack-aware",
        Takes::Nothing,
        "Generate: ignore racks",
    ),
    (
        "additional",
        Takes::Nothing,
        "Execute although moves are running, for example to change the throttle",
    ),
    (
        SAME_FACTOR,
        Takes::Nothing,
        "Execute: refuse to change the number of replicas",
    ),
    (
        "throttle",
        Takes::Value("BYTES"),
        "Execute: the limit per second for moves between brokers",
    ),
    (
        DIRECTORY_THROTTLE,
        Takes::Value("BYTES"),
        "Execute: the limit per second for moves between directories",
    ),
    (
        "timeout",
        Takes::Value("MS"),
        "How long to wait until moves between directories start [default: 10000]",
    ),
    (
        "preserve-throttles",
        Takes::Nothing,
        "Verify and cancel: keep the throttles",
    ),
];

/// Each action with its required options and its other ones.
const ACTIONS: [(&str, &[&str], &[&str]); 5] = [
    (
        "generate",
        &["topics-to-move-json-file", "broker-list"],
        &["disable-rack-aware"],
    ),
    (
        "execute",
        &[PLAN_FILE],
        &[
            "additional",
            "throttle",
            DIRECTORY_THROTTLE,
            "timeout",
            SAME_FACTOR,
        ],
    ),
    ("verify", &[PLAN_FILE], &["preserve-throttles"]),
    (
        "cancel",
        &[PLAN_FILE],
        &["bootstrap-controller", "preserve-throttles", "timeout"],
    ),
    ("list", &[], &["bootstrap-controller"]),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    let action = action(&options)?;
    block_on(carry_out(action, &options, output))
        .or_else(|failure| fail(&format!("Error: {failure}"), output.out))
}

fn action(options: &Options) -> Result<&'static str, Failure> {
    let names = ACTIONS.map(|(name, ..)| name);
    let Some((action, required, optional)) = ACTIONS
        .into_iter()
        .find(|(name, ..)| options.only(&names) == Some(name))
    else {
        return Err(options.usage(&format!(
            "Command must include exactly one action: --{}",
            names.join(", --")
        )));
    };

    match (
        options.has("bootstrap-server"),
        options.has("bootstrap-controller"),
    ) {
        (true, true) => {
            return Err(options
                .usage("Please don't specify both --bootstrap-server and --bootstrap-controller"));
        }
        (false, false) => {
            return Err(
                options.usage("Please specify either --bootstrap-server or --bootstrap-controller")
            );
        }
        _ => options.require(required)?,
    }

    let permitted = [
        &[action, "bootstrap-server", "command-config"],
        required,
        optional,
    ]
    .concat();

    match options.given().find(|name| !permitted.contains(name)) {
        Some(name) => Err(options.usage(&format!(
            "Option \"[{name}]\" can't be used with action \"[{action}]\""
        ))),
        None => Ok(action),
    }
}

/// This tool reports its failures on standard output.
fn fail(text: &str, out: &mut dyn Write) -> Ended {
    writeln!(out, "{text}")?;
    Ok(ExitCode::FAILURE)
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

fn unknown(text: &str) -> Failure {
    ClientError::refused(ErrorCode::UnknownTopicOrPartition.code(), Some(text)).into()
}

/// A line for each partition that has failed.
fn errors(results: Results<PartitionName, ()>) -> Vec<String> {
    let failed = results
        .into_iter()
        .filter_map(|(partition, result)| Some((partition, result.err()?)));
    failed
        .map(|(partition, error)| format!("{}: {}", java::partition(&partition), error.message()))
        .collect()
}

/// The replicas of topics that must exist.
async fn current_replicas(admin: &Admin, names: &[String]) -> Result<Replicas, Failure> {
    let replicas = admin.list_replicas(names).await?;
    match names
        .iter()
        .find(|name| !replicas.contains_key(&((*name).clone(), 0)))
    {
        Some(name) => Err(unknown(&format!("Topic {name} not found."))),
        None => Ok(replicas),
    }
}

async fn carry_out(action: &str, options: &Options, output: &mut Output<'_>) -> Ended {
    let value = |name| options.value(name).map(|value| value.map(str::to_owned));
    let target = Target {
        bootstrap_server: value("bootstrap-server")?,
        bootstrap_controller: value("bootstrap-controller")?,
        command_config: value("command-config")?,
    };
    let admin = &target.admin("reassign-partitions-tool")?;
    let plan = || Plan::read(options.text(PLAN_FILE)?);
    let patience = Duration::from_millis(options.number("timeout")?.unwrap_or(10_000));
    let clears_throttles = !options.has("preserve-throttles");

    match action {
        "generate" => proposal::generate(options, admin, output.out).await?,
        "execute" => return execute(&plan()?, options, patience, admin, output.out).await,
        "cancel" => return cancel(&plan()?, clears_throttles, patience, admin, output.out).await,
        "verify" => verify(&plan()?, clears_throttles, admin, output).await?,
        _ => list(admin, output).await?,
    }

    Ok(ExitCode::SUCCESS)
}

async fn list(admin: &Admin, output: &mut Output<'_>) -> Result<(), Failure> {
    let running = admin.list_partition_reassignments(None).await?;
    let title = if running.is_empty() {
        "No partition reassignments found."
    } else {
        "Current partition reassignments:"
    };
    writeln!(output.out, "{title}")?;

    for ((topic, index), it) in &running {
        let lists = [
            ("replicas", &it.replicas),
            ("adding", &it.adding_replicas),
            ("removing", &it.removing_replicas),
        ];
        let lists = lists
            .iter()
            .filter(|(_, ids)| !ids.is_empty())
            .map(|(name, ids)| format!("{name}: {}.", java::joined(*ids, ",")));
        writeln!(output.out, "{topic}-{index}: {}", java::joined(lists, " "))?;
    }

    progress::show(admin, &running, &LogDirMoves::new(), output).await
}

async fn execute(
    plan: &Plan,
    options: &Options,
    patience: Duration,
    admin: &Admin,
    out: &mut dyn Write,
) -> Ended {
    let rate = |name| {
        options
            .number::<i64>(name)
            .map(|rate| rate.filter(|rate| *rate >= 0))
    };
    let broker_rate = rate("throttle")?;
    let directory_rate = rate(DIRECTORY_THROTTLE)?;
    plan.check()?;

    let running = admin.list_partition_reassignments(None).await?;
    if !running.is_empty() && !options.has("additional") {
        let advice =
            "Wait for it, or use --additional to add these moves or to change the throttle.";
        return fail(
            &format!("Cannot execute because there is an existing partition assignment. {advice}"),
            out,
        );
    }

    if let Some(id) = plan
        .brokers()
        .difference(&admin.list_node_ids().await?)
        .next()
    {
        return Err(Failure::text(format!("Unknown broker id {id}")));
    }

    let mut current = current_replicas(admin, &plan.topics()).await?;
    current.retain(|partition, _| plan.replicas.contains_key(partition));

    if current.len() < plan.replicas.len() {
        let missing = java::partition_set(
            plan.replicas
                .keys()
                .filter(|it| !current.contains_key(it))
                .cloned(),
        );

        return Err(unknown(&format!(
            "Unable to find partition: {}",
            missing.join(", ")
        )));
    }

    writeln!(
        out,
        "Current partition replica assignment\n\n{}\n",
        directories::as_plan(admin, &current).await?
    )?;
    writeln!(
        out,
        "Save this to use as the --reassignment-json-file option during rollback"
    )?;

    if broker_rate.or(directory_rate).is_some() {
        writeln!(
            out,
            "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is removed."
        )?;
    }

    // The user has the way back before anything changes.
    out.flush()?;

    if let Some(rate) = broker_rate {
        admin
            .throttle_reassignments(&running, &current, &plan.replicas, rate)
            .await?;
        writeln!(out, "The inter-broker throttle limit was set to {rate} B/s")?;
    }

    if let Some(rate) = directory_rate {
        admin
            .throttle_log_dir_moves(&plan::brokers_of(&plan.directories), rate)
            .await?;
        writeln!(
            out,
            "The replica-alter-dir throttle limit was set to {rate} B/s"
        )?;
    }

    let change = if options.has(SAME_FACTOR) {
        ReplicationFactorChange::Disallowed
    } else {
        ReplicationFactorChange::Allowed
    };
    let started = admin
        .alter_partition_reassignments(&plan.replicas, change)
        .await;
    let errors =
        errors(started.map_err(|error| error.naming_feature(&format!("--{SAME_FACTOR}")))?);
    if !errors.is_empty() {
        return fail(
            &format!("Error reassigning partition(s):\n{}", errors.join("\n")),
            out,
        );
    }

    let names = java::joined(plan.replicas.keys().map(java::partition), ",");
    writeln!(
        out,
        "Successfully started partition reassignment{} for {names}",
        plural(plan.replicas.len())
    )?;

    directories::start(admin, &plan.directories, patience, out).await
}

async fn verify(
    plan: &Plan,
    clears_throttles: bool,
    admin: &Admin,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let out = &mut *output.out;
    let running = admin.list_partition_reassignments(None).await?;
    let current = admin.list_replicas(&plan.topics()).await?;
    writeln!(out, "Status of partition reassignment:")?;

    for (partition, wanted) in &plan.replicas {
        let name = java::partition(partition);

        match current.get(partition) {
            _ if running.contains_key(partition) => writeln!(
                out,
                "Reassignment of partition {name} is still in progress."
            )?,
            Some(found) if found == wanted => {
                writeln!(out, "Reassignment of partition {name} is completed.")?
            }
            found => {
                let found = java::joined(found.into_iter().flatten(), ",");
                let wanted = java::joined(wanted, ",");
                writeln!(
                    out,
                    "There is no active reassignment of partition {name}, but replica set is {found} rather than {wanted}."
                )?;
            }
        }
    }

    let locations = admin
        .describe_replica_log_dirs(&plan::brokers_of(&plan.directories))
        .await?;
    let states = plan
        .directories
        .iter()
        .map(|(replica, wanted)| directories::state(&locations, replica, wanted));
    writeln!(out, "{}", java::joined(states, "\n"))?;

    // The moves of other plans need the throttles of the brokers, too.
    if !running.is_empty()
        || !plan
            .directories
            .keys()
            .all(|replica| locations.is_at_rest(replica))
    {
        return progress::show(admin, &running, &plan.directories, output).await;
    }

    if clears_throttles {
        clear_throttles(admin, plan, out).await
    } else {
        Ok(())
    }
}

async fn cancel(
    plan: &Plan,
    clears_throttles: bool,
    patience: Duration,
    admin: &Admin,
    out: &mut dyn Write,
) -> Ended {
    if admin.cluster().endpoint() == Endpoint::Controller && !plan.directories.is_empty() {
        return Err(Failure::text(
            "Only brokers know the moves between log directories: use --bootstrap-server",
        ));
    }

    let running = admin.list_partition_reassignments(None).await?;
    let active: BTreeSet<_> = running
        .into_keys()
        .filter(|partition| plan.replicas.contains_key(partition))
        .collect();
    if active.is_empty() {
        writeln!(
            out,
            "None of the specified partition reassignments are active."
        )?;
    } else {
        let errors = errors(admin.cancel_partition_reassignments(&active).await?);
        if !errors.is_empty() {
            return fail(
                &format!(
                    "Error cancelling partition reassignment{} for:\n{}",
                    plural(errors.len()),
                    errors.join("\n")
                ),
                out,
            );
        }

        let names = java::joined(active.iter().map(java::partition), ",");
        writeln!(
            out,
            "Successfully cancelled partition reassignment{} for: {names}",
            plural(active.len())
        )?;
    }

    let origins = admin
        .describe_replica_log_dirs(&plan::brokers_of(&plan.directories))
        .await?
        .cancellations(&plan.directories);
    if origins.is_empty() {
        // Kafka ends no line here.
        write!(out, "None of the specified partition moves are active.")?;
    }

    let status = directories::start(admin, &origins, patience, out).await?;
    if clears_throttles && status == ExitCode::SUCCESS {
        clear_throttles(admin, plan, out).await?;
    }

    Ok(status)
}

/// Removes the limits of all brokers, and those of the plan's topics.
async fn clear_throttles(admin: &Admin, plan: &Plan, out: &mut dyn Write) -> Result<(), Failure> {
    let brokers = &admin.list_node_ids().await? | &plan.brokers();
    writeln!(
        out,
        "Clearing broker-level throttles on broker{} {}",
        plural(brokers.len()),
        java::joined(&brokers, ",")
    )?;

    out.flush()?;
    admin.clear_broker_throttles(&brokers).await?;

    let topics = java::hash_order(plan.topics(), |topic| topic);
    writeln!(
        out,
        "Clearing topic-level throttles on topic{} {}",
        plural(topics.len()),
        topics.join(",")
    )?;

    Ok(admin.clear_topic_throttles(&topics).await?)
}
