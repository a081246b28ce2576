//! Sends the same requests to an Apache Kafka and a Dohle in the same state, and compares the answers field by field.
//!
//! `corpus.rs` generates the requests from the table of messages, extended by `bases.rs`. `sequences.rs` has cases in
//! which the order of requests matters. `allowances.yaml` lists the allowed differences.

mod allowances;
mod bases;
mod batches;
mod compare;
mod consumer_groups;
mod corpus;
mod peer;
mod quotas;
mod report;
mod schema;
mod sequences;
mod share_groups;
mod streams_groups;
mod transactions;
mod value;

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Parser;

use crate::allowances::{Allowances, Verdict};
use crate::bases::{STANDING_GROUP, STANDING_TOPICS};
use crate::batches::Batch;
use crate::compare::differences;
use crate::corpus::{
    Case, Generator, Preparation, Step, commit, create_topic, delete_topic, produce,
};
use crate::peer::{Outcome, Peer};
use crate::report::Report;
use crate::schema::{Schema, Versions};
use crate::value::Value;

/// How often to print progress.
const PROGRESS: Duration = Duration::from_secs(10);

/// Cases that take longer are named in the report.
const SLOW: Duration = Duration::from_secs(2);

/// Sends a corpus of requests to an Apache Kafka and to Dohle, and prints where their answers differ.
#[derive(Debug, Parser)]
struct Arguments {
    /// Only test this API; may be given several times. `sequences` selects the cases with several steps.
    #[arg(long = "api", value_name = "NAME")]
    apis: Vec<String>,
    /// Only test the newest version of each API.
    #[arg(long)]
    newest: bool,
    /// Only run cases whose name contains this text.
    #[arg(long = "case", value_name = "TEXT")]
    case: Option<String>,
    /// Give both brokers an authorizer that denies almost everything.
    #[arg(long)]
    denied: bool,
    /// Also show listed deviations, and all cases of each deviation.
    #[arg(long)]
    verbose: bool,
}

impl Arguments {
    /// Whether the cases of an API, or the `sequences`, run in this part.
    fn selects(&self, name: &str, part: Part) -> bool {
        let is_of_groups = share_groups::is_api(name) || streams_groups::is_api(name);
        let is_of_part = name == SEQUENCES || is_of_groups == (part == Part::ShareAndStreamsGroups);
        is_of_part && (self.apis.is_empty() || self.apis.iter().any(|wanted| wanted == name))
    }
}

/// Cases that share a pair of brokers. The parts need different ACLs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    General,
    ShareAndStreamsGroups,
}

