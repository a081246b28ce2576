//! `dohle dead-letters`: lists the dead letters of a share group, and sends their records again. It is Dohle's own, and
//! works on Apache Kafka, too.

mod json;

use std::io::{BufWriter, Write};
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use dohle_client::admin::{
    DeadLetter, DeadLetterLimits, DeadLetters, LetterContent, LetterState, RecordName, Resent,
    counted,
};
use tokio::time::Instant;

use crate::escaping::escaped;
use crate::own_commands::ClusterOptions;
use crate::times::DateFormat;
use crate::tool::{Ended, Failure, Output, block_on, end};

const HELP: &str = "\
Each record is sent once, also if the command is interrupted and repeated. The topic DEAD_LETTER_TOPIC.resent remembers
which ones were sent. The command fails if it has skipped a letter.

Examples:
  dohle dead-letters --group workers                              list the letters that wait
  dohle dead-letters --group workers jobs:0:6                     show one with its whole record
  dohle dead-letters --group workers --resend                     say what would be sent, and who would receive it
  dohle dead-letters --group workers --resend --yes jobs:0:6      send one record again";

/// The number of bytes that a list shows of a key, a value or a header.
const SHOWN_BYTES_MAX: usize = 200;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const LIMITS: DeadLetterLimits = DeadLetterLimits {
    letters_max: usize::MAX,
    unpacked_bytes_max: 1 << 30,
};

/// The options of `dohle dead-letters`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct DeadLettersOptions {
    /// The records whose letters are meant [default: all that wait]
    #[arg(value_name = "TOPIC:PARTITION:OFFSET")]
    records: Vec<RecordName>,

    /// The share group
    #[arg(long, value_name = "GROUP")]
    group: String,

    #[command(flatten)]
    cluster: ClusterOptions,

    /// The topic with the letters [default: the group's errors.deadletterqueue.topic.name]
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,

    /// Also list the letters whose records were sent again
    #[arg(long, conflicts_with_all = ["resend", "records"])]
    all: bool,

    /// Send the records back to their topic; without --yes, only say what that would do
    #[arg(long)]
    resend: bool,

    /// Do send them
    #[arg(long, short, requires = "resend")]
    yes: bool,

    /// Only show what would be sent, as without --yes
    #[arg(long, requires = "resend", conflicts_with = "yes")]
    dry_run: bool,

    /// Print the letters as JSON, with their whole records in Base64
    #[arg(long, conflicts_with = "resend")]
    json: bool,

    /// Also send records that were perhaps sent before, are dated after their letter, or are not committed
    #[arg(long, requires = "resend")]
    include_uncertain: bool,
}

/// Runs `dohle dead-letters`, and returns its exit status.
#[must_use]
pub fn dead_letters(options: &DeadLettersOptions) -> ExitCode {
    let output = &mut Output {
        out: &mut BufWriter::new(std::io::stdout()),
        err: &mut std::io::stderr(),
    };
    let ended =
        block_on(run(options, output)).and_then(|code| Ok(output.out.flush().map(|()| code)?));
    let ended = ended.map_err(|failure| match failure {
        Failure::Client(error) if error.is_authorization_failure() => Failure::text(format!(
            "{} Listing needs DescribeConfigs on the group, and Read on its topics, on the dead-letter topic and on that \
             with the suffix .resent. Sending also needs Write on the group's topics, Create and Write on the last one, \
             and DescribeConfigs on the dead-letter topic.",
            error.message()
        )),
        Failure::Client(error) => Failure::text(error.message()),
        other => other,
    });

    end(ended, output)
}

async fn run(options: &DeadLettersOptions, output: &mut Output<'_>) -> Ended {
    let admin = options.cluster.connect("dohle-dead-letters").await?;
    let group = &options.group;
    let topic = match &options.dead_letter_topic {
        Some(topic) => topic.clone(),
        None => admin.dead_letter_topic(group).await?.ok_or_else(|| {
            Failure::text(format!(
                "The group {group} has no errors.deadletterqueue.topic.name. Name an earlier one with --dead-letter-topic."
            ))
        })?,
    };

    let mut listed = admin.list_dead_letters(group, &topic, LIMITS).await?;
    if listed.other_record_count > 0 {
        writeln!(
            output.err,
            "Warning: {topic} has {} without the headers of a letter.",
            counted(listed.other_record_count, "record")
        )?;
    }

    let unknown = |name| {
        Failure::text(format!(
            "The group {group} has no letter for {name} in {topic}."
        ))
    };
    let mut letters = listed.select(&options.records).map_err(unknown)?;
    let is_unsent = |letter: &DeadLetter| listed.state(letter) != LetterState::Sent;
    let unsent: Vec<_> = letters
        .iter()
        .filter(|letter| is_unsent(letter))
        .cloned()
        .collect();

    if options.resend {
        for warning in listed.warnings(&unsent).await {
            writeln!(output.err, "Warning: {}", escaped(warning.as_bytes()))?;
        }
    }

    if options.yes {
        return resend(&mut listed, &letters, options.include_uncertain, output).await;
    }

    let sent_count = letters.len() - unsent.len();

    if options.records.is_empty() && !options.all {
        letters.clone_from(&unsent);
    }

    if options.json {
        return json::list(&mut listed, &letters, output.out).await;
    }

    let bytes_max = if options.records.is_empty() {
        SHOWN_BYTES_MAX
    } else {
        usize::MAX
    };
    let code = list(&mut listed, &letters, bytes_max, output.out).await?;

    writeln!(
        output.out,
        "{} waiting, {sent_count} sent again.",
        counted(unsent.len(), "letter")
    )?;

    if options.resend {
        writeln!(
            output.out,
            "Nothing was sent. Add --yes to send the records of the waiting letters."
        )?;
    }

    Ok(code)
}

