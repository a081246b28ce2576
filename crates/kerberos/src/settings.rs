//! Reads Kafka's `sasl.kerberos.*` properties, and the options of Java's `Krb5LoginModule`.

use std::ops::RangeInclusive;

use dohle_security::jaas::LoginModule;

use crate::error::KerberosError;
use crate::keytab::without_type;
use crate::{LOGIN_MODULE, java_options};

pub(crate) const SERVICE_NAME: &str = "sasl.kerberos.service.name";

/// The settings of GSSAPI on a listener or in a client.
#[derive(Clone, Copy)]
pub struct Settings<'a> {
    /// Returns the value of a property, by its name without any prefix.
    pub property: &'a dyn Fn(&str) -> Option<String>,
    /// The module in `sasl.jaas.config`.
    pub module: &'a LoginModule,
}

impl std::fmt::Debug for Settings<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings")
            .field("module", self.module)
            .finish_non_exhaustive()
    }
}

/// The options of a login module that say where keys and tickets are.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ModuleOptions {
    pub(crate) principal: Option<String>,
    /// Where the keytab is. `None` without `useKeyTab=true`.
    pub(crate) keytab: Option<Location>,
    /// Where the ticket cache is. `None` without `useTicketCache=true`.
    pub(crate) ticket_cache: Option<Location>,
}

/// Where a keytab or a ticket cache is.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Location {
    /// Where the environment or `krb5.conf` says.
    Default,
    Named(String),
}

impl Settings<'_> {
    pub(crate) fn module_options(&self) -> Result<ModuleOptions, KerberosError> {
        if self.module.kind() != LOGIN_MODULE {
            return Err(KerberosError::OtherLoginModule(self.module.class.clone()));
        }

        Ok(ModuleOptions {
            principal: java_options::principal().or(self.option("principal")?.map(str::to_owned)),
            keytab: self.location("useKeyTab", "keyTab")?,
            ticket_cache: self.location("useTicketCache", "ticketCache")?,
        })
    }

    /// The first part of the principals of the nodes.
    pub(crate) fn service_name(&self) -> Result<String, KerberosError> {
        match (self.option("serviceName")?, self.text(SERVICE_NAME)) {
            (Some(option), Some(property)) if option != property => {
                Err(KerberosError::ConflictingServiceNames {
                    option: option.to_owned(),
                    property,
                })
            }
            (Some(option), _) => Ok(option.to_owned()),
            (None, Some(property)) => Ok(property),
            (None, None) => Err(KerberosError::NoServiceName),
        }
    }

    /// The value of a numeric property, or `default`.
    pub(crate) fn number<T>(
        &self,
        name: &str,
        default: T,
        range: RangeInclusive<T>,
    ) -> Result<T, KerberosError>
    where
        T: std::str::FromStr + PartialOrd + std::fmt::Display,
    {
        let Some(text) = self.text(name) else {
            return Ok(default);
        };

        text.parse()
            .ok()
            .filter(|number| range.contains(number))
            .ok_or_else(|| KerberosError::InvalidNumber {
                name: name.to_owned(),
                value: text,
                min: range.start().to_string(),
                max: range.end().to_string(),
            })
    }

    fn text(&self, name: &str) -> Option<String> {
        (self.property)(name)
            .map(|text| text.trim().to_owned())
            .filter(|text| !text.is_empty())
    }

    fn option(&self, name: &str) -> Result<Option<&str>, KerberosError> {
        match self.module.options.get(name).map(|value| value.trim()) {
            Some(value) if value.contains("${") => Err(KerberosError::UnresolvedOption {
                name: name.to_owned(),
                value: value.to_owned(),
            }),
            value => Ok(value.filter(|value| !value.is_empty())),
        }
    }

    fn location(&self, switch: &str, name: &str) -> Result<Option<Location>, KerberosError> {
        // As in Java, every other value means false.
        if !self
            .option(switch)?
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            return Ok(None);
        }

        let path = self.option(name)?.map(without_type);
        Ok(Some(path.map_or(Location::Default, |path| {
            Location::Named(path.to_owned())
        })))
    }
}

#[cfg(test)]
mod tests {
    use dohle_security::jaas::parse_module;

    use super::*;

    fn read<T>(options: &str, value: Option<&str>, read: impl FnOnce(&Settings<'_>) -> T) -> T {
        let module = parse_module(&format!(
            "com.sun.security.auth.module.Krb5LoginModule required {options};"
        ))
        .unwrap();

        read(&Settings {
            property: &|_| value.map(str::to_owned),
            module: &module,
        })
    }

    #[test]
    fn keytab_and_ticket_cache_count_only_if_they_are_switched_on() {
        let options = |text| read(text, None, |settings| settings.module_options());
        let found =
            options("useKeyTab=TRUE keyTab=\"file:/k\" principal=\"a@R\" ticketCache=\"/c\"")
                .unwrap();
        let keytab = Some(Location::Named("/k".to_owned()));
        assert_eq!(
            found,
            ModuleOptions {
                principal: Some("a@R".to_owned()),
                keytab,
                ticket_cache: None
            }
        );

        let found = options("useTicketCache=true useKeyTab=false keyTab=\"/k\"").unwrap();
        assert_eq!(
            found,
            ModuleOptions {
                principal: None,
                keytab: None,
                ticket_cache: Some(Location::Default)
            }
        );
        assert!(
            options("principal=\"kafka/${host}\"")
                .unwrap_err()
                .to_string()
                .contains("system property that is not set")
        );
    }

    #[test]
    fn service_name_comes_from_the_module_or_the_property_and_must_not_conflict() {
        let name = |options, property| {
            read(options, property, |it| it.service_name())
                .unwrap_or_else(|error| error.to_string())
        };
        assert_eq!(name("serviceName=a", None), "a");
        assert_eq!(name("", Some("b ")), "b");
        assert_eq!(name("serviceName=a", Some("a")), "a");
        assert!(
            name("serviceName=a", Some("b"))
                .contains("conflicts with sasl.kerberos.service.name=b")
        );
        assert!(name("", Some("")).starts_with("No serviceName defined"));
    }

    #[test]
    fn number_outside_its_range_is_refused_by_name() {
        let factor = |text| read("", text, |settings| settings.number("factor", 8, 0..=10));
        assert_eq!(
            (factor(None).unwrap(), factor(Some(" 5 ")).unwrap()),
            (8, 5)
        );
        assert_eq!(
            factor(Some("80")).unwrap_err().to_string(),
            "factor=80 is not a number from 0 to 10"
        );
    }
}
