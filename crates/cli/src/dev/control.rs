//! How the actions reach a running `dohle dev`. A client connects to the control address and sends one line with the
//! words of an action, such as `kill 2`, or with a JSON array of them. Once that is done, it gets `ok`, which a number
//! may follow, or else `error: ` and the reason.

use std::convert::Infallible;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Parser;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::actions::Actions;
use super::options::{CONTROL_VARIABLE, ControlAction};
use super::readiness::START_MAX;

const LINE_BYTES_MAX: u16 = 4096;
/// Enough for a reason with the end of a node's log.
const ANSWER_BYTES_MAX: u64 = 64 * 1024;
/// How long a client may take to send its line.
const LINE_TIME_MAX: Duration = Duration::from_secs(10);
/// The delay after a connection could not be accepted, for example for lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// The words of a line.
#[derive(Parser)]
#[command(
    name = "dohle dev",
    no_binary_name = true,
    disable_help_subcommand = true,
    arg_required_else_help = false
)]
struct Line {
    #[command(subcommand)]
    action: ControlAction,
}

/// Serves all connections side by side, because `start` may wait for a node that another connection starts.
pub(super) async fn serve(listener: &TcpListener, actions: &Actions<'_>) -> Infallible {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => connections.push(answer(stream, actions)),
                Err(_) => sleep(ACCEPT_DELAY).await,
            },
            Some(()) = connections.next() => {}
        }
    }
}

async fn answer(mut stream: TcpStream, actions: &Actions<'_>) {
    let mut line = Vec::new();
    let mut reader = BufReader::new((&mut stream).take(LINE_BYTES_MAX.into()));
    let Ok(Ok(_)) = timeout(LINE_TIME_MAX, reader.read_until(b'\n', &mut line)).await else {
        return;
    };

    let result = match parse(&line) {
        Ok(action) => actions.execute(action).await,
        Err(error) => Err(error),
    };

    let answer = match result {
        Ok(None) => "ok\n".to_owned(),
        Ok(Some(number)) => format!("ok {number}\n"),
        Err(error) => format!("error: {error:#}\n"),
    };

    // The client need not wait for it.
    let _ = stream.write_all(answer.as_bytes()).await;
}

fn parse(line: &[u8]) -> anyhow::Result<ControlAction> {
    check_length(line)?;

    let line = str::from_utf8(line)
        .context("the line is not UTF-8")?
        .trim();
    let words: Vec<String> = match line.starts_with('[') {
        true => serde_json::from_str(line).context("expected a JSON array of strings")?,
        false => line.split_whitespace().map(str::to_owned).collect(),
    };

    let parsed = Line::try_parse_from(words).map_err(|error| {
        let text = error.to_string();
        let reason = text.split("\n\n").next().unwrap_or_default();
        let words: Vec<_> = reason
            .trim_start_matches("error:")
            .split_whitespace()
            .collect();
        anyhow!("{}; see 'dohle dev --help'", words.join(" "))
    });

    Ok(parsed?.action)
}

fn check_length(line: &[u8]) -> anyhow::Result<()> {
    ensure!(
        line.len() < LINE_BYTES_MAX.into(),
        "an action must be shorter than {LINE_BYTES_MAX} bytes"
    );
    Ok(())
}

/// Sends the action of this process's command line to a running `dohle dev`, and waits until it is done.
pub(super) fn send(action: &ControlAction) -> anyhow::Result<ExitCode> {
    let arguments = std::env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned());
    let words: Vec<String> = arguments.skip_while(|word| word != "dev").skip(1).collect();
    let line = format!("{}\n", serde_json::to_string(&words)?);
    check_length(line.as_bytes())?;

    let address = action.address().map_or_else(address_from_environment, Ok)?;
    let mut stream = std::net::TcpStream::connect(address)
        .with_context(|| format!("no dohle dev is running at {address}"))?;
    stream.set_read_timeout(Some(START_MAX + LINE_TIME_MAX))?;

    // What has arrived before an error decides.
    let mut answer = Vec::new();
    let _ = stream
        .write_all(line.as_bytes())
        .and_then(|()| stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer));

    let answer = String::from_utf8_lossy(&answer);
    let answer = answer.trim_end();
    match answer.split_once(' ') {
        None if answer == "ok" => {}
        Some(("ok", number)) if number.parse::<u64>().is_ok() => {
            writeln!(io::stdout(), "{number}")?
        }
        Some(("error:", reason)) => bail!("{}", crate::status::printable(reason)),
        _ => bail!("{address} is not the control address of a dohle dev, or that has ended"),
    }

    Ok(ExitCode::SUCCESS)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_has_words_or_a_json_array() {
        assert!(matches!(parse(b" kill  2\r\n"), Ok(ControlAction::Kill(it)) if it.node == 2));

        let action = parse(br#"["lose-response", "--group=my group", "--", "OffsetCommit"]"#);
        assert!(
            matches!(action, Ok(ControlAction::LoseResponse { scope, .. }) if scope.group.as_deref() == Some("my group"))
        );
    }

    #[test]
    fn mistake_is_named_in_one_line() {
        for (line, expected) in [
            ("", "subcommand"),
            ("node", "'node'"),
            ("kill", "<NODE>"),
            ("[1]", "JSON"),
            ("delay Fetch 1 --times 0", "from 1"),
        ] {
            let reason = parse(line.as_bytes()).unwrap_err().to_string();
            assert!(
                reason.contains(expected) && !reason.contains('\n'),
                "{reason}"
            );
        }
    }
}
