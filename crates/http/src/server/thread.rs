//! The thread of a server whose work must not hold up the node that it is part of.

use std::io;

use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::LocalSet;

/// The size of the thread's stack. Parsers of schemas recurse.
const STACK_BYTES: usize = 8 * 1024 * 1024;

/// A running server. It stops when this is dropped.
#[derive(Debug)]
pub struct ServerThread {
    stop: oneshot::Sender<()>,
    stopped: oneshot::Receiver<()>,
}

impl ServerThread {
    /// Starts a thread with a runtime for local tasks. `run` gets the listener, and a future that completes when it
    /// has to stop.
    ///
    /// # Errors
    /// If the system refuses a thread or a file descriptor.
    pub fn start<F: Future<Output = ()>>(
        name: &str,
        listener: std::net::TcpListener,
        run: impl FnOnce(TcpListener, LocalBoxFuture<'static, ()>) -> F + Send + 'static,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;

        let (stop, stop_requested) = oneshot::channel();
        let (report_stop, stopped) = oneshot::channel();
        let (report_start, started) = std::sync::mpsc::channel();
        #[expect(
            clippy::disallowed_methods,
            reason = "these servers are never part of a simulation"
        )]
        std::thread::Builder::new()
            .name(name.to_owned())
            .stack_size(STACK_BYTES)
            .spawn(move || {
                // The runtime is made here because the caller may be within another one, where it could not be dropped.
                let prepared =
                    Builder::new_current_thread()
                        .enable_all()
                        .build()
                        .and_then(|runtime| {
                            let listener =
                                runtime.block_on(async { TcpListener::from_std(listener) })?;
                            Ok((runtime, listener))
                        });

                let (runtime, listener) = match prepared {
                    Ok(prepared) => prepared,
                    Err(error) => return drop(report_start.send(error)),
                };
                drop(report_start);
                LocalSet::new().block_on(&runtime, async {
                    run(listener, stop_requested.map(drop).boxed_local()).await
                });

                // A name server that does not answer must not delay the end.
                runtime.shutdown_background();

                let _ = report_stop.send(());
            })?;

        match started.recv() {
            Ok(error) => Err(error),
            Err(_) => Ok(Self { stop, stopped }),
        }
    }

    /// Stops the server, and waits for its thread.
    pub async fn shutdown(self) {
        drop(self.stop);
        let _ = self.stopped.await;
    }
}
