//! `dohle status` has no problem left, apart from those that an operator must decide.

use dohle_client::Admin;
use dohle_client::admin::{Finding, FindingCode};
use tokio::time::{Instant, sleep};

use super::{LOOK_INTERVAL, Progress, stall_max};
use crate::acts::Operation;
use crate::observer::{FALSE_ALARM_MAX, admin_at};
use crate::queue_resets::is_provoked;
use crate::site::is_in_main;

impl Progress<'_> {
    /// Waits until all findings have a cause that is still there, notes included.
    pub(super) async fn check_status(self) {
        let admin = admin_at(&self.site.world(), &self.site.machines());
        let limit = stall_max() + FALSE_ALARM_MAX;
        let started = Instant::now();
        while let Err(problem) = self.examine(&admin).await {
            assert!(
                started.elapsed() < limit,
                "the status of cluster {} keeps {problem}",
                self.site.index
            );

            sleep(4 * LOOK_INTERVAL).await;
        }
    }

    /// Leaves out the troubles of applications, because those of the last hour are reported.
    async fn examine(self, admin: &Admin) -> Result<(), String> {
        let mut health = admin
            .describe_health()
            .await
            .map_err(|error| error.message())?;
        admin.examine_hanging_transactions(&mut health).await;

        let mut findings = health.findings();
        findings.retain(|finding| !self.awaits_operator(finding));

        if findings.is_empty() {
            Ok(())
        } else {
            Err(format!("{findings:?}"))
        }
    }

    fn awaits_operator(self, finding: &Finding) -> bool {
        let scenario = self.stage.scenario;

        match finding {
            Finding::ClockAhead { broker, .. } | Finding::ClockBehind { broker, .. } => {
                let machine = self.site.machine(u8::try_from(*broker).unwrap());
                self.site.world().clock_error_ms(machine) != 0
            }
            // After a fault, they may be the last copy.
            Finding::RecordsSetAside { .. } => !scenario.is_routine,
            // The operator has chosen these numbers of replicas.
            Finding::DependsOnOneRack(_) => !scenario.is_routine,
            // A rebuilt quorum cannot tell which stray partitions are still needed.
            Finding::StrayTopics(_) => self.stage.has_stale_limits.get(),
            // A mirror and a restore bring the settings of the groups, but not the topic of their dead letters.
            Finding::WrongDeadLetterTopic { reason, .. } if !is_in_main(self.site.machine(1)) => {
                reason.contains("does not exist")
            }
            // Only the operator can give up what a forced stop has left at the source.
            Finding::Mirror(_) if finding.code() == FindingCode::MirrorRecordsUncopied => scenario
                .acts
                .iter()
                .any(|act| act.operation == Operation::FailOver),
            // The mirror says which ACLs it narrows or leaves out.
            Finding::Mirror(_) if finding.code() == FindingCode::MirrorWarnings => scenario
                .acts
                .iter()
                .any(|act| act.operation == Operation::ChangeAcls),
            _ if finding.code() == FindingCode::BucketUnguarded => !scenario.guards_bucket(),
            _ => is_provoked(finding),
        }
    }
}
