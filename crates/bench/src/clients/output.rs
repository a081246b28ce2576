//! Finds figures in the output of the performance tests, which is the same for Kafka's and Dohle's.

use anyhow::{Context, Result};

/// The number before `unit` in the last line that has this unit.
///
/// # Errors
/// If there is no such number.
pub(crate) fn number_before(lines: &[String], unit: &str) -> Result<f64> {
    let number = lines
        .iter()
        .rev()
        .find_map(|line| line.split_once(unit)?.0.rsplit(' ').next()?.parse().ok());
    number.with_context(|| format!("no number before {unit:?} in {lines:?}"))
}

/// A column of a header and one line of values, separated by commas.
///
/// # Errors
/// If there is no such number.
pub(crate) fn column(lines: &[String], name: &str) -> Result<f64> {
    let [header, values] = lines else {
        anyhow::bail!("no header with one line of values: {lines:?}")
    };

    let value = header
        .split(", ")
        .zip(values.split(", "))
        .find(|(column, _)| *column == name);

    value
        .and_then(|(_, value)| value.parse().ok())
        .with_context(|| format!("no number for {name} in {lines:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn figures_are_found_in_the_output_of_the_tools() {
        let produced = lines(
            "9 records sent, 1.5 records/sec (0.1 MB/sec)\n20 records sent, 2.500000 records/sec (0.2 MB/sec)",
        );
        assert_eq!(number_before(&produced, " records/sec").ok(), Some(2.5));

        let total = lines(
            "9 steady state records sent, 2.5 records/sec, 3 ms 95th, 7 ms 99th, 12 ms 99.9th.",
        );
        assert_eq!(number_before(&total, " ms 99th").ok(), Some(7.0));

        let latency = lines(
            "0\t1.500000\nAvg latency: 0.1250 ms\nPercentiles: 50th = 0, 99th = 0, 99.9th = 1",
        );
        assert_eq!(number_before(&latency, " ms").ok(), Some(0.125));

        number_before(&latency, " records/sec").unwrap_err();

        let consumed =
            lines("start.time, nMsg.sec, fetch.nMsg.sec\n2026-01-01 00:00:00:000, 1.5000, 2.5000");
        assert_eq!(column(&consumed, "fetch.nMsg.sec").ok(), Some(2.5));

        column(&consumed, "MB.sec").unwrap_err();
        column(
            &[&consumed[..], &lines("WARNING: Exiting before consuming")].concat(),
            "nMsg.sec",
        )
        .unwrap_err();
    }
}
