//! A run of the simulated cluster as explicit data, with a text form. A seed only generates it (`generator/`), so
//! that a run can be kept after seeds have changed their meaning.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::acts::Act;
use crate::faults::Fault;
use crate::model::Policy;
use crate::site::Layout;

/// Names with values, for example of properties.
pub(crate) type Values = BTreeMap<String, String>;

/// A fault with its times since the start of the clients, or of its act.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Planned {
    pub(crate) begins: Duration,
    pub(crate) ends: Duration,
    pub(crate) fault: Fault,
}

/// A clock that is wrong while records have to expire at the end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WrongClock {
    pub(crate) node: u8,
    /// The error of the clock, which is negative if the clock is behind.
    pub(crate) error_ms: i64,
}

/// A kind of clients. All but the last four form the *crowd*, which leaves before the first act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Clients {
    /// Producers and consumers of the topic that most others read (`workload.rs`).
    Orders,
    /// Copies that topic exactly once (`transactions.rs`).
    Copies,
    /// Writes transactions to a compacted topic (`ledger.rs`).
    Ledger,
    /// A group of consumers (`readers.rs`).
    Readers,
    /// A group with members of both protocols (`mixed_group.rs`).
    Mixed,
    /// Creates and deletes topics (`topics.rs`).
    Topics,
    /// The workers of share groups (`queue.rs`, `queue_resets.rs`). They only run in scenarios that name them.
    Queue,
    /// A consumer with fetch sessions (`fetch_sessions.rs`). It only runs in scenarios that name it.
    Sessions,
    /// Asks for the findings and for lag (`observer.rs`). It only runs in scenarios that name it.
    Observer,
    /// Uses a topic that loses its old records (`archive.rs`). It only runs in scenarios that name it, as do the next.
    Archive,
    /// Deletes records of that topic.
    Purger,
    /// Moves from one cluster to the next with a mirror (`application.rs`).
    Application,
    /// A share group that works on the topics of the archive and of the application (`workers.rs`).
    Workers,
    /// Goes on after power cuts that take records (`billing.rs`).
    Billing,
}

impl Clients {
    const ALL: [(Self, &'static str); 14] = [
        (Self::Orders, "orders"),
        (Self::Copies, "copies"),
        (Self::Ledger, "ledger"),
        (Self::Readers, "readers"),
        (Self::Mixed, "mixed"),
        (Self::Topics, "topics"),
        (Self::Queue, "queue"),
        (Self::Sessions, "sessions"),
        (Self::Observer, "observer"),
        (Self::Archive, "archive"),
        (Self::Purger, "purger"),
        (Self::Application, "application"),
        (Self::Workers, "workers"),
        (Self::Billing, "billing"),
    ];
}

/// Everything that determines a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Scenario {
    /// The number of nodes. All of them are brokers.
    pub(crate) nodes: u8,
    /// How many of them are also controllers.
    pub(crate) controllers: u8,
    /// Whether nodes log in at each other over TLS.
    pub(crate) is_secured: bool,
    /// The time of a round trip between two nodes.
    pub(crate) round_trip: Duration,
    /// In an aged cluster, the node that has been away for months (`aging.rs`).
    pub(crate) aged_without: Option<u8>,
    /// Whether the nodes have a bucket.
    pub(crate) has_bucket: bool,
    /// A second cluster, which mirrors the topics that have a model. Its machines have the numbers from 11 on.
    pub(crate) mirror: Option<Layout>,
    /// The seed of latencies, schedulers, disks and clients.
    pub(crate) randomness: u64,
    pub(crate) clients: BTreeSet<Clients>,
    /// The longest time during which a partition may take no record, or have no reader, although faults are under way.
    /// `None` if they may interrupt the service for as long as they last.
    pub(crate) gap_max: Option<Duration>,
    /// Whether its faults are only restarts, moves and changes of settings. Records then have to expire and the queue
    /// has to advance meanwhile, and status must have no finding afterwards.
    pub(crate) is_routine: bool,
    pub(crate) wrong_clock: Option<WrongClock>,
    /// Properties of all nodes, in addition to those of `world.rs`.
    pub(crate) properties: Values,
    /// The settings of topics.
    pub(crate) topics: BTreeMap<String, Values>,
    /// In the order of their beginnings.
    pub(crate) faults: Vec<Planned>,
    /// What follows once these faults have ended, and the crowd has made its checks.
    pub(crate) acts: Vec<Act>,
}

