//! The text of a settings file, whichever encoding an editor saved it in.

/// Why a file cannot be read as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// The file has the byte-order mark of UTF-32.
    #[error("the file is UTF-32: save it as UTF-8")]
    Utf32,
    /// The file claims to be UTF-8, but this line, counted from 1, is not.
    #[error(
        "the file has the byte-order mark of UTF-8, but line {0} is not UTF-8: save all of it as UTF-8"
    )]
    InvalidUtf8(usize),
    /// The file begins as UTF-16, but is not valid.
    #[error("the file is UTF-16 and damaged, or partly in another encoding: save it as UTF-8")]
    InvalidUtf16,
    /// The file contains zero bytes that are no part of UTF-16 with a byte-order mark.
    #[error(
        "the file contains zero bytes: it is not text, or is UTF-16 without a byte-order mark, or mixes encodings: save it as UTF-8"
    )]
    NotText,
}

/// The contents of a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    /// Text in UTF-8 or UTF-16, identified by a byte-order mark.
    Unicode(String),
    /// Bytes in an encoding that nothing identifies.
    Unidentified(Vec<u8>),
}

/// Decodes a file as far as it identifies its encoding. Byte-order marks are removed, also in the middle, where joining
/// files leaves them.
///
/// # Errors
/// The file is not text in the encoding that it claims, or not text at all.
pub(crate) fn decode(bytes: &[u8]) -> Result<Contents, EncodingError> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(EncodingError::Utf32),
        [0xff, 0xfe, rest @ ..] => utf_16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf_16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).map_err(|error| {
            let line = 1 + rest[..error.utf8_error().valid_up_to()]
                .iter()
                .filter(|byte| **byte == b'\n')
                .count();
            EncodingError::InvalidUtf8(line)
        })?,
        _ if bytes.contains(&0) => return Err(EncodingError::NotText),
        _ => {
            let mut rest = bytes;
            let mut kept = Vec::with_capacity(bytes.len());
            while let Some((first, after)) = rest.split_first() {
                match rest.strip_prefix(b"\xef\xbb\xbf") {
                    Some(after) => rest = after,
                    None => {
                        kept.push(*first);
                        rest = after;
                    }
                }
            }

            return Ok(Contents::Unidentified(kept));
        }
    };

    if text.contains('\0') {
        return Err(EncodingError::NotText);
    }

    Ok(Contents::Unicode(text.replace('\u{feff}', "")))
}

/// The text of a file that Java reads as UTF-8, such as a JAAS file. As in Java, bytes of another encoding become
/// U+FFFD, so that they do no harm in a comment.
///
/// # Errors
/// The file is not text, or not in the encoding that it claims. The message says how to save it.
pub fn unicode_text(bytes: &[u8]) -> Result<String, EncodingError> {
    match decode(bytes)? {
        Contents::Unicode(text) => Ok(text),
        Contents::Unidentified(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
    }
}

fn utf_16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks();
    if !rest.is_empty() {
        return Err(EncodingError::InvalidUtf16);
    }

    let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
    String::from_utf16(&units).map_err(|_| EncodingError::InvalidUtf16)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "node.id=1\n# ü 一\n";

    fn units(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn unicode_is_recognized() {
        let unicode = Ok(Contents::Unicode(TEXT.to_owned()));
        let marked = format!("\u{feff}{TEXT}");
        assert_eq!(decode(marked.as_bytes()), unicode);

        for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            assert_eq!(decode(&units(&marked, bytes)), unicode);
            assert_eq!(decode(&units(TEXT, bytes)), Err(EncodingError::NotText));
        }

        assert_eq!(
            decode(TEXT.as_bytes()),
            Ok(Contents::Unidentified(TEXT.as_bytes().to_vec()))
        );
        assert_eq!(
            decode("a=1\n\u{feff}b=2".as_bytes()),
            Ok(Contents::Unidentified(b"a=1\nb=2".to_vec()))
        );
    }

    #[test]
    fn errors_name_the_cause() {
        let mut appended = units("\u{feff}a=1\n", u16::to_le_bytes);
        appended.extend(b"b=2");

        for (bytes, words) in [
            (&b"\xff\xfe\0\0a\0\0\0"[..], "UTF-32"),
            (&appended, "partly in another encoding"),
            (b"\xef\xbb\xbfa=1\nb=\xe9\n", "line 2 is not UTF-8"),
            (b"a=1\nb=\0\nc=3\n", "zero bytes"),
        ] {
            let message = decode(bytes).unwrap_err().to_string();
            assert!(message.contains(words), "{message}");
        }
    }
}
