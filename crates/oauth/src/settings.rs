//! Reads Kafka's properties and the options of its login module.

use std::str::FromStr;
use std::time::Duration;

use dohle_seams::Backoff;
use dohle_security::jaas::LoginModule;

use crate::error::SettingsError;

/// The Java package of Kafka's classes for this mechanism.
pub(crate) const PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";

/// The settings of a listener or of a client.
pub struct Settings<'a> {
    /// Looks up a property by its name without a prefix.
    pub property: &'a dyn Fn(&str) -> Option<String>,
    /// The module in `sasl.jaas.config`.
    pub module: &'a LoginModule,
}

fn parse<T: FromStr>(name: &str, text: Option<String>, default: T) -> Result<T, SettingsError> {
    text.map_or(Ok(default), |text| {
        text.parse().map_err(|_| SettingsError::InvalidValue {
            name: name.to_owned(),
            value: text,
        })
    })
}

fn trimmed(text: &str) -> Option<String> {
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

impl Settings<'_> {
    pub(crate) fn text(&self, name: &str) -> Option<String> {
        trimmed(&(self.property)(name)?)
    }

    pub(crate) fn number<T: FromStr>(&self, name: &str, default: T) -> Result<T, SettingsError> {
        parse(name, self.text(name), default)
    }

    /// A property that is `true` or `false`, in any case. The default is `false`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, SettingsError> {
        parse(
            name,
            self.text(name).map(|text| text.to_ascii_lowercase()),
            false,
        )
    }

    pub(crate) fn milliseconds(&self, name: &str, default: u64) -> Result<Duration, SettingsError> {
        self.number(name, default).map(Duration::from_millis)
    }

    /// Reads `PREFIX.retry.backoff.ms` and its maximum.
    pub(crate) fn backoff(&self, prefix: &str) -> Result<Backoff, SettingsError> {
        let first = self.milliseconds(&format!("{prefix}.retry.backoff.ms"), 100)?;
        let max = self.milliseconds(&format!("{prefix}.retry.backoff.max.ms"), 10_000)?;
        Ok(Backoff::new(first, max))
    }

    pub(crate) fn option(&self, name: &str) -> Option<String> {
        trimmed(self.module.options.get(name)?)
    }

    pub(crate) fn number_option<T: FromStr>(
        &self,
        name: &str,
        default: T,
    ) -> Result<T, SettingsError> {
        parse(name, self.option(name), default)
    }

    /// The options whose names have a prefix, without it.
    pub(crate) fn options_with(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        self.module
            .options
            .iter()
            .filter_map(move |(name, value)| Some((name.strip_prefix(prefix)?, value.as_str())))
    }

    /// Which of Kafka's classes a property names, if it is set.
    ///
    /// # Errors
    /// For any other class.
    pub(crate) fn class(
        &self,
        name: &str,
        known: &[&'static str],
    ) -> Result<Option<&'static str>, SettingsError> {
        let Some(class) = self.text(name) else {
            return Ok(None);
        };

        // Kafka 3 had some of them in a package of their own.
        let own = class
            .strip_prefix(PACKAGE)
            .map(|own| own.trim_start_matches("secured."));
        match known.iter().find(|known| Some(**known) == own) {
            Some(known) => Ok(Some(known)),
            None => Err(SettingsError::UnsupportedClass {
                name: name.to_owned(),
                class,
                supported: known[0],
            }),
        }
    }
}