impl Default for Scenario {
    fn default() -> Self {
        Self {
            nodes: 3,
            controllers: 1,
            is_secured: false,
            round_trip: Duration::ZERO,
            aged_without: None,
            has_bucket: false,
            mirror: None,
            randomness: 0,
            clients: Clients::ALL
                .iter()
                .map(|(clients, _)| *clients)
                .filter(|it| *it <= Clients::Topics)
                .collect(),
            gap_max: None,
            is_routine: false,
            wrong_clock: None,
            properties: Values::new(),
            topics: BTreeMap::new(),
            faults: Vec::new(),
            acts: Vec::new(),
        }
    }
}

impl Scenario {
    /// Whether the main cluster has a token and a grace period. The others have had a broker of an earlier release.
    pub(crate) fn guards_bucket(&self) -> bool {
        self.has_bucket && (self.is_secured || !self.randomness.is_multiple_of(3))
    }

    /// The properties as lines of a configuration file.
    pub(crate) fn property_lines(&self) -> String {
        self.properties
            .iter()
            .map(|(name, value)| format!("{name}={value}\n"))
            .collect()
    }

    /// The settings of a topic.
    pub(crate) fn topic(&self, name: &str) -> Vec<(&str, &str)> {
        let settings = self.topics.get(name).into_iter().flatten();
        settings
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect()
    }

    /// The settings of a topic that concern the bucket.
    pub(crate) fn tiering_of(&self, name: &str) -> Vec<(&str, &str)> {
        let mut settings = self.topic(name);
        settings.retain(|(name, _)| name.starts_with("remote.") || name.starts_with("local."));
        settings
    }

    /// Whether a topic is tiered from the start.
    pub(crate) fn is_tiered(&self, name: &str) -> bool {
        self.topic(name)
            .contains(&("remote.storage.enable", "true"))
    }

    /// What the settings of a topic let brokers remove.
    pub(crate) fn policy(&self, name: &str) -> Policy {
        let settings: BTreeMap<_, _> = self.topic(name).into_iter().collect();
        let number = |name: &str| {
            settings
                .get(name)
                .map(|value| value.parse::<i64>().unwrap())
        };

        if settings.get("cleanup.policy") == Some(&"compact") {
            let keeps_for_a_day = number("delete.retention.ms") == Some(86_400_000);
            return Policy::Compact {
                forgets: !keeps_for_a_day || self.aged_without.is_some(),
            };
        }

        number("retention.bytes")
            .map(Policy::Bytes)
            .or(number("retention.ms").map(Policy::Ms))
            .unwrap_or_default()
    }

    pub(crate) fn has_power_cuts(&self) -> bool {
        self.faults
            .iter()
            .any(|planned| matches!(planned.fault, Fault::PowerCut(_)))
    }

    pub(crate) fn has_crowd(&self) -> bool {
        self.clients
            .iter()
            .any(|clients| *clients < Clients::Archive)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "nodes {}\ncontrollers {}\nrandomness {}",
            self.nodes, self.controllers, self.randomness
        )?;

        writeln!(
            f,
            "secured {}\nround-trip {}",
            self.is_secured,
            self.round_trip.as_millis()
        )?;

        let clients = Clients::ALL
            .iter()
            .filter(|(clients, _)| self.clients.contains(clients));
        writeln!(
            f,
            "clients {}",
            clients.map(|(_, name)| *name).collect::<Vec<_>>().join(" ")
        )?;

        if let Some(node) = self.aged_without {
            writeln!(f, "aged-without {node}")?;
        }

        if self.has_bucket {
            writeln!(f, "bucket true")?;
        }

        if let Some(Layout {
            nodes, controllers, ..
        }) = self.mirror
        {
            writeln!(f, "mirror {nodes} {controllers}")?;
        }

        if let Some(gap_max) = self.gap_max {
            writeln!(f, "serves {}", gap_max.as_millis())?;
        }

        if self.is_routine {
            writeln!(f, "routine true")?;
        }

        if let Some(WrongClock { node, error_ms }) = self.wrong_clock {
            writeln!(f, "wrong-clock {node} {error_ms}")?;
        }

        for (name, value) in &self.properties {
            writeln!(f, "set {name}={value}")?;
        }

