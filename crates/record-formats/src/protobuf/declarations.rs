//! The declarations of a `.proto` file, before the names of types are resolved.

/// A file, whose name is its package, or a message.
#[derive(Default)]
pub(super) struct Scope {
    pub(super) name: String,
    pub(super) fields: Vec<Field>,
    /// In the order that message indexes count them.
    pub(super) messages: Vec<Scope>,
    pub(super) enums: Vec<Enum>,
    pub(super) is_map_entry: bool,
    /// Whether the serializers of this file leave out a single field that has its default value, as in proto3.
    pub(super) has_implicit_presence: bool,
}

#[derive(Default)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) number: u64,
    /// The name of a scalar type, or the relative or absolute name of a message or an enum.
    pub(super) type_name: String,
    pub(super) is_repeated: bool,
    /// Takes the place of the file's setting.
    pub(super) has_implicit_presence: Option<bool>,
}

#[derive(Default)]
pub(super) struct Enum {
    pub(super) name: String,
    pub(super) values: Vec<(i64, String)>,
}
