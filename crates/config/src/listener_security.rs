//! The settings that secure a listener: its own, or else those of all listeners.

use crate::dynamic_rules::listener_property;
use crate::listener::SecurityProtocol;
use crate::references::{ReferenceError, ReferenceSource};
use crate::server_config::ServerConfig;

impl SecurityProtocol {
    /// Whether connections are encrypted.
    #[must_use]
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether clients log in with SASL.
    #[must_use]
    pub fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

fn own_name(listener: &str, property: &str) -> String {
    format!("listener.name.{}.{property}", listener.to_ascii_lowercase())
}

/// Whether a setting hands logins to a Java class that Dohle has no replacement for.
pub(crate) fn names_foreign_handler(name: &str, class: &str) -> bool {
    let properties = [
        "sasl.server.callback.handler.class",
        "sasl.login.callback.handler.class",
    ];
    let is_kafkas = class
        .trim()
        .starts_with("org.apache.kafka.common.security.oauthbearer.");

    properties.contains(&listener_property(name).map_or(name, |property| property.name))
        && !is_kafkas
        && !class.trim().is_empty()
}

impl ServerConfig {
    /// The protocol of a listener of this or another node.
    #[must_use]
    pub fn protocol_of(&self, listener: &str) -> SecurityProtocol {
        self.listener_protocols
            .get(&listener.to_ascii_uppercase())
            .copied()
            .unwrap_or(SecurityProtocol::Plaintext)
    }

    /// The text of a property that is set for this listener alone (`listener.name.NAME.PROPERTY`).
    #[must_use]
    pub fn own_text_of_listener(&self, listener: &str, property: &str) -> Option<&str> {
        self.set_values()
            .get(&own_name(listener, property))
            .map(|text| text.trim())
    }

    /// The text of a property for a listener: its own, or that of all listeners, or the default. `None` if there is
    /// none.
    #[must_use]
    pub fn text_of_listener(&self, listener: &str, property: &str) -> Option<String> {
        self.own_text_of_listener(listener, property)
            .map(str::to_owned)
            .or_else(|| self.value(property).text())
    }

    /// Like [`text_of_listener`](Self::text_of_listener), for a password, key or certificate of a store. Resolves the
    /// references in a dynamic setting, which the configuration keeps as they were written. Blocks.
    ///
    /// # Errors
    /// If a reference leads nowhere, or the settings file does not allow it.
    pub fn secret_of_listener(
        &self,
        listener: &str,
        property: &str,
        source: &dyn ReferenceSource,
    ) -> Result<Option<String>, ReferenceError> {
        let name = own_name(listener, property);
        if let Some(text) = self.layers().broker.get(&name) {
            self.providers().check_dynamic(&name, text)?;
            if let Some(secret) = self.providers().resolve(&name, text, source)? {
                return Ok(Some(secret.trim().to_owned()));
            }
        }

        Ok(self.text_of_listener(listener, property))
    }

    /// Like [`text_of_listener`](Self::text_of_listener), but `listener.name.NAME.MECHANISM.PROPERTY` comes first.
    #[must_use]
    pub fn text_of_mechanism(
        &self,
        listener: &str,
        mechanism: &str,
        property: &str,
    ) -> Option<String> {
        let own = self.own_text_of_listener(
            listener,
            &format!("{}.{property}", mechanism.to_ascii_lowercase()),
        );
        own.map(str::to_owned)
            .or_else(|| self.text_of_listener(listener, property))
    }

    /// The entries of a list for a listener, see [`text_of_listener`](Self::text_of_listener).
    #[must_use]
    pub fn list_of_listener(&self, listener: &str, property: &str) -> Vec<String> {
        let text = self
            .text_of_listener(listener, property)
            .unwrap_or_default();
        text.split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .map(str::to_owned)
            .collect()
    }

    /// The login settings of a mechanism on a listener (`listener.name.NAME.MECHANISM.sasl.jaas.config`). As in Kafka,
    /// servers have no common ones.
    #[must_use]
    pub fn jaas_of_listener(&self, listener: &str, mechanism: &str) -> Option<&str> {
        self.own_text_of_listener(
            listener,
            &format!("{}.sasl.jaas.config", mechanism.to_ascii_lowercase()),
        )
    }
}
