//! Reads wire types directly from borrowed bytes, without allocating, to keep the cost during a measurement low.

use anyhow::{Result, bail};

/// A position in the bytes of a message.
#[derive(Clone, Debug)]
pub(crate) struct Cursor<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor at the start of `bytes`.
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    /// The number of bytes read so far.
    pub(crate) fn position(&self) -> usize {
        self.position
    }

    /// Reads the next `count` bytes.
    ///
    /// # Errors
    /// If there are fewer.
    pub(crate) fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let Some(taken) = self
            .bytes
            .get(self.position..)
            .and_then(|rest| rest.get(..count))
        else {
            bail!(
                "cannot read {count} bytes at position {} of {}",
                self.position,
                self.bytes.len()
            );
        };

        self.position += count;
        Ok(taken)
    }

    /// Reads an 8-bit integer.
    ///
    /// # Errors
    /// If the input ends.
    pub(crate) fn int8(&mut self) -> Result<i8> {
        Ok(i8::from_be_bytes(self.take(1)?.try_into()?))
    }

    /// Reads a 16-bit integer.
    ///
    /// # Errors
    /// If the input ends.
    pub(crate) fn int16(&mut self) -> Result<i16> {
        Ok(i16::from_be_bytes(self.take(2)?.try_into()?))
    }

    /// Reads a 32-bit integer.
    ///
    /// # Errors
    /// If the input ends.
    pub(crate) fn int32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }

    /// Reads a 64-bit integer.
    ///
    /// # Errors
    /// If the input ends.
    pub(crate) fn int64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into()?))
    }

    /// Reads an unsigned varint.
    ///
    /// # Errors
    /// If the input ends or the varint is too long.
    pub(crate) fn varint(&mut self) -> Result<u32> {
        let mut value = 0_u32;
        for shift in (0..35).step_by(7) {
            let byte = self.take(1)?[0];
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }

        bail!("the varint is too long")
    }

    /// Reads the length of a compact array, string or byte sequence; `None` for null.
    ///
    /// # Errors
    /// If the input ends or the length is too long.
    pub(crate) fn length(&mut self) -> Result<Option<usize>> {
        Ok(self.varint()?.checked_sub(1).map(|length| length as usize))
    }

    /// Reads a compact string or byte sequence; empty for null.
    ///
    /// # Errors
    /// If the input ends.
    pub(crate) fn compact(&mut self) -> Result<&'a [u8]> {
        let length = self.length()?.unwrap_or(0);
        self.take(length)
    }

    /// Reads a string with a 16-bit length; empty for null.
    ///
    /// # Errors
    /// If the input ends.
    pub(crate) fn short_string(&mut self) -> Result<&'a [u8]> {
        let length = self.int16()?;
        self.take(usize::try_from(length).unwrap_or(0))
    }

    /// Skips tagged fields.
    ///
    /// # Errors
    /// If the input ends.
    pub(crate) fn tagged_fields(&mut self) -> Result<()> {
        for _ in 0..self.varint()? {
            self.varint()?;
            let size = self.varint()? as usize;
            self.take(size)?;
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::Writer;

    use super::*;

    #[test]
    fn written_values_are_read_back() {
        let mut writer = Writer::new();
        writer.int16(-2);
        writer.int64(1 << 40);
        writer.string("topic", true);
        writer.null_bytes(true);
        writer.string("client", false);
        writer.unsigned_varint(300);
        writer.unsigned_varint(0);
        writer.int32(5);

        let bytes = writer.into_bytes();
        let mut cursor = Cursor::new(&bytes);
        assert_eq!(
            (cursor.int16().unwrap(), cursor.int64().unwrap()),
            (-2, 1 << 40)
        );
        assert_eq!(cursor.compact().unwrap(), b"topic");
        assert_eq!(cursor.compact().unwrap(), b"");
        assert_eq!(cursor.short_string().unwrap(), b"client");
        assert_eq!(cursor.varint().unwrap(), 300);

        cursor.tagged_fields().unwrap();
        assert_eq!(cursor.int32().unwrap(), 5);
        assert_eq!(cursor.position(), bytes.len());
        assert!(cursor.take(1).is_err());
    }
}
