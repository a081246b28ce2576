//! What must go on besides the load, where the cluster has it: rights, a delegation token, a share group and a streams
//! group.

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::waiting::PATIENCE;

use super::Plan;
use super::security::{ADMIN, Entrance, GUEST};
use crate::stage::same;
use crate::streams_groups::word_count::WordCount;
use crate::tool_cluster::start;

/// The name under which tools log in with the token.
const HOLDER: &str = "holder";

pub(super) struct Companions {
    entrance: Entrance,
    /// The password of the delegation token.
    hmac: Option<String>,
    /// The number of jobs that the share group has done, if the release has share groups.
    job_count: Option<usize>,
    word_count: Option<WordCount>,
}

impl Companions {
    pub(super) fn start(plan: &Plan, entrance: &Entrance) -> Result<Self> {
        let mut companions = Self {
            entrance: entrance.clone(),
            hmac: None,
            job_count: None,
            word_count: None,
        };

        if entrance.is_secured {
            let created =
                entrance.call("kafka-delegation-tokens --create --max-life-time-period -1")?;
            let row = created
                .iter()
                .find(|line| line.contains("User:admin"))
                .context("no token is shown")?;
            let row: Vec<&str> = row.split_whitespace().collect();
            entrance.add_token(HOLDER, row[0], row[1])?;
            companions.hmac = Some(row[1].to_owned());
        }

        if plan.release >= "4.2" {
            entrance.call("kafka-topics --create --topic jobs --partitions 1")?;
            entrance.call("kafka-configs --alter --group workers --add-config share.auto.offset.reset=earliest")?;
            companions.job_count = Some(0);
        }

        if plan.has_streams {
            let application = companions
                .word_count
                .insert(WordCount::new(&entrance.bootstrap)?);
            application.start("only")?;
            application.settle()?;
        }

        Ok(companions)
    }

    /// Uses each of them once.
    pub(super) fn advance(&mut self) -> Result<()> {
        self.check_rights()?;
        self.work().context("the share group")?;
        self.word_count
            .as_mut()
            .map_or(Ok(()), WordCount::advance)
            .context("the streams group")
    }

    pub(super) fn finish(&mut self) -> Result<()> {
        if let Some(hmac) = &self.hmac {
            self.entrance.call(&format!(
                "kafka-delegation-tokens --renew --renew-time-period -1 --hmac {hmac}"
            ))?;
        }

        self.word_count
            .as_mut()
            .map_or(Ok(()), WordCount::finish)
            .context("the streams group")
    }

    /// Every broker accepts the token, and forwards a guest's request with the guest's rights.
    fn check_rights(&self) -> Result<()> {
        if !self.entrance.is_secured {
            return Ok(());
        }

        for broker in self.entrance.single_brokers() {
            let address = &broker.bootstrap;
            let listed = broker.run_as(HOLDER, "kafka-topics --list")?;
            ensure!(
                listed.output.iter().any(|topic| topic == "orders"),
                "the token at {address}: {}",
                listed.text()
            );

            let denied = broker.run_as(GUEST, "kafka-topics --create --topic forbidden")?;
            ensure!(
                !denied.status.success() && denied.text().contains("Authorization failed"),
                "{}",
                denied.text()
            );
        }

        Ok(())
    }

    /// Sends a job, which must be the next one that a worker receives. A group that has lost its state begins with the
    /// first one.
    fn work(&mut self) -> Result<()> {
        let Some(count) = &mut self.job_count else {
            return Ok(());
        };

        *count += 1;
        let job = format!("job-{count}");
        let mut producer = start(&format!(
            "kafka-console-producer {} --topic jobs --sync",
            self.entrance.options(ADMIN)
        ))?;
        producer.write(&format!("{job}\n"))?;
        producer.succeed(PATIENCE)?;

        let worker = "kafka-console-share-consumer --topic jobs --group workers --max-messages 1";
        same("the next job", &[job], &self.entrance.call(worker)?)
    }
}
