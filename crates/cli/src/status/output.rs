//! Collects what `dohle status` prints, as text and as JSON.

use std::fmt::Display;

use dohle_client::ClientError;
use dohle_client::admin::{Finding, counted};
use serde_json::Value;

use super::json;
use super::text::{coded, printable, table};

/// The answer of a command in both of its forms.
pub(super) struct Report {
    pub(super) text: String,
    /// The answer as a JSON object.
    pub(super) json: Value,
    /// Whether the command exits with 0.
    pub(super) is_success: bool,
}

/// A text in which everything is [`printable`], with the findings in it.
#[derive(Default)]
pub(super) struct Output {
    text: String,
    findings: Vec<Finding>,
    is_incomplete: bool,
}

impl Output {
    pub(super) fn line(&mut self, line: impl Display) {
        self.text.push_str(&printable(&line.to_string()));
        self.text.push('\n');
    }

    /// Adds each finding with its remedy, as a paragraph.
    pub(super) fn findings(&mut self, findings: Vec<Finding>) {
        for finding in &findings {
            self.paragraph();
            self.line(coded(finding));
            self.line(format_args!("  {}", finding.remedy()));
        }

        self.note_findings(findings);
    }

    /// Adds findings that the text shows in greater detail.
    pub(super) fn note_findings(&mut self, findings: Vec<Finding>) {
        self.findings.extend(findings);
    }

    /// Sets what follows apart from what there is.
    pub(super) fn paragraph(&mut self) {
        if !self.text.is_empty() {
            self.text.push('\n');
        }
    }

    /// Adds a table, unless it has no rows.
    pub(super) fn table<const N: usize>(
        &mut self,
        headings: [&str; N],
        rows: impl Iterator<Item = [String; N]>,
    ) {
        let rows: Vec<_> = std::iter::once(headings.map(str::to_owned))
            .chain(rows)
            .map(Vec::from)
            .collect();
        if rows.len() > 1 {
            self.paragraph();
            self.text.push_str(&table(&rows));
        }
    }

    /// Fails the command unless `is_complete`. The text has to say what is missing.
    pub(super) fn complete_if(&mut self, is_complete: bool) {
        self.is_incomplete |= !is_complete;
    }

    /// Says that `items` are missing, if `count` partitions of their coordinators' topic have no leader.
    pub(super) fn without_coordinator(&mut self, items: &str, topic: &str, count: usize) {
        if count > 0 {
            self.is_incomplete = true;
            self.paragraph();
            self.line(format_args!(
                "some {items} are missing: no broker leads {} of {topic}",
                counted(count, "partition")
            ));
        }
    }

    /// The text as a section of a longer one.
    pub(super) fn into_section(self) -> String {
        if self.text.is_empty() {
            self.text
        } else {
            format!("\n{}", self.text)
        }
    }

    /// Ends with the brokers whose answers are missing. `json` is an object with the same content as the text.
    pub(super) fn finish(
        mut self,
        mut json: Value,
        unanswered: impl IntoIterator<Item = (i32, ClientError)>,
    ) -> Report {
        let unanswered = Vec::from_iter(unanswered);
        if !unanswered.is_empty() {
            self.is_incomplete = true;
            self.paragraph();
        }

        for (broker, error) in &unanswered {
            match error {
                ClientError::Unsupported(_) => self.line(format_args!(
                    "broker {broker} cannot explain this: it runs Apache Kafka or an earlier release of Dohle"
                )),
                _ => self.line(format_args!("broker {broker} has not answered: {}", error.message())),
            }
        }

        json["findings"] = self.findings.iter().map(json::finding).collect();
        json["unanswered"] = unanswered.iter().map(json::unanswered).collect();
        json["is_complete"] = (!self.is_incomplete).into();

        let is_success =
            !self.is_incomplete && !self.findings.iter().any(|it| it.code().fails_status());
        Report {
            text: self.text,
            json,
            is_success,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn output_says_what_has_no_coordinator() {
        let mut output = Output::default();
        output.without_coordinator("transactions", "__transaction_state", 0);
        output.without_coordinator("groups", "__consumer_offsets", 2);

        let report = output.finish(json!({}), []);
        assert_eq!(
            report.text,
            "some groups are missing: no broker leads 2 partitions of __consumer_offsets\n"
        );
        assert!(!report.is_success && report.json["is_complete"] == false);
    }

    #[test]
    fn earlier_release_is_told_from_a_broker_that_does_not_answer() {
        let unanswered = [
            (1, ClientError::Unsupported(String::new())),
            (2, ClientError::TimedOut("late".to_owned())),
        ];
        let expected = "broker 1 cannot explain this: it runs Apache Kafka or an earlier release of Dohle\n\
                        broker 2 has not answered: late\n";
        let report = Output::default().finish(json!({}), unanswered);
        assert_eq!((report.text.as_str(), report.is_success), (expected, false));
    }

    #[test]
    fn finding_that_fails_the_plain_command_fails_a_subcommand_and_a_note_does_not() {
        for (finding, is_success) in [
            (Finding::NoActiveController { error: None }, false),
            (Finding::ShareGroupsUnknown { broker: 1 }, true),
        ] {
            let mut output = Output::default();
            output.findings(vec![finding.clone()]);
            let report = output.finish(json!({}), []);
            assert_eq!(report.is_success, is_success);
            assert_eq!(report.json["findings"][0]["code"], finding.code().name());
        }
    }
}
