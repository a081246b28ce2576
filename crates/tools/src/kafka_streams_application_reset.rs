//! `kafka-streams-application-reset`: rewinds the input of a Kafka Streams application, and deletes its internal
//! topics.

mod input_offsets;

use std::collections::BTreeSet;
use std::io::Write;
use std::process::ExitCode;

use dohle_client::admin::{MemberDescription, OffsetSpec, Offsets, all, only};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;

use crate::options::{COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, block_on, prepare, renamed_command_config};
use crate::{java, topics};

const PURPOSE: &str = "Resets a stopped Kafka Streams application: sets the offsets of its input, and deletes its internal topics for \
                       good.\nTry --dry-run first. Afterwards, delete the application's folder in state.dir on each of its hosts.";
/// The type of a group with `group.protocol=streams`.
const STREAMS: &str = "Streams";
const TARGETS: [&str; 7] = [
    "to-offset",
    "to-datetime",
    "by-duration",
    "to-earliest",
    "to-latest",
    "from-file",
    "shift-by",
];
pub(crate) const OPTIONS: [Spec; 16] = [
    COMMAND_CONFIG,
    (
        "bootstrap-server",
        Takes::Value("HOST:PORT,..."),
        "Brokers to connect to first [default: localhost:9092]",
    ),
    (
        "config-file",
        Takes::Value("FILE"),
        "Deprecated name of --command-config",
    ),
    (
        "application-id",
        Takes::Value("ID"),
        "The application.id; required",
    ),
    (
        "input-topics",
        Takes::Value("NAME,..."),
        "The topics whose offsets are set",
    ),
    (
        "intermediate-topics",
        Takes::Value("NAME,..."),
        "Topics that are skipped to their end; deprecated",
    ),
    (
        "internal-topics",
        Takes::Value("NAME,..."),
        "Delete only these of the internal topics",
    ),
    (
        "to-earliest",
        Takes::Nothing,
        "Read from the first record [default]",
    ),
    ("to-latest", Takes::Nothing, "Read only new records"),
    ("to-offset", Takes::Value("OFFSET"), "Read from this offset"),
    (
        "shift-by",
        Takes::Value("COUNT"),
        "Skip this number of records, or read them again if negative",
    ),
    (
        "to-datetime",
        Takes::Value("TIME"),
        "Read from this time on: YYYY-MM-DDTHH:mm:SS.sss",
    ),
    (
        "by-duration",
        Takes::Value("PERIOD"),
        "Read the last period: PnDTnHnMnS",
    ),
    (
        "from-file",
        Takes::Value("FILE"),
        "Read from the offsets in lines TOPIC,PARTITION,OFFSET",
    ),
    (
        "force",
        Takes::Nothing,
        "Remove members whose sessions have not expired yet",
    ),
    (
        "dry-run",
        Takes::Nothing,
        "Show the steps, and change nothing",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse_or_help(PURPOSE, &OPTIONS, Some("application-id"), arguments)?;
    options.exclude_each_other(&TARGETS)?;

    let mut properties = renamed_command_config(&options, "config-file", output.out)?;
    properties.set(
        "bootstrap.servers",
        options
            .value("bootstrap-server")?
            .unwrap_or("localhost:9092"),
    );

    let reset = Reset {
        options: &options,
        group: options.text("application-id")?,
        admin: Admin::new(prepare(&properties, "kafka-streams-application-reset")?),
        out: output.out,
    };

    block_on(reset.run()).map_err(|failure| Failure::text(format!("ERROR: {failure}")))
}

struct Reset<'a> {
    options: &'a Options,
    group: &'a str,
    admin: Admin,
    out: &'a mut dyn Write,
}

