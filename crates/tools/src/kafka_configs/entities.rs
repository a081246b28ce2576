//! Which entities the options of `kafka-configs` name.

use std::net::ToSocketAddrs;

use crate::options::Options;
use crate::tool::Failure;

/// A kind of entity with settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntityType {
    Topics,
    Clients,
    Users,
    Brokers,
    BrokerLoggers,
    Ips,
    ClientMetrics,
    Groups,
}

impl EntityType {
    /// All types, in the order of Kafka's messages.
    const ALL: [Self; 8] = [
        Self::BrokerLoggers,
        Self::Topics,
        Self::Clients,
        Self::Users,
        Self::Brokers,
        Self::Ips,
        Self::ClientMetrics,
        Self::Groups,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Topics => "topics",
            Self::Clients => "clients",
            Self::Users => "users",
            Self::Brokers => "brokers",
            Self::BrokerLoggers => "broker-loggers",
            Self::Ips => "ips",
            Self::ClientMetrics => "client-metrics",
            Self::Groups => "groups",
        }
    }

    /// The name of the type in the singular. Kafka's tool leaves out the last letter, whatever it is.
    pub(super) fn singular(self) -> &'static str {
        &self.name()[..self.name().len() - 1]
    }

    /// Whether the type's settings are quotas, and for users also credentials.
    pub(super) fn has_quotas(self) -> bool {
        matches!(self, Self::Clients | Self::Users | Self::Ips)
    }
}

/// The options that name a type and an entity at once, and those for the defaults of a type.
const SHORTHANDS: [(&str, EntityType); 8] = [
    ("topic", EntityType::Topics),
    ("client", EntityType::Clients),
    ("user", EntityType::Users),
    ("broker", EntityType::Brokers),
    ("broker-logger", EntityType::BrokerLoggers),
    ("ip", EntityType::Ips),
    ("client-metrics", EntityType::ClientMetrics),
    ("group", EntityType::Groups),
];
const DEFAULTS: [(&str, EntityType); 4] = [
    ("client-defaults", EntityType::Clients),
    ("user-defaults", EntityType::Users),
    ("broker-defaults", EntityType::Brokers),
    ("ip-defaults", EntityType::Ips),
];

/// The entities of a command. An empty name stands for the defaults of the type.
#[derive(Debug)]
pub(super) struct Entities {
    pub(super) types: Vec<EntityType>,
    pub(super) names: Vec<String>,
}

impl Entities {
    pub(super) fn of(options: &Options) -> Result<Self, Failure> {
        let mut types = Vec::new();
        for name in options.values("entity-type") {
            let Some(kind) = EntityType::ALL.into_iter().find(|kind| kind.name() == name) else {
                let all: Vec<_> = EntityType::ALL.iter().map(|kind| kind.name()).collect();
                return Err(Failure::text(format!(
                    "Invalid entity type {name}, the entity type must be one of {} with a --bootstrap-server or \
                     --bootstrap-controller argument",
                    all.join(", ")
                )));
            };

            types.push(kind);
        }

        let mut names: Vec<String> = options
            .in_order(&["entity-name", "entity-default"])
            .map(|value| value.unwrap_or_default().to_owned())
            .collect();
        for (option, kind) in SHORTHANDS {
            if let Some(name) = options.value(option)? {
                types.push(kind);
                names.push(name.to_owned());
            }
        }

        for (option, kind) in DEFAULTS {
            if options.has(option) {
                types.push(kind);
                names.push(String::new());
            }
        }

        Ok(Self { types, names })
    }

