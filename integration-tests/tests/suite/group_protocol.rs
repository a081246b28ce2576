//! Starts members of groups with either protocol.

use anyhow::{Result, ensure};
use dohle_integration_tests::process::Running;

use crate::command_line::dohle;
use crate::scenario::Scene;

/// A value of `group.protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Classic,
    Consumer,
}

impl Protocol {
    /// The parameters of `group-member`. With the consumer protocol, the broker sets the times.
    pub(crate) fn parameters(
        self,
        session_ms: u128,
        heartbeat_ms: u128,
    ) -> Vec<(&'static str, String)> {
        match self {
            Self::Classic => vec![
                ("session_ms", session_ms.to_string()),
                ("heartbeat_ms", heartbeat_ms.to_string()),
            ],
            Self::Consumer => vec![("protocol", "consumer".to_owned())],
        }
    }

    /// Starts a member of the scene's group. With the consumer protocol, all members get this session timeout.
    pub(crate) fn member(
        self,
        scene: &Scene<'_>,
        session_ms: u128,
        more: Option<(&'static str, &str)>,
    ) -> Result<Running> {
        // An external broker has Kafka's narrow bounds.
        if self == Self::Consumer && !scene.cluster.is_external() {
            // A rebalance takes two intervals. librdkafka also gives up on a heartbeat after one, so it cannot be much
            // shorter.
            let settings = format!(
                "consumer.session.timeout.ms={session_ms},consumer.heartbeat.interval.ms=500,consumer.assignment.interval.ms=0"
            );
            tool(
                scene,
                "kafka-configs",
                &[
                    "--alter",
                    "--group",
                    &scene.group,
                    "--add-config",
                    &settings,
                ],
            )?;
        }

        let mut parameters = self.parameters(session_ms, 300);
        parameters.extend(more.map(|(name, value)| (name, value.to_owned())));
        scene.start("group-member", &parameters)
    }

    /// Checks the type of the scene's group: some clients fall back to the classic protocol without a word.
    pub(crate) fn check(self, scene: &Scene<'_>) -> Result<()> {
        let listed = tool(
            scene,
            "kafka-consumer-groups",
            &["--list", "--type", &format!("{self:?}")],
        )?;
        ensure!(
            listed.contains(&scene.group),
            "the group's type is not {self:?}: {listed}"
        );

        Ok(())
    }
}

fn tool(scene: &Scene<'_>, name: &str, arguments: &[&str]) -> Result<String> {
    let finished = dohle(
        &[
            &[name, "--bootstrap-server", scene.cluster.bootstrap()],
            arguments,
        ]
        .concat(),
    )?;

    ensure!(finished.status.success(), "{finished:?}");

    Ok(finished.text())
}
