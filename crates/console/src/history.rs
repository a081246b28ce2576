//! What the console itself measures over time: the lag of groups, and the traffic of brokers that do not report theirs.
//! The lag before the first sample comes from the brokers, if they keep it.
//!
//! Each viewer has a history of their own, because ACLs decide what it holds. Its task starts with the first chart, and
//! ends an hour after the viewer's last request.

mod samples;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dohle_client::admin::{LagDetail, OffsetSpec, Offsets};
use dohle_client::{Admin, ClientError};
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;
use futures_util::future::join;
use maud::{Markup, html};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub(crate) use self::samples::{LagPoint, Samples};
use crate::http::Request;
use crate::sessions::Viewer;
use crate::ui::{self, Chart, Series, Unit};

const IDLE_MAX: Duration = Duration::from_secs(3600);
const DELAY_MIN: Duration = Duration::from_secs(10);
/// The delay after a sample with gaps, so that the overview follows a recovery.
const DELAY_AFTER_GAPS: Duration = Duration::from_secs(3);
/// The longest delay between two samples. A chart interrupts its lines where the samples are much further apart.
const DELAY_MAX: Duration = Duration::from_secs(120);
/// In a large cluster, the delay is this multiple of the time that a sample takes.
const DELAY_PER_SAMPLE_TIME: u32 = 20;

/// The samples of one viewer.
#[derive(Debug, Default)]
pub(crate) struct History {
    samples: Mutex<Samples>,
    phase: watch::Sender<Phase>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Stopped,
    Starting,
    Sampled,
}

impl History {
    /// Returns the viewer's history, and starts its task unless that runs.
    pub(crate) fn of(request: &Request) -> Arc<Self> {
        let history = request.viewer().state::<Self>();
        if *history.phase.borrow() == Phase::Stopped {
            history.phase.send_replace(Phase::Starting);
            request
                .viewer()
                .spawn(Arc::clone(&history).run(Arc::clone(request.viewer())));
        }

        history
    }

    /// Completes once the lag has been asked for, with or without success.
    pub(crate) async fn first_sample(&self) {
        let _ = self
            .phase
            .subscribe()
            .wait_for(|phase| *phase != Phase::Starting)
            .await;
    }

    pub(crate) fn samples(&self) -> MutexGuard<'_, Samples> {
        self.samples.lock()
    }

    /// Fills in the time before the first sample. Without an answer, as from Apache Kafka, the chart says since when it
    /// has samples.
    async fn add_earlier(&self, admin: &Admin, group_id: Option<&str>) {
        if let Ok(earlier) = admin.describe_lag_history(group_id).await {
            self.samples().add_earlier(LiveClock.now_ms(), earlier);
        }
    }

    async fn run(self: Arc<Self>, viewer: Arc<Viewer>) {
        while viewer.idle_time() < IDLE_MAX {
            let liveness = viewer.liveness().await;
            let admin = &liveness.map_or_else(
                |_| Admin::new(viewer.admin().cluster().without_retries()),
                |it| viewer.admin().in_view_of(&it),
            );

            let start = Instant::now();
            let earlier = async {
                let is_first = *self.phase.borrow() == Phase::Starting;
                if is_first {
                    self.add_earlier(admin, None).await;
                }
            };

            let ((), lags) = join(earlier, admin.list_group_lag(None, LagDetail::Topics)).await;
            self.samples().add_lags(LiveClock.now_ms(), lags);
            self.phase.send_replace(Phase::Sampled);

            let wants_end_offsets = self.samples().wants_end_offsets;
            if wants_end_offsets {
                let offsets = end_offsets(admin).await;
                self.samples().add_end_offsets(LiveClock.now_ms(), offsets);
            }

            let is_watched_gap = !self.samples().has_all_lags && viewer.idle_time() < DELAY_MIN;
            let delay = (start.elapsed() * DELAY_PER_SAMPLE_TIME).clamp(DELAY_MIN, DELAY_MAX);
            sleep(if is_watched_gap {
                DELAY_AFTER_GAPS
            } else {
                delay
            })
            .await;
        }

        *self.samples() = Samples::default();
        self.phase.send_replace(Phase::Stopped);
    }
}

/// The end offsets of the partitions that have a leader, except those of internal topics.
async fn end_offsets(admin: &Admin) -> Result<Offsets, ClientError> {
    let mut partitions = BTreeSet::new();
    for (name, topic) in admin
        .list_topics()
        .await?
        .into_iter()
        .filter(|(_, topic)| !topic.is_internal)
    {
        let led = topic
            .partitions
            .iter()
            .filter(|partition| partition.leader.is_some());
        partitions.extend(led.map(|partition| (name.clone(), partition.index)));
    }

    let offsets = admin.list_offsets(&partitions, OffsetSpec::Latest).await?;
    Ok(offsets
        .into_iter()
        .filter_map(|(partition, offset)| Some((partition, offset.ok()?)))
        .collect())
}

/// Says since when a chart has samples, unless they fill the hour.
pub(crate) fn measured_since(first_ms: Option<i64>, now_ms: i64) -> String {
    let first_ms = first_ms.filter(|first_ms| now_ms - first_ms < samples::KEPT_MS - 120_000);
    first_ms
        .map(|first_ms| format!("measured since {}", ui::time_of_day(first_ms)))
        .unwrap_or_default()
}

/// Charts of the lag of one group, in records and in time.
pub(crate) async fn group_lag_chart(request: &Request, group_id: &str) -> Markup {
    let history = History::of(request);
    let is_new = history.samples().watch(group_id);
    if is_new {
        history.add_earlier(request.admin(), Some(group_id)).await;
    }

    let samples = history.samples();
    let now_ms = request.now_ms();
    let remark = &measured_since(
        samples.lag_of(group_id).next().map(|point| point.time_ms),
        now_ms,
    );
    let chart = |title, label: &str, unit, value: fn(&LagPoint) -> Option<(i64, f64)>| {
        let series = Series {
            label: label.to_owned(),
            points: samples.lag_of(group_id).filter_map(value).collect(),
        };

        Chart {
            title,
            remark,
            unit,
            series: vec![series],
            now_ms,
        }
    };

    ui::columns(html! {
        (chart("Lag in records", "All partitions", Unit::Count, LagPoint::records))
        (chart("Lag in time", "Oldest record", Unit::Seconds, LagPoint::seconds))
    })
}
