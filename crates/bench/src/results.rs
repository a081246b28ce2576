//! The results of a run, as stored in `results.json`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::machine::facts::Facts;
use crate::rows::spec::{Metric, Sample, Spec};
use crate::server::Role;
use crate::statistics::Summary;
use crate::steadiness::WarmUp;

/// Increased when older programs can no longer read the file.
pub(crate) const FORMAT: u32 = 2;

/// The results of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    /// [`FORMAT`].
    pub(crate) format: u32,
    /// Description of the machine.
    pub(crate) machine: Facts,
    /// The measured servers.
    pub(crate) servers: Vec<ServerInfo>,
    /// Which binary of Dohle was measured.
    #[serde(default)]
    pub(crate) build: Build,
    /// Whether this was a run of the short form.
    pub(crate) quick: bool,
    /// 1 for full length. With a smaller scale, the figures mean little.
    pub(crate) scale: f64,
    /// Duration in seconds; for an unfinished run, the time so far.
    pub(crate) seconds: f64,
    /// Whether the run was completed.
    pub(crate) finished: bool,
    /// The cases, ordered by row.
    pub(crate) cases: Vec<CaseResult>,
    /// Rows that were not measured, with the reason.
    pub(crate) left_out: Vec<LeftOut>,
}

/// How the binary of Dohle was built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Build {
    /// By `make build`.
    #[default]
    Dist,
    /// By `make run`.
    Quick,
    /// The path of the binary does not say.
    Unknown,
}

impl Build {
    /// Cargo puts a binary into a folder with the name of its profile.
    pub(crate) fn of(binary: &Path) -> Self {
        match binary
            .parent()
            .and_then(Path::file_name)
            .and_then(|name| name.to_str())
        {
            Some("dist") => Self::Dist,
            Some("quick") => Self::Quick,
            _ => Self::Unknown,
        }
    }

    /// Names the binary for readers.
    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::Dist => "the binary of the packages",
            Self::Quick => "the binary of `make run`",
            Self::Unknown => "a binary that was given with `--dohle`",
        }
    }
}

/// A measured server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ServerInfo {
    /// The name that identifies its samples.
    pub(crate) name: String,
    /// The server's role in the comparison.
    pub(crate) role: Role,
    /// How it was started.
    pub(crate) description: String,
}

/// The results of a case.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CaseResult {
    /// Definition of the case.
    pub(crate) spec: Spec,
    /// Results of the rounds.
    pub(crate) rounds: Vec<Round>,
    /// Servers that failed, with the reason.
    pub(crate) failures: BTreeMap<String, String>,
    /// How servers were warmed for the case, by their names.
    #[serde(default)]
    pub(crate) warm_ups: BTreeMap<String, WarmUp>,
    /// If the case was measured in a run of its own: when and at which commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) measured: Option<String>,
    /// The binary of that run, if it differs from [`Results::build`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) build: Option<Build>,
    /// The machine of that run, if it need not be [`Results::machine`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) machine: Option<Facts>,
}

impl CaseResult {
    /// Creates the results of a case that has not begun.
    pub(crate) fn new(spec: Spec) -> Self {
        Self {
            spec,
            rounds: Vec::new(),
            failures: BTreeMap::new(),
            warm_ups: BTreeMap::new(),
            measured: None,
            build: None,
            machine: None,
        }
    }

    /// Adds figures that were measured once for all rounds. Only one round gets them, so that they show no spread.
    pub(crate) fn add_once(&mut self, server: &str, figures: &Sample) {
        if let Some(sample) = self
            .rounds
            .iter_mut()
            .find_map(|round| round.samples.get_mut(server))
        {
            sample.merge(figures);
        }
    }

    /// Adds the results of other servers in the same case.
    pub(crate) fn add_servers(&mut self, other: Self) {
        self.rounds
            .resize_with(self.rounds.len().max(other.rounds.len()), Round::default);

        for (round, other) in self.rounds.iter_mut().zip(other.rounds) {
            round.samples.extend(other.samples);
            round.idle_before.extend(other.idle_before);
        }

        self.failures.extend(other.failures);
        self.warm_ups.extend(other.warm_ups);
    }

    /// Forgets all servers but these.
    fn retain_servers(&mut self, servers: &[ServerInfo]) {
        let is_kept = |name: &String| servers.iter().any(|server| server.name == *name);
        for round in &mut self.rounds {
            round.samples.retain(|name, _| is_kept(name));
            round.idle_before.retain(|name, _| is_kept(name));
        }

        self.failures.retain(|name, _| is_kept(name));
        self.warm_ups.retain(|name, _| is_kept(name));
    }

    /// The number of rounds that a server has completed.
    pub(crate) fn rounds_of(&self, server: &str) -> usize {
        self.rounds
            .iter()
            .filter(|round| round.samples.contains_key(server))
            .count()
    }

    /// The value of a server in each round.
    pub(crate) fn values(
        &self,
        metric: &Metric,
        server: &str,
    ) -> impl Iterator<Item = Option<&f64>> {
        self.rounds
            .iter()
            .map(move |round| round.samples.get(server)?.metrics.get(&*metric.name))
    }

