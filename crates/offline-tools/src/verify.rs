//! `dohle storage verify`: checks stored partitions without changing them.
//!
//! Findings and the summary are written to stdout, the progress to stderr.

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use clap::Args;
use dohle_log::{CheckedAmount, Finding, StoredLog, StoredLogs};
use dohle_model::readable::{counted, size};
use dohle_seams::live::ThreadPool;
use dohle_seams::{Disk, Offload};
use serde_json::{Value, json};
use tokio::time::Instant;

/// The most partitions that are checked at a time. More partitions at a time would not make disks faster.
const THREADS_MAX: usize = 8;
/// The maximum number of findings that wait to be printed.
const QUEUED_MAX: usize = 1000;

/// Check the files of partitions for damage, without changing them
///
/// Reads all batches and checks sizes, CRCs, offsets and records. Compares the indexes, producer snapshots, leader
/// epochs and checkpoints with them.
///
/// Prints a line for each problem: the file, the position in it, the offset of the first affected record, and the
/// consequence. The exit status is 0 if there are none, and 1 if there are any or something cannot be read.
///
/// The node may be running. The records that it is writing are then not checked. The disk is read as fast as it
/// permits, which may slow the node down: use `ionice -c 3` to avoid that.
#[derive(Debug, Args)]
pub struct VerifyOptions {
    /// Log directory, or folder of a partition; several are possible
    #[arg(required = true, value_name = "FOLDER")]
    folders: Vec<PathBuf>,

    /// Print the problems and the summary as JSON
    #[arg(long)]
    json: bool,
}

enum Event {
    Finding(Finding),
    Done(CheckedAmount),
}

/// Prints problems as they are found. There may be more than the memory holds.
struct Problems<'a> {
    out: &'a mut dyn Write,
    is_json: bool,
    count: usize,
}

impl Problems<'_> {
    fn add(&mut self, text: &dyn Display, json: &Value) -> io::Result<()> {
        self.count += 1;
        match self.count {
            _ if !self.is_json => writeln!(self.out, "{text}"),
            1 => write!(self.out, "\n{json}"),
            _ => write!(self.out, ",\n{json}"),
        }
    }

    fn add_finding(&mut self, finding: &Finding) -> io::Result<()> {
        let json = json!({
            "path": finding.path.to_string_lossy(),
            "position": finding.position,
            "offset": finding.offset.map(|offset| offset.0),
            "problem": finding.problem,
            "consequence": finding.consequence,
        });

        self.add(finding, &json)
    }
}

/// Checks all folders. Returns success if nothing is wrong.
pub(crate) fn run(
    disk: &Arc<dyn Disk>,
    options: &VerifyOptions,
    out: &mut dyn Write,
) -> anyhow::Result<ExitCode> {
    let started = Instant::now();

    if options.json {
        write!(out, "{{\"problems\": [")?;
    }

    let mut problems = Problems {
        out,
        is_json: options.json,
        count: 0,
    };

    let mut logs = Vec::new();
    for folder in &options.folders {
        match StoredLogs::find(disk, folder) {
            Ok(found) => {
                if found.is_running {
                    let folder = folder.display();
                    note(&format!(
                        "{folder} is in use: the records that the node is writing are not checked"
                    ));
                }

                found
                    .findings
                    .iter()
                    .try_for_each(|finding| problems.add_finding(finding))?;
                logs.extend(found.logs);
            }
            Err(error) => {
                problems.add(
                    &error,
                    &json!({ "path": folder.to_string_lossy(), "problem": error.to_string() }),
                )?;
            }
        }
    }

    let CheckedAmount {
        partitions,
        segments,
        batches,
        records,
        bytes,
        kept_files,
    } = verify(logs, &mut problems)?;

    let Problems {
        out,
        count: problems,
        ..
    } = problems;
    let status = if problems == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    };

    if options.json {
        let checked = json!({ "partitions": partitions, "segments": segments, "batches": batches, "records": records, "bytes": bytes });
        writeln!(
            out,
            "\n], \"checked\": {checked}, \"kept_files\": {kept_files}}}"
        )?;
        return Ok(status);
    }

    if kept_files > 0 {
        let files = counted(kept_files, "file");
        writeln!(
            out,
            "{files} with data that earlier starts have removed from damaged logs (*.damaged)"
        )?;
    }

    let result = if problems == 0 {
        "no problems".to_owned()
    } else {
        counted(problems as u64, "problem")
    };
    writeln!(
        out,
        "{result} in {}, {}, {}, {}, {}; {:.1} seconds",
        counted(partitions, "partition"),
        counted(segments, "segment"),
        counted(batches, "batch"),
        counted(records, "record"),
        size(bytes),
        started.elapsed().as_secs_f64()
    )?;

    Ok(status)
}

