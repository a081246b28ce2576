//! The operator of a journey, who takes the steps of `docs/migration.md` when `dohle status` allows them, and checks
//! the cluster after each.

use std::fmt::Write;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::nodes::Node;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

use super::cluster::{BROKER, Block, CONTROLLER, Cluster, Ending, WHOLE};
use super::companions::Companions;
use super::evidence::{check_cleaned, cleanable_ends, compare_replicas};
use super::history::{self, OFFSETS, TRANSACTIONS, field};
use super::load::Clients;
use super::security::ADMIN;
use super::{Goal, NEW_BROKER, Plan, ask};

const CHECK: Block = ("1. Check each node", 0);
const REPLACE_BROKER: Block = ("2. Replace the brokers", 0);
const STATUS: Block = ("2. Replace the brokers", 1);
const SPLIT: Block = ("A node that is broker and controller", 0);
const ADD_BROKER: Block = ("A new broker", 0);
const CONVERT: Block = ("3. Convert the controllers", 0);
const MERGE: Block = ("4. Merge the split nodes", 0);
const FINALIZE: Block = ("5. End the way back", 0);
const SPLIT_AGAIN: Block = ("Going back node by node", 0);
const RELEASE: Block = ("Going back node by node", 1);
const RETURN_BROKER: Block = ("Going back node by node", 2);
const RETURN_COMBINED: Block = ("Going back node by node", 3);

pub(super) struct Traveller<'a> {
    plan: &'a Plan,
    cluster: &'a mut Cluster,
    clients: Clients,
    companions: Companions,
    /// Each step creates a topic, which no later one may lose.
    step_count: usize,
    /// A line for each step, with its pauses.
    report: &'a mut String,
}

/// Starts Kafka and the load, makes the journey, and checks what it leaves behind.
pub(super) fn travel(plan: &Plan, cluster: &mut Cluster, report: &mut String) -> Result<()> {
    plan.nodes
        .iter()
        .filter(|(id, _)| *id != NEW_BROKER)
        .try_for_each(|(id, _)| cluster.spawn(*id, WHOLE, true))?;
    cluster.wait_until_listening()?;

    // It comes before the topics, so that it gets replicas.
    if plan.nodes.iter().any(|(id, _)| *id == NEW_BROKER) {
        cluster
            .follow(NEW_BROKER, ADD_BROKER)
            .context("add a new broker")?;
    }

    wait_for_brokers(cluster)?;

    let clients = Clients::start(
        &cluster.entrance,
        if plan.release == "3.9" {
            "classic"
        } else {
            "consumer"
        },
    )?;

    let companions = Companions::start(plan, &cluster.entrance)?;
    let mut traveller = Traveller {
        plan,
        cluster,
        clients,
        companions,
        step_count: 0,
        report,
    };

    traveller.step("start", |_| Ok(()))?;

    match plan.goal {
        Goal::RestartKafka => traveller.restart_all()?,
        Goal::Brokers => traveller
            .replace_brokers()
            .and_then(|()| traveller.return_brokers())?,
        Goal::ThereAndBack => {
            traveller.replace_all()?;
            traveller.return_controllers()?;
            traveller.return_brokers()?;
        }
        Goal::Finalize => traveller
            .replace_all()
            .and_then(|()| traveller.finalize())?,
    }

    traveller.finish()
}