/// Stands for the cases with several steps in the list of APIs.
const SEQUENCES: &str = "sequences";

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let schema = Schema::read()?;
    let allowances = Allowances::read(arguments.denied)?;
    let known: BTreeSet<&str> = schema
        .requests
        .values()
        .map(|message| message.name.as_str())
        .chain([SEQUENCES])
        .collect();

    if let Some(unknown) = arguments
        .apis
        .iter()
        .find(|name| !known.contains(name.as_str()))
    {
        bail!("unknown API {unknown}");
    }

    let mut report = Report::default();
    for part in [Part::General, Part::ShareAndStreamsGroups] {
        if known.iter().any(|name| arguments.selects(name, part)) {
            compare_with(part, &arguments, &schema, &allowances, &mut report)?;
        }
    }

    // A denied client does not get far enough for most deviations.
    if !arguments.denied
        && !arguments.newest
        && arguments.apis.is_empty()
        && arguments.case.is_none()
    {
        report.unseen(allowances.unseen());
    }

    report.print(arguments.verbose);
    Ok(if report.is_clean() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Starts both brokers, and runs the selected cases of a part.
fn compare_with(
    part: Part,
    arguments: &Arguments,
    schema: &Schema,
    allowances: &Allowances,
    report: &mut Report,
) -> Result<()> {
    report::starting();

    let mut pair = Pair {
        kafka: Peer::kafka(arguments.denied)?,
        dohle: Peer::dohle(arguments.denied)?,
        schema,
        is_topic_ready: false,
        is_denied: false,
    };

    let kafka = pair.kafka.advertised(schema)?;
    let dohle = pair.dohle.advertised(schema)?;
    if part == Part::General {
        for (key, versions) in &kafka {
            let name = schema
                .requests
                .get(key)
                .map_or_else(|| key.to_string(), |message| message.name.clone());

            match dohle.get(key) {
                None => report.not_served(name),
                Some(own) if own != versions => report.other_versions(name, *versions, *own),
                Some(_) => {}
            }
        }
    }

    if let Some(key) = dohle.keys().find(|key| !kafka.contains_key(key)) {
        bail!("Dohle advertises the API {key}, which Kafka does not");
    }

    pair.begin()?;

    let denials: &[Option<Denial>] = match (arguments.denied, part) {
        (false, _) => &[None],
        (true, Part::General) => &[Some(Denial::AllButClusterAction)],
        // A request that is refused for its group does not show how its topics are checked.
        (true, Part::ShareAndStreamsGroups) => &[Some(Denial::Topics), Some(Denial::All)],
    };

    let mut generator = Generator { schema, number: 0 };
    for (run, denial) in denials.iter().enumerate() {
        if let Some(denial) = denial {
            pair.deny(*denial)?;
        }

        let mut cases = Vec::new();
        for (key, own) in &dohle {
            let message = &schema.requests[key];
            let kafka = kafka[key];

            if arguments.selects(&message.name, part) {
                let both = Versions {
                    min: own.min.max(kafka.min).max(message.versions.min),
                    max: own.max.min(kafka.max).min(message.versions.max),
                };
                let min = if arguments.newest { both.max } else { both.min };
                cases.extend(generator.cases(*key, Versions { min, max: both.max }));
            }
        }

        if arguments.selects(SEQUENCES, part) {
            cases.extend(match part {
                Part::General => [sequences::sequences(), transactions::transactions()].concat(),
                Part::ShareAndStreamsGroups => {
                    [share_groups::sequences(run), streams_groups::sequences(run)].concat()
                }
            });
        }

        if let Some(text) = &arguments.case {
            cases.retain(|case| case.name.contains(text));
        }

        pair.run(&cases, allowances, report)?;
    }

    Ok(())
}

/// What the client may not do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Denial {
    Topics,
    /// Kafka's broker has the same principal as the client, and needs ClusterAction for everything that changes the
    /// cluster.
    AllButClusterAction,
    All,
}

/// Both brokers.
struct Pair<'a> {
    kafka: Peer,
    dohle: Peer,
    schema: &'a Schema,
    /// Whether the topic for the cases exists and is unchanged.
    is_topic_ready: bool,
    /// Whether the client is denied almost everything, changes of the topic for the cases too.
    is_denied: bool,
}