/// Checks the logs in parallel, the largest first. Returns what was checked.
fn verify(mut logs: Vec<StoredLog>, problems: &mut Problems<'_>) -> anyhow::Result<CheckedAmount> {
    logs.sort_by_key(|log| std::cmp::Reverse(log.size_bytes()));

    let count = logs.len() as u64;
    let total = logs.iter().map(StoredLog::size_bytes).sum();
    let read = Arc::new(AtomicU64::new(0));

    let (sender, events) = sync_channel(QUEUED_MAX);
    let threads = std::thread::available_parallelism()
        .map_or(1, NonZeroUsize::get)
        .min(THREADS_MAX);
    let pool = ThreadPool::new("verify", threads);
    for log in logs {
        let sender = sender.clone();
        let read = Arc::clone(&read);
        pool.spawn(Box::new(move || verify_one(&log, &read, &sender)));
    }

    drop(sender);
    let (verified, done) = print(&events, &Progress::new(total, read), problems)?;
    anyhow::ensure!(done == count, "the check of a partition has failed");
    Ok(verified)
}

fn verify_one(log: &StoredLog, read: &AtomicU64, sender: &SyncSender<Event>) {
    // If the receiver is gone, the process is about to exit.
    let verified = log.verify(read, &mut |finding| {
        let _ = sender.send(Event::Finding(finding));
    });
    let _ = sender.send(Event::Done(verified));
}

/// Prints findings as they arrive, and the progress. Returns what was checked, and in how many logs.
fn print(
    events: &Receiver<Event>,
    progress: &Progress,
    problems: &mut Problems<'_>,
) -> io::Result<(CheckedAmount, u64)> {
    let mut verified = CheckedAmount::default();
    let mut done = 0;
    let mut next_report = Instant::now() + progress.interval;
    loop {
        match events.recv_timeout(next_report.saturating_duration_since(Instant::now())) {
            Ok(Event::Finding(finding)) => {
                progress.clear();
                problems.add_finding(&finding)?;
            }
            Ok(Event::Done(log)) => {
                verified.add(&log);
                done += 1;
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }

        if Instant::now() >= next_report {
            progress.report(problems.count);
            next_report = Instant::now() + progress.interval;
        }
    }

    progress.clear();
    Ok((verified, done))
}

fn note(text: &str) {
    // Ignore errors such as a closed pipe.
    let _ = writeln!(io::stderr(), "{text}");
}

/// The progress on stderr: a line that is replaced every second on a terminal, otherwise one every ten seconds.
struct Progress {
    total_bytes: u64,
    read_bytes: Arc<AtomicU64>,
    is_terminal: bool,
    interval: Duration,
}

impl Progress {
    fn new(total_bytes: u64, read_bytes: Arc<AtomicU64>) -> Self {
        let is_terminal = io::stderr().is_terminal();
        Self {
            total_bytes,
            read_bytes,
            is_terminal,
            interval: Duration::from_secs(if is_terminal { 1 } else { 10 }),
        }
    }

    fn report(&self, problems: usize) {
        let read = self
            .read_bytes
            .load(Ordering::Relaxed)
            .min(self.total_bytes);
        let percent = read * 100 / self.total_bytes.max(1);
        let text = format!(
            "{percent} % of {} checked, {}",
            size(self.total_bytes),
            counted(problems as u64, "problem")
        );

        if self.is_terminal {
            let _ = write!(io::stderr(), "\r\x1b[K{text}");
        } else {
            note(&text);
        }
    }

    fn clear(&self) {
        if self.is_terminal {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