impl Reset<'_> {
    async fn run(mut self) -> Ended {
        let existing = Vec::from_iter(topics::matching(&self.admin, None, true).await?.into_keys());
        // Before the first change, so that a mistake leaves no half of a reset.
        let (origin, internal) = self.internal_topics(&existing)?;
        self.remove_members().await?;

        if self.options.has("dry-run") {
            writeln!(
                self.out,
                "----Dry run displays the actions which will be performed when running Streams Reset Tool----"
            )?;
        }

        let status = self.announce_topics(&existing)?;
        self.set_offsets().await?;
        writeln!(
            self.out,
            "Deleting {origin} internal topics {}",
            java::list(&internal)
        )?;

        if !self.options.has("dry-run") && !internal.is_empty() {
            all(self.admin.delete_topics(&internal).await)?;
        }

        writeln!(self.out, "Done.")?;
        Ok(status)
    }

    /// The topics to delete, after the word for how they were chosen.
    fn internal_topics(&self, all: &[String]) -> Result<(&'static str, Vec<String>), Failure> {
        let kept = [
            self.options.list("input-topics"),
            self.options.list("intermediate-topics"),
        ]
        .concat();
        let mut inferred = java::hash_order(all.to_vec(), |name| name);
        inferred.retain(|name| is_internal(name, self.group) && !kept.contains(name));

        let specified = self.options.list("internal-topics");
        match specified.iter().find(|name| !inferred.contains(name)) {
            Some(name) => Err(Failure::text(format!(
                "--internal-topics: {name} is not one of {}",
                java::list(inferred)
            ))),
            None if specified.is_empty() => Ok(("inferred", inferred)),
            None => Ok(("specified", specified)),
        }
    }

    async fn remove_members(&mut self) -> Result<(), Failure> {
        let group = self.group;
        let (kind, members) = match only(
            self.admin
                .describe_consumer_groups(&[group.to_owned()])
                .await,
        ) {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                (STREAMS, self.streams_members().await?)
            }
            described => ("Consumer", described?.members),
        };

        if members.is_empty() {
            return Ok(());
        }

        if !self.options.has("force") {
            let members = java::list(
                members
                    .iter()
                    .map(|member| format!("{} at {}", member.client_id, member.host)),
            );
            return Err(Failure::text(format!(
                "{kind} group '{group}' is still active: {members}. Stop all instances. Then wait until their sessions expire, \
                 or use --force."
            )));
        }

        writeln!(
            self.out,
            "Force deleting all active members in the group: {group}"
        )?;

        if self.options.has("dry-run") {
            return Ok(());
        }

        if kind == STREAMS {
            return Ok(self
                .admin
                .remove_members_from_streams_group(group, &members)
                .await?);
        }

        Ok(self
            .admin
            .remove_members_from_consumer_group(group, &members, "the application is being reset")
            .await?)
    }

    /// Kafka's tool overlooks the members of a streams group, and so may delete the internal topics of a running
    /// application.
    async fn streams_members(&self) -> Result<Vec<MemberDescription>, ClientError> {
        match only(
            self.admin
                .describe_streams_groups(&[self.group.to_owned()])
                .await,
        ) {
            Ok(group) => Ok(group.consumers()),
            Err(ClientError::Unsupported(_)) => Ok(Vec::new()),
            Err(error)
                if matches!(
                    error.code(),
                    Some(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion)
                ) =>
            {
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    /// Names the topics whose offsets change. The tool goes on without those that do not exist, and fails in the end.
    fn announce_topics(&mut self, all: &[String]) -> Ended {
        let input = self.options.list("input-topics");
        let intermediate = self.options.list("intermediate-topics");
        if self.options.has("intermediate-topics") {
            writeln!(
                self.out,
                "WARN: `--intermediate-topics` is deprecated and will be removed in a future release"
            )?;
        }

        if input.is_empty() && intermediate.is_empty() {
            writeln!(
                self.out,
                "No input or intermediate topics specified. Skipping seek."
            )?;
        }

        for (step, names) in [
            ("Reset-offsets for input", &input),
            ("Seek-to-end for intermediate", &intermediate),
        ] {
            if !names.is_empty() {
                writeln!(self.out, "{step} topics {}", java::list(names))?;
            }
        }

        let mut status = ExitCode::SUCCESS;
        for (kind, label, mut names) in [
            ("input", "Topic: ", input),
            ("intermediate", "Topic:", intermediate),
        ] {
            names.retain(|name| !all.contains(name));

            if !names.is_empty() {
                writeln!(
                    self.out,
                    "Following {kind} topics are not found, skipping them"
                )?;
                names
                    .iter()
                    .try_for_each(|name| writeln!(self.out, "{label}{name}"))?;
                status = ExitCode::FAILURE;
            }
        }

        Ok(status)
    }

    async fn set_offsets(&mut self) -> Result<(), Failure> {
        let group = self.group;
        let input = self.options.list("input-topics");
        let names = [input.clone(), self.options.list("intermediate-topics")].concat();
        let partitions: BTreeSet<_> = self
            .admin
            .list_replicas(&names)
            .await?
            .into_keys()
            .collect();

        if partitions.is_empty() {
            return Ok(());
        }

        let ends = self
            .admin
            .list_all_offsets(&partitions, OffsetSpec::Latest)
            .await?;
        let (mut offsets, skipped): (Offsets, _) = ends
            .into_iter()
            .partition(|((topic, _), _)| input.contains(topic));
        if !offsets.is_empty() {
            writeln!(
                self.out,
                "Following input topics offsets will be reset to (for consumer group {group})"
            )?;
            offsets = self.input_offsets(offsets.into_keys().collect()).await?;
        }

        for ((topic, index), offset) in java::partition_order(offsets.clone()) {
            writeln!(
                self.out,
                "Topic: {topic} Partition: {index} Offset: {offset}"
            )?;
        }

        if !skipped.is_empty() {
            writeln!(
                self.out,
                "Following intermediate topics offsets will be reset to end (for consumer group {group})"
            )?;
            skipped
                .keys()
                .try_for_each(|(topic, _)| writeln!(self.out, "Topic: {topic}"))?;
        }

        if !self.options.has("dry-run") {
            offsets.extend(skipped);
            only(
                self.admin
                    .alter_consumer_group_offsets(&[(group.to_owned(), offsets)].into())
                    .await,
            )?;
        }

        Ok(writeln!(self.out, "Done.")?)
    }
}

/// Whether Kafka Streams gives such a name to a topic of an application.
pub(crate) fn is_internal(topic: &str, application: &str) -> bool {
    topic.starts_with(&format!("{application}-"))
        && (topic.ends_with("-changelog")
            || dohle_model::TopicName::from(topic).is_of_repartitioning())
}
