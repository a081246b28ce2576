//! Metrics for Prometheus and health checks, over HTTP.

use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use dohle_broker::metrics::{Family, HealthError, Kind, NodeMonitor, Sample, Value, Values};
use dohle_config::ServerConfig;
use dohle_http::server::{self, Addresses, Port, ServerOptions, Service};
use dohle_seams::{Environment, Offload, OffloadExt};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

use crate::process_metrics;

/// How long a request may take. A client that is slower is disconnected.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// The most connections at a time. Further connections wait.
const CONNECTIONS_MAX: usize = 32;

const TEXT: &str = "text/plain; charset=utf-8";
/// The format that every version of Prometheus reads.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

const INDEX: &str = "\
/metrics            metrics for Prometheus
/health/live        200 while the process works
/health/ready       200 while the node does its work, otherwise 503 and the reason
/health/caught-up   200 once the node has caught up after its start, until then 503 and the reason
";

const LOCAL_ONLY: &str = "\
Only the node's own machine or container gets the metrics, which have the names of topics and groups. To open them, set
monitoring.listener without monitoring.metrics.local.only.
";

type Page = (StatusCode, &'static str, Bytes);

/// Where metrics and health are served, and to whom. A `monitoring.listener` beyond loopback is the operator's choice
/// to show the metrics without a login.
pub(crate) struct MonitoringPort {
    port: Port,
    /// Whether other machines get only the health checks.
    has_local_metrics: bool,
}

impl MonitoringPort {
    /// Reads the settings. `None` if the node has no such port. Blocks.
    ///
    /// # Errors
    /// If a value cannot be used.
    pub(crate) fn new(config: &ServerConfig) -> anyhow::Result<Option<Self>> {
        if config.monitoring_listener().is_none() {
            return Ok(None);
        }

        let text = |name: &str| {
            let value = config.static_values().get(&format!("monitoring.{name}"))?;
            Some(value.trim().to_owned()).filter(|value| !value.is_empty())
        };

        Ok(Some(Self {
            port: Port::read(Service::Monitoring, &text)?,
            has_local_metrics: Service::Monitoring.flag("metrics.local.only", &text)?,
        }))
    }

    /// The reason why a request gets no metrics. `local` is the address that its caller has connected to.
    fn refusal<B>(&self, local: IpAddr, request: &Request<B>) -> Option<String> {
        let checked = match (self.has_local_metrics, local.to_canonical().is_loopback()) {
            (true, false) => return Some(LOCAL_ONLY.to_owned()),
            (true, true) => self.port.require_own_host(local, request.headers()),
            (false, _) => self.port.check_host(local, request.headers()),
        };

        checked.err().map(|error| format!("{error}\n"))
    }
}

/// The listener for metrics and health. It answers while the node is still starting.
#[derive(Clone)]
pub(crate) struct Monitoring {
    node: Arc<OnceLock<NodeMonitor>>,
    offload: Arc<dyn Offload>,
}

impl Monitoring {
    /// Listens on the port, if there is one. A busy port is only logged, because nodes on one machine share the
    /// default.
    pub(crate) fn start(port: Option<MonitoringPort>, environment: &Environment) -> Self {
        let monitoring = Self {
            node: Arc::default(),
            offload: Arc::clone(&environment.offload),
        };

        if let Some(port) = port
            && let Err(error) = monitoring.listen(port, environment)
        {
            tracing::warn!(%error, "no metrics and no health checks: cannot listen on monitoring.listener");
        }

        monitoring
    }

    fn listen(&self, port: MonitoringPort, environment: &Environment) -> anyhow::Result<()> {
        let listener = port.port.bind()?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;

        let address = listener.local_addr()?.to_string();
        tracing::info!(address, "serving metrics and health over HTTP");

        environment
            .data_runtime
            .spawn(self.clone().accept(listener, port));
        Ok(())
    }

    /// Shows the state of a running node from now on.
    pub(crate) fn observe(&self, node: NodeMonitor) {
        drop(self.node.set(node));
    }

    async fn accept(self, listener: TcpListener, port: MonitoringPort) {
        let options = ServerOptions {
            name: "monitoring",
            tls: port.port.tls(),
            connections_max: CONNECTIONS_MAX,
            head_time_max: REQUEST_MAX,
            single_request_time_max: Some(2 * REQUEST_MAX),
        };

        let monitoring = &self;
        let respond = |addresses: Addresses, request: Request<Incoming>| {
            let refusal = port.refusal(addresses.local, &request);
            async move { monitoring.respond(&request, refusal).await }
        };
        server::serve(listener, options, std::future::pending(), respond).await;
    }

    /// `refusal` keeps only the metrics from a caller, because health checks name any host.
    async fn respond<B>(
        &self,
        request: &Request<B>,
        refusal: Option<String>,
    ) -> Response<Full<Bytes>> {
        let (status, content_type, body) = match *request.method() {
            // HAProxy's checks use OPTIONS by default.
            Method::GET | Method::HEAD | Method::OPTIONS => self.page(request, refusal).await,
            _ => (
                StatusCode::METHOD_NOT_ALLOWED,
                TEXT,
                "only GET, HEAD and OPTIONS are supported\n".into(),
            ),
        };

        let mut response = Response::new(Full::new(body));
        *response.status_mut() = status;
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(content_type));

        if status == StatusCode::METHOD_NOT_ALLOWED {
            response
                .headers_mut()
                .insert(ALLOW, HeaderValue::from_static("GET, HEAD, OPTIONS"));
        }

        response
    }

    async fn page<B>(&self, request: &Request<B>, refusal: Option<String>) -> Page {
        match request.uri().path() {
            "/" => (StatusCode::OK, TEXT, INDEX.into()),
            "/health/live" => (StatusCode::OK, TEXT, "live\n".into()),
            "/health/ready" => match self
                .node
                .get()
                .ok_or(HealthError::Starting)
                .and_then(NodeMonitor::check_ready)
            {
                Ok(()) => (StatusCode::OK, TEXT, "ready\n".into()),
                Err(reason) => (
                    StatusCode::SERVICE_UNAVAILABLE,
                    TEXT,
                    format!("not ready: {reason}\n").into(),
                ),
            },
            "/health/caught-up" => {
                let node = self.node.get().cloned();
                // Examines all partitions.
                let check = move || node.ok_or(HealthError::Starting)?.check_caught_up();
                match self.offload.run(check).await {
                    Ok(()) => (StatusCode::OK, TEXT, "caught up\n".into()),
                    Err(reason) => (
                        StatusCode::SERVICE_UNAVAILABLE,
                        TEXT,
                        format!("not caught up: {reason}\n").into(),
                    ),
                }
            }
            "/metrics" => {
                if let Some(refusal) = refusal {
                    return (StatusCode::FORBIDDEN, TEXT, refusal.into());
                }

                let accepted = request
                    .headers()
                    .get(ACCEPT)
                    .and_then(|value| value.to_str().ok())
                    .unwrap_or_default();
                let is_open = accepted.contains("application/openmetrics-text");

                let mut families = match self.node.get() {
                    Some(node) => node.scrape().await,
                    None => Vec::new(),
                };

                // The text of a large node has megabytes.
                let write = move || {
                    let mut values = Values::default();
                    process_metrics::read(&mut values);
                    families.append(&mut values.0);
                    exposition(families)
                };

                let text = self
                    .offload
                    .run(move || if is_open { write() } else { plain(&write()) })
                    .await;

                (
                    StatusCode::OK,
                    if is_open { OPEN_METRICS } else { PROMETHEUS },
                    text.into(),
                )
            }
            _ => (
                StatusCode::NOT_FOUND,
                TEXT,
                format!("there is no such page. There are:\n{INDEX}").into(),
            ),
        }
    }
}