impl Pair<'_> {
    /// Creates the initial state of the corpus on both brokers.
    fn begin(&mut self) -> Result<()> {
        let data = |peer: &Peer| Value::Text(peer.data().display().to_string());
        for peer in [&mut self.kafka, &mut self.dohle] {
            let folder = data(peer);
            peer.know("data-folder".to_owned(), folder);

            let Outcome::Answer(answer) =
                peer.ask(self.schema, 18, 4, &Value::Struct(Vec::new()))?
            else {
                bail!("{} does not answer ApiVersions 4", peer.name);
            };

            if let Some(Value::Array(features)) = answer.field("FinalizedFeatures") {
                let metadata = features.iter().find(|feature| {
                    feature.field("Name") == Some(&Value::text("metadata.version"))
                });
                if let Some(level) = metadata.and_then(|feature| feature.field("MaxVersionLevel")) {
                    peer.know("metadata.version".to_owned(), level.clone());
                }
            }
        }

        let mut steps = Vec::new();
        for (topic, partitions, settings) in STANDING_TOPICS {
            steps.push(create_topic(topic, partitions, settings));
        }

        let keyed = Batch {
            records: vec![(Some("k"), Some("v"))],
            ..Batch::default()
        };
        steps.push(produce("plain", 0, Batch::default().bytes()));
        steps.push(produce("plain", 0, Batch::of_producer(1_000, 0, 0).bytes()));
        steps.push(produce("plain", 1, Batch::default().bytes()));
        steps.push(produce("compacted", 0, keyed.bytes()));

        // Looking up a coordinator creates its topic.
        for (kind, key) in [
            (0, STANDING_GROUP),
            (1, STANDING_GROUP),
            (2, "group:AAAAAAAAAAAAAAAAAAAAAQ:0"),
        ] {
            let keys = Value::Array(vec![Value::text(key)]);
            let request = vec![("KeyType", Value::Int(kind)), ("CoordinatorKeys", keys)];
            steps.push(Step::new(10, 6, Value::of(request)));
        }

        steps.push(commit(STANDING_GROUP));
        steps.push(
            Step::new(60, 0, Value::Struct(Vec::new())).remember("cluster".to_owned(), "ClusterId"),
        );

        // Kafka's coordinator refuses the first requests.
        let begin = vec![
            ("TransactionalId", Value::text("standing-id")),
            ("TransactionTimeoutMs", Value::Int(60_000)),
            ("ProducerId", Value::Int(-1)),
            ("ProducerEpoch", Value::Int(-1)),
        ];

        steps.push(Step::new(22, 3, Value::of(begin)));

        for step in steps {
            for peer in [&mut self.kafka, &mut self.dohle] {
                succeed(peer, self.schema, &step)?;
            }
        }

        Ok(())
    }

    /// Adds the ACLs of a denial.
    fn deny(&mut self, denial: Denial) -> Result<()> {
        let [all, cluster_action, deny, allow] = [2, 9, 2, 3];
        self.prepare(&Preparation::Topic("case-topic".to_owned()))?;

        let rule = |kind: i64, name: &str, operation: i64, permission: i64| {
            Value::of(vec![
                ("ResourceType", Value::Int(kind)),
                ("ResourceName", Value::text(name)),
                ("ResourcePatternType", Value::Int(3)),
                ("Principal", Value::text("User:ANONYMOUS")),
                ("Host", Value::text("*")),
                ("Operation", Value::Int(operation)),
                ("PermissionType", Value::Int(permission)),
            ])
        };

        // Topics, groups and transactional ids; then what there is to do with a cluster.
        let mut rules: Vec<Value> = [2, 3, 5]
            .into_iter()
            .map(|kind| rule(kind, "*", all, deny))
            .collect();
        rules.extend(
            [5, 7, 8, 10, 11, 12]
                .into_iter()
                .map(|operation| rule(4, "kafka-cluster", operation, deny)),
        );

        match denial {
            Denial::Topics => rules.truncate(1),
            Denial::AllButClusterAction => {
                rules.insert(0, rule(4, "kafka-cluster", cluster_action, allow))
            }
            Denial::All => rules.push(rule(4, "kafka-cluster", cluster_action, deny)),
        }

        let step = Step::new(30, 3, Value::of(vec![("Creations", Value::Array(rules))]));
        succeed(&mut self.kafka, self.schema, &step)?;
        succeed(&mut self.dohle, self.schema, &step)?;
        self.is_denied = true;

        Ok(())
    }

    fn run(&mut self, cases: &[Case], allowances: &Allowances, report: &mut Report) -> Result<()> {
        let start = Instant::now();
        let mut told = start;
        for (done, case) in cases.iter().enumerate() {
            if told.elapsed() >= PROGRESS {
                told = Instant::now();
                report::progress(done, cases.len(), start.elapsed(), &case.name);
            }

            let begun = Instant::now();
            self.play(case, allowances, report)
                .with_context(|| case.name.clone())?;

            if begun.elapsed() >= SLOW {
                report.slow(&case.name, begun.elapsed());
            }
        }

        Ok(())
    }

    fn play(&mut self, case: &Case, allowances: &Allowances, report: &mut Report) -> Result<()> {
        report.case();
        self.prepare(&case.preparation)?;

        let mut is_changed = false;
        for (number, step) in (1..).zip(&case.steps) {
            if self.is_waiting_for_symbols(step) {
                // A preparing step failed. Its answers have been compared.
                break;
            }

            let api = self.schema.requests[&step.key].name.as_str();
            let place = format!("{}, request {number}", case.name);
            let (mut kafka, mut dohle) = self.ask_both(step)?;

            if number > 1 && (step.until_equal || LOOKING.contains(&step.key)) {
                let until = Instant::now() + LOOKED;
                let is_unlisted = |difference| {
                    matches!(
                        allowances.judge(api, &place, &difference),
                        Verdict::Unlisted
                    )
                };

                while differences((&self.kafka, &kafka), (&self.dohle, &dohle))
                    .into_iter()
                    .any(is_unlisted)
                    && Instant::now() < until
                {
                    (kafka, dohle) = self.ask_both(step)?;
                }
            }

            let is_changing =
                CHANGING.contains(&step.key) && !(is_refusal(&kafka) && is_refusal(&dohle));
            is_changed |= is_changing;

            if is_changing && TOPICS_CHANGING.contains(&step.key) {
                self.settle(&topics_of(case, step))?;
            }

            for difference in differences((&self.kafka, &kafka), (&self.dohle, &dohle)) {
                match allowances.judge(api, &place, &difference) {
                    Verdict::Own => {}
                    Verdict::Listed(reason) => report.listed(api, &place, difference, reason),
                    Verdict::Unlisted => report.unlisted(api, &place, difference),
                }
            }
        }

        match &case.preparation {
            Preparation::Topic(_) => self.is_topic_ready = !is_changed,
            Preparation::NoTopic(topic) if is_changed => {
                self.ask_both(&delete_topic(topic))?;
                self.settle(std::slice::from_ref(topic))?;
            }
            _ => {}
        }

        let is_own = |symbol: &str| {
            symbol.contains(":case-") && symbol != "topic:case-topic" || symbol.contains(":seq-")
        };
        self.kafka.forget(is_own);
        self.dohle.forget(is_own);

        Ok(())
    }

    fn prepare(&mut self, preparation: &Preparation) -> Result<()> {
        let Preparation::Topic(topic) = preparation else {
            return Ok(());
        };

        if !self.is_topic_ready && !self.is_denied {
            self.ask_both(&delete_topic(topic))?;
            self.settle(std::slice::from_ref(topic))?;

            for step in [
                create_topic(topic, 2, &[]),
                produce(topic, 0, Batch::default().bytes()),
            ] {
                succeed(&mut self.kafka, self.schema, &step)?;
                succeed(&mut self.dohle, self.schema, &step)?;
            }
        }

        Ok(())
    }

    fn is_waiting_for_symbols(&self, step: &Step) -> bool {
        let mut missing = false;
        each_symbol(&step.request, &mut |symbol| {
            missing |= self.kafka.meaning(symbol).is_none() || self.dohle.meaning(symbol).is_none();
        });
        missing
    }

    /// Waits until both brokers report the same for these topics: a Kafka may answer a request before the change is
    /// visible.
    fn settle(&mut self, topics: &[String]) -> Result<()> {
        let until = Instant::now() + SETTLED;
        for topic in topics {
            let named = Value::of(vec![
                ("Name", Value::text(topic)),
                ("TopicId", Value::Uuid([0; 16])),
            ]);
            let request = vec![
                ("Topics", Value::Array(vec![named])),
                ("AllowAutoTopicCreation", Value::Bool(false)),
            ];
            let step = Step::new(3, 12, Value::of(request));
            loop {
                let (kafka, dohle) = self.ask_once(&step)?;
                if differences((&self.kafka, &kafka), (&self.dohle, &dohle)).is_empty()
                    || Instant::now() > until
                {
                    break;
                }
            }
        }

        Ok(())
    }

    /// Asks both brokers. Repeats the request while only Kafka returns a transient error, such as a coordinator that is
    /// loading.
    fn ask_both(&mut self, step: &Step) -> Result<(Outcome, Outcome)> {
        let until = Instant::now() + SETTLED;
        loop {
            let (kafka, dohle) = self.ask_once(step)?;

            let codes = |outcome: &Outcome| {
                let mut codes = BTreeSet::new();
                if let Outcome::Answer(answer) = outcome {
                    compare::error_codes(answer, &mut codes);
                }
                codes
            };

            let is_early = codes(&kafka)
                .difference(&codes(&dohle))
                .any(|code| PASSING.contains(code));
            if !is_early || Instant::now() > until {
                return Ok((kafka, dohle));
            }
        }
    }

    fn ask_once(&mut self, step: &Step) -> Result<(Outcome, Outcome)> {
        let schema = self.schema;
        let kafka = &mut self.kafka;
        let dohle = &mut self.dohle;
        let (left, right) = std::thread::scope(|scope| {
            let left = scope.spawn(|| ask(kafka, schema, step));
            let right = ask(dohle, schema, step);
            (left.join(), right)
        });
        let left = left.map_err(|_| anyhow::anyhow!("asking Kafka failed"))?;
        Ok((left?, right?))
    }
}

