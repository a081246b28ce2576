//! What an engine does for a published port.

use std::fs;
use std::net::SocketAddr;
use std::thread::JoinHandle;

use anyhow::{Context, Result};
use dohle_integration_tests::hosts::Host;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;

/// Leads connections to published ports from the user's machine to the services, until it is dropped.
pub(super) struct Publisher {
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<Result<()>>>,
}

impl Publisher {
    pub(super) fn start(user: &Host, ports: Vec<(u16, SocketAddr)>) -> Result<Self> {
        let network = fs::File::open(format!("/proc/{}/ns/net", user.pid()))?;
        let (end, ended) = oneshot::channel();
        let (ready, is_ready) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || {
            // This thread only.
            move_into_link_name_space(
                std::os::fd::AsFd::as_fd(&network),
                Some(LinkNameSpaceType::Network),
            )?;

            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(async {
                for (published, service) in ports {
                    let listener = TcpListener::bind(("127.0.0.1", published)).await?;
                    tokio::spawn(forward(listener, service));
                }

                ready.send(())?;
                let _ = ended.await;
                Ok(())
            })
        });

        let publisher = Self {
            end: Some(end),
            thread: Some(thread),
        };
        is_ready.recv().context("a port cannot be published")?;

        Ok(publisher)
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

async fn forward(listener: TcpListener, service: SocketAddr) {
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            if let Ok(mut service) = TcpStream::connect(service).await {
                let _ = tokio::io::copy_bidirectional(&mut client, &mut service).await;
            }
        });
    }
}