    /// Refuses what makes no sense, with the words of Kafka's tool.
    pub(super) fn check(&self, options: &Options) -> Result<(), Failure> {
        let types = &self.types;
        let has = |kinds: &[EntityType]| types.iter().any(|kind| kinds.contains(kind));

        let listed = || {
            types
                .iter()
                .map(|kind| kind.name())
                .collect::<Vec<_>>()
                .join(",")
        };

        let refuse = |text: String| Err(Failure::Text(text));

        if let Some((_, twice)) = types
            .iter()
            .enumerate()
            .find(|(at, kind)| types[..*at].contains(kind))
        {
            return refuse(format!(
                "Duplicate entity type(s) specified: {}",
                twice.name()
            ));
        }

        if !options.has("bootstrap-server") && !options.has("bootstrap-controller") {
            return refuse(
                "Either --bootstrap-server or --bootstrap-controller must be specified.".to_owned(),
            );
        }

        if types.is_empty() {
            return refuse("At least one entity type must be specified".to_owned());
        }

        let is_client_of_user =
            types.len() == 2 && has(&[EntityType::Users]) && has(&[EntityType::Clients]);
        if types.len() > 1 && !is_client_of_user {
            return refuse(
                "Only 'users' and 'clients' entity types may be specified together".to_owned(),
            );
        }

        let long = ["entity-name", "entity-type", "entity-default"]
            .iter()
            .any(|option| options.has(option));
        if long
            && SHORTHANDS
                .iter()
                .chain(&DEFAULTS)
                .any(|(option, _)| options.has(option))
        {
            return refuse(
                "--entity-{type,name,default} should not be used in conjunction with specific entity flags".to_owned(),
            );
        }

        if options.has("bootstrap-server") && options.has("bootstrap-controller") {
            return refuse(
                "Only one of --bootstrap-server or --bootstrap-controller can be specified"
                    .to_owned(),
            );
        }

        let mut named = self.names.iter().filter(|name| !name.is_empty());
        if has(&[EntityType::Brokers, EntityType::BrokerLoggers])
            && let Some(wrong) = named.clone().find(|name| name.parse::<i32>().is_err())
        {
            let kind = types[0].name();
            return refuse(format!(
                "The entity name for {kind} must be a valid integer broker id, but it is: {wrong}"
            ));
        }

        if has(&[EntityType::Ips])
            && let Some(wrong) = named
                .clone()
                .find(|name| (name.as_str(), 0).to_socket_addrs().is_err())
        {
            let kind = types[0].name();
            return refuse(format!(
                "The entity name for {kind} must be a valid IP or resolvable host, but it is: {wrong}"
            ));
        }

        let has_name = named.next().is_some();
        let has_default = self.names.iter().any(String::is_empty);
        let with_defaults = has(&[
            EntityType::Users,
            EntityType::Clients,
            EntityType::Brokers,
            EntityType::Ips,
        ]);

        if options.has("describe") {
            if !with_defaults && options.has("entity-default") {
                return refuse(format!(
                    "--entity-default must not be specified with --describe of {}",
                    listed()
                ));
            }

            if has(&[EntityType::BrokerLoggers]) && !has_name {
                return refuse(format!(
                    "An entity name must be specified with --describe of {}",
                    listed()
                ));
            }

            return Ok(());
        }

        if with_defaults && !has_name && !has_default {
            return refuse(
                "An entity-name or default entity must be specified with --alter of users, clients, brokers or ips"
                    .to_owned(),
            );
        }

        if !with_defaults && !has_name {
            return refuse(format!(
                "An entity name must be specified with --alter of {}",
                listed()
            ));
        }

        match ["add-config", "add-config-file", "delete-config"].map(|option| options.has(option)) {
            [true, true, _] => refuse("Only one of --add-config or --add-config-file must be specified".to_owned()),
            [false, false, false] => refuse(
                "At least one of --add-config, --add-config-file, or --delete-config must be specified with --alter"
                    .to_owned(),
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{OPTIONS, PURPOSE};
    use super::*;

    fn entities(line: &str) -> Result<Entities, Failure> {
        let arguments: Vec<String> = format!("--bootstrap-server a:1 {line}")
            .split(' ')
            .map(str::to_owned)
            .collect();
        let options = Options::parse(PURPOSE, &OPTIONS, &arguments)?;
        let entities = Entities::of(&options)?;
        entities.check(&options).map(|()| entities)
    }

    #[test]
    fn both_ways_to_name_an_entity_are_equal() {
        for line in [
            "--describe --entity-type users --entity-name a --entity-type clients --entity-default",
            "--describe --user a --client-defaults",
        ] {
            let Entities { types, names } = entities(line).unwrap();
            assert_eq!(
                (types, names),
                (
                    vec![EntityType::Users, EntityType::Clients],
                    vec!["a".to_owned(), String::new()]
                )
            );
        }

        entities("--describe --entity-type topics").unwrap();
    }

    #[test]
    fn contradictions_are_refused() {
        for (line, words) in [
            ("--describe", "At least one entity type"),
            ("--describe --entity-type x", "Invalid entity type x"),
            (
                "--describe --topic a --broker 1",
                "Only 'users' and 'clients'",
            ),
            (
                "--describe --topic a --entity-name b",
                "--entity-{type,name,default}",
            ),
            ("--describe --broker a", "valid integer broker id"),
            (
                "--alter --entity-type topics --add-config a=b",
                "An entity name must be specified",
            ),
            ("--alter --topic a", "At least one of --add-config"),
        ] {
            let refused = entities(line).unwrap_err().to_string();
            assert!(refused.contains(words), "{line}: {refused}");
        }
    }
}
