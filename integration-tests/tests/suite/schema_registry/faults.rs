//! Three instances register schemas at the same time, while one of them and the leader of their topic are killed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use dohle_integration_tests::nodes::{Node, Nodes, sample_cluster};
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use serde_json::Value;

use super::api::{Api, TIMED_OUT, id_in, registration, schema};
use super::servers::Instance;

/// How many registrations each living instance confirms at least, both before and after the kills.
const REGISTRATIONS: usize = 5;
const SETTINGS: &str = "broker.session.timeout.ms=4000
broker.heartbeat.interval.ms=500
transaction.state.log.num.partitions=1";

/// An id, and the name of the schema that has got it.
type Confirmation = (i64, String);

/// An application that registers one new schema after the other with one instance.
struct Writer {
    name: &'static str,
    api: Api,
    confirmed_count: AtomicUsize,
    /// The writer's instance is about to be killed, so a broken connection is no fault.
    is_doomed: AtomicBool,
}

impl Writer {
    fn new(name: &'static str, instance: &Instance) -> Self {
        Self {
            name,
            api: instance.api.clone(),
            confirmed_count: AtomicUsize::new(0),
            is_doomed: AtomicBool::new(false),
        }
    }

    fn write_until(&self, is_over: &AtomicBool) -> Result<Vec<Confirmation>> {
        let mut confirmed = Vec::new();
        for number in (0_u32..).take_while(|_| !is_over.load(Ordering::SeqCst)) {
            let name = format!("{}{number}", self.name);
            let (request, body) = registration(&name);
            let answer = match self.api.send(&request, &body) {
                Err(_) if self.is_doomed.load(Ordering::SeqCst) => break,
                other => other?,
            };
            if !answer.has_code(TIMED_OUT) {
                confirmed.push((id_in(&answer.body)?, name));
                self.confirmed_count
                    .store(confirmed.len(), Ordering::SeqCst);
            }
        }

        Ok(confirmed)
    }
}

pub(super) fn kills() -> Result<()> {
    let mut nodes = sample_cluster()?.settings(SETTINGS).start()?;
    // The topic gets only as many replicas as the broker that is asked knows brokers.
    for node in nodes.iter() {
        let observer = Observer::new(&node.address())?;
        wait_for("three brokers", PATIENCE, || {
            observer.brokers().ok().filter(|count| *count == 3)
        })?;
    }

    let bootstrap = nodes.bootstrap();
    let mut instances = [
        Instance::start(&bootstrap)?,
        Instance::start(&bootstrap)?,
        Instance::start(&bootstrap)?,
    ];
    let confirmed = write_during_kills(&mut nodes, &mut instances)?;

    // The new one knows only what the topic has.
    instances[0] = Instance::start(&bootstrap)?;

    for instance in &instances {
        check_ids(&instance.api, &confirmed)?;
    }

    nodes.iter_mut().for_each(Node::kill);

    for instance in &instances {
        confirmed
            .iter()
            .try_for_each(|(id, name)| instance.api.check_id(*id, name))?;
    }

    let unknown = instances[0]
        .api
        .send("GET /schemas/ids/1000000", &Value::Null)?;
    ensure!(
        unknown.has_code(TIMED_OUT),
        "without brokers, nobody knows whether an id exists: {unknown:?}"
    );

    Ok(())
}

fn write_during_kills(
    nodes: &mut Nodes,
    instances: &mut [Instance; 3],
) -> Result<Vec<Confirmation>> {
    let writers = [
        Writer::new("a", &instances[0]),
        Writer::new("b", &instances[1]),
        Writer::new("c", &instances[2]),
    ];

    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let threads = writers
            .each_ref()
            .map(|writer| scope.spawn(|| writer.write_until(&is_over)));
        let outcome = kill_instance_and_leader(nodes, &mut instances[0], &writers);
        is_over.store(true, Ordering::SeqCst);

        let mut confirmed = Vec::new();
        for thread in threads {
            confirmed.extend(
                thread
                    .join()
                    .map_err(|_| anyhow!("a writer has panicked"))??,
            );
        }

        outcome.with_context(|| instances[1].process.last_words())?;
        Ok(confirmed)
    })
}

/// `victim` is the instance of the first writer.
fn kill_instance_and_leader(
    nodes: &mut Nodes,
    victim: &mut Instance,
    writers: &[Writer; 3],
) -> Result<()> {
    wait_for_progress(writers).context("before the kills")?;

    let observer = Observer::new(&nodes.bootstrap())?;
    let leader = wait_for("a leader", PATIENCE, || {
        observer
            .leaders("_schemas")
            .ok()?
            .first()
            .copied()
            .filter(|leader| *leader > 0)
    })?;

    writers[0].is_doomed.store(true, Ordering::SeqCst);
    victim.process.kill();
    nodes[leader].kill();
    wait_for_progress(&writers[1..]).context("after the kills")
}

fn wait_for_progress(writers: &[Writer]) -> Result<()> {
    let count = |writer: &Writer| writer.confirmed_count.load(Ordering::SeqCst);
    let goals: Vec<usize> = writers
        .iter()
        .map(|writer| count(writer) + REGISTRATIONS)
        .collect();
    for (writer, goal) in writers.iter().zip(goals) {
        let what = format!("{goal} registrations of the writer {}", writer.name);
        wait_for(&what, PATIENCE, || (count(writer) >= goal).then_some(()))?;
    }

    Ok(())
}

/// The list also has the schemas whose registrations were made, but not confirmed.
fn check_ids(api: &Api, confirmed: &[Confirmation]) -> Result<()> {
    let listed = api.get("/schemas?limit=-1")?;
    let mut schemas = BTreeMap::new();
    for version in listed.as_array().context("the schemas are no list")? {
        let earlier = schemas.insert(id_in(version)?, &version["schema"]);
        ensure!(earlier.is_none(), "{version} has the id of {earlier:?}");
    }

    for (id, name) in confirmed {
        let found = schemas.get(id);
        ensure!(
            found.is_some_and(|text| **text == schema(name)),
            "{name} has got the id {id}, which is {found:?}"
        );

        api.check_id(*id, name)?;
    }

    Ok(())
}
