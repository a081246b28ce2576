//! Three controllers and one broker as processes, and the CPU time that they use.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_nodes::ports::free_port;
use dohle_nodes::waiting::{PATIENCE, wait_for};
use dohle_nodes::{Builder, Nodes, Program, Roles, temporary_folder};
use dohle_protocol::messages::DescribeQuorumRequest;
use dohle_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use dohle_protocol::messages::describe_quorum_response::PartitionData as QuorumState;

use crate::connection::Connection;
use crate::process::{CpuClock, resident_bytes};
use crate::stand_ins::Followers;

/// The id of the real broker. Those of the stand-ins begin with 1.
pub(crate) const BROKER: i32 = 0;
pub(crate) const CONTROLLERS: [i32; 3] = [1001, 1002, 1003];
/// How often the controller looks for leaders to elect. Kafka's default is five minutes.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The nodes are quiet if none uses a tenth of a core for this long.
const QUIET: Duration = Duration::from_millis(300);

/// The CPU time of the active controller and of the broker.
pub(crate) type Cost = [Duration; 2];

/// The real nodes.
pub(crate) struct Cluster {
    pub(crate) nodes: Nodes,
    /// The id of the active controller, and a connection to it.
    pub(crate) active_id: i32,
    pub(crate) active: Connection,
    pub(crate) followers: Followers,
    /// The ports for metrics.
    monitoring: Vec<(i32, u16)>,
}

impl Cluster {
    /// Starts the nodes. `more_settings` are lines of properties for all nodes.
    pub(crate) fn start(program: &Program, more_settings: &str) -> Result<Self> {
        let roles = CONTROLLERS
            .map(|id| (id, Roles::Controller))
            .into_iter()
            .chain([(BROKER, Roles::Broker)]);
        let mut monitoring = Vec::new();

        // A snapshot in the background would be counted as a part of something else.
        let settings = format!(
            "{more_settings}\nconsole.listener=\n\
             metadata.log.max.record.bytes.between.snapshots={}\nleader.imbalance.check.interval.seconds={}\n\
             unclean.leader.election.interval.ms={}",
            i64::MAX,
            CHECK_INTERVAL.as_secs(),
            CHECK_INTERVAL.as_millis()
        );

        let nodes = Builder::new(temporary_folder()?, program, roles)
            .settings(&settings)
            // For `auto.balance.enable`.
            .format_options(&["--feature", "dohle.version=1"])
            .each(|node| {
                let port = free_port();
                monitoring.push((node.id, port));
                node.set(&format!("monitoring.listener=127.0.0.1:{port}"));
            })
            .node(BROKER, |node| node.set("cordoned.log.dirs=*"))
            .start()?;

        let (active_id, active) = find_active(&nodes)?;
        Ok(Self {
            nodes,
            active_id,
            active,
            followers: Followers::default(),
            monitoring,
        })
    }

    /// Kills the active controller, and waits until another one leads.
    pub(crate) fn kill_active(&mut self) -> Result<()> {
        self.nodes[self.active_id].kill();
        (self.active_id, self.active) = find_active(&self.nodes)?;
        Ok(())
    }

    /// The offset of the last committed entry.
    pub(crate) fn offset(&mut self) -> Result<i64> {
        let state = describe_quorum(&mut self.active).context(
            "the controller is no longer active; on a busy machine, --set controller.quorum.fetch.timeout.ms=10000",
        )?;
        Ok(state.high_watermark - 1)
    }

    /// Lets `count` stand-ins follow the active controller from `offset` on.
    pub(crate) fn follow(&mut self, count: i32, offset: i64) -> Result<()> {
        self.followers = Followers::start(&self.nodes[self.active_id].address(), count, offset)?;
        Ok(())
    }

    pub(crate) fn broker(&self) -> Result<Connection> {
        Connection::open(&self.nodes[BROKER].address())
    }

    pub(crate) fn monitoring_port(&self, id: i32) -> Result<u16> {
        Ok(self
            .monitoring
            .iter()
            .find(|(node, _)| *node == id)
            .context("no such node")?
            .1)
    }

