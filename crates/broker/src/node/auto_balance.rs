//! Runs automatic balancing on a controller. Examining and planning happen in the pool for blocking work, so that they never delay the
//! controller's decisions.

use std::sync::Arc;
use std::time::Duration;

use dohle_controller::{BalanceRun, BalanceSettings, Balancer, Controller};
use dohle_quorum::ControllerHandle;
use dohle_seams::{Offload, OffloadExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The pause between two checks, and the shorter one while moves may end.
const IDLE_PAUSE: Duration = Duration::from_secs(1);
const BUSY_PAUSE: Duration = Duration::from_millis(250);

/// Runs until the quorum stops. Without `auto.balance.enable`, it only cleans up after a controller that had the setting.
pub(crate) async fn balance(
    controller: ControllerHandle,
    mut active_in: watch::Receiver<Option<u64>>,
    settings: BalanceSettings,
    offload: Arc<dyn Offload>,
) {
    let (is_enabled, started) = (settings.is_enabled, Instant::now());
    let mut balancer = Balancer::new(settings);
    let mut last_term = None;
    loop {
        let term = *active_in.borrow_and_update();
        let is_busy = term.is_some() && !BalanceRun::of(&controller.image()).is_empty();
        if !is_enabled && !is_busy {
            match active_in.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        }
        // Another controller may have been active between two terms.
        let has_led = std::mem::replace(&mut last_term, term) == term && term.is_some();
        let reports = if has_led { controller.inspect(Controller::load_reports).await } else { None };
        let (image, now) = (controller.image(), started.elapsed());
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
            && (*active_in.borrow() != term || !controller.act(move |controller| controller.balance(&step)).await)
        {
            last_term = None;
        }
        sleep(if is_busy { BUSY_PAUSE } else { IDLE_PAUSE }).await;
    }
}
