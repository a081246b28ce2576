//! The account in the JAAS file that `KAFKA_OPTS` names, for properties without `sasl.jaas.config`.

use std::error::Error;
use std::path::Path;

use dohle_config::{ReferenceSource, unicode_text};
use dohle_security::jaas::{JavaOptions, LoginModule, parse_file};

use crate::properties::PropertyError;

const SECTION: &str = "KafkaClient";

/// The first module of the section for clients that `fits` the mechanism, or else its first one. `None` if no file is
/// named.
///
/// # Errors
/// If the file cannot be read, or has no such module. The message names the file, and no password.
pub(crate) fn module(
    machine: &dyn ReferenceSource,
    fits: &dyn Fn(&LoginModule) -> bool,
) -> Result<Option<LoginModule>, PropertyError> {
    let options = machine.variable("KAFKA_OPTS").unwrap_or_default();
    let options = JavaOptions(&options);
    let Some(path) = options.jaas_file() else {
        return Ok(None);
    };

    let read = || -> Result<LoginModule, Box<dyn Error>> {
        let bytes = machine
            .file(Path::new(path))
            .map_err(|error| error.to_string())?;
        let sections = parse_file(&unicode_text(&bytes)?)?;
        let first = sections
            .get(SECTION)
            .and_then(|modules| modules.iter().find(|it| fits(it)).or(modules.first()));

        Ok(options.expand(first.ok_or_else(|| {
            format!("Could not find a '{SECTION}' entry in the JAAS configuration")
        })?)?)
    };

    read().map(Some).map_err(|error| {
        PropertyError::JaasFile(format!("{path}, which KAFKA_OPTS names: {error}"))
    })
}