async fn resend(
    listed: &mut DeadLetters,
    letters: &[DeadLetter],
    includes_uncertain: bool,
    output: &mut Output<'_>,
) -> Ended {
    let mut resent = Resent::default();
    let mut reported_at = Instant::now();
    let report = |done: usize| {
        if reported_at.elapsed() >= PROGRESS_INTERVAL {
            // A closed pipe must not end the command midway.
            let _ = writeln!(
                output.err,
                "{done} of {} are done.",
                counted(letters.len(), "letter")
            );
            reported_at = Instant::now();
        }
    };

    let result = listed
        .resend(letters, includes_uncertain, &mut resent, report)
        .await;

    for skipped in &resent.skipped {
        writeln!(output.out, "Skipped {}: {}", skipped.record, skipped.reason)?;
    }

    writeln!(output.out, "{}", resent.summary())?;

    if result.is_err() {
        writeln!(
            output.out,
            "The command has not finished. Repeat it to send the rest."
        )?;
    }

    result?;
    Ok(if resent.skipped.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Prints letters with their records. Fails in the end if one of these could not be read.
async fn list(
    listed: &mut DeadLetters,
    letters: &[DeadLetter],
    bytes_max: usize,
    out: &mut dyn Write,
) -> Ended {
    let times = DateFormat::new("yyyy-MM-dd HH:mm:ss")?;
    let mut reader = RecordReader::default();
    for letter in letters {
        let name = &letter.record;
        let state = listed.state(letter);
        let time = times.format(letter.timestamp_ms);
        let deliveries = letter
            .delivery_count
            .map_or_else(String::new, |count| format!("  delivery {count}"));
        writeln!(
            out,
            "{name}  {state}  {time} UTC{deliveries}  {}",
            escaped(letter.cause.as_bytes())
        )?;

        let record = match reader.read(listed, letter).await {
            Ok(LetterContent::Original(record)) => record,
            Ok(LetterContent::Uncertain(record)) => {
                writeln!(
                    out,
                    "  This record is dated after its letter, and may be another."
                )?;
                record
            }
            Ok(LetterContent::Copy(record)) => {
                writeln!(
                    out,
                    "  The record is gone. This is its copy, which has no headers."
                )?;
                record
            }
            Ok(LetterContent::Gone) => {
                writeln!(out, "  The record is gone, and its letter has no copy.")?;
                continue;
            }
            Err(message) => {
                writeln!(out, "  The record was not read: {message}")?;
                continue;
            }
        };

        for (header, value) in &record.headers {
            writeln!(
                out,
                "  header {}: {}",
                escaped(header.as_bytes()),
                shown(value.as_ref(), bytes_max)
            )?;
        }

        if record.key.is_some() {
            writeln!(out, "  key: {}", shown(record.key.as_ref(), bytes_max))?;
        }

        writeln!(out, "  value: {}", shown(record.value.as_ref(), bytes_max))?;
    }

    Ok(reader.status())
}

/// Reads the records of letters, and keeps the last failure.
#[derive(Default)]
struct RecordReader(Option<(RecordName, String)>);

impl RecordReader {
    async fn read(
        &mut self,
        listed: &mut DeadLetters,
        letter: &DeadLetter,
    ) -> Result<LetterContent, String> {
        let name = &letter.record;
        // Each further letter of a partition without a leader would wait as long as the first.
        if let Some((_, message)) = self
            .0
            .as_ref()
            .filter(|(it, _)| it.topic == name.topic && it.partition == name.partition)
        {
            return Err(message.clone());
        }

        let content = listed
            .content(letter)
            .await
            .map_err(|error| error.message());
        content.inspect_err(|message| self.0 = Some((name.clone(), message.clone())))
    }

    fn status(&self) -> ExitCode {
        if self.0.is_none() {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        }
    }
}

fn shown(bytes: Option<&Bytes>, bytes_max: usize) -> String {
    match bytes {
        None => "null".to_owned(),
        Some(bytes) if bytes.len() > bytes_max => {
            format!(
                "{}... ({} bytes)",
                escaped(&bytes[..bytes_max]),
                bytes.len()
            )
        }
        Some(bytes) => escaped(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_stays_on_its_line_and_controls_no_terminal() {
        assert_eq!(
            escaped(b"{\"\xc3\xa4\"}\n\x1b[2J\xff"),
            "{\"ä\"}\\n\\u{1b}[2J\\xff"
        );
        assert_eq!(shown(Some(&Bytes::from("abcdef")), 3), "abc... (6 bytes)");
    }
}