    /// Summarizes the values of a server.
    pub(crate) fn figures(&self, metric: &Metric, server: &str) -> Option<Summary> {
        Summary::of(self.values(metric, server).flatten().copied())
    }
}

/// The results of a round, in which each server is measured once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Round {
    /// Samples by server name.
    pub(crate) samples: BTreeMap<String, Sample>,
    /// The idle share of the machine just before each measurement, by server name.
    pub(crate) idle_before: BTreeMap<String, f64>,
}

/// A row that was not measured.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LeftOut {
    /// The number of the row.
    pub(crate) row: u32,
    /// The reason.
    pub(crate) reason: String,
}

impl Results {
    /// Returns the name of the first server with the given role.
    pub(crate) fn server(&self, role: Role) -> Option<&str> {
        self.servers
            .iter()
            .find(|server| server.role == role)
            .map(|server| server.name.as_str())
    }

    /// The name and version of the Kafka that was measured, with which its description begins.
    pub(crate) fn kafka_release(&self) -> &str {
        let kafka = self
            .servers
            .iter()
            .find(|server| server.role == Role::Kafka);

        kafka
            .and_then(|kafka| kafka.description.split_once(','))
            .map_or("Apache Kafka", |(release, _)| release)
    }

    /// Finds a case by its name.
    pub(crate) fn case(&self, name: &str) -> Option<&CaseResult> {
        self.cases.iter().find(|case| case.spec.name == name)
    }

    /// The machine on which a case was measured.
    pub(crate) fn machine_of<'a>(&'a self, case: &'a CaseResult) -> &'a Facts {
        case.machine.as_ref().unwrap_or(&self.machine)
    }

    /// Names the machine and the binary with which a case was measured.
    pub(crate) fn setup(&self, case: &CaseResult) -> String {
        format!(
            "{}, {}",
            self.machine_of(case).short_name(),
            case.build.unwrap_or(self.build).description()
        )
    }

    /// When the run began, and at which commit.
    pub(crate) fn when(&self) -> String {
        format!(
            "{} UTC, commit {}",
            self.machine.began,
            self.machine.commit.as_deref().unwrap_or("unknown")
        )
    }

    /// Adds the cases of a later run, or replaces them.
    ///
    /// # Errors
    /// If the run was on another machine, or with another network, page cache, build or scale, or other servers.
    pub(crate) fn add(&mut self, later: Self) -> Result<()> {
        let machine = |results: &Self| (results.machine.processor.clone(), results.machine.cpus);
        ensure!(
            machine(self) == machine(&later),
            "the rows were measured on another machine: {:?}",
            later.machine
        );

        let network = &later.machine.network;
        ensure!(
            self.machine.network == *network,
            "the rows were measured with another network: {network}"
        );

        let has_same_cache = self.machine.has_full_page_cache == later.machine.has_full_page_cache;
        ensure!(
            has_same_cache,
            "only one of the runs had a full page cache; see --recycle-memory"
        );
        ensure!(
            self.build == later.build,
            "the rows were measured with {}",
            later.build.description()
        );

        self.take_cases(later)
    }

    /// Like [`Self::add`], but also takes the cases of another machine or build, which then name these. Peers that
    /// only the later run has are left out.
    ///
    /// # Errors
    /// If the runs differ in their scale or in other servers.
    pub(crate) fn add_of_any_setup(&mut self, mut later: Self) -> Result<()> {
        let is_known =
            |server: &ServerInfo| self.servers.iter().any(|known| known.name == server.name);
        later
            .servers
            .retain(|server| server.role != Role::Peer || is_known(server));

        for case in &mut later.cases {
            case.build = case
                .build
                .or(Some(later.build))
                .filter(|build| *build != self.build);
            case.machine.get_or_insert_with(|| later.machine.clone());
            case.retain_servers(&later.servers);
        }

        self.take_cases(later)
    }

    fn take_cases(&mut self, later: Self) -> Result<()> {
        let names = |results: &Self| {
            results
                .servers
                .iter()
                .map(|server| server.name.clone())
                .collect::<Vec<_>>()
        };

        let are_same =
            names(self) == names(&later) && self.kafka_release() == later.kafka_release();
        ensure!(are_same, "the rows were measured with other servers");
        ensure!(
            !later.quick && later.scale == self.scale,
            "the rows were measured at another scale"
        );

        let measured = later.when();
        for case in later.cases {
            self.cases
                .retain(|earlier| earlier.spec.name != case.spec.name);
            self.left_out
                .retain(|left_out| left_out.row != case.spec.row);
            self.cases.push(CaseResult {
                measured: case.measured.or_else(|| Some(measured.clone())),
                ..case
            });
        }

        self.cases.sort_by_key(|case| case.spec.row);
        Ok(())
    }

