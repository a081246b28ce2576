//! How tests kill, freeze and start nodes. A client connects to the control address and sends one line, such as
//! `kill 2`. Once that is done, it gets `ok`, or else `error: ` and the reason.

use std::convert::Infallible;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::cluster::DevCluster;
use super::options::{CONTROL_VARIABLE, ControlOptions};
use super::readiness::{Probe, START_MAX};

const LINE_BYTES_MAX: u64 = 64;
/// How long a client may take to send its line.
const LINE_TIME_MAX: Duration = Duration::from_secs(10);
/// The delay after a connection could not be accepted, for example for lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// Serves all connections side by side, because `start` may wait for a node that another connection starts.
pub(super) async fn serve(
    listener: &TcpListener,
    cluster: &DevCluster<'_>,
    probe: &Probe<'_>,
) -> Infallible {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => connections.push(answer(stream, cluster, probe)),
                Err(_) => sleep(ACCEPT_DELAY).await,
            },
            Some(()) = connections.next() => {}
        }
    }
}

async fn answer(mut stream: TcpStream, cluster: &DevCluster<'_>, probe: &Probe<'_>) {
    let mut line = Vec::new();
    let mut reader = BufReader::new((&mut stream).take(LINE_BYTES_MAX));
    let Ok(Ok(_)) = timeout(LINE_TIME_MAX, reader.read_until(b'\n', &mut line)).await else {
        return;
    };

    let answer = match execute(&String::from_utf8_lossy(&line), cluster, probe).await {
        Ok(()) => "ok\n".to_owned(),
        Err(error) => format!("error: {error:#}\n"),
    };

    // The client need not wait for it.
    let _ = stream.write_all(answer.as_bytes()).await;
}

async fn execute(line: &str, cluster: &DevCluster<'_>, probe: &Probe<'_>) -> anyhow::Result<()> {
    match line
        .trim()
        .split_once(' ')
        .map(|(action, id)| (action, id.trim().parse()))
    {
        Some(("kill", Ok(id))) => cluster.kill(id),
        Some(("freeze", Ok(id))) => cluster.freeze(id),
        Some(("start", Ok(id))) => {
            cluster.start(id)?;

            let late = |_| {
                anyhow!(
                    "node {id} is not in sync after {} s; --verbose shows its log",
                    START_MAX.as_secs()
                )
            };

            timeout(START_MAX, probe.wait_for_node(id))
                .await
                .map_err(late)?
        }
        _ => bail!("expected kill, freeze or start, and the id of a node"),
    }
}

/// Sends an action to a running `dohle dev`, and waits until it is done.
pub(super) fn send(action: &str, options: &ControlOptions) -> anyhow::Result<ExitCode> {
    let address = options.control.map_or_else(address_from_environment, Ok)?;
    let mut stream = std::net::TcpStream::connect(address)
        .with_context(|| format!("no dohle dev is running at {address}"))?;
    stream.set_read_timeout(Some(START_MAX + LINE_TIME_MAX))?;

    let mut answer = Vec::new();
    let line = format!("{action} {}\n", options.node);

    // What has arrived before an error decides.
    let _ = stream
        .write_all(line.as_bytes())
        .and_then(|()| stream.take(4096).read_to_end(&mut answer));

    match String::from_utf8_lossy(&answer).trim_end() {
        "ok" => Ok(ExitCode::SUCCESS),
        answer => match answer.strip_prefix("error: ") {
            Some(reason) => bail!("{}", crate::status::printable(reason)),
            None => bail!("{address} is not the control address of a dohle dev, or that has ended"),
        },
    }
}

fn address_from_environment() -> anyhow::Result<SocketAddr> {
    let Ok(text) = std::env::var(CONTROL_VARIABLE) else {
        bail!(
            "name the control address that dohle dev has printed, with --control or in {CONTROL_VARIABLE}"
        )
    };

    text.parse()
        .with_context(|| format!("{CONTROL_VARIABLE}={text}"))
}
