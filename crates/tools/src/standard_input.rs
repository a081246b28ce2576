//! Reads the lines of standard input in a thread of its own, because reads cannot be interrupted.

use std::io::{self, BufRead, ErrorKind, IsTerminal, Write};

use tokio::sync::mpsc;

/// Lines that are read ahead while earlier ones are being sent.
const LINES_AHEAD: usize = 100_000;

/// Lines without their ends. An error is the last entry.
pub(crate) type Lines = mpsc::Receiver<io::Result<Vec<u8>>>;

/// Begins to read. Prompts for each line on a terminal.
pub(crate) fn read_lines() -> Lines {
    let (sender, lines) = mpsc::channel(LINES_AHEAD);
    let shows_prompt = io::stdin().is_terminal() && io::stdout().is_terminal();
    let read = move || {
        let mut reader = LineReader {
            input: io::stdin().lock(),
            follows_return: false,
        };
        loop {
            if shows_prompt {
                let mut out = io::stdout().lock();
                let _ = write!(out, ">").and_then(|()| out.flush());
            }

            let Some(line) = reader.line().transpose() else {
                return;
            };

            let has_failed = line.is_err();
            if sender.blocking_send(line).is_err() || has_failed {
                return;
            }
        }
    };

    #[expect(
        clippy::disallowed_methods,
        reason = "a tool runs in the real world only"
    )]
    std::thread::spawn(read);

    lines
}

/// As in Java, a line ends with a line feed, a carriage return, or both.
struct LineReader<R> {
    input: R,
    follows_return: bool,
}

impl<R: BufRead> LineReader<R> {
    fn line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        loop {
            let bytes = match self.input.fill_buf() {
                Ok([]) => return Ok((!line.is_empty()).then_some(line)),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                other => other?,
            };

            if std::mem::take(&mut self.follows_return) && bytes[0] == b'\n' {
                self.input.consume(1);
                continue;
            }

            let end = bytes.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let length = end.unwrap_or(bytes.len());
            line.extend_from_slice(&bytes[..length]);
            self.follows_return = bytes.get(length) == Some(&b'\r');
            self.input.consume(length + usize::from(end.is_some()));

            if end.is_some() {
                return Ok(Some(line));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_end_as_in_java_wherever_a_read_ends() {
        for capacity in [1, 2, 100] {
            let input = io::BufReader::with_capacity(capacity, &b"a\rb\r\n\ncd\n\re"[..]);
            let mut reader = LineReader {
                input,
                follows_return: false,
            };
            let lines: Vec<_> = std::iter::from_fn(|| reader.line().unwrap()).collect();
            assert_eq!(lines, ["a", "b", "", "cd", "", "e"].map(str::as_bytes));
        }
    }
}
