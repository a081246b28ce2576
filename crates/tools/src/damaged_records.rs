//! `dohle recover check` and `dohle recover accept-loss`: has replicas verified, and gives up records that none of
//! them has.

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use dohle_client::Admin;
use dohle_client::admin::{ClusterDamage, DamagedRecords, counted};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::own_commands::{ClusterOptions, confirm, finish, print_json};
use crate::tool::{Ended, Failure, block_on};

const CLIENT_ID: &str = "dohle-recover";
const RIGHTS: &str = "Describe on the topic, and Alter on the cluster";
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often a long check says that it goes on.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How long a check waits for brokers to repair what it has found, or to count it as lost.
const REPAIR_PATIENCE: Duration = Duration::from_secs(10);

/// The options of `dohle recover check`.
#[derive(Debug, Args)]
pub struct CheckOptions {
    #[command(flatten)]
    selection: Selection,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

// A doc comment would replace the description of the command in its help.
#[derive(Debug, Args)]
struct Selection {
    #[command(flatten)]
    cluster: ClusterOptions,

    /// The topic
    #[arg(long, value_name = "TOPIC")]
    topic: String,

    /// One of its partitions [default: all]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
}

/// The options of `dohle recover accept-loss`.
#[derive(Debug, Args)]
pub struct AcceptLossOptions {
    #[command(flatten)]
    selection: Selection,

    /// Also give up records that a replica may have which does not answer
    #[arg(long)]
    ignore_absent: bool,

    /// Do not ask for a confirmation
    #[arg(long, short)]
    yes: bool,

    /// Only show what would happen
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

/// Runs `dohle recover check`, and returns its exit status.
#[must_use]
pub fn check_replicas(options: &CheckOptions) -> ExitCode {
    finish(block_on(check(options, &mut std::io::stdout())), RIGHTS)
}

/// Runs `dohle recover accept-loss`, and returns its exit status.
#[must_use]
pub fn accept_loss(options: &AcceptLossOptions) -> ExitCode {
    finish(
        block_on(accept(
            options,
            &mut std::io::stdin().lock(),
            &mut std::io::stdout(),
        )),
        RIGHTS,
    )
}

impl Selection {
    /// The brokers of each selected partition.
    async fn replicas(&self, admin: &Admin) -> Result<BTreeMap<i32, Vec<i32>>, Failure> {
        let topic = &self.topic;
        let described = admin.list_topics().await?.remove(topic);
        let unknown = || {
            Failure::text(format!(
                "The topic {topic} does not exist, or you lack Describe on it."
            ))
        };
        let described = described.ok_or_else(unknown)?;
        let selected = described
            .partitions
            .into_iter()
            .filter(|it| self.partition.is_none_or(|index| index == it.index));
        let replicas: BTreeMap<_, _> = selected
            .map(|partition| (partition.index, partition.replicas))
            .collect();

        match self.partition {
            Some(index) if replicas.is_empty() => Err(Failure::text(format!(
                "The topic {topic} has no partition {index}."
            ))),
            _ => Ok(replicas),
        }
    }

