//! Carries out what tests ask of a running cluster.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use dohle_client::admin::NewTopic;
use dohle_failure_proxy::{Effect, Proxy, Rule, Scope, api_named, error_named};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::cluster::DevCluster;
use super::layout::is_super_user;
use super::options::{ControlAction, ScopeOptions};
use super::readiness::{Probe, START_MAX};

/// All that the actions work on.
pub(super) struct Actions<'a> {
    cluster: &'a DevCluster<'a>,
    probe: &'a Probe<'a>,
    proxy: Option<Arc<Proxy>>,
    /// The topics of `--topic`.
    topics: &'a [NewTopic],
    /// Resets take turns, or each would delete the topics that the other waits for.
    reset_turn: Mutex<()>,
}

impl<'a> Actions<'a> {
    pub(super) fn new(
        cluster: &'a DevCluster<'a>,
        probe: &'a Probe<'a>,
        proxy: Option<Arc<Proxy>>,
        topics: &'a [NewTopic],
    ) -> Self {
        Self {
            cluster,
            probe,
            proxy,
            topics,
            reset_turn: Mutex::default(),
        }
    }

    /// Returns when the action is done, with the id of a new rule or the count that `fired` asks for.
    pub(super) async fn execute(&self, action: ControlAction) -> anyhow::Result<Option<u64>> {
        match action {
            ControlAction::Kill(it) => self.cluster.kill(it.node)?,
            ControlAction::Freeze(it) => self.cluster.freeze(it.node)?,
            ControlAction::Shutdown(it) => self.cluster.shut_down(it.node).await?,
            ControlAction::Start(it) => self.start(it.node).await?,
            ControlAction::Reset(_) => self.reset().await?,
            ControlAction::Fail { api, error, scope } => {
                return self.add_rule(&api, Effect::Error(error_named(&error)?), scope);
            }
            ControlAction::Delay {
                api,
                milliseconds,
                scope,
            } => {
                let time = Duration::from_millis(milliseconds.into());
                return self.add_rule(&api, Effect::Delay(time), scope);
            }
            ControlAction::LoseResponse { api, scope } => {
                return self.add_rule(&api, Effect::LostResponse, scope);
            }
            ControlAction::Fired(it) => return Ok(Some(self.proxy()?.fired(it.rule)?)),
            ControlAction::Remove(it) => self.proxy()?.remove(it.rule)?,
        }

        Ok(None)
    }

    async fn start(&self, id: u8) -> anyhow::Result<()> {
        self.cluster.start(id)?;

        let late = |_| {
            anyhow!(
                "node {id} is not in sync after {} s; --verbose shows its log",
                START_MAX.as_secs()
            )
        };
        timeout(START_MAX, self.probe.wait_for_node(id))
            .await
            .map_err(late)?
    }

    /// Also starts the nodes that an earlier test has left down or frozen.
    async fn reset(&self) -> anyhow::Result<()> {
        let (config, _) = self.cluster.config(1)?;
        ensure!(
            is_super_user(&config),
            "with an authorizer, a reset needs User:ANONYMOUS in super.users, because an ACL could hide a topic from it"
        );

        let reset = async {
            let _turn = self.reset_turn.lock().await;

            if let Some(proxy) = &self.proxy {
                proxy.clear();
            }

            for id in self.cluster.layout.ids() {
                self.cluster.start(id)?;
            }

            for id in self.cluster.layout.ids() {
                self.probe.wait_for_node(id).await?;
            }

            self.probe.empty(self.topics).await
        };

        let late = |_| {
            anyhow!(
                "the reset is not done after {} s; --verbose shows the logs",
                START_MAX.as_secs()
            )
        };
        timeout(START_MAX, reset).await.map_err(late)?
    }

    fn add_rule(
        &self,
        api: &str,
        effect: Effect,
        options: ScopeOptions,
    ) -> anyhow::Result<Option<u64>> {
        let scope = Scope {
            topic: options.topic,
            group: options.group,
            times: options.times,
        };

        let rule = Rule::new(api_named(api)?, effect, scope)?;
        Ok(Some(self.proxy()?.add(rule)))
    }

    fn proxy(&self) -> anyhow::Result<&Proxy> {
        self.proxy
            .as_deref()
            .context("rules need a cluster that was started with --failures, or with that option of a package")
    }
}
