//! `kafka-run-class`: finds the tool for the name of a Java class, also under the packages of earlier releases.

use std::ffi::OsString;

use crate::TOOLS;

/// The classes whose counterparts are commands of the binary itself.
const OTHERS: [(&str, &str); 2] = [("Kafka", "kafka-server-start"), ("StorageTool", "kafka-storage")];

/// Turns the arguments of `kafka-run-class` into the command line of a tool, which begins with its name.
///
/// # Errors
/// A text for the user, with the known classes, if the arguments name none of them or ask for `-daemon`.
pub fn command_of_class(arguments: &[OsString]) -> Result<Vec<OsString>, String> {
    let classes = || TOOLS.iter().map(|tool| (tool.class, tool.name)).chain(OTHERS);
    let usage = || {
        let rows: String = classes().map(|(class, name)| format!("\n  {class:26} {name}")).collect();
        format!("Usage: kafka-run-class PACKAGE.CLASS [ARGUMENT...]\nThese classes of Apache Kafka are built in:{rows}")
    };
    let (first, rest) = arguments.split_first().ok_or_else(usage)?;
    match &*first.to_string_lossy() {
        "--help" | "-h" => Err(usage()),
        "-daemon" => Err("-daemon is not supported: leave that to a service manager, or use nohup".to_owned()),
        // These concern the log files of a JVM.
        "-loggc" => command_of_class(rest),
        "-name" => command_of_class(rest.get(1..).unwrap_or_default()),
        class => {
            let simple =
                class.rsplit('.').next().filter(|_| class.trim_start_matches("org.apache.").starts_with("kafka."));
            let found = classes().find(|(known, _)| Some(*known) == simple);
            let (_, name) = found.ok_or_else(|| format!("{class}: Java classes cannot be loaded.\n{}", usage()))?;
            // Scripts that call this one by its class have the option of Kafka 3.
            let renamed = |argument: &OsString| match argument.to_str().and_then(|it| it.strip_prefix("--broker-list"))
            {
                Some(value) if name == "kafka-get-offsets" => format!("--bootstrap-server{value}").into(),
                _ => argument.clone(),
            };
            Ok([name.into()].into_iter().chain(rest.iter().map(renamed)).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: &str) -> Result<OsString, String> {
        command_of_class(&line.split(' ').map(OsString::from).collect::<Vec<_>>()).map(|words| words.join(" ".as_ref()))
    }

    #[test]
    fn classes_of_all_releases_are_found() {
        assert_eq!(command("org.apache.kafka.tools.DumpLogSegments --files a").unwrap(), "kafka-dump-log --files a");
        assert_eq!(
            command("kafka.tools.GetOffsetShell --broker-list=a:1").unwrap(),
            "kafka-get-offsets --bootstrap-server=a:1"
        );
        assert_eq!(command("-name kafkaServer -loggc kafka.Kafka file").unwrap(), "kafka-server-start file");
    }

    #[test]
    fn other_classes_are_refused() {
        for class in ["org.example.TopicCommand", "kafka.tools.JmxTool"] {
            assert!(command(class).unwrap_err().contains("Java classes cannot be loaded"));
        }
        assert!(command("-daemon kafka.Kafka").unwrap_err().contains("service manager"));
    }
}
