//! Runs automatic balancing on a controller. Examining and planning happen in the pool for blocking work, so that they
//! never delay the controller's decisions.

use std::sync::Arc;
use std::time::Duration;

use dohle_config::property::{Scope, own_setting};
use dohle_config::{DynamicConfig, ServerConfig};
use dohle_controller::{BalanceSettings, Balancer, Controller};
use dohle_quorum::ControllerHandle;
use dohle_seams::{Offload, OffloadExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The time between two checks, and the shorter one while moves may end.
const IDLE_DELAY: Duration = Duration::from_secs(1);
const BUSY_DELAY: Duration = Duration::from_millis(250);

/// Runs until the quorum stops. Without `auto.balance.enable`, it only concludes the moves that have begun.
pub(crate) async fn balance(
    controller: ControllerHandle,
    mut active_in: watch::Receiver<Option<u64>>,
    file: Arc<ServerConfig>,
    offload: Arc<dyn Offload>,
) {
    let node_id = file.node_id;
    let started = Instant::now();
    let mut config = DynamicConfig::new(file);
    let mut settings = BalanceSettings::of(config.effective());

    let mut balancer = Balancer::new(settings.clone());
    let mut last_term = None;
    let mut has_history = false;
    while active_in.has_changed().is_ok() {
        let term = *active_in.borrow_and_update();
        let image = controller.image();

        // Kafka's settings are meant for brokers, and may contradict the file of a node that is only a controller.
        let own = |id| {
            let mut stored = image.broker_overrides(id);
            stored.retain(|name, _| own_setting(Scope::Broker, name).is_some());
            stored
        };

        match config.update(own(None), own(Some(node_id))) {
            Ok(None) => {}
            Ok(Some(_)) => {
                settings = BalanceSettings::of(config.effective());
                balancer.follow_settings(settings.clone());
            }
            Err(errors) => {
                tracing::error!(%errors, "automatic balancing keeps its former settings")
            }
        }

        let is_busy = term.is_some() && !image.balance_run().is_empty();
        let has_work = settings.is_enabled || is_busy;

        // The history goes on while balancing is off, so that what users move in that time stays where it is.
        has_history |= has_work;

        if !has_history {
            sleep(IDLE_DELAY).await;
            continue;
        }

        // Another controller may have been active between two terms.
        let has_led = std::mem::replace(&mut last_term, term) == term && term.is_some() && has_work;
        let reports = if has_led {
            controller.inspect(Controller::load_reports).await
        } else {
            None
        };

        let image = controller.image();
        let now = started.elapsed();
        let check = move || {
            let step = match reports {
                Some(reports) => balancer.check(&image, &reports, now),
                None => {
                    balancer.stand_by(&image, now);
                    None
                }
            };

            (balancer, step)
        };

        let step;
        (balancer, step) = offload.run(check).await;

        if let Some(step) = step
            && (*active_in.borrow() != term
                || !controller
                    .act(move |controller| controller.balance(&step))
                    .await)
        {
            last_term = None;
        }

        sleep(if is_busy { BUSY_DELAY } else { IDLE_DELAY }).await;
    }
}
