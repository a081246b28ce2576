//! `dohle status`: the state of a cluster on one screen, from requests to its brokers. Its subcommands say why
//! something has happened.

mod explanations;
mod migration;
mod mirrors;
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
use tokio::runtime::Builder;

use crate::command_line::StatusOptions;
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
    /// Say which clients hold transactions open, and which groups wait for them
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
    /// List the connected clients, and say why some are throttled, denied or cannot log in
    Clients,
}

/// Prints the state of the cluster, and fails if something is wrong with it. With a subject, it fails only if the
/// answer is incomplete.
pub(crate) fn run(options: &StatusOptions, out: &mut dyn Write) -> anyhow::Result<ExitCode> {
    ensure!(!options.wait || options.subject.is_none(), "--wait cannot be used with a subcommand");
    let runtime = Builder::new_current_thread().enable_all().build().context("cannot start")?;
    let cluster =
        Cluster::new(&properties(options)?, "dohle-status", warn).map_err(|error| anyhow!(error.message()))?;
    let answer = runtime.block_on(ask(&Admin::new(cluster), options));
    let (text, is_success) = answer.map_err(|error| anyhow!(message(&error, options.subject.as_ref())))?;
    // Ignore errors such as a closed pipe.
    let _ = out.write_all(text.as_bytes());
    Ok(if is_success { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the text to print, and whether the command succeeds.
async fn ask(admin: &Admin, options: &StatusOptions) -> Result<(String, bool), ClientError> {
    let as_of = text::as_of_now();
    let explained = match &options.subject {
        None if options.wait => return overview::wait(admin, options.timeout.map(Duration::from_secs)).await,
        None => return with_outage(admin, Overview::ask(admin).await.map(|overview| overview.shown())).await,
        Some(Subject::Rebalances { group }) => explanations::rebalances(admin, group.as_deref()).await,
        Some(Subject::Lag { group }) => explanations::lag(admin, group.as_deref()).await,
        Some(Subject::Transactions { transactional_id }) => {
            explanations::transactions(admin, transactional_id.as_deref()).await
        }
        Some(Subject::Replicas { topic }) => explanations::replicas(admin, topic.as_deref()).await,
        Some(Subject::Tiering { topic }) => tiering::explain(admin, topic.as_deref()).await,
        Some(Subject::Clients) => explanations::clients(admin).await,
    };
    explained.map(|(text, is_complete)| (format!("{text}\n{as_of}\n"), is_complete))
}

/// Adds to a bad report why no controller is active. A controller tells that, too, which has no report to give.
async fn with_outage(admin: &Admin, shown: Result<(String, bool), ClientError>) -> Result<(String, bool), ClientError> {
    // A second wait for addresses that are silent would tell nothing new.
    if matches!(shown, Ok((_, true)) | Err(ClientError::TimedOut(_) | ClientError::Disconnected(_))) {
        return shown;
    }
    let Some(QuorumOutage { cause, advice }) = admin.describe_quorum_outage().await else { return shown };
    let sentences = format!("{cause} {advice}").replace(". ", ".\n");
    let lines = sentences.lines().map(|sentence| format!("  {}\n", printable(sentence)));
    // The node knows which voters are missing, so its advice replaces the general one.
    let (lines, general) =
        (lines.collect::<String>(), format!("  {}\n", Finding::NoActiveController { error: None }.remedy()));
    let text = match shown {
        Ok((report, _)) if report.contains(&general) => report.replace(&general, &lines),
        Ok((report, _)) => format!("{report}\nthe metadata quorum\n{lines}"),
        Err(_) => format!("the metadata quorum\n{lines}"),
    };
    Ok((text, false))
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
        (_, Some(Subject::Replicas { topic: Some(topic) } | Subject::Tiering { topic: Some(topic) }))
            if error.code() == Some(ErrorCode::UnknownTopicOrPartition) =>
        {
            format!("The topic {topic} does not exist.")
        }
        _ => error.message(),
    }
}

fn warn(text: &str) {
    // There is nobody left to report an error to.
    let _ = writeln!(std::io::stderr(), "warning: {text}");
}

/// The properties of the client, with the limits of this tool.
fn properties(options: &StatusOptions) -> anyhow::Result<Properties> {
    let mut properties = Properties::default();
    if let Some(path) = &options.command_config {
        #[expect(clippy::disallowed_methods, reason = "a tool reads files that its user names")]
        let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        properties = Properties::from_file(&bytes).with_context(|| path.display().to_string())?.resolved();
    }
    match &options.bootstrap_server {
        Some(servers) => properties.set("bootstrap.servers", servers),
        None if properties.get("bootstrap.controllers").is_some() => {}
        None => properties.set_default("bootstrap.servers", "localhost:9092"),
    }
    for limit in ["request.timeout.ms", "socket.connection.setup.timeout.ms"] {
        properties.set_default(limit, ANSWER_MAX_MS);
    }
    // The calls behind the explanations retry, and would keep an operator waiting for a minute if no broker answers.
    if options.subject.is_some() {
        properties.set_default("default.api.timeout.ms", RETRIES_MAX_MS);
    }
    Ok(properties)
}
