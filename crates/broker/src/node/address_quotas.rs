//! Passes the quotas of addresses to the listeners. A task of its own does this, so that a slow name server delays no
//! other metadata.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dohle_metadata::Image;
use dohle_network::LiveLimits;
use dohle_quotas::{AddressQuotas, QuotaWindow};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::process::listen::{Listen, addresses_of};

const RETRY: Duration = Duration::from_secs(60);

/// Follows the published metadata until the broker stops.
pub(crate) async fn follow(
    image: Arc<ArcSwap<Image>>,
    mut published: watch::Receiver<i64>,
    network: Arc<dyn Listen>,
    server: LiveLimits,
    window: QuotaWindow,
) {
    loop {
        let table = image.load().accounts().quota_table().clone();
        let mut quotas = AddressQuotas::default();
        let mut is_complete = true;
        for (host, limit) in table.of_hosts().collect::<Vec<_>>() {
            let Some(host) = host else {
                quotas.add(None, limit);
                continue;
            };

            let addresses = addresses_of(host, &*network).await;
            if addresses.is_empty() {
                tracing::warn!(
                    host,
                    "a connection quota is not in effect: its host cannot be resolved"
                );
                is_complete = false;
            }

            addresses
                .into_iter()
                .for_each(|address| quotas.add(Some(address), limit));
        }

        server.set_address_quotas(quotas, window);

        let has_changed = |_: &i64| {
            image
                .load()
                .accounts()
                .quota_table()
                .of_hosts()
                .ne(table.of_hosts())
        };

        tokio::select! {
            biased;
            changed = published.wait_for(has_changed) => if changed.is_err() { return },
            () = sleep(RETRY), if !is_complete => {}
        }
    }
}
