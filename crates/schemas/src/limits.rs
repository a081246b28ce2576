//! What a schema may cost.

/// The size of the text of one schema.
pub const TEXT_BYTES_MAX: usize = 1024 * 1024;
/// The number of direct and indirect references of a schema.
pub const REFERENCES_MAX: usize = 200;
/// The size of the texts of a schema and all its references.
pub const TOTAL_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The number of types, fields and symbols of a schema with its references.
pub const DECLARATIONS_MAX: usize = 50_000;
/// The size of the name of a type with its namespace. Without a limit, short names in a long namespace would take
/// quadratic memory.
pub const NAME_BYTES_MAX: usize = 512;
/// The levels of nesting in a text, and in a comparison. Recursion to this depth fits into a stack of 2 MiB.
pub const DEPTH_MAX: usize = 200;
/// The steps of all comparisons for one request, beyond [those for their size](crate::Effort::allow_for). A step
/// compares two types, fields or values.
pub const STEPS_MAX: u64 = 2_000_000;
/// The number of incompatibilities that a comparison reports.
pub const INCOMPATIBILITIES_MAX: usize = 20;