impl Traveller<'_> {
    /// Lets each kind of coordinator move while the other stays, so that markers flow between all pairs of brokers.
    fn move_leaders(&mut self) -> Result<()> {
        self.step("move leaders back and forth", |this| {
            let entrance = &this.cluster.entrance;
            let folder = this.cluster.nodes.folder();
            let orders: [fn(&mut [i32]); 2] = [|it| it.rotate_left(1), |it| it.rotate_right(1)];
            for reorder in orders {
                for topic in [OFFSETS, TRANSACTIONS] {
                    this.clients.during_commits(|| {
                        history::move_leaders(entrance, folder, topic, reorder)
                    })?;
                }
            }

            // They would have left the new coordinators little to load.
            history::start_cleaners(entrance)
        })
    }

    fn crash_broker(&mut self, id: i32) -> Result<()> {
        let file = if self.cluster.nodes[id].is_controller() {
            BROKER
        } else {
            WHOLE
        };

        self.step(&format!("kill broker {id} during commits"), |this| {
            this.clients
                .during_commits(|| this.cluster.restart(id, file, Ending::Kill))
        })
    }

    fn restart_all(&mut self) -> Result<()> {
        self.move_leaders()?;

        for id in self.ids(|_| true) {
            self.step(&format!("restart node {id}"), |this| {
                this.cluster.restart(id, WHOLE, this.plan.ending)
            })?;
        }

        Ok(())
    }

    fn replace_brokers(&mut self) -> Result<()> {
        for id in self.ids(|node| node.id != NEW_BROKER) {
            self.cluster.follow(id, CHECK)?;
        }

        let mut of_dohle = NEW_BROKER;
        for left in (0..self
            .ids(|node| node.is_broker() && node.id != NEW_BROKER)
            .len())
            .rev()
        {
            // Each journey has brokers of both programs at this point.
            if left == 0 {
                self.move_leaders()?;
                self.crash_broker(of_dohle)?;
            }

            let (title, id) = self.proposed("next step", "by Dohle")?;
            let is_combined = self.cluster.nodes[id].is_controller();
            let (block, file) = if is_combined {
                (SPLIT, BROKER)
            } else {
                (REPLACE_BROKER, WHOLE)
            };
            self.step(&title, |this| this.change(id, &[WHOLE], block, Some(file)))?;
            of_dohle = id;
        }

        Ok(())
    }

    fn replace_all(&mut self) -> Result<()> {
        self.replace_brokers()?;

        for _ in self.ids(Node::is_controller) {
            let (title, id) = self.proposed("next step", "convert controller")?;
            let file = self.cluster.controller_file(id);
            self.step(&title, |this| this.change(id, &[file], CONVERT, Some(file)))?;
        }

        for _ in self.ids(is_combined) {
            let (title, id) = self.proposed("next step", "merge node")?;
            self.step(&title, |this| {
                this.change(id, &[BROKER, CONTROLLER], MERGE, Some(WHOLE))
            })?;
        }

        Ok(())
    }

    fn finalize(&mut self) -> Result<()> {
        let upgrade = "kafka-features upgrade --metadata 4.0";
        let refused = self.cluster.entrance.run_as(ADMIN, upgrade)?;
        ensure!(
            !refused.status.success(),
            "a level beyond the former Kafka is accepted: {}",
            refused.text()
        );

        for _ in self.ids(Node::is_controller) {
            let (title, id) = self.proposed("next step", "finalize controller")?;
            self.step(&title, |this| {
                this.change(id, &[WHOLE], FINALIZE, Some(WHOLE))
            })?;
        }

        self.step("raise metadata.version", |this| {
            this.cluster.entrance.call(upgrade).map(drop)
        })
    }

    fn return_controllers(&mut self) -> Result<()> {
        for _ in self.ids(is_combined) {
            let (title, id) = self.proposed("way back", "split node")?;
            self.step(&title, |this| this.change(id, &[WHOLE], SPLIT_AGAIN, None))?;
        }

        for left in (0..self.ids(Node::is_controller).len()).rev() {
            let (title, id) = self.proposed("way back", "return controller")?;
            self.step(&title, |this| this.return_controller(id, left == 0))?;
        }

        Ok(())
    }

    /// After `kill -9`, a release may be refused. This then applies the remedy that the page gives.
    fn return_controller(&mut self, id: i32, is_last: bool) -> Result<()> {
        const KAFKA_LEADS: &str = "Apache Kafka leads the metadata quorum";

        let file = self.cluster.controller_file(id);

        if is_last && self.ids(Node::is_controller).len() > 1 {
            self.wait_for_log(id, file, &[KAFKA_LEADS])?;
        }

        match self.change(id, &[file], RELEASE, None) {
            Err(error)
                if self.plan.ending == Ending::Kill
                    && format!("{error:#}").contains("with Dohle again") =>
            {
                writeln!(
                    self.report,
                    "  the release of controller {id} needed another start"
                )?;
                self.cluster.spawn(id, file, false)?;
                self.wait_for_log(id, file, &[" ready ", KAFKA_LEADS])?;
                self.cluster.end(id, file, Ending::Stop)?;

                self.cluster.follow(id, RELEASE)
            }
            result => result,
        }
    }

    fn return_brokers(&mut self) -> Result<()> {
        for _ in self.ids(Node::is_broker) {
            let (title, id) = self.proposed("way back", "to Kafka")?;
            let is_combined = self.cluster.nodes[id].is_controller();
            let (files, block) = if is_combined {
                (&[BROKER, CONTROLLER][..], RETURN_COMBINED)
            } else {
                (&[WHOLE][..], RETURN_BROKER)
            };
            self.step(&title, |this| this.change(id, files, block, None))?;
        }

        Ok(())
    }

    /// Ends the processes of a node, and follows a block of the page. A journey with kills then also kills the new
    /// Dohle, which runs with the file `of_dohle`, as soon as it listens.
    fn change(
        &mut self,
        id: i32,
        to_end: &[&str],
        block: Block,
        of_dohle: Option<&str>,
    ) -> Result<()> {
        let mut end = || {
            to_end
                .iter()
                .try_for_each(|file| self.cluster.end(id, file, self.plan.ending))
        };
        if self.plan.ending == Ending::Kill {
            self.clients.during_commits(end)
        } else {
            end()
        }?;
        self.cluster.follow(id, block)?;

        if self.plan.ending == Ending::Kill
            && let Some(file) = of_dohle
        {
            self.cluster.restart(id, file, Ending::Kill)?;
        }

        Ok(())
    }

    /// Waits until `dohle status` calls a step safe whose title has these words. Returns the title, and the node that
    /// it names.
    fn proposed(&self, direction: &str, words: &str) -> Result<(String, i32)> {
        ask(&format!("a safe {direction} with {words:?}"), || {
            let status = self.cluster.attempt(self.plan.nodes[0].0, STATUS)?;
            let mut lines = status
                .output
                .iter()
                .skip_while(|line| !line.starts_with(direction));
            let title = lines
                .next()
                .and_then(|line| line.split_once(": "))
                .map_or("", |(_, title)| title);

            let is_safe = lines.next().is_some_and(|line| line.trim() == "safe");
            ensure!(
                title.contains(words) && is_safe && status.status.success(),
                "{}",
                status.text()
            );

            let id = title
                .split([' ', ','])
                .find_map(|word| word.parse().ok())
                .context("no node is named")?;
            Ok((title.to_owned(), id))
        })
    }

    /// Takes a step, and waits until everything works again with each broker leading its share.
    fn step(&mut self, title: &str, take: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let begun = Instant::now();

        take(self).and_then(|()| self.settle()).with_context(|| {
            let status = self
                .cluster
                .entrance
                .run_as(ADMIN, "status")
                .map(|it| it.text())
                .unwrap_or_default();

            format!("{status}\nin the step: {title}")
        })?;

        let (records, metadata) = self.clients.take_pauses();
        let [whole, records, metadata] =
            [begun.elapsed(), records, metadata].map(|it| it.as_secs_f32());
        Ok(writeln!(
            self.report,
            "  {title:<50} {whole:5.1} s, records {records:5.2} s, metadata {metadata:5.2} s"
        )?)
    }

    fn settle(&mut self) -> Result<()> {
        wait_for_brokers(self.cluster)?;

        let entrance = &self.cluster.entrance;
        self.step_count += 1;

        let create = format!(
            "kafka-topics --create --if-not-exists --topic step-{} --partitions 1",
            self.step_count
        );
        ask("a new topic", || entrance.call(&create))?;

        ask("full ISRs and preferred leaders", || {
            let described = entrance.call("kafka-topics --describe")?;
            let unsettled: Vec<_> = described.iter().filter(|line| !is_settled(line)).collect();
            if !unsettled.is_empty() {
                history::elect_preferred_leaders(entrance)?;
                bail!("{unsettled:#?}");
            }

            let topics = described
                .iter()
                .filter(|line| line.starts_with("Topic: step-"))
                .count();
            ensure!(
                topics == self.step_count,
                "{topics} topics of {} steps",
                self.step_count
            );

            Ok(())
        })?;

        self.clients.advance()?;
        self.companions.advance()
    }

    fn finish(mut self) -> Result<()> {
        self.companions.finish()?;

        let directories: Vec<_> = self
            .cluster
            .nodes
            .iter()
            .filter(|node| node.is_broker())
            .map(Node::data)
            .collect();

        let ends = ask("closed segments", || cleanable_ends(&directories))?;
        ask("the cleaners", || check_cleaned(&ends))?;

        let summary = self.clients.finish()?;
        ask("the end of all transactions", || {
            check_transactions(self.cluster)
        })?;

        let partitions = ask("equal replicas", || compare_replicas(&directories))?;
        Ok(writeln!(
            self.report,
            "  {summary}, {partitions} partitions with equal replicas"
        )?)
    }

    fn wait_for_log(&self, id: i32, file: &str, texts: &[&str]) -> Result<()> {
        wait_for(
            &format!("one of {texts:?} in the log of node {id}"),
            PATIENCE,
            || {
                let log = self.cluster.log(id, file).ok()?;
                log.iter()
                    .any(|line| texts.iter().any(|text| line.contains(text)))
                    .then_some(())
            },
        )
    }

    fn ids(&self, is_wanted: fn(&Node) -> bool) -> Vec<i32> {
        self.cluster
            .nodes
            .iter()
            .filter(|node| is_wanted(node))
            .map(|node| node.id)
            .collect()
    }
}