/// Values for the text format.
#[derive(Debug)]
struct MetricValues(Vec<Family>);

impl Collector for MetricValues {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for Family {
            definition,
            samples,
        } in &self.0
        {
            let kind = match definition.kind {
                Kind::Gauge => MetricType::Gauge,
                Kind::Counter => MetricType::Counter,
                Kind::Count => MetricType::Unknown,
                Kind::Histogram => MetricType::Histogram,
            };

            for name in definition.names() {
                // The library adds the suffix again.
                let name = name.strip_suffix("_total").unwrap_or(name);
                let mut metric = encoder.encode_descriptor(name, definition.meaning, None, kind)?;
                for Sample { labels, value } in samples {
                    let names = definition.labels.iter().copied();
                    let labels: Vec<(&str, &str)> =
                        names.zip(labels.iter().map(String::as_str)).collect();
                    if labels.is_empty() {
                        write(&mut metric, definition.kind, value)?;
                    } else {
                        write(&mut metric.encode_family(&labels)?, definition.kind, value)?;
                    }
                }
            }
        }

        Ok(())
    }
}

/// There are no exemplars, and so none with labels.
type NoLabels = [(&'static str, &'static str); 0];

fn write(metric: &mut MetricEncoder<'_>, kind: Kind, value: &Value) -> fmt::Result {
    match value {
        Value::Number(number) if kind == Kind::Counter => {
            metric.encode_counter::<NoLabels, f64, f64>(number, None)
        }
        Value::Number(number) => metric.encode_gauge(number),
        Value::Histogram { sum, buckets } => {
            let count = buckets.iter().map(|(_, count)| count).sum();
            metric.encode_histogram::<NoLabels>(*sum, count, buckets, None)
        }
    }
}