fn each_symbol(value: &Value, see: &mut impl FnMut(&str)) {
    match value {
        Value::Symbol(symbol) => see(symbol),
        Value::Produced {
            producer, epoch, ..
        } => [producer, epoch].into_iter().for_each(|symbol| see(symbol)),
        Value::Array(elements) => elements
            .iter()
            .for_each(|element| each_symbol(element, see)),
        Value::Struct(fields) => fields.iter().for_each(|(_, value)| each_symbol(value, see)),
        _ => {}
    }
}

fn ask(peer: &mut Peer, schema: &Schema, step: &Step) -> Result<Outcome> {
    let outcome = peer.ask(schema, step.key, step.version, &step.request)?;
    if let Outcome::Answer(answer) = &outcome
        && matches!(answer.field("ErrorCode"), None | Some(Value::Int(0)))
    {
        for (symbol, path) in &step.remember {
            if let Some(value) = answer.at(path) {
                peer.know(symbol.clone(), value.clone());
            }
        }
    }

    Ok(outcome)
}

/// APIs that change a topic, or something that must be deleted after the case.
const CHANGING: [i16; 9] = [0, 19, 20, 21, 27, 33, 37, 44, 45];

/// APIs that create or delete topics or partitions.
const TOPICS_CHANGING: [i16; 3] = [19, 20, 37];

