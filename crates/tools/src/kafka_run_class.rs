//! `kafka-run-class`: finds the tool for the name of a Java class, also under the packages of earlier releases.

use std::ffi::OsString;

use crate::TOOLS;

/// The classes whose counterparts are commands of the binary itself.
const OTHERS: [(&str, &str); 2] = [
    ("Kafka", "kafka-server-start"),
    ("StorageTool", "kafka-storage"),
];

/// Why `kafka-run-class` runs no tool. The message is for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunClassError {
    /// The arguments name no class, or ask for help.
    #[error("{}", usage())]
    Usage,
    /// The arguments ask for `-daemon`.
    #[error("-daemon is not supported: leave that to a service manager, or use nohup")]
    Daemon,
    /// This class is not built in.
    #[error("{0}: Java classes cannot be loaded.\n{usage}", usage = usage())]
    UnknownClass(String),
}

/// The known classes, each with the name of its tool.
fn classes() -> impl Iterator<Item = (&'static str, &'static str)> {
    TOOLS
        .iter()
        .map(|tool| (tool.class, tool.name))
        .chain(OTHERS)
}

fn usage() -> String {
    let rows: String = classes()
        .map(|(class, name)| format!("\n  {class:26} {name}"))
        .collect();
    format!(
        "Usage: kafka-run-class PACKAGE.CLASS [ARGUMENT...]\nThese classes of Apache Kafka are built in:{rows}"
    )
}

/// Turns the arguments of `kafka-run-class` into the command line of a tool, which begins with its name.
///
/// # Errors
/// If the arguments name no known class, or ask for `-daemon`.
pub fn command_of_class(arguments: &[OsString]) -> Result<Vec<OsString>, RunClassError> {
    let (first, rest) = arguments.split_first().ok_or(RunClassError::Usage)?;
    match &*first.to_string_lossy() {
        "--help" | "-h" => Err(RunClassError::Usage),
        "-daemon" => Err(RunClassError::Daemon),
        // These concern the log files of a JVM.
        "-loggc" => command_of_class(rest),
        "-name" => command_of_class(rest.get(1..).unwrap_or_default()),
        class => {
            let is_kafkas = class
                .trim_start_matches("org.apache.")
                .starts_with("kafka.");
            let simple = if is_kafkas {
                class.rsplit('.').next()
            } else {
                None
            };
            let found = classes().find(|(known, _)| Some(*known) == simple);
            let (_, name) = found.ok_or_else(|| RunClassError::UnknownClass(class.to_owned()))?;

            // Scripts that call this one by its class have the option of Kafka 3.
            let renamed = |argument: &OsString| match argument
                .to_str()
                .and_then(|it| it.strip_prefix("--broker-list"))
            {
                Some(value) if name == "kafka-get-offsets" => {
                    format!("--bootstrap-server{value}").into()
                }
                _ => argument.clone(),
            };

            Ok([name.into()]
                .into_iter()
                .chain(rest.iter().map(renamed))
                .collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: &str) -> Result<OsString, String> {
        command_of_class(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
            .map(|words| words.join(" ".as_ref()))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn classes_of_all_releases_are_found() {
        assert_eq!(
            command("org.apache.kafka.tools.DumpLogSegments --files a").unwrap(),
            "kafka-dump-log --files a"
        );
        assert_eq!(
            command("kafka.tools.GetOffsetShell --broker-list=a:1").unwrap(),
            "kafka-get-offsets --bootstrap-server=a:1"
        );
        assert_eq!(
            command("-name kafkaServer -loggc kafka.Kafka file").unwrap(),
            "kafka-server-start file"
        );
    }

    #[test]
    fn other_classes_are_refused() {
        for class in ["org.example.TopicCommand", "kafka.tools.JmxTool"] {
            assert!(
                command(class)
                    .unwrap_err()
                    .contains("Java classes cannot be loaded")
            );
        }

        assert!(
            command("-daemon kafka.Kafka")
                .unwrap_err()
                .contains("service manager")
        );
    }
}
