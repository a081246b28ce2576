//! What the samples of Avro and Protobuf have in common.

use dohle_schemas::json::Json;

/// The levels and the values of a sample, beyond which it has only what its schema requires.
const OPTIONAL_MAX: (usize, usize) = (8, 2_000);
/// The levels and the values at which a sample ends, even if it is then no value of its schema.
const REQUIRED_MAX: (usize, usize) = (32, 10_000);

/// Keeps a sample small. A few types that use each other can stand for billions of values.
pub(crate) struct Budget<T> {
    /// The types around the present value.
    path: Vec<T>,
    value_count: usize,
}

impl<T> Default for Budget<T> {
    fn default() -> Self {
        Self {
            path: Vec::new(),
            value_count: 0,
        }
    }
}

impl<T: PartialEq> Budget<T> {
    /// Begins a value of a type, which [`leave`](Self::leave) ends. Returns false instead if the budget is spent.
    pub(crate) fn enter(&mut self, kind: T) -> bool {
        if self.is_spent() {
            return false;
        }

        self.value_count += 1;
        self.path.push(kind);
        true
    }

    pub(crate) fn leave(&mut self) {
        self.path.pop();
    }

    pub(crate) fn is_spent(&self) -> bool {
        !self.is_below(REQUIRED_MAX)
    }

    /// Whether an optional value of a type is worth showing here.
    pub(crate) fn has_room_for(&self, kind: &T) -> bool {
        self.is_below(OPTIONAL_MAX) && !self.path.contains(kind)
    }

    fn is_below(&self, (depth, value_count): (usize, usize)) -> bool {
        self.path.len() < depth && self.value_count < value_count
    }
}

pub(crate) fn number(digits: &str) -> Json {
    Json::Number(digits.to_owned())
}