/// How long Kafka may take until a confirmed change is visible.
const SETTLED: Duration = Duration::from_secs(5);
/// Requests that show what an earlier request of their case has changed: DescribeGroups, DescribeConfigs. Kafka may
/// answer a request before the change is visible.
const LOOKING: [i16; 2] = [15, 32];
/// How long to repeat such a request until the answers agree.
const LOOKED: Duration = Duration::from_secs(1);

/// Transient errors: NOT_LEADER_OR_FOLLOWER, COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR,
/// CONCURRENT_TRANSACTIONS.
const PASSING: [i64; 5] = [6, 14, 15, 16, 51];

/// The names of the topics that a step of a case refers to.
fn topics_of(case: &Case, step: &Step) -> Vec<String> {
    let own = match &case.preparation {
        Preparation::Topic(topic) | Preparation::NoTopic(topic) => Some(topic.clone()),
        Preparation::Nothing => None,
    };
    let Some(Value::Array(topics)) = step.request.field("Topics") else {
        return own.into_iter().collect();
    };

    let named = topics.iter().filter_map(|topic| match topic.field("Name") {
        Some(Value::Text(name)) if own.as_ref() != Some(name) => Some(name.clone()),
        _ => None,
    });
    own.iter().cloned().chain(named).collect()
}

/// Whether the answer shows that the request changed nothing.
fn is_refusal(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Answer(answer) => {
            let mut codes = BTreeSet::new();
            compare::error_codes(answer, &mut codes);
            !codes.contains(&0)
        }
        Outcome::Closed => true,
        _ => false,
    }
}

/// Paths of the error codes in answers to preparing steps.
const ERROR_CODES: [&str; 5] = [
    "ErrorCode",
    "Topics.ErrorCode",
    "Topics.Partitions.ErrorCode",
    "Responses.PartitionResponses.ErrorCode",
    "Coordinators.ErrorCode",
];

/// Repeats a step until it succeeds, because coordinators and leaders are not available immediately.
fn succeed(peer: &mut Peer, schema: &Schema, step: &Step) -> Result<()> {
    dohle_integration_tests::waiting::wait_for(
        "a preparing step to succeed",
        Duration::from_secs(30),
        || {
            let outcome = ask(peer, schema, step);
            let succeeded = match &outcome {
                Ok(Outcome::Answer(answer)) => ERROR_CODES
                    .iter()
                    .filter_map(|path| answer.at(path))
                    .all(|code| matches!(code, Value::Int(0 | 36))),
                _ => false,
            };

            succeeded.then_some(())
        },
    )
    .with_context(|| format!("{}: {}", peer.name, step.request))
}
