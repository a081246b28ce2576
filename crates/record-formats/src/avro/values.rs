//! Writes an Avro value as JSON.

use dohle_schemas::avro::Type;
use uuid::Uuid;

use super::presentation::{Presentation, Schema};
use crate::error::FormatError;
use crate::output::{Output, Written, deeper};
use crate::varint;

/// Writes the one value that the bytes hold.
pub(crate) fn write(schema: &Schema, bytes: &[u8], output: &mut Output) -> Written {
    let mut reader = Reader {
        schema,
        input: bytes,
        output,
    };

    if schema.is_mere_bytes() {
        return reader.output.base64(bytes);
    }

    reader.value(schema.model.root(), 0)?;

    if reader.input.is_empty() {
        Ok(())
    } else {
        Err(FormatError::TrailingBytes(reader.input.len()))
    }
}

struct Reader<'a> {
    schema: &'a Schema,
    input: &'a [u8],
    output: &'a mut Output,
}

impl<'a> Reader<'a> {
    fn value(&mut self, index: usize, depth: usize) -> Written {
        let schema = self.schema;
        let depth = deeper(depth)?;

        let (kind, presentation) = schema.get(index);
        match kind {
            Type::Null => self.output.push("null"),
            Type::Boolean => match varint::fixed(&mut self.input)? {
                [byte @ (0 | 1)] => self.output.literal(byte == 1),
                _ => Err(FormatError::Malformed("a boolean is neither 0 nor 1")),
            },
            Type::Int | Type::Long => {
                let value = varint::signed(&mut self.input)?;
                let text = if let Presentation::Temporal(temporal) = presentation {
                    temporal.text(value)
                } else {
                    None
                };

                match text {
                    Some(text) => self.output.string(&text),
                    None => self.output.literal(value),
                }
            }
            Type::Float => self
                .output
                .float(f32::from_le_bytes(varint::fixed(&mut self.input)?)),
            Type::Double => self
                .output
                .double(f64::from_le_bytes(varint::fixed(&mut self.input)?)),
            Type::String => self.string().and_then(|text| self.output.string(text)),
            Type::Bytes => self
                .bytes()
                .and_then(|bytes| self.binary(bytes, presentation)),
            Type::Fixed(size) => {
                varint::take(&mut self.input, *size).and_then(|it| self.binary(it, presentation))
            }
            Type::Enum(symbols) => {
                let symbol =
                    self.choice(&symbols.symbols, "an enum has no symbol with this index")?;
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
            Type::Record(record) => {
                self.output.push("{")?;
                record
                    .fields
                    .iter()
                    .try_for_each(|field| self.member(&field.name, field.type_index, depth))?;

                self.output.push("}")
            }
            Type::Union(branches) => {
                let branch = *self.choice(branches, "a union has no branch with this index")?;
                let needs_name =
                    matches!(presentation, Presentation::NamedBranch) && !schema.is_null(branch);
                if !needs_name {
                    return self.value(branch, depth);
                }

                self.output.push("{")?;
                self.member(&schema.model.definition(branch).name, branch, depth)?;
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
        str::from_utf8(self.bytes()?)
            .map_err(|_| FormatError::Malformed("a string is not valid UTF-8"))
    }

    fn choice<'b, T>(
        &mut self,
        choices: &'b [T],
        missing: &'static str,
    ) -> Result<&'b T, FormatError> {
        let index = usize::try_from(varint::signed(&mut self.input)?).ok();
        index
            .and_then(|index| choices.get(index))
            .ok_or(FormatError::Malformed(missing))
    }

    fn binary(&mut self, bytes: &[u8], presentation: Presentation) -> Written {
        match (presentation, Uuid::from_slice(bytes)) {
            (Presentation::Decimal { scale, .. }, _) => self.output.decimal(bytes, scale),
            (Presentation::Uuid, Ok(uuid)) => self.output.string(&uuid.to_string()),
            _ => self.output.base64(bytes),
        }
    }

    /// Reads the items of an array or a map.
    fn blocks(
        &mut self,
        [open, close]: [&str; 2],
        mut item: impl FnMut(&mut Self) -> Written,
    ) -> Written {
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
