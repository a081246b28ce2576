//! Brokers without logs. They register, send heartbeats and fetch the metadata with the requests of real ones, and
//! keep nothing of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dohle_nodes::CLUSTER_ID;
use dohle_nodes::waiting::PATIENCE;
use dohle_protocol::messages::broker_registration_request::{Feature, Listener};
use dohle_protocol::messages::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, FollowMetadataRequest,
};
use dohle_protocol::records::metadata::{MetadataRecord, RegisterBrokerRecord};
use dohle_protocol::{ErrorCode, Reader};

use crate::connection::Connection;

/// The default of `broker.heartbeat.interval.ms`.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

/// The stand-ins. Their heartbeats end when this is dropped.
pub(crate) struct StandIns {
    /// The registration of the real broker. All stand-ins advertise its address, so that it answers for them.
    model: RegisterBrokerRecord,
    controllers: Vec<String>,
    /// The epoch of each stand-in that sends heartbeats. They end when the sender is dropped.
    live: BTreeMap<i32, (i64, Sender<()>, JoinHandle<()>)>,
    incarnations: u32,
}

impl StandIns {
    /// Finds the real broker in the log of a new cluster. Heartbeats go to whichever of `controllers` is active.
    pub(crate) fn new(active: &mut Connection, controllers: Vec<String>) -> Result<Self> {
        Ok(Self {
            model: first_registration(active)?,
            controllers,
            live: BTreeMap::new(),
            incarnations: 0,
        })
    }

    /// Registers a new process of a broker that has not shut down cleanly, and unfences it.
    pub(crate) fn start(&mut self, active: &mut Connection, id: i32) -> Result<()> {
        self.incarnations += 1;

        let mut incarnation_id = self.model.incarnation_id;
        let mut directory = self.model.log_dirs[0];
        incarnation_id.0[12..].copy_from_slice(&self.incarnations.to_be_bytes());
        directory.0[12..].copy_from_slice(&id.to_be_bytes());

        let listeners = self.model.end_points.iter().map(|it| Listener {
            name: it.name.clone(),
            host: it.host.clone(),
            port: it.port,
            security_protocol: it.security_protocol,
        });

        let features = self.model.features.iter().map(|it| Feature {
            name: it.name.clone(),
            min_supported_version: it.min_supported_version,
            max_supported_version: it.max_supported_version,
        });
        let request = BrokerRegistrationRequest {
            broker_id: id,
            cluster_id: CLUSTER_ID.to_owned(),
            incarnation_id,
            listeners: listeners.collect(),
            features: features.collect(),
            log_dirs: vec![directory],
            ..Default::default()
        };

        let epoch = active.succeed(4, &request)?.broker_epoch;
        ensure!(
            !active.succeed(1, &heartbeat(id, epoch))?.is_fenced,
            "broker {id} stays fenced"
        );

        let (stop, stopped) = channel();
        let controllers = self.controllers.clone();
        let thread =
            thread::spawn(move || send_heartbeats(&controllers, &heartbeat(id, epoch), &stopped));
        self.live.insert(id, (epoch, stop, thread));

        Ok(())
    }

    /// The epoch of a broker that sends heartbeats.
    pub(crate) fn epoch(&self, id: i32) -> i64 {
        self.live[&id].0
    }

    /// Ends the heartbeats of a broker, and returns the one that would have been next.
    pub(crate) fn silence(&mut self, id: i32) -> Result<BrokerHeartbeatRequest> {
        let (epoch, stop, thread) = self
            .live
            .remove(&id)
            .context("the broker is silent already")?;
        drop(stop);
        ensure!(thread.join().is_ok(), "the heartbeats have failed");

        Ok(heartbeat(id, epoch))
    }
}

