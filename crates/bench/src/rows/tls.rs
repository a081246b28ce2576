//! Row 23: producing, fetching and connecting with TLS.

use std::time::Instant;

use anyhow::{Result, anyhow};

use super::context::Context;
use super::metrics::{CPU_PER_GB, higher, lower};
use super::spec::{Goal, Sample, Spec, Wanted};
use super::{Case, fetch, produce};
use crate::admin::Admin;
use crate::interrupt;

const ROW: u32 = 23;
/// The cases of other rows that are repeated with TLS.
const REPEATED: [&str; 2] = ["produce-default", "fetch-hot"];
const CLIENTS: u64 = 4;
const HANDSHAKES_OF_EACH: u64 = 200;
const CPU_PER_HANDSHAKE: &str = "cpu_us_per_handshake";
const HANDSHAKES: &str = "handshakes_per_s";

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    let plain = produce::cases().into_iter().chain(fetch::cases());
    let repeated = plain.filter(|case| REPEATED.contains(&&*case.spec().name));
    let mut cases: Vec<_> = repeated
        .map(|case| Box::new(Encrypted(case)) as Box<dyn Case>)
        .collect();
    cases.push(Box::new(Handshakes));

    cases
}

fn goals(metric: &'static str) -> Vec<Goal> {
    [Wanted::TimesKafka(3.0), Wanted::WithinFloor(1.3)]
        .map(|wanted| Goal {
            metric: metric.into(),
            wanted,
        })
        .into()
}

/// A case without preparation, on the listener with TLS.
struct Encrypted(Box<dyn Case>);

impl Case for Encrypted {
    fn spec(&self) -> Spec {
        let Spec {
            name,
            about,
            metrics,
            seconds,
            ..
        } = self.0.spec();

        let about = format!("{about}; TLS 1.3 with AES-256-GCM, on the floor with Dohle's library");
        Spec {
            goals: goals(CPU_PER_GB),
            tls: true,
            seconds,
            ..Spec::new(ROW, format!("tls-{name}"), about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        self.0.measure(context)
    }
}

/// New connections, one after the other.
struct Handshakes;

impl Case for Handshakes {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(CPU_PER_HANDSHAKE, "broker CPU per connection", "us"),
            higher(
                HANDSHAKES,
                "handshakes, with the clients on the same cores",
                "1/s",
            ),
        ];

        let about = "4 clients connect, make a full handshake (TLS 1.3, X25519, ECDSA P-256), send ApiVersions and close; the floor \
                     starts a thread for each connection";
        Spec {
            goals: goals(CPU_PER_HANDSHAKE),
            tls: true,
            seconds: 1.2,
            warming_seconds: 20.0,
            ..Spec::new(ROW, "tls-handshakes", about, metrics)
        }
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let each = context.count(HANDSHAKES_OF_EACH, 1);
        let target = context.target;
        let connect = |_| {
            interrupt::check()?;
            Admin::connect(target.clone())?.api_versions()
        };
        let before = context.running.cpu().now()?;
        let began = Instant::now();

        std::thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS)
                .map(|_| scope.spawn(|| (0..each).try_for_each(connect)))
                .collect();
            clients
                .into_iter()
                .try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
        })?;

        let cpu = context.running.cpu().now()?.saturating_sub(before);
        let count = (each * CLIENTS) as f64;
        Ok(Sample::default()
            .with(CPU_PER_HANDSHAKE, cpu.as_secs_f64() * 1e6 / count)
            .with(HANDSHAKES, count / began.elapsed().as_secs_f64()))
    }
}
