//! `dohle status`: the state of a cluster on one screen, from requests to its brokers. Its subcommands say why
//! something has happened.

mod explanations;
mod hanging;
mod json;
mod migration;
mod mirrors;
mod output;
mod overview;
mod report;
mod steps;
mod text;
mod tiering;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use clap::Subcommand;
use dohle_client::admin::{Finding, QuorumOutage};
use dohle_client::{Admin, ClientError, Cluster, Properties};
use dohle_protocol::ErrorCode;
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;
use serde_json::json;
use tokio::runtime::Builder;

use crate::command_line::StatusOptions;
use hanging::AbortCommands;
use output::Report;
use overview::Overview;
pub(crate) use text::printable;

/// How long a broker may take to connect, and to answer each request, unless the properties say otherwise.
const ANSWER_MAX_MS: &str = "5000";
/// How long a request for an explanation is retried, unless the properties say otherwise.
const RETRIES_MAX_MS: &str = "10000";

/// What `dohle status` can explain.
#[derive(Debug, Subcommand)]
pub(crate) enum Subject {
    /// Say why groups have rebalanced, and which member caused it
    Rebalances {
        /// Show all rebalances that the coordinator has kept of this group [default: those of all groups in the last
        /// hour]
        group: Option<String>,
    },
    /// Say how far groups of all types are behind, and where that is not known
    Lag {
        /// Show each partition of this group [default: each topic of all groups]
        group: Option<String>,
    },
    /// Say which clients hold transactions open, which groups wait for them, and how to abort those that hang
    Transactions {
        /// Show only the transaction of this id [default: the 100 oldest]
        transactional_id: Option<String>,
    },
    /// Say why replicas are out of sync, and how far they are behind
    Replicas {
        /// Show only the replicas of this topic
        topic: Option<String>,
    },
    /// Say whether the bucket works, how large tiered topics are, and how far their uploads are behind
    Tiering {
        /// Show each partition of this topic [default: the sums of all tiered topics]
        topic: Option<String>,
    },
    /// List the connected clients, and say why some are throttled, denied, refused or cannot log in
    Clients,
}