/// Sends the heartbeats of a broker. Each broker needs a connection of its own, because the controller takes the end of
/// that as a sign of death.
fn send_heartbeats(
    controllers: &[String],
    request: &BrokerHeartbeatRequest,
    stopped: &Receiver<()>,
) {
    let goes_on_after = |pause| stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout);
    for address in controllers.iter().cycle() {
        if let Ok(mut connection) = Connection::open(address) {
            while connection.succeed(1, request).is_ok() && goes_on_after(HEARTBEAT_INTERVAL) {}
        }

        if !goes_on_after(HEARTBEAT_INTERVAL / 10) {
            return;
        }
    }
}

/// The heartbeat of a broker that has all metadata.
pub(crate) fn heartbeat(broker_id: i32, broker_epoch: i64) -> BrokerHeartbeatRequest {
    BrokerHeartbeatRequest {
        broker_id,
        broker_epoch,
        current_metadata_offset: i64::MAX,
        ..Default::default()
    }
}

fn follow(broker_id: i32, offset: i64) -> FollowMetadataRequest {
    let cluster_id = CLUSTER_ID.to_owned();
    FollowMetadataRequest {
        cluster_id,
        broker_id,
        offset,
        max_wait_ms: 500,
        ..Default::default()
    }
}

fn first_registration(active: &mut Connection) -> Result<RegisterBrokerRecord> {
    for entry in active.succeed(0, &follow(0, -1))?.entries {
        let mut reader = Reader::new(&entry.records);
        let _version = reader.int8()?;

        while reader.remaining() > 0 {
            let frame = reader.bytes(true)?;
            if let MetadataRecord::RegisterBroker(record) =
                MetadataRecord::decode_frame(&mut Reader::new(&frame))?
            {
                return Ok(record);
            }
        }
    }

    bail!("no broker has registered")
}

/// The stand-ins while they fetch the metadata, which they do until this is dropped or their controller ends.
#[derive(Default)]
pub(crate) struct Followers {
    offsets: Vec<Arc<AtomicI64>>,
    snapshots: Arc<AtomicUsize>,
}

impl Followers {
    /// Starts `count` followers, which have the metadata up to `offset`.
    pub(crate) fn start(address: &str, count: i32, offset: i64) -> Result<Self> {
        let mut followers = Self::default();
        for id in 1..=count {
            let mut connection = Connection::open(address)?;
            let reached = Arc::new(AtomicI64::new(offset));
            let shared = Arc::downgrade(&reached);
            let snapshots = Arc::clone(&followers.snapshots);
            followers.offsets.push(reached);

            thread::spawn(move || {
                while let Some(reached) = shared.upgrade()
                    && let Ok(response) =
                        connection.call(0, &follow(id, reached.load(Ordering::Relaxed)))
                {
                    match ErrorCode::from_code(response.error_code) {
                        Some(ErrorCode::None) if response.committed_offset >= 0 => {}
                        // Others are getting their snapshots.
                        Some(ErrorCode::RequestTimedOut) => continue,
                        // The controller is no longer the active one.
                        _ => return,
                    }

                    snapshots.fetch_add(response.snapshot.is_some().into(), Ordering::Relaxed);
                    reached.store(response.committed_offset, Ordering::Relaxed);
                }
            });
        }

        Ok(followers)
    }

    /// Waits until all have the metadata up to `offset`.
    pub(crate) fn wait_for(&self, offset: i64) -> Result<()> {
        let mut last_progress = (usize::MAX, Instant::now());
        while let behind @ 1.. = self
            .offsets
            .iter()
            .filter(|it| it.load(Ordering::Relaxed) < offset)
            .count()
        {
            if behind < last_progress.0 {
                last_progress = (behind, Instant::now());
            }

            ensure!(
                last_progress.1.elapsed() < PATIENCE,
                "{behind} stand-ins do not get the metadata up to {offset}"
            );

            thread::sleep(Duration::from_millis(1));
        }

        Ok(())
    }

    /// How often the followers have received all metadata instead of a change, since the last call.
    pub(crate) fn take_snapshots(&self) -> usize {
        self.snapshots.swap(0, Ordering::Relaxed)
    }
}
