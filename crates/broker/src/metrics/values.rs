//! The values of metrics.

use std::sync::Arc;
use std::time::Duration;

use super::Definition;

/// One value of a metric.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A single number.
    Number(f64),
    /// The value of a [`Kind::Histogram`](super::Kind::Histogram).
    Histogram {
        /// The sum of all observations.
        sum: f64,
        /// The number of observations up to each bound, without those up to the bounds before it. The last bound is
        /// infinite.
        buckets: Vec<(f64, u64)>,
    },
}

/// A value and its labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The values of the labels, in the order of their names. Empty for a sum over all of them. Shared, because a
    /// partition has the same labels in many metrics.
    pub labels: Arc<[String]>,
    /// The value.
    pub value: Value,
}

/// The values of a metric.
#[derive(Debug)]
pub struct Family {
    /// The metric.
    pub definition: &'static Definition,
    /// The values of the metric.
    pub samples: Vec<Sample>,
}

/// The values collected so far.
#[derive(Debug, Default)]
pub struct Values(pub Vec<Family>);

impl Values {
    /// Adds a metric without labels.
    pub fn set(&mut self, definition: &'static Definition, value: impl Number) {
        self.all(definition, [([], value)]);
    }

    /// Adds a metric with one label.
    pub fn by_label<L: Into<String>, N: Number>(
        &mut self,
        definition: &'static Definition,
        samples: impl IntoIterator<Item = (L, N)>,
    ) {
        self.all(
            definition,
            samples
                .into_iter()
                .map(|(label, value)| ([label.into()], value)),
        );
    }

    /// Adds a metric with any labels.
    pub fn all<L: Into<Arc<[String]>>, N: Number>(
        &mut self,
        definition: &'static Definition,
        samples: impl IntoIterator<Item = (L, N)>,
    ) {
        let sample = |(labels, value): (L, N)| Sample {
            labels: labels.into(),
            value: Value::Number(value.number()),
        };
        self.0.push(Family {
            definition,
            samples: samples.into_iter().map(sample).collect(),
        });
    }
}

/// Anything that a metric can show. Integers are exact up to 2^53, which no metric reaches.
pub trait Number {
    /// The value as a floating point number.
    fn number(self) -> f64;
}

impl Number for f64 {
    fn number(self) -> f64 {
        self
    }
}

impl Number for usize {
    #[expect(clippy::cast_precision_loss, reason = "see above")]
    fn number(self) -> f64 {
        self as f64
    }
}

impl Number for u64 {
    #[expect(clippy::cast_precision_loss, reason = "see above")]
    fn number(self) -> f64 {
        self as f64
    }
}

impl Number for i64 {
    #[expect(clippy::cast_precision_loss, reason = "see above")]
    fn number(self) -> f64 {
        self as f64
    }
}

impl Number for i32 {
    fn number(self) -> f64 {
        f64::from(self)
    }
}

impl Number for bool {
    fn number(self) -> f64 {
        f64::from(u8::from(self))
    }
}

/// In seconds.
impl Number for Duration {
    fn number(self) -> f64 {
        self.as_secs_f64()
    }
}
