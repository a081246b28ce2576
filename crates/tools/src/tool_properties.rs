//! The properties of the tools that produce and consume: those of a file, and then those of the command line.

use dohle_client::Properties;

use crate::options::Options;
use crate::tool::{Failure, read_properties, warn};

/// Reads the file that the first given one of `file_options` names, and adds each `NAME=VALUE` of `pair_options`.
pub(crate) fn merged(
    options: &Options,
    file_options: &[&str],
    pair_options: &[&str],
) -> Result<Properties, Failure> {
    let mut properties = match file_options.iter().find(|option| options.has(option)) {
        Some(option) => read_properties(options.text(option)?)?,
        None => Properties::default(),
    };
    for text in pair_options
        .iter()
        .flat_map(|option| options.values(option))
    {
        let (name, value) = text.split_once('=').unwrap_or((text, ""));
        properties.set(name, value);
    }

    Ok(properties)
}

/// Warns of mistakes in the properties of a formatter or line reader, and of all but the `known` ones.
pub(crate) fn warn_of_unknown(properties: &Properties, known: &[&str], owner: &str) {
    properties.slips().for_each(|slip| warn(slip));

    let unknown: Vec<&str> = properties
        .iter()
        .map(|(name, _)| name)
        .filter(|name| !known.contains(name))
        .collect();

    if !unknown.is_empty() {
        warn(&format!(
            "These properties have no effect in the {owner}: {}",
            unknown.join(", ")
        ));
    }
}

/// Whether a property of a formatter or line reader is `true`. As in Kafka, any other value is false; a warning names a
/// strange one.
pub(crate) fn is_set(properties: &Properties, name: &str, default: bool) -> bool {
    properties.flag(name, default).unwrap_or_else(|_| {
        warn(&format!(
            "{name} is neither true nor false, and counts as false"
        ));
        false
    })
}