    async fn damage(&self, admin: &Admin) -> Result<ClusterDamage, Failure> {
        let (mut damage, _) = admin.describe_damage(&self.topic).await?;
        damage.records.retain(|records| {
            self.partition
                .is_none_or(|index| index == records.partition.1)
        });
        Ok(damage)
    }
}

async fn check(
    CheckOptions {
        selection: options,
        json,
    }: &CheckOptions,
    out: &mut dyn Write,
) -> Ended {
    let admin = options.cluster.connect(CLIENT_ID).await?;
    let replicas = options.replicas(&admin).await?;
    let before = options.damage(&admin).await?;
    let mut begun = admin
        .check_replicas(&options.topic, options.partition)
        .await?;

    let mut reported_at = Instant::now();
    let mut checked_at = Instant::now();
    let damage = loop {
        let damage = options.damage(&admin).await?;
        // A broker that restarts forgets its checks.
        begun.retain(|broker, _| damage.brokers.contains_key(broker));

        let pending: usize = damage.brokers.values().map(|checks| checks.pending).sum();
        let is_settled = damage.records.iter().all(|records| records.is_lost);

        if pending > 0 {
            checked_at = Instant::now();
        } else if is_settled || checked_at.elapsed() >= REPAIR_PATIENCE {
            break damage;
        }

        if pending > 0 && reported_at.elapsed() >= PROGRESS_INTERVAL {
            writeln!(
                std::io::stderr(),
                "Waiting for the checks of {}.",
                counted(pending, "replica")
            )?;
            reported_at = Instant::now();
        }

        sleep(POLL_INTERVAL).await;
    };

    let checked: usize = begun.values().map(Vec::len).sum();
    let is_unchecked = |(index, broker): &(i32, i32)| {
        begun
            .get(broker)
            .is_none_or(|indexes| !indexes.contains(index))
    };

    let all = replicas
        .iter()
        .flat_map(|(index, brokers)| brokers.iter().map(|broker| (*index, *broker)));
    let unchecked: Vec<_> = all.filter(is_unchecked).collect();
    let repaired = damage
        .repaired_segments()
        .saturating_sub(before.repaired_segments());

    let is_well = damage.records.is_empty() && damage.omitted == 0 && unchecked.is_empty();
    let topic = &options.topic;
    let status = if is_well {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    };

    if *json {
        let unchecked = unchecked
            .iter()
            .map(|(index, broker)| json!({ "partition": index, "broker": broker }));
        let result = json!({
            "topic": topic,
            "checked_replicas": checked,
            "unchecked_replicas": Value::from_iter(unchecked),
            "repaired_segments": repaired,
            "damage": Value::from_iter(damage.records.iter().map(as_json)),
            "omitted": damage.omitted,
        });

        print_json(&result, out)?;
        return Ok(status);
    }

    writeln!(out, "Checked {} of {topic}.", counted(checked, "replica"))?;

    for (index, broker) in unchecked {
        writeln!(
            out,
            "Not checked: {topic}-{index} on broker {broker}, which is offline or runs another program."
        )?;
    }

    if repaired > 0 {
        writeln!(
            out,
            "Meanwhile, the brokers have repaired {}.",
            counted(repaired, "segment")
        )?;
    }

    for records in &damage.records {
        writeln!(
            out,
            "{}: {records}",
            if records.is_lost_everywhere() {
                "Lost"
            } else {
                "Damaged"
            }
        )?;
    }

    if damage.omitted > 0 {
        writeln!(
            out,
            "The brokers know of {}.",
            counted(damage.omitted, "more damaged place")
        )?;
    }

    if is_well {
        writeln!(out, "No damage remains.")?;
    }

    Ok(status)
}

fn as_json(records: &DamagedRecords) -> Value {
    json!({
        "partition": records.partition.1,
        "broker": records.broker,
        "start_offset": records.offsets.start,
        "end_offset": records.offsets.end,
        "is_lost": records.is_lost_everywhere(),
    })
}

async fn accept(
    options: &AcceptLossOptions,
    input: &mut dyn BufRead,
    out: &mut dyn Write,
) -> Ended {
    let admin = options.selection.cluster.connect(CLIENT_ID).await?;
    options.selection.replicas(&admin).await?;

    let damage = options.selection.damage(&admin).await?;
    let is_given_up = |records: &&DamagedRecords| {
        records.is_lost_everywhere() || (records.is_lost && options.ignore_absent)
    };
    let (lost, kept): (Vec<_>, Vec<_>) = damage.records.iter().partition(is_given_up);
    for records in &kept {
        writeln!(out, "Another replica may provide {records}.")?;
    }

    let awaits_absent = kept.iter().any(|records| records.is_lost);
    if awaits_absent {
        writeln!(
            out,
            "Start the brokers that do not answer. If they are gone for good, add --ignore-absent."
        )?;
    }

    let status = if awaits_absent {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    };

    if lost.is_empty() {
        writeln!(
            out,
            "No records of {} are known to be lost, so nothing was changed.",
            options.selection.topic
        )?;
        return Ok(status);
    }

    writeln!(out, "These records will be given up:")?;

    for records in &lost {
        writeln!(out, "  {records}")?;
    }

    if lost.iter().all(|records| records.is_reused) {
        writeln!(
            out,
            "Their offsets belong to other records now, so this only ends the finding."
        )?;
    } else {
        writeln!(
            out,
            "Consumers will pass over them without an error. The brokers set the damaged files aside."
        )?;
        writeln!(
            out,
            "If markers were among them, their transactions may hang, or count as committed."
        )?;
    }

    if lost
        .iter()
        .any(|records| !records.absent_brokers.is_empty())
    {
        writeln!(
            out,
            "If a broker that does not answer returns with them, the other replicas do not get them back."
        )?;
    }

    if options.dry_run {
        writeln!(out, "Nothing was changed.")?;
        return Ok(status);
    }

    if !options.yes {
        confirm(input, out)?;
    }

    for records in &lost {
        match admin.accept_loss(records, options.ignore_absent).await {
            Ok(()) => {}
            Err(error) if error.is_authorization_failure() => return Err(error.into()),
            // A replica also learns of the decision from the others.
            Err(_) if !overlaps_any(records, &options.selection.damage(&admin).await?) => {}
            Err(error) => {
                return Err(Failure::text(format!(
                    "Cannot give up {records}: {}",
                    error.message()
                )));
            }
        }
    }

    writeln!(out, "Gave them up.")?;

    if damage.omitted > 0 {
        writeln!(
            out,
            "The brokers know of {}. Run the command again.",
            counted(damage.omitted, "more damaged place")
        )?;
        return Ok(ExitCode::FAILURE);
    }

    Ok(status)
}

/// Whether the broker of `records` still reports some of them, or does not answer.
fn overlaps_any(records: &DamagedRecords, damage: &ClusterDamage) -> bool {
    let overlaps = |other: &DamagedRecords| {
        let is_same_replica =
            other.partition == records.partition && other.broker == records.broker;
        is_same_replica
            && other.offsets.start < records.offsets.end
            && records.offsets.start < other.offsets.end
    };

    !damage.brokers.contains_key(&records.broker) || damage.records.iter().any(overlaps)
}
