//! Counts acknowledged records, and writes the figures.

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use dohle_client::{ClientError, Delivery, ProducerRecord};
use tokio::time::Instant;

use crate::measurement::{Latencies, Volume, metrics_table};
use crate::tool::{Failure, now_ms, warn};

/// The records that were acknowledged since a point in time.
struct Period {
    began: Instant,
    volume: Volume,
    latencies: Latencies,
}

impl Period {
    fn begin() -> Self {
        Self {
            began: Instant::now(),
            volume: Volume::default(),
            latencies: Latencies::default(),
        }
    }

    fn add(&mut self, records: &[ProducerRecord], now_ms: i64) {
        records
            .iter()
            .for_each(|record| self.volume.add(record.value.as_ref().map_or(0, Bytes::len)));

        for run in records.chunk_by(|a, b| a.timestamp_ms == b.timestamp_ms) {
            self.latencies.add(
                u64::try_from(now_ms - run[0].timestamp_ms).unwrap_or(0),
                run.len() as u64,
            );
        }
    }

    /// The figures with the given numbers of decimals for the rate and for the latencies.
    fn summary(&self, label: &str, rate_digits: usize, digits: usize) -> String {
        let count = self.volume.records;
        let (rate, mebibytes) = self.volume.rates(self.began.elapsed());
        let mean = self.latencies.mean();
        let max = self.latencies.max();

        format!(
            "{count} {label} sent, {rate:.rate_digits$} records/sec ({mebibytes:.2} MB/sec), {mean:.digits$} ms avg latency, \
             {max:.digits$} ms max latency"
        )
    }

    fn write_total(&self, label: &str, out: &mut dyn Write) -> std::io::Result<()> {
        let quantiles = [(500, "50"), (950, "95"), (990, "99"), (999, "99.9")];
        let quantiles = quantiles
            .map(|(per_mille, name)| format!("{} ms {name}th", self.latencies.quantile(per_mille)));
        writeln!(
            out,
            "{}, {}.",
            self.summary(label, 6, 2),
            quantiles.join(", ")
        )
    }
}

pub(super) struct Report<'a> {
    total: Period,
    window: Period,
    /// The part after the warm-up, if there is one.
    steady: Option<Period>,
    has_announced_steady: bool,
    warmup_records: u64,
    interval: Duration,
    batches: u64,
    refused: usize,
    first_error: Option<ClientError>,
    out: &'a mut dyn Write,
}

impl<'a> Report<'a> {
    pub(super) fn begin(
        warmup_records: u64,
        interval: Duration,
        out: &'a mut dyn Write,
    ) -> std::io::Result<Self> {
        if warmup_records > 0 {
            writeln!(
                out,
                "Warmup first {warmup_records} records. Steady state results will print after the complete test summary."
            )?;
        }

        out.flush()?;
        let total = Period::begin();
        let window = Period::begin();
        Ok(Self {
            total,
            window,
            steady: None,
            has_announced_steady: false,
            warmup_records,
            interval,
            batches: 0,
            refused: 0,
            first_error: None,
            out,
        })
    }

    /// Counts outcomes that have just arrived, and writes a line if the interval is over.
    pub(super) fn count(&mut self, deliveries: Vec<Delivery>) -> std::io::Result<()> {
        for Delivery { records, outcome } in deliveries {
            let Err(error) = outcome else {
                self.add(&records);
                continue;
            };

            self.refused += records.len();

            if self.first_error.is_none() {
                warn(&format!("records were not sent: {error}"));
                self.first_error = Some(error);
            }
        }

        if self.window.volume.records == 0 || self.window.began.elapsed() < self.interval {
            return Ok(());
        }

        if self.steady.is_some() && !std::mem::replace(&mut self.has_announced_steady, true) {
            writeln!(self.out, "In steady state.")?;
        }

        writeln!(
            self.out,
            "{}.",
            std::mem::replace(&mut self.window, Period::begin()).summary("records", 1, 1)
        )?;

        self.out.flush()
    }

    fn add(&mut self, records: &[ProducerRecord]) {
        let now = now_ms();
        let warming = usize::try_from(
            self.warmup_records
                .saturating_sub(self.total.volume.records),
        )
        .unwrap_or(usize::MAX);

        if self.warmup_records > 0
            && let Some(steady) = records.get(warming..)
        {
            self.steady
                .get_or_insert_with(Period::begin)
                .add(steady, now);
        }

        self.total.add(records, now);
        self.window.add(records, now);
        self.batches += 1;
    }

    pub(super) fn write_totals(&mut self) -> std::io::Result<()> {
        self.total.write_total("records", self.out)?;
        if let Some(steady) = &self.steady {
            steady.write_total("steady state records", self.out)?;
        }

        Ok(())
    }

    pub(super) fn write_metrics(&mut self, client_id: &str) -> std::io::Result<()> {
        let volume = self.total.volume;
        let metrics = [
            ("record-send-total", volume.records as f64),
            (
                "record-send-rate",
                volume.rates(self.total.began.elapsed()).0,
            ),
            ("record-error-total", self.refused as f64),
            // Despite its name, Java counts by batch.
            (
                "records-per-request-avg",
                volume.records as f64 / self.batches.max(1) as f64,
            ),
        ];

        writeln!(
            self.out,
            "{}",
            metrics_table("producer-metrics", client_id, &metrics)
        )
    }

    /// Fails if the cluster has refused any record.
    pub(super) fn check(&self) -> Result<(), Failure> {
        self.first_error.as_ref().map_or(Ok(()), |error| {
            Err(Failure::text(format!(
                "{} records were not sent: {error}",
                self.refused
            )))
        })
    }
}