fn exposition(families: Vec<Family>) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(MetricValues(families)));
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = encode(&mut text, &registry);
    text
}

/// Turns OpenMetrics into the older text format, where a counter is declared under the name of its samples and a metric
/// of unknown type is called untyped. Agents that read only this format drop a metric that is declared otherwise.
fn plain(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());

    // Precedes the type.
    let mut help = None;
    for line in open_metrics.lines() {
        if let Some(declaration) = line.strip_prefix("# HELP ") {
            help = declaration.split_once(' ');
        } else if let Some((name, kind)) = line
            .strip_prefix("# TYPE ")
            .and_then(|rest| rest.split_once(' '))
        {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "unknown" => ("", "untyped"),
                _ => ("", kind),
            };

            if let Some((_, meaning)) = help.take() {
                text.extend(["# HELP ", name, suffix, " ", meaning, "\n"]);
            }

            text.extend(["# TYPE ", name, suffix, " ", kind, "\n"]);
        } else {
            text.extend([line, "\n"]);
        }
    }

    text
}

#[cfg(test)]
mod tests {
    use dohle_broker::metrics;
    use http_body_util::BodyExt;

    use super::*;

    async fn get(
        monitoring: &Monitoring,
        method: Method,
        path: &str,
        accept: &'static str,
    ) -> (u16, String, String) {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(ACCEPT, accept)
            .body(())
            .unwrap();

        let response = monitoring.respond(&request, None).await;
        let content_type = response.headers()[CONTENT_TYPE]
            .to_str()
            .unwrap()
            .to_owned();

        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (
            status,
            content_type,
            String::from_utf8(body.to_vec()).unwrap(),
        )
    }

    #[tokio::test]
    async fn node_that_starts_is_live_but_not_ready() {
        let runtime = tokio::runtime::Handle::current();
        let monitoring = Monitoring::start(None, &Environment::live(runtime.clone(), runtime));
        let ask = async |path| get(&monitoring, Method::GET, path, "*/*").await;
        assert_eq!(ask("/health/live").await.0, 200);
        assert_eq!(
            ask("/health/ready").await,
            (
                503,
                TEXT.to_owned(),
                "not ready: the node is starting\n".to_owned()
            )
        );

        let starting = (
            503,
            TEXT.to_owned(),
            "not caught up: the node is starting\n".to_owned(),
        );
        assert_eq!(ask("/health/caught-up").await, starting);

        let (status, content_type, metrics) = ask("/metrics").await;
        assert_eq!((status, &*content_type), (200, PROMETHEUS));
        assert!(
            metrics.contains("\nprocess_cpu_seconds_total "),
            "{metrics}"
        );
        assert_eq!(ask("/favicon.ico").await.0, 404);
        assert_eq!(
            get(&monitoring, Method::OPTIONS, "/health/live", "*/*")
                .await
                .0,
            200
        );
        assert_eq!(
            get(&monitoring, Method::OPTIONS, "/health/ready", "*/*")
                .await
                .0,
            503
        );
        assert_eq!(
            get(&monitoring, Method::POST, "/metrics", "*/*").await.0,
            405
        );

        let open = get(
            &monitoring,
            Method::GET,
            "/metrics",
            "application/openmetrics-text;version=1.0.0,*/*;q=0.1",
        )
        .await;

        assert_eq!(open.1, OPEN_METRICS);
    }