/// Prints the state of the cluster, and fails if something is wrong with it. With a subject, it fails if the
/// answer is incomplete, or has such a finding.
pub(crate) fn run(options: &StatusOptions, out: &mut dyn Write) -> anyhow::Result<ExitCode> {
    ensure!(
        !options.wait || options.subject.is_none(),
        "--wait cannot be used with a subcommand"
    );

    let runtime = Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start")?;
    let properties = properties(options)?;
    let cluster = Cluster::new(&properties, "dohle-status", warn)
        .map_err(|error| anyhow!(error.message()))?;
    let answer = runtime.block_on(ask(
        &Admin::new(cluster),
        options,
        &AbortCommands::new(options, &properties),
    ));

    let Report {
        mut text,
        mut json,
        is_success,
    } = answer.map_err(|error| anyhow!(message(&error, options.subject.as_ref())))?;

    if options.json {
        json["as_of_ms"] = LiveClock.now_ms().into();
        json["is_success"] = is_success.into();
        text = format!("{json:#}\n");
    }

    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        // A program such as `head` has seen enough.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {}
        written => written.context("cannot print the report")?,
    }

    Ok(if is_success {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn ask(
    admin: &Admin,
    options: &StatusOptions,
    aborts: &AbortCommands,
) -> Result<Report, ClientError> {
    let as_of = text::as_of_now();

    let Some(subject) = &options.subject else {
        let report = if options.wait {
            overview::wait(admin, options.timeout.map(Duration::from_secs), aborts).await
        } else {
            let report = async { Ok(Overview::ask(admin).await?.into_report(admin, aborts).await) };
            with_outage(admin, report.await).await
        };

        return Ok(with_visibility(admin, report?).await);
    };

    admin.cluster().reach().await?;

    let report = match subject {
        Subject::Rebalances { group } => explanations::rebalances(admin, group.as_deref()).await,
        Subject::Lag { group } => explanations::lag(admin, group.as_deref()).await,
        Subject::Transactions { transactional_id } => {
            explanations::transactions(admin, transactional_id.as_deref(), aborts).await
        }
        Subject::Replicas { topic } => explanations::replicas(admin, topic.as_deref()).await,
        Subject::Tiering { topic } => tiering::explain(admin, topic.as_deref()).await,
        Subject::Clients => explanations::clients(admin).await,
    };

    let mut report = with_visibility(admin, report?).await;
    report.text.push_str(&format!("\n{as_of}\n"));
    Ok(report)
}

/// Adds a note about what may be hidden. Brokers leave out what the user may not describe, and do not say so.
async fn with_visibility(admin: &Admin, mut report: Report) -> Report {
    let has_authorizer = Admin::new(admin.cluster().without_retries())
        .has_authorizer()
        .await
        .ok();
    report.json["has_authorizer"] = has_authorizer.into();

    // A report with hidden parts has said that already.
    if has_authorizer == Some(true) && report.json["hidden"][0].is_null() {
        report
            .text
            .push_str("\nwith ACLs, this covers only the topics, groups and transactions that you may describe\n");
    }

    report
}

/// Adds to a bad report why no controller is active. A controller reports that, too, which has no report to give.
async fn with_outage(
    admin: &Admin,
    shown: Result<Report, ClientError>,
) -> Result<Report, ClientError> {
    // A second wait for addresses that are silent would show nothing new.
    if matches!(
        shown,
        Ok(Report {
            is_success: true,
            ..
        }) | Err(ClientError::TimedOut(_) | ClientError::Disconnected(_))
    ) {
        return shown;
    }

    let Some(QuorumOutage { cause, advice }) = admin.describe_quorum_outage().await else {
        return shown;
    };

    let sentences = format!("{cause} {advice}").replace(". ", ".\n");
    let lines = sentences
        .lines()
        .map(|sentence| format!("  {}\n", printable(sentence)));

    // The node knows which voters are missing, so its advice replaces the general one.
    let finding = Finding::NoActiveController { error: None };
    let lines = lines.collect::<String>();
    let general = format!("  {}\n", finding.remedy());
    let (text, mut json) = match shown {
        Ok(Report { text, json, .. }) if text.contains(&general) => {
            (text.replace(&general, &lines), json)
        }
        Ok(Report { text, json, .. }) => (format!("{text}\nthe metadata quorum\n{lines}"), json),
        Err(_) => (
            format!("the metadata quorum\n{lines}"),
            json!({ "findings": [json::finding(&finding)] }),
        ),
    };

    json["quorum_outage"] = json!({ "cause": cause, "remedy": advice });
    Ok(Report {
        text,
        json,
        is_success: false,
    })
}

/// Replaces the broker's message where that would not name the cause.
fn message(error: &ClientError, subject: Option<&Subject>) -> String {
    match (error, subject) {
        (ClientError::Unsupported(reason), Some(_)) => {
            format!("{reason}. Apache Kafka and earlier releases of Dohle cannot explain this.")
        }
        (_, Some(Subject::Clients)) if error.is_authorization_failure() => {
            "The list of clients needs the permission Describe on the cluster.".to_owned()
        }
        (
            _,
            Some(
                Subject::Replicas { topic: Some(topic) } | Subject::Tiering { topic: Some(topic) },
            ),
        ) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            format!("The topic {topic} does not exist.")
        }
        _ => error.message(),
    }
}

fn warn(text: &str) {
    // There is nowhere left to report an error to.
    let _ = writeln!(std::io::stderr(), "warning: {text}");
}

/// The properties of the client, with the limits of this tool.
fn properties(options: &StatusOptions) -> anyhow::Result<Properties> {
    let mut properties = Properties::default();

    if let Some(path) = &options.command_config {
        #[expect(
            clippy::disallowed_methods,
            reason = "a tool reads files that its user names"
        )]
        let bytes =
            std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;

        properties = Properties::from_file(&bytes)
            .with_context(|| path.display().to_string())?
            .resolved();
    }

    match &options.bootstrap_server {
        Some(servers) => properties.set("bootstrap.servers", servers),
        None if properties.get("bootstrap.controllers").is_some() => {}
        None => properties.set_default("bootstrap.servers", "localhost:9092"),
    }

    for limit in ["request.timeout.ms", "socket.connection.setup.timeout.ms"] {
        properties.set_default(limit, ANSWER_MAX_MS);
    }

    // The calls for the explanations retry, and would keep an operator waiting for a minute if no broker answers.
    if options.subject.is_some() {
        properties.set_default("default.api.timeout.ms", RETRIES_MAX_MS);
    }

    Ok(properties)
}
