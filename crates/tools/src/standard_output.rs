//! Writes to standard output in a thread of its own, so that a reader that pauses stops neither heartbeats nor signals.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;

use tokio::sync::mpsc;

use crate::signals::{interrupted, within_grace};
use crate::tool::Ended;

/// The number of bytes that the system has taken, and the error if those are not all.
pub(crate) type Written = (usize, Option<io::Error>);

/// The thread that writes.
pub(crate) struct StandardOutput {
    texts: mpsc::UnboundedSender<Vec<u8>>,
    outcomes: mpsc::UnboundedReceiver<Written>,
}

impl StandardOutput {
    pub(crate) fn open() -> io::Result<Self> {
        // `Stdout` has a buffer, which would hide how much was written, and a lock, which a blocked write would keep.
        let mut file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let (texts, mut waiting) = mpsc::unbounded_channel::<Vec<u8>>();
        let (report, outcomes) = mpsc::unbounded_channel();
        #[expect(
            clippy::disallowed_methods,
            reason = "a tool runs in the real world only"
        )]
        std::thread::spawn(move || {
            while let Some(text) = waiting.blocking_recv() {
                // The tool may have ended.
                let _ = report.send(write(&mut file, &text));
            }
        });

        Ok(Self { texts, outcomes })
    }

    /// Begins to write a text. The caller awaits its [`outcome`](Self::outcome) before it begins another one.
    pub(crate) fn begin(&self, text: Vec<u8>) {
        // The outcome shows if the thread is gone.
        let _ = self.texts.send(text);
    }

    /// Waits until the text is written. May be cancelled and called again.
    pub(crate) async fn outcome(&mut self) -> Written {
        self.outcomes
            .recv()
            .await
            .unwrap_or_else(|| (0, Some(io::Error::other("the writing thread has ended"))))
    }
}

/// Collects the lines of a report for the thread. Adding one never blocks, so its user awaits [`drain`](Self::drain) in
/// between.
pub(crate) struct ReportWriter {
    out: StandardOutput,
    waiting: Vec<u8>,
    is_writing: bool,
}

impl ReportWriter {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self {
            out: StandardOutput::open()?,
            waiting: Vec::new(),
            is_writing: false,
        })
    }

    /// Adds a line, and begins to write it unless earlier ones are still being written.
    pub(crate) fn add_line(&mut self, line: &str) {
        self.waiting.extend(line.bytes().chain([b'\n']));
        self.begin();
    }

    fn begin(&mut self) {
        if !self.is_writing && !self.waiting.is_empty() {
            self.is_writing = true;
            self.out.begin(std::mem::take(&mut self.waiting));
        }
    }

    /// Waits until all lines are written. May be cancelled and called again.
    pub(crate) async fn drain(&mut self) -> io::Result<()> {
        while self.is_writing {
            let (_, error) = self.out.outcome().await;
            self.is_writing = false;
            error.map_or(Ok(()), Err)?;
            self.begin();
        }

        Ok(())
    }

    /// Waits for the last lines of a tool that ends with this status, but only briefly if that is the status of a
    /// signal.
    pub(crate) async fn finish(&mut self, status: ExitCode) -> Ended {
        if status != ExitCode::SUCCESS {
            within_grace(self.drain()).await;
            return Ok(status);
        }

        tokio::select! {
            drained = self.drain() => Ok(drained.map(|()| status)?),
            status = interrupted() => Ok(status),
        }
    }
}

fn write(out: &mut impl Write, text: &[u8]) -> Written {
    let mut written = 0;
    while written < text.len() {
        match out.write(&text[written..]) {
            Ok(0) => return (written, Some(ErrorKind::WriteZero.into())),
            Ok(count) => written += count,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return (written, Some(error)),
        }
    }

    (written, None)
}