    #[test]
    fn local_metrics_are_refused_to_other_machines() {
        for (setting, local, host, is_served) in [
            ("false", [192, 0, 2, 1], "kafka", true),
            ("true", [192, 0, 2, 1], "localhost", false),
            ("true", [127, 0, 0, 1], "localhost", true),
            ("true", [127, 0, 0, 1], "rebound.example", false),
        ] {
            let request = Request::builder().header("host", host).body(()).unwrap();
            let mut settings = dohle_config::Settings::built_in();
            settings.set_override("monitoring.listener=:9404").unwrap();
            settings
                .set_override(&format!("monitoring.metrics.local.only={setting}"))
                .unwrap();
            let config = ServerConfig::resolve(&settings).unwrap().0;

            let port = MonitoringPort::new(&config).unwrap().unwrap();
            assert_eq!(port.refusal(local.into(), &request).is_none(), is_served);
        }
    }

    fn sample(labels: &[&str], value: Value) -> Sample {
        Sample {
            labels: labels.iter().map(|label| (*label).to_owned()).collect(),
            value,
        }
    }

    #[test]
    fn labels_are_escaped() {
        let samples = vec![sample(&["a\"b"], Value::Number(2.0))];
        let text = exposition(vec![Family {
            definition: &metrics::GROUPS,
            samples,
        }]);
        assert!(
            text.contains("# TYPE dohle_groups gauge\ndohle_groups{state=\"a\\\"b\"} 2.0\n"),
            "{text}"
        );
    }

    #[test]
    fn counters_have_a_sum_and_both_names() {
        let samples = vec![
            sample(&[], Value::Number(3.0)),
            sample(&["t"], Value::Number(1.0)),
        ];
        let text = exposition(vec![
            Family {
                definition: &metrics::BYTES_IN,
                samples,
            },
            Family {
                definition: &metrics::RAFT_REQUESTS,
                samples: vec![sample(&[], Value::Number(4.0))],
            },
        ]);

        for line in [
            "# TYPE kafka_server_brokertopicmetrics_bytesin counter",
            "kafka_server_brokertopicmetrics_bytesin_total 3.0",
            "kafka_server_brokertopicmetrics_bytesin_total{topic=\"t\"} 1.0",
            "kafka_server_raftchannelmetrics_request_total 4.0",
            "kafka_server_raft_channel_metrics_request_total 4.0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
    }

    #[test]
    fn plain_text_declares_the_names_of_the_samples() {
        let families = [
            (&metrics::BYTES_IN, 3.0),
            (&metrics::REQUEST_COUNT, 4.0),
            (&metrics::GROUPS, 5.0),
        ];
        let families = families.map(|(definition, value)| Family {
            definition,
            samples: vec![sample(&["t"], Value::Number(value))],
        });
        let text = plain(&exposition(families.into()));
        let declared: Vec<_> = text
            .lines()
            .filter_map(|line| line.strip_prefix("# TYPE "))
            .collect();

        let expected = [
            "kafka_server_brokertopicmetrics_bytesin_total counter",
            "kafka_network_requestmetrics_totaltimems_count untyped",
            "dohle_groups gauge",
        ];
        assert_eq!(declared, expected, "{text}");
        assert!(
            text.contains("\nkafka_server_brokertopicmetrics_bytesin_total{topic=\"t\"} 3.0\n"),
            "{text}"
        );
        assert!(
            text.starts_with("# HELP kafka_server_brokertopicmetrics_bytesin_total "),
            "{text}"
        );
    }

    #[test]
    fn histogram_is_cumulative() {
        let value = Value::Histogram {
            sum: 0.5,
            buckets: vec![(0.1, 2), (f64::INFINITY, 1)],
        };
        let text = exposition(vec![Family {
            definition: &metrics::REQUEST_DURATIONS,
            samples: vec![sample(&["Fetch"], value)],
        }]);
        for line in [
            "dohle_request_duration_seconds_bucket{le=\"0.1\",request=\"Fetch\"} 2",
            "dohle_request_duration_seconds_bucket{le=\"+Inf\",request=\"Fetch\"} 3",
            "dohle_request_duration_seconds_count{request=\"Fetch\"} 3",
            "dohle_request_duration_seconds_sum{request=\"Fetch\"} 0.5",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
    }
}
