//! Writes the commands that abort hanging transactions.

use dohle_client::Properties;
use dohle_client::admin::{HangingTransactions, PartitionTransaction, counted};
use serde_json::{Value, json};

use super::output::Output;
use crate::command_line::StatusOptions;

/// The number of commands in the state of the cluster.
pub(super) const OVERVIEW_COMMANDS_MAX: usize = 5;

/// Makes commands that reach the cluster in the same way as this one has.
pub(super) struct AbortCommands {
    /// The tool with the options of its connection.
    tool: String,
}

impl AbortCommands {
    pub(super) fn new(options: &StatusOptions, properties: &Properties) -> Self {
        let servers = properties.get("bootstrap.servers").unwrap_or_default();
        Self::reaching(
            servers,
            options
                .command_config
                .as_ref()
                .map(|path| path.to_string_lossy())
                .as_deref(),
        )
    }

    fn reaching(servers: &str, file: Option<&str>) -> Self {
        let file = file
            .map(|file| format!(" {}", option("command-config", file)))
            .unwrap_or_default();
        Self {
            tool: format!(
                "dohle kafka-transactions {}{file}",
                option("bootstrap-server", servers)
            ),
        }
    }

    /// The command that aborts a transaction. With the start offset, a command that is run late or twice cannot abort a
    /// later transaction of the producer.
    fn command(&self, transaction: &PartitionTransaction) -> String {
        let PartitionTransaction {
            partition: (topic, index),
            start_offset,
            ..
        } = transaction;

        format!(
            "{} abort {} --partition {index} --start-offset {start_offset}",
            self.tool,
            option("topic", topic)
        )
    }

    /// Adds a paragraph with the first `count_max` commands, if any transaction hangs.
    pub(super) fn write(
        &self,
        output: &mut Output,
        hanging: &[PartitionTransaction],
        count_max: usize,
    ) {
        if hanging.is_empty() {
            return;
        }

        output.paragraph();
        output.line("commands that abort the hanging transactions");

        for transaction in hanging.iter().take(count_max) {
            output.line(format_args!("  {}", self.command(transaction)));
        }

        if hanging.len() > count_max {
            let more = counted(hanging.len() - count_max, "more command");
            output.line(format_args!(
                "and {more}, which `dohle status transactions` prints"
            ));
        }
    }

    /// All hanging transactions that were found, as JSON. It is `null` rather than empty if the search was left out or
    /// has failed.
    pub(super) fn json(&self, hanging: Option<&HangingTransactions>) -> Value {
        let Some(hanging) = hanging.filter(|it| it.failure.is_none() || !it.found.is_empty())
        else {
            return Value::Null;
        };

        let described = hanging.found.iter().map(|it| {
            json!({
                "topic": it.partition.0,
                "partition": it.partition.1,
                "start_offset": it.start_offset,
                "producer_id": it.producer_id,
                "producer_epoch": it.producer_epoch,
                "command": self.command(it),
            })
        });

        described.collect()
    }
}

/// An option whose value passes a shell unchanged, and is not mistaken for another option.
fn option(name: &str, value: &str) -> String {
    let separator = if value.starts_with('-') { '=' } else { ' ' };

    match value
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || "-_.,:/".contains(character))
    {
        true => format!("--{name}{separator}{value}"),
        false => format!("--{name}{separator}'{}'", value.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use dohle_client::ClientError;

    use super::*;

    fn hanging(topic: &str, index: i32) -> PartitionTransaction {
        let partition = (topic.to_owned(), index);
        PartitionTransaction {
            partition,
            start_offset: 40,
            producer_id: 7,
            producer_epoch: 3,
        }
    }

    #[test]
    fn command_can_be_pasted_into_a_shell() {
        assert_eq!(
            AbortCommands::reaching("[::1]:9092", Some("Ann's client.properties"))
                .command(&hanging("-orders", 2)),
            "dohle kafka-transactions --bootstrap-server '[::1]:9092' --command-config 'Ann'\\''s client.properties' \
             abort --topic=-orders --partition 2 --start-offset 40"
        );
    }

    #[test]
    fn text_points_to_the_commands_that_it_leaves_out_and_json_has_all() {
        let commands = AbortCommands::reaching("a:9092", None);
        let mut output = Output::default();
        let found = Vec::from_iter((0..3).map(|index| hanging("orders", index)));
        commands.write(&mut output, &found, 1);

        let expected = "
commands that abort the hanging transactions
  dohle kafka-transactions --bootstrap-server a:9092 abort --topic orders --partition 0 --start-offset 40
and 2 more commands, which `dohle status transactions` prints
";
        assert_eq!(output.into_section(), expected);

        let json = commands.json(Some(&HangingTransactions {
            found,
            failure: None,
        }));
        assert_eq!(json[2]["command"], commands.command(&hanging("orders", 2)));
    }

    #[test]
    fn json_tells_none_from_unknown() {
        let commands = AbortCommands::reaching("a:9092", None);
        assert_eq!(
            commands.json(Some(&HangingTransactions::default())),
            json!([])
        );

        let failure = Some(ClientError::TimedOut("late".to_owned()));
        assert!(
            commands
                .json(Some(&HangingTransactions {
                    found: Vec::new(),
                    failure
                }))
                .is_null()
        );
    }
}
