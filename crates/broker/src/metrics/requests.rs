//! The metrics of connections and requests.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_network::{RequestKind, RequestStatistics};
use dohle_protocol::{ApiKey, ErrorCode};

use super::*;

/// The quantiles of Kafka's histograms, with the labels that the rule files give to them.
const QUANTILES: [(&str, f64); 6] = [
    ("0.50", 0.5),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
];
/// The upper bounds of the histogram's buckets, in microseconds.
const BOUNDS_US: [u64; 14] = [
    250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    5_000_000, 30_000_000,
];

/// Kafka's name of a kind of request.
fn name(kind: RequestKind) -> String {
    match ApiKey::from_code(kind.api_key) {
        Some(ApiKey::Fetch) if kind.is_replication => "FetchFollower".to_owned(),
        Some(ApiKey::Fetch) => "FetchConsumer".to_owned(),
        Some(key) => key.name().to_owned(),
        None => kind.api_key.to_string(),
    }
}

/// Adds all metrics of requests. `before` are earlier values, for the recent quantiles.
pub(super) fn requests(
    values: &mut Values,
    now: &BTreeMap<RequestKind, RequestStatistics>,
    before: &BTreeMap<RequestKind, RequestStatistics>,
    errors: BTreeMap<(ApiKey, i16), u64>,
) {
    // As in Kafka, requests of unsupported APIs are left out.
    let now: Vec<_> = now
        .iter()
        .filter(|(kind, _)| ApiKey::from_code(kind.api_key).is_some())
        .collect();
    let by_version = now.iter().flat_map(|(kind, statistics)| {
        statistics
            .by_version
            .iter()
            .map(|(version, count)| (vec![name(**kind), version.to_string()], *count))
    });

    values.all(&REQUESTS, by_version);
    values.by_label(
        &REQUEST_COUNT,
        now.iter()
            .map(|(kind, statistics)| (name(**kind), statistics.count())),
    );

    let quantiles = now.iter().flat_map(|(kind, statistics)| {
        let recent = match before.get(kind) {
            Some(before) => statistics
                .times
                .checked_sub(&before.times)
                .unwrap_or_else(|_| statistics.times.clone()),
            None => statistics.times.clone(),
        };

        QUANTILES.into_iter().filter_map(move |(label, quantile)| {
            let bucket = recent.quantile_bucket(quantile).ok().flatten()?;
            Some((
                vec![name(**kind), label.to_owned()],
                bucket.end().number() / 1000.0,
            ))
        })
    });

    let quantiles: Vec<_> = quantiles.collect();
    values.all(&REQUEST_TIMES, quantiles);

    let samples = now.iter().map(|(kind, statistics)| Sample {
        labels: [name(**kind)].into(),
        value: histogram(statistics),
    });
    values.0.push(Family {
        definition: &REQUEST_DURATIONS,
        samples: samples.collect(),
    });

    let errors = errors.into_iter().map(|((key, code), count)| {
        let error = ErrorCode::from_code(code)
            .map_or_else(|| code.to_string(), |error| error.name().to_owned());
        (vec![key.name().to_owned(), error], count)
    });
    values.all(&REQUEST_ERRORS, errors);
}

fn histogram(statistics: &RequestStatistics) -> Value {
    let mut counts = [0; BOUNDS_US.len() + 1];
    for bucket in &statistics.times {
        counts[BOUNDS_US.partition_point(|bound| *bound < bucket.start())] += bucket.count();
    }

    let bounds = BOUNDS_US
        .iter()
        .map(|bound| Duration::from_micros(*bound).as_secs_f64())
        .chain([f64::INFINITY]);

    Value::Histogram {
        sum: statistics.total.as_secs_f64(),
        buckets: bounds.zip(counts).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_fall_into_the_buckets_of_both_forms() {
        let kind = RequestKind {
            api_key: ApiKey::Fetch.code(),
            is_replication: true,
        };
        let mut statistics = RequestStatistics::default();
        statistics.by_version.insert(17, 100);
        statistics.total = Duration::from_secs(1);

        for time_us in 1..=100 {
            statistics.times.increment(time_us * 100).unwrap();
        }

        let mut values = Values::default();
        let errors = BTreeMap::from([((ApiKey::Produce, 3), 7)]);
        requests(
            &mut values,
            &BTreeMap::from([(kind, statistics)]),
            &BTreeMap::new(),
            errors,
        );

        let samples = |definition: &Definition| {
            &values
                .0
                .iter()
                .find(|family| family.definition.name == definition.name)
                .unwrap()
                .samples
        };

        assert_eq!(*samples(&REQUESTS)[0].labels, ["FetchFollower", "17"]);
        assert_eq!(
            *samples(&REQUEST_ERRORS)[0].labels,
            ["Produce", "UNKNOWN_TOPIC_OR_PARTITION"]
        );

        let Sample {
            labels,
            value: Value::Number(median),
        } = &samples(&REQUEST_TIMES)[0]
        else {
            panic!()
        };

        assert_eq!(**labels, ["FetchFollower", "0.50"]);
        assert!((5.0..5.4).contains(median), "{median} ms");

        let Value::Histogram { sum, buckets } = &samples(&REQUEST_DURATIONS)[0].value else {
            panic!()
        };

        let total: u64 = buckets.iter().map(|(_, count)| count).sum();
        assert_eq!((*sum, total, buckets.len()), (1.0, 100, 15));
        assert_eq!(buckets[..2], [(0.00025, 2), (0.0005, 3)]);
    }
}