        for (topic, settings) in &self.topics {
            for (name, value) in settings {
                writeln!(f, "topic {topic} {name}={value}")?;
            }
        }

        write_faults(f, &self.faults)?;

        for Act { operation, faults } in &self.acts {
            writeln!(f, "then {operation}")?;
            write_faults(f, faults)?;
        }

        Ok(())
    }
}

fn write_faults(f: &mut fmt::Formatter<'_>, faults: &[Planned]) -> fmt::Result {
    for Planned {
        begins,
        ends,
        fault,
    } in faults
    {
        writeln!(
            f,
            "from {} to {} {fault}",
            begins.as_millis(),
            ends.as_millis()
        )?;
    }

    Ok(())
}

fn setting(text: &str) -> Option<(String, String)> {
    text.split_once('=')
        .map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()))
}

fn planned(text: &str) -> Option<Planned> {
    let (begins, rest) = text.split_once(" to ")?;
    let (ends, fault) = rest.split_once(' ')?;
    let time = |text: &str| text.parse().ok().map(Duration::from_millis);
    let planned = Planned {
        begins: time(begins)?,
        ends: time(ends)?,
        fault: fault.parse().ok()?,
    };
    (planned.begins < planned.ends).then_some(planned)
}

impl Scenario {
    /// Applies a line of the text form. Returns `None` if it is invalid.
    fn apply(&mut self, line: &str) -> Option<()> {
        let (subject, rest) = line.split_once(' ').unwrap_or((line, ""));
        match subject {
            "nodes" => self.nodes = rest.parse().ok()?,
            "controllers" => self.controllers = rest.parse().ok()?,
            "secured" => self.is_secured = rest.parse().ok()?,
            "round-trip" => self.round_trip = Duration::from_millis(rest.parse().ok()?),
            "randomness" => self.randomness = rest.parse().ok()?,
            "clients" => {
                let named = |name: &str| {
                    Clients::ALL
                        .iter()
                        .find(|(_, known)| *known == name)
                        .map(|(it, _)| *it)
                };

                self.clients = rest.split_whitespace().map(named).collect::<Option<_>>()?;
            }
            "aged-without" => self.aged_without = Some(rest.parse().ok()?),
            "bucket" => self.has_bucket = rest.parse().ok()?,
            "mirror" => {
                let (nodes, controllers) = rest.split_once(' ')?;
                let nodes = nodes.parse().ok()?;
                let controllers = controllers.parse().ok()?;
                self.mirror = Some(Layout {
                    nodes,
                    controllers,
                    properties: "",
                });
            }
            "serves" => self.gap_max = Some(Duration::from_millis(rest.parse().ok()?)),
            "routine" => self.is_routine = rest.parse().ok()?,
            "wrong-clock" => {
                let (node, error_ms) = rest.split_once(' ')?;
                self.wrong_clock = Some(WrongClock {
                    node: node.parse().ok()?,
                    error_ms: error_ms.parse().ok()?,
                });
            }
            "set" => self.properties.extend([setting(rest)?]),
            "topic" => {
                let (topic, rest) = rest.split_once(' ')?;
                self.topics
                    .entry(topic.to_owned())
                    .or_default()
                    .extend([setting(rest)?]);
            }
            "then" => self.acts.push(Act {
                operation: rest.parse().ok()?,
                faults: Vec::new(),
            }),
            "from" => {
                let faults = self
                    .acts
                    .last_mut()
                    .map_or(&mut self.faults, |act| &mut act.faults);
                faults.push(planned(rest)?);
                faults.sort_by_key(|planned| planned.begins);
            }
            _ => return None,
        }

        Some(())
    }
}

impl FromStr for Scenario {
    type Err = String;

    /// Reads the text form: one statement per line. Lines that begin with `#` are comments. A fault
    /// belongs to the last act before it.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut scenario = Self::default();
        for line in text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            scenario
                .apply(line)
                .ok_or_else(|| format!("invalid line: {line}"))?;
        }

        Ok(scenario)
    }
}

#[test]
fn scenario_is_read_as_it_was_written() {
    for seed in 0..200 {
        let scenario = crate::generator::scenario(seed);
        assert_eq!(
            scenario.to_string().parse().as_ref(),
            Ok(&scenario),
            "{scenario}"
        );
    }

    assert!("from 5 to 3 kill 1".parse::<Scenario>().is_err());
    assert!("surprise 1".parse::<Scenario>().is_err());
}
