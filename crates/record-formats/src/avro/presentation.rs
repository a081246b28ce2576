//! How the values of each type appear in JSON. The decoder and the encoder share this, so that they agree.

use dohle_schemas::avro::{self, Declaration, Type};
use dohle_schemas::json::Json;

use super::temporal::Temporal;

/// A schema with the presentation of each of its types, which is too costly to find for each value.
#[derive(Debug)]
pub(crate) struct Schema {
    pub(super) model: avro::Schema,
    presentations: Vec<Presentation>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Presentation {
    /// As the kind of the type suggests. Bytes are in Base64.
    Plain,
    Temporal(Temporal),
    Decimal {
        precision: Option<i64>,
        scale: i64,
    },
    Uuid,
    /// With more than one branch besides null, the value of a union needs the name of its branch.
    NamedBranch,
}

impl Schema {
    pub(crate) fn new(model: avro::Schema) -> Self {
        let presentations = model
            .declarations()
            .iter()
            .map(|it| presentation(&model, it))
            .collect();

        Self {
            model,
            presentations,
        }
    }

    /// The kind and the presentation of the definition that an index stands for.
    pub(super) fn get(&self, index: usize) -> (&Type, Presentation) {
        (
            &self.model.definition(index).kind,
            self.presentations[self.model.resolve(index)],
        )
    }

    /// For a schema of mere bytes, the registry's serializers leave out the length.
    pub(super) fn is_mere_bytes(&self) -> bool {
        matches!(
            self.get(self.model.root()),
            (Type::Bytes, Presentation::Plain)
        )
    }

    pub(super) fn is_null(&self, index: usize) -> bool {
        matches!(self.model.definition(index).kind, Type::Null)
    }
}

/// Avro's specification has readers ignore the logical types that they do not know.
fn presentation(model: &avro::Schema, declaration: &Declaration) -> Presentation {
    let logical_type = declaration.property("logicalType").and_then(Json::as_str);
    let special = match (&declaration.kind, logical_type) {
        (Type::Int | Type::Long, Some(name)) => Temporal::named(name).map(Presentation::Temporal),
        (Type::Bytes | Type::Fixed(_), Some("decimal")) => {
            let precision = declaration.property("precision").and_then(Json::as_i64);
            let scale = declaration.property("scale").map_or(Some(0), Json::as_i64);
            scale.map(|scale| Presentation::Decimal { precision, scale })
        }
        (Type::Bytes | Type::Fixed(_), Some("uuid")) => Some(Presentation::Uuid),
        (Type::Union(branches), _) => {
            let others = branches
                .iter()
                .filter(|it| !matches!(model.definition(**it).kind, Type::Null));
            (others.count() > 1).then_some(Presentation::NamedBranch)
        }
        _ => None,
    };

    special.unwrap_or(Presentation::Plain)
}
