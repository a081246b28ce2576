//! Properties that can be set under more than one name.

/// Groups of names for the same setting, in Kafka's order of precedence.
const GROUPS: [&[&str]; 6] = [
    &["node.id", "broker.id"],
    &["log.dirs", "log.dir"],
    &[
        "log.retention.ms",
        "log.retention.minutes",
        "log.retention.hours",
    ],
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &[
        "inter.broker.listener.name",
        "security.inter.broker.protocol",
    ],
];

/// All names for the setting that `name` sets, including `name`; empty if there is only one.
///
/// `log.flush.scheduler.interval.ms` is not a synonym of `log.flush.interval.ms`: it is the default of the latter, and
/// also controls how often the flusher runs.
pub(crate) fn names_of_setting(name: &str) -> &'static [&'static str] {
    GROUPS
        .into_iter()
        .find(|group| group.contains(&name))
        .unwrap_or_default()
}

/// Kafka's synonyms of a broker property in order of precedence, including `name`: a dynamic setting hides all of them,
/// and DescribeConfigs lists them.
pub(crate) fn broker_synonyms(name: &str) -> Vec<&str> {
    match name {
        "log.flush.interval.ms" => vec![name, "log.flush.scheduler.interval.ms"],
        _ if name.starts_with("log.retention.") || name.starts_with("log.roll.") => {
            match names_of_setting(name) {
                [] => vec![name],
                names => names.to_vec(),
            }
        }
        _ => vec![name],
    }
}
