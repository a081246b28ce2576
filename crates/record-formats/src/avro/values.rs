//! Writes an Avro value as JSON.

use chrono::DateTime;
use uuid::Uuid;

use super::schema::{Binary, Schema, Temporal, Type};
use crate::error::FormatError;
use crate::output::{Output, Written, deeper};
use crate::varint;

const SECONDS_PER_DAY: i64 = 86_400;

/// Writes the one value that the bytes hold.
pub(crate) fn write(schema: &Schema, bytes: &[u8], output: &mut Output) -> Written {
    let mut reader = Reader { schema, input: bytes, output };
    // For this schema, the registry's serializers leave out the length.
    if let Type::Bytes(None) = schema.get(schema.root).kind {
        return reader.output.base64(bytes);
    }
    reader.value(schema.root, 0)?;
    if reader.input.is_empty() { Ok(()) } else { Err(FormatError::TrailingBytes(reader.input.len())) }
}

struct Reader<'a> {
    schema: &'a Schema,
    input: &'a [u8],
    output: &'a mut Output,
}

impl<'a> Reader<'a> {
    fn value(&mut self, index: usize, depth: usize) -> Written {
        let (schema, depth) = (self.schema, deeper(depth)?);
        match &schema.get(index).kind {
            Type::Null => self.output.push("null"),
            Type::Boolean => match varint::fixed(&mut self.input)? {
                [byte @ (0 | 1)] => self.output.literal(byte == 1),
                _ => Err(FormatError::Malformed("a boolean is neither 0 nor 1")),
            },
            Type::Integer(logical) => {
                let value = varint::signed(&mut self.input)?;
                match logical.and_then(|logical| temporal_text(logical, value)) {
                    Some(text) => self.output.string(&text),
                    None => self.output.literal(value),
                }
            }
            Type::Float => self.output.float(f32::from_le_bytes(varint::fixed(&mut self.input)?)),
            Type::Double => self.output.double(f64::from_le_bytes(varint::fixed(&mut self.input)?)),
            Type::String => self.string().and_then(|text| self.output.string(text)),
            Type::Bytes(logical) => self.bytes().and_then(|bytes| self.binary(bytes, *logical)),
            Type::Fixed(size, logical) => varint::take(&mut self.input, *size).and_then(|it| self.binary(it, *logical)),
            Type::Enum(symbols) => {
                let symbol = self.choice(symbols, "an enum has no symbol with this index")?;
                self.output.string(symbol)
            }
            Type::Array(items) => self.blocks(["[", "]"], |reader| {
                reader.output.separator()?;
                reader.value(*items, depth)
            }),
            Type::Map(values) => self.blocks(["{", "}"], |reader| {
                let name = reader.string()?;
                reader.member(name, *values, depth)
            }),
            Type::Record(fields) => {
                self.output.push("{")?;
                fields.iter().try_for_each(|(name, field)| self.member(name, *field, depth))?;
                self.output.push("}")
            }
            Type::Union { branches, is_ambiguous } => {
                let branch = *self.choice(branches, "a union has no branch with this index")?;
                let declaration = schema.get(branch);
                if !is_ambiguous || matches!(declaration.kind, Type::Null) {
                    return self.value(branch, depth);
                }
                self.output.push("{")?;
                self.member(&declaration.name, branch, depth)?;
                self.output.push("}")
            }
            Type::Reference(target) => self.value(*target, depth),
        }
    }

    fn member(&mut self, name: &str, index: usize, depth: usize) -> Written {
        self.output.name(name)?;
        self.value(index, depth)
    }

    fn bytes(&mut self) -> Result<&'a [u8], FormatError> {
        let length = varint::signed(&mut self.input)?;
        varint::take(&mut self.input, length)
    }

    fn string(&mut self) -> Result<&'a str, FormatError> {
        str::from_utf8(self.bytes()?).map_err(|_| FormatError::Malformed("a string is not valid UTF-8"))
    }

    fn choice<'b, T>(&mut self, choices: &'b [T], missing: &'static str) -> Result<&'b T, FormatError> {
        let index = usize::try_from(varint::signed(&mut self.input)?).ok();
        index.and_then(|index| choices.get(index)).ok_or(FormatError::Malformed(missing))
    }

    fn binary(&mut self, bytes: &[u8], logical: Option<Binary>) -> Written {
        match (logical, Uuid::from_slice(bytes)) {
            (Some(Binary::Decimal { scale }), _) => self.output.decimal(bytes, scale),
            (Some(Binary::Uuid), Ok(uuid)) => self.output.string(&uuid.to_string()),
            _ => self.output.base64(bytes),
        }
    }

    /// Reads the items of an array or a map.
    fn blocks(&mut self, [open, close]: [&str; 2], mut item: impl FnMut(&mut Self) -> Written) -> Written {
        self.output.push(open)?;
        loop {
            let count = varint::signed(&mut self.input)?;
            if count == 0 {
                return self.output.push(close);
            }
            // A negative count announces the size of the block.
            if count < 0 {
                varint::signed(&mut self.input)?;
            }
            (0..count.unsigned_abs()).try_for_each(|_| item(self))?;
        }
    }
}

/// The text of a date or a time in ISO 8601. `None` if the value is out of range.
fn temporal_text(logical: Temporal, value: i64) -> Option<String> {
    let time = |per_second: i64| {
        let nanoseconds = value.rem_euclid(per_second) * (1_000_000_000 / per_second);
        Some(DateTime::from_timestamp(value.div_euclid(per_second), nanoseconds.try_into().ok()?)?.naive_utc())
    };
    Some(match logical {
        Temporal::Date => DateTime::from_timestamp(value.checked_mul(SECONDS_PER_DAY)?, 0)?.date_naive().to_string(),
        Temporal::Time(per_second) => {
            time(per_second).filter(|_| (0..SECONDS_PER_DAY * per_second).contains(&value))?.time().to_string()
        }
        Temporal::Timestamp(per_second) => time(per_second).map(|it| format!("{}T{}Z", it.date(), it.time()))?,
        Temporal::LocalTimestamp(per_second) => time(per_second).map(|it| format!("{}T{}", it.date(), it.time()))?,
    })
}
