//! What all tools share: how they end and connect.

use std::io::{IsTerminal, Write};
use std::pin::{Pin, pin};
use std::process::ExitCode;

use dohle_client::{Admin, ClientError, Cluster, Properties, PropertyError};

use crate::options::Options;
use crate::{files, standard_error, times};

/// The version of Kafka that the tools correspond to.
pub const KAFKA_VERSION: &str = "4.4.0";

/// Why a tool ends early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The options are wrong, or help was asked for: the text is shown on standard error.
    #[error("{0}")]
    Usage(String),
    /// Help was asked for: it is shown on standard output, and the tool fails all the same.
    #[error("{0}")]
    Help(String),
    /// Help was asked for, of a tool that succeeds then: it is shown on standard output.
    #[error("{0}")]
    Manual(String),
    /// The version was asked for.
    #[error("{KAFKA_VERSION}")]
    Version,
    /// An error that the tool did not foresee: its text is shown on standard error.
    #[error("{0}")]
    Text(String),
    /// The cluster refused or did not answer.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A property of the client cannot be used.
    #[error(transparent)]
    Property(#[from] PropertyError),
    /// An argument, or a file that it names, cannot be read. That is a failure even in a tool that reports other errors
    /// with the status 0.
    #[error("{0}")]
    Unreadable(String),
    /// The output cannot be written.
    #[error(transparent)]
    Output(#[from] std::io::Error),
}

impl Failure {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    /// The same failure for a tool whose help is a success.
    pub(crate) fn with_successful_help(self) -> Self {
        match self {
            Self::Help(text) => Self::Manual(text.trim_end().to_owned()),
            other => other,
        }
    }

    /// The text without the name of a Java exception.
    pub(crate) fn message(&self) -> String {
        match self {
            Self::Client(error) => error.message(),
            Self::Property(error) => error.message(),
            other => other.to_string(),
        }
    }
}

impl From<clap::Error> for Failure {
    fn from(error: clap::Error) -> Self {
        match error.kind() {
            clap::error::ErrorKind::DisplayHelp => Self::Help(error.to_string()),
            clap::error::ErrorKind::DisplayVersion => Self::Version,
            _ => Self::Usage(error.to_string()),
        }
    }
}

/// Where a tool writes to.
pub(crate) struct Output<'a> {
    pub(crate) out: &'a mut dyn Write,
    pub(crate) err: &'a mut dyn Write,
}

/// The result of a tool.
pub(crate) type Ended = Result<ExitCode, Failure>;

/// Runs a tool and reports how it failed.
pub(crate) fn end(ended: Ended, output: &mut Output<'_>) -> ExitCode {
    let failure = match ended {
        Ok(code) => return code,
        Err(failure) => failure,
    };

    // On a terminal, the error follows the output.
    let _ = output.out.flush();

    // An error could not be reported anywhere.
    let _ = match &failure {
        Failure::Version | Failure::Manual(_) => {
            let _ = writeln!(output.out, "{failure}");
            return ExitCode::SUCCESS;
        }
        // The reader of a closed pipe has seen enough.
        Failure::Output(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        Failure::Help(text) => write!(output.out, "{text}"),
        Failure::Usage(text) => write!(output.err, "{text}"),
        Failure::Text(_)
        | Failure::Unreadable(_)
        | Failure::Property(_)
        | Failure::Client(_)
        | Failure::Output(_) => {
            writeln!(output.err, "{failure}")
        }
    };

    ExitCode::FAILURE
}

/// The properties in the file of `--command-config`, if there is one.
pub(crate) fn command_config(options: &Options) -> Result<Properties, Failure> {
    optional_properties(options.value("command-config")?)
}

/// The properties of a client in a file, if there is one.
pub(crate) fn optional_properties(path: Option<&str>) -> Result<Properties, Failure> {
    path.map_or_else(|| Ok(Properties::default()), client_properties)
}

/// Like [`command_config`], for tools in which the option has a `former` name, too.
pub(crate) fn renamed_command_config(
    options: &Options,
    former: &str,
    out: &mut dyn Write,
) -> Result<Properties, Failure> {
    options.exclude(former, &["command-config"])?;
    let Some(path) = options.value(former)? else {
        return command_config(options);
    };
    report_deprecated(former, "command-config", out)?;
    client_properties(path)
}

/// Names the successor of an option.
pub(crate) fn report_deprecated(
    former: &str,
    new: &str,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    writeln!(
        out,
        "Option --{former} has been deprecated and will be removed in a future version. Use --{new} instead."
    )
}

/// Ends a tool that reports its errors on standard output, after these words.
pub(crate) fn end_on_output(done: Result<(), Failure>, words: &str, out: &mut dyn Write) -> Ended {
    let Err(failure) = done else {
        return Ok(ExitCode::SUCCESS);
    };
    writeln!(out, "{words}{}", failure.message())?;
    Ok(ExitCode::FAILURE)
}

/// Whether a person reads standard error. Only then do tools show their progress, so that scripts see Kafka's output
/// alone.
pub(crate) fn shows_progress() -> bool {
    std::io::stderr().is_terminal()
}

/// Reads a file with the properties of a client.
pub(crate) fn client_properties(path: &str) -> Result<Properties, Failure> {
    read_properties(path).map(Properties::resolved)
}

/// Reads a file of properties.
pub(crate) fn read_properties(path: &str) -> Result<Properties, Failure> {
    Properties::from_file(&files::bytes(path)?)
        .map_err(|error| Failure::Unreadable(format!("{path}: {error}")))
}

/// Prepares to connect to the brokers of `--bootstrap-server`.
pub(crate) fn admin_of_brokers(options: &Options, client_id: &str) -> Result<Admin, Failure> {
    let mut properties = command_config(options)?;
    if let Some(servers) = options.value("bootstrap-server")? {
        properties.set("bootstrap.servers", servers);
    }

    prepare(&properties, client_id).map(Admin::new)
}

/// Prepares to connect, for tools that report a wrong property without the name of its exception.
pub(crate) fn prepare(properties: &Properties, client_id: &str) -> Result<Cluster, Failure> {
    Cluster::new(properties, client_id, warn).map_err(|error| Failure::Text(error.message()))
}

/// Reports a problem that does not end the tool.
pub(crate) fn warn(text: &str) {
    standard_error::write_line(format!("[{}] WARN {text}", log_time()));
}

/// The time in milliseconds since 1970.
pub(crate) fn now_ms() -> i64 {
    #[expect(
        clippy::disallowed_methods,
        reason = "a tool runs in the real world only"
    )]
    let since = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();

    i64::try_from(since.as_millis()).unwrap_or(0)
}

/// The time as in the logs of Kafka's tools, in UTC.
pub(crate) fn log_time() -> String {
    times::log_time(now_ms())
}

/// Runs a future to its end.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    /// Not generic, so that the runtime's scheduler is compiled once instead of for each tool.
    fn run(future: Pin<&mut dyn Future<Output = ()>>) -> std::io::Result<()> {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(future);
        Ok(())
    }

    let mut result = None;
    let future = Box::pin(future);
    run(pin!(async { result = Some(future.await) }))?;
    result.expect("the future has ended")
}
