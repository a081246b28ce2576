//! The verbs `list` and `describe`.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::process::ExitCode;

use dohle_client::Admin;
use dohle_client::admin::mirrors::{
    MirrorDescription, MirrorLag, MirrorRemark, MirrorState, MirroredTopic, Mirrors,
};
use dohle_client::admin::{Finding, FindingCode, Severity, counted, rounded_time};
use dohle_model::readable::table;
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;

use super::options::DescribeOptions;
use super::{
    ago, json, named, or_unknown, plain, print_notice, require_matches, say, unknown_mirror,
};
use crate::own_commands::print_json;
use crate::tool::Ended;

pub(super) const HIDDEN_TOPICS: &str =
    "note: Topics on which you lack the permission Describe are left out.";
/// A cell whose value has no meaning after a stop.
const NONE: &str = "-";

pub(super) async fn list(admin: &Admin, is_json: bool) -> Ended {
    let mirrors = admin.describe_mirrors(None).await?;

    if is_json {
        print_json(&json::mirrors(&mirrors), &mut io::stdout())?;
        return Ok(ExitCode::SUCCESS);
    }

    let rows = mirrors.by_name.values().map(|mirror| {
        let is_stopped = mirror.state == Some(MirrorState::Stopped);
        let [records, time, _] = lag_cells(mirror.lag());
        [
            mirror.name.clone(),
            mirror.state_name().to_owned(),
            mirror.topics.len().to_string(),
            mirror.failures().count().to_string(),
            records,
            time,
            if is_stopped {
                NONE.to_owned()
            } else {
                or_unknown(mirror.offsets_age.map(rounded_time))
            },
            mirror
                .source_address()
                .unwrap_or(&mirror.source_cluster_id)
                .to_owned(),
        ]
    });

    show_table(
        [
            "MIRROR",
            "STATE",
            "TOPICS",
            "FAILED",
            "LAG",
            "LAG-TIME",
            "OFFSETS-AGE",
            "SOURCE",
        ],
        rows,
    )?;

    show_rest(&mirrors)
}

pub(super) async fn describe(admin: &Admin, options: &DescribeOptions) -> Ended {
    let mut mirrors = admin.describe_mirrors(options.mirror.as_deref()).await?;
    if let Some(name) = options
        .mirror
        .as_ref()
        .filter(|name| !mirrors.by_name.contains_key(*name))
    {
        return Err(unknown_mirror(name));
    }

    if let Some(patterns) = &options.topics {
        let names = mirrors
            .by_name
            .values()
            .flat_map(|it| it.topics.keys())
            .chain(mirrors.former_topics.keys());
        require_matches(patterns, names, "mirrored topic")?;

        for topics in mirrors
            .by_name
            .values_mut()
            .map(|it| &mut it.topics)
            .chain([&mut mirrors.former_topics])
        {
            topics.retain(|name, _| patterns.matches(name));
        }
    }

    if options.json {
        print_json(&json::mirrors(&mirrors), &mut io::stdout())?;
        return Ok(ExitCode::SUCCESS);
    }

    let show = if options.partitions {
        show_partitions
    } else {
        show_topics
    };

    for mirror in mirrors.by_name.values() {
        show_heading(mirror)?;
        show(&mirror.topics)?;

        if mirror.topics.is_empty() && options.topics.is_none() {
            say(HIDDEN_TOPICS)?;
        }

        show_problems(mirror)?;
        say("")?;
    }

    if !mirrors.former_topics.is_empty() {
        say("Topics of deleted mirrors:")?;
        show(&mirrors.former_topics)?;
    }

    show_rest(&mirrors)
}

fn show_rest(mirrors: &Mirrors) -> Ended {
    if mirrors.by_name.is_empty() {
        say("This cluster has no mirrors.")?;
    }

    if !mirrors.read_only_topics.is_empty() {
        say(format!(
            "Read-only until `dohle mirror writable`: {}",
            named(&mirrors.read_only_topics)
        ))?;
    }

    for (broker, error) in &mirrors.unanswered {
        print_notice(format!(
            "warning: Broker {broker} has not answered: {}",
            error.message()
        ));
    }

    Ok(ExitCode::SUCCESS)
}

