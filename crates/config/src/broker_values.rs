//! The values of all broker properties, by name.

use crate::property::{Property, Scope, properties};
use crate::value::Value;

/// The values of all broker properties, in the order of the property table.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct BrokerValues(Vec<Value>);

impl BrokerValues {
    pub(crate) fn defaults() -> Self {
        Self(
            properties()
                .of(Scope::Broker)
                .iter()
                .map(Property::default_value)
                .collect(),
        )
    }

    fn index(name: &str) -> Option<usize> {
        properties()
            .of(Scope::Broker)
            .binary_search_by(|property| property.name.cmp(name))
            .ok()
    }

    pub(crate) fn set(&mut self, name: &str, value: Value) {
        if let Some(index) = Self::index(name) {
            self.0[index] = value;
        }
    }

    pub(crate) fn get(&self, name: &str) -> &Value {
        Self::index(name).map_or(&Value::Null, |index| &self.0[index])
    }

    pub(crate) fn number(&self, name: &str) -> Option<i64> {
        self.get(name).as_i64()
    }

    pub(crate) fn list(&self, name: &str) -> &[String] {
        match self.get(name) {
            Value::List(entries) => entries,
            _ => &[],
        }
    }

    pub(crate) fn string(&self, name: &str) -> Option<&str> {
        match self.get(name) {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }
}
