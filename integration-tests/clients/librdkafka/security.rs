//! The settings for the parameters `tls` and `login`.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

/// Takes the settings for TLS from the file that `dohle certificates` writes for this library, as a user would.
pub(crate) fn settings(parameters: &BTreeMap<String, String>) -> Result<Vec<(String, String)>> {
    let Some(folder) = parameters.get("tls") else {
        return Ok(Vec::new());
    };

    let file = format!("{folder}/librdkafka.properties");
    let text = std::fs::read_to_string(&file).with_context(|| format!("read {file}"))?;
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let mut settings: Vec<(&str, &str)> = lines.filter_map(|line| line.split_once('=')).collect();

    if let Some(login) = parameters.get("login") {
        let (user, password) = login
            .split_once(':')
            .context("the login is not USER:PASSWORD")?;
        settings.extend([
            ("security.protocol", "sasl_ssl"),
            ("sasl.mechanism", "SCRAM-SHA-512"),
            ("sasl.username", user),
            ("sasl.password", password),
        ]);
    }

    Ok(settings
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}