fn show_heading(mirror: &MirrorDescription) -> io::Result<()> {
    say(format!(
        "Mirror {} of the cluster {}: {}",
        mirror.name,
        mirror.source_cluster_id,
        mirror.state_name()
    ))?;

    mirror
        .settings
        .iter()
        .try_for_each(|(name, value)| say(format!("  {name}={value}")))?;

    if mirror.state == Some(MirrorState::Stopped) {
        return say("");
    }

    let copied = |age| match age {
        Some(_) => format!("copied {}", ago(age)),
        None if mirror.has_coordinator_answered => {
            "not yet copied by the present coordinator".to_owned()
        }
        None => "unknown, because the coordinator has not answered".to_owned(),
    };

    let groups = mirror
        .copied_groups
        .map_or_else(|| "groups".to_owned(), |count| counted(count, "group"));
    say(format!(
        "Offsets of {groups}: {}",
        copied(mirror.offsets_age)
    ))?;

    say(format!(
        "Topics and settings: {}",
        copied(mirror.metadata_age)
    ))?;

    say("")
}

fn show_topics(topics: &BTreeMap<String, MirroredTopic>) -> io::Result<()> {
    let rows = topics.iter().map(|(name, topic)| {
        let [records, time, contact] = lag_cells(topic.follows_source().then(|| topic.lag()));
        let failed = topic
            .partitions
            .values()
            .filter(|it| it.failure.is_some())
            .count()
            .to_string();

        [
            name.clone(),
            topic.state_name().to_owned(),
            topic.partitions.len().to_string(),
            failed,
            records,
            time,
            contact,
        ]
    });

    show_table(
        [
            "TOPIC",
            "STATE",
            "PARTITIONS",
            "FAILED",
            "LAG",
            "LAG-TIME",
            "LAST-CONTACT",
        ],
        rows,
    )
}

fn show_partitions(topics: &BTreeMap<String, MirroredTopic>) -> io::Result<()> {
    let rows = topics.iter().flat_map(|(name, topic)| {
        topic.partitions.iter().map(move |(index, it)| {
            let [records, time, contact] = lag_cells(topic.follows_source().then(|| it.lag()));
            let state = if it.failure.is_some() {
                "failed"
            } else {
                topic.state_name()
            };

            let [copied, source] = [it.mirrored_end, it.source_end].map(or_unknown);
            [
                format!("{name}-{index}"),
                state.to_owned(),
                copied,
                source,
                records,
                time,
                contact,
            ]
        })
    });

    show_table(
        [
            "PARTITION",
            "STATE",
            "MIRRORED-END",
            "SOURCE-END",
            "LAG",
            "LAG-TIME",
            "LAST-CONTACT",
        ],
        rows,
    )
}

/// What no longer follows a source has no lag.
fn lag_cells(lag: Option<MirrorLag>) -> [String; 3] {
    let Some(lag) = lag else {
        return [NONE; 3].map(str::to_owned);
    };

    [
        or_unknown(lag.records),
        or_unknown(lag.time.map(rounded_time)),
        ago(lag.contact_age),
    ]
}

fn show_problems(mirror: &MirrorDescription) -> io::Result<()> {
    for finding in mirror.findings(LiveClock.now_ms()) {
        // These only point to the remarks, which follow in full.
        if matches!(
            finding.code(),
            FindingCode::MirrorIncomplete | FindingCode::MirrorWarnings
        ) {
            continue;
        }

        // The remarks of brokers have the same words for their severities. Scripts look for a lost source by "error".
        let is_error = finding.severity() == Severity::Critical
            || finding.code() == FindingCode::MirrorSourceUnusable;
        let severity = if is_error {
            "error"
        } else {
            finding.severity().name()
        };
        say(format!(
            "{severity}: {finding:#} [{}]",
            finding.code().name()
        ))?;

        if let Finding::Mirror(finding) = &finding {
            finding
                .details()
                .iter()
                .try_for_each(|line| say(format!("  {line}")))?;
        }

        say(format!("  {}", finding.remedy()))?;
    }

    show_findings(&mirror.remarks)
}

/// Prints findings with the errors last, where a terminal still shows them.
pub(super) fn show_findings(findings: &[MirrorRemark]) -> io::Result<()> {
    let mut findings: Vec<_> = findings.iter().collect();
    findings.sort_by_key(|it| it.severity);
    findings
        .iter()
        .try_for_each(|it| say(format!("{}: {}", it.severity.name(), it.message)))
}

/// Prints a table, unless it has no rows.
pub(super) fn show_table<const COLUMNS: usize>(
    header: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [String; COLUMNS]>,
) -> io::Result<()> {
    let mut lines = vec![header.map(str::to_owned).to_vec()];
    lines.extend(rows.into_iter().map(|row| row.map(plain).to_vec()));

    if lines.len() > 1 {
        io::stdout().write_all(table(&lines).as_bytes())
    } else {
        Ok(())
    }
}