    /// Writes the results to a file atomically.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn save(&self, path: &Path) -> Result<()> {
        let temporary = path.with_extension("json.new");
        std::fs::write(&temporary, serde_json::to_vec_pretty(self)?)
            .and_then(|()| std::fs::rename(&temporary, path))
            .with_context(|| format!("write {}", path.display()))
    }

    /// Reads a file written by [`save`](Self::save).
    ///
    /// # Errors
    /// If the file does not exist or has a newer format.
    pub(crate) fn load(path: &Path) -> Result<Self> {
        let text = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
        let results: Self =
            serde_json::from_slice(&text).with_context(|| format!("{}", path.display()))?;
        ensure!(
            results.format <= FORMAT,
            "{} has format {}",
            path.display(),
            results.format
        );

        Ok(results)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::rows::spec::{Better, Goal, Wanted};

    #[test]
    fn later_rows_replace_earlier_ones_of_the_same_machine() {
        let mut all = results(&[(1.0, 2.0, 3.0)]);
        let mut later = results(&[(1.0, 1.0, 3.0), (1.0, 1.0, 3.0)]);
        later.machine.commit = Some("abc".to_owned());
        all.add(later.clone()).unwrap();
        assert_eq!((all.cases.len(), all.cases[0].rounds.len()), (1, 2));
        assert!(all.cases[0].measured.as_deref().unwrap().contains("abc"));

        let changes: [fn(&mut Results); 5] = [
            |run| run.machine.has_full_page_cache = true,
            |run| run.build = Build::of(Path::new("target/quick/dohle")),
            |run| run.machine.cpus = 64,
            |run| run.machine.network = "the host's namespace, bbr".to_owned(),
            |run| run.servers[2].description = "Apache Kafka 3.9.1, one node".to_owned(),
        ];

        for change in changes {
            let mut other = later.clone();
            change(&mut other);
            assert!(all.add(other).is_err());
        }
    }

    #[test]
    fn rows_of_another_setup_lose_their_peers_but_need_the_same_scale() {
        let mut all = results(&[(1.0, 2.0, 3.0)]);
        let mut later = results(&[(1.0, 1.0, 3.0)]);
        later.machine.cpus = 64;
        later.servers.push(ServerInfo {
            name: "0.2.0".to_owned(),
            role: Role::Peer,
            description: String::new(),
        });

        later.cases[0].rounds[0]
            .samples
            .insert("0.2.0".to_owned(), Sample::default());

        assert!(
            all.add_of_any_setup(Results {
                scale: 0.1,
                ..later.clone()
            })
            .is_err()
        );

        all.add_of_any_setup(later).unwrap();

        assert_eq!(
            (
                all.machine_of(&all.cases[0]).cpus,
                all.cases[0].rounds_of("0.2.0")
            ),
            (64, 0)
        );
    }

    /// Creates results for one case with a single lower-is-better metric, with a round for each `(floor, ours, kafka)`.
    pub(crate) fn results(rounds: &[(f64, f64, f64)]) -> Results {
        let metric = Metric {
            name: "cpu".into(),
            label: "CPU".into(),
            unit: "us".into(),
            better: Better::Lower,
        };

        let mut spec = Spec::new(1, "case", "a case", vec![metric]);
        spec.goals = [Wanted::TimesKafka(5.0), Wanted::WithinFloor(1.3)]
            .map(|wanted| Goal {
                metric: "cpu".into(),
                wanted,
            })
            .into();

        let round = |(floor, ours, kafka): &(f64, f64, f64)| {
            let sample = |value: &f64| Sample::default().with("cpu", *value);
            let samples = [("floor", floor), ("dohle", ours), ("kafka", kafka)]
                .map(|(name, value)| (name.to_owned(), sample(value)));
            Round {
                samples: samples.into(),
                idle_before: BTreeMap::new(),
            }
        };

        let server = |(name, role): (&str, Role)| ServerInfo {
            name: name.to_owned(),
            role,
            description: String::new(),
        };

        Results {
            format: FORMAT,
            machine: Facts::default(),
            servers: [
                ("floor", Role::Floor),
                ("dohle", Role::Ours),
                ("kafka", Role::Kafka),
            ]
            .map(server)
            .into(),
            build: Build::Dist,
            quick: false,
            scale: 1.0,
            seconds: 1.0,
            finished: true,
            cases: vec![CaseResult {
                rounds: rounds.iter().map(round).collect(),
                ..CaseResult::new(spec)
            }],
            left_out: Vec::new(),
        }
    }

    #[test]
    fn results_are_restored_from_their_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("results.json");
        let mut results = results(&[(1.0, 1.5, 9.0)]);
        results.cases[0].rounds[0]
            .samples
            .insert("peer".to_owned(), Sample::default().with("cpu", f64::NAN));
        results.save(&path).unwrap();

        let read = Results::load(&path).unwrap();
        assert_eq!(
            serde_json::to_value(&read).unwrap(),
            serde_json::to_value(&results).unwrap()
        );

        results.format = FORMAT + 1;
        results.save(&path).unwrap();
        assert!(Results::load(&path).is_err());
    }
}