fn is_combined(node: &Node) -> bool {
    node.is_broker() && node.is_controller()
}

/// Whether a line of `kafka-topics --describe` is that of a topic, or that of a partition with all replicas in sync and
/// its first one leading.
fn is_settled(line: &str) -> bool {
    let field = |name| field(line, name);
    let (Some(leader), Some(replicas), Some(isr)) =
        (field("Leader: "), field("Replicas: "), field("Isr: "))
    else {
        return line.starts_with("Topic: ");
    };

    replicas.split(',').next() == Some(leader)
        && replicas
            .split(',')
            .all(|id| isr.split(',').any(|it| it == id))
}

fn wait_for_brokers(cluster: &Cluster) -> Result<()> {
    ask("all brokers", || {
        let listed = cluster.entrance.call("kafka-cluster list-endpoints")?;
        ensure!(
            listed.len() == 1 + cluster.nodes.iter().filter(|node| node.is_broker()).count(),
            "{listed:#?}"
        );

        Ok(())
    })
}

/// No coordinator may know an unfinished transaction, and no partition may wait for a marker.
fn check_transactions(cluster: &Cluster) -> Result<()> {
    let open = cluster.entrance.call("status transactions")?;
    ensure!(
        open.first()
            .is_some_and(|line| line == "no transaction is open"),
        "{open:#?}"
    );

    let hanging = cluster
        .entrance
        .call("kafka-transactions find-hanging --topic copies --max-transaction-timeout 0")?;
    ensure!(hanging.len() == 1, "more than the headings: {hanging:#?}");

    Ok(())
}
