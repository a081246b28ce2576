//! Asks for the state of a cluster: once, or until it allows an operator's next step.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use dohle_client::admin::{ClusterHealth, HiddenPart};
use dohle_client::{Admin, ClientError};
use tokio::time::{Instant, sleep};

use super::hanging::{AbortCommands, OVERVIEW_COMMANDS_MAX};
use super::output::{Output, Report};
use super::report::{findings, report};
use super::steps::Migration;
use super::text::{as_of_now, printable};
use super::{json, migration};

/// The time between two examinations of the cluster.
const WAIT_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a cluster, and that of its migration from Apache Kafka if there is one.
pub(super) struct Overview {
    as_of: String,
    health: ClusterHealth,
    builds: BTreeMap<i32, String>,
    migration: Option<Migration>,
}

impl Overview {
    pub(super) async fn ask(admin: &Admin) -> Result<Self, ClientError> {
        let as_of = as_of_now();
        let health = admin.describe_health().await?;
        let programs = admin.describe_programs(&health).await;
        let migration = migration::observe(&health, &programs);

        Ok(Self {
            as_of,
            health,
            builds: programs.builds,
            migration,
        })
    }

    /// Asks about hanging transactions and the applications, too. They hold up no step, so a wait needs them only at
    /// its end.
    pub(super) async fn into_report(mut self, admin: &Admin, aborts: &AbortCommands) -> Report {
        admin.examine_hanging_transactions(&mut self.health).await;
        admin.examine_applications(&mut self.health).await;

        let mut report = self.shown();
        let mut commands = Output::default();

        if let Some(hanging) = &self.health.hanging_transactions {
            aborts.write(&mut commands, &hanging.found, OVERVIEW_COMMANDS_MAX);
        }

        report.text.push_str(&commands.into_section());
        report.json["hanging_transactions"] =
            aborts.json(self.health.hanging_transactions.as_ref());
        report
    }

    /// The report to show. It is a success if all is well as far as the user may see.
    fn shown(&self) -> Report {
        let waiting = self.waiting_voters();
        let (text, mut is_success) = report(&self.health, &self.builds, &waiting);
        let mut text = format!("cluster {} {}\n\n{text}", self.health.id, self.as_of);
        let mut json = json::cluster(
            &self.health,
            &self.builds,
            &findings(&self.health, &waiting),
        );
        json["migration"] = serde_json::Value::Null;

        if let Some(migration) = &self.migration {
            let (section, may_go_on) = migration::section(migration, &self.health);
            text.push_str(&section);
            is_success &= may_go_on;
            json["migration"] = serde_json::json!({ "obstacle": migration::obstacle(migration), "text": section.trim() });
        }

        Report {
            text,
            json,
            is_success,
        }
    }

    fn waiting_voters(&self) -> Vec<i32> {
        self.migration
            .as_ref()
            .map(migration::waiting)
            .unwrap_or_default()
    }

    /// The first reason to wait.
    fn obstacle(&self) -> Option<String> {
        let findings = findings(&self.health, &self.waiting_voters());
        let finding = findings
            .iter()
            .find(|it| it.code().is_awaited())
            .map(ToString::to_string);
        finding.or_else(|| migration::obstacle(self.migration.as_ref()?))
    }
}

/// Returns the last report, which is a success if the next step is safe. Says on standard error what it waits for.
pub(super) async fn wait(
    admin: &Admin,
    limit: Option<Duration>,
    aborts: &AbortCommands,
) -> Result<Report, ClientError> {
    let begun = Instant::now();
    let mut told = String::new();
    loop {
        let answer = Overview::ask(admin).await;
        let is_late = limit.is_some_and(|limit| begun.elapsed() >= limit);
        let reason = match answer {
            Err(error) if is_late || !error.is_temporary() => return Err(error),
            Err(error) => error.message(),
            Ok(overview) if overview.health.hidden.contains(&HiddenPart::Controllers) => {
                tell("--wait needs the permission Describe on the cluster, to see the controllers");
                return Ok(Report {
                    is_success: false,
                    ..overview.into_report(admin, aborts).await
                });
            }
            Ok(overview) => match overview.obstacle() {
                Some(reason) if !is_late => reason,
                obstacle => {
                    return Ok(Report {
                        is_success: obstacle.is_none(),
                        ..overview.into_report(admin, aborts).await
                    });
                }
            },
        };

        if reason != told {
            tell(&format!("waiting: {reason}"));
            told = reason;
        }

        sleep(WAIT_INTERVAL).await;
    }
}

fn tell(text: &str) {
    // There is nowhere left to report an error to.
    let _ = writeln!(std::io::stderr(), "{}", printable(text));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::mirrors::tests::mirroring;
    use crate::status::report::tests::{healthy, two_sites};

    fn overview(health: ClusterHealth) -> Overview {
        Overview {
            as_of: as_of_now(),
            health,
            builds: BTreeMap::new(),
            migration: None,
        }
    }

    #[test]
    fn report_begins_with_its_cluster_and_its_time() {
        let text = overview(healthy()).shown().text;
        assert!(
            text.starts_with("cluster c as of 2") && text.contains(" UTC\n\nBROKER"),
            "{text}"
        );
    }

    #[test]
    fn json_has_null_for_what_is_not_current() {
        let json = overview(healthy()).shown().json;
        assert!(
            json["brokers"][0]["leaders"] == 1 && json["findings"][0].is_null(),
            "{json:#}"
        );

        let quorum = Some(Err(ClientError::TimedOut("late".to_owned())));
        let json = overview(ClusterHealth {
            quorum,
            ..healthy()
        })
        .shown()
        .json;

        assert!(
            json["brokers"][0]["leaders"].is_null() && json["controllers"].is_null(),
            "{json:#}"
        );
        assert_eq!(json["findings"][0]["code"], "no-active-controller");
    }

    #[test]
    fn source_of_mirrors_is_not_waited_for() {
        let overview = overview(mirroring(|mirror, _| {
            mirror.source_problem = Some("refused".to_owned())
        }));
        assert_eq!(
            (overview.shown().is_success, overview.obstacle()),
            (false, None)
        );
    }

    #[test]
    fn bad_spread_over_racks_is_not_waited_for() {
        let overview = overview(two_sites(&[&[1, 2, 3, 4]]));
        assert_eq!(
            (overview.shown().is_success, overview.obstacle()),
            (true, None)
        );
    }

    #[test]
    fn coordinator_that_does_not_report_is_waited_for_without_a_migration() {
        let mut overview = overview(healthy());
        assert_eq!(overview.obstacle(), None);

        overview
            .health
            .silent_on_transactions
            .push((2, ClientError::TimedOut("late".to_owned())));

        let reason = overview.obstacle().unwrap();
        assert!(
            reason.starts_with("broker 2 does not report on transactions"),
            "{reason}"
        );
    }
}
