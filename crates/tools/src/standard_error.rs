//! Writes lines to standard error. While a consumer runs, a thread does that, so that a reader that pauses stops no
//! heartbeats.

use std::io::Write;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::{mpsc, oneshot};

use crate::signals::{interrupted, within_grace};
use crate::tool::Ended;

enum Message {
    Line(String),
    /// Asks for a reply once the earlier lines are written.
    Flush(oneshot::Sender<()>),
}

/// The queue to the thread, while there is one.
fn queue() -> MutexGuard<'static, Option<mpsc::UnboundedSender<Message>>> {
    static QUEUE: Mutex<Option<mpsc::UnboundedSender<Message>>> = Mutex::new(None);
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn handle(message: Message) {
    // An error could not be reported anywhere, and the caller may have stopped waiting.
    match message {
        Message::Line(line) => {
            let _ = std::io::stderr().write_all((line + "\n").as_bytes());
        }
        Message::Flush(reply) => {
            let _ = reply.send(());
        }
    }
}

fn send(message: Message) {
    let thread = queue().clone();
    match thread {
        Some(thread) => {
            let _ = thread.send(message);
        }
        None => handle(message),
    }
}

/// Writes a line, or queues it for the thread. A caller with many lines awaits [`flush`] in between.
pub(crate) fn write_line(line: String) {
    send(Message::Line(line));
}

/// Waits until all lines are written. May be cancelled.
pub(crate) async fn flush() {
    let (reply, written) = oneshot::channel();
    send(Message::Flush(reply));
    // A thread that has ended writes nothing more.
    let _ = written.await;
}

/// Lets a thread write the lines until `work` is finished, and then waits for them, but only briefly after a signal.
pub(crate) async fn in_background(work: impl Future<Output = Ended>) -> Ended {
    let (sender, mut messages) = mpsc::unbounded_channel();
    *queue() = Some(sender);
    #[expect(
        clippy::disallowed_methods,
        reason = "a tool runs in the real world only"
    )]
    std::thread::spawn(move || std::iter::from_fn(|| messages.blocking_recv()).for_each(handle));

    let mut work = std::pin::pin!(work);
    let ended = tokio::select! {
        biased;
        // The work attends to the signal itself.
        _ = interrupted() => {
            let ended = work.await;
            within_grace(flush()).await;
            ended
        }
        ended = &mut work => tokio::select! {
            () = flush() => ended,
            status = interrupted() => Ok(status),
        },
    };

    *queue() = None;
    ended
}