    /// The CPU time of a node since its start.
    pub(crate) fn cpu(&self, id: i32) -> Result<Duration> {
        CpuClock::of(self.nodes[id].process()?.id())?.now()
    }

    /// The resident memory of a node and its peak, in bytes.
    pub(crate) fn memory(&self, id: i32) -> Result<[f64; 2]> {
        let pid = self.nodes[id].process()?.id();
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let peak = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .context("no VmHWM")?;

        Ok([
            resident_bytes(pid)?,
            peak.trim().trim_end_matches(" kB").parse::<f64>()? * 1024.0,
        ])
    }

    /// Waits until the stand-ins and the broker, if it runs, have all metadata, and the nodes are quiet.
    pub(crate) fn settle(&mut self) -> Result<()> {
        let offset = self.offset()?;
        self.followers.wait_for(offset)?;

        if self.nodes[BROKER].is_running() {
            wait_for("the broker to have all metadata", PATIENCE, || {
                let observers = describe_quorum(&mut self.active).ok()?.observers;
                observers
                    .iter()
                    .any(|it| it.replica_id == BROKER && it.log_end_offset > offset)
                    .then_some(())
            })?;
        }

        let used = || {
            self.nodes
                .iter()
                .map(|node| self.cpu(node.id).unwrap_or_default())
                .collect::<Vec<_>>()
        };

        wait_for("the nodes to be quiet", PATIENCE, || {
            let before = used();
            sleep(QUIET);
            used()
                .into_iter()
                .zip(before)
                .all(|(after, before)| after < before + QUIET / 10)
                .then_some(())
        })
    }

    /// The cost of `action`, until it returns.
    pub(crate) fn cost(&mut self, action: impl FnOnce(&mut Self) -> Result<()>) -> Result<Cost> {
        let before = [self.cpu(self.active_id)?, self.cpu(BROKER)?];
        action(self)?;
        Ok([
            self.cpu(self.active_id)? - before[0],
            self.cpu(BROKER)? - before[1],
        ])
    }

    /// The cost of `action` and of all that follows from it.
    pub(crate) fn whole_cost(
        &mut self,
        action: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<Cost> {
        self.settle()?;
        self.cost(|cluster| action(cluster).and_then(|()| cluster.settle()))
    }

    /// The median cost of something that is too short to be measured once, until the stand-ins have its changes.
    pub(crate) fn median_cost(
        &mut self,
        mut action: impl FnMut(&mut Self, usize) -> Result<()>,
    ) -> Result<Cost> {
        const ROUNDS: usize = 101;

        self.settle()?;
        let mut costs = Vec::new();
        for round in 0..ROUNDS {
            costs.push(self.cost(|cluster| {
                action(cluster, round)?;
                let offset = cluster.offset()?;
                cluster.followers.wait_for(offset)
            })?);
        }

        Ok([0, 1].map(|node| {
            costs
                .select_nth_unstable_by_key(ROUNDS / 2, |cost| cost[node])
                .1[node]
        }))
    }
}

fn find_active(nodes: &Nodes) -> Result<(i32, Connection)> {
    let leads = |id: i32| {
        let mut connection = Connection::open(&nodes[id].address()).ok()?;
        (describe_quorum(&mut connection).ok()?.leader_id == id).then_some((id, connection))
    };

    wait_for("an active controller", PATIENCE, || {
        CONTROLLERS.into_iter().find_map(leads)
    })
}

fn describe_quorum(controller: &mut Connection) -> Result<QuorumState> {
    let topic = TopicData {
        topic_name: "__cluster_metadata".to_owned(),
        partitions: vec![PartitionData::default()],
    };
    let response = controller.succeed(
        1,
        &DescribeQuorumRequest {
            topics: vec![topic],
        },
    )?;

    response
        .topics
        .into_iter()
        .flat_map(|topic| topic.partitions)
        .next()
        .context("no metadata log")
}
