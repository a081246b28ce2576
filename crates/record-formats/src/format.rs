//! The formats, with their names.

/// How bytes are read. Numbers are big-endian, as Kafka's serializers write them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Format {
    /// UTF-8.
    Text,
    /// JSON in UTF-8.
    Json,
    /// Any bytes, as pairs of hexadecimal digits with spaces between them.
    Hex,
    /// A signed integer of 2 bytes.
    Int16,
    /// A signed integer of 4 bytes.
    Int32,
    /// A signed integer of 8 bytes.
    Int64,
    /// A floating-point number of 4 bytes.
    Float,
    /// A floating-point number of 8 bytes.
    Double,
    /// A UUID of 16 bytes.
    Uuid,
    /// A record of `__consumer_offsets`, `__transaction_state` or `__share_group_state`.
    Internal,
    /// Avro, Protobuf or JSON Schema, with the id of a schema in a registry.
    SchemaRegistry,
    /// Protobuf without a schema, with numbers for the names of fields.
    Protobuf,
}

impl Format {
    /// All formats, in the order of a menu.
    pub const ALL: [Self; 12] = [
        Self::Text,
        Self::Json,
        Self::Hex,
        Self::Int16,
        Self::Int32,
        Self::Int64,
        Self::Float,
        Self::Double,
        Self::Uuid,
        Self::Internal,
        Self::SchemaRegistry,
        Self::Protobuf,
    ];

    /// The name in addresses and files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
            Self::Hex => "hex",
            Self::Int16 => "int16",
            Self::Int32 => "int32",
            Self::Int64 => "int64",
            Self::Float => "float",
            Self::Double => "double",
            Self::Uuid => "uuid",
            Self::Internal => "internal",
            Self::SchemaRegistry => "schema-registry",
            Self::Protobuf => "protobuf",
        }
    }

    /// The format with this [`name`](Self::name).
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name() == name)
    }

    /// The name for people.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Text => "Text",
            Self::Json => "JSON",
            Self::Hex => "Hex",
            Self::Int16 => "Int16",
            Self::Int32 => "Int32",
            Self::Int64 => "Int64",
            Self::Float => "Float",
            Self::Double => "Double",
            Self::Uuid => "UUID",
            Self::Internal => "Internal topic",
            Self::SchemaRegistry => "Schema registry",
            Self::Protobuf => "Protobuf without a schema",
        }
    }
}
